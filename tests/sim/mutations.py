"""Mutations of the guards in logs, WALs and garbage collection (see ``tests.sim.detection``).

Each one replaces a function with the version that a developer would write without knowing the rule.
"""

import asyncio
from collections.abc import AsyncGenerator, Iterator
from dataclasses import replace
from typing import Any, Final
from unittest.mock import patch

from raylog.deletion import collector
from raylog.deletion.listing import Candidates, list_candidates
from raylog.deletion.pace import PacedDeletes
from raylog.deletion.rules import plan_sweep
from raylog.leader.durability_events import DurabilityEvents
from raylog.leader.flush.flusher import Flusher
from raylog.leader.leadership.adoptions import Adoptions
from raylog.leader.write.acks import Acks
from raylog.leader.write.append import Appender
from raylog.leader_log.log_state import LogState
from raylog.partition.cleaning import LatestOffsets
from raylog.partition.flushed_state import FlushedState
from raylog.partition.offset_index import SEGMENT, IndexEntry
from raylog.partition.partition import Partition
from raylog.storage.fenced_log import FencedLog
from raylog.storage.key_set import KeySet
from raylog.storage.log_replay import LogReplay
from raylog.storage.log_store import LogStore
from raylog.storage.slot_events import Adopt
from raylog.storage.slot_format import SlotKind, SlotRecord
from raylog.storage.stores.retrying_store import RetryingStore
from raylog.storage.wals.file_wal import FileWal
from raylog.storage.wals.wal_segments import SegmentLog
from tests.harness.clocks import LoopClock
from tests.sim.detection.anomalies import (
    BROKEN_OFFSETS,
    LOST_ADOPTION,
    LOST_WRITE,
    REUSED_PRODUCER_ID,
    TWO_WRITERS,
    UNREADABLE,
)
from tests.sim.detection.mutation import mutation

_LATER_MS: Final = 1_000_000_000


@mutation(anomaly=f"{BROKEN_OFFSETS}|{LOST_WRITE}", directed="orphans")
def epoch_check_at_replay() -> Iterator[None]:
    """A fenced writer's orphans are replayed like everything else."""

    def belongs(self: LogReplay, record: SlotRecord, key: str) -> bool:
        if record.kind is SlotKind.OPEN and record.epoch > self.epoch:
            self.epoch, self.writer_id = record.epoch, record.writer_id
        return True

    with patch.object(LogReplay, "_belongs", belongs):
        yield


@mutation(anomaly=f"{LOST_WRITE}|{TWO_WRITERS}|Slot .* continues partition .* but offset .* was expected")
def epoch_check_of_the_writer() -> Iterator[None]:
    """A writer skips every occupied slot number, including those of its successor."""

    async def take_number(self: FencedLog, append: Any) -> None:
        while True:
            record = self._record(SlotKind.APPEND, append.slot, self._epoch, append.body, append.meta)
            append.sent_at_s = self._clock.boottime()
            if await self._store.claim(record, append.body, append.meta) == record:
                return
            append.slot += 1
            self._next_slot = max(self._next_slot, append.slot + 1)

    with patch.object(FencedLog, "_take_number", take_number):
        yield


@mutation(anomaly=LOST_WRITE)
def fence_check_after_sync() -> Iterator[None]:
    """A WAL's writer acknowledges synced records without checking the fence."""

    def write_only(self: FileWal, writes: Any) -> float:
        started = self._clock.monotonic()
        for write in writes:
            write.run()
        return self._clock.monotonic() - started

    with patch.object(FileWal, "_write_and_check_fence", write_only):
        yield


@mutation(anomaly=LOST_WRITE, directed="live_takeovers")
def fence_check_before_sync() -> Iterator[None]:
    """A WAL's writer checks the fence before the sync instead of after it."""
    right = FileWal._write_and_check_fence

    def look_and_write(self: FileWal, writes: Any) -> float:
        seconds = right(self, [])
        for write in writes:
            write.run()
        return seconds

    with patch.object(FileWal, "_write_and_check_fence", look_and_write):
        yield


@mutation(anomaly=f"{BROKEN_OFFSETS}|{LOST_WRITE}", directed="crossed_takeovers")
def fence_look_after_the_reading() -> Iterator[None]:
    """A new writer serves the recovered WAL without checking whether an even newer writer has fenced it."""
    right = FileWal.recover

    async def recover(self: FileWal) -> AsyncGenerator[Any]:
        with patch.object(self._fencing, "check_not_above", lambda *_: None):
            async for entry in right(self):
                yield entry

    with patch.object(FileWal, "recover", recover):
        yield


@mutation(anomaly=f"{BROKEN_OFFSETS}|{LOST_WRITE}", directed="crossed_takeovers")
def segments_behind_one_that_is_gone() -> Iterator[None]:
    """A new writer stops reading at a segment that the fenced writer has released."""
    right = FileWal._read_segment

    def read(self: FileWal, *where: Any) -> Any:
        return right(self, *where) or []

    with patch.object(FileWal, "_read_segment", read):
        yield


@mutation(anomaly=f"{BROKEN_OFFSETS}|{LOST_WRITE}", directed="live_takeovers")
def cuts_of_fenced_epochs() -> Iterator[None]:
    """A WAL's segments do not record how far older epochs were recovered."""
    right = SegmentLog.__init__

    def init(self: SegmentLog, **values: Any) -> None:
        right(self, **{**values, "cuts": dict.fromkeys(values["cuts"], 1 << 40)})

    with patch.object(SegmentLog, "__init__", init):
        yield


@mutation(anomaly=rf"{LOST_WRITE}|^leader.* AssertionError\(\(\d+, \d+, \d+\)\)")
def in_order_acknowledgement() -> Iterator[None]:
    """A durable slot is acknowledged even if earlier slots are not durable."""
    right_done = Flusher._slot_done

    async def put(self: FencedLog, append: Any) -> None:
        await self._take_number(append)
        if not append.done.done():
            append.done.set_result(append.slot)
        append.durable = True
        append.done = asyncio.get_running_loop().create_future()
        await self._acknowledge()

    def slot_done(self: Flusher, done: asyncio.Task[int]) -> None:
        events = self._on_flushed.__self__  # type: ignore[union-attr]
        for task, cut, _ in self._slots:
            if task.done() and not task.cancelled() and task.exception() is None and not self._is_stopped:
                events._wal.flushed(cut.last_lsn)
        right_done(self, done)

    with patch.object(FencedLog, "_put", put), patch.object(Flusher, "_slot_done", slot_done):
        yield


@mutation(anomaly=f"{LOST_WRITE}|{TWO_WRITERS}", directed="crossed_takeovers")
def writer_id_check() -> Iterator[None]:
    """A writer assumes that every slot with its epoch is its own."""
    right = LogStore.claim

    async def claim(self: LogStore, record: SlotRecord, body: Any, meta: bytes, *priority: Any) -> SlotRecord | None:
        holder = await right(self, record, body, meta, *priority)
        return record if holder is not None and holder.epoch == record.epoch else holder

    with patch.object(LogStore, "claim", claim):
        yield


@mutation(anomaly=f"{LOST_WRITE}|{TWO_WRITERS}")
def answer_lost_check() -> Iterator[None]:
    """A writer whose PUT finds the slot number taken assumes that its own earlier attempt took it."""

    async def is_ours(self: RetryingStore, key: str, body: Any, priority: Any) -> bool:
        return True

    with patch.object(RetryingStore, "_is_ours", is_ours):
        yield


@mutation(anomaly=f"{LOST_WRITE}|{TWO_WRITERS}", directed="orphans")
def orphan_rule_of_the_writer() -> Iterator[None]:
    """A new writer immediately writes slots concurrently, although orphans may occupy their numbers."""
    right = FencedLog.open

    async def open_log(self: FencedLog, *args: Any) -> AsyncGenerator[Any]:
        async for slot in right(self, *args):
            yield slot
        self._serial_until = self._open_slot

    with patch.object(FencedLog, "open", open_log):
        yield


@mutation(anomaly=f"{LOST_WRITE}|{TWO_WRITERS}")
def orphan_rule_of_the_opener() -> Iterator[None]:
    """A new writer opens the log after the highest existing slot, even beyond a gap."""
    right = LogReplay.slots

    async def slots(self: LogReplay) -> AsyncGenerator[Any]:
        async for slot in right(self):
            yield slot
        highest = self.next_slot - 1
        async for number, _ in self._store.list_slots(highest):
            highest = number
        self.next_slot = highest + 1

    with patch.object(LogReplay, "slots", slots):
        yield


@mutation(anomaly=REUSED_PRODUCER_ID, directed="sleeping_controller")
def proof_after_a_long_pause() -> Iterator[None]:
    """After a long pause, a writer trusts a free slot number, although the log may have been trimmed past it."""

    async def prove(self: FencedLog) -> None:
        self._proven_at_s = self._clock.boottime()

    with patch.object(FencedLog, "_prove", prove):
        yield


@mutation(anomaly="^duplicate:|out_of_order_sequence_number")
def idempotence_window_on_recovery() -> Iterator[None]:
    """A recovered partition has forgotten its producers."""
    right = LogState.apply

    def apply(self: LogState, slot: int, meta: Any, *handed: Any) -> None:
        right(self, slot, replace(meta, producers=type(meta.producers)()), *handed)

    with patch.object(LogState, "apply", apply):
        yield


@mutation(anomaly=LOST_ADOPTION)
def adoption_settles_with_its_slot() -> Iterator[None]:
    """An adoption takes effect when its waiter resumes, a few loop iterations after its slot became durable."""
    right, right_adopt = DurabilityEvents._apply, Adoptions.adopt
    held: list[Any] = []

    def apply(self: DurabilityEvents, event: Any) -> None:
        if isinstance(event, Adopt):
            held.append((self._adoptions, event))
        else:
            right(self, event)

    def adopt(self: Adoptions, a: Any) -> asyncio.Future[None]:
        async def later() -> None:
            await right_adopt(self, a)
            for adoptions, adopted in [pair for pair in held if pair[0] is self]:
                held.remove((adoptions, adopted))
                adoptions.adopted(adopted)

        return asyncio.ensure_future(later())

    with patch.object(DurabilityEvents, "_apply", apply), patch.object(Adoptions, "adopt", adopt):
        yield


@mutation(anomaly=f"{UNREADABLE}|has a broken |AssertionError.*IndexEntry", directed="trimmed_while_compacting")
def swap_looks_at_the_rows() -> Iterator[None]:
    """A segment's rows enter the index even if the rows that they replace have changed."""

    def swap(self: FlushedState, segment: int, rows: Any) -> bool:
        entries = [
            IndexEntry(
                SEGMENT, segment, row.position, row.size_bytes, *row[:2], row[4], row.leader_epoch, row.record_count
            )
            for row in rows
        ]
        self.index.replace(rows[0].first_offset, rows[-1].last_offset, entries)
        return True

    with patch.object(FlushedState, "swap", swap):
        yield


@mutation(anomaly="was the last of its key", directed="compacted")
def the_last_record_of_a_key_stays() -> Iterator[None]:
    """Log compaction loses track of which record is the latest for a key."""
    with patch.object(LatestOffsets, "has_later", lambda self, record: record.offset % 2 == 0):
        yield


@mutation(anomaly=LOST_WRITE)
def shown_only_when_durable() -> Iterator[None]:
    """Consumers see records as soon as they are appended."""
    right = Appender.append

    def append(self: Appender, hosted: Any, *args: Any, **kwargs: Any) -> Any:
        outcome = right(self, hosted, *args, **kwargs)
        hosted.core._high_watermark = hosted.core.log_end_offset
        return outcome

    def durable(self: Partition, end_offset: int) -> None:
        self._high_watermark = max(self._high_watermark, end_offset)
        self._transactions.advance(end_offset)

    with patch.object(Appender, "append", append), patch.object(Partition, "durable", durable):
        yield


@mutation(anomaly=LOST_WRITE, directed="early_retries")
def duplicates_wait_for_durability() -> Iterator[None]:
    """The response to a duplicate batch does not wait until the original is durable."""
    right = Acks.respond_when_durable

    def answer(self: Acks, lsn: Any, call: Any, result: Any) -> None:
        newest = self._appended[-1].at if self._appended else -1.0
        right(self, lsn if newest == self._clock.monotonic() else self.durable_lsn, call, result)

    with patch.object(Acks, "respond_when_durable", answer):
        yield


@mutation(anomaly=REUSED_PRODUCER_ID, directed="collected_controller")
def garbage_grace_time() -> Iterator[None]:
    """The garbage collector deletes unreferenced objects without a grace period."""

    def plan(listing: Any, marks: Any, *, now_ms: int, grace_ms: int) -> Any:
        return plan_sweep(listing, marks, now_ms=now_ms, grace_ms=-2_000)

    with patch.object(collector, "plan_sweep", plan), young_ones_are_listed():
        yield


@mutation(anomaly=REUSED_PRODUCER_ID, directed="store_clock_behind")
def ages_go_by_the_stores_clock() -> Iterator[None]:
    """The garbage collector compares modification times with its machine's clock."""

    async def machine_now_ms(_store: Any) -> int:
        return LoopClock().wall_ms()

    with patch.object(collector, "store_now_ms", machine_now_ms):
        yield


def young_ones_are_listed() -> Any:
    """Make the garbage collector list objects of any age."""

    async def list_all(store: Any, *, aged_before_ms: int, **options: Any) -> Candidates:
        return await list_candidates(store, aged_before_ms=aged_before_ms + _LATER_MS, **options)

    return patch.object(collector, "list_candidates", list_all)


@mutation(anomaly=UNREADABLE, directed="sleeping_collector")
def garbage_is_listed_before_it_is_marked() -> Iterator[None]:
    """The garbage collector lists candidates after marking, and ignores the slot numbers that would protect them."""

    async def collect(store: Any, *, led: Any, clock: Any, rng: Any, limits: Any, **_: Any) -> collector.Collected:
        leaders = (await list_candidates(store, aged_before_ms=0)).leaders
        marks = (await collector._mark(store, leaders, led, clock=clock, rng=rng, limits=limits)).logs
        marks = {prefix: replace(mark, checkpoint_slot=1 << 62) for prefix, mark in marks.items()}
        await collector.needed_by_branches(store, aged_before_ms=0)  # as a real round does, which may stall here
        now_ms = clock.wall_ms()
        listing = [found async for found in store.list("")]
        grace_ms = int(limits.log.trim_grace_s * 1000)
        doomed = plan_sweep(listing, marks, now_ms=now_ms, grace_ms=grace_ms)
        await collector._sweep(PacedDeletes(store, clock, limits.garbage), doomed, limits.garbage.delete_keys_max)
        return collector.Collected(objects=len(listing), deleted=len(doomed))

    with patch("tests.sim.garbage.collect_bucket", collect):
        yield


@mutation(anomaly=UNREADABLE, directed="sleeping_collector")
def garbage_is_what_no_row_names() -> Iterator[None]:
    """The garbage collector deletes every slot below an old checkpoint, even if index rows refer to it."""
    right = collector.mark_leader_log

    async def mark_log(store: Any, leader_id: Any, **values: Any) -> Any:
        marked = await right(store, leader_id, **values)
        return replace(marked, mark=replace(marked.mark, references=KeySet({})))

    with patch.object(collector, "mark_leader_log", mark_log):
        yield
