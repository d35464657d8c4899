"""The controller's handling of nodes that stop responding, when the launcher does not notice the failure."""

import asyncio
from collections import Counter
from dataclasses import replace

import pytest

from raylog.controller.metadata.records import LeaderAdded
from raylog.controller.metadata.state import MetadataState
from raylog.controller.nodes.node_watch import FailureDetector
from raylog.controller.placement.node import Node
from raylog.controller.placement.node_leaders import home
from raylog.model.admin import NewTopic
from raylog.model.errors import RetryError

NODES = [Node(name=name, start_id=f"start-{name}", mounts={"file": "", "object": ""}) for name in "abc"]


class Probe:
    """A fake node probe. Each round probes every node except the controller's own."""

    def __init__(self):
        self.silent = set()
        self.without_bucket = set()
        self.asked = []
        self.next = asyncio.Event()
        self.cut_off_after = ""

    async def answers(self, node):
        self.asked.append(node)
        self.next.set()
        answered = node not in self.silent
        if node == self.cut_off_after:
            self.silent = {"b", "c"}
        return answered

    async def reaches_bucket(self, node):
        return node not in self.without_bucket

    async def wait_for_probes(self, count):
        """Wait until ``count`` more probe rounds have finished."""
        for _ in range(2 * (count + 1)):
            self.next = asyncio.Event()
            await self.next.wait()


async def _with_a_leader_on_each_node(cluster, leader_endpoint, probe):
    """Start a cluster with a leader on each node. Return the controller and the leader ids by node."""
    controller = await cluster.start((), nodes=NODES, node_probe=probe, own_node="a")
    await controller.create_topics([NewTopic(name="t", partitions=6)], timeout_ms=0)
    leaders = {}
    for leader_id, _ in await cluster.launcher.wait_for(3):
        home = cluster.launcher.sites[leader_id].node
        await controller.register_leader(replace(leader_endpoint(leader_id), node_id=home))
        leaders[home] = leader_id
    for name in "abc":
        await controller.register_broker(name, name, 9092, None)
    return controller, leaders


async def _brokers(controller):
    return "".join(sorted(broker.node_id for broker in (await controller.watch_routes(0)).brokers))


async def test_leaders_of_an_unresponsive_node_get_one_successor_each(cluster, leader_endpoint):
    probe = Probe()
    _, leaders = await _with_a_leader_on_each_node(cluster, leader_endpoint, probe)
    await probe.wait_for_probes(3)
    assert cluster.launcher.replaced == []
    probe.silent = {"b"}
    await probe.wait_for_probes(10)
    assert [leader_id for leader_id, _ in cluster.launcher.replaced] == [leaders["b"]]
    assert set(probe.asked) == {"b", "c"}


async def test_a_leader_has_left_its_former_node_before_its_registration_is_durable(cluster, leader_endpoint):
    controller, leaders = await _with_a_leader_on_each_node(cluster, leader_endpoint, Probe())
    parts = controller._serving()
    registering = asyncio.ensure_future(
        controller.register_leader(replace(leader_endpoint(leaders["b"], 2), node_id="c"))
    )
    await asyncio.sleep(0)
    assert parts.metadata.durable.leaders[leaders["b"]].endpoint.node_id == "b"
    assert parts.leader_keeper.watch._node_of(leaders["b"]) == "c"
    await registering


async def test_a_node_that_returns_while_its_leader_starts_elsewhere_gets_another_one(cluster, leader_endpoint):
    controller, leaders = await _with_a_leader_on_each_node(cluster, leader_endpoint, Probe())
    await controller.see_nodes([NODES[0], NODES[2]])
    await controller.see_nodes([NODES[0], replace(NODES[1], start_id="again"), NODES[2]])
    await controller.register_leader(replace(leader_endpoint(leaders["b"], 2), node_id="a"))
    homes = Counter(leader.node for leader in controller._serving().metadata.planned.leaders.values())
    assert homes == {"a": 2, "b": 1, "c": 1}


async def test_no_leader_is_replaced_when_the_controller_is_cut_off_in_the_middle_of_a_round(cluster, leader_endpoint):
    probe = Probe()
    await _with_a_leader_on_each_node(cluster, leader_endpoint, probe)
    await probe.wait_for_probes(3)
    probe.cut_off_after = "b"  # b responds one last time, but c is already unreachable in that round
    await probe.wait_for_probes(10)
    assert probe.silent == {"b", "c"}
    assert cluster.launcher.replaced == []


async def test_clients_are_not_sent_to_a_node_while_it_is_unresponsive(cluster, leader_endpoint):
    probe = Probe()
    controller, _ = await _with_a_leader_on_each_node(cluster, leader_endpoint, probe)
    assert await _brokers(controller) == "abc"
    probe.silent = {"b"}
    await probe.wait_for_probes(3)
    assert await _brokers(controller) == "ac"
    with pytest.raises(RetryError):
        await controller.register_broker("b", "b", 9092, None)
    probe.silent = set()
    await probe.wait_for_probes(3)
    await controller.register_broker("b", "b", 9092, None)  # as its gateways do when the routes omit them
    assert await _brokers(controller) == "abc"


@pytest.mark.long
async def test_a_node_that_cannot_reach_the_bucket_counts_as_unresponsive(cluster, leader_endpoint):
    probe = Probe()
    controller, leaders = await _with_a_leader_on_each_node(cluster, leader_endpoint, probe)
    probe.without_bucket = {"b"}
    await controller.report_silent_bucket("c")  # c can reach the bucket: one request was slow
    await controller.report_silent_bucket("b")
    await probe.wait_for_probes(10)
    assert [leader_id for leader_id, _ in cluster.launcher.replaced] == [leaders["b"]]
    assert await _brokers(controller) == "ac"
    probe.without_bucket = set()
    await probe.wait_for_probes(10)
    await controller.register_broker("b", "b", 9092, None)
    assert await _brokers(controller) == "abc"


async def test_no_leader_is_replaced_when_the_controller_cannot_reach_the_bucket_either(
    cluster, leader_endpoint, monkeypatch
):
    probe = Probe()
    controller, _ = await _with_a_leader_on_each_node(cluster, leader_endpoint, probe)

    async def says_nothing(_):
        return False

    monkeypatch.setattr("raylog.controller.nodes.node_watch.is_responsive", says_nothing)
    probe.without_bucket = {"b"}
    await controller.report_silent_bucket("b")
    await probe.wait_for_probes(10)
    assert cluster.launcher.replaced == []


async def test_a_node_keeps_draining_after_it_was_briefly_unavailable(cluster, leader_endpoint):
    probe = Probe()
    controller, _ = await _with_a_leader_on_each_node(cluster, leader_endpoint, probe)
    await controller.drain_node("b")
    probe.silent = {"b"}
    await probe.wait_for_probes(3)
    probe.silent = set()
    await probe.wait_for_probes(3)
    [node] = [node for node in (await controller.status())["nodes"] if node["node"] == "b"]
    assert node["draining"]


@pytest.mark.parametrize(
    ("looks", "away"),
    [
        (["b+", "b-", "b-", "b+", "b-"], ["", "b", "b", "", "b"]),
        (["b+", "b-", "", "B+", "B-"], ["", "b", "", "", "B"]),
        (["b+ c+", "b- c+", "b- c-"], ["", "b", "b c"]),
        (["b+ c+", "b- c-", "b- c-", "b+ c-", "b+ c-"], ["", "", "", "", "c"]),
        (["b+ c+ d+ e+", "b- c- d+ e+"], ["", "b c"]),
        (["b+ c+ d+ e+", "b- c- d- e+", "b- c- d- e+"], ["", "", ""]),
        (["b+ c- d- e-", "b- c- d- e-"], ["", "b"]),
    ],
    ids=[
        "a node falls silent, comes back, and falls silent again",
        "a node starts anew, and is lost again",
        "one of two, and later the other one",
        "both of two: the controller is cut off, until one answers and the other one still does not",
        "half of them at once",
        "most of them: the controller is cut off",
        "the others have never answered, so they say nothing",
    ],
)
def test_an_unresponsive_node_is_unavailable_unless_the_controller_is_cut_off(looks, away):
    judge = FailureDetector()
    found = [judge.away({word[0]: word[1] == "+" for word in look.split()}, now_s=1.0) for look in looks]
    assert found == [frozenset(names.split()) for names in away]


@pytest.mark.parametrize(
    ("responding", "silent", "is_cut_off"),
    [
        pytest.param("c1", "b1 b2 b3", False, id="the largest of three zones"),
        pytest.param("a1 a2 a3", "b1 c1", True, id="all other zones, although they are small"),
        pytest.param("b1", "c1 d1 e1", True, id="three of five zones"),
        pytest.param("c1", "b1 b2 b3 c2 c3", True, id="most nodes of every other zone"),
        pytest.param("a1", "b1 b2", True, id="the second of two zones"),
    ],
)
def test_zones_show_whether_the_controller_is_cut_off(responding, silent, is_cut_off):
    """A node's zone is the first letter of its name, and the controller is in zone a."""
    answers = dict.fromkeys(responding.split(), True) | dict.fromkeys(silent.split(), False)
    detector, silent = FailureDetector(), set(silent.split())
    places = {"zones": {node: node[0] for node in answers}, "own_zone": "a"}
    detector.away(dict.fromkeys(answers, True), 1.0, **places)
    assert detector.away(answers, 2.0, **places) == (set() if is_cut_off else silent)
    assert detector.away(answers, 3.0, **places, lost=set(sorted(silent)[1:])) == (set() if is_cut_off else silent)
    assert detector.away(answers, 4.0, **places, lost=silent) == silent


def test_a_node_that_has_never_responded_gets_more_time():
    judge = FailureDetector()
    found = [judge.away({"b": False, "c": True}, now_s=now_s) for now_s in (5.0, 15.0, 15.1)]
    assert found == [frozenset(), frozenset(), frozenset("b")]


def _node(name, mount="", *, draining=False, leaders=1):
    return Node(name=name, start_id=name, mounts={"file": mount}, is_draining=draining, leaders=leaders)


@pytest.mark.parametrize(
    ("leader_on", "mount", "nodes", "expected"),
    [
        ("b", "", [_node("a"), _node("b"), _node("c")], "b"),
        ("b", "", [_node("a"), _node("c"), _node("d", draining=True)], "c"),
        ("b", "disk-b", [_node("a", "disk-a")], ""),
        ("b", "shared", [_node("a", "disk-a"), _node("c", "shared", draining=True)], "c"),
        ("b", "", [_node("0", leaders=0), _node("a")], "a"),
        ("b", "", [], "b"),
        ("b", "", [replace(_node("b"), mounts={}), _node("c")], "c"),
    ],
    ids=[
        "at home",
        "where the fewest leaders are",
        "no other node has its WAL",
        "rather on a node that drains than nowhere",
        "not on one that only coordinates",
        "nobody reports nodes",
        "its node has lost the WAL",
    ],
)
def test_a_leader_starts_on_its_home_node_or_on_a_node_with_its_wal(leader_on, mount, nodes, expected):
    state = MetadataState()
    state.apply(LeaderAdded(leader_id=1, wal_class="file", node=leader_on, mount=mount))
    assert home(state.leaders[1], nodes, Counter("aab")) == expected


def test_leaders_of_a_lost_node_are_spread_over_the_others():
    state = MetadataState()
    for leader_id in range(4):
        state.apply(LeaderAdded(leader_id=leader_id, wal_class="file", node="b"))
    counts = Counter("aac")
    assert sorted(home(leader, [_node("a"), _node("c")], counts) for leader in state.leaders.values()) == list("aacc")


@pytest.mark.parametrize(("silent", "may_be_cut_off"), [("bcd", True), ("b", False), ("", False)])
def test_a_cut_is_suspected_before_the_nodes_first_responses(silent, may_be_cut_off):
    """Otherwise, the controller would restart the silent roles, and kill them when the cut heals."""
    detector = FailureDetector()
    assert not detector.away({node: node not in silent for node in "abcd"}, 0.0)
    assert detector.may_be_cut_off == may_be_cut_off
