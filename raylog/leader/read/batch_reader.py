"""Reads a hosted partition's batches for the leader's own use, from memory, the WAL or the bucket.

Consumer fetches do not use this module. Their gateway gets a read plan and reads the bucket itself, so lagging
consumers put no such load on the leader.
"""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from raylog.leader.flush.unflushed_reader import Found, UnflushedReader
from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader.read.row_reads import RowReads
from raylog.leader_log.page_reader import PageReader
from raylog.model.errors import CorruptError, NotFoundError
from raylog.model.runtime.buffers import Buffer
from raylog.partition.list_offsets import Chunk
from raylog.partition.offset_index import IndexEntry
from raylog.partition.outcomes import AbortedTransaction
from raylog.protocol.batches.batch import headers
from raylog.storage.stores.object_store import ObjectStore

_ATTEMPTS = 3
"""The number of attempts when an object is missing, since compaction may have just replaced it in the index."""
_CHUNK_BYTES = 2**31
"""A read size larger than any run, so that a chunk is read completely even if compaction has changed its rows."""


class BatchReader:
    def __init__(self, store: ObjectStore, unflushed: UnflushedReader, pages: PageReader) -> None:
        self.pages = pages
        self._row_reads = RowReads(store)
        self._unflushed = unflushed

    async def read(self, hosted: HostedPartition, offset: int, end_offset: int, max_bytes: int) -> Buffer:
        """Return a partition's whole batches, starting with the batch that contains ``offset`` and stopping before
        ``end_offset``.

        ``max_bytes`` is an approximate limit. The result has at least one batch unless all have been deleted.

        Raises RetryError if the bucket is unavailable. Raises CorruptError if an indexed object is missing or
        truncated, or if the WAL cannot be read back.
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
            rows = await self.rows(hosted, offset, end_offset, left_bytes)
            if not rows:  # the records were deleted meanwhile
                offset = hosted.core.flushed_end_offset
                continue
            try:
                runs = await self._row_reads.read(rows)
                parts.append(_between(b"".join(runs), offset, end_offset))
                left_bytes -= sum(row.size_bytes for row in rows)
                offset = rows[-1].last_offset + 1
            except NotFoundError as error:
                gone += 1
                if gone == _ATTEMPTS:
                    raise CorruptError(f"The index references a missing object: {error}") from error
        return b"".join(parts)

    async def rows(self, hosted: HostedPartition, offset: int, end_offset: int, max_bytes: int) -> list[IndexEntry]:
        """Return the partition's next index rows (``PageReader.rows``). Raises the same errors as ``read``."""
        with _required():
            return await self.pages.rows(hosted.core, offset, end_offset, max_bytes)

    async def aborted(
        self, hosted: HostedPartition, offset: int, end_offset: int
    ) -> tuple[tuple[AbortedTransaction, ...], int]:
        """Return the next aborted transactions (``PageReader.aborted``). Raises the same errors as ``read``."""
        with _required():
            return await self.pages.aborted(hosted.core, offset, end_offset)

    async def rows_to_search(self, hosted: HostedPartition, spec: int, from_offset: int) -> Sequence[IndexEntry]:
        """Return the sealed rows that ``list_offset`` needs. Raises the same errors as ``read``."""
        with _required():
            return await self.pages.rows_to_search(hosted.core, spec, from_offset)

    async def read_chunks(self, hosted: HostedPartition, chunks: Sequence[Chunk]) -> list[Buffer]:
        """Return one buffer of batches for each offset range in ``chunks``, possibly with some neighbouring batches."""
        return [await self.read(hosted, chunk.first_offset, chunk.last_offset + 1, _CHUNK_BYTES) for chunk in chunks]


@contextmanager
def _required() -> Iterator[None]:
    try:
        yield
    except NotFoundError as error:
        raise CorruptError(f"The index references a missing page: {error}") from error


async def _read_back(reading: asyncio.Task[None]) -> None:
    """Wait for a task that reads unflushed batches from the WAL. Cancelling the caller leaves the task running for
    others.

    A disk error is raised as CorruptError, because an unreadable WAL is treated as lost.
    """
    try:
        await asyncio.shield(reading)
    except OSError as error:
        raise CorruptError(f"The WAL cannot be read back: {error}") from error


def _between(records: bytes, offset: int, end_offset: int) -> Buffer:
    """Return only the batches that overlap the range from ``offset`` to ``end_offset`` (exclusive)."""
    start = end = None
    for header in headers(records):
        if header.last_offset < offset:
            continue
        if header.base_offset >= end_offset:
            break
        start = header.position if start is None else start
        end = header.end
    return b"" if start is None else memoryview(records)[start:end]
