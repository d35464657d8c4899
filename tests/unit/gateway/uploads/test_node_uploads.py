"""A node's gateways share uploads, on the simulation's loop and network. Time is virtual."""

import asyncio
from collections import Counter
from dataclasses import replace
from pathlib import Path
from random import Random
from types import SimpleNamespace
from uuid import UUID

import pytest
from prometheus_client import CollectorRegistry

from raylog.gateway.leaders.routing import RouteFollower
from raylog.gateway.metrics import GatewayMetrics
from raylog.gateway.uploads import messages
from raylog.gateway.uploads.node_uploads import NodeUploads
from raylog.gateway.uploads.writer import UploadWriter
from raylog.gateway.zone_cache.peers import ZonePeers
from raylog.model.errors import CorruptError, InvalidError
from raylog.model.ids import TopicPartition
from raylog.model.routing import EMPTY_ROUTING_TABLE
from raylog.model.runtime.logs import role_logger
from raylog.protocol.batches.batch import read_header
from raylog.protocol.batches.records import Record, encode_batch
from raylog.storage.keys import upload_key
from raylog.storage.stores.memory_store import MemoryStore
from raylog.storage.upload import UploadBatch, uploads_per_round
from raylog.storage.wals.wal_class import DEFAULT_OBJECT_POLICY, parse_wal_class
from tests.sim.control import ControllerClient
from tests.sim.loop import Process, this_process
from tests.unit.gateway.zone_cache.zone import SETTLE_S, Zone, in_a_zone

POLICY = replace(DEFAULT_OBJECT_POLICY, upload_bytes_max=DEFAULT_OBJECT_POLICY.upload_bytes_max >> 10)
"""Sizes are scaled down, so that a batch of about 1 KiB stands for 1 MiB."""
INTERVAL_S = POLICY.interval_ms / 1000
PUT_S = 0.1
PROMPT_S = PUT_S + 0.02
"""The duration of a write that has waited for no timeout."""


@pytest.fixture
def zone():
    made = Zone()
    made.network.delay_s = lambda *_: 0.001
    return made


def routed(leader, partition, value):
    records = encode_batch([Record(value=value, timestamp_ms=1)])
    return leader, UploadBatch(TopicPartition(UUID(int=leader), partition), records, read_header(records))


class Store(MemoryStore):
    def __init__(self, clock):
        super().__init__(clock)
        self.puts = Counter()
        self.slow_s = {}
        self.error = None

    async def put_if_absent(self, key, body, **options):
        self.puts[this_process()] += 1
        await asyncio.sleep(self.slow_s.get(this_process(), PUT_S))
        if self.error:
            raise self.error
        await super().put_if_absent(key, body, **options)


class Sibling:
    def __init__(self, zone, store, index):
        self.process = Process(zone.loop, f"gateway-{index}", "node")
        self.process.on_death.append(lambda: zone.network.drop(self.process))
        self.registry = CollectorRegistry()
        self.late_s = 0.0
        self.waits_s = []
        self.stored = []
        self._store, self._clock, self._rng = store, zone.clock, Random(index)
        controller, log = ControllerClient(zone.seat), role_logger("gateway")
        routes = RouteFollower(controller, zone.clock, self._rng, log)
        routes.offer(replace(EMPTY_ROUTING_TABLE, version=1))
        shared = {"clock": zone.clock, "limits": zone.limits, "metrics": GatewayMetrics(self.registry, ())}
        self.peers = ZonePeers(controller=controller, routes=routes, other_nodes=None, log=log, **shared)
        writer = UploadWriter(
            store=store,
            router=SimpleNamespace(own_broker=None),
            grace_s=3600,
            clock=zone.clock,
            rng=self._rng,
            log=log,
            on_put=lambda *_: None,
            on_fatal=zone.loop.errors.append,
        )
        self.node = NodeUploads(index=index, writer=writer, peers=self.peers, policy=POLICY, **shared)
        self.process.run(self._live(index))

    async def _live(self, index):
        await self.peers.listen(node_id="node", index=index, zone="east", run_dir=Path("/run"), store_url="s3://own")
        await self.peers.run()

    def metric(self, name):
        return self.registry.get_sample_value(f"raylog_gateway_{name}")

    def produce(self, ticks, leaders=(1, 2)):
        """Write one batch for each of ``leaders`` per tick, and check that it is stored where the result says."""
        return self.process.run(self._produce(ticks, leaders))

    async def _produce(self, ticks, leaders):
        writes = []
        for tick in ticks:
            self.node.join(tick)
            await asyncio.sleep(INTERVAL_S)
            batches = [routed(leader, self._rng.randrange(2), self._rng.randbytes(950)) for leader in leaders]
            writes.append(asyncio.create_task(self._write(batches, self.node.take_round())))
            await asyncio.sleep(0)
        await asyncio.gather(*writes)

    async def _write(self, batches, joined):
        if self.late_s:
            await asyncio.sleep(self.late_s)
        began_s = self._clock.monotonic()
        locations = await self.node.write(batches, joined)
        self.waits_s.append(self._clock.monotonic() - began_s)
        for (leader, batch), (number, position) in zip(batches, locations, strict=True):
            assert await self._store.get(upload_key(number), start=position, length=len(batch.records)) == batch.records
            self.stored.append((number, position, leader, batch.partition.partition))

    @property
    def delayed(self):
        return sum(wait_s > PROMPT_S for wait_s in self.waits_s)


async def start(zone, count):
    store = Store(zone.clock)
    siblings = [Sibling(zone, store, index) for index in range(count)]
    await asyncio.sleep(SETTLE_S)
    return store, siblings


def produce(siblings, ticks, leaders=(1, 2)):
    return asyncio.gather(*(sibling.produce(ticks, leaders) for sibling in siblings))


def uploads_of(siblings):
    """Return the (leader, partition) of each upload's batches, in stored order."""
    uploads = {}
    for number, _, *key in sorted(row for sibling in siblings for row in sibling.stored):
        uploads.setdefault(number, []).append(tuple(key))
    return list(uploads.values())


@pytest.mark.parametrize(("count", "leaders"), [(1, (2, 1)), (2, (2, 1, 2, 1, 2, 1, 2)), (4, (2, 1))])
@in_a_zone
async def test_gateways_take_turns_to_write_one_sorted_upload_per_round(zone, count, leaders):
    store, siblings = await start(zone, count)
    await produce(siblings, range(8), leaders)
    assert list(store.puts.values()) == [one.metric("uploads_total") for one in siblings] == [8 // count] * count
    assert all(keys == sorted(keys) for keys in uploads_of(siblings))
    assert not any(one.delayed or one.metric("upload_sibling_bytes") for one in siblings)


@pytest.mark.long
@in_a_zone
async def test_a_large_node_writes_parallel_uploads_of_bounded_size_with_few_leaders(zone):
    store, siblings = await start(zone, 8)
    await produce(siblings, range(1), range(6))
    assert list(store.puts.values()) == [3], "the one writer of an unexpected load splits it"
    store.puts.clear()
    await produce(siblings, range(1, 3), range(6))
    assert list(store.puts.values()) == [1] * 2 * uploads_per_round(48 << 20, 16 << 20)
    assert all(len(keys) <= 16 and len(dict(keys)) <= 2 for keys in uploads_of(siblings))
    assert not any(one.delayed for one in siblings)


@in_a_zone
async def test_one_busy_leaders_batches_are_also_divided_among_writers(zone):
    store, siblings = await start(zone, 4)
    await produce(siblings, range(1), [1] * 6)
    store.puts.clear()
    await produce(siblings, range(1, 2), [1] * 6)
    assert list(store.puts.values()) == [1, 1]


@pytest.mark.parametrize("is_old", [False, True])
@in_a_zone
async def test_an_idle_or_old_sibling_causes_no_wait(zone, is_old):
    store, (other, *busy) = await start(zone, 3)
    if is_old:
        other.peers._listener.handlers.clear()
    await produce(busy, range(6))
    assert store.puts == {one.process: 3 for one in busy}
    assert not any(one.delayed or one.metric("peer_failures_total") for one in busy)


class OtherClustersGateway(Sibling):
    async def _live(self, index):
        await self.peers.listen(node_id="node", index=index, zone="east", run_dir=Path("/run"), store_url="s3://other")


@in_a_zone
async def test_another_cluster_with_the_same_run_directory_and_node_name_gets_no_batches(zone):
    store, (first,) = await start(zone, 1)
    other = OtherClustersGateway(zone, Store(zone.clock), 0)
    second = Sibling(zone, store, 1)
    await asyncio.sleep(SETTLE_S)
    await produce([first, second], range(4))
    assert not other.peers._listener.connections and store.puts.total() == 4


@in_a_zone
async def test_an_idle_node_sends_no_messages(zone):
    _, siblings = await start(zone, 2)
    await produce(siblings, range(2))
    counters = [channel.traffic for one in siblings for channel in one.peers.siblings.values()]
    before = [traffic.sent_bytes for traffic in counters]
    await asyncio.sleep(10)
    assert [traffic.sent_bytes for traffic in counters] == before


@pytest.mark.parametrize("leaving", [0, 1], ids=["writer", "member"])
@pytest.mark.parametrize("after_s", [0.1, INTERVAL_S + 0.005])
@in_a_zone
async def test_a_gateway_that_leaves_is_not_awaited(zone, leaving, after_s):
    store, siblings = await start(zone, 2)
    leaver = siblings.pop(leaving)
    leaver.process.context().run(leaver.node.join, 0)
    done = produce(siblings, range(1))
    await asyncio.sleep(after_s)
    leaver.process.context().run(leaver.node.leave)
    await done
    assert (store.puts.total(), siblings[0].delayed, leaver.metric("upload_sibling_bytes")) == (1, 0, 0)


@pytest.mark.parametrize("victim", [0, 1], ids=["writer", "member"])
@pytest.mark.parametrize("fault", [Process.kill, Process.pause])
@pytest.mark.parametrize("after_s", [0.1, INTERVAL_S + 0.01, INTERVAL_S + PUT_S / 2], ids=["joined", "gathers", "puts"])
@in_a_zone
async def test_a_lost_or_hung_sibling_delays_only_the_rounds_that_it_has_joined(zone, victim, fault, after_s):
    store, siblings = await start(zone, 3)
    siblings[2].late_s = 0.012
    struck = siblings.pop(victim)
    struck.produce(range(1))
    done = produce(siblings, range(10))
    await asyncio.sleep(after_s)
    fault(struck.process)
    await done
    detection_s = PUT_S if fault is Process.kill else 1.25 * zone.limits.peer_silence_s_max
    assert all(one.delayed <= 1 and max(one.waits_s) < detection_s + PROMPT_S for one in siblings)
    assert store.puts.total() <= 12


@in_a_zone
async def test_a_slow_gateway_stays_out_for_a_while_and_then_shares_again(zone):
    store, siblings = await start(zone, 3)
    siblings[2].late_s = 2 * zone.limits.upload_gather_s_max
    await produce(siblings, range(20))
    assert siblings[0].delayed == siblings[2].metric("upload_fallbacks_total") == 2
    assert max(siblings[0].waits_s) < zone.limits.upload_gather_s_max + PROMPT_S
    siblings[2].late_s = 0
    await asyncio.sleep(1)
    store.puts.clear()
    await produce(siblings, range(30, 36))
    assert store.puts.total() == 6


@in_a_zone
async def test_a_writer_that_cannot_reach_the_bucket_does_not_stall_its_sibling(zone):
    store, (stalled, healthy) = await start(zone, 2)
    store.slow_s[stalled.process] = 60
    done = stalled.produce(range(60))
    await healthy.produce(range(60))
    assert max(healthy.waits_s) < zone.limits.upload_sibling_s_max + PROMPT_S
    assert max(healthy.waits_s[20:]) < PROMPT_S and healthy.metric("peer_failures_total") == 0
    assert stalled.metric("upload_sibling_bytes") > 0
    await done
    assert stalled.metric("upload_sibling_bytes") == 0


@in_a_zone
async def test_a_writer_refuses_parts_beyond_its_memory_limit(zone):
    zone.limits = replace(zone.limits, upload_sibling_bytes_max=3000)
    store, siblings = await start(zone, 3)
    done = produce(siblings, range(1))
    await asyncio.sleep(INTERVAL_S + PUT_S / 2)
    assert 2000 < siblings[0].metric("upload_sibling_bytes") <= 3000
    await done
    assert store.puts.total() == 2 and not any(one.delayed for one in siblings)


@in_a_zone
async def test_a_fatal_error_of_the_bucket_reaches_every_member(zone):
    store, siblings = await start(zone, 2)
    store.error = InvalidError("Access denied.")
    assert (
        await asyncio.gather(*(one.produce(range(1)) for one in siblings), return_exceptions=True) == [store.error] * 2
    )


@in_a_zone
async def test_batches_are_stored_when_ticks_recur_or_disagree(zone):
    _, siblings = await start(zone, 3)
    rng = Random(1)
    await asyncio.gather(*(one.produce(rng.choices(range(3), k=30)) for one in siblings))
    assert [(len(one.stored), one.metric("upload_sibling_bytes")) for one in siblings] == [(60, 0)] * 3


def test_a_part_of_the_wrong_length_is_rejected():
    body = b"".join(messages.encode_part(7, 1, [routed(1, 0, b"a"), routed(2, 5, b"b")]))
    assert b"".join(messages.encode_part(*messages.decode_part(memoryview(body)))) == body
    for damaged in (body + b"x", *(body[:end] for end in range(len(body)))):
        with pytest.raises(CorruptError):
            messages.decode_part(memoryview(damaged))


@pytest.mark.parametrize(("url", "mib"), [("object:", 16), ("object:?max_bytes=2MiB", 2)])
def test_an_explicit_max_bytes_also_limits_uploads(url, mib):
    assert parse_wal_class("cheap", url).flush_policy.upload_bytes_max == mib << 20
