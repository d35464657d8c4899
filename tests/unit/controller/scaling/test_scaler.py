"""Autoscaling in the controller: it requests, drains, releases and reclaims nodes as load changes, including across
restarts."""

import asyncio
from dataclasses import dataclass, field, replace

import pytest

from raylog.controller.placement.node import Node
from raylog.controller.ports import SizeRequest
from raylog.model.admin import Adopted, ConfigAlteration, ConfigChange, NewTopic, Released
from raylog.model.errors import RetryError
from raylog.model.ids import LeaderId, LogEpoch
from raylog.model.limits import Limits
from raylog.model.limits.controller import BalanceLimits, ScalingLimits
from raylog.model.load import GatewayLoad, LoadReport, PartitionLoad
from raylog.model.routing import LeaderEndpoint
from tests.unit.controller.conftest import full_list

LIMITS = Limits(
    balance=BalanceLimits(leader_bytes_max=1000),
    scaling=ScalingLimits(up_s=1e-6, down_s=1e-6),
)
CONFIGS = {
    "offsets.topic.num.partitions": "1",
    "auto.leader.rebalance.enable": "false",
    "raylog.scaling.nodes.max": "3",
}
A = Node(name="a", start_id="a", mounts={"file": "", "object": ""}, cpus=2.0, is_head=True)
B = Node(name="b", start_id="b", mounts={"file": "", "object": ""}, cpus=2.0)
EPOCH = LogEpoch(1)


@dataclass
class Ray:
    """A fake Ray that records requests for nodes, and starts and stops roles immediately."""

    requests: list[SizeRequest] = field(default_factory=list)
    cleared: list[str] = field(default_factory=list)
    refusals: int = 0
    news: asyncio.Event = field(default_factory=asyncio.Event)

    async def ask(self, request: SizeRequest) -> None:
        if self.refusals:
            self.refusals -= 1
            raise RetryError("Ray's GCS is away.")
        self.requests.append(request)
        self.news.set()

    chooses_zones = True

    async def nodes_with_jobs(self) -> frozenset[str]:
        return frozenset()

    async def ensure_gateways(self, node: str) -> None: ...

    async def clear(self, node: str, leaders) -> None:
        self.cleared.append(node)

    async def asked(self, nodes: int) -> None:
        """Wait until the latest request is for this number of nodes."""
        while not self.requests or self.requests[-1].total != nodes:
            self.news.clear()
            await self.news.wait()


class Leaders:
    """Fake leaders, with leader n on the n-th node. Each follows its assignments, and the topic's leader reports the
    whole load. Each node has a gateway."""

    def __init__(self, controller):
        self.controller = controller
        self.load = 0.0
        self.gateways_cpu = 0.0
        self.nodes = {}
        self.assigned = {}
        self.base = -1

    async def register(self, leader_id: int, node: str) -> None:
        endpoint = LeaderEndpoint(
            leader_id=LeaderId(leader_id), log_epoch=EPOCH, node_id=node, unix_path="", host="h", port=leader_id
        )
        self.nodes[leader_id] = node
        self.assigned[leader_id] = await self.controller.register_leader(endpoint)

    async def run(self) -> None:
        while True:
            await asyncio.sleep(0)
            for leader_id in list(self.assigned):
                await self._turn(LeaderId(leader_id))

    async def _turn(self, leader_id: LeaderId) -> None:
        await self.controller.report_gateway(
            self.nodes[leader_id], 0, self.gateways_cpu, GatewayLoad(demand=self.gateways_cpu)
        )
        known = self.assigned[leader_id]
        parts = tuple(PartitionLoad(a.partition, self.load, 0.0, 0.0) for a in known.partitions if a.topic_name == "t")
        call = self.controller.watch_assignment_changes(leader_id, EPOCH, known.version, LoadReport(partitions=parts))
        polling = asyncio.ensure_future(call)
        for _ in range(10):
            await asyncio.sleep(0)
        if not polling.done():
            polling.cancel()
            await asyncio.gather(polling, return_exceptions=True)
            return
        if polling.result():
            known = self.assigned[leader_id] = await full_list(self.controller, leader_id, EPOCH)
        self.base += 2
        fresh = [Adopted(partition=a.partition, epoch_base=self.base) for a in known.partitions if not a.adopted]
        await self.controller.report_adopted(leader_id, EPOCH, fresh)
        durable = self.controller._parts.metadata.durable
        gone = [
            Released(partition=p, epoch_base=durable.partition(p).epoch_base, handover=1) for p in known.handing_over
        ]
        await self.controller.report_released(leader_id, EPOCH, gone)


@pytest.fixture
async def world(cluster):
    """A cluster that is not started yet, with a fake Ray."""
    cluster.limits = LIMITS
    ray = Ray()
    made = World(cluster, ray)
    yield made
    await made.end()


class World:
    def __init__(self, cluster, ray):
        self.cluster = cluster
        self.ray = ray
        self.tasks = []

    async def start(self, *nodes: Node, **configs: str) -> None:
        self.controller = await self.cluster.start(
            (),
            nodes=list(nodes),
            node_launcher=self.ray,
            autoscaler=self.ray,
            own_node="a",
            broker_configs={**CONFIGS, **configs},
        )
        self.leaders = Leaders(self.controller)
        self.tasks.append(asyncio.ensure_future(self.leaders.run()))

    async def serve(self, leader_id: int, node: str) -> None:
        await self.controller.register_broker(node, "h", leader_id, None)
        await self.leaders.register(leader_id, node)

    async def size(self):
        return (await self.controller.status())["size"]

    async def drained(self):
        return [node["node"] for node in (await self.controller.status())["nodes"] if node["draining"]]

    async def end(self):
        for task in self.tasks:
            task.cancel()
        await asyncio.gather(*self.tasks, return_exceptions=True)


async def grown(world) -> None:
    """Start with one node and raise the load until the cluster has two."""
    await world.start(A)
    await world.controller.create_topics([NewTopic(name="t", partitions=1)], timeout_ms=0)
    await world.serve(1, "a")
    await world.ray.asked(1)
    world.leaders.load = 900.0
    await world.ray.asked(2)
    assert (await world.size())["wanted"] == 2
    await world.controller.see_nodes([A, B])
    await world.serve(2, "b")


async def shrunk(world) -> None:
    """Grow to two nodes, then lower the load until the second is drained and released."""
    await grown(world)
    world.leaders.load = 100.0
    await world.ray.asked(1)
    assert world.ray.cleared == ["b"]
    assert await world.drained() == ["b"]


async def test_nodes_are_requested_under_load_then_drained_and_released_when_it_drops(world):
    await shrunk(world)
    size = await world.size()
    assert (size["verdict"], size["serving"], size["given_back"]) == ("enough", 1, ["b"])
    assert world.ray.requests[-1] == SizeRequest(total=1)
    await world.controller.see_nodes([A])
    await world.ray.asked(1)
    assert await world.drained() == []


async def test_overloaded_gateways_trigger_a_request_for_nodes(world):
    await world.start(A)
    await world.serve(1, "a")
    await world.ray.asked(1)
    world.leaders.gateways_cpu = 0.9
    await world.ray.asked(2)
    assert (await world.size())["demand"]["kind"] == "gateways"


@pytest.mark.long
async def test_a_released_node_that_ray_has_not_removed_serves_again_when_load_returns(world):
    await shrunk(world)
    world.leaders.load = 900.0
    await world.ray.asked(2)
    assert await world.drained() == []


@pytest.mark.long
async def test_a_released_node_stays_released_across_a_restart_and_can_be_reclaimed(world):
    await shrunk(world)
    asked = len(world.ray.requests)
    await world.controller.close()
    await world.start(A, B)
    assert await world.drained() == ["b"]
    await asyncio.sleep(0)
    assert len(world.ray.requests) == asked, "nothing is asked for before it is known what is needed"
    world.leaders.load = 900.0
    await world.leaders.register(1, "a")
    await world.ray.asked(2)
    assert await world.drained() == []


@pytest.mark.long
async def test_scaling_does_not_cancel_an_operators_drain(world):
    await shrunk(world)
    await world.controller.drain_node("b")
    world.leaders.load = 900.0
    await world.ray.asked(3)
    assert await world.drained() == ["b"]


async def test_requests_are_retried_while_ray_is_unavailable(world):
    world.ray.refusals = 5
    await grown(world)


@pytest.mark.long
async def test_scaling_can_be_disabled_at_run_time_by_changing_its_bounds(world):
    await shrunk(world)
    change = ConfigChange(key="raylog.scaling.nodes.max", op=0, value="0")
    await world.controller.alter_configs([ConfigAlteration(resource_type=4, name="", changes=(change,))])
    await world.ray.asked(0)
    assert await world.drained() == []
    assert await world.size() is None


async def test_a_cluster_without_autoscaling_requests_no_nodes(world):
    await world.start(A, **{"raylog.scaling.nodes.max": "1"})
    await world.serve(1, "a")
    for _ in range(100):
        await asyncio.sleep(0)
    assert await world.size() is None
    assert world.ray.requests == []


@pytest.mark.parametrize("chooses_zones", [True, False])
async def test_a_new_node_has_a_zone_only_if_the_autoscaler_honours_it(world, chooses_zones):
    world.ray.chooses_zones = chooses_zones
    await world.start(replace(A, zone="east"), replace(B, zone="west"))
    await world.serve(1, "a")
    await world.serve(2, "b")
    world.leaders.gateways_cpu = 0.9
    while not (world.ray.requests and world.ray.requests[-1].new_nodes):
        world.ray.news.clear()
        await world.ray.news.wait()
    assert {node.zone is not None for node in world.ray.requests[-1].new_nodes} == {chooses_zones}
