"""Deleted records leave the bucket within the promised time, live ones stay, and little is copied.

An hour lasts 5 virtual seconds, and objects have 1/2048 of their default sizes. ``pytest -s`` shows the bytes copied.
"""

import asyncio
import re
from collections import Counter
from contextlib import suppress
from dataclasses import replace
from random import Random

import pytest
from kio.schema.errors import ErrorCode

from raylog.backup.check import check_bucket
from raylog.leader.maintenance.segment_writer import SegmentWriter
from raylog.leader_log.row_location import object_key
from raylog.model.limits import Limits
from raylog.model.limits.leader import CompactionLimits, IndexLimits, LeaderLimits
from raylog.model.limits.storage import GarbageLimits, LogLimits
from raylog.partition import compaction
from raylog.protocol.batches.records import Record, encode_batch
from raylog.storage.erasure_objects import read_status
from raylog.storage.key_set import KeySet
from raylog.storage.marker_store import put_marker
from raylog.storage.markers import Pin
from raylog.storage.segment import CLEANED_LEVEL, LEVEL_MAX, segment_level
from tests.harness.clocks import LoopClock
from tests.sim import cluster as sim_cluster
from tests.sim import kafka
from tests.sim.append_times import AppendTimes
from tests.sim.bucket import BucketClient
from tests.sim.kafka import Part
from tests.sim.loop import Process, SimLoop, forgotten
from tests.sim.nemesis import Nemesis
from tests.sim.run import logging_to
from tests.sim.shape import Shape
from tests.sim.trace import Trace

pytestmark = pytest.mark.long

HOUR_S = 5
MERGED = Limits(
    garbage=GarbageLimits(grace_s=HOUR_S, interval_s=HOUR_S),
    log=LogLimits(trim_grace_s=HOUR_S),
    leader=LeaderLimits(checkpoint_s_max=HOUR_S, plan_run_bytes_max=4096, tail_cache_bytes=1),
    compaction=CompactionLimits(interval_s=1, expiring_s=HOUR_S, segment_bytes=64 << 10, sources_max=8, levels_max=1),
)
UNMERGED = replace(MERGED, compaction=replace(MERGED.compaction, segment_bytes=1 << 20, sources_max=4096))
PAGED = replace(MERGED, index=IndexLimits(seal_rows=1, partition_rows=1, page_entries_max=2))
BROKER = {"log.retention.check.interval.ms": "1000", "offsets.topic.num.partitions": "1"}
SHAPE = Shape(gateways=1, leaders_per_class=1, wal_classes=("object",), limits=MERGED, broker_configs=BROKER)
LAYOUTS = {
    "segments": SHAPE,
    "pages": replace(SHAPE, limits=PAGED),
    "slots": replace(SHAPE, limits=UNMERGED),
    "file": replace(SHAPE, limits=UNMERGED, wal_classes=("file",), wal_segment_bytes=1 << 20),
    "uploads": replace(SHAPE, limits=UNMERGED, gateways=2, has_zones=True, clocks_agree=True),
}
layouts = pytest.mark.parametrize("shape", LAYOUTS.values(), ids=LAYOUTS)


class Site:
    """A cluster of topics with one partition, in which each value names its topic and offset."""

    def __init__(self, shape):
        self.trace = Trace()
        self.loop = SimLoop(Random(1), self.trace)
        self.clock = LoopClock(self.loop)
        self.cluster = sim_cluster.SimCluster(self.loop, "1", shape, self.trace)
        self.store = BucketClient(self.cluster.bucket)
        self.client = kafka.Client("client", [self.cluster.gateway_address(0)], Random(1), AppendTimes())
        self.ends, self.written_bytes, self.copied_bytes = Counter(), Counter(), 0

    async def create(self, *topics, **configs):
        shape = self.cluster.shape
        own = {name.replace("_", "."): str(value) for name, value in configs.items()}
        configs = {"retention.ms": "-1", "raylog.wal": shape.wal_classes[0], **shape.topic_configs, **own}
        await asyncio.sleep(2)
        for topic in topics:
            assert await kafka.create_topic(self.client, topic, 1, configs) is ErrorCode.none
        await asyncio.sleep(2)

    async def write(self, requests, **sizes):
        """Send requests with a batch of four records for each topic. They all have the same key."""
        for _ in range(requests):
            batches = {}
            for topic, size in sizes.items():
                values = [f"<{topic} {self.ends[topic] + at}>".ljust(size).encode() for at in range(4)]
                records = [Record(key=b"k", value=value, timestamp_ms=self.clock.wall_ms()) for value in values]
                batches[Part(topic, 0)] = batch = encode_batch(records)
                self.ends[topic] += 4
                self.written_bytes[topic] += len(batch)
            connection = await self.client.connection()
            for sent in [kafka.send_batch(connection, *each) for each in batches.items()]:
                assert kafka.produce_outcome(await connection.answer(sent))[0] is ErrorCode.none

    async def stored(self, topic):
        content = b"".join(await self.cluster.bucket.content())
        return sorted(set(map(int, re.findall(rb"<%s (\d+)>" % topic.encode(), content))))

    async def expect(self, topic, start):
        """Check that the bucket has exactly the records from ``start`` on, and that a consumer reads them."""
        live, part, read = list(range(start, self.ends[topic])), Part(topic, 0), []
        assert await self.stored(topic) == live
        async with asyncio.timeout(30):
            while len(read) < len(live):
                with suppress(kafka.Gone):
                    read += (await kafka.fetch(self.client, {part: start + len(read)}))[part].records
        assert [(each[0], each[1].strip()) for each in read] == [(at, f"<{topic} {at}>") for at in live]

    def core(self, topic):
        hosted = (each.role._parts.partitions.find(topic, 0) for each in self.cluster.leaders.values() if each.role)
        return next(filter(None, hosted)).core

    async def check(self):
        tools = {"clock": self.clock, "rng": Random(1), "limits": self.cluster.shape.limits}
        assert not (await check_bucket(self.store, verify=True, step=lambda *_: None, **tools)).problems


async def hours(count):
    await asyncio.sleep(count * HOUR_S)


@pytest.fixture
def run(monkeypatch):
    def run(scenario, shape=SHAPE):
        with forgotten(), monkeypatch.context() as patches:
            simulate(scenario, Site(shape), patches)

    def simulate(scenario, site, patches):
        async def counted(writer, number, parts, body):
            site.copied_bytes += sum(map(len, body)) * (segment_level(number) == LEVEL_MAX)
            await put(writer, number, parts, body)

        put = SegmentWriter.put
        patches.setattr(SegmentWriter, "put", counted)
        patches.setattr(sim_cluster, "_MEMORY_CHECK_S", 3600)
        with logging_to(site.trace):
            try:
                site.loop.run_until_complete(site.cluster.start())
                site.loop.run_until_complete(Process(site.loop, "clients", "clients").run(scenario(site)))
                site.loop.run_until_complete(site.check())
            finally:
                site.loop.end()
            assert not [*site.loop.errors, *site.trace.errors, *site.cluster.failures, *site.cluster.validate()]
            print(f"{scenario.__qualname__}: copied {site.copied_bytes} of {dict(site.written_bytes)}")

    return run


@layouts
@pytest.mark.parametrize("deleted_size", [1, 2_000])
def test_a_deleted_topic_is_erased_whatever_its_share(run, shape, deleted_size):
    async def scenario(site):
        await site.create("ledger", "clicks")
        await site.write(40, ledger=400, clicks=deleted_size)
        await hours(3)
        assert bool(site.core("ledger").index.sealed) == (shape.limits is PAGED)
        assert any(row.is_upload for row in site.core("ledger").index.open_rows()) == shape.has_zones
        await kafka.delete_topic(site.client, "clicks")
        await hours(10)
        shared_bytes = site.written_bytes["clicks"] * len(await site.stored("clicks")) / site.ends["clicks"]
        assert (await read_status(site.store)).pending_bytes == pytest.approx(shared_bytes, rel=0.01)
        await hours(14)
        assert not await site.stored("clicks") and not (await read_status(site.store)).pending_bytes
        await site.expect("ledger", 0)
        assert site.copied_bytes <= site.written_bytes["ledger"]

    run(scenario, shape)


@layouts
@pytest.mark.parametrize("offset", [70, 159, 160])
def test_delete_records_erases_up_to_the_exact_offset(run, shape, offset):
    async def scenario(site):
        await site.create("ledger", "clicks")
        await site.write(40, ledger=100, clicks=200)
        await hours(3)
        assert await kafka.delete_records(site.client, Part("clicks", 0), offset) == (ErrorCode.none, offset)
        await hours(24)
        await site.expect("clicks", offset)
        await site.expect("ledger", 0)

    run(scenario, shape)


def test_values_that_cleaning_has_removed_are_erased(run):
    async def scenario(site):
        await site.create("ledger")
        await site.create("accounts", cleanup_policy="compact", max_compaction_lag_ms=1000)
        await site.write(10, ledger=100, accounts=1)
        await hours(24)
        await site.expect("accounts", 39)
        await site.expect("ledger", 0)

    run(scenario, LAYOUTS["slots"])


def test_removed_values_leave_a_cleaned_segment_that_a_quiet_partition_shares(run):
    async def scenario(site):
        await site.create("accounts", "quiet", cleanup_policy="compact", max_compaction_lag_ms=2000)
        await site.write(1, accounts=1, quiet=1)
        await hours(6)
        (shared,) = {row.number for topic in ("accounts", "quiet") for row in site.core(topic).index}
        assert segment_level(shared) == CLEANED_LEVEL
        await site.write(1, accounts=1)
        await hours(24)
        await site.expect("accounts", 7)
        await site.expect("quiet", 3)

    run(scenario, LAYOUTS["slots"])


def test_records_in_the_last_slot_of_a_log_are_erased(run):
    async def scenario(site):
        await site.create("ledger", "clicks")
        await site.write(1, clicks=1)
        await kafka.delete_topic(site.client, "clicks")
        await hours(24)
        assert not await site.stored("clicks")

    run(scenario, LAYOUTS["file"])


@pytest.mark.parametrize("is_mixed", [False, True], ids=["apart", "as 0.3 wrote them"])
def test_expired_records_are_erased(run, monkeypatch, is_mixed):
    async def scenario(site):
        await site.create("ledger")
        await site.create("logins", retention_ms=6_000 * HOUR_S)
        await site.write(40, ledger=1000, logins=1)
        await hours(6 + 24)
        assert not await site.stored("logins")
        await site.expect("ledger", 0)
        assert (site.copied_bytes > site.written_bytes["ledger"] / 5) == is_mixed

    if is_mixed:
        monkeypatch.setattr(compaction, "_SPLITS_MAX", 0)
    run(scenario)


def test_moves_and_restarts_do_not_delay_erasure(run):
    async def scenario(site):
        kept = list("abcd")
        await site.create("clicks", *kept)
        await site.write(30, clicks=1, **dict.fromkeys(kept, 200))
        await hours(3)
        await kafka.delete_topic(site.client, "clicks")
        nemesis = Nemesis(site.cluster, Random(1))
        for _ in range(8):
            nemesis.move()
            await hours(1.5)
            for process in (site.cluster.controller, *site.cluster.leaders.values()):
                site.cluster.kill(process)
            await hours(1.5)
        assert site.copied_bytes and not await site.stored("clicks")
        for topic in kept:
            await site.expect(topic, 0)

    run(scenario, replace(SHAPE, limits=PAGED, leaders_per_class=2))


def test_a_leader_that_was_stopped_for_being_idle_erases(run):
    async def scenario(site):
        await site.create("ledger")
        await site.create("logins", retention_ms=6_000 * HOUR_S)
        await site.write(10, ledger=100, logins=1)
        await hours(5)
        assert not site.cluster.leaders
        await hours(1 + 5 + 24)
        assert not await site.stored("logins") and not site.cluster.leaders
        await site.expect("ledger", 0)

    limits = replace(UNMERGED, balance=replace(UNMERGED.balance, report_s=1))
    configs = BROKER | {"raylog.leader.idle.ms": "10000", "log.retention.check.interval.ms": "15000"}
    run(scenario, replace(SHAPE, limits=limits, leaders_rest=True, broker_configs=configs))


def test_steady_retention_copies_nothing(run):
    async def scenario(site):
        await site.create("ledger")
        await site.create("clicks", "logins", retention_ms=20_000 * HOUR_S)
        for _ in range(60):
            await site.write(4, ledger=500, clicks=200, logins=1)
            await hours(1)
        assert (await site.stored("logins"))[0] > site.ends["logins"] / 2 and not site.copied_bytes

    run(scenario)


def test_successive_deletions_copy_a_live_byte_once(run):
    async def scenario(site):
        await site.create("ledger", *"abc")
        await site.write(40, ledger=1000, a=50, b=50, c=50)
        for topic in "abc":
            await hours(3)
            await kafka.delete_topic(site.client, topic)
            await hours(24)
            assert not await site.stored(topic)
        assert site.copied_bytes <= site.written_bytes.total() - site.written_bytes["a"]

    run(scenario)


def test_a_leftover_copy_costs_nothing_until_its_records_are_deleted(run):
    """Compaction copies the short runs, and the long ones keep their slots."""

    async def scenario(site):
        await site.create("ledger", "clicks")
        await site.write(24, ledger=1000, clicks=1)
        await hours(10)
        reads = []
        site.cluster.bucket.ambush = lambda _, what, key: reads.append(key) if what == "get" else None
        await hours(14)
        slots = {key for key in map(object_key, list(site.core("ledger").index)[:-1]) if "/log/" in key}
        assert slots and reads and slots.isdisjoint(reads) and not site.copied_bytes
        await kafka.delete_topic(site.client, "clicks")
        await hours(24)
        assert site.copied_bytes and not await site.stored("clicks")

    run(scenario, replace(SHAPE, limits=replace(MERGED, compaction=replace(MERGED.compaction, run_bytes_min=1000))))


def test_pinned_objects_are_copied_only_after_the_pin_is_removed(run):
    async def scenario(site):
        await site.create("ledger", "clicks")
        await site.write(10, ledger=100, clicks=1)
        pin = Pin(number=1, url="memory://branch", keys=KeySet.of(map(object_key, site.core("ledger").index)))
        await put_marker(site.store, pin, Random(1))
        await kafka.delete_topic(site.client, "clicks")
        await hours(24)
        status = await read_status(site.store)
        assert status.pinned_bytes and not status.pending_bytes and not site.copied_bytes
        await site.store.delete([pin.key])
        await hours(12)
        assert not await site.stored("clicks")

    run(scenario, LAYOUTS["slots"])


def test_a_restored_topic_is_not_copied(run):
    async def scenario(site):
        await site.create("ledger", "clicks")
        await site.write(20, ledger=100, clicks=100)
        await hours(3)
        await kafka.delete_topic(site.client, "clicks")
        controller = site.cluster.controller
        await controller.run(controller.role.restore_topic("clicks", 0))
        await hours(24)
        await site.expect("clicks", 0)
        assert not site.copied_bytes

    run(scenario)
