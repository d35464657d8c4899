"""The tail cache, which keeps the newest batches of all partitions in memory to serve consumers near the end of the
log.

- A batch is cached when it is appended, before it is durable, so readers must pass the offset at which to stop.
- All partitions share one size limit, and batches are evicted in append order. ``unflushed_reader`` serves those that
  are evicted before they are flushed.
- A partition's cached batches are contiguous, so a read misses only if it starts before the first one.
"""

from array import array
from bisect import bisect_left
from collections import deque
from typing import Final

from raylog.model.runtime.buffers import Buffer

_COMPACT_AT: Final = 256
"""The minimum number of dead entries that must accumulate before the lists that hold them are trimmed."""

_EVICTED_BY_APPEND: Final = 8
_EVICTED_MAX: Final = 5000
"""The most batches to evict per append once the cache is an eighth over budget, as happens when large batches follow
many small ones. Otherwise ``_EVICTED_BY_APPEND`` applies. Both limits keep eviction from blocking the event loop."""


class PartitionTail:
    """The cached batches of one partition, in parallel arrays. A tuple per batch would add work for Python's garbage
    collector."""

    __slots__ = ("_head", "_last_offsets", "_parts", "_sizes", "end_offset", "is_open", "start_offset")

    def __init__(self, end_offset: int) -> None:
        self.start_offset = end_offset
        """The first cached offset, or ``end_offset`` if nothing is cached."""
        self.end_offset = end_offset
        self.is_open = True
        self._head = 0
        self._last_offsets = array("q")
        self._sizes = array("q")
        self._parts: list[Buffer | tuple[Buffer, ...]] = []

    def read(
        self, offset: int, limit_offset: int, max_bytes: int, at_least_one: bool = True
    ) -> tuple[list[Buffer], int, int]:
        """Read whole cached batches below ``limit_offset``, starting with the one that contains ``offset``. That offset
        must not have been evicted.

        Returns the buffers, their total size and the next offset to read. The size is at most ``max_bytes``, except
        that ``at_least_one`` includes the first batch whatever its size.
        """
        last_offsets, sizes = self._last_offsets, self._sizes
        position = bisect_left(last_offsets, offset, self._head)
        parts: list[Buffer] = []
        total = 0
        while position < len(last_offsets):
            size = sizes[position]
            if last_offsets[position] >= limit_offset or (total + size > max_bytes and (total or not at_least_one)):
                break
            found = self._parts[position]
            if isinstance(found, tuple):
                parts += found
            else:
                parts.append(found)
            total += size
            offset = last_offsets[position] + 1
            position += 1
            if total >= max_bytes:
                break
        return parts, total, offset

    def available_bytes(self, offset: int, limit_offset: int, enough: int) -> int:
        """Return the total size of the cached batches from ``offset`` up to ``limit_offset`` (exclusive).

        Only whole batches count, starting with the one that contains ``offset``. Counting stops once the total reaches
        ``enough``.
        """
        last_offsets, sizes = self._last_offsets, self._sizes
        position = bisect_left(last_offsets, offset, self._head)
        total = 0
        while position < len(last_offsets) and total < enough and last_offsets[position] < limit_offset:
            total += sizes[position]
            position += 1
        return total

    def validate(self) -> None:
        """Assert this object's invariants."""
        assert len(self._last_offsets) == len(self._sizes) == len(self._parts)
        assert self.start_offset <= self.end_offset
        kept = self._last_offsets[self._head :]
        assert list(kept) == sorted(set(kept))
        assert (kept[-1] + 1 if kept else self.start_offset) == self.end_offset
        for found, size in zip(self._parts[self._head :], self._sizes[self._head :], strict=True):
            assert (sum(map(len, found)) if isinstance(found, tuple) else len(found)) == size


class TailCache:
    """An in-memory cache of the newest batches of all of a leader's partitions, with one shared size limit.

    Eviction is gradual, so the cache may exceed ``budget_bytes`` by up to an eighth, plus one batch.
    """

    def __init__(self, budget_bytes: int) -> None:
        self.budget_bytes = budget_bytes
        self.used_bytes = 0
        self._in_order: deque[PartitionTail] = deque()
        """The eviction queue: for each cached batch, in append order, the tail that holds it."""
        self._closed = 0
        """The number of entries in the eviction queue whose tail is closed."""

    def open(self, end_offset: int) -> PartitionTail:
        """Return an empty batch cache for a partition whose log ends at ``end_offset``."""
        return PartitionTail(end_offset)

    def append(self, tail: PartitionTail, last_offset: int, parts: tuple[Buffer, ...], size_bytes: int) -> None:
        """Add a partition's next batch to its cache, ``tail``. If the shared size limit is exceeded, the oldest batches
        of any partition are evicted."""
        tail._last_offsets.append(last_offset)
        tail._sizes.append(size_bytes)
        tail._parts.append(parts[0] if len(parts) == 1 else parts)
        tail.end_offset = last_offset + 1
        self._in_order.append(tail)
        self.used_bytes += size_bytes
        if self.used_bytes > self.budget_bytes:
            is_far_over = self.used_bytes > self.budget_bytes + self.budget_bytes // 8
            self._evict(_EVICTED_MAX if is_far_over else _EVICTED_BY_APPEND)

    def close(self, tail: PartitionTail) -> None:
        """Drop all cached batches of a partition, for example when it leaves this leader."""
        self.used_bytes -= sum(tail._sizes[tail._head :])
        self._closed += len(tail._sizes) - tail._head
        tail.is_open = False
        tail._last_offsets, tail._sizes, tail._parts, tail._head = array("q"), array("q"), [], 0
        tail.start_offset = tail.end_offset
        if self._closed >= _COMPACT_AT and self._closed * 2 >= len(self._in_order):
            self._in_order = deque([kept for kept in self._in_order if kept.is_open])
            self._closed = 0

    def skip(self, tail: PartitionTail, end_offset: int) -> PartitionTail:
        """Drop a partition's cached batches, and return a new, empty cache for it that starts at ``end_offset``.

        This is needed when earlier batches must be read from the bucket, as after an upload or log compaction.
        """
        self.close(tail)
        return self.open(end_offset)

    def _evict(self, batches_max: int) -> None:
        in_order = self._in_order
        for _ in range(batches_max):
            if self.used_bytes <= self.budget_bytes or not in_order:
                return
            tail = in_order[0]
            if tail.is_open:
                head = tail._head
                last_offset = tail._last_offsets[head]
                self.used_bytes -= tail._sizes[head]
                tail._parts[head] = ()
                tail._head = head + 1
                tail.start_offset = last_offset + 1
                if tail._head >= _COMPACT_AT and tail._head * 2 >= len(tail._sizes):
                    _compact(tail)
            else:
                self._closed -= 1
            in_order.popleft()


def _compact(tail: PartitionTail) -> None:
    head = tail._head
    del tail._last_offsets[:head], tail._sizes[:head], tail._parts[:head]
    tail._head = 0
