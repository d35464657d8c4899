"""Runs the ListOffsets lookups that read records, such as those by timestamp.

- A request's searches run concurrently. They start in groups, in the order of their data in the bucket, so that
  neighbours share their GETs (``raylog.storage.reads.joined_reads``).
- The batches that all searches of a leader hold are limited by ``leader.lookup_bytes_max``. Searches in memory have a
  share of their own, so that they continue while the bucket is unavailable.
- One GET can wake hundreds of searches, so they decode their records in turns, with pauses for other requests.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader.read.batch_reader import BatchReader
from raylog.leader.read.offset_lookups import NOT_LED, Search
from raylog.model.errors import CorruptError, RetryError, StaleRouteError
from raylog.model.limits.leader import LeaderLimits
from raylog.model.runtime.clock import Clock, yielding
from raylog.model.runtime.tasks import wait_and_discard
from raylog.partition.list_offsets import (
    MAX_TIMESTAMP,
    NO_SUCH_RECORD,
    SPECS_MIN,
    ChunkSearch,
    find_record,
    first_record_in,
    offset_in,
    widened,
)
from raylog.partition.offset_index import SEGMENT
from raylog.partition.outcomes import ListedOffset, OffsetRejected
from raylog.partition.tail import RUN_BYTES_MAX

_BETWEEN_LEADERS: Final = 11
_GROUP_SEARCHES: Final = 512
"""The number of searches that start together. A request runs at most twice as many."""
_TURN_S: Final = 0.004
_PAUSE_RATIO: Final = 0.25


class OffsetSearcher:
    def __init__(self, reader: BatchReader, clock: Clock, limits: LeaderLimits) -> None:
        self._reader = reader
        self._clock = clock
        self._run_bytes_max = limits.plan_run_bytes_max
        self._local_budget = _ByteBudget(limits.lookup_bytes_max // 4)
        self._bucket_budget = _ByteBudget(limits.lookup_bytes_max * 3 // 4)
        self._scans = _Scans(clock)

    async def run(self, searches: Sequence[Search]) -> None:
        """Set the result of each search. After a cancellation, the finished ones have theirs. Raises CorruptError."""
        by_object: dict[tuple[int, ...], list[tuple[int, Search]]] = {(): []}
        async for search in yielding(searches, self._clock):
            source, position = _first_read(search)
            by_object.setdefault(source, []).append((position, search))
        ordered = [search for own in by_object.values() for _, search in sorted(own, key=lambda each: each[0])]
        running: dict[asyncio.Task[None], None] = {}
        finished: asyncio.Queue[asyncio.Task[None]] = asyncio.Queue()

        async def wait_until_at_most(count: int) -> None:
            while len(running) > count:
                task = await finished.get()
                del running[task]
                task.result()

        try:
            for first in range(0, len(ordered), _GROUP_SEARCHES):
                await wait_until_at_most(_GROUP_SEARCHES)
                for search in ordered[first : first + _GROUP_SEARCHES]:
                    task = asyncio.create_task(self._run_one(search))
                    task.add_done_callback(finished.put_nowait)
                    running[task] = None
                await self._clock.sleep(0)
            await wait_until_at_most(0)
        finally:
            for task in running:
                task.cancel()
            await wait_and_discard(running)

    async def first_record(self, hosted: HostedPartition, offset: int) -> ListedOffset:
        """Return the offset and timestamp of the first record at or after ``offset``, or NO_SUCH_RECORD.

        Transaction markers are skipped, but records of open transactions count. Raises RetryError or CorruptError if
        the batches cannot be read, and StaleRouteError if the partition has left.
        """
        core = hosted.core
        offset = max(offset, core.log_start_offset)
        while offset < core.high_watermark:
            async with self._reading(hosted, offset, self._run_bytes_max):
                batches = await self._reader.read(hosted, offset, core.high_watermark, 1)
                found, end_offset = await self._scans.run(partial(first_record_in, batches, offset))
            if found is not None:
                return found
            if end_offset == offset:  # log compaction left a gap at the end of a row
                rows = await self._reader.rows(hosted, offset, core.high_watermark, 1)
                if not rows:
                    break
                end_offset = rows[-1].last_offset + 1
            offset = end_offset
        return NO_SUCH_RECORD

    async def _run_one(self, search: Search) -> None:
        is_internal = search.spec < SPECS_MIN and search.queries.codec.version == _BETWEEN_LEADERS
        try:
            result = await (self._by_offset(search) if is_internal else self._by_timestamp(search))
            _check_served(search.hosted)
        except StaleRouteError:
            result = NOT_LED
        except RetryError as error:
            result = OffsetRejected(ErrorCode.request_timed_out, str(error))
        search.result = result

    async def _by_offset(self, search: Search) -> ListedOffset | OffsetRejected:
        try:
            return await self.first_record(search.hosted, offset_in(search.spec))
        except CorruptError as error:
            # This query only feeds a metric, so an error must not fail the other partitions' queries.
            return OffsetRejected(ErrorCode.corrupt_message, str(error))

    async def _by_timestamp(self, search: Search) -> ListedOffset | OffsetRejected:
        hosted, from_offset = search.hosted, 0
        while True:
            sealed_rows = await self._reader.rows_to_search(hosted, search.spec, from_offset)
            found = search.consult_index(from_offset, sealed_rows)
            if not isinstance(found, ChunkSearch):
                return found
            record = await self._scan(hosted, found)
            if found.spec == MAX_TIMESTAMP:
                if (wider := widened(hosted.core, found, record, sealed_rows)) is not None:
                    record = await self._scan(hosted, wider)
                return record or NO_SUCH_RECORD
            if record is not None:
                return record
            if found.next_offset <= from_offset:
                return NO_SUCH_RECORD
            from_offset = found.next_offset

    async def _scan(self, hosted: HostedPartition, search: ChunkSearch) -> ListedOffset | None:
        size_bytes = sum(RUN_BYTES_MAX if chunk.entry is None else chunk.entry.size_bytes for chunk in search.chunks)
        async with self._reading(hosted, search.chunks[0].first_offset, size_bytes):
            batches = await self._reader.read_chunks(hosted, search.chunks)
            return await self._scans.run(partial(find_record, search, batches))

    @asynccontextmanager
    async def _reading(self, hosted: HostedPartition, offset: int, size_bytes: int) -> AsyncIterator[None]:
        """Reserve memory for a partition's batches from ``offset`` on."""
        budget = self._bucket_budget if _needs_bucket(hosted, offset) else self._local_budget
        reservation = budget.reserve(size_bytes)
        try:
            await reservation
            _check_served(hosted)
            yield
        finally:
            budget.release(reservation)


def _check_served(hosted: HostedPartition) -> None:
    """Raise StaleRouteError if the partition has left during a wait. Its records would seem to be missing."""
    if not hosted.is_serving:
        raise StaleRouteError(NOT_LED.message)


def _needs_bucket(hosted: HostedPartition, offset: int) -> bool:
    return offset < min(hosted.tail.start_offset, hosted.core.flushed_end_offset)


def _first_read(search: Search) -> tuple[tuple[int, ...], int]:
    """Return the object that a search will read first, or () if there is none, and the position in that object."""
    root = search.hosted.core.index.sealed
    if root is not None and root.max_timestamp_ms >= search.spec:
        return (SEGMENT, root.number), root.position
    found = search.consult_index(0, ())
    row = found.chunks[0].entry if isinstance(found, ChunkSearch) else None
    if row is None or not _needs_bucket(search.hosted, row.first_offset):
        return (), 0
    return (row.source, row.number), row.position


class _ByteBudget:
    """Grants memory in the order of the requests. A request for more than the limit is granted alone."""

    def __init__(self, bytes_max: int) -> None:
        self._free_bytes = bytes_max
        self._waiting: deque[tuple[asyncio.Future[None], int]] = deque()
        self._granted: dict[asyncio.Future[None], int] = {}

    def reserve(self, size_bytes: int) -> asyncio.Future[None]:
        """Return a future that resolves once the memory is granted. Release it, even if it was cancelled."""
        reservation: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append((reservation, size_bytes))
        self._grant()
        return reservation

    def release(self, reservation: asyncio.Future[None]) -> None:
        self._free_bytes += self._granted.pop(reservation, 0)
        self._grant()

    def _grant(self) -> None:
        while self._waiting:
            reservation, size_bytes = self._waiting[0]
            if not reservation.cancelled():
                if self._granted and size_bytes > self._free_bytes:
                    return
                self._free_bytes -= size_bytes
                self._granted[reservation] = size_bytes
                reservation.set_result(None)
            self._waiting.popleft()


class _Scans:
    """Calls functions in order, as many in one iteration of the event loop as fit into a turn."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._waiting: deque[tuple[Callable[[], Any], asyncio.Future[Any]]] = deque()
        self._is_scheduled = False

    def run[T](self, scan: Callable[[], T]) -> asyncio.Future[T]:
        loop = asyncio.get_running_loop()
        result: asyncio.Future[T] = loop.create_future()
        self._waiting.append((scan, result))
        if not self._is_scheduled:
            self._is_scheduled = True
            loop.call_soon(self._take_turn)
        return result

    def _take_turn(self) -> None:
        began_s = self._clock.monotonic()
        while self._waiting:
            scan, result = self._waiting.popleft()
            if result.cancelled():
                continue
            try:
                result.set_result(scan())
            except Exception as error:  # noqa: BLE001 (the search raises it)
                result.set_exception(error)
            if (spent_s := self._clock.monotonic() - began_s) >= _TURN_S:
                asyncio.get_running_loop().call_later(spent_s * _PAUSE_RATIO, self._take_turn)
                return
        self._is_scheduled = False
