"""A survey of more objects than it can hold in memory."""

import shutil
import tracemalloc
from random import Random
from types import SimpleNamespace
from uuid import UUID

import pytest

from raylog.bucket.source import Source
from raylog.deletion import coverage, survey
from raylog.deletion.collector import collectable
from raylog.model.ids import TopicPartition
from raylog.model.limits import Limits
from raylog.model.runtime.logs import role_logger
from raylog.partition.offset_index import SEGMENT, IndexSnapshot
from raylog.storage import erasure_objects
from raylog.storage.data_object import IndexRow
from raylog.storage.disk_room import Room
from raylog.storage.erasure_objects import ErasureLedger, ErasureOrder, PartlyUsed, read_status
from raylog.storage.key_set import KeySet
from raylog.storage.keys import ERASURE_ORDER_KEY, SEGMENTS_PREFIX, segment_key
from raylog.storage.segment import encode_segment
from raylog.storage.stores.memory_store import MemoryStore
from tests.harness.clocks import ManualClock

LIVE = TopicPartition(UUID(int=1), 0)
DELETED_ROW = IndexRow(UUID(int=2), 0, 0, 0, 72, 8, 0, 1, 1)
SHARED = b"".join(encode_segment(number=1, epoch=1, writer_id=bytes(16), body=[bytes(24)], rows=[DELETED_ROW]))


class Bucket(MemoryStore):
    """Each segment has a deleted topic's run between two live ones. Segments and index rows are generated on demand."""

    def __init__(self, segments):
        self.clock, self.segments, self.segment_reads = ManualClock(), range(segments), 0
        super().__init__(self.clock)

    async def get(self, key, **options):
        if not key.startswith(SEGMENTS_PREFIX):
            return await super().get(key, **options)
        self.segment_reads += 1
        return SHARED[options["start"] :][: options["length"]]

    async def visit_rows(self, _cores, visit):
        for position in 80, 64:
            for number in reversed(self.segments):
                columns = tuple([value] for value in (SEGMENT, number, position, 8, number, number))
                visit(SimpleNamespace(partition=LIVE), IndexSnapshot(columns=columns))

    async def survey(self, *, after_hours=0):
        self.clock.now_s += 3600 * after_hours
        await survey.survey_if_due(
            self, led=(), clock=self.clock, rng=Random(1), limits=Limits(), logger=role_logger("garbage")
        )
        return await read_status(self)

    async def order(self):
        return ErasureOrder.decode(await self.get(ERASURE_ORDER_KEY))


@pytest.fixture(autouse=True)
def little_memory(monkeypatch):
    monkeypatch.setattr(Source, "refresh_metadata", lambda source: source.metadata_log.catch_up())
    monkeypatch.setattr(survey, "visit_rows", Bucket.visit_rows)
    monkeypatch.setattr(survey, "_CHUNK_OBJECTS", 16)
    monkeypatch.setattr(coverage, "_HELD_MAX", 30)
    monkeypatch.setattr(erasure_objects, "_PARTLY_USED_MAX", 10)


async def test_every_object_is_read_once_and_ordered_on_time():
    bucket = Bucket(100)
    first = await bucket.survey()
    assert (first.pending_objects, first.pending_bytes) == (100, 800)
    await bucket.survey(after_hours=8)
    assert not (await bucket.order()).objects
    assert (await bucket.survey(after_hours=4)).oldest_ms == first.surveyed_ms
    order = await bucket.order()
    assert list(order.objects) == list(map(segment_key, bucket.segments)) and order.ranges == {LIVE: (0, 99)}
    assert bucket.segment_reads == 200, "a header and an index for each"


@pytest.mark.parametrize(("free_bytes", "ordered"), [(800, 0), (700, 12), (400, 12), (250, 3), (200, 0)])
async def test_a_nearly_full_disk_gets_an_order_at_once_that_fits_half_of_its_reserve(free_bytes, ordered):
    bucket = Bucket(100)
    bucket.room = lambda: Room(free_bytes=free_bytes, size_bytes=1600)  # 400 are reserved, and 16 of a segment are live
    status = await bucket.survey()
    order = await bucket.order() if status else ErasureOrder()
    assert (len(order.objects), order.is_urgent) == (ordered, bool(ordered))
    assert order.ranges == ({LIVE: (0, ordered - 1)} if ordered else {})


def test_an_urgent_order_prefers_the_objects_that_are_mostly_deleted():
    ledger = ErasureLedger()
    for number, (body_bytes, unused_bytes) in enumerate([(10, 1), (1000, 940), (100, 50), (100, 95), (40, 38)]):
        ledger.add(SEGMENTS_PREFIX, number, body_bytes, PartlyUsed(unused_bytes, since_ms=1))
    chosen = ledger.most_wasteful(59, KeySet.of([segment_key(4)]), due_ms=0)
    assert list(chosen) == [segment_key(3), segment_key(2)]


def test_an_urgent_order_copies_for_a_small_gain_only_when_erasure_is_due():
    ledger = ErasureLedger()
    for number in 1, 2:
        ledger.add(SEGMENTS_PREFIX, number, 100, PartlyUsed(6, since_ms=number))
    assert list(ledger.most_wasteful(1000, KeySet({}), due_ms=1)) == [segment_key(1)]


@pytest.mark.parametrize(("free_bytes", "is_repeated"), [(800, False), (799, True)])
async def test_a_nearly_full_disk_is_collected_again_although_no_log_advances(free_bytes, is_repeated):
    bucket = Bucket(0)
    bucket.room = lambda: Room(free_bytes=free_bytes, size_bytes=1600)
    before = await collectable(bucket, limits=Limits())
    bucket.clock.now_s += Limits().deletion_grace_s
    assert (await collectable(bucket, limits=Limits()) != before) is is_repeated


async def test_a_survey_does_not_fill_the_disk(monkeypatch, caplog):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=2000))
    assert await Bucket(100).survey() is None
    assert "set TMPDIR" in caplog.text


@pytest.mark.long
async def test_memory_grows_only_by_the_compact_ledger(monkeypatch):
    async def peak_bytes(segments):
        bucket = Bucket(segments)
        await bucket.survey()
        tracemalloc.start()
        try:
            assert (await bucket.survey(after_hours=12)).pending_objects == segments
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    monkeypatch.setattr(coverage, "_HELD_MAX", 1000)
    small, large = await peak_bytes(1000), await peak_bytes(5000)
    assert large - small < 200 * 4000
