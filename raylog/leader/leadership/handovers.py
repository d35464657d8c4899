"""Hands partitions over to other leaders, at the cost of one object and one slot for any number of partitions.

1. While still serving the partitions, the leader writes their state to a *handover* object, which the next leaders
   read.
2. The leader stops serving the partitions.
3. It releases them in a single slot, which holds their last batches and references the handover.

Rules:

- The write buffer is flushed before the handover is written, and again before serving stops. This leader therefore adds
  only one PUT to the partitions' downtime, however much data was unflushed or is handed over.
- Changes made after the handover was written are derived from the log (``raylog.partition.changes``). The results of
  compaction cannot be passed on in this way, so none are applied once a handover has started.
- A handover is unreferenced until the release is durable, and the garbage collector deletes old unreferenced objects
  (``raylog.deletion.rules``). If the release takes longer than half the grace period, the handover is therefore written
  again.
- Serving stops only once the controller has confirmed that the next leaders respond. Otherwise the handover is
  abandoned. If the move was merely cancelled, the handover completes, and the controller assigns the partition back.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from raylog.leader.backoff import Retries
from raylog.leader.environment import Environment
from raylog.leader.flush.flush_path import FlushPath
from raylog.leader.log.checkpoints import snapshot_of
from raylog.leader.log.recovery import Recovered
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader_log.checkpoint_format import encode_checkpoint
from raylog.model.admin import LeaderAssignments, Released
from raylog.model.controller_calls import ControllerClient
from raylog.model.errors import AlreadyExistsError, RetryError
from raylog.model.ids import TopicPartition
from raylog.model.runtime.clock import yielding
from raylog.model.runtime.logs import fields
from raylog.model.runtime.tasks import gather
from raylog.partition.flushed_state import PartitionSnapshot
from raylog.storage.handover import NUMBER_BITS, Handover, write_handover
from raylog.storage.slot_events import HandOver, Release, SlotEvent, WalPosition, closing_events


class _Written(NamedTuple):
    handover: Handover
    partitions: dict[TopicPartition, PartitionSnapshot]
    """The partition states stored in the handover."""
    began_s: float
    """The boottime at which the handover began to be written."""


class Handovers:
    def __init__(
        self,
        environment: Environment,
        controller: ControllerClient,
        partitions: HostedPartitions,
        recovered: Recovered,
        flush: FlushPath,
        *,
        before_stop: Callable[[Sequence[HostedPartition]], Awaitable[None]],
        on_stopped: Callable[[HostedPartition], None],
    ) -> None:
        self._leader_id = environment.leader_id
        self._store = environment.store
        self._clock = environment.clock
        self._rng = environment.rng
        self._logger = environment.logger
        self._retries = Retries(environment.clock, environment.rng, environment.logger)
        self._unreferenced_s_max = environment.limits.log.trim_grace_s / 2
        """Half the age at which the garbage collector deletes an unreferenced object."""
        self._controller = controller
        self._partitions = partitions
        self._releases = recovered.releases
        self._log = recovered.log
        self._buffer = flush.buffer
        self._flusher = flush.flusher
        self._before_stop = before_stop
        self._on_stopped = on_stopped

    async def hand_over(self, leaving: Sequence[HostedPartition]) -> None:
        """Give up partitions that are moving to other leaders: write their handover, stop serving them, and log their
        release. Returns once the release is durable. Raises FencedError if this leader has been replaced, and
        RetryError if it must keep the partitions for now."""
        if not leaving:
            return
        for hosted in leaving:
            hosted.is_leaving = True
        while True:
            written = await self._write(leaving)
            await self._offer(written.handover.number, leaving)
            await self._flusher.drain()
            if not self._is_late(written):
                break
        await self._before_stop(leaving)
        began_s = self._clock.monotonic()
        self._stop(leaving)
        released = self._buffer.add_last([self._wal_position(), *(self._event(hosted, written) for hosted in leaving)])
        self._flusher.poke()
        await released
        if self._is_late(written):
            await self._put(written.handover, is_there=True)
        self._logger.info(
            "handed over partitions",
            extra=fields(partitions=len(leaving), ms=round(1000 * (self._clock.monotonic() - began_s), 1)),
        )

    async def release(self, leaving: Sequence[HostedPartition]) -> None:
        """Release partitions whose topics are deleted. Returns once that is durable."""
        self._stop(leaving)
        events: list[SlotEvent] = [self._wal_position()]
        events += [Release(partition=hosted.partition, end_offset=hosted.core.log_end_offset) for hosted in leaving]
        await gather(*map(self._flusher.write, events))

    async def write_empty_slot(self) -> None:
        """Append a slot without records, so that the next checkpoint can be taken at that slot.

        The garbage collector keeps the slot at which a checkpoint was taken. If that slot held records, their space
        could not be freed.
        """
        await self._flusher.write(self._wal_position())

    async def write_closing_slot(self) -> None:
        """Record that the WAL has no unflushed records. No partition may be served any longer."""
        await gather(*map(self._flusher.write, closing_events(self._wal_position())))

    def unconfirmed(self, partitions: Collection[TopicPartition]) -> list[Released]:
        """Return a release report for each of ``partitions`` that this leader has handed over, unless the controller
        has already confirmed that release."""
        unconfirmed = self._releases.unconfirmed
        if not unconfirmed:  # the usual case, which avoids scanning tens of thousands of partitions
            return []
        return [
            Released(
                partition=p,
                epoch_base=unconfirmed[p].epoch_base,
                handover=unconfirmed[p].handover,
                changes=unconfirmed[p].changes,
            )
            for p in partitions
            if p in unconfirmed
        ]

    def forget_confirmed(self, assignments: LeaderAssignments, mine: Collection[TopicPartition]) -> None:
        """Stop tracking the partition releases that the controller has recorded, according to ``assignments``.

        ``mine`` are the partitions that they list as still adopted by this leader. Their releases are kept, to be
        reported again. So are those of partitions that a delta does not name.
        """
        if self._releases.unconfirmed:
            still = frozenset(mine)
            if assignments.is_delta:
                known = [*assignments.removed, *(assigned.partition for assigned in assignments.partitions)]
            else:
                known = list(self._releases.unconfirmed)
            self._releases.confirm([partition for partition in known if partition not in still])

    def _stop(self, leaving: Sequence[HostedPartition]) -> None:
        for hosted in leaving:
            self._partitions.stop_serving(hosted)
            self._on_stopped(hosted)

    def _wal_position(self) -> WalPosition:
        return WalPosition(epoch=self._log.epoch, lsn=self._buffer.last_lsn)

    def _event(self, hosted: HostedPartition, written: _Written) -> HandOver:
        handed, end_offset = written.partitions[hosted.partition], hosted.core.log_end_offset
        return HandOver(
            partition=hosted.partition,
            end_offset=end_offset,
            epoch_base=hosted.epoch_base,
            handover=written.handover.number,
            first_slot=0,
            handed_log_start_offset=handed.log_start_offset,
            handed_end_offset=handed.end_offset,
        )

    async def _offer(self, handover: int, leaving: Sequence[HostedPartition]) -> None:
        """Tell the partitions' next leaders, through the controller, which handover to prefetch. Raises RetryError
        if one of them or the controller is unavailable, because the released partitions would then be offline."""
        try:
            await self._controller.offer_handover(
                self._leader_id, self._log.epoch, handover, [hosted.partition for hosted in leaving]
            )
        except RetryError:
            for hosted in leaving:
                hosted.is_leaving = False
                hosted.mark_changed()
            raise

    async def _write(self, leaving: Sequence[HostedPartition]) -> _Written:
        """Flush, then write one handover object with the flushed state of these partitions."""
        await self._flusher.drain()
        written_s = self._clock.boottime()
        snapshots = [
            snapshot_of(hosted, self._log.acknowledged_slot) async for hosted in yielding(leaving, self._clock)
        ]
        state = await asyncio.get_running_loop().run_in_executor(None, encode_checkpoint, snapshots)
        handover = Handover(
            leader_id=self._leader_id,
            number=self._rng.getrandbits(NUMBER_BITS),
            epoch=self._log.epoch,
            writer_id=self._log.writer_id,
            state=state,
        )
        await self._put(handover)
        return _Written(handover, {led.partition: led.state for led in snapshots}, written_s)

    async def _put(self, handover: Handover, *, is_there: bool = False) -> None:
        write = partial(write_handover, self._store, handover, is_there=is_there)
        # Only an earlier attempt can have taken the random number. The store raises this if that attempt's object has
        # just been garbage-collected. The handover is then late, so it is written again.
        with suppress(AlreadyExistsError):
            await self._retries.run(write, "cannot write a handover, retrying")

    def _is_late(self, written: _Written) -> bool:
        return self._clock.boottime() - written.began_s >= self._unreferenced_s_max
