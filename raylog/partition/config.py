"""The topic settings that a partition's state machine uses, with Kafka's meaning and defaults."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from raylog.model.settings.config_key import UNLIMITED
from raylog.model.settings.topic_config import TopicConfig, effective


@dataclass(frozen=True, slots=True, kw_only=True)
class CleaningConfig:
    """The settings for log compaction. See ``raylog.partition.cleaning``."""

    dirty_ratio_min: float = 0.5
    """``min.cleanable.dirty.ratio``."""
    min_lag_ms: int = 0
    """``min.compaction.lag.ms``: younger records are not cleaned."""
    max_lag_ms: int = UNLIMITED
    """``max.compaction.lag.ms``: older records are cleaned regardless of the dirty ratio."""
    delete_retention_ms: int = 86_400_000
    """``delete.retention.ms``."""
    segment_bytes: int = 1 << 30
    """``segment.bytes``: the dirty part of the log becomes eligible for cleaning at this size. It also bounds the
    batches that retention keeps with a backfill."""
    segment_ms: int = 604_800_000
    """``segment.ms``: the dirty part also becomes eligible at this age. It bounds retention's delay too."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PartitionConfig:
    max_message_bytes: int = 1_048_588
    """``max.message.bytes``: the size of a whole batch, its 12-byte prefix included."""
    log_append_time: bool = False
    """``message.timestamp.type`` is LogAppendTime: the broker stamps each batch."""
    timestamp_before_max_ms: int = UNLIMITED
    """``message.timestamp.before.max.ms``: how far a record's CreateTime may be in the past."""
    timestamp_after_max_ms: int = 3_600_000
    """``message.timestamp.after.max.ms``: how far a record's CreateTime may be in the future."""
    compacted: bool = False
    """``cleanup.policy`` includes ``compact``: every record needs a key, and the last record of each key is kept."""
    cleaning: CleaningConfig = CleaningConfig()
    deletable: bool = True
    """``cleanup.policy`` includes ``delete``: retention applies, and DeleteRecords is allowed despite ``compact``."""
    retention_ms: int = 604_800_000
    """``retention.ms``. A negative value means no time limit."""
    retention_bytes: int = -1
    """``retention.bytes``. A negative value means no size limit."""
    has_table: bool = False
    """``raylog.table`` is enabled: retention and log compaction wait for the table."""
    table_hold_bytes: int = -1
    """``raylog.table.hold.bytes``. A negative value means no limit."""
    producer_id_expiration_ms: int = 86_400_000
    """The broker setting ``producer.id.expiration.ms``: how long an idle producer's state is kept."""
    producers_max: int = 100_000
    """The maximum number of producers tracked per partition. Beyond it, the longest-idle producer is evicted, so that
    made-up producer ids cannot exhaust memory."""

    @property
    def reads_records(self) -> bool:
        """Whether the topic has rules for records that their batch's header cannot answer."""
        return self.compacted or (not self.log_append_time and self.timestamp_before_max_ms != UNLIMITED)

    def expired_before_ms(self, now_ms: int) -> int:
        """Return the timestamp below which records have expired, or 0 without time retention."""
        return max(0, now_ms - self.retention_ms) if self.deletable and self.retention_ms >= 0 else 0


def partition_config(topic: TopicConfig, *, producer_id_expiration_ms: int) -> PartitionConfig:
    """Build a partition's configuration from its topic's settings and the broker's ``producer.id.expiration.ms``."""
    return PartitionConfig(
        max_message_bytes=topic.max_message_bytes,
        log_append_time=topic.log_append_time,
        timestamp_before_max_ms=topic.message_timestamp_before_max_ms,
        timestamp_after_max_ms=topic.message_timestamp_after_max_ms,
        compacted=topic.compacted,
        cleaning=CleaningConfig(
            dirty_ratio_min=topic.min_cleanable_dirty_ratio,
            min_lag_ms=topic.min_compaction_lag_ms,
            max_lag_ms=topic.max_compaction_lag_ms,
            delete_retention_ms=topic.delete_retention_ms,
            segment_bytes=topic.segment_bytes,
            segment_ms=topic.segment_ms,
        ),
        deletable=topic.deletable,
        retention_ms=topic.retention_ms,
        retention_bytes=topic.retention_bytes,
        has_table=topic.table != "off",
        table_hold_bytes=topic.table_hold_bytes,
        producer_id_expiration_ms=producer_id_expiration_ms,
    )


_EXPIRATION: Final = "producer.id.expiration.ms"
_EXPIRATION_MS_DEFAULT: Final = PartitionConfig().producer_id_expiration_ms
_CONFIGS_KEPT: Final = 256
_Items = tuple[tuple[str, str], ...]


def config_of(configs: Mapping[str, str], broker_configs: Mapping[str, str]) -> PartitionConfig:
    """Combine topic and broker settings into a partition's configuration. Raises InvalidError for an invalid value."""
    return _config_of(tuple(configs.items()), tuple(broker_configs.items()))


@lru_cache(maxsize=_CONFIGS_KEPT)
def _config_of(configs: _Items, broker_configs: _Items) -> PartitionConfig:
    """Combine topic and broker settings into a partition's configuration. The result is cached, because recovery needs
    it for every partition and a topic's partitions share it."""
    broker = dict(broker_configs)
    expiration_ms = broker.get(_EXPIRATION, _EXPIRATION_MS_DEFAULT)
    return partition_config(effective(dict(configs), broker), producer_id_expiration_ms=int(expiration_ms))
