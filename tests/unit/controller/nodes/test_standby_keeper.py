"""Where the head's controller keeps the standby controller and the reserves, and how it retires guests."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from random import Random

import pytest
from prometheus_client import CollectorRegistry

from raylog.controller.context import Context
from raylog.controller.controller import Controller
from raylog.controller.metrics import ControllerMetrics
from raylog.controller.nodes.drains import start_scale_down
from raylog.controller.placement.node import Node
from raylog.controller.placement.rules import ClusterRules
from raylog.controller.ports import Ports
from raylog.model.admin import ConfigAlteration, ConfigChange, NewTopic
from raylog.model.errors import FencedError, RetryError
from raylog.model.limits import Limits
from raylog.storage.stores.memory_store import MemoryStore
from tests.harness.clocks import LoopClock, in_virtual_time

SETTLED_S = 5.0
BROKER = 4
SETTING = "raylog.controller.standby.enable"
FEW_ZONES = "the nodes are in fewer than three zones"


def node(name, **changes):
    """A node's zone is the first letter of its name, and the head is a."""
    usual = Node(name=name, start_id=f"start-{name}", zone=name[0], mounts={"object": ""}, is_head=name == "a")
    return replace(usual, **changes)


def nodes(names):
    return [node(name) for name in names.split()]


class Ray:
    """Implements the controller's launchers and its probe of nodes. Leaders never finish starting, unless ``is_up``."""

    def __init__(self):
        self.posts = ()
        self.serving = {}
        """The standby of each reserve."""
        self.silent = set()
        """Nodes, by name."""
        self.hung = set()
        self.guests = {}
        self.is_up = False
        self.has_gcs = True
        self.restarted, self.replaced, self.dismissed = [], [], []

    @property
    def running(self):
        """The standby comes first."""
        return " ".join(map(str, self.posts))

    async def find_standby(self, candidates):
        return next((post for post in candidates if post in self.posts), None)

    async def keep_posts(self, briefing):
        if not self.has_gcs:
            raise RetryError("Ray is not responding.")
        self.posts = () if briefing is None else briefing.posts

    async def brief(self, briefing):
        self._call(briefing.standby)
        return True

    async def enlist(self, reserve, standby):
        self._call(reserve)
        self.serving[str(reserve)] = str(standby)
        return dict(self.guests.get(str(reserve), {}))

    def _call(self, post):
        if post not in self.posts or post.node in self.silent or str(post) in self.hung:
            raise RetryError("The actor is not responding.")

    async def dismiss(self, reserve, leader_id):
        self.dismissed.append(leader_id)
        del self.guests[str(reserve)][leader_id]

    async def is_post_starting(self, post):
        return False

    async def restart_post(self, post):
        self.restarted.append(str(post))
        self.hung.discard(str(post))

    async def answers(self, node):
        return node not in self.silent

    async def ensure_leader(self, leader_id, site):
        pass

    async def replace_leader(self, leader_id, site):
        self.replaced.append(leader_id)

    async def is_starting(self, leader_id, away):
        return not self.is_up


@asynccontextmanager
async def serving(ray, present, *, store=None, has_launcher=True, silence_s=10.0, settle_s=SETTLED_S, is_fenced=False):
    limits = Limits(controller=replace(Limits().controller, leader_silence_s_max=silence_s))
    context = Context(
        rules=ClusterRules.checked(
            limits.controller,
            wal_classes=("object",),
            default_wal="object",
            leaders_per_class=1,
            broker_configs={"offsets.topic.num.partitions": "3", "auto.leader.rebalance.enable": "false"},
        ),
        ports=Ports(launcher=ray, node_probe=ray, standby_launcher=ray if has_launcher else None),
        store=store or MemoryStore(LoopClock()),
        clock=LoopClock(),
        rng=Random(1),
        limits=limits,
        metrics=ControllerMetrics(CollectorRegistry()),
        own_node="a",
    )
    controller = Controller(context, deployment_id="one", nodes=present)
    await controller.start()
    try:
        await asyncio.sleep(settle_s)
        yield controller
        assert controller.closed.done() is is_fenced
    finally:
        await controller.close()


async def settle(change=None):
    if change is not None:
        await change
    await asyncio.sleep(SETTLED_S)


async def state(controller):
    status = await controller.status()
    return status["standby_controller_missing"] or status["standby_controller"]["state"]


@in_virtual_time
async def test_the_standby_runs_outside_the_heads_zone_and_two_leaders_share_a_reserve():
    ray = Ray()
    async with serving(ray, [*nodes("a a2"), node("b", leaders=3), node("c", leaders=2)]) as controller:
        assert ray.running == "b a2/0 b/0 b/1 c/0"
        assert ray.serving == dict.fromkeys(("a2/0", "b/0", "b/1", "c/0"), "b")
        assert await state(controller) == "ready"


@pytest.mark.parametrize(
    "present",
    [nodes("a"), nodes("a a2 b b2"), [node(name, zone=None) for name in "abc"]],
    ids=["one node", "two zones", "no zones"],
)
@in_virtual_time
async def test_fewer_than_three_zones_get_no_process(present):
    ray = Ray()
    async with serving(ray, present) as controller:
        assert (ray.running, await state(controller)) == ("", FEW_ZONES)


@in_virtual_time
async def test_a_single_machine_says_why_it_has_no_standby():
    async with serving(Ray(), nodes("a"), has_launcher=False) as controller:
        assert await state(controller) == "the cluster has one node"


@in_virtual_time
async def test_late_nodes_get_reserves_without_moving_the_standby():
    ray = Ray()
    async with serving(ray, nodes("a c")) as controller:
        await settle(controller.see_nodes(nodes("a c d")))
        assert (ray.running, await state(controller)) == ("c c/0 d/0", "ready")
        await settle(controller.see_nodes(nodes("a b c d")))
        assert (ray.running, ray.serving["b/0"]) == ("c b/0 c/0 d/0", "c")


@in_virtual_time
async def test_a_node_that_restarts_gets_new_processes():
    ray = Ray()
    async with serving(ray, nodes("a b c")) as controller:
        await settle(controller.see_nodes([node("a"), node("b", start_id="again"), node("c")]))
        assert [post.start_id for post in ray.posts] == ["again", "again", "start-c"]


async def drained_by_operator(controller, present):
    await controller.drain_node("b")


async def drained_by_ray(controller, present):
    await controller.see_nodes([replace(one, is_draining=one.name == "b") for one in present])


async def scaled_in(controller, present):
    parts = controller._parts
    parts.metadata.submit(start_scale_down(parts.metadata.planned, present, "b"))
    parts.nodes.drains_changed()


@pytest.mark.parametrize("drain", [drained_by_operator, drained_by_ray, scaled_in])
@in_virtual_time
async def test_a_draining_node_loses_its_processes_so_that_ray_can_remove_it(drain):
    ray, present = Ray(), nodes("a b b2 c")
    async with serving(ray, present) as controller:
        await settle(drain(controller, present))
        assert (ray.running, await state(controller)) == ("b2 b2/0 c/0", "ready")
        assert ray.serving["b2/0"] == ray.serving["c/0"] == "b2"


@in_virtual_time
async def test_a_head_without_leaders_counts_as_a_zone():
    ray = Ray()
    async with serving(ray, [node("a", leaders=0), *nodes("b c")]):
        assert ray.running == "b b/0 c/0"


@in_virtual_time
async def test_draining_the_third_zone_ends_the_standby_until_it_is_cancelled():
    ray = Ray()
    async with serving(ray, nodes("a b c")) as controller:
        await settle(controller.drain_node("c"))
        assert (ray.running, await state(controller)) == ("", FEW_ZONES)
        await settle(controller.drain_node("c", drain=False))
        assert (ray.running, await state(controller)) == ("b b/0 c/0", "ready")


@in_virtual_time
async def test_the_setting_stops_and_starts_all_processes():
    ray = Ray()
    async with serving(ray, nodes("a b c")) as controller:
        for value, *expected in (("false", "", f"{SETTING} is false"), ("true", "b b/0 c/0", "ready")):
            change = ConfigChange(key=SETTING, op=0, value=value)
            await settle(controller.alter_configs([ConfigAlteration(resource_type=BROKER, name="", changes=(change,))]))
            assert [ray.running, await state(controller)] == expected


@in_virtual_time
async def test_a_new_controller_keeps_the_standby_unless_the_head_has_moved_into_its_zone():
    ray = Ray()
    async with serving(ray, nodes("a c b")):
        assert ray.running == "c c/0 b/0"
    async with serving(ray, nodes("a b c")):
        assert ray.running == "c b/0 c/0"
    async with serving(ray, [node("a", zone="c"), *nodes("a2 b c")]):
        assert ray.running == "a2 a2/0 b/0 c/0"


@in_virtual_time
async def test_the_standby_leaves_an_unreachable_node_if_it_can_be_ready_elsewhere():
    ray = Ray()
    async with serving(ray, nodes("a b b2 c")) as controller:
        ray.silent = {"b"}
        await settle()
        assert (ray.running, await state(controller)) == ("b2 b/0 b2/0 c/0", "ready")


@in_virtual_time
async def test_the_standby_keeps_its_witnesses_while_a_cut_spreads():
    ray = Ray()
    async with serving(ray, nodes("a b c")) as controller:
        for lost in "bc":
            ray.silent.add(lost)
            await asyncio.sleep(20.0)
            assert (ray.running, await state(controller)) == ("b b/0 c/0", "starting")
            assert ray.serving == {"b/0": "b", "c/0": "b"} and not ray.restarted
        ray.silent.clear()
        await asyncio.sleep(20.0)
        assert (await state(controller), ray.restarted) == ("ready", [])


@in_virtual_time
async def test_a_controller_that_is_cut_off_notices_a_takeover_within_a_second():
    ray, store = Ray(), MemoryStore(LoopClock())
    async with serving(ray, nodes("a b c"), store=store, is_fenced=True) as controller:
        ray.silent = {"b", "c"}
        await asyncio.sleep(2.0)
        async with serving(Ray(), nodes("a b c"), store=store, settle_s=1.0):
            assert isinstance(controller.closed.exception(), FencedError)


@in_virtual_time
async def test_the_processes_start_once_ray_responds():
    ray = Ray()
    ray.has_gcs = False
    async with serving(ray, nodes("a b c")) as controller:
        assert (ray.running, await state(controller)) == ("", "starting")
        ray.has_gcs = True
        await settle()
        assert (ray.running, await state(controller)) == ("b b/0 c/0", "ready")


@pytest.mark.parametrize("hung", ["b", "c/0"])
@in_virtual_time
async def test_a_hung_process_is_restarted(hung):
    ray = Ray()
    async with serving(ray, nodes("a b c")):
        ray.hung = {hung}
        await asyncio.sleep(20.0)
        assert ray.restarted == [hung]


@in_virtual_time
async def test_a_guest_is_replaced_ever_more_slowly_but_not_while_its_successor_starts():
    ray = Ray()
    ray.guests = {"b/0": {1: False}}
    async with serving(ray, nodes("a b c"), silence_s=1000.0) as controller:
        await controller.create_topics([NewTopic(name="t", partitions=3)], timeout_ms=0)
        await asyncio.sleep(15.0)
        assert (await controller.status())["standby_controller"]["guests"] == [1] and not ray.replaced
        ray.is_up = True
        await asyncio.sleep(18.0)
        assert ray.replaced == [1]
        await asyncio.sleep(35.0)
        assert ray.replaced == [1, 1]
        ray.guests = {}
        await settle()
        assert (await controller.status())["standby_controller"]["guests"] == [] and not ray.dismissed


@in_virtual_time
async def test_a_guest_without_partitions_is_dismissed():
    ray = Ray()
    ray.guests, ray.is_up = {"b/0": {99: False}}, True
    async with serving(ray, nodes("a b c"), silence_s=1000.0):
        assert not ray.dismissed
        await asyncio.sleep(10.0)
        assert (ray.dismissed, ray.replaced) == ([99], [])
