"""Enforces retention by periodically advancing each partition's log start offset past its expired records.

``raylog.partition.retention`` and ``raylog.partition.first_row`` compute the new offset, which is logged with the same
durable event as for DeleteRecords. Objects remain until the garbage collector finds them unreferenced.
"""

import asyncio
import math
import sys
from collections import defaultdict
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Final, NamedTuple

from raylog.leader.environment import Environment
from raylog.leader.maintenance.row_times import CONCURRENT_ROWS, RowTimes
from raylog.leader.maintenance.stopped_work import StoppedWork, Work
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader.read.batch_reader import BatchReader
from raylog.leader.write.log_start import LogStarts
from raylog.leader_log.row_location import folder_of
from raylog.model.errors import CorruptError, NotFoundError, RetryError
from raylog.model.ids import TopicPartition
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import yielding
from raylog.model.runtime.logs import fields
from raylog.model.runtime.tasks import gather
from raylog.model.settings.broker_config_keys import BROKER_CONFIGS
from raylog.partition.config import PartitionConfig
from raylog.partition.first_row import Cut, slice_ms
from raylog.partition.offset_index import SEGMENT, STAMPED_UPLOAD, UPLOAD, IndexEntry
from raylog.partition.outcomes import NO_TIMESTAMP_MS
from raylog.partition.partition import Partition
from raylog.partition.retention import UNLIMITED
from raylog.partition.row_slices import batch_time_ms, start_ms
from raylog.protocol.batches.batch import headers
from raylog.storage.in_parallel import in_parallel
from raylog.storage.index_page import PageRef
from raylog.storage.keys import numbered
from raylog.storage.stores.object_store import ObjectStore
from raylog.storage.upload import uploaded_at_ms

_EARLY_PART: Final = 8
"""Limits how early a wrong timestamp in the index can make retention delete records: by ``retention.ms`` divided by
this number. Some tolerance is needed, because compaction or a slow bucket makes objects newer than their records."""
_READ_BYTES_MAX: Final = 256 * 1024 * 1024
"""The most bytes to read from a partition in one retention check. The rest waits for the next check."""
_PAGES_MAX: Final = 1024
"""The same for index pages."""
_MOVES_PER_SLOT_MAX: Final = 256
"""Applying a slot with this many new log start offsets blocks the event loop for a few milliseconds."""
_CONCURRENT_HEADS: Final = 32
_KEPT_MAX: Final = 100_000


class RecordAges:
    """Prevents time-based retention from deleting records too early because of a wrong timestamp in the index.

    Each index row has the maximum timestamp of its batches. In older logs, this came from the producer unchecked, and
    may be missing (Sarama before 1.45.1) or too old (kafkajs). It is therefore compared with the time at which the
    object that holds the batches was written:

    - A row without a timestamp gets the object's time, as a Kafka segment without timestamps does.
    - If a row appears expired but its object is recent, the records are read to find their real maximum timestamp.
      Records that are really old are thus deleted, while records that only appeared old are kept.

    Only rows that existed when this leader opened the partition are checked. One HEAD request covers all earlier slots
    of a log, or all rows of a segment. With correct producer clocks, the only records read are short runs that
    compaction has just rewritten.
    """

    def __init__(self, store: ObjectStore, reader: BatchReader) -> None:
        self._store = store
        self._reader = reader
        self._written_ms: dict[tuple[int, int], int] = {}
        """A bounded cache of object modification times, by source and number."""
        self._newest_slots: dict[int, tuple[int, int]] = {}
        """For each leader, the highest slot checked so far and its modification time."""

    async def fill_missing_timestamps(self, hosted: HostedPartition) -> None:
        """Fill in missing timestamps in the partition's index, so that time-based retention can apply.

        An entry without a timestamp gets the modification time of the object that holds its batches. Raises RetryError
        if the bucket is unavailable.
        """
        rows_by_object: defaultdict[tuple[int, int], list[IndexEntry]] = defaultdict(list)
        for row in hosted.core.index.undated():
            rows_by_object[row.source, row.number].append(row)
        objects = list(rows_by_object)
        for first in range(0, len(objects), _CONCURRENT_HEADS):
            some = objects[first : first + _CONCURRENT_HEADS]
            for each, written_ms in zip(some, await gather(*(self._written(*each) for each in some)), strict=True):
                for row in rows_by_object[each]:
                    if written_ms is not None:
                        hosted.core.set_newest(row.first_offset, written_ms)
                        hosted.mark_changed()

    async def retention_start(self, hosted: HostedPartition, now_ms: int) -> int:
        """Return the offset below which retention may delete the partition's records.

        If the index shows records as expired although their object is recent, they are first read to verify their age.
        If they prove newer, their timestamp in the index is corrected. Raises RetryError if the bucket is unavailable.
        """
        target = await self._open_start(hosted, now_ms)
        index = hosted.core.index
        if target > hosted.core.log_start_offset and (deleted := index.row_of(target)):
            hosted.first_row.follow(index[deleted - 1].last_offset, index[deleted - 1].max_timestamp_ms)
        root = index.sealed
        if root is None or not hosted.core.config.deletable or not root.first_offset <= target <= root.last_offset:
            return target
        return await self._sealed_start(hosted, root, target, now_ms)

    async def _sealed_start(self, hosted: HostedPartition, root: PageRef, start: int, now_ms: int) -> int:
        """Continue ``retention_start`` in the index pages, from the offset ``start`` on.

        An expired page is skipped unread if its segment proves its age, because a page is newer than all the objects
        that it points to. A row whose timestamp proves wrong ends the search, and is corrected once it is unsealed.
        """
        config, index, pages = hosted.core.config, hosted.core.index, self._reader.pages
        old_ms = now_ms - config.retention_ms if config.retention_ms >= 0 else 0
        protected_offset = hosted.core.protected_from(now_ms)
        later_bytes = sum(index.between(root.last_offset + 1, index.last_offset).columns[3])
        entries = await pages.entries_from(root, start)
        left_bytes = later_bytes + sum(entry.size_bytes for entry in entries)
        read_bytes = reads = 0
        while entries and read_bytes < _READ_BYTES_MAX and reads < _PAGES_MAX:
            entry = entries[0]
            if _is_held(hosted.core, entry.first_offset, left_bytes):
                break
            if _is_held(hosted.core, entry.last_offset, left_bytes - entry.size_bytes):
                if not isinstance(entry, PageRef):
                    break
                await pages.expand_first(entries, start)
                reads += 1
                continue
            is_old = entry.max_timestamp_ms < old_ms and entry.last_offset < protected_offset
            is_due = 0 <= config.retention_bytes <= left_bytes - entry.size_bytes or (
                is_old and await self._is_proven(hosted, entry, old_ms + config.retention_ms // _EARLY_PART)
            )
            if not is_due and isinstance(entry, PageRef):
                await pages.expand_first(entries, start)
                reads += 1
                continue
            if not is_due and is_old and isinstance(entry, IndexEntry):
                read_bytes += entry.size_bytes
                is_due = await self._newest_ms(hosted, entry) < old_ms
            if not is_due:
                break
            hosted.first_row.follow(entry.last_offset, entry.max_timestamp_ms)
            start, left_bytes = entries.popleft().last_offset + 1, left_bytes - entry.size_bytes
        return start

    async def _is_proven(self, hosted: HostedPartition, entry: IndexEntry | PageRef, time_ms: int) -> bool:
        """Return whether an entry's timestamp can be trusted: this leader wrote it, or it was written by this time."""
        if entry.first_offset >= hosted.found_end_offset:
            return True
        return await self._was_written_by(
            SEGMENT if isinstance(entry, PageRef) else entry.source, entry.number, time_ms
        )

    async def _open_start(self, hosted: HostedPartition, now_ms: int) -> int:
        core = hosted.core
        sure_below, left_bytes = core.log_start_offset, _READ_BYTES_MAX
        while True:
            target = core.retention_start(now_ms)
            for row in await self._rows_to_verify(hosted, max(sure_below, core.log_start_offset), target, now_ms):
                if left_bytes <= 0:
                    return max(row.first_offset, core.log_start_offset)
                left_bytes -= row.size_bytes
                sure_below = row.last_offset + 1
                newest_ms = await self._newest_ms(hosted, row)
                if newest_ms > row.max_timestamp_ms:
                    core.set_newest(row.first_offset, newest_ms)
                    hosted.mark_changed()
                    break  # recompute the target, which may now be lower
            else:
                return target

    async def _rows_to_verify(self, hosted: HostedPartition, start: int, end: int, now_ms: int) -> list[IndexEntry]:
        """Return the index rows between offsets ``start`` and ``end`` that appear expired but are in a recent object.

        Their timestamps may be wrong, so retention must read the records before deleting them.
        """
        end, retention_ms = min(end, hosted.found_end_offset), hosted.core.config.retention_ms
        if start >= end or retention_ms == UNLIMITED:
            return []
        old_ms = now_ms - retention_ms
        rows = [row for row in hosted.core.index.plan(start, end, sys.maxsize) if row.max_timestamp_ms < old_ms]
        # Check the newest row first, since its object's age may settle all earlier ones.
        doubtful = [
            row
            for row in reversed(rows)
            if not await self._was_written_by(row.source, row.number, old_ms + retention_ms // _EARLY_PART)
        ]
        return doubtful[::-1]

    async def _was_written_by(self, source: int, number: int, time_ms: int) -> bool:
        newest, known_ms = self._newest_slots.get(source, (-1, 0))
        if number <= newest and known_ms <= time_ms:
            return True
        written_ms = await self._written(source, number)
        if written_ms is None:
            return False
        if source >= 0 and number > newest:
            self._newest_slots[source] = (number, written_ms)
        return written_ms <= time_ms

    async def _written(self, source: int, number: int) -> int | None:
        """Return the time, in milliseconds, at which a slot, segment or upload was written. Return None if the object
        no longer exists, as after compaction."""
        if source in (UPLOAD, STAMPED_UPLOAD):
            return uploaded_at_ms(number)
        written_ms = self._written_ms.get((source, number))
        if written_ms is None:
            try:
                written_ms = (await self._store.head(numbered(folder_of(source), number))).modified_ms
            except NotFoundError:
                return None
            if len(self._written_ms) >= _KEPT_MAX:
                self._written_ms.clear()
            self._written_ms[source, number] = written_ms
        return written_ms

    async def _newest_ms(self, hosted: HostedPartition, row: IndexEntry) -> int:
        batches = await self._reader.read(hosted, row.first_offset, row.last_offset + 1, row.size_bytes)
        return await asyncio.get_running_loop().run_in_executor(None, _newest_of, batches)


def _is_held(core: Partition, offset: int, later_bytes: int) -> bool:
    """Return whether a sealed offset, which ``later_bytes`` follow, is held for the topic's Iceberg table."""
    config = core.config
    return config.has_table and offset >= core.table_offset and not 0 <= config.table_hold_bytes <= later_bytes


def _newest_of(batches: Buffer) -> int:
    return max((batch_time_ms(batches, header) for header in headers(batches)), default=NO_TIMESTAMP_MS)


CHECK_INTERVAL = "log.retention.check.interval.ms"


def _next_expiry_ms(core: Partition) -> float:
    """Return the wall-clock time before which retention deletes no whole row, unless the partition changes. It has
    passed if the first row is expired but protected, so each check visits the partition until that protection ends."""
    index, config = core.index, core.config
    if index.is_sealed(core.log_start_offset) or index.undated():
        return 0  # unknown until the first rows are unsealed, or all have timestamps
    first = index.row_of(core.log_start_offset)
    if first == len(index) or not config.deletable or config.retention_ms < 0:
        return math.inf
    row = index[first]
    return row.max_timestamp_ms + config.retention_ms if row.last_offset < core.held_from() else math.inf


class _Move(NamedTuple):
    hosted: HostedPartition
    config: PartitionConfig
    """The settings that require the move."""
    target: int


class Retention:
    def __init__(
        self,
        environment: Environment,
        partitions: HostedPartitions,
        reader: BatchReader,
        log_starts: LogStarts,
        stopped: StoppedWork,
    ) -> None:
        self._ages = RecordAges(environment.store, reader)
        self._times = RowTimes(environment.store)
        self._work = partitions.work_list()
        self._enforcing = asyncio.Lock()
        """Makes a check wait for the partitions that a concurrent check has taken from the work list."""
        self._paused: dict[TopicPartition, bool] = {}
        """For each paused partition, whether a move has been postponed."""
        self._log_starts = log_starts
        self._stopped = stopped
        self._clock = environment.clock
        self._logger = environment.logger
        self.interval_s = 0.0
        self._stops_when_idle = False
        self._is_configured = asyncio.Event()
        self.configure({})

    def configure(self, broker_configs: Mapping[str, str]) -> None:
        """Read the retention check interval from the cluster's broker settings. If it has changed, the wait for the
        next check restarts. Raises InvalidError if a value is invalid."""
        idle = BROKER_CONFIGS["raylog.leader.idle.ms"]
        self._stops_when_idle = idle.parse(broker_configs.get(idle.name, idle.default or "")) != 0
        key = BROKER_CONFIGS[CHECK_INTERVAL]
        interval_ms = key.parse(broker_configs.get(CHECK_INTERVAL, key.default or ""))
        assert isinstance(interval_ms, int)
        if interval_ms / 1000 != self.interval_s:
            self.interval_s = interval_ms / 1000
            self._is_configured.set()

    async def run(self) -> None:
        """Enforce retention periodically, until cancelled. Raises FencedError if this leader has been replaced."""
        if self._stops_when_idle:  # it may have missed many checks, and may stop again before the next
            await self.enforce()
        while True:
            self._is_configured.clear()
            if await self._interval_has_passed():
                await self.enforce()

    async def enforce(self) -> int:
        """Apply retention once, by advancing each partition's log start offset past its expired records. Linked
        partitions are skipped.

        Waits until the new offsets are durable, and returns the number of partitions affected. Raises FencedError if
        this leader has been replaced.
        """
        moves: list[_Move] = []
        count = 0
        async with self._enforcing:
            async for move in self._due_moves():
                moves.append(move)
                if len(moves) == _MOVES_PER_SLOT_MAX:
                    count += await self._move(moves)
                    moves = []
            count += await self._move(moves)
        if count:
            self._logger.info("retention removed expired records", extra=fields(partitions=count))
        return count

    async def _due_moves(self) -> AsyncIterator[_Move]:
        """Visit the work list. The partitions whose first row must be read come last, and are read concurrently."""
        unread = []
        async for hosted in yielding(self._work.take(self._clock.wall_ms()), self._clock):
            # A linked partition keeps everything the source has, since groups may move here with its offsets.
            if hosted.is_linked or not self._stopped.allows(Work.RETENTION, hosted.partition):
                continue
            due = None
            with self._stopped.guard(Work.RETENTION, hosted.partition):
                config = hosted.core.config
                if (target := await self._target(hosted)) is None:
                    continue
                move = _Move(hosted, config, target)
                if isinstance(cut := self._cut(move), Cut):
                    due = self._extended(move, cut)
                else:
                    unread.append(move)
            if due:
                yield due
        async for first in yielding(range(0, len(unread), CONCURRENT_ROWS), self._clock):
            some = unread[first : first + CONCURRENT_ROWS]
            for move in filter(None, await in_parallel(self._read_and_extend, some, concurrency=CONCURRENT_ROWS)):
                yield move

    def _cut(self, move: _Move) -> Cut | IndexEntry:
        return move.hosted.first_row.cut(move.hosted.core, move.target, self._clock.wall_ms())

    def _extended(self, move: _Move, cut: Cut) -> _Move | None:
        """Return the move to the cut. If that would delete nothing, schedule the partition's next visit instead."""
        if cut.offset > move.hosted.core.log_start_offset:
            return move._replace(target=cut.offset)
        self._work.add_at(move.hosted, min(cut.next_ms, _next_expiry_ms(move.hosted.core)))
        return None

    async def _read_and_extend(self, move: _Move) -> _Move | None:
        """Extend a move into the first retained row. If that is unreadable, the rows before it are still deleted."""
        hosted, first, due = move.hosted, move.hosted.first_row, None
        with self._stopped.guard(Work.RETENTION, hosted.partition):
            try:
                if isinstance(row := self._cut(move), IndexEntry) and start_ms(row, first.start) is None:
                    first.start = await self._times.start(hosted, row)
                if isinstance(row := self._cut(move), IndexEntry):
                    slices, _ = await self._times.slices(hosted, row, slice_ms(move.config))
                    first.set_slices(row, move.config, slices)
            except (CorruptError, NotFoundError, RetryError) as error:
                self._postpone(hosted, error)
            cut = self._cut(move)
            due = self._extended(move, cut if isinstance(cut, Cut) else Cut(move.target, next_ms=0))
        return due

    @asynccontextmanager
    async def paused(self, partition: TopicPartition) -> AsyncIterator[None]:
        """Postpone a partition's retention, and catch up afterwards, since the next check may fall into another pause.
        Raises FencedError if this leader has been replaced."""
        self._paused[partition] = False
        try:
            yield
        finally:
            is_overdue = self._paused.pop(partition)
        if is_overdue:
            await self.enforce()

    async def _move(self, moves: Sequence[_Move]) -> int:
        """Log the moves that are still valid, and return their number. Logging them one by one would make producers
        wait, because an event that follows a batch needs a new slot."""
        for move in moves:
            if move.hosted.partition in self._paused:
                self._paused[move.hosted.partition] = True
                self._work.add(move.hosted)
        written = [
            self._log_starts.begin(hosted, target)
            for hosted, config, target in moves
            if hosted.is_serving
            and not hosted.is_linked
            and hosted.partition not in self._paused
            and hosted.core.config is config
            and target > hosted.core.log_start_offset
        ]
        await gather(*map(asyncio.shield, written))
        return len(written)

    async def _target(self, hosted: HostedPartition) -> int | None:
        """Return the log start offset after deleting all whole rows that are due, or None if the records' age cannot be
        verified. This also repairs missing or wrong timestamps in the partition's index."""
        try:
            await self._ages.fill_missing_timestamps(hosted)
            return await self._ages.retention_start(hosted, self._clock.wall_ms())
        except (CorruptError, NotFoundError, RetryError) as error:
            self._postpone(hosted, error)
            return None

    def _postpone(self, hosted: HostedPartition, error: Exception) -> None:
        self._logger.warning(
            "cannot determine the age of records, so they are kept",
            extra=fields(topic=hosted.topic_name, partition=hosted.partition.partition, error=error),
        )
        self._work.add(hosted)

    async def _interval_has_passed(self) -> bool:
        """Sleep until the next retention check is due, and return True. Return False early if the check interval is
        reconfigured."""
        sleeping = asyncio.ensure_future(self._clock.sleep(self.interval_s))
        reconfigured = asyncio.ensure_future(self._is_configured.wait())
        try:
            await asyncio.wait((sleeping, reconfigured), return_when=asyncio.FIRST_COMPLETED)
            return sleeping.done()
        finally:
            sleeping.cancel()
            reconfigured.cancel()
