"""Checkpoints the leader log periodically, to keep recovery short and let the garbage collector delete older slots.

The leader keeps serving while its partitions' states are copied one by one, so each copy records the last slot that it
includes. Encoding runs in a thread. A failed checkpoint only lengthens recovery, and is retried after the next slot.

A partition that has not changed keeps its encoding from an earlier checkpoint. The slot in that encoding is older than
the new checkpoint, which is harmless because no slot in between affects the partition.
"""

import asyncio
import math
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager

from raylog.leader.environment import Environment
from raylog.leader.flush.flusher import Flusher
from raylog.leader.log.recovery import Recovered
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader_log.checkpoint_format import ROW_BYTES, EncodedPartition, encode_partition, join_checkpoint
from raylog.leader_log.log_state import LedSnapshot
from raylog.model.errors import RetryError
from raylog.model.runtime.clock import yielding
from raylog.model.runtime.logs import fields
from raylog.model.runtime.tasks import gather
from raylog.storage.slot_events import SegmentPut
from raylog.storage.slot_format import MAX_META_BYTES

SLOT_READ_BYTES = 64 * 1024
"""The number of bytes that a replay reads from each slot."""

STATE_ROWS_PER_REPLAYED = 15
"""Loading a checkpoint row takes 1 us, and replaying a slot row takes 16 us (``make bench NAME=return``)."""

_STATE_ROWS_MAX = MAX_META_BYTES * 7 // 8 // ROW_BYTES
"""The format's limit, with a margin for the state other than index rows."""
_TOO_LARGE = "the index is too large for a checkpoint, so recovery gets slower and no slot is deleted"
_REUSED_BYTES_MAX = 16 * 1024
"""A partition's encoding is kept up to this size, so that a large index is not in memory twice."""
_COPIES_MAX = 256
"""The partitions that are copied and encoded together. Many live copies would slow Python's garbage collector down."""
_FREED_BYTES = 1 << 20
_INTERVAL_FACTOR = 20
"""A checkpoint triggered by deletions waits for at least this multiple of the previous checkpoint's duration."""


class Checkpoints:
    def __init__(
        self, environment: Environment, partitions: HostedPartitions, recovered: Recovered, flusher: Flusher
    ) -> None:
        """Create the component that writes checkpoints of the leader's fenced log.

        A checkpoint is due after a certain number of slots. The slots that recovery replayed count too. Otherwise
        frequent restarts could keep a leader from ever reaching that number.
        """
        self._clock = environment.clock
        self._limits = limits = environment.limits.leader
        self._logger = environment.logger
        self._log = recovered.log
        self._partitions = partitions
        self._encoded: dict[HostedPartition, EncodedPartition] = {}
        self._outdated = partitions.work_list(self._forget)
        self._flusher = flusher
        self._releases = recovered.releases
        self._slots = recovered.slots
        self._slots_due = limits.checkpoint_slots
        """The number of slots that triggers a checkpoint. It grows with the checkpoint's size, so a large state is
        written rarely."""
        self._rows = recovered.rows
        self._rows_due = limits.checkpoint_rows
        """The number of slot metadata rows that triggers a checkpoint. It grows with the checkpoint's size, so that a
        new one is not written while replaying the rows is still faster than loading the checkpoint."""
        self._rows_covered = 0
        """The number of rows that the checkpoint in progress will cover."""
        self._bytes = 0
        is_on_disk = environment.store.room() is not None
        self._freed_s = environment.limits.garbage.soon_s if is_on_disk else math.inf
        """The shorter checkpoint interval that applies after large deletions, if the bucket is on a disk."""
        self._freed_bytes = 0
        self._topic_deletion_s = environment.limits.garbage.soon_s
        """The minimum time between two checkpoints that topic deletions trigger."""
        self._next_for_deletion_s = -math.inf
        self.owes_checkpoint = False
        """Whether a deleted topic's slots wait for a checkpoint, so that the leader must not stop for being idle."""
        self._took_s = 0.0
        """The time that the last checkpoint took."""
        self._settled_slot = recovered.last_slot
        """The last slot that has been applied to the partitions."""
        self.newest_slot = 0
        """The slot of this writer's newest checkpoint."""
        self.lock = asyncio.Lock()
        """Held while a checkpoint is written, and by operations that must not overlap with one."""
        self._announced: set[int] = set()
        self._written_at_s = self._clock.monotonic()
        self._due = asyncio.Event()
        self._wake_if_due()

    @property
    def replay_rows(self) -> int:
        """The work that recovery would have if this leader restarted now: the number of metadata entries, such as index
        and producer rows, written since the last checkpoint."""
        return self._rows_covered + self._rows

    def settled(self, slot: int, size_bytes: int, rows: int) -> None:
        """Count a durable, applied slot towards the thresholds that trigger the next checkpoint."""
        self._settled_slot = slot
        self._slots += 1
        self._rows += rows
        self._bytes += size_bytes
        self._wake_if_due()

    def freed(self, size_bytes: int) -> None:
        """Count bytes of records that were deleted or rewritten. Their old objects can be deleted only after a
        checkpoint, so a large count brings the next checkpoint forward if the bucket is a local directory."""
        self._freed_bytes += size_bytes

    def request(self) -> None:
        """Write a checkpoint soon, if any records were flushed since the last one."""
        if self._rows:
            self._due.set()

    def topic_deleted(self) -> None:
        """Write a checkpoint, so that the topic's slots can be collected. Each has the state of all partitions, and
        stays for the grace period and the retained history, so a series of deletions shares one."""
        self.owes_checkpoint = True
        self._request_if_owed()

    def _request_if_owed(self) -> None:
        if self.owes_checkpoint and (now_s := self._clock.monotonic()) >= self._next_for_deletion_s:
            self.owes_checkpoint, self._next_for_deletion_s = False, now_s + self._topic_deletion_s
            self.request()

    def check_due(self) -> None:
        """Trigger a checkpoint if the last one is too old and slots have been written since. Call this periodically.

        If the bucket is a local directory, a shorter interval applies after large deletions, to free disk space sooner.
        """
        self._request_if_owed()
        since_s = self._clock.monotonic() - self._written_at_s
        is_freed = self._freed_bytes > _FREED_BYTES and since_s >= max(self._freed_s, _INTERVAL_FACTOR * self._took_s)
        if self._slots and (is_freed or since_s >= self._limits.checkpoint_s_max):
            self._due.set()

    async def run(self) -> None:
        """Write checkpoints as they fall due, until cancelled. Raises FencedError if this leader has been replaced."""
        while True:
            await self._due.wait()
            self._due.clear()
            self._slots = self._bytes = self._freed_bytes = 0
            self._written_at_s = self._clock.monotonic()
            try:
                await self.write()
            except RetryError as error:
                self._logger.warning("cannot write a checkpoint, retrying", extra=fields(error=error))
                self._slots = self._slots_due
            self._took_s = self._clock.monotonic() - self._written_at_s

    async def write(self) -> None:
        """Write one checkpoint of the leader log.

        Raises RetryError if the bucket is unavailable. Raises FencedError if this leader has been replaced.
        """
        async with self.lock:
            await self._write()

    async def cover_all_slots(self) -> None:
        """Write a checkpoint after which no existing slot is needed for recovery. Raises the errors of ``write``.

        The slot at a checkpoint is never deleted, so this first appends one, which announces an unused segment number.
        """
        await self._announce([0])
        await self.write()

    @asynccontextmanager
    async def announced(self, segments: Collection[int]) -> AsyncIterator[None]:
        """Protect a compaction job's output segments from garbage collection for the duration of this context.

        Entering the context records the segment numbers in the leader's log. The garbage collector then keeps these
        objects, however old, although no index references them yet. Write them only after entering.
        """
        self._announced.update(segments)
        try:
            await self._announce(segments)
            yield
        finally:
            self._announced.difference_update(segments)

    async def _announce(self, segments: Collection[int]) -> None:
        written = [self._flusher.write(SegmentPut(segment=segment)) for segment in segments]
        await gather(*map(asyncio.shield, written))

    async def _write(self) -> None:
        slot = self._settled_slot
        await self._announce(tuple(self._announced))  # repeat the announcements in slots after the checkpoint
        self._rows_covered += self._rows
        self._rows = 0
        state_rows = sum([len(hosted.core.index) async for hosted in yielding(list(self._partitions), self._clock)])
        if state_rows > _STATE_ROWS_MAX:
            self._slots_due = state_rows * ROW_BYTES // SLOT_READ_BYTES
            self._rows_due = state_rows // STATE_ROWS_PER_REPLAYED
            self._logger.error(_TOO_LARGE, extra=fields(rows=state_rows))
            return
        encoded = await self._encode_partitions()
        releases = self._releases.snapshot()  # taken last, to cover partitions that left during the snapshots
        state = await asyncio.get_running_loop().run_in_executor(None, join_checkpoint, encoded, releases)
        await self._log.write_checkpoint(slot, state)
        self.newest_slot = slot
        self._rows_covered = 0
        self._rows_due = max(self._limits.checkpoint_rows, state_rows // STATE_ROWS_PER_REPLAYED)
        self._slots_due = max(self._limits.checkpoint_slots, len(state) // SLOT_READ_BYTES)
        self._logger.info("checkpointed the leader log", extra=fields(slot=slot))

    async def _encode_partitions(self) -> list[EncodedPartition]:
        async for hosted in yielding(self._outdated.take(), self._clock):
            self._forget(hosted)
        encoded: list[EncodedPartition] = []
        copies: dict[HostedPartition, LedSnapshot] = {}
        async for hosted in yielding(list(self._partitions), self._clock):
            if hosted.is_removed or not hosted.is_adopted:
                continue  # released or taken over meanwhile, as later slots will record
            if hosted in self._encoded:
                encoded.append(self._encoded[hosted])
                continue
            copies[hosted] = snapshot_of(hosted, self._settled_slot)
            if len(copies) == _COPIES_MAX:
                encoded += await self._encode(copies)
                copies = {}
        return encoded + await self._encode(copies)

    async def _encode(self, copies: Mapping[HostedPartition, LedSnapshot]) -> list[EncodedPartition]:
        loop = asyncio.get_running_loop()
        encoded = await loop.run_in_executor(None, lambda: [encode_partition(led) for led in copies.values()])
        for hosted, each in zip(copies, encoded, strict=True):
            if each.size_bytes <= _REUSED_BYTES_MAX and not hosted.is_removed:
                self._encoded[hosted] = each
        return encoded

    def _forget(self, hosted: HostedPartition) -> None:
        self._encoded.pop(hosted, None)

    def _wake_if_due(self) -> None:
        if (
            self._slots >= self._slots_due
            or self._rows >= self._rows_due
            or self._bytes >= self._limits.checkpoint_bytes
        ):
            self._due.set()


def snapshot_of(hosted: HostedPartition, as_of_slot: int) -> LedSnapshot:
    """Return a copy of a partition's flushed state, for a checkpoint or a handover. ``as_of_slot`` is the last slot
    that has been applied to the partition."""
    return LedSnapshot(
        partition=hosted.partition,
        topic_name=hosted.topic_name,
        epoch_base=hosted.epoch_base,
        configs=hosted.configs,
        as_of_slot=as_of_slot,
        state=hosted.core.snapshot(),
    )
