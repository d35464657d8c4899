"""Recovers a leader's partitions at startup: loads the checkpoint, replays later slots, fences the log, and replays the
WAL.

The order matters. The WAL's owner is checked first, so a leader that was given another cluster's WAL writes neither to
that WAL nor to its own log. Writing the *open slot* fences the previous writer out of the log, and the WAL's fence does
the same for the WAL, so neither can grow after it has been read.

While the bucket or the WAL is unavailable, recovery waits and logs warnings. Starting without the WAL would lose
acknowledged records. The process may be replaced while it waits, so it checks for a successor just before it writes the
open slot, which would fence that successor.

Unflushed batches from the WAL (the *tail*) are kept in memory for the next flush, up to half of the write buffer's
limit. A bucket outage can leave a longer tail, which is flushed in pieces during recovery. If the leader then crashes,
the next recovery finds those pieces in the log.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from typing import Protocol

from raylog.leader.backoff import Retries
from raylog.leader.flush.write_buffer import WriteBuffer
from raylog.leader.log.handed_states import read_handed_states
from raylog.leader_log.checkpoint_format import state_at
from raylog.leader_log.handover_reader import HandoverReader, source_of, takeover_event
from raylog.leader_log.log_state import Led, LogState
from raylog.leader_log.releases import Releases
from raylog.model.admin import Assignment
from raylog.model.errors import RetryError, reading
from raylog.model.ids import LeaderEpoch, LeaderId, Lsn, TopicPartition
from raylog.model.limits import Limits
from raylog.model.limits.leader import LeaderLimits
from raylog.model.limits.storage import LogLimits
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.model.runtime.tasks import wait_and_discard
from raylog.partition.outcomes import PlacedBatch
from raylog.partition.partition import Partition
from raylog.protocol.batches.batch import headers
from raylog.storage.append_times import AS_BEFORE, NO_PARTITION, second_of
from raylog.storage.backfill_entry import BACKFILL_ENTRY, decode_decisions
from raylog.storage.backfill_format import BackfillStep
from raylog.storage.data_object import SlotMeta, decode_meta, encode_meta
from raylog.storage.fenced_log import FencedLog
from raylog.storage.identity import ensure_identity
from raylog.storage.keys import leader_prefix
from raylog.storage.slot_events import TakeOver
from raylog.storage.slot_format import WRITER_ID_BYTES, SlotKind
from raylog.storage.stores.object_store import ObjectStore
from raylog.storage.wals.wal import Wal
from raylog.storage.wals.wal_entry import WalEntry
from raylog.storage.wals.wal_owner import Claimant
from raylog.storage.wals.wal_take_over import decode_take_over

_LOG_UNAVAILABLE = "cannot read the leader log, retrying"
_WAL_UNAVAILABLE = "the WAL is unavailable, so the leader waits for it"

_Step = Callable[[], Awaitable[None]]
Appends = list[tuple[TopicPartition, tuple[PlacedBatch, ...]]]


class Repair(Protocol):
    """Repairs a leader's partitions after an operator has given up its WAL."""

    async def pending_takeovers(self) -> Sequence[Assignment]:
        """Return the partitions whose move to this leader may have been recorded only in the WAL."""
        ...

    async def run(self, cores: Sequence[Partition]) -> Appends:
        """Repair the partitions, and return the batches that were appended to them."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Recovered:
    """The result of recovery. The log and the WAL are open at the new epoch, and the partitions have their new leader
    epochs."""

    log: FencedLog
    partitions: dict[TopicPartition, Led]
    taken_over: list[TakeOver]
    """Partition moves to this leader that are recorded only in the WAL. They must be flushed before ``tail``."""
    tail: list[tuple[TopicPartition, tuple[PlacedBatch, ...], int]]
    """Unflushed batches from the WAL in append order, each with its append time in seconds."""
    releases: Releases
    slots: int
    """The number of slots replayed or written during recovery."""
    rows: int
    """The number of metadata rows in the slots that recovery replayed or wrote."""
    last_slot: int
    """The last slot applied to the partitions: the one that fenced the previous writer, or a later one from
    recovery."""


async def recover(
    *,
    leader_id: LeaderId,
    store: ObjectStore,
    wal: Wal,
    clock: Clock,
    rng: Random,
    limits: Limits,
    logger: RoleLogger,
    repair: Repair | None = None,
    before_takeover: Callable[[], Awaitable[None]] | None = None,
    on_wal_attempt: Callable[[bool], None] = lambda _: None,
) -> Recovered:
    """Open the leader's log and WAL, which fences their previous writer, and rebuild its partitions.

    If an operator has given up the WAL, ``repair`` runs on the partitions, and what it appends is flushed.
    ``before_takeover`` is passed to ``FencedLog.open``. ``on_wal_attempt`` learns whether each attempt to reach the WAL
    has failed.

    Raises ForeignWalError if the WAL belongs to another cluster, and CorruptError if stored data is damaged or missing.
    Raises FencedError if another process takes over the same leader id meanwhile.
    """
    began_s = clock.monotonic()
    retries = Retries(clock, rng, logger)
    wait_for_wal = partial(_wait_for_wal, retries, on_wal_attempt)
    checked = asyncio.create_task(_check_wal_owner(leader_id, store, wal, retries, limits.log, wait_for_wal))
    try:
        log, state, slots, rows, has_written = await retries.run(
            lambda: _open_log(leader_id, store, checked, clock, rng, limits.log, before_takeover), _LOG_UNAVAILABLE
        )
    finally:
        checked.cancel()
        await wait_and_discard([checked])
    logger.info(
        "the leader log is replayed",
        extra=fields(epoch=log.epoch, slots=slots, rows=rows, seconds=round(clock.monotonic() - began_s, 3)),
    )
    await wait_for_wal(lambda: wal.open(log.epoch, expected=has_written))
    tail = _Tail(leader_id, log, state, limits.leader)
    if not has_written and state.partitions:
        await tail.begin()
    reader = HandoverReader(store)
    await _replay_wal(wal, log, state, tail, reader, retries)
    for led in state.partitions.values():
        led.core.become_leader(LeaderEpoch(led.epoch_base + log.epoch))
    if wal.is_given_up and repair is not None:
        logger.warning("the WAL was given up, so its unflushed records are lost")
        await _repeat_takeovers(await repair.pending_takeovers(), log, state, tail, reader, retries)
        await tail.repair(repair, clock)
    return Recovered(
        log=log,
        partitions=state.partitions,
        taken_over=tail.taken_over,
        tail=tail.kept,
        releases=state.releases,
        slots=slots + tail.slots,
        rows=rows + tail.rows,
        last_slot=tail.last_slot,
    )


async def _wait_for_wal(retries: Retries, on_attempt: Callable[[bool], None], step: _Step) -> None:
    async def attempt() -> None:
        try:
            await step()
        except RetryError:
            on_attempt(True)
            raise
        on_attempt(False)

    await retries.run(attempt, _WAL_UNAVAILABLE)


async def _check_wal_owner(
    leader_id: LeaderId,
    store: ObjectStore,
    wal: Wal,
    retries: Retries,
    limits: LogLimits,
    wait_for_wal: Callable[[_Step], Awaitable[None]],
) -> Claimant:
    """Check that the WAL belongs to this cluster, retrying while it or the bucket is unavailable. If the bucket has no
    id yet, one is stored first.

    Returns the ``Claimant`` that identifies this leader and its cluster. Raises ForeignWalError or CorruptError.
    """
    identity = await retries.run(lambda: ensure_identity(store, retries.rng), _LOG_UNAVAILABLE)
    claimant = Claimant(store, identity, leader_id, clock=retries.clock, rng=retries.rng, limits=limits)
    await wait_for_wal(lambda: wal.check_owner(claimant))
    return claimant


async def _open_log(
    leader_id: LeaderId,
    store: ObjectStore,
    checked: Awaitable[Claimant],
    clock: Clock,
    rng: Random,
    limits: LogLimits,
    before_takeover: _Step | None,
) -> tuple[FencedLog, LogState, int, int, bool]:
    """Replay the leader's fenced log and open it for writing, which fences the previous writer.

    ``checked`` is a task that verifies that the WAL belongs to this cluster. This function reads the checkpoint, and
    then waits for that task before it continues.

    Returns (the log, the replayed state, the count of replayed slots, the count of replayed metadata entries, whether
    an earlier writer in this cluster has opened the WAL). Raises RetryError if the replay must be repeated, for example
    because the bucket is unavailable.
    """
    prefix = leader_prefix(leader_id)
    log = FencedLog(store, prefix, writer_id=rng.randbytes(WRITER_ID_BYTES), clock=clock, rng=rng, limits=limits)
    checkpoint = await log.latest_checkpoint()
    state = state_at(leader_id, checkpoint)
    reader = HandoverReader(store)
    slots = rows = 0
    claimant = await checked
    has_written = claimant.is_own_write(checkpoint)
    async with aclosing(log.open(checkpoint, before_takeover)) as replay:
        async for slot in replay:
            slots += 1
            if slot.kind is SlotKind.APPEND:
                has_written = claimant.is_own_write(slot)
                with reading(f"'{slot.key}'"):
                    meta = decode_meta(slot.meta)
                rows += meta.row_count
                handed = await reader.handed_to(prefix, slot.number, state.taken_over(meta))
                state.apply(slot.number, meta, handed)
    return log, state, slots, rows, has_written


class _Tail:
    """Collects the unflushed entries found in the WAL, and flushes them if they take too much memory."""

    def __init__(self, leader_id: LeaderId, log: FencedLog, state: LogState, limits: LeaderLimits) -> None:
        self._leader_id = leader_id
        self._log = log
        self._state = state
        self._limits = limits
        self._kept_bytes = 0
        self.taken_over: list[TakeOver] = []
        self.kept: list[tuple[TopicPartition, tuple[PlacedBatch, ...], int]] = []
        self.second = AS_BEFORE
        """The append time, in seconds, from the WAL's last time entry."""
        self.last_slot = log.open_slot
        self.slots = 0
        """The number of slots written during recovery."""
        self.rows = 0
        """The number of metadata rows written during recovery."""

    async def begin(self) -> None:
        """Append an empty slot to the leader's log, as evidence that this cluster has started using its WAL.

        Later leaders then refuse to start if the WAL is missing. Normally the first adoption provides this evidence,
        but a branch or a backup already has partitions when it first starts.
        """
        self.last_slot = await self._log.append((), encode_meta(SlotMeta()))
        self.slots += 1

    async def add(self, partition: TopicPartition, batches: tuple[PlacedBatch, ...]) -> None:
        """Add recovered batches, flushing if the memory limit is reached. Raises FencedError if a newer writer has
        taken over."""
        self.kept.append((partition, batches, self.second))
        self._kept_bytes += sum(batch.size_bytes for batch in batches)
        if self._kept_bytes > self._limits.unflushed_bytes_max // 2:
            await self._write()

    async def repair(self, repair: Repair, clock: Clock) -> None:
        """Run the repair after a lost WAL, and flush its batches atomically, because they are in no WAL."""
        if self.kept:
            await self._write()
        cores = [led.core for led in self._state.partitions.values()]
        self.kept = [(partition, batches, clock.wall_ms() // 1000) for partition, batches in await repair.run(cores)]
        if self.kept or self.taken_over:
            await self._write()
        for core in cores:
            core.durable(core.log_end_offset)

    async def _write(self) -> None:
        buffer = WriteBuffer(self._limits.plan_run_bytes_max)
        for event in self.taken_over:
            buffer.add_event(event)  # they take effect before the batches, as in the WAL
        for partition, batches, second in self.kept:
            buffer.add(Lsn(0), partition, batches, second)
        cut = buffer.cut()
        slot = await self._log.append(cut.body, encode_meta(cut.meta))
        for partition, settled in cut.partitions.items():
            led = self._state.partitions[partition]
            led.core.slot_flushed(self._leader_id, slot, *settled)
        self.taken_over, self.kept, self._kept_bytes = [], [], 0
        self.last_slot = slot
        self.slots += 1
        self.rows += cut.meta.row_count


async def _replay_wal(
    wal: Wal, log: FencedLog, state: LogState, tail: _Tail, reader: HandoverReader, retries: Retries
) -> None:
    now_ms, previous = retries.clock.wall_ms(), None
    async for entry in wal.recover():
        if entry.is_take_over:
            await _replay_take_over(entry, log, state, tail, reader, retries)
        elif entry.partition == NO_PARTITION:
            tail.second = second_of(entry)
        elif entry.partition != BACKFILL_ENTRY:
            await _replay_batches(entry, _decisions_for(entry, previous), state, tail, now_ms)
        previous = entry


def _decisions_for(entry: WalEntry, previous: WalEntry | None) -> Mapping[int, BackfillStep] | None:
    """Return the stored decisions on backfills for an entry's batches. An epoch may end between the two entries."""
    if previous is None or previous.partition != BACKFILL_ENTRY:
        return None
    if (previous.epoch, previous.lsn + 1) != (entry.epoch, entry.lsn):
        return None
    with reading("The WAL"):
        return decode_decisions(b"".join(previous.parts))


async def _replay_batches(
    entry: WalEntry, decisions: Mapping[int, BackfillStep] | None, state: LogState, tail: _Tail, now_ms: int
) -> None:
    led = state.partitions.get(entry.partition)
    if led is None:
        # The partition was released or deleted after this entry was written. If the bucket has lost its adoption
        # instead, the leader fails during registration (``leadership``), before a flush of other entries can trim the
        # WAL.
        return
    records = entry.parts[0] if len(entry.parts) == 1 else b"".join(entry.parts)
    found = list(headers(records))
    if entry.epoch is not None and found[0].leader_epoch > led.epoch_base + entry.epoch:
        # A fenced writer took the partition over, unseen by its successor, which repeated the takeover with a lower
        # base. Both may have used the same leader epoch, so ``replay_batches`` cannot tell their batches apart.
        return
    batches = led.core.replay_batches(records, found, now_ms=now_ms, decisions=decisions)
    if batches:
        await tail.add(entry.partition, batches)


async def _repeat_takeovers(
    pending: Sequence[Assignment],
    log: FencedLog,
    state: LogState,
    tail: _Tail,
    reader: HandoverReader,
    retries: Retries,
) -> None:
    """Take over the partitions whose takeovers were lost with the WAL, so that the repair includes them."""
    lost = [one for one in pending if one.partition not in state.partitions]
    events = [takeover_event(one, one.taken_from, log.epoch) for one in lost if one.taken_from is not None]
    handed = await read_handed_states(reader, [source_of(event) for event in events], retries, log)
    for event in events:
        state.releases.readopted(event.partition)
        state.take_over(event, handed[event.partition], as_of_slot=tail.last_slot)
        state.partitions[event.partition].core.become_leader(LeaderEpoch(event.epoch_base + log.epoch))
    tail.taken_over += events


async def _replay_take_over(
    entry: WalEntry, log: FencedLog, state: LogState, tail: _Tail, reader: HandoverReader, retries: Retries
) -> None:
    """Replay a WAL entry that records a partition's move to this leader, unless the entry was already flushed.

    Reads the partition's handover, waiting while the bucket is unavailable.
    """
    with reading("The WAL"):
        event, epoch = decode_take_over(b"".join(entry.parts))
    if event.partition in state.partitions or state.releases.is_known_flushed(epoch, entry.lsn):
        return
    handed = await read_handed_states(reader, [source_of(event)], retries, log)
    state.take_over(event, handed[event.partition], as_of_slot=tail.last_slot)
    tail.taken_over.append(event)
