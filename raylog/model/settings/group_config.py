"""Per-group settings of consumer, share and streams groups (KIP-848, KIP-932, KIP-1043, KIP-1071, KIP-1191).

The broker settings ``group.consumer.*``, ``group.share.*`` and ``group.streams.*`` supply the defaults and bounds of
numeric settings.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import timedelta
from typing import Final

from raylog.model.admin import ConfigChange
from raylog.model.errors import InvalidError
from raylog.model.settings.broker_config_keys import BROKER_CONFIGS, DEAD_LETTER_PREFIX
from raylog.model.settings.config_key import (
    ConfigEntry,
    ConfigKey,
    ConfigSource,
    ConfigType,
    Effect,
    Value,
    apply_changes,
    at_least,
    entry,
    one_of,
    setting,
    table,
)
from raylog.model.settings.topic_config import topic_name_fault

SESSION_TIMEOUT: Final = "consumer.session.timeout.ms"
HEARTBEAT_INTERVAL: Final = "consumer.heartbeat.interval.ms"
SHARE_SESSION_TIMEOUT: Final = "share.session.timeout.ms"
SHARE_HEARTBEAT_INTERVAL: Final = "share.heartbeat.interval.ms"
SHARE_LOCK: Final = "share.record.lock.duration.ms"
SHARE_DELIVERIES: Final = "share.delivery.count.limit"
SHARE_LOCKS: Final = "share.partition.max.record.locks"
SHARE_OFFSET_RESET: Final = "share.auto.offset.reset"
SHARE_ISOLATION: Final = "share.isolation.level"
SHARE_RENEWAL: Final = "share.renew.acknowledge.enable"
SHARE_BACKOFF: Final = "raylog.share.retry.backoff.ms"
SHARE_BACKOFF_MAX: Final = "raylog.share.retry.backoff.max.ms"
STREAMS_SESSION_TIMEOUT: Final = "streams.session.timeout.ms"
STREAMS_HEARTBEAT_INTERVAL: Final = "streams.heartbeat.interval.ms"
STREAMS_STANDBYS: Final = "streams.num.standby.replicas"
STREAMS_INITIAL_DELAY: Final = "streams.initial.rebalance.delay.ms"
DEAD_LETTER_TOPIC: Final = "errors.deadletterqueue.topic.name"
DEAD_LETTER_COPY: Final = "errors.deadletterqueue.copy.record.enable"

READ_COMMITTED: Final = "read_committed"
_READ_UNCOMMITTED: Final = "read_uncommitted"


_ASSIGNMENT_INTERVALS: Final = tuple(f"{kind}.assignment.interval.ms" for kind in ("consumer", "share", "streams"))
_BOUND_NAMES: Final = {(STREAMS_STANDBYS, "max"): "group.streams.max.standby.replicas"}
"""Broker settings that bound a group setting but do not follow the usual naming pattern."""
EARLIEST: Final = "earliest"
LATEST: Final = "latest"
_BY_DURATION: Final = "by_duration:"
_DURATION: Final = re.compile(
    r"P(?:(?P<days>\d{1,7})D)?(?:T(?=\d)(?:(?P<hours>\d{1,9})H)?(?:(?P<minutes>\d{1,9})M)?(?:(?P<seconds>\d{1,9}(?:\.\d{1,9})?)S)?)?",
    re.IGNORECASE,
)
"""The syntax of ``java.time.Duration``, without plus or minus signs."""


def _number(name: str, doc: str, least: int = 1) -> ConfigKey:
    broker_key = BROKER_CONFIGS[f"group.{name}"]
    return setting(name, ConfigType.INT, broker_key.default, doc, check=at_least(least), synonyms=(broker_key.name,))


def _without_effect(name: str) -> ConfigKey:
    """Define a group setting that Raylog accepts but ignores, by copying the definition of the broker setting
    ``group.<name>``."""
    broker_key = BROKER_CONFIGS[f"group.{name}"]
    return replace(broker_key, name=name, synonyms=(broker_key.name,))


def _offset_reset_error(value: Value) -> str | None:
    try:
        offset_reset(str(value))
    except InvalidError as error:
        return str(error).removesuffix(".")
    return None


def _dead_letter_topic_error(value: Value) -> str | None:
    name = str(value)
    if name.startswith("__"):
        return "The topic's name must not begin with '__'"
    fault = topic_name_fault(name) if name else None
    return fault.removesuffix(".") if fault else None


GROUP_CONFIGS: Final = table(
    _number(SESSION_TIMEOUT, "A member of a consumer group is considered dead if it sends no heartbeat for this long."),
    _number(HEARTBEAT_INTERVAL, "How often the members of a consumer group send heartbeats."),
    _number(SHARE_SESSION_TIMEOUT,
            "A member of a share group is considered dead if it sends no heartbeat for this long."),
    _number(SHARE_HEARTBEAT_INTERVAL, "How often the members of a share group send heartbeats."),
    _number(SHARE_LOCK,
            "How long a share group member has to acknowledge a record before it is released to other members."),
    _number(SHARE_DELIVERIES, "The maximum number of delivery attempts for a record in a share group."),
    _number(SHARE_LOCKS, "The maximum number of in-flight records per partition in a share group."),
    _number(STREAMS_SESSION_TIMEOUT,
            "A member of a streams group is considered dead if it sends no heartbeat for this long."),
    _number(STREAMS_HEARTBEAT_INTERVAL, "How often the members of a streams group send heartbeats."),
    _number(STREAMS_STANDBYS, "The number of standby replicas for each stateful task in a streams group.", least=0),
    _number(STREAMS_INITIAL_DELAY, "How long a new streams group waits for more members before it assigns tasks.",
            least=0),
    setting(SHARE_OFFSET_RESET, ConfigType.STRING, LATEST,
            f"Where a share group starts reading a partition for which it has no offset: {EARLIEST}, {LATEST}, or "
            "by_duration: followed by an ISO 8601 duration.",
            check=_offset_reset_error),
    setting(SHARE_ISOLATION, ConfigType.STRING, _READ_UNCOMMITTED,
            "Whether a share group receives the records of open and aborted transactions (read_uncommitted) or not "
            "(read_committed).",
            check=one_of(READ_COMMITTED, _READ_UNCOMMITTED)),
    setting(SHARE_RENEWAL, ConfigType.BOOLEAN, "true",
            "Whether members of a share group may renew their locks (KIP-1222)."),
    setting(SHARE_BACKOFF, ConfigType.INT, "0",
            "How long a record that a share group member has released waits before its second delivery. The wait "
            "doubles with each further delivery. 0 redelivers immediately.",
            check=at_least(0)),
    setting(SHARE_BACKOFF_MAX, ConfigType.INT, "300000",
            "The longest time that a released record waits before it is delivered again.", check=at_least(0)),
    *map(_without_effect, _ASSIGNMENT_INTERVALS),
    _without_effect("streams.rack.aware.assignment.tags"),
    setting("streams.assignor.name", ConfigType.STRING, None, "streams groups have one assignor.", Effect.MEANINGLESS,
            one_of("sticky")),
    setting(DEAD_LETTER_TOPIC, ConfigType.STRING, "",
            "The dead-letter topic for records that a share group has failed to process. Empty disables it.",
            check=_dead_letter_topic_error),
    setting(DEAD_LETTER_COPY, ConfigType.BOOLEAN, "false",
            "Whether records in the dead-letter topic include the key and value of the original record."),
)  # fmt: skip


def altered(
    current: Mapping[str, str], changes: Sequence[ConfigChange], broker_configs: Mapping[str, str]
) -> dict[str, str]:
    """Return a group's validated settings after IncrementalAlterConfigs (KIP-339). Raises InvalidError."""
    after = apply_changes(_known, current, changes)
    for name, value in after.items():
        _known(name).check_stored(value)
    numbers = {name: key for name, key in GROUP_CONFIGS.items() if key.type is ConfigType.INT and key.synonyms}
    values = {name: int(after.get(name) or _default(key, broker_configs)) for name, key in numbers.items()}
    for name in after.keys() & values.keys():
        least, most = (_bound(name, end, broker_configs) for end in ("min", "max"))
        if least is not None and values[name] < least:
            raise InvalidError(f"{name} must be greater than or equal to {_bound_name(name, 'min')}.")
        if most is not None and values[name] > most:
            raise InvalidError(f"{name} must be less than or equal to {_bound_name(name, 'max')}.")
    for session, interval in (
        (SESSION_TIMEOUT, HEARTBEAT_INTERVAL),
        (SHARE_SESSION_TIMEOUT, SHARE_HEARTBEAT_INTERVAL),
        (STREAMS_SESSION_TIMEOUT, STREAMS_HEARTBEAT_INTERVAL),
    ):
        if after and values[session] <= values[interval]:
            raise InvalidError(f"{session} must be greater than {interval}.")
    prefix = broker_configs.get(DEAD_LETTER_PREFIX, BROKER_CONFIGS[DEAD_LETTER_PREFIX].default or "").strip()
    if (topic := value_of(DEAD_LETTER_TOPIC, after)) and not topic.startswith(prefix):
        raise InvalidError(f"{DEAD_LETTER_TOPIC} must begin with {prefix}, as required by {DEAD_LETTER_PREFIX}.")
    return after


def value_of(name: str, configs: Mapping[str, str]) -> str:
    """Return a group's value for the setting ``name``, stripped of whitespace. If ``configs`` has no value, return the
    built-in default.

    Do not use this for a setting whose default comes from a broker setting, because broker settings are ignored.
    """
    return configs.get(name, "").strip() or GROUP_CONFIGS[name].default or ""


def describe(configs: Mapping[str, str], broker: Mapping[ConfigSource, Mapping[str, str]]) -> list[ConfigEntry]:
    """Return a group's DescribeConfigs entries. ``broker`` has the broker settings, highest precedence first."""
    return [_entry(key, configs, broker) for key in GROUP_CONFIGS.values()]


def _entry(key: ConfigKey, configs: Mapping[str, str], broker: Mapping[ConfigSource, Mapping[str, str]]) -> ConfigEntry:
    defaults = ((name, values, source) for name in key.synonyms for source, values in broker.items())
    return entry(key, ((key.name, configs, ConfigSource.GROUP), *defaults))


def _known(name: str) -> ConfigKey:
    key = GROUP_CONFIGS.get(name)
    if key is None:
        raise InvalidError(f"Unknown group config name: {name}.")
    return key


def _default(key: ConfigKey, broker_configs: Mapping[str, str]) -> str:
    return broker_configs.get(key.synonyms[0]) or key.default or ""


def _bound(name: str, end: str, broker_configs: Mapping[str, str]) -> int | None:
    """Return the lowest or highest value that the broker settings allow for a group setting, or None if there is no
    such bound. ``end`` is "min" or "max"."""
    key = BROKER_CONFIGS.get(_bound_name(name, end))
    return None if key is None else int(broker_configs.get(key.name) or key.default or 0)


def _bound_name(name: str, end: str) -> str:
    """Return the name of the broker setting that bounds a group setting, such as
    ``group.consumer.min.session.timeout.ms``."""
    kind, _, rest = name.partition(".")
    return _BOUND_NAMES.get((name, end), f"group.{kind}.{end}.{rest}")


def offset_reset(text: str) -> timedelta | str:
    """Parse an offset reset strategy (KIP-932, KIP-1106) into ``EARLIEST``, ``LATEST`` or the maximum age of the first
    record to read. Raises InvalidError."""
    if text.lower() in (EARLIEST, LATEST):
        return text.lower()
    duration = duration_of(text[len(_BY_DURATION) :]) if text.lower().startswith(_BY_DURATION) else None
    if duration is None:
        raise InvalidError(
            f"It must be {EARLIEST}, {LATEST}, or {_BY_DURATION} followed by an ISO 8601 duration such as PT1H."
        )
    return duration


def duration_of(text: str) -> timedelta | None:
    """Parse an ISO 8601 duration such as PT1H. Returns None if the text is invalid."""
    found = _DURATION.fullmatch(text)
    parts = {} if found is None else {name: float(value) for name, value in found.groupdict().items() if value}
    return timedelta(**parts) if parts else None
