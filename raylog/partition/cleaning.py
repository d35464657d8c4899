"""The cleaning of compacted topics (``cleanup.policy=compact``). It decides when a partition's log is due, and which records
stay. Pure.

A log has a *clean* part, whose rows are in segments of ``CLEANED_LEVEL``, and a *dirty* part behind it. A job remembers the last
offset of each key in the dirty part. Then it goes through both parts and drops every record whose key has a later one. All
records that stay are in cleaned segments afterwards, so the index itself says where the dirty part begins. Records keep their
offsets, so there may be gaps.

As in Kafka:

- A log is **due** if its dirty share is above ``min.cleanable.dirty.ratio``, or if its dirty part is older than
  ``max.compaction.lag.ms``. Like Kafka's active segment, the dirty part is left alone until it has ``segment.bytes`` (or
  ``cleaning_bytes``, if that is less) or is older than ``segment.ms``. Records younger than ``min.compaction.lag.ms`` are not
  cleaned.
- **Tombstones** (records without a value) stay for ``delete.retention.ms`` after the first cleaning that meets them, so that a
  consumer that has begun before it learns of them (KIP-534: the batch says until when).
- **Records without a key**, from before the topic was compacted, are dropped.

Records behind the last stable offset are not cleaned. Records of aborted transactions are dropped, and so are the markers. The
leader forgets such a transaction once all of it is in cleaned segments. Until then consumers that fetch a part of it are told of
it.

The last record of a job's range always stays: its key has no later record, and the log must still end there. So if it is a
tombstone, it waits for the next cleaning. A range that was copied from a linked topic's source may end with offsets that have no
records. Then an empty batch stays for them.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from hashlib import blake2b
from typing import ClassVar

from raylog.model.buffers import Buffer
from raylog.model.ids import TopicPartition
from raylog.model.limits import CompactionLimits
from raylog.partition.compaction import ObjectId
from raylog.partition.config import CleaningConfig
from raylog.partition.offset_index import SEGMENT, IndexEntry, IndexSnapshot
from raylog.partition.outcomes import AbortedTransaction
from raylog.protocol.batch import DELETE_HORIZON, BatchHeader, with_records
from raylog.protocol.record_spans import RecordSpan, batch_of, find_records
from raylog.storage.segment import CLEANED_LEVEL, is_cleaned

_DIGEST_BYTES = 16
"""Longer keys are compared by a digest of this size, as in Kafka."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CleaningPlan:
    """One job: the log of a partition, from its start to some row."""

    level: ClassVar[int] = CLEANED_LEVEL
    """The level of the segments that it makes."""
    partition: TopicPartition
    rows: tuple[IndexEntry, ...]
    clean_rows: int
    """The number of clean rows at the start."""
    now_ms: int
    delete_retention_ms: int
    aborted: tuple[AbortedTransaction, ...] = ()

    @property
    def sources(self) -> set[ObjectId]:
        """The objects that it reads."""
        return {(row.source, row.number) for row in self.rows}

    @property
    def size_bytes(self) -> int:
        """The bytes that it reads."""
        return sum(row.size_bytes for row in self.rows)


def plan_cleaning(
    partition: TopicPartition,
    index: IndexSnapshot,
    config: CleaningConfig,
    *,
    now_ms: int,
    limits: CompactionLimits,
    avoid: Collection[ObjectId] = (),
    stable_offset: int | None = None,
    aborted: tuple[AbortedTransaction, ...] = (),
) -> CleaningPlan | None:
    """The job for a compacted partition, if one is due. It does not touch rows of the objects in ``avoid``, nor rows that reach
    beyond the partition's last stable offset (None: there are no transactions)."""
    sources, numbers, _, sizes, _, last_offsets, timestamps, *_ = index.columns
    end = len(sources)
    while end and stable_offset is not None and last_offsets[end - 1] >= stable_offset:
        end -= 1
    while end and config.min_lag_ms and timestamps[end - 1] > now_ms - config.min_lag_ms:
        end -= 1
    clean = 0
    while clean < end and sources[clean] == SEGMENT and is_cleaned(numbers[clean]):
        clean += 1
    if clean == end:
        return None
    clean_bytes, dirty_bytes = sum(sizes[:clean]), sum(sizes[clean:end])
    age_ms = now_ms - timestamps[clean]
    is_enough = dirty_bytes >= min(config.segment_bytes, limits.cleaning_bytes) or age_ms >= config.segment_ms
    is_dirty = dirty_bytes > config.dirty_ratio_min * (clean_bytes + dirty_bytes)
    if not (is_enough and is_dirty) and age_ms <= config.max_lag_ms:
        return None
    plan = CleaningPlan(
        partition=partition,
        rows=index.rows(0, end),
        clean_rows=clean,
        now_ms=now_ms,
        delete_retention_ms=config.delete_retention_ms,
        aborted=aborted,
    )
    return None if avoid and not plan.sources.isdisjoint(avoid) else plan


class LatestOffsets:
    """The last offset of each key in the dirty part, without aborted records."""

    def __init__(self, aborted: Iterable[AbortedTransaction] = ()) -> None:
        self._offsets: dict[bytes, int] = {}
        self._aborted: dict[int, list[AbortedTransaction]] = {}
        for transaction in aborted:
            self._aborted.setdefault(transaction.producer_id, []).append(transaction)

    def __len__(self) -> int:
        return len(self._offsets)

    def add(self, batch: Buffer, header: BatchHeader) -> None:
        """The next batch of the dirty part. Raises CorruptError."""
        if header.control or not header.record_count or self.is_aborted(header):
            return
        for record in find_records(batch, header)[1]:
            if record.key is not None:
                self._offsets[_short(record.key)] = record.offset

    def has_later(self, record: RecordSpan) -> bool:
        """Whether a later record replaces this one."""
        assert record.key is not None
        return self._offsets.get(_short(record.key), -1) > record.offset

    def is_aborted(self, header: BatchHeader) -> bool:
        """Whether the batch is part of a transaction that was aborted."""
        own = self._aborted.get(header.producer_id) if header.transactional else None
        return own is not None and any(one.first_offset <= header.base_offset < one.last_offset for one in own)


def _short(key: bytes) -> bytes:
    # One byte longer than a digest, so that no short key is mistaken for one.
    return key if len(key) <= _DIGEST_BYTES else b"#" + blake2b(key, digest_size=_DIGEST_BYTES).digest()


def cleaned(
    batch: Buffer, header: BatchHeader, latest: LatestOffsets, plan: CleaningPlan, last_offset: int
) -> Buffer | None:
    """The part of a batch that stays, or None. The job cleans offsets up to ``last_offset``. Raises CorruptError."""
    is_aborted = latest.is_aborted(header)
    is_last = header.last_offset == last_offset
    if header.control or not header.record_count or (is_aborted and not is_last):
        return memoryview(batch)[header.position : header.end] if is_last else None
    plain, records = find_records(batch, header)
    has_horizon = bool(header.attributes & DELETE_HORIZON)
    is_over = has_horizon and header.base_timestamp_ms <= plan.now_ms

    def stays(record: RecordSpan) -> bool:
        if record.offset == last_offset:
            return True
        return (
            not is_aborted
            and record.key is not None
            and not latest.has_later(record)
            and (record.has_value or not is_over)
        )

    kept = [record for record in records if stays(record)]
    has_new_tombstones = not has_horizon and not all(record.has_value for record in kept)
    if len(kept) == len(records) and not has_new_tombstones:
        return memoryview(batch)[header.position : header.end]
    if not kept:
        return with_records(header._replace(attributes=0, record_count=0), b"")[0] if is_last else None
    horizon_ms = plan.now_ms + plan.delete_retention_ms if has_new_tombstones else None
    return batch_of(header, plain, kept, delete_horizon_ms=horizon_ms)
