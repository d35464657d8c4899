"""Settings of the coordinators, by Kafka's names, with Kafka 4.1's defaults.

``group.initial.rebalance.delay.ms`` keeps Kafka's default of 3 s. A new group's first generation waits that long for
more members, which saves a rebalance for each of them. Set it to 0 if a single consumer should get its first record
sooner, as Kafka's own quickstart does.
"""

from collections.abc import Mapping
from dataclasses import Field, dataclass, fields
from typing import Annotated, Any, Final, Self

from raylog.model.errors import InvalidError
from raylog.model.settings.broker_config_keys import DEAD_LETTER_CREATION

KIB = 1024
MIB = 1024 * KIB


@dataclass(frozen=True, slots=True, kw_only=True)
class LogSettings:
    """Size limits for a coordinator's partition of ``__consumer_offsets`` or ``__transaction_state``: how large a batch
    may be, and when the partition is rewritten to drop obsolete records."""

    append_bytes_max: int = 512 * KIB
    """Larger appends are split into several batches."""
    rewrite_bytes_min: int = 64 * KIB
    """The log is rewritten when it exceeds both this size and ``rewrite_factor`` times the size of the live state. This
    size holds about 1,000 commits, and after a failover one leader process may have to parse a hundred such logs."""
    rewrite_factor: int = 4
    rewrite_chunk_bytes: int = 64 * KIB
    """The approximate size of one step of a log rewrite. Other work runs between steps."""

    @classmethod
    def from_broker_configs(cls, configs: Mapping[str, str]) -> Self:
        """Build the settings from a cluster's broker configs. Raises InvalidError if a numeric value is malformed."""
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
    """The maximum number of members in a classic group. Further members get GROUP_MAX_SIZE_REACHED."""
    pending_members_max: int = 10_000
    """The maximum number of member ids per group that are issued but not yet used to join (KIP-394). Further clients
    get GROUP_MAX_SIZE_REACHED."""
    new_member_join_timeout_ms: int = 300_000
    """How long a member may wait in its first JoinGroup. It has no member id yet, so it cannot send heartbeats."""
    offset_metadata_bytes_max: Annotated[int, "offset.metadata.max.bytes"] = 4_096
    offsets_retention_ms: Annotated[int, "offsets.retention.minutes"] = 7 * 24 * 3_600_000
    offsets_retention_check_interval_ms: Annotated[int, "offsets.retention.check.interval.ms"] = 600_000
    group_record_bytes_max: int = 1_000_000
    """The maximum size of one member's subscription, or of a topology. As in Kafka, a larger one is rejected."""
    generation_bytes_max: int = 16 * MIB
    """The maximum size of a generation's record, which holds all members' metadata and assignments. A larger one is
    rejected. Each member that subscribes to 10,000 topics needs about 1 MB."""
    consumer_session_timeout_ms: Annotated[int, "group.consumer.session.timeout.ms"] = 45_000
    """The session timeout of consumer group members, which cannot choose their own. A group config can override it."""
    consumer_heartbeat_interval_ms: Annotated[int, "group.consumer.heartbeat.interval.ms"] = 5_000
    consumer_group_size_max: Annotated[int, "group.consumer.max.size"] = 2**31 - 1
    consumer_assignors: Annotated[tuple[str, ...], "group.consumer.assignors"] = ("uniform", "range")
    """The available assignors. The first is used if no member states a preference."""
    migration: Annotated[str, "group.consumer.migration.policy"] = "bidirectional"
    """Whether a group with members may change its protocol: ``bidirectional``, ``upgrade`` to the consumer protocol,
    ``downgrade``, or ``disabled``."""
    regex_refresh_interval_ms: Annotated[int, "group.consumer.regex.refresh.interval.ms"] = 600_000
    """How often a subscription pattern is resolved again even if no topic has changed."""
    share_session_timeout_ms: Annotated[int, "group.share.session.timeout.ms"] = 45_000
    """The session timeout of share group members. Group configs can override it, the heartbeat interval and the lock
    duration."""
    share_heartbeat_interval_ms: Annotated[int, "group.share.heartbeat.interval.ms"] = 5_000
    share_group_size_max: Annotated[int, "group.share.max.size"] = 200
    share_lock_ms: Annotated[int, "group.share.record.lock.duration.ms"] = 30_000
    """How long a member of a share group may take to acknowledge a record."""
    share_deliveries_max: Annotated[int, "group.share.delivery.count.limit"] = 5
    """A share group gives up on a record after this many unsuccessful deliveries."""
    share_locks_max: Annotated[int, "group.share.partition.max.record.locks"] = 2_000
    """The maximum number of in-flight records per share group and partition."""
    streams_session_timeout_ms: Annotated[int, "group.streams.session.timeout.ms"] = 45_000
    """The session timeout of streams group members. Group configs can override all streams settings except the size
    limit."""
    streams_heartbeat_interval_ms: Annotated[int, "group.streams.heartbeat.interval.ms"] = 5_000
    streams_group_size_max: Annotated[int, "group.streams.max.size"] = 2**31 - 1
    streams_standbys: Annotated[int, "group.streams.num.standby.replicas"] = 0
    """The number of standby replicas of each stateful task."""
    streams_initial_delay_ms: Annotated[int, "group.streams.initial.rebalance.delay.ms"] = 3_000
    """How long a new streams group waits for more members before it assigns its tasks."""

    creates_dead_letter_topics: Annotated[bool, DEAD_LETTER_CREATION] = False
    """Whether a share group's dead-letter topic is created if it does not exist."""

    @property
    def may_mix_protocols(self) -> bool:
        return self.migration != "disabled"

    @property
    def may_upgrade(self) -> bool:
        return self.migration in ("bidirectional", "upgrade")

    @property
    def may_downgrade(self) -> bool:
        return self.migration in ("bidirectional", "downgrade")


@dataclass(frozen=True, slots=True, kw_only=True)
class TransactionSettings(LogSettings):
    timeout_ms_max: Annotated[int, "transaction.max.timeout.ms"] = 900_000
    """The maximum transaction timeout that a producer may request."""
    expiration_ms: Annotated[int, "transactional.id.expiration.ms"] = 7 * 24 * 3_600_000
    """A transactional id expires after this long without a transaction."""
    patience_ms: int = 5_000
    """How long a request waits for the previous transaction to complete before the client is told to retry."""

    @property
    def expiration_check_interval_ms(self) -> int:
        """A tenth of the expiration time, between a second and Kafka's hour. A check visits every id, but the sooner
        ids expire, the fewer there are."""
        return max(1_000, min(3_600_000, self.expiration_ms // 10))


def _named(settings: type[LogSettings]) -> dict[str, Field[Any]]:
    """Return the dataclass fields of a settings class that correspond to Kafka broker configs, keyed by config name."""
    return {name: field for field in fields(settings) for name in getattr(field.type, "__metadata__", ())}


FIELDS_BY_GROUP_CONFIG: Final = {
    name.removeprefix("group."): field.name for name, field in _named(GroupSettings).items()
}
"""For each group config name, the ``GroupSettings`` field that provides its default."""


def _read(name: str, text: str | None, default: object) -> object:
    """Parse the text of the broker config ``name`` into the type of ``default``, or return None if the config is unset.

    Configs whose names end in ``.minutes`` are converted to milliseconds, and negative numbers become 0. Raises
    InvalidError if an integer is malformed.
    """
    if text is not None and type(default) is int:
        try:
            return max(0, int(text)) * (60_000 if name.endswith(".minutes") else 1)
        except ValueError:
            raise InvalidError(f"The broker setting {name} is '{text}', which is not a whole number.") from None
    text = (text or "").strip()
    if not text:
        return None
    if isinstance(default, tuple):
        return tuple(each.strip() for each in text.split(","))
    return text.lower() == "true" if isinstance(default, bool) else text.lower()
