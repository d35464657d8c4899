"""Predicts how long a partition keeps its records, as an input to object compaction.

Compaction does not rewrite records that expire soon. It also keeps records with different lifetimes in different
segments, because an object can be deleted only when all its records have expired. A wrong prediction costs storage or
requests, but never loses records.

``retention.ms`` gives the lifetime directly. For ``retention.bytes`` it is estimated from the partition's average rate.
If the log start has moved and the oldest record is much younger than retention allows, a client is assumed to keep
calling DeleteRecords, as Kafka Streams does on repartition topics. The lifetime is then the age of the oldest record,
so the estimate corrects itself if the calls stop.
"""

import sys
from dataclasses import dataclass
from typing import Final

from raylog.partition.config import PartitionConfig
from raylog.partition.offset_index import IndexSnapshot
from raylog.partition.retention import UNLIMITED, retained_from

FOREVER_MS: Final = 10 * 365 * 86_400_000


@dataclass(frozen=True, slots=True, kw_only=True)
class Lifetime:
    duration_ms: int = FOREVER_MS
    """How long a new record will be kept."""
    is_estimate: bool = False
    """The duration depends on the load or on a client, not only on ``retention.ms``."""
    expiring_below: int = 0
    """Records below this offset expire soon."""


def predict_lifetime(
    index: IndexSnapshot, config: PartitionConfig, *, now_ms: int, soon_ms: int, protected_offset: int = sys.maxsize
) -> Lifetime:
    """Predict how long a partition retains its records, and which of them will expire within ``soon_ms``. Object
    compaction does not rewrite those. If ``soon_ms`` is 0, no record counts as expiring. From ``protected_offset``
    on, a backfill keeps the records beyond that time."""
    _, _, _, sizes, first_offsets, last_offsets, timestamps, *_ = index.columns
    if not sizes:
        return Lifetime()
    retention_ms = config.retention_ms if config.deletable else UNLIMITED
    retention_bytes = config.retention_bytes if config.deletable else UNLIMITED
    configured_ms = duration_ms = min(retention_ms, FOREVER_MS) if retention_ms >= 0 else FOREVER_MS
    size_bytes, end_offset = sum(sizes) + (index.sealed.size_bytes if index.sealed else 0), last_offsets[-1] + 1
    age_ms = now_ms - timestamps[0]
    has_age = timestamps[0] >= 0 and age_ms > 0
    if has_age and retention_bytes >= 0:
        duration_ms = min(duration_ms, age_ms * retention_bytes // size_bytes)
        retention_bytes = max(0, retention_bytes - size_bytes * soon_ms // age_ms)
    is_purged = has_age and config.deletable and first_offsets[0] > 0 and 2 * age_ms < duration_ms
    if is_purged:
        duration_ms = age_ms
    if not soon_ms:
        expiring_below = 0
    elif is_purged and age_ms < soon_ms:
        expiring_below = end_offset
    else:
        expiring_below = retained_from(
            index.entries(),
            log_start_offset=0,
            end_offset=end_offset,
            size_bytes=size_bytes,
            now_ms=now_ms + soon_ms,
            retention_ms=retention_ms,
            retention_bytes=retention_bytes,
            protected_offset=protected_offset,
        )
    return Lifetime(
        duration_ms=max(1, duration_ms),
        is_estimate=config.compacted or duration_ms < configured_ms,
        expiring_below=expiring_below,
    )
