"""The settings that a group may have of its own (KIP-848, KIP-932, KIP-1043, KIP-1071, KIP-1191), as a consumer group, a share
group or a streams group. The cluster's broker settings ``group.consumer.*``, ``group.share.*`` and ``group.streams.*`` give the
numbers their defaults and bounds."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import timedelta
from typing import Final

from raylog.model.admin import ConfigChange
from raylog.model.broker_config_keys import BROKER_CONFIGS, DEAD_LETTER_PREFIX
from raylog.model.config_key import (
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
from raylog.model.errors import InvalidError
from raylog.model.topic_config import topic_name_fault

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
"""Broker settings that bound a setting and are not named like it."""
EARLIEST: Final = "earliest"
LATEST: Final = "latest"
_BY_DURATION: Final = "by_duration:"
_DURATION: Final = re.compile(
    r"P(?:(?P<days>\d{1,7})D)?(?:T(?=\d)(?:(?P<hours>\d{1,9})H)?(?:(?P<minutes>\d{1,9})M)?(?:(?P<seconds>\d{1,9}(?:\.\d{1,9})?)S)?)?",
    re.IGNORECASE,
)
"""As ``java.time.Duration`` reads it, but for signs."""


def _number(name: str, doc: str, least: int = 1) -> ConfigKey:
    broker_key = BROKER_CONFIGS[f"group.{name}"]
    return setting(name, ConfigType.INT, broker_key.default, doc, check=at_least(least), synonyms=(broker_key.name,))


def _without_effect(name: str) -> ConfigKey:
    """A setting that does nothing here, like the broker setting that gives it its default."""
    broker_key = BROKER_CONFIGS[f"group.{name}"]
    return replace(broker_key, name=name, synonyms=(broker_key.name,))


def _complaint_of_reset(value: Value) -> str | None:
    try:
        offset_reset(str(value))
    except InvalidError as error:
        return str(error).removesuffix(".")
    return None


def _complaint_of_queue(value: Value) -> str | None:
    name = str(value)
    if name.startswith("__"):
        return "The topic's name must not begin with '__'"
    fault = topic_name_fault(name) if name else None
    return fault.removesuffix(".") if fault else None


GROUP_CONFIGS: Final = table(
    _number(SESSION_TIMEOUT, "How long the coordinator waits for a heartbeat of a member before it takes the member for dead."),
    _number(HEARTBEAT_INTERVAL, "How often the members send heartbeats."),
    _number(SHARE_SESSION_TIMEOUT,
            "How long the coordinator waits for a heartbeat of a share group's member before it takes the member for dead."),
    _number(SHARE_HEARTBEAT_INTERVAL, "How often the members of a share group send heartbeats."),
    _number(SHARE_LOCK, "How long a member of a share group may take to acknowledge a record before others get it."),
    _number(SHARE_DELIVERIES, "How often a record is delivered to a share group before it is given up."),
    _number(SHARE_LOCKS, "The most records of a partition that a share group has begun and not finished."),
    _number(STREAMS_SESSION_TIMEOUT,
            "How long the coordinator waits for a heartbeat of a streams group's member before it takes the member for dead."),
    _number(STREAMS_HEARTBEAT_INTERVAL, "How often the members of a streams group send heartbeats."),
    _number(STREAMS_STANDBYS, "The number of standby copies of each task that has a state.", least=0),
    _number(STREAMS_INITIAL_DELAY, "How long a new streams group waits for further members before it assigns its tasks.",
            least=0),
    setting(SHARE_OFFSET_RESET, ConfigType.STRING, LATEST,
            f"Where a share group begins with a partition: {EARLIEST}, {LATEST}, or by_duration: and an ISO 8601 duration.",
            check=_complaint_of_reset),
    setting(SHARE_ISOLATION, ConfigType.STRING, _READ_UNCOMMITTED,
            "Whether a share group gets the records of open and aborted transactions (read_uncommitted) or not.",
            check=one_of(READ_COMMITTED, _READ_UNCOMMITTED)),
    setting(SHARE_RENEWAL, ConfigType.BOOLEAN, "true", "Whether members of a share group may renew their locks (KIP-1222)."),
    *map(_without_effect, _ASSIGNMENT_INTERVALS),
    _without_effect("streams.rack.aware.assignment.tags"),
    setting("streams.assignor.name", ConfigType.STRING, None, "streams groups have one assignor.", Effect.MEANINGLESS,
            one_of("sticky")),
    setting(DEAD_LETTER_TOPIC, ConfigType.STRING, "",
            "The topic that tells of the records that a share group has given up. Empty: there is none.",
            check=_complaint_of_queue),
    setting(DEAD_LETTER_COPY, ConfigType.BOOLEAN, "false", "Whether that topic also gets the keys and values of the records."),
)  # fmt: skip


def altered(
    current: Mapping[str, str], changes: Sequence[ConfigChange], broker_configs: Mapping[str, str]
) -> dict[str, str]:
    """A group's settings after IncrementalAlterConfigs (KIP-339), which are validated. Raises InvalidError."""
    after = apply_changes(_known, current, changes)
    for name, value in after.items():
        _known(name).check_stored(value)
    numbers = {name: key for name, key in GROUP_CONFIGS.items() if key.type is ConfigType.INT}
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
    prefix = broker_configs.get(DEAD_LETTER_PREFIX, BROKER_CONFIGS[DEAD_LETTER_PREFIX].default or "")
    if not after.get(DEAD_LETTER_TOPIC, prefix).startswith(prefix) and after[DEAD_LETTER_TOPIC]:
        raise InvalidError(f"{DEAD_LETTER_TOPIC} must begin with {prefix}, as {DEAD_LETTER_PREFIX} says.")
    return after


def value_of(name: str, configs: Mapping[str, str]) -> str:
    """A text or a switch among a group's settings, or its default."""
    return configs.get(name) or GROUP_CONFIGS[name].default or ""


def describe(configs: Mapping[str, str], broker_configs: Mapping[str, str]) -> list[ConfigEntry]:
    """As DescribeConfigs shows them."""
    return [_entry(key, configs, broker_configs) for key in GROUP_CONFIGS.values()]


def _entry(key: ConfigKey, configs: Mapping[str, str], broker_configs: Mapping[str, str]) -> ConfigEntry:
    defaults = ((name, broker_configs, ConfigSource.DYNAMIC_DEFAULT_BROKER) for name in key.synonyms)
    return entry(key, ((key.name, configs, ConfigSource.GROUP), *defaults))


def _known(name: str) -> ConfigKey:
    key = GROUP_CONFIGS.get(name)
    if key is None:
        raise InvalidError(f"Unknown group config name: {name}.")
    return key


def _default(key: ConfigKey, broker_configs: Mapping[str, str]) -> str:
    return broker_configs.get(key.synonyms[0]) or key.default or ""


def _bound(name: str, end: str, broker_configs: Mapping[str, str]) -> int | None:
    """The least or the most that a setting may be. None: there is no such bound."""
    key = BROKER_CONFIGS.get(_bound_name(name, end))
    return None if key is None else int(broker_configs.get(key.name) or key.default or 0)


def _bound_name(name: str, end: str) -> str:
    """The broker setting that bounds a setting: ``group.consumer.min.session.timeout.ms``."""
    kind, _, rest = name.partition(".")
    return _BOUND_NAMES.get((name, end), f"group.{kind}.{end}.{rest}")


def offset_reset(text: str) -> timedelta | str:
    """Where a group begins with a partition that it has no offset for (KIP-932, KIP-1106): ``EARLIEST``, ``LATEST``, or how old
    the first record may be. Raises InvalidError."""
    if text.lower() in (EARLIEST, LATEST):
        return text.lower()
    duration = duration_of(text[len(_BY_DURATION) :]) if text.lower().startswith(_BY_DURATION) else None
    if duration is None:
        raise InvalidError(f"It must be {EARLIEST}, {LATEST}, or {_BY_DURATION} and an ISO 8601 duration such as PT1H.")
    return duration


def duration_of(text: str) -> timedelta | None:
    """An ISO 8601 duration such as PT1H. None: the text is none."""
    found = _DURATION.fullmatch(text)
    parts = {} if found is None else {name: float(value) for name, value in found.groupdict().items() if value}
    return timedelta(**parts) if parts else None
