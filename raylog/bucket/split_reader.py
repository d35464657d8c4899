"""Reads the records of a split (the offset ranges given to one task) from the bucket."""

import asyncio
import sys
from collections import deque
from collections.abc import AsyncGenerator, Collection, Iterable, Sequence
from contextlib import aclosing
from dataclasses import replace
from typing import Final

import pyarrow as pa

from raylog.bucket.log_range import LogRange, Split, log_range, splits
from raylog.bucket.source import Source
from raylog.leader_log.page_reader import PageReader
from raylog.leader_log.run_reader import read_pieces
from raylog.model.errors import InvalidError, NotFoundError, RetryError
from raylog.model.limits.storage import LogLimits
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.tasks import wait_and_discard
from raylog.partition.cleaning import cleaned_below
from raylog.partition.partition import Partition
from raylog.storage.index_page import PageRef
from raylog.storage.stores.object_store import ObjectStore

_PORTION_BYTES: Final = 32 << 20
"""The amount read in one step. Up to three portions may be in memory."""
_READS_MAX: Final = 8
_ATTEMPTS: Final = 3

_Portion = list[tuple[LogRange, Sequence[bytes]]]


class SplitReader:
    def __init__(self, store: ObjectStore, *, clock: Clock, rng: Random, limits: LogLimits) -> None:
        self._store = store
        self._pages = PageReader(store)
        self._clock = clock
        self._rng = rng
        self._limits = limits

    async def tables(self, split: Split, columns: Collection[str] | None = None) -> AsyncGenerator[pa.Table]:
        """Read the offset ranges in ``split`` from the bucket, and yield their records as Arrow tables. ``columns``
        selects from ``record_table.SCHEMA``, and defaults to all. Raises the same errors as ``batches``."""
        from raylog.bucket.record_table import SCHEMA, record_tables  # needs NumPy, which only extras install

        loop = asyncio.get_running_loop()
        async for portion in self._portions(split):
            tables = record_tables(portion, SCHEMA.names if columns is None else columns)
            # On a thread, so that the next portion can arrive meanwhile.
            while (table := await loop.run_in_executor(None, next, tables, None)) is not None:
                yield table

    async def batches(self, split: Split) -> AsyncGenerator[tuple[LogRange, Sequence[bytes]]]:
        """Read the offset ranges in ``split`` from the bucket, and yield each with its raw Kafka batches. Whole runs
        are read, so the batches may extend beyond the range.

        If object compaction has moved the records in the meantime, they are located again. Raises InvalidError if they
        have been deleted. Also raises CorruptError and RetryError.
        """
        async for portion in self._portions(split):
            for each in portion:
                yield each

    async def _portions(self, split: Split) -> AsyncGenerator[_Portion]:
        """Read the offset ranges in ``split`` in portions of limited size, and yield each portion as (range, batches)
        pairs. The next portion is prefetched while the caller processes the current one."""
        reading: deque[asyncio.Task[_Portion]] = deque()
        try:
            async with aclosing(self._located(split, _PORTION_BYTES)) as portions:
                async for portion in portions:
                    reading.append(asyncio.create_task(self._read(portion)))
                    if len(reading) > 1:
                        yield await reading[0]
                        reading.popleft()
            if reading:
                yield await reading[0]
        finally:
            for task in reading:
                task.cancel()
            await wait_and_discard(reading)

    async def _located(self, ranges: Iterable[LogRange], size_bytes: int) -> AsyncGenerator[Split]:
        """Divide the ranges into portions of about ``size_bytes`` that list all their rows. Index pages are read as
        they are reached."""
        waiting = deque(at for whole in ranges for at in whole.separated())
        located: list[LogRange] = []
        failures = 0
        while waiting:
            at = waiting.popleft()
            if at.sealed is None:
                located.append(at)
                continue
            try:
                located.append(await self._first_page(at, at.sealed))
            except NotFoundError:  # the leader has replaced the page
                failures += 1
                if failures == _ATTEMPTS:
                    raise
                (at,) = await self._relocate((at,))
            else:
                failures, at = 0, at.between(located[-1].end_offset, at.end_offset)
                for portion in splits(located, size_bytes):
                    yield portion
                located = []
            waiting.extendleft(reversed([] if at.is_empty else at.separated()))
        for portion in splits(located, size_bytes):
            yield portion

    async def _first_page(self, at: LogRange, root: PageRef) -> LogRange:
        """Return the beginning of a range of sealed rows, as far as one page has them."""
        leaf = await self._pages.leaf_below(root, at.start_offset)
        end_offset = min(at.end_offset, leaf.rows.last_offset + 1)
        return replace(
            at,
            piece=replace(at.piece, rows=tuple(leaf.rows.plan(at.start_offset, end_offset, sys.maxsize))),
            end_offset=end_offset,
            aborted=leaf.transactions.aborted(at.start_offset, end_offset) if at.read_committed else (),
            sealed=None,
        )

    async def _read(self, portion: Split) -> _Portion:
        """Read the offset ranges in ``portion`` from the bucket, and return each with its batches.

        If compaction has moved the records, the returned ranges point to their new locations.
        """
        attempt = 0
        while True:
            try:
                found = await read_pieces(self._store, [at.piece for at in portion], _READS_MAX)
                return [(at, [found[row] for row in at.piece.rows]) for at in portion]
            except NotFoundError:
                attempt += 1
                if attempt == _ATTEMPTS:
                    raise
                moved = await self._relocate(portion)
                portion = tuple([at async for part in self._located(moved, sys.maxsize) for at in part])

    async def _relocate(self, portion: Split) -> Split:
        """Find out where these offset ranges are stored now, after their objects have been replaced. Return the ranges
        with their new locations."""
        source = Source(self._store, clock=self._clock, rng=self._rng, limits=self._limits)
        partitions = await source.settled({at.piece.partition for at in portion})
        return tuple(_moved(at, partitions[at.piece.partition]) for at in portion)


def _moved(at: LogRange, partition: Partition) -> LogRange:
    if at.start_offset < partition.log_start_offset:
        raise InvalidError(
            f"Records of partition {at.piece.partition.partition} of topic '{at.topic}' were deleted while they were "
            f"being read: it now begins at offset {partition.log_start_offset}. Read again from there."
        )
    known = at.cleaned_below
    if known is not None and max(known, at.start_offset) < cleaned_below(partition.index.snapshot()):
        raise RetryError(f"Records of topic '{at.topic}' were compacted while they were being read.")
    found = log_range(at.topic, partition, at.start_offset, at.end_offset, read_committed=at.read_committed)
    return replace(found, cleaned_below=known)
