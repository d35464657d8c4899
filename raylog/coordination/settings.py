"""Settings of the coordinators, by Kafka's names, with Kafka 4.1's defaults.

``group.initial.rebalance.delay.ms`` keeps Kafka's default of 3 s. A new group's first generation waits that long for more
members, which saves a rebalance for each of them. Set it to 0 if a single consumer should get its first record sooner, as Kafka's
own quickstart does.
"""

from collections.abc import Mapping
from dataclasses import Field, dataclass, fields
from typing import Annotated, Any, Final, Self

from raylog.model.broker_config_keys import DEAD_LETTER_CREATION
from raylog.model.errors import InvalidError

KIB = 1024
MIB = 1024 * KIB


@dataclass(frozen=True, slots=True, kw_only=True)
class LogSettings:
    """The limits for a coordinator's writes to its partition."""

    append_bytes_max: int = 512 * KIB
    """Longer appends become several batches."""
    rewrite_bytes_min: int = 4 * MIB
    """The partition's log is rewritten when it is longer than this, and longer than ``rewrite_factor`` times the live state."""
    rewrite_factor: int = 4
    rewrite_chunk_bytes: int = 64 * KIB
    """One step of a rewrite appends about this much, so that other work can go on in between."""

    @classmethod
    def from_broker_configs(cls, configs: Mapping[str, str]) -> Self:
        """The settings that a cluster's broker configuration names. Raises InvalidError for one that is no number."""
        values: dict[str, Any] = {}
        for name, field in _named(cls).items():
            if (value := _read(name, configs.get(name), field.default)) is not None:
                values[field.name] = value
        return cls(**values)


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupSettings(LogSettings):
    session_timeout_ms_min: Annotated[int, "group.min.session.timeout.ms"] = 6_000
    session_timeout_ms_max: Annotated[int, "group.max.session.timeout.ms"] = 1_800_000
    initial_rebalance_delay_ms: Annotated[int, "group.initial.rebalance.delay.ms"] = 3_000
    group_size_max: Annotated[int, "group.max.size"] = 2**31 - 1
    """The most members of a group. A further one gets GROUP_MAX_SIZE_REACHED."""
    pending_members_max: int = 10_000
    """The most ids that are given out to a group before their members join (KIP-394). A further one is refused in the same
    way."""
    new_member_join_timeout_ms: int = 300_000
    """How long a member may wait in its first JoinGroup. It has no member id yet, so it cannot send heartbeats."""
    offset_metadata_bytes_max: Annotated[int, "offset.metadata.max.bytes"] = 4_096
    offsets_retention_ms: Annotated[int, "offsets.retention.minutes"] = 7 * 24 * 3_600_000
    offsets_retention_check_interval_ms: Annotated[int, "offsets.retention.check.interval.ms"] = 600_000
    group_record_bytes_max: int = 1_000_000
    """The largest record of a generation, with the metadata and assignments of all members. A larger one is refused, as in
    Kafka."""
    consumer_session_timeout_ms: Annotated[int, "group.consumer.session.timeout.ms"] = 45_000
    """Of the members of consumer groups, which do not choose it. A group may have its own."""
    consumer_heartbeat_interval_ms: Annotated[int, "group.consumer.heartbeat.interval.ms"] = 5_000
    consumer_group_size_max: Annotated[int, "group.consumer.max.size"] = 2**31 - 1
    consumer_assignors: Annotated[tuple[str, ...], "group.consumer.assignors"] = ("uniform", "range")
    """The first one assigns if the members have no wish."""
    migration: Annotated[str, "group.consumer.migration.policy"] = "bidirectional"
    """Whether a group with members may change its protocol: ``bidirectional``, ``upgrade`` to the consumer protocol,
    ``downgrade``, or ``disabled``."""
    regex_refresh_interval_ms: Annotated[int, "group.consumer.regex.refresh.interval.ms"] = 600_000
    """How often a pattern is tried again, even if no topic has come."""
    share_session_timeout_ms: Annotated[int, "group.share.session.timeout.ms"] = 45_000
    """Of the members of share groups. A group may have its own, as for the heartbeats and the locks."""
    share_heartbeat_interval_ms: Annotated[int, "group.share.heartbeat.interval.ms"] = 5_000
    share_group_size_max: Annotated[int, "group.share.max.size"] = 200
    share_lock_ms: Annotated[int, "group.share.record.lock.duration.ms"] = 30_000
    """How long a member of a share group may take to acknowledge a record."""
    share_deliveries_max: Annotated[int, "group.share.delivery.count.limit"] = 5
    """A record that has been delivered as often as this without success is given up."""
    share_locks_max: Annotated[int, "group.share.partition.max.record.locks"] = 2_000
    """The most records of a partition that a share group has begun and not finished."""
    streams_session_timeout_ms: Annotated[int, "group.streams.session.timeout.ms"] = 45_000
    """Of the members of streams groups. A group may have its own, as for all of these but the size."""
    streams_heartbeat_interval_ms: Annotated[int, "group.streams.heartbeat.interval.ms"] = 5_000
    streams_group_size_max: Annotated[int, "group.streams.max.size"] = 2**31 - 1
    streams_standbys: Annotated[int, "group.streams.num.standby.replicas"] = 0
    """The number of standby copies of each task with a state."""
    streams_initial_delay_ms: Annotated[int, "group.streams.initial.rebalance.delay.ms"] = 3_000
    """How long a new streams group waits for more members before it assigns its tasks."""

    creates_dead_letter_topics: Annotated[bool, DEAD_LETTER_CREATION] = False
    """Whether a share group's dead-letter queue is created if there is none."""

    @property
    def may_upgrade(self) -> bool:
        return self.migration in ("bidirectional", "upgrade")

    @property
    def may_downgrade(self) -> bool:
        return self.migration in ("bidirectional", "downgrade")


@dataclass(frozen=True, slots=True, kw_only=True)
class TransactionSettings(LogSettings):
    timeout_ms_max: Annotated[int, "transaction.max.timeout.ms"] = 900_000
    """The longest time-out that a producer may ask for."""
    expiration_ms: Annotated[int, "transactional.id.expiration.ms"] = 7 * 24 * 3_600_000
    """After this time without a transaction a transactional id is forgotten."""
    expiration_check_interval_ms: int = 3_600_000
    patience_ms: int = 5_000
    """How long a request waits for the end of the previous transaction. Then the client is told to try again."""


def _named(settings: type[LogSettings]) -> dict[str, Field[Any]]:
    """The fields that are annotated with the name of a broker setting, by that name."""
    return {name: field for field in fields(settings) for name in getattr(field.type, "__metadata__", ())}


OF_GROUPS: Final = {name.removeprefix("group."): field.name for name, field in _named(GroupSettings).items()}
"""The field that counts for a group without such a setting of its own, by the name of that setting."""


def _read(name: str, text: str | None, default: object) -> object:
    """The text as a value of the default's type. Times are in milliseconds. None: it says nothing."""
    if text is not None and type(default) is int:
        try:
            return max(0, int(text)) * (60_000 if name.endswith(".minutes") else 1)
        except ValueError:
            raise InvalidError(f"The broker setting {name} is '{text}', which is not a whole number.") from None
    if not text:
        return None
    if isinstance(default, tuple):
        return tuple(each.strip() for each in text.split(","))
    return text.lower() == "true" if isinstance(default, bool) else text.lower()
