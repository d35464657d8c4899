"""Draining a node: its partitions move to leaders on other nodes, clients are redirected, and the node is cleared."""

import asyncio
from dataclasses import dataclass, field, replace

import pytest

from raylog.controller.admin.moves import move_partitions
from raylog.controller.admin.topics import delete_topic
from raylog.controller.nodes.drains import (
    cancel_scale_down,
    emptied,
    left_on,
    order_drain,
    start_scale_down,
)
from raylog.controller.placement.node import Node
from raylog.controller.placement.node_leaders import register_broker
from raylog.model.admin import Move, NewTopic, TopicSelector
from raylog.model.errors import InvalidError, RetryError
from raylog.model.limits import Limits
from raylog.model.limits.controller import ControllerLimits
from tests.unit.controller.conftest import endpoint
from tests.unit.controller.nodes.world import A_LEAVES, A, B, C, World


def test_all_partitions_of_a_draining_node_move_to_the_least_loaded_leaders():
    world = World(A, B, C)
    world.create(9)
    world.adopt()
    world.drain(A_LEAVES, B, C)
    assert emptied(world.state, world.nodes) == []
    assert world.evacuation() == (), "once is enough"
    world.release()
    assert world.led() == {"b": 5, "c": 4} or world.led() == {"b": 4, "c": 5}
    assert emptied(world.state, world.nodes) == [A_LEAVES]


def test_partitions_that_are_not_yet_adopted_move_later():
    world = World(A, B)
    world.create(4)
    world.drain(A_LEAVES, B)
    world.release()
    assert world.led() == {"a": 2, "b": 2}
    world.adopt()
    world.drain(A_LEAVES, B)
    world.release()
    assert world.led() == {"b": 4}


def test_a_move_is_redirected_when_its_target_node_also_drains():
    world = World(A, B, C)
    world.create(3)
    world.adopt()
    world.drain(A_LEAVES, B, C)  # a's partition will move to b or c
    [partition] = world.state.led_by(1)
    target = world.state.partition(partition).moving_to
    leaving = B if world.state.leaders[target].node == "b" else C
    others = [node if node is not leaving else replace(node, is_draining=True) for node in (B, C)]
    world.drain(A_LEAVES, *others)
    assert world.state.leaders[world.state.partition(partition).moving_to].node not in ("a", leaving.name)


def test_a_move_is_cancelled_when_the_target_node_drains_instead_of_the_source():
    world = World(A, B)
    world.create(2)
    world.adopt()
    world.drain(A_LEAVES, B)
    [partition] = world.state.led_by(1)
    assert world.state.partition(partition).moving_to == 2
    world.drain(A, replace(B, is_draining=True))
    assert world.state.partition(partition).moving_to is None
    world.release()
    assert world.led() == {"a": 2}


def test_evacuation_prefers_running_leaders_to_less_loaded_ones_that_are_starting():
    world = World(A, B, C)
    world.create(9)
    world.adopt()
    world.starting = {3}  # c's leader, which might not start until the draining node is gone
    world.drain(A_LEAVES, B, C)
    world.release()
    assert world.led() == {"b": 6, "c": 3}


def test_a_move_to_a_starting_leader_is_redirected_to_one_that_starts_first():
    world = World(A, B, C)
    world.create(6)
    world.adopt()
    world.starting = {2, 3}
    world.drain(A_LEAVES, B, C)
    world.starting = {3}
    world.apply(world.evacuation())
    assert world.evacuation() == (), "once is enough"
    world.release()
    assert world.led() == {"b": 4, "c": 2}


def test_a_move_keeps_waiting_for_the_only_available_leader_to_start():
    world = World(A, B)
    world.create(2)
    world.adopt()
    world.drain(A_LEAVES, B)
    world.starting = {2}
    assert world.evacuation() == ()
    world.release()
    assert world.led() == {"b": 2}


def test_a_dedicated_leaders_partition_gets_another_dedicated_leader():
    world = World(A, B)
    world.create(2, **{"raylog.leader": "dedicated"})
    world.adopt()
    world.drain(A_LEAVES, B)
    world.release()
    assert world.led() == {"b": 2}
    assert all(leader.dedicated for leader in world.state.leaders.values())


def test_a_partition_that_no_other_node_can_lead_stays():
    world = World(A, Node(name="b", mounts={"object": ""}))
    world.create(1)
    world.adopt()
    world.drain(A_LEAVES, world.nodes[1])
    world.release()
    assert world.led() == {"a": 1}
    assert emptied(world.state, world.nodes) == []

    left = left_on(world.state, world.nodes, "a")
    assert (left.partitions, left.staying) == (1, {"file": 1})


def test_an_operators_drain_lasts_until_the_node_restarts():
    world = World(A, B)
    world.order("a")
    assert world.nodes == (A_LEAVES, B)
    world.drain(A, B)
    assert world.state.draining == {"a": "start-a"}
    again = replace(A, start_id="start-again")
    world.drain(again, B)
    assert world.nodes == (again, B)
    assert world.state.draining == {}


def test_an_operators_drain_can_be_cancelled_but_rays_cannot():
    world = World(A, B, C)
    world.order("a")
    world.order("a", drain=False)
    assert (world.nodes, world.state.draining) == ((A, B, C), {})
    world.drain(A_LEAVES, B, C)
    with pytest.raises(InvalidError, match="Ray is removing node 'a'"):
        order_drain(world.state, world.nodes, "a", drain=False)


def test_clients_are_sent_to_other_nodes_as_soon_as_a_drain_begins():
    world = World(A, B, C)
    world.order("b")
    assert world.shown() == ["a", "c"]
    world.order("b", drain=False)
    assert world.shown() == ["a", "b", "c"]
    world.drain(*(replace(node, is_draining=True) for node in (A, B, C)))
    assert world.shown() == ["a", "b", "c"], "somebody must be"


def test_a_node_is_cleared_only_when_clients_have_another_broker():
    world = World(A)
    world.drain(A_LEAVES, B)
    assert emptied(world.state, world.nodes) == []
    world.apply(register_broker(world.state, node_id="b", host="h", port=9, rack=None)[1])
    assert emptied(world.state, world.nodes) == [A_LEAVES]


def test_the_last_node_is_not_drained():
    world = World(A, B)
    world.order("a")
    with pytest.raises(InvalidError, match="last one that is not drained"):
        order_drain(world.state, (A, B), "b", drain=True)
    world.drain(A)
    assert (world.nodes, world.state.draining) == ((A,), {}), "the other has gone, so this one has its share again"


def test_scale_down_empties_a_node_and_can_be_cancelled():
    world = World(A, B)
    world.create(4)
    world.adopt()
    world.apply(start_scale_down(world.state, world.nodes, "b"))
    world.drain(A, B)
    world.release()
    assert world.led() == {"a": 4}
    assert start_scale_down(world.state, world.nodes, "b") == (), "once is enough"
    world.apply(cancel_scale_down(world.state, "b"))
    world.drain(A, B)
    assert (world.state.draining, world.state.given_back) == ({}, set())
    assert cancel_scale_down(world.state, "b") == ()


def test_an_operators_order_overrides_a_scale_down():
    world = World(A, B)
    world.apply(start_scale_down(world.state, world.nodes, "b"))
    world.order("b")
    assert cancel_scale_down(world.state, "b") == ()
    world.order("b", drain=False)
    assert world.state.draining == {}
    world.apply(start_scale_down(world.state, world.nodes, "b"))
    world.order("b", drain=False)
    assert world.state.draining == {}


def test_a_node_restart_ends_its_scale_down():
    world = World(A, B)
    world.apply(start_scale_down(world.state, world.nodes, "b"))
    world.drain(A, replace(B, start_id="again"))
    assert (world.state.draining, world.state.given_back) == ({}, set())
    assert start_scale_down(world.state, world.nodes, "c") == (), "it is not there"


def test_no_partitions_are_placed_on_a_draining_node():
    world = World(A, B)
    world.create(2)
    world.create(2, **{"raylog.leader": "dedicated"})
    world.adopt()
    world.order("b")
    world.release()
    world.adopt()
    world.create(2)
    world.create(2, **{"raylog.leader": "dedicated"})
    assert world.led() == {"a": 8}
    records, [result] = move_partitions(world.state, [Move(topic="t1", partition=0, to_leader=2)])
    assert records == ()
    assert "on node 'b', which is drained" in result.error_message


def test_a_free_dedicated_leader_on_another_node_is_reused():
    world = World(A, B)
    world.create(4, **{"raylog.leader": "dedicated"})
    world.adopt()
    count = len(world.state.leaders)
    world.apply(delete_topic(world.state, world.rules, TopicSelector(name="t1")).records)
    world.create(1, **{"raylog.leader": "dedicated"})
    world.adopt()
    [node] = world.led()
    world.order(node)
    world.release()
    assert node not in world.led()
    assert len(world.state.leaders) == count


@dataclass
class NodeLauncher:
    """Records the calls that it receives."""

    calls: list[tuple[object, ...]] = field(default_factory=list)
    refusals: int = 0
    news: asyncio.Event = field(default_factory=asyncio.Event)

    async def ensure_gateways(self, node: str) -> None:
        self._note("open", node)

    async def clear(self, node: str, leaders) -> None:
        self._note("clear", node, *leaders)

    def _note(self, *call: object) -> None:
        if self.refusals:
            self.refusals -= 1
            raise RetryError("Not now.")
        self.calls.append(call)
        self.news.set()

    async def called(self, call: tuple[object, ...]) -> None:
        while call not in self.calls:
            self.news.clear()
            await self.news.wait()


async def test_the_controller_opens_nodes_and_clears_those_that_are_drained(cluster):
    nodes = NodeLauncher(refusals=2)
    controller = await cluster.start((), nodes=[A, B], node_launcher=nodes, leaders_per_class=1)
    await nodes.called(("open", "a"))
    await nodes.called(("open", "b"))
    a = await controller.register_broker("a", "h", 1, None)
    await controller.register_broker("b", "h", 2, None)
    with pytest.raises(InvalidError, match=r"no node 'c': .* \(a, b\)"):
        await controller.drain_node("c")
    await controller.drain_node("b")
    assert (await controller.watch_routes(0)).brokers == (a,)
    drain = (await controller.status())["nodes"][1]["drain"]
    assert drain == {"partitions": 2, "staying": {}, "is_over": False}
    # b's leader has not adopted its partitions yet. The node is cleared only after it adopts and releases them.
    assert ("clear", "b", 2) not in nodes.calls
    await controller.see_nodes([A])
    assert (await controller.status())["nodes"][0]["drain"] is None
    nodes.calls.clear()
    await controller.see_nodes([A, replace(B, start_id="again")])
    await nodes.called(("open", "b"))
    state = await controller.status()
    assert [node["drain"] for node in state["nodes"]] == [None, None]


async def test_a_node_without_partitions_is_cleared_immediately_and_reopened_when_the_drain_is_cancelled(cluster):
    nodes = NodeLauncher()
    empty = replace(C, mounts={})
    controller = await cluster.start((), nodes=[A, empty], node_launcher=nodes, leaders_per_class=1)
    await nodes.called(("open", "c"))
    a = await controller.register_broker("a", "h", 1, None)
    await controller.register_broker("c", "h", 3, None)
    await controller.drain_node("c")
    await nodes.called(("clear", "c"))
    await controller.register_broker("c", "h", 3, None)  # from its gateway, which is not closed yet
    assert (await controller.watch_routes(0)).brokers == (a,)
    assert (await controller.status())["nodes"][1]["drain"]["is_over"]
    nodes.calls.clear()
    await controller.drain_node("c", drain=False)
    await nodes.called(("open", "c"))


async def test_a_node_is_cleared_again_after_its_leader_has_restarted_to_release_a_deleted_topic(cluster):
    nodes, here = NodeLauncher(), replace(A, name="node-a")
    cluster.limits = Limits(controller=ControllerLimits(launch_retry_s=0.01))
    controller = await cluster.start((1,), nodes=[here], node_launcher=nodes, leaders_per_class=1)
    await controller.register_broker("node-a", "h", 1, None)
    await controller.see_nodes([here, B])
    await controller.create_topics([NewTopic(name="gone", partitions=1)], timeout_ms=0)
    await cluster.launcher.wait_for(2)
    await controller.delete_topics([TopicSelector(name="gone")], timeout_ms=0)
    await controller.drain_node("b")
    await nodes.called(("clear", "b", 2))
    assert [leader_id for leader_id, _ in await cluster.launcher.wait_for(3)] == [1, 2, 2]
    nodes.calls.clear()
    assignments = await controller.register_leader(replace(endpoint(2), node_id="b"))
    poll = asyncio.create_task(controller.watch_assignment_changes(2, 1, assignments.version))  # confirms the release
    await nodes.called(("clear", "b", 2))
    poll.cancel()


class HangingLauncher(NodeLauncher):
    """A launcher whose calls to start gateways hang, as when Ray does not respond."""

    async def ensure_gateways(self, node: str) -> None:
        await asyncio.get_running_loop().create_future()


async def test_evacuation_starts_even_while_the_node_launcher_hangs(cluster):
    here = replace(A, name="node-a")  # the node that the leaders in these tests register on
    controller = await cluster.start((1,), nodes=[here, B], node_launcher=HangingLauncher(), leaders_per_class=1)
    await controller.drain_node("node-a")
    while (await controller.status())["moving_partitions"] < 2:  # noqa: ASYNC110  (no event to wait for)
        await asyncio.sleep(0)
