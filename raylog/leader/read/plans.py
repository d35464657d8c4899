"""Builds the read plans with which a leader tells a gateway where a partition's batches are."""

from typing import Final

from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader_log.row_location import object_key, object_range
from raylog.model.runtime.clock import Clock
from raylog.partition.offset_index import OffsetIndex
from raylog.partition.outcomes import FetchBounds
from raylog.protocol.gather import FILE_BYTES_MIN
from raylog.storage.reads.read_plan import ObjectRange
from raylog.storage.stores.object_store import ObjectStore

_RANGES_MAX: Final = 4096
"""The most ranges in a plan, however small they are. Encoding or decoding this many blocks an event loop for a few
milliseconds."""
_CLOSE_BEHIND_MS: Final = 10_000
"""A consumer counts as close behind the producers while it reads records younger than this. Older records may be read
repeatedly, so they are better served from a file even if the first reader has to wait for the disk."""


def bucket_ranges(index: OffsetIndex, bounds: FetchBounds, max_bytes: int) -> list[ObjectRange]:
    """Return the byte ranges in the bucket that hold a partition's batches from the fetch offset on.

    The result covers up to ``max_bytes``, but has at least one range. The fetch offset must already be flushed.
    """
    rows = index.plan(bounds.offset, bounds.end_offset, max_bytes)
    return [object_range(row) for row in rows[:_RANGES_MAX]]


def prefers_plan(store: ObjectStore, clock: Clock, hosted: HostedPartition, offset: int, *, is_far: bool) -> bool:
    """Return whether a gateway should get a read plan even if the tail cache has the batches from ``offset`` on.

    A gateway in another zone reads all flushed batches from the bucket. If the bucket is a local directory, any gateway
    can send a large run straight from its file, unless the run is very recent and would have to be read from disk. In
    that case, this also tells the store to expect a read, so that it can keep new objects in the page cache.
    """
    core = hosted.core
    if offset >= core.flushed_end_offset:
        return False
    if is_far or not store.has_files:
        return is_far
    row = core.index[core.index.row_of(offset)]
    if row.first_offset != offset or row.size_bytes < FILE_BYTES_MIN:
        return False
    return store.expect_read(object_key(row)) or clock.wall_ms() - row.max_timestamp_ms > _CLOSE_BEHIND_MS
