"""Carries out the garbage collector's erasure orders: copies live records out of objects that also hold deleted ones,
so that those objects become garbage. See docs/internals/deletion.md.

It takes turns with compaction, and follows its rules (``raylog.leader.maintenance.rewrites``). An order names objects
and not steps, so any leader can repeat it after a restart or a partition move.
"""

import asyncio
from collections import defaultdict, deque
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from typing import Final, NamedTuple

from raylog.leader.environment import Environment
from raylog.leader.log.checkpoints import Checkpoints
from raylog.leader.maintenance.compaction import Compaction
from raylog.leader.maintenance.head_trim import HeadTrim
from raylog.leader.maintenance.retention import Retention
from raylog.leader.maintenance.sealer import Sealer
from raylog.leader.maintenance.segment_writer import SegmentWriter
from raylog.leader.maintenance.stopped_work import StoppedWork, Work, culprits
from raylog.leader.maintenance.table_holds import TableHolds
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader_log.page_reader import PageReader
from raylog.leader_log.row_location import object_key
from raylog.model.errors import CorruptError, NotFoundError, RetryError
from raylog.model.ids import LogEpoch, TopicPartition
from raylog.model.routing import COORDINATED_TOPICS
from raylog.model.runtime.clock import yielding
from raylog.model.runtime.logs import fields
from raylog.partition.compaction import CompactionPlan
from raylog.partition.evacuation import Evacuee, plan_evacuation
from raylog.partition.offset_index import SEGMENT, IndexEntry
from raylog.storage.erasure_objects import ErasureOrder, read_status
from raylog.storage.in_parallel import in_parallel
from raylog.storage.keys import ERASURE_ORDER_KEY
from raylog.storage.slot_events import Clean, Swap
from raylog.storage.slot_format import WRITER_ID_BYTES
from raylog.storage.stores.object_store import Priority

_POLLS_PER_ROUND: Final = 4
_READS_MAX: Final = 8
_TURN_PAGES_MAX: Final = 512
_TURN_ROWS_MAX: Final = 16_384
_TURN_SEGMENTS: Final = 16
_TURN_HEADS_MAX: Final = 256
"""A turn ends at any of these limits, so that compaction does not wait for a whole order."""


class _Cursor(NamedTuple):
    """The offsets of a partition that are still to be searched for rows to copy."""

    hosted: HostedPartition
    offset: int
    end_offset: int


class Eraser:
    def __init__(
        self,
        environment: Environment,
        partitions: HostedPartitions,
        log_epoch: LogEpoch,
        *,
        checkpoints: Checkpoints,
        pages: PageReader,
        retention: Retention,
        holds: TableHolds,
        compaction: Compaction,
        sealer: Sealer,
        stopped: StoppedWork,
    ) -> None:
        self._environment = environment
        self._clock = environment.clock
        self._limits = environment.limits
        self._partitions = partitions
        self._epoch = log_epoch
        self._checkpoints = checkpoints
        self._pages = pages
        self._retention = retention
        self._holds = holds
        self._compaction = compaction
        self._rewrites = compaction.rewrites
        self._sealer = sealer
        self._stopped = stopped
        self._surveyed_ms: int | None = None
        self._order = ErasureOrder()
        self._unfinished: set[TopicPartition] = set()
        """The order's partitions, except those in which a complete search has found nothing to copy."""
        self._work = partitions.work_list()
        self._owes_checkpoint = False
        self.is_busy = False
        """Whether the leader must not be stopped for being idle."""

    async def run(self) -> None:
        """Poll for orders and carry them out, until cancelled. Raises FencedError if this leader has been replaced."""
        while True:
            try:
                await self.follow_order()
            except (CorruptError, NotFoundError, RetryError) as error:
                self._warn(error)
            self.is_busy = False
            await self._pause()

    async def _pause(self) -> None:
        """Wait for the next poll, which comes sooner if the bucket's disk is nearly full."""
        store, left_s = self._environment.store, self._limits.garbage.interval_s / _POLLS_PER_ROUND
        step_s = left_s if store.room() is None else self._limits.garbage.soon_s
        while left_s > 0:
            await self._clock.sleep(min(step_s, left_s))
            left_s -= step_s
            if (room := store.room()) is not None and room.is_nearly_full:
                return

    async def follow_order(self) -> None:
        """Make one attempt at this leader's part of the latest order."""
        await self._read_order()
        own = [
            hosted
            async for hosted in yielding(self._work.take() if self._unfinished else (), self._clock)
            if hosted.partition in self._unfinished
            and all(self._stopped.allows(work, hosted.partition) for work in (Work.ERASURE, Work.SEALING))
        ]
        self._work.add_all({hosted: None for hosted in own if not hosted.is_removed})  # they may stay unfinished
        self.is_busy = bool(own) or self._owes_checkpoint
        if self._owes_checkpoint:
            await self._apply_retention()
        # In the order of the objects, so that one GET serves many partitions.
        own.sort(key=lambda hosted: (hosted.partition.topic_id.int, hosted.partition.partition))
        # Compacted topics come last, because they may have to wait for log compaction.
        for some in [[each for each in own if each.core.config.compacted == is_last] for is_last in (False, True)]:
            await self._erase(some)
        if self._owes_checkpoint:
            await self._checkpoints.cover_all_slots()
            self._owes_checkpoint = False

    async def _erase(self, own: Sequence[HostedPartition]) -> None:
        partitions = {hosted.partition async for hosted in yielding(own, self._clock)}
        self._unfinished -= partitions
        for start in range(0, len(own), _TURN_HEADS_MAX):
            async with self._turn(partitions):
                await self._trim_heads(own[start : start + _TURN_HEADS_MAX])
        cursors = deque([self._cursor(hosted) async for hosted in yielding(own, self._clock)])
        while cursors:
            async with self._turn(partitions):
                await self._evacuate(cursors)

    @asynccontextmanager
    async def _turn(self, partitions: set[TopicPartition]) -> AsyncIterator[None]:
        """Take a turn in which log compaction holds no rows of these partitions. Skipping held rows instead could
        postpone their erasure for ever. Object compaction continues during the wait."""
        async with self._rewrites.turn:
            if partitions.isdisjoint(self._rewrites.held):
                yield
                return
        async with self._compaction.cleaning.round, self._rewrites.turn:
            yield

    async def _read_order(self) -> None:
        store = self._environment.store
        status = await read_status(store)
        if status is None or status.surveyed_ms == self._surveyed_ms:
            return
        order = ErasureOrder()
        if status.leaders:
            data = await store.get(ERASURE_ORDER_KEY, priority=Priority.BACKGROUND)
            order = await asyncio.get_running_loop().run_in_executor(None, ErasureOrder.decode, data)
        self._surveyed_ms, self._order, self._unfinished = status.surveyed_ms, order, set(order.ranges)
        self._owes_checkpoint |= self._environment.leader_id in status.leaders
        async for partition in yielding(order.ranges, self._clock):
            if (hosted := self._partitions.get_unreleased(partition)) is not None:
                self._work.add(hosted)

    async def _apply_retention(self) -> None:
        """Catch up with retention, since an idle leader may be stopped again before its first regular check."""
        if self._retention.interval_s > self._limits.garbage.survey_s:
            return  # the operator wants rarer checks
        await self._holds.sync()
        for _ in range(3):  # the open rows before the pages, the pages, and the open rows after them
            await self._retention.enforce()
            async with self._rewrites.turn:
                if not await self._sealer.unseal_due():
                    return

    async def _trim_heads(self, partitions: Sequence[HostedPartition]) -> None:
        trims = []
        async for hosted in yielding(partitions, self._clock):
            with self._attempt(hosted.partition):
                if self._has_ordered_head(hosted):
                    self._unfinished.add(hosted.partition)
                    trims.append(HeadTrim.of(hosted, self._environment.rng))
        if trims:
            async with self._checkpoints.announced([segment for trim in trims for segment in trim.segments]):
                written = await in_parallel(self._write_head, trims, concurrency=self._limits.compaction.jobs_max)
                await self._commit([event for events in written for event in events])

    def _has_ordered_head(self, hosted: HostedPartition) -> bool:
        index, start = hosted.core.index, hosted.core.log_start_offset
        if hosted.topic_name in COORDINATED_TOPICS or not hosted.is_serving or not len(index) or index.is_sealed(start):
            return False
        return index[0].first_offset < start and index[0].first_offset <= self._order.ranges[hosted.partition][0]

    async def _write_head(self, trim: HeadTrim) -> list[Swap | Clean]:
        store, writer_id = self._environment.store, self._environment.rng.randbytes(WRITER_ID_BYTES)
        room = store.room()
        if room is None or 2 * trim.rows[-1].size_bytes <= room.left_bytes:
            with self._attempt(trim.partition):
                writer = SegmentWriter(store=store, limits=self._limits, epoch=self._epoch, writer_id=writer_id)
                return await trim.write(writer)
        return []

    def _cursor(self, hosted: HostedPartition) -> _Cursor:
        """Return the partition's ordered offsets. Unless the order is urgent, omit those that expire before the next
        collection."""
        offset, last_offset = self._order.ranges[hosted.partition]
        with self._attempt(hosted.partition):
            if not hosted.is_linked and not self._order.is_urgent:
                soon_ms = self._clock.wall_ms() + int(1000 * self._limits.garbage.interval_s)
                offset = max(offset, hosted.core.retention_start(soon_ms))
        return _Cursor(hosted, offset, last_offset + 1)

    async def _evacuate(self, cursors: deque[_Cursor]) -> None:
        """Copy the next rows that are in the order's objects, and advance ``cursors`` past them."""
        segment_bytes = self._limits.compaction.segment_bytes
        evacuees: dict[TopicPartition, Evacuee] = {}
        pages_left, rows_left, bytes_left = _TURN_PAGES_MAX, _TURN_ROWS_MAX, _TURN_SEGMENTS * segment_bytes
        while cursors and min(pages_left, rows_left, bytes_left) > 0:
            some = [cursors.popleft() for _ in range(min(_READS_MAX, len(cursors)))]
            pages_left -= len(some)
            for cursor, rows in await in_parallel(self._search, some, concurrency=_READS_MAX):
                if cursor.offset < cursor.end_offset:
                    cursors.appendleft(cursor)
                if rows:
                    evacuees.setdefault(cursor.hosted.partition, _evacuee(cursor.hosted)).rows.extend(rows)
                    rows_left, bytes_left = rows_left - len(rows), bytes_left - sum(row.size_bytes for row in rows)
        self._unfinished.update(evacuees)
        plans = await self._plan(list(evacuees.values()))
        await self._compaction.run_jobs(plans, self._switch, is_urgent=self._order.is_urgent)

    async def _plan(self, evacuees: Sequence[Evacuee]) -> list[CompactionPlan]:
        spread_ms = max(1, int(1000 * self._limits.garbage.erase_after_s))
        plan = partial(plan_evacuation, segment_bytes=self._limits.compaction.segment_bytes, spread_ms=spread_ms)
        run = asyncio.get_running_loop().run_in_executor
        try:
            return await run(None, plan, evacuees)
        except Exception:  # noqa: BLE001  (logged for each partition that causes it)
            for evacuee, error in await run(None, lambda: culprits(plan, evacuees)):
                self._stopped.stop(Work.ERASURE, evacuee.partition, error)
            return []

    async def _search(self, cursor: _Cursor) -> tuple[_Cursor, list[IndexEntry]]:
        """Search one page, or some open rows. Return the advanced cursor, and the rows to copy."""
        hosted, offset, end_offset = cursor
        with self._attempt(hosted.partition):
            if not hosted.is_serving or hosted.is_leaving:
                self._unfinished.add(hosted.partition)
                return cursor._replace(offset=end_offset), []
            if rows := await self._pages.rows(hosted.core, offset, end_offset, self._limits.compaction.segment_bytes):
                ordered = [row async for row in yielding(rows, self._clock) if object_key(row) in self._order.objects]
                return cursor._replace(offset=rows[-1].last_offset + 1), ordered
        return cursor._replace(offset=end_offset), []

    async def _switch(self, results: Sequence[tuple[CompactionPlan, Swap]]) -> None:
        """Point the index at the copies. The pages come first, because a ``Swap`` ends its segment's announcement."""
        moves: defaultdict[TopicPartition, dict[IndexEntry, IndexEntry]] = defaultdict(dict)
        swaps: list[Swap | Clean] = []
        async for plan, swap in yielding(results, self._clock):
            open_parts = []
            for piece, part in zip(plan.pieces, swap.parts, strict=True):
                hosted, row = self._partitions.get(piece.partition), piece.rows[0]
                if hosted is not None and hosted.core.index.is_sealed(row.last_offset):
                    moved = row._replace(source=SEGMENT, number=swap.segment, position=part.rows[0].position)
                    moves[piece.partition][row] = moved
                    self._environment.metrics.erasure_bytes.add(row.size_bytes)
                else:
                    open_parts.append(part)
            swaps.append(Swap(segment=swap.segment, parts=tuple(open_parts)))
        await self._sealer.relocate(moves)
        await self._commit(swaps)

    async def _commit(self, events: Sequence[Swap | Clean]) -> None:
        self._environment.metrics.erasure_bytes.add(sum(row.size_bytes for event in events for row in event.new_rows))
        await self._rewrites.commit(events)

    @contextmanager
    def _attempt(self, partition: TopicPartition) -> Iterator[None]:
        with self._stopped.guard(Work.ERASURE, partition):
            try:
                yield
            except (CorruptError, NotFoundError, RetryError) as error:
                self._unfinished.add(partition)
                self._warn(error)

    def _warn(self, error: Exception) -> None:
        self._environment.logger.warning("cannot erase deleted records, retrying later", extra=fields(error=error))


def _evacuee(hosted: HostedPartition) -> Evacuee:
    core, root = hosted.core, hosted.core.index.sealed
    sealed = range(root.first_offset, root.last_offset + 1) if root else range(0)
    return Evacuee(
        partition=hosted.partition, config=core.config, log_start_offset=core.log_start_offset, sealed=sealed
    )
