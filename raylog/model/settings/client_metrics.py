"""Client metrics subscriptions (KIP-714): their settings, and the clients that they match.

A named subscription exists as long as it has at least one setting. A client pushes the metrics of all matching
subscriptions, at the shortest of their intervals.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from raylog.model.admin import ConfigChange
from raylog.model.errors import InvalidError
from raylog.model.settings.config_key import ConfigEntry, ConfigSource, ConfigType, apply_changes, entry, setting, table
from raylog.model.text.patterns import compiled

INTERVALS_MS: Final = range(100, 3_600_001)
_EVERY_METRIC: Final = "*"

CLIENT_METRICS: Final = table(
    setting("interval.ms", ConfigType.INT, 300_000, "How often a client pushes its metrics."),
    setting(
        "match",
        ConfigType.LIST,
        "",
        "Selects the clients that push metrics, as in 'client_id=etl-.*'. The selectors are client_id, "
        "client_instance_id, client_software_name, client_software_version, client_source_address and "
        "client_source_port. Empty matches all clients.",
    ),
    setting("metrics", ConfigType.LIST, "", "Name prefixes of the metrics that clients push. '*' selects all metrics."),
)
_ATTRIBUTES: Final = frozenset(
    f"client_{name}"
    for name in ("id", "instance_id", "software_name", "software_version", "source_address", "source_port")
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Subscription:
    name: str
    interval_ms: int
    metrics: tuple[str, ...]
    """Prefixes of metric names. '*' means all metrics."""
    match: Mapping[str, Any]
    """Patterns (RE2) by attribute. A pattern must match the whole value."""

    @classmethod
    def of(cls, name: str, configs: Mapping[str, str]) -> Subscription:
        """Parse a subscription from its settings. Raises InvalidError if they are invalid."""
        values: dict[str, Any] = {
            key.name: key.parse(configs.get(key.name, key.default or "")) for key in CLIENT_METRICS.values()
        }
        return cls(
            name=name,
            interval_ms=values["interval.ms"],
            metrics=tuple(prefix for prefix in values["metrics"] if prefix),
            match=_patterns(values["match"]),
        )

    def fits(self, client: Mapping[str, str]) -> bool:
        """Return whether the subscription matches a client with these attributes."""
        return all(pattern.fullmatch(client[attribute]) for attribute, pattern in self.match.items())

    def has(self, metric: str) -> bool:
        return any(prefix == _EVERY_METRIC or metric.startswith(prefix) for prefix in self.metrics)


def requested(subscriptions: Sequence[Subscription]) -> tuple[str, ...]:
    """Return the name prefixes of the metrics that a client with these subscriptions must push. If any subscription
    selects all metrics, the result is just ``*``."""
    names = {name for subscription in subscriptions for name in subscription.metrics}
    return (_EVERY_METRIC,) if _EVERY_METRIC in names else tuple(sorted(names))


def altered(current: Mapping[str, str], changes: Sequence[ConfigChange]) -> dict[str, str]:
    """Return a client metrics subscription's settings after IncrementalAlterConfigs (KIP-339). Raises InvalidError for
    invalid values, but does not check that ``interval.ms`` is in its allowed range."""
    after = apply_changes(CLIENT_METRICS.__getitem__, current, changes)
    for name, value in after.items():
        CLIENT_METRICS[name].check_stored(value)
    Subscription.of("", after)
    return after


def describe(configs: Mapping[str, str]) -> list[ConfigEntry]:
    """Return a subscription's DescribeConfigs entries. As in Kafka, a default is not among the synonyms."""
    entries = (entry(key, ((key.name, configs, ConfigSource.CLIENT_METRICS),)) for key in CLIENT_METRICS.values())
    return [replace(each, synonyms=each.synonyms[:-1]) for each in entries]


def _patterns(rules: Sequence[str]) -> dict[str, Any]:
    patterns = {}
    for rule in rules:
        if not rule:
            continue
        attribute, _, pattern = (part.strip() for part in rule.partition("="))
        if attribute not in _ATTRIBUTES or not pattern or "=" in pattern:
            raise InvalidError(f"Illegal client matching pattern: {rule}")
        patterns[attribute] = compiled(pattern)
    return patterns
