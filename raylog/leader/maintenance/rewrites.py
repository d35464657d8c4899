"""The rules that object compaction, log compaction and erasure share.

A job writes new segments, and a durable event in the leader log then swaps them into the index. While a job runs, log
start offsets may advance and partitions may move. The swap therefore skips rows whose batches have changed, identically
in the leader and in every replay (``FlushedState.swap``, ``clean``).

**No two jobs share a row.** Object compaction, sealing and erasure take turns. Log compaction takes a turn only to
*hold* the rows that it will clean, and the others leave held rows alone.

**The index never references a segment that the garbage collector has deleted.** A job's segments are announced in the
leader log before any is written, and again with each checkpoint, because a checkpoint cancels earlier announcements.
The collector reads the log after listing the segments, and keeps the announced ones. A job may therefore run for any
length of time.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import accumulate
from typing import Final

from raylog.leader.environment import Environment
from raylog.leader.flush.flusher import Flusher
from raylog.leader.log.checkpoints import Checkpoints
from raylog.leader.maintenance.compactor import CompactionJob
from raylog.leader.partitions.hosted import HostedPartitions
from raylog.model.ids import LogEpoch, TopicPartition
from raylog.model.runtime.tasks import discard_result
from raylog.partition.cleaning import CleaningPlan
from raylog.partition.compaction import CompactionPlan
from raylog.storage.segment import segment_number
from raylog.storage.slot_events import Clean, SegmentPut, SlotEvent, Swap
from raylog.storage.slot_format import WRITER_ID_BYTES

_SLOT_PARTS_MAX: Final = 1024
"""The most parts of a swap in one slot, since applying a slot blocks the event loop."""
_MayClean = Callable[[Clean], bool]


def _always(_: Clean) -> bool:
    return True


class Rewrites:
    def __init__(
        self,
        environment: Environment,
        partitions: HostedPartitions,
        log_epoch: LogEpoch,
        flusher: Flusher,
        checkpoints: Checkpoints,
    ) -> None:
        self._environment = environment
        self._partitions = partitions
        self._epoch = log_epoch
        self._flusher = flusher
        self._checkpoints = checkpoints
        self._lacks_room = False
        self._finished: dict[int, Swap] = {}
        """By segment, the swaps that wait for ``_committing``: at most one for each running job."""
        self._committing = asyncio.Lock()
        self.turn = asyncio.Lock()
        """Held from planning a rewrite until its result is logged, or while adding to ``held``."""
        self.held: dict[TopicPartition, int] = {}
        """The offsets below which log compaction holds all rows."""

    def job(self, plan: CompactionPlan | CleaningPlan) -> CompactionJob:
        rng = self._environment.rng
        number = segment_number(plan.level, rng)
        return CompactionJob(number=number, epoch=self._epoch, writer_id=rng.randbytes(WRITER_ID_BYTES), plan=plan)

    def has_room(self, plan: CompactionPlan | CleaningPlan, *, is_urgent: bool = False) -> bool:
        room = self._environment.store.room()
        lacks_room = room is not None and plan.size_bytes > max(room.left_bytes, room.urgent_bytes if is_urgent else 0)
        if lacks_room and not self._lacks_room:
            logger = self._environment.logger
            logger.warning("compaction is postponed because the bucket's disk has too little free space")
        self._lacks_room = lacks_room
        return not lacks_room

    def may_swap(self, partition: TopicPartition) -> bool:
        """Return whether compaction may point the partition's index at new segments.

        It may not once the partition starts moving to another leader, since the handover references the current
        objects.
        """
        hosted = self._partitions.get(partition)
        return hosted is not None and not hosted.is_leaving

    async def commit(self, events: Sequence[Swap | Clean], may_clean: _MayClean = _always) -> int:
        """Log the results of jobs, except for partitions that have begun to move, and wait until they are durable and
        applied to the index. Return how many were logged. ``may_clean`` is asked just before a ``Clean`` is logged.

        They share one slot, because the first event that names a segment ends its announcement.
        """
        logged = await self._log(events, may_clean=may_clean)
        self._environment.metrics.segments.add(len({segment for event in logged for segment in event.written}))
        return len(logged)

    async def commit_in_steps(self, swap: Swap) -> None:
        """Commit a swap of any size. Each slot but the last announces the segment again."""
        parts = swap.parts
        while len(parts) > _SLOT_PARTS_MAX:
            await self._log([replace(swap, parts=parts[:_SLOT_PARTS_MAX])], SegmentPut(segment=swap.segment))
            parts = parts[_SLOT_PARTS_MAX:]
        self._finished[swap.segment] = replace(swap, parts=parts)
        try:
            async with self._committing:
                while swap.segment in self._finished:
                    await self.commit(self._take_finished())
        finally:
            self._finished.pop(swap.segment, None)

    def _take_finished(self) -> list[Swap]:
        """Remove the oldest waiting swaps that fit into one slot. Swaps wait for a regular slot, so with one in each,
        the flush interval would limit compaction's throughput."""
        swaps = list(self._finished.values())
        fitting = sum(parts <= _SLOT_PARTS_MAX for parts in accumulate(len(swap.parts) for swap in swaps))
        return [self._finished.pop(swap.segment) for swap in swaps[:fitting]]

    async def _log(
        self, events: Sequence[Swap | Clean], *after: SlotEvent, may_clean: _MayClean = _always
    ) -> Sequence[Swap | Clean]:
        async with self._checkpoints.lock:
            events = [
                replace(event, parts=tuple(part for part in event.parts if self.may_swap(part.partition)))
                if isinstance(event, Swap)
                else event
                for event in events
                if isinstance(event, Swap) or (self.may_swap(event.partition) and may_clean(event))
            ]
            await self._write(*events, *after)
        self._environment.metrics.compacted_bytes.add(sum(row.size_bytes for one in events for row in one.new_rows))
        return events

    async def _write(self, *events: SlotEvent) -> None:
        written = [self._flusher.write(event) for event in events]
        for each in written[1:]:
            each.add_done_callback(discard_result)  # in case an earlier one fails
        for each in written:
            await asyncio.shield(each)
