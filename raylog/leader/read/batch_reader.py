"""Reads batches of a led partition for the leader's own use, from memory, the WAL or the bucket.

Clients' fetches do not come here. They get a read plan for the bucket, so that consumers far behind cost the leader nothing.
"""

import asyncio
from collections.abc import Sequence

from raylog.leader.flush.unflushed_reader import Found, UnflushedReader
from raylog.leader.log.row_location import object_key, placed
from raylog.leader.partitions.hosted import HostedPartition
from raylog.model.buffers import Buffer
from raylog.model.errors import CorruptError, NotFoundError
from raylog.partition.list_offsets import NO_SUCH_RECORD, Chunk, first_record_in
from raylog.partition.offset_index import IndexEntry
from raylog.partition.outcomes import ListedOffset
from raylog.protocol.batch import headers
from raylog.storage.in_parallel import in_parallel
from raylog.storage.stores.object_store import ObjectStore, Priority

_ATTEMPTS = 3
"""An object may be gone when it is read, because another has just replaced it in the index."""
_ROWS_AT_ONCE = 16
"""A coordinator's log lies in many small runs, and its clients wait until it has been read."""
_CHUNK_BYTES = 16 * 1024 * 1024
"""More than any run in the tail cache has, so that a chunk is read whole."""


class BatchReader:
    def __init__(self, store: ObjectStore, unflushed: UnflushedReader) -> None:
        self._store = store
        self._unflushed = unflushed

    async def read(self, hosted: HostedPartition, offset: int, end_offset: int, max_bytes: int) -> Buffer:
        """Return whole batches from the one that holds ``offset``, up to ``end_offset`` (exclusive). They have about
        ``max_bytes``, but there is at least one, unless all have been deleted.

        Raises RetryError, and CorruptError when the index names an object that is not there or is too short, or when
        the WAL cannot be read back.
        """
        parts: list[Buffer] = []
        left_bytes = max_bytes
        gone = 0
        while offset < end_offset and (left_bytes > 0 or not parts):
            if offset >= hosted.tail.start_offset:
                parts += hosted.tail.read(offset, end_offset, left_bytes, not parts)[0]
                break
            if offset >= hosted.core.flushed_end_offset:
                found = self._unflushed.find(hosted.partition, offset, end_offset, left_bytes)
                if isinstance(found, Found):
                    parts.append(found.records)
                    left_bytes -= len(found.records)
                    offset = found.end_offset
                else:
                    await _read_back(found)
                continue
            rows = hosted.core.index.plan(offset, end_offset, left_bytes)
            if not rows:  # they have been deleted meanwhile
                offset = hosted.core.flushed_end_offset
                continue
            try:
                runs = await in_parallel(self._read_row, rows, at_once=_ROWS_AT_ONCE)
                parts.append(_between(b"".join(runs), offset, end_offset))
                left_bytes -= sum(row.size_bytes for row in rows)
                offset = rows[-1].last_offset + 1
            except NotFoundError as error:
                gone += 1
                if gone == _ATTEMPTS:
                    raise CorruptError(f"The index names an object that is not there: {error}") from error
        return b"".join(parts)

    async def read_chunks(self, hosted: HostedPartition, chunks: Sequence[Chunk]) -> list[Buffer]:
        """Return the batches of each chunk, and perhaps some around it."""
        return [
            await self.read(
                hosted, c.first_offset, c.last_offset + 1, max(c.entry.size_bytes if c.entry else _CHUNK_BYTES, 1)
            )
            for c in chunks
        ]

    async def _read_row(self, row: IndexEntry) -> bytes:
        key = object_key(row)
        data = await self._store.get(key, start=row.position, length=row.size_bytes, priority=Priority.CATCH_UP)
        if len(data) != row.size_bytes:
            raise CorruptError(f"The object {key} ends before the batches that the index names.")
        return placed(row, data)


async def first_record(reader: BatchReader, hosted: HostedPartition, offset: int) -> ListedOffset:
    """Return the first record that a consumer gets from ``offset`` on, or NO_SUCH_RECORD. The markers of transactions are no
    records, and those of open transactions count. Raises RetryError and CorruptError."""
    core = hosted.core
    offset = max(offset, core.log_start_offset)
    while offset < core.high_watermark:
        batches = await reader.read(hosted, offset, core.high_watermark, 1)
        found, end_offset = first_record_in(batches, offset)
        if found is not None:
            return found
        if end_offset == offset:  # a gap that cleaning has left at the end of a row
            rows = core.index.plan(offset, core.high_watermark, 1)
            if not rows:
                break
            end_offset = rows[-1].last_offset + 1
        offset = end_offset
    return NO_SUCH_RECORD


async def _read_back(reading: "asyncio.Task[None]") -> None:
    """Wait for a task for which others may wait, too. Raises CorruptError when the WAL cannot be read back, as it then counts as
    lost."""
    try:
        await asyncio.shield(reading)
    except OSError as error:
        raise CorruptError(f"The WAL cannot be read back: {error}") from error


def _between(records: bytes, offset: int, end_offset: int) -> Buffer:
    """Leave out the batches below ``offset`` and those from ``end_offset`` on."""
    start = end = None
    for header in headers(records):
        if header.last_offset < offset:
            continue
        if header.base_offset >= end_offset:
            break
        start = header.position if start is None else start
        end = header.end
    return b"" if start is None else memoryview(records)[start:end]
