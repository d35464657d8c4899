"""Where the standby's controller starts the leaders that were lost with the head."""

import asyncio
from collections import Counter
from dataclasses import replace
from types import SimpleNamespace

import pytest

from raylog.controller.metadata.entities import LeaderState
from raylog.controller.nodes.standby_keeper import reserve_posts
from raylog.controller.placement.node import Node
from raylog.controller.ports import LeaderSite
from raylog.controller.standby.guests import GuestLauncher, NodesWithoutRay
from raylog.model.errors import RetryError
from raylog.model.routing import LeaderEndpoint

A, B, C = (Node(name=name, start_id=f"start-{name}", zone=name, mounts={"file": "nfs"}, leaders=4) for name in "abc")
ON_B = LeaderSite(wal_class="file", node="b", mount="nfs")


class Cluster:
    """Implements ``Reserves`` and ``Survey``. Zone a is lost, and every other node has two reserves."""

    def __init__(self):
        self.nodes = [replace(A, is_head=True), B, C]
        self.hosted = {}
        self.silent = set()
        self.is_excused = True
        self.listening = {"a", "b", "c"}
        self.leaders = {id_: LeaderState(leader_id=id_, wal_class="file", mount="nfs") for id_ in range(1, 5)}
        self.launcher = GuestLauncher(self, reserve_posts(self.nodes), self)
        state = SimpleNamespace(leaders=self.leaders)
        self.launcher.context = SimpleNamespace(nodes=[B, C], metadata=SimpleNamespace(durable=state))

    async def host(self, reserve, leader_id, wal_class):
        await self.guests(reserve)
        self.hosted[leader_id] = str(reserve)

    async def guests(self, reserve):
        await asyncio.sleep(0)
        if str(reserve) in self.silent:
            raise RetryError("The reserve is not responding.")
        return {id_: self.is_excused for id_, host in self.hosted.items() if host == str(reserve)}

    async def is_listening(self, endpoint):
        return endpoint.node_id in self.listening

    async def answers(self, node):
        return node in self.listening


@pytest.fixture
def cluster():
    return Cluster()


@pytest.mark.parametrize(
    ("node", "listening", "needs_guest"), [("b", "b", False), ("b", "", True), ("a", "a", True), (None, "abc", True)]
)
async def test_only_a_leader_that_listens_on_a_reachable_node_is_left_alone(cluster, node, listening, needs_guest):
    endpoint = node and LeaderEndpoint(leader_id=1, log_epoch=1, node_id=node, unix_path="", host=node, port=1)
    cluster.leaders[1], cluster.listening = replace(cluster.leaders[1], endpoint=endpoint), set(listening)
    await cluster.launcher.ensure_leader(1, ON_B)
    assert bool(cluster.hosted) is needs_guest


async def test_concurrent_guests_spread_over_the_reserves_of_their_node(cluster):
    await asyncio.gather(*(cluster.launcher.replace_leader(id_, ON_B) for id_ in cluster.leaders))
    assert Counter(cluster.hosted.values()) == {"b/0": 2, "b/1": 2}


@pytest.mark.parametrize("nodes", [[C], [replace(B, mounts={"file": "disk"}), C], [replace(B, start_id="again"), C]])
async def test_a_guest_needs_a_running_reserve_that_reaches_its_wal(cluster, nodes):
    cluster.launcher.context.nodes = nodes
    await cluster.launcher.replace_leader(1, ON_B)
    assert cluster.hosted == {1: "c/0"}


async def test_a_silent_reserve_is_skipped_and_then_avoided(cluster):
    cluster.silent = {"b/0", "b/1"}
    await cluster.launcher.replace_leader(1, ON_B)
    cluster.silent = set()
    await cluster.launcher.replace_leader(2, ON_B)
    assert cluster.hosted == {1: "c/0", 2: "c/1"}


async def test_a_guest_that_keeps_failing_tries_every_reserve(cluster):
    hosts = set()
    for _ in range(4):
        await cluster.launcher.replace_leader(1, ON_B)
        hosts.add(cluster.hosted[1])
    assert len(hosts) == 4


async def test_a_retry_continues_with_the_reserves_that_were_not_tried(cluster):
    cluster.silent = {"b/0", "b/1", "c/0"}
    with pytest.raises(RetryError, match="No reserve"):
        await cluster.launcher.replace_leader(1, ON_B)
    assert not cluster.launcher.hosts
    await cluster.launcher.replace_leader(1, ON_B)
    assert cluster.hosted == {1: "c/1"}


async def test_only_a_guest_that_its_reserve_excuses_gets_more_time(cluster):
    await cluster.launcher.replace_leader(1, ON_B)
    assert await cluster.launcher.ping_leader(1) is not None
    assert await cluster.launcher.ping_leader(2) is None
    cluster.is_excused = False
    assert await cluster.launcher.ping_leader(1) is None
    cluster.is_excused, cluster.silent = True, {"b/0"}
    assert await cluster.launcher.ping_leader(1) is None


async def test_a_guest_on_an_unreachable_node_gets_no_more_time(cluster):
    await cluster.launcher.replace_leader(1, ON_B)
    cluster.launcher.context.nodes = [C]
    assert await cluster.launcher.ping_leader(1) is None


async def test_the_head_gets_no_partitions_before_the_hand_back(cluster):
    cluster.listening = {"a", "b"}
    assert [await NodesWithoutRay(cluster, (), cluster).answers(node) for node in "abc"] == [False, True, False]
