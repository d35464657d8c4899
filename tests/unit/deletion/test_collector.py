"""Garbage collection of logs that are still being written: needed objects survive whatever happens between the
collector's requests."""

import asyncio
import contextlib
import logging
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import replace
from itertools import count
from typing import Any
from uuid import UUID

import pytest

from raylog.controller.metadata.records import ClusterCreated, encode_records
from raylog.deletion.collector import Collected, collect_garbage
from raylog.deletion.marks import mark_leader_log
from raylog.deletion.rules import Reason
from raylog.leader_log.checkpoint_format import encode_checkpoint
from raylog.leader_log.handover_reader import HandoverReader
from raylog.leader_log.log_state import LedSnapshot, LogState
from raylog.leader_log.row_location import object_key
from raylog.model.errors import CorruptError, FencedError, RetryError
from raylog.model.features import BRANCHES_SINCE
from raylog.model.ids import LeaderEpoch, LeaderId, TopicId, TopicPartition
from raylog.model.limits import Limits
from raylog.model.limits.storage import GarbageLimits, LogLimits
from raylog.model.runtime.logs import role_logger
from raylog.partition.flushed_state import PartitionSnapshot
from raylog.storage.checkpoint import Checkpoint, latest_checkpoint, write_checkpoint
from raylog.storage.data_object import IndexRow, SlotMeta, encode_meta
from raylog.storage.fenced_log import FencedLog
from raylog.storage.handover import Handover, write_handover
from raylog.storage.key_set import KeySet
from raylog.storage.keys import (
    METADATA_PREFIX,
    begun_branch_key,
    leader_prefix,
    needed_by_branch_key,
    segment_key,
    slot_key,
)
from raylog.storage.marker_store import put_marker
from raylog.storage.markers import CreationHold, Pin
from raylog.storage.slot_events import (
    Adopt,
    HandOver,
    LogStart,
    Release,
    SegmentPut,
    SlotEvent,
    Swap,
    SwapPart,
    SwapRow,
    TakeOver,
)
from raylog.storage.slot_format import decode_footer, encode_slot, meta_from_tail
from raylog.storage.stores.memory_store import MemoryStore
from raylog.storage.stores.object_store import ObjectMeta
from tests.harness.clocks import ManualClock

LEADER = LeaderId(1)
LOG = leader_prefix(LEADER)
HOUR_S = 3600.0
ROUNDS = count()


class MeddledStore(MemoryStore):
    """A store that calls ``meddle`` before each list, get and delete, and after each listed object."""

    def __init__(self, inner: MemoryStore, meddle: Callable[[], Awaitable[None]], clock: ManualClock) -> None:
        super().__init__(clock)
        self._objects, self._keys = inner._objects, inner._keys
        self._meddle = meddle

    async def list(self, prefix: str, *, start_after: str = "") -> AsyncIterator[ObjectMeta]:
        await self._meddle()
        async for found in super().list(prefix, start_after=start_after):
            yield found
            await self._meddle()

    async def get(self, key: str, **options: Any) -> bytes:
        await self._meddle()
        return await super().get(key, **options)

    async def delete(self, keys: Sequence[str]) -> None:
        await self._meddle()
        await super().delete(keys)


class Writer:
    """A leader's log and its state, without the leader."""

    def __init__(self, store: MemoryStore, clock: ManualClock, limits: Limits, leader_id: LeaderId = LEADER) -> None:
        self.store, self.clock, self.limits, self.leader_id = store, clock, limits, leader_id
        self.state = LogState(leader_id)
        self.slot = 0
        self.log = self._new_log()

    def _new_log(self) -> FencedLog:
        return FencedLog(
            self.store,
            leader_prefix(self.leader_id),
            writer_id=random.Random(self.slot).randbytes(16),
            clock=self.clock,
            rng=random.Random(1),
            limits=self.limits.log,
        )

    async def open(self) -> Writer:
        self.log = self._new_log()
        async for _ in self.log.open(await latest_checkpoint(self.store, leader_prefix(self.leader_id))):
            pass
        self.slot = self.log.open_slot
        return self

    async def event(self, event: SlotEvent) -> int:
        return await self._append(SlotMeta(events=[event]), b"")

    async def adopt(self, number: int) -> TopicPartition:
        partition = TopicPartition(TopicId(UUID(int=7)), number)
        await self.event(Adopt(partition=partition, epoch_base=0, topic_name="t"))
        return partition

    async def append(self, *numbers: int) -> int:
        """Append a slot with one row for each of these partitions."""
        rows = []
        for place, number in enumerate(numbers):
            partition = TopicPartition(TopicId(UUID(int=7)), number)
            end = self.state.partitions[partition].core.log_end_offset
            start = self.state.partitions[partition].core.log_start_offset
            at = max(end, start)
            rows.append(IndexRow(*partition, at, at, 64 + 8 * place, 8, self.clock.wall_ms(), 1, LeaderEpoch(1)))
        return await self._append(SlotMeta(index=rows), b"x" * 8 * len(numbers))

    async def _append(self, meta: SlotMeta, body: bytes) -> int:
        slot = self.slot = await self.log.append([body], encode_meta(meta))
        self.state.apply(slot, meta)
        return slot

    async def compact(self, number: int) -> None:
        """Compact the whole partition into a segment, announced before it is referenced. No other writes interleave."""
        partition = TopicPartition(TopicId(UUID(int=7)), number)
        rows = list(self.state.partitions[partition].core.index)
        segment = self.slot
        await self.store.put_if_absent(segment_key(segment), [b"x"])
        await self.event(SegmentPut(segment=segment))
        fresh = [SwapRow(r.first_offset, r.last_offset, 64, r.size_bytes, r[6], 1, r.leader_epoch) for r in rows]
        await self.event(Swap(segment=segment, parts=(SwapPart(partition, tuple(fresh)),)))

    async def checkpoint(self) -> None:
        snapshots = [
            LedSnapshot(
                partition=partition,
                topic_name="t",
                epoch_base=0,
                configs={},
                as_of_slot=self.slot,
                state=led.core.snapshot(),
            )
            for partition, led in self.state.partitions.items()
        ]
        await self.log.write_checkpoint(self.slot, encode_checkpoint(snapshots, self.state.releases.snapshot()))

    def rows(self) -> set[tuple[TopicPartition, Any]]:
        return {(partition, row) for partition, led in self.state.partitions.items() for row in led.core.index}


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def store(clock: ManualClock) -> MemoryStore:
    return MemoryStore(clock)


async def collect(store: MemoryStore, clock: ManualClock, limits: Limits | None = None, led: Any = ()) -> Collected:
    rng = random.Random(next(ROUNDS))  # concurrent rounds need intents with different numbers
    return await collect_garbage(
        store, led=led, clock=clock, rng=rng, limits=limits or Limits(), logger=role_logger("garbage")
    )


async def slots_of(store: MemoryStore) -> list[int]:
    return [int(found.key[-20:]) for found in [f async for f in store.list(f"{LOG}log/")]]


async def test_expired_slots_are_deleted_even_though_older_slots_stay(store, clock, caplog):
    writer = await Writer(store, clock, Limits()).open()
    kept, expired = await writer.adopt(0), await writer.adopt(1)
    first = await writer.append(0)
    gone = [await writer.append(1) for _ in range(3)]
    shared = await writer.append(0, 1)
    await writer.event(LogStart(partition=expired, offset=4))
    await writer.checkpoint()
    assert (await collect(store, clock)).deleted == 0, "the checkpoint is younger than the grace"
    clock.now_s += HOUR_S
    with caplog.at_level(logging.INFO, "raylog"):
        collected = await collect(store, clock, led=[kept, expired])
    assert collected.reasons == {Reason.UNREFERENCED_SLOT: collected.deleted}
    assert "garbage collected" in caplog.text
    left = await slots_of(store)
    assert first in left and shared in left and not set(gone) & set(left)
    assert (await collect(store, clock)).deleted == 0
    again = await Writer(store, clock, Limits()).open()
    assert again.log.open_slot == writer.slot + 1


async def test_a_deleted_topics_data_is_collected_and_its_leaders_log_can_still_be_opened(store, clock):
    writer = await Writer(store, clock, Limits()).open()
    partition = await writer.adopt(0)
    for _ in range(4):
        await writer.append(0)
    await writer.event(Release(partition=partition, end_offset=4))
    await writer.checkpoint()
    clock.now_s += HOUR_S
    await collect(store, clock)
    assert await slots_of(store) == [writer.slot]
    assert (await Writer(store, clock, Limits()).open()).log.epoch == 2


async def test_orphans_of_a_fenced_writer_are_deleted(store, clock):
    old = await Writer(store, clock, Limits()).open()
    await old.adopt(0)
    orphan = slot_key(LOG, old.slot + 2)
    new = await Writer(store, clock, Limits()).open()
    new.state = old.state
    content = store._objects[slot_key(LOG, old.slot)][0]
    await store.put(orphan, [_as_slot(content, old.slot + 2)])
    await new.append(0)
    await new.checkpoint()
    await new.append(0)
    clock.now_s += HOUR_S
    await collect(store, clock)
    assert orphan not in store._objects
    await _assert_whole(store, clock, Limits(), new)


async def test_nothing_is_deleted_when_a_led_partition_is_in_no_log_or_a_log_is_unreadable(store, clock):
    writer = await Writer(store, clock, Limits()).open()
    partition = await writer.adopt(0)
    await writer.append(0)
    await writer.event(LogStart(partition=partition, offset=1))
    await writer.checkpoint()
    clock.now_s += HOUR_S
    before = dict(store._objects)
    with pytest.raises(RetryError, match="nothing is collected"):
        await collect(store, clock, led=[partition, TopicPartition(TopicId(UUID(int=8)), 0)])
    broken = slot_key(leader_prefix(LeaderId(2)), 1)
    await store.put(broken, [b"x" * 200])
    with pytest.raises(CorruptError, match="leaders/000002"):
        await collect(store, clock, led=[partition])
    await store.delete([broken])
    assert store._objects == before
    assert (await collect(store, clock, led=[partition])).deleted > 0


NO_GRACE = replace(
    Limits(),
    log=LogLimits(trim_grace_s=0.001, replay_prefetch=2),
    garbage=GarbageLimits(grace_s=0.001, delete_keys_max=2),
)
"""Almost no grace period, so safety depends only on the order of operations."""


async def act(writer: Writer, rng: random.Random) -> None:
    """Perform a random operation on the log: append, expire, checkpoint, compact or collect garbage."""
    writer.clock.now_s += rng.choice((0.0, 0.0005, 0.002))
    led = [led for led in writer.state.partitions.values() if led.core.log_end_offset > led.core.log_start_offset]
    match rng.randrange(7):
        case 0 | 1 | 2:
            await writer.append(*rng.sample(range(3), rng.randint(1, 3)))
        case 3 if led:
            core = rng.choice(led).core
            offset = rng.randint(core.log_start_offset + 1, core.log_end_offset)
            await writer.event(LogStart(partition=core.partition, offset=offset))
        case 4:
            await writer.checkpoint()
        case 5 if led:
            await writer.compact(rng.choice(led).core.partition.partition)
        case _:
            with contextlib.suppress(RetryError):  # a second deleter, such as the collector of a replaced controller
                await collect(writer.store, writer.clock, NO_GRACE)


class Meddler:
    """Runs ``act`` between the collector's requests, one call at a time."""

    def __init__(self, act: Callable[[], Awaitable[None]], rng: random.Random) -> None:
        self._act, self._rng = act, rng
        self.turn = asyncio.Lock()

    async def act(self) -> None:
        async with self.turn:
            await self._act()

    async def meddle(self) -> None:
        if not self.turn.locked() and self._rng.random() < 0.5:
            # Cancelling the collector's read must not interrupt the concurrent operation.
            await asyncio.shield(asyncio.ensure_future(self.act()))


IN_BATCHES = replace(NO_GRACE, garbage=replace(NO_GRACE.garbage, candidates_max=2))
BOTH_WAYS = pytest.mark.parametrize(
    ("seed", "limits"), [*((seed, NO_GRACE) for seed in range(60)), *((seed, IN_BATCHES) for seed in range(20))]
)


@pytest.mark.long
@BOTH_WAYS
async def test_a_leader_that_writes_between_the_collectors_requests_never_loses_needed_objects(
    store, clock, seed, limits
):
    rng = random.Random(seed)
    writer = await Writer(store, clock, NO_GRACE).open()
    for number in range(3):
        await writer.adopt(number)
    leader = Meddler(lambda: act(writer, rng), rng)
    for _ in range(4):
        for _ in range(8):
            await leader.act()
        with contextlib.suppress(RetryError):  # the log was trimmed during every read: leave it to the next round
            await collect(MeddledStore(store, leader.meddle, clock), clock, limits)
        async with leader.turn:
            await _assert_whole(store, clock, NO_GRACE, writer)
    await writer.checkpoint()
    clock.now_s += 1
    await collect(store, clock, limits)
    needed = {object_key(row) for _, row in writer.rows()}
    left = {found.key async for found in store.list("") if "/checkpoint/" not in found.key}
    assert left == needed | {slot_key(LOG, writer.slot)}


@pytest.mark.long
@BOTH_WAYS
async def test_a_branch_created_between_the_collectors_requests_never_loses_needed_objects(store, clock, seed, limits):
    """The branch is created step by step while the leader keeps writing."""
    rng = random.Random(seed)
    writer = await Writer(store, clock, NO_GRACE).open()
    for number in range(3):
        await writer.adopt(number)
    branches: list[KeySet] = []

    async def create() -> AsyncIterator[None]:
        for number in count():
            begun, needed = begun_branch_key(number), needed_by_branch_key(number)
            await put_marker(store, CreationHold(number=number, url="x"), rng)
            yield
            keys = KeySet.of(object_key(row) for _, row in writer.rows())
            yield
            await put_marker(store, Pin(number=number, url="x", keys=keys), rng)
            yield
            if begun in store._objects:
                branches.append(keys)
                await store.delete([begun])
            else:
                await store.delete([needed])
            for _ in range(20):
                yield

    creation = create()

    async def act_or_create() -> None:
        if rng.random() < 0.5:
            await anext(creation)
        else:
            await act(writer, rng)

    others = Meddler(act_or_create, rng)
    for _ in range(6):
        for _ in range(8):
            await others.act()
        with contextlib.suppress(RetryError):
            await collect(MeddledStore(store, others.meddle, clock), clock, limits)
        assert all(key in store._objects for keys in branches for key in keys)


async def _assert_whole(store: MemoryStore, clock: ManualClock, limits: Limits, writer: Writer) -> None:
    """Assert that the stored log matches the writer's state, and that every row's object exists."""
    marked = await mark_leader_log(store, LEADER, clock=clock, rng=random.Random(1), limits=limits.log)
    assert set(marked.mark.references) == {object_key(row) for _, row in writer.rows()}
    assert set(marked.mark.references) <= store._objects.keys()
    assert marked.next_slot == writer.slot + 1


def _as_slot(content: bytes, number: int) -> bytes:
    """Re-encode a slot with another slot number."""
    record = decode_footer(content, "test")
    meta = meta_from_tail(content, record, "test")
    body = content[64 : 64 + record.body_bytes]
    return b"".join(encode_slot(replace(record, slot=number), [body], meta))


async def test_a_moved_partition_stays_intact_and_its_handover_is_deleted_once_no_replay_needs_it(
    store: MemoryStore, clock: ManualClock
) -> None:
    """The source is checkpointed at every step, so only the target's log needs its slots and the handover."""
    limits = Limits(log=LogLimits(trim_grace_s=1), garbage=GarbageLimits(grace_s=1))
    source = await Writer(store, clock, limits).open()
    target = await Writer(store, clock, limits, LeaderId(2)).open()
    partition = await source.adopt(0)
    slots = [await source.append(0) for _ in range(3)]
    led = source.state.partitions[partition]
    snapshot = LedSnapshot(
        partition=partition, topic_name="t", epoch_base=0, configs={}, as_of_slot=source.slot, state=led.core.snapshot()
    )
    state = encode_checkpoint([snapshot])
    handover = Handover(leader_id=LEADER, number=77, epoch=source.log.epoch, writer_id=bytes(16), state=state)
    await write_handover(store, handover)
    orphan = replace(handover, number=78)
    await write_handover(store, orphan)
    await source.event(HandOver(partition=partition, end_offset=3, epoch_base=0, handover=77, first_slot=min(slots)))

    async def later(led: Any = (partition,)) -> set[str]:
        """Run a round after the grace period, and return the remaining handovers."""
        clock.now_s += 10
        with contextlib.suppress(RetryError):  # between the two leaders no log has the partition, so nothing is deleted
            await collect(store, clock, limits, led)
        return {found.key[-2:] for found in [f async for f in store.list(f"{LOG}handover/")]}

    await source.checkpoint()
    assert await later() == {"77", "78"}
    take_over = TakeOver(partition=partition, epoch_base=1, topic_name="t", from_leader=LEADER, handover=77)
    target.slot = await target.log.append([], encode_meta(SlotMeta(events=[take_over])))
    target.state.apply(target.slot, SlotMeta(events=[take_over]), {partition: snapshot.state})
    source.state.releases.confirm([partition])
    await source.checkpoint()
    assert await later() == {"77"}
    assert set(slots) <= set(await slots_of(store))
    await target.checkpoint()
    assert await later() == set()
    assert set(slots) <= set(await slots_of(store))
    marked = await mark_leader_log(store, LeaderId(2), clock=clock, rng=random.Random(1), limits=limits.log)
    assert set(marked.mark.references) == {slot_key(LOG, slot) for slot in slots}


async def test_replay_with_a_missing_handover_is_retried_only_if_a_checkpoint_covers_it(
    store: MemoryStore, clock: ManualClock
) -> None:
    limits = Limits()
    writer = await Writer(store, clock, limits).open()
    partition = TopicPartition(TopicId(UUID(int=7)), 0)
    event = TakeOver(partition=partition, epoch_base=1, topic_name="t", from_leader=5, handover=77)
    slot = writer.slot = await writer.log.append([], encode_meta(SlotMeta(events=[event])))
    with pytest.raises(CorruptError, match="references a missing handover"):
        await HandoverReader(store).handed_to(LOG, slot, [event])
    writer.state.apply(slot, SlotMeta(events=[event]), {partition: PartitionSnapshot()})
    await writer.checkpoint()
    with pytest.raises(RetryError, match="was checkpointed past slot"):
        await HandoverReader(store).handed_to(LOG, slot, [event])


async def with_metadata(store: MemoryStore, version: int = BRANCHES_SINCE) -> None:
    """Write the metadata of a cluster whose topics have all been deleted."""
    state = encode_records([ClusterCreated(cluster_id="MkU3OEVBNTcwNTJENDM2Qk")], version)
    await write_checkpoint(store, METADATA_PREFIX, Checkpoint(slot=1, epoch=1, writer_id=bytes(16), state=state))


async def test_a_vacant_log_is_emptied_and_still_fences(store, clock):
    await with_metadata(store)
    fenced = await Writer(store, clock, Limits()).open()
    idle = await Writer(store, clock, Limits()).open()
    await idle.adopt(0)
    await idle.append(0)
    left = []
    for _ in range(3):
        clock.now_s += HOUR_S
        await collect(store, clock)
        left.append((len(await slots_of(store)), await latest_checkpoint(store, LOG) is not None))
    assert left == [(4, False), (4, True), (0, True)]
    checkpoint = await latest_checkpoint(store, LOG)
    assert (checkpoint.epoch, checkpoint.writer_id) == (idle.log.epoch, idle.log.writer_id)
    with pytest.raises(FencedError):
        await fenced.adopt(1)
    await idle.adopt(1)
    assert (await Writer(store, clock, Limits()).open()).log.open_slot == idle.slot + 1


async def test_the_open_slot_and_the_orphans_at_the_end_of_a_vacant_log_stay(store, clock):
    await with_metadata(store)
    old = await Writer(store, clock, Limits()).open()
    await old.adopt(0)
    idle = await Writer(store, clock, Limits()).open()
    orphan = idle.slot + 1
    await store.put(slot_key(LOG, orphan), [_as_slot(await store.get(slot_key(LOG, old.slot)), orphan)])
    for _ in range(3):
        clock.now_s += 2 * HOUR_S
        await idle.log.check_not_fenced()
        await collect(store, clock)
    assert await slots_of(store) == [idle.slot, orphan]
    checkpoint = await latest_checkpoint(store, LOG)
    assert (checkpoint.slot, checkpoint.writer_id) == (old.slot, old.log.writer_id)
    await idle.adopt(1)
    assert idle.slot > (await latest_checkpoint(store, LOG)).slot


async def test_a_deleted_topic_stays_in_its_log_while_the_bucket_predates_branches(store, clock):
    await with_metadata(store, BRANCHES_SINCE - 1)
    writer = await Writer(store, clock, Limits()).open()
    await writer.adopt(0)
    records = await writer.append(0)
    await writer.adopt(1)
    await writer.checkpoint()
    clock.now_s += HOUR_S
    await collect(store, clock)
    assert await slots_of(store) == [records, writer.slot]
