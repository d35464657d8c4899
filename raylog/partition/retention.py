"""Computes how far retention advances a partition's log start offset. It deletes index rows, oldest first.

- **Time** (``retention.ms``): rows are deleted as long as their newest record has expired. As in Kafka, an unexpired
  row protects all later rows, and a row without a timestamp does not expire. Deletion stops at
  ``protected_offset``, also within a row (``raylog.partition.backfills``).
- **Size** (``retention.bytes``): rows are deleted as long as the remaining rows still total at least that size.

Only the index is considered, so unflushed records do not count. Nothing at or above ``end_offset`` is deleted.
``raylog.partition.first_row`` applies the same rules within the first remaining row.
"""

import sys
from collections.abc import Iterable

from raylog.partition.offset_index import IndexEntry
from raylog.storage.index_page import PageRef

UNLIMITED = -1
"""Kafka's value for unlimited retention. Any negative number means the same."""


def retained_from(
    rows: Iterable[IndexEntry | PageRef],
    *,
    log_start_offset: int,
    end_offset: int,
    size_bytes: int,
    now_ms: int,
    retention_ms: int,
    retention_bytes: int,
    protected_offset: int = sys.maxsize,
) -> int:
    """Return the offset to which time and size retention would advance a partition's log start offset. Only runs that
    end below ``end_offset`` may be deleted. If none is due, the result is ``log_start_offset``.

    ``rows`` are the partition's runs in offset order, and ``size_bytes`` is their total size.
    """
    start = log_start_offset
    left_bytes = size_bytes
    for row in rows:
        is_old = retention_ms >= 0 and 0 <= row.max_timestamp_ms < now_ms - retention_ms
        is_too_much = retention_bytes >= 0 and left_bytes - row.size_bytes >= retention_bytes
        if row.last_offset >= end_offset or not (is_old or is_too_much):
            break
        if row.last_offset >= protected_offset and not is_too_much:
            return max(start, protected_offset)
        left_bytes -= row.size_bytes
        start = max(start, row.last_offset + 1)
    return start
