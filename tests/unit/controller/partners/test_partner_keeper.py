"""Which partners the controller writes, and when, as gateways see them."""

import asyncio
from collections import Counter
from random import Random
from types import SimpleNamespace
from uuid import UUID

import pytest

from raylog.controller.gateway_reports import GatewayReports
from raylog.controller.metadata import records
from raylog.controller.metadata.changes import MetadataChanges
from raylog.controller.metadata.snapshot import records_of
from raylog.controller.metadata.state import MetadataState
from raylog.controller.partners.keeper import PartnerKeeper
from raylog.controller.partners.loads import ZoneLoads
from raylog.controller.placement.node import Node
from raylog.controller.placement.node_leaders import shown_brokers
from raylog.gateway.leaders.routing import RouteIndex
from raylog.model.limits import Limits
from raylog.model.limits.units import MIB
from raylog.model.load import GatewayLoad
from raylog.model.partners import SHARDS
from raylog.model.routing import RoutingTable
from raylog.model.runtime.logs import role_logger
from tests.harness.clocks import LoopClock, in_virtual_time


class World:
    """A keeper, its metadata and nodes with one gateway each. A node's broker and leader have its number."""

    quota = 1.0

    def __init__(self, zones):
        """Node 0 is the head, which has no leader."""
        self.planned, self.writes, self.rng, self.task = MetadataState(), 0, Random(1), None
        self.restart()
        for zone in zones:
            self.join(zone)

    def restart(self):
        if self.task:
            self.task.cancel()
        checkpoint, self.planned = list(records_of(self.planned)), MetadataState()
        for record in checkpoint:
            self.planned.apply(record)
        context = SimpleNamespace(metadata=self, clock=LoopClock(), limits=Limits(), log=role_logger("controller"))
        self.reports = GatewayReports(context.clock, 10.0, lambda: shown_brokers(self.planned))
        self.keeper = PartnerKeeper(context, self.reports)
        self.task = asyncio.create_task(self.keeper.run())

    def submit(self, submitted):
        self.writes += 1
        self.planned.apply(*submitted)

    def commit(self, *committed):
        changes = MetadataChanges()
        for record in committed:
            self.planned.apply(record, changes)
        self.keeper.committed(changes)

    def join(self, zone):
        n = len(self.planned.brokers)
        self.commit(records.BrokerRegistered(node_id=str(n), broker_id=n, host="h", port=n, rack=zone))
        if n:
            self.commit(
                records.LeaderAdded(leader_id=n, wal_class="object", node=str(n)),
                records.LeaderRegistered(leader_id=n, log_epoch=1, node_id=str(n), unix_path="", host="h", port=1),
                records.TopicCreated(topic_id=UUID(int=n), name=str(n), configs={}, leaders=(n,)),
            )

    def partners(self):
        state, brokers = self.planned, tuple(shown_brokers(self.planned))
        leaders = {n: leader.endpoint for n, leader in state.leaders.items() if state.is_needed(n)}
        routes = RouteIndex(
            RoutingTable(
                version=1,
                cluster_id="",
                controller_broker=0,
                brokers=brokers,
                leaders=leaders,
                topics={},
                partners=state.partners,
            )
        )
        return {
            (n, zone): [broker.broker_id for broker in routes.shard_partners(n, zone)]
            for n in leaders
            for zone in routes.zone_sizes
        }

    async def load(self, seconds, cores, overhead=0.0):
        """Report ``cores(leader)`` in each zone, with noise. Return the brokers' last uses."""
        for _ in range(seconds // 10):
            work = {broker.broker_id: {} for broker in shown_brokers(self.planned)}
            for (n, _), own in self.partners().items():
                each = cores(n) * self.rng.gauss(1, 0.05) / SHARDS
                for shard in range(SHARDS if each else 0):
                    work[own[shard % len(own)]][n, shard] = each * 100 * MIB
            uses = {broker: overhead + sum(own.values()) / 100 / MIB for broker, own in work.items()}
            for broker, use in uses.items():
                await self.reports.report_gateway(
                    str(broker),
                    0,
                    use,
                    GatewayLoad(demand=use, busy=use if use < self.quota else 1.0, work=work[broker]),
                )
            await asyncio.sleep(10)
        assert not self.task.done()
        return uses


def teams(partners):
    return {frozenset(b for key, own in partners.items() if key[0] == n for b in own) for n, _ in partners}


@pytest.mark.parametrize("seed", range(10))
@in_virtual_time
async def test_equal_zones_form_disjoint_teams_in_any_order(seed):
    size = 2 + seed % 4
    found = teams(World(Random(seed).sample("abc" * size, 3 * size)).partners())
    assert list(map(len, found)) == [3] * size
    assert len(frozenset().union(*found)) == 3 * size


@in_virtual_time
async def test_a_small_zone_shares_the_leaders_evenly():
    partners = World("ab" * 3 + "a" * 7).partners()
    assert sorted(Counter(own[0] for (_, zone), own in partners.items() if zone == "b").values()) == [4, 4, 4]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
@in_virtual_time
async def test_a_node_that_joins_drains_or_dies_changes_few_partners(seed):
    world, rng = World("abc" * 10), Random(seed)
    for _ in range(25):
        before, n = world.partners(), rng.choice(shown_brokers(world.planned)[1:]).broker_id
        if rng.random() < 0.5:
            world.join(rng.choice("abc"))
        else:
            draining = records.NodeDraining(node=str(n), start_id="", is_draining=True)
            gone = rng.choice((draining, records.BrokerRetired(node_id=str(n))))
            world.commit(gone, records.TopicDeleted(topic_id=UUID(int=n)))
            assert not any(n in own for own in world.planned.partners.values())
        assert sum(before.get(key, own) != own for key, own in world.partners().items()) <= 12


@pytest.mark.parametrize("zones", ["abc", [None] * 4, "aaaa"])
@in_virtual_time
async def test_partners_that_gateways_can_infer_are_not_written(zones):
    world = World(zones)
    await world.load(400, lambda n: 0.2)
    assert not world.writes


@pytest.mark.long
@pytest.mark.parametrize("zones", ["abcabc", "abcabcab"])
@in_virtual_time
async def test_neither_steady_load_nor_idleness_nor_a_restart_writes(zones):
    world = World(zones)
    world.writes = 0
    for cores in (0, 1.14 / (len(zones) - 1), 0):
        await world.load(400, lambda n, cores=cores: cores)
        world.restart()
    assert not world.writes


@pytest.mark.long
@pytest.mark.parametrize("zones", [[None] * 4, "abc" * 3])
@in_virtual_time
async def test_relief_outlasts_pauses_and_a_restart_but_not_the_load(zones):
    world = World(zones)
    usual, hot = world.partners(), lambda n: 1.1 if n == 1 else 0.05
    await world.load(20, lambda n: 0.05)
    assert max((await world.load(60, hot)).values()) < 0.9
    await world.load(300, hot)
    world.writes = 0
    world.restart()
    for _ in range(3):
        await world.load(60, hot)
        await world.load(170, lambda n: 0)
    assert not world.writes
    await world.load(610, lambda n: 0)
    assert world.partners() == usual


@pytest.mark.parametrize("brokers", [2, 12])
@in_virtual_time
async def test_a_new_broker_relieves_a_saturated_zone_before_its_first_report(brokers):
    world = World([None] * brokers)
    await world.load(40, lambda n: brokers / (brokers - 1))
    world.join(None)
    assert (await world.load(10, lambda n: (n < brokers) * brokers / (brokers - 1)))[brokers] > 0.45


@in_virtual_time
async def test_the_overhead_of_idle_gateways_is_not_taken_for_load():
    world = World([None] * 30)
    await world.load(30, lambda n: 0.1 * (n == 1), overhead=0.05)
    assert not world.writes


@in_virtual_time
async def test_a_report_returns_the_means_of_its_node_and_zone():
    world = World("aaab")
    world.commit(records.NodeDraining(node="2", start_id="", is_draining=True))
    for node, index, busy in (("0", 0, 0.5), ("1", 0, 0.0), ("2", 0, 0.0), ("3", 0, 0.0)):
        await world.reports.report_gateway(node, index, 0.0, GatewayLoad(demand=0.0, busy=busy))
    await asyncio.sleep(2)
    assert await world.reports.report_gateway("0", 1, 0.0, GatewayLoad(demand=0.0, busy=1.0)) == (0.75, 0.5)
    assert await world.reports.report_gateway("2", 0, 0.0, GatewayLoad(demand=0.0)) is None


async def test_partners_end_with_the_deployment(cluster):
    nodes = [Node(name=str(n), zone="ab"[n % 2], mounts={"file": ""}) for n in range(4)]
    controller = await cluster.start((), nodes=nodes)
    for node in nodes:
        await controller.register_broker(node.name, node.name, 9092, node.zone)
    await controller.allocate_producer_ids(1)  # waits for the next slot
    assert len((await controller.watch_routes(0)).partners) == 4
    assert not (await (await cluster.restart(deployment_id="two")).watch_routes(0)).partners


def test_a_broker_that_has_reached_its_cpu_quota_counts_as_saturated():
    loads, nodes = ZoneLoads(0), [(10, 1.0), (7, 0.1), (7, 0.1)]
    loads.sample({n: [GatewayLoad(demand=0, busy=busy, work={(n, 0): work})] for n, (work, busy) in enumerate(nodes)})
    assert sum(loads.recent[0]) == pytest.approx(1.0)


@in_virtual_time
async def test_a_new_broker_is_not_filled_up_before_its_own_leaders_load_is_reported():
    world = World([None] * 5)
    topic_id = UUID(int=99)
    world.commit(records.TopicCreated(topic_id=topic_id, name="wide", configs={}, leaders=(1, 2, 3, 4) * 4))
    await world.load(60, lambda n: 1.1)
    world.commit(
        records.BrokerRegistered(node_id="5", broker_id=5, host="h", port=5, rack=None),
        records.LeaderAdded(leader_id=5, wal_class="object", node="5"),
        records.LeaderRegistered(leader_id=5, log_epoch=1, node_id="5", unix_path="", host="h", port=1),
        records.PartitionsMoving(moves=tuple(records.Destination(topic_id, n, 5) for n in range(4))),
    )
    for _ in range(6):
        assert (await world.load(10, lambda n: 0.88))[5] < 1


@pytest.mark.long
@pytest.mark.parametrize(("cores", "quota", "seconds"), [(0.1, 0.2, 620), (0.25, 1.0, 2700)])
@in_virtual_time
async def test_relief_under_a_cpu_quota_lasts_until_the_load_or_the_quota_ends(cores, quota, seconds):
    world = World([None] * 2)
    world.quota = 0.2
    await world.load(1600, lambda n: 0.25)
    assert world.writes == 1
    world.quota = quota
    await world.load(seconds, lambda n: cores)
    assert not world.planned.partners
