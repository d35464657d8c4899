"""How Raylog interprets Ray's node table, probes nodes, and specifies a leader's placement."""

import asyncio
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from unittest.mock import Mock

import pytest
from ray.exceptions import GetTimeoutError

from raylog.actors.launcher import leader_placement
from raylog.actors.nodes import (
    NodeStart,
    RayNode,
    RayNodeProbe,
    RayNodes,
    missing_nodes,
    read_nodes,
    without_stale_rows,
)
from raylog.actors.this_node import advertised_address, rack_of
from raylog.controller.nodes.standby_keeper import standby_candidates
from raylog.controller.placement.node import Node
from raylog.model.config import ClusterConfig, HostPort

WAL = {"fast": "file:///m?label=disk", "shared": "file:///n?resource=nfs", "cheap": "object:"}
CONFIG = ClusterConfig(listen="0.0.0.0:9092", wal=WAL, default_wal="cheap", rack="home")


def row(ray_id, address="10.0.0.1", *, alive=True, name="", cpus=8.0, resources=None, **labels):
    return {
        "NodeID": ray_id,
        "Alive": alive,
        "NodeManagerAddress": address,
        "NodeManagerPort": 7001,
        "NodeName": name or address,
        "Resources": {"CPU": cpus, **(resources or {})} if alive else {},
        "Labels": {key.replace("__", "/").replace("_", "."): value for key, value in labels.items()},
    }


def read(*rows, draining=(), config=CONFIG, known=()):
    return read_nodes(rows, draining, config, known)


def test_a_node_without_labels_is_named_after_its_address():
    [found] = read(row("r1"))
    assert (found.ray_id, found.gateways) == ("r1", 4)
    assert (found.node.name, found.node.address, found.node.zone) == ("10.0.0.1", "10.0.0.1:9092", "home")
    assert (found.node.leaders, found.node.cpus, found.node.mounts) == (2, 8.0, {"cheap": ""})
    assert not found.node.is_head
    [head] = read(row("r1", resources={"node:__internal_head__": 1.0}))
    assert head.node.is_head


def test_labels_set_a_nodes_name_zone_and_port():
    [found] = read(row("r1", raylog_io__node="a", raylog_io__port="9999", raylog_io__zone="eu-1a"))
    assert (found.node.name, found.node.address, found.node.zone) == ("a", "10.0.0.1:9999", "eu-1a")
    [named] = read(row("r1", name="given-at-start"))
    assert named.node.name == "given-at-start"


def test_the_head_zone_label_locates_a_head_without_giving_its_broker_a_rack():
    labels = {"raylog.io/head-zone": "a"}
    (head,), (unlabelled,) = read(row("1", **labels)), read(row("1", **{"raylog.io/head-zone": ""}))
    assert (head.node.zone, head.node.serves_its_zone, rack_of(labels, ClusterConfig())) == ("a", False, None)
    assert (unlabelled.node.zone, unlabelled.node.serves_its_zone) == (CONFIG.rack, True)


@pytest.mark.parametrize(("zone", "expected"), [("a", ["b", "c"]), ("", ["a", "b", "c"])])
def test_the_standby_controller_avoids_a_kubernetes_heads_zone_if_that_is_known(zone, expected):
    rows = [row("head", cpus=0, resources={"node:__internal_head__": 1.0}, **{"raylog.io/head-zone": zone})]
    rows += [row(each, each, **{"ray.io/availability-zone": each}) for each in "abc"]
    nodes = [each.node for each in read(*rows, config=ClusterConfig())]
    (head,) = (each for each in nodes if each.is_head)
    assert [post.zone for post in standby_candidates(nodes, head.zone)] == expected


def test_configured_process_counts_override_those_derived_from_cpus():
    [found] = read(row("r1", cpus=0), config=ClusterConfig(wal=WAL, leaders=3, gateways=5))
    assert (found.node.leaders, found.gateways) == (3, 5)
    [least] = read(row("r1", cpus=0))
    assert (least.node.leaders, least.gateways) == (1, 1)


def test_a_head_without_cpus_gets_no_leaders_once_other_nodes_can_run_them():
    head = row("r1", "1", cpus=0, resources={"node:__internal_head__": 1.0})
    assert [each.node.leaders for each in read(head)] == [1]
    assert [each.node.leaders for each in read(head, row("r2", "2"))] == [0, 2]
    assert [each.node.leaders for each in read(head, row("r2", "2"), draining={"r2"})] == [1, 2]
    assert [each.node.leaders for each in read({**head, "Labels": {"disk": "v"}}, row("r2", "2"))] == [1, 2]
    serving = row("r1", "1", cpus=4, resources={"node:__internal_head__": 1.0})
    assert [each.node.leaders for each in read(serving, row("r2", "2"))] == [1, 2]


def test_a_head_with_cpus_gets_no_leaders_by_default_while_two_other_nodes_can_run_them():
    nodes = row("r1", "1", cpus=4, resources={"node:__internal_head__": 1.0}), row("r2", "2"), row("r3", "3")
    assert [each.node.leaders for each in read(*nodes)] == [0, 2, 2]
    assert [each.node.leaders for each in read(*nodes, draining={"r3"})] == [1, 2, 2]
    told = ClusterConfig(wal=WAL, leaders=3)
    assert [each.node.leaders for each in read(*nodes, config=told)] == [3, 3, 3]


def test_a_wal_class_is_available_on_nodes_with_its_label_or_resource():
    labelled, shared = read(row("r1", "1", disk="vol-7"), row("r2", "2", resources={"nfs": 1.0}))
    assert labelled.node.mounts == {"fast": "vol-7", "cheap": ""}
    assert shared.node.mounts == {"shared": "", "cheap": ""}


def test_dead_nodes_are_omitted_and_draining_nodes_are_marked():
    alive, leaving = read(row("r1", "1"), row("r2", "2"), row("r3", "3", alive=False), draining={"r2"})
    assert [(each.node.name, each.node.is_draining) for each in (alive, leaving)] == [("1", False), ("2", True)]


@pytest.mark.parametrize(
    ("by_raylog", "by_ray", "avoided"),
    [([], [], ["head"]), (["a"], [], ["a,head", "a"]), (["b"], ["a"], ["a,b,head", "a,b"]), (["head"], [], ["head"])],
)
def test_batch_tasks_avoid_draining_nodes_more_than_a_head_without_leaders(by_raylog, by_ray, avoided):
    nodes, head = RayNodes(CONFIG), row("head", name="head", cpus=0, resources={"node:__internal_head__": 1})
    nodes.present = read_nodes([head, *(row(name, name=name) for name in "abc")], by_ray, CONFIG)
    options = nodes.for_batch_work(by_raylog)
    selectors = [each["label_selector"] for each in (options, *options["fallback_strategy"])]
    assert selectors == [{"ray.io/node-id": f"!in({ids})"} for ids in (*avoided, "none")]


def test_batch_tasks_need_no_selector_while_every_node_serves():
    assert RayNodes(CONFIG).for_batch_work([]) == {}


def test_the_known_node_is_preferred_among_live_nodes_with_the_same_name():
    """This occurs when a node restarts before Ray has detected its failure."""
    for rows in ((row("old"), row("new")), (row("new"), row("old"))):
        assert [found.ray_id for found in read(*rows, known={"old"})] == ["old"]
    assert [found.ray_id for found in read(row("new"), row("old", alive=False), known={"old"})] == ["new"]


def life(name, started, lost=0, *, alive=False):
    return NodeStart(name=name, started_ms=started, lost_ms=lost, is_alive=alive)


@pytest.mark.parametrize(
    ("lives", "missing"),
    [
        ([life("a", 1, alive=True), life("b", 2, 10)], ("b",)),
        ([life("b", 2, 10), life("b", 12, alive=True)], ()),
        ([life("b", 2, 10), life("b", 12)], ()),
        ([life("b", 2, 10), life("c", 2, 11), life("d", 15, alive=True)], ("c",)),
        ([life("b", 2, 10), life("c", 5, alive=True)], ("b",)),
        ([life("b", 2, 10), life("c", 5, 6), life("c", 15, alive=True)], ("b",)),
    ],
    ids=[
        "lost",
        "lost and back",
        "lost, back and ended on purpose",
        "one of two has a successor",
        "the other one was there before",
        "the other one has only come back",
    ],
)
def test_a_lost_node_is_missing_until_it_returns_or_is_replaced(lives, missing):
    assert missing_nodes(lives, now_ms=100) == missing
    assert missing_nodes(lives, now_ms=8 * 86_400_000) == ()


@pytest.mark.parametrize(
    ("listen", "advertise", "labels", "expected"),
    [
        ("0.0.0.0:9092", "", {}, HostPort(host="10.0.0.7", port=9092)),
        ("10.1.1.1:9092", "", {}, HostPort(host="10.1.1.1", port=9092)),
        ("0.0.0.0:9092", "lb.example:19092", {}, HostPort(host="lb.example", port=19092)),
        ("0.0.0.0:9092", "", {"raylog.io/host": "a.example"}, HostPort(host="a.example", port=9092)),
        ("0.0.0.0:9092", "lb.example:1", {"raylog.io/host": "a.example"}, HostPort(host="a.example", port=9092)),
        ("0.0.0.0:9092", "", {"raylog.io/port": "7"}, HostPort(host="10.0.0.7", port=7)),
    ],
)
def test_the_advertised_address_follows_the_configuration_and_labels(listen, advertise, labels, expected):
    config = ClusterConfig(listen=listen, advertise=advertise)
    assert advertised_address(config, labels, "10.0.0.7") == expected


def test_a_leader_is_bound_to_its_mount_and_prefers_its_node():
    everywhere = {"node:__internal_implicit_resource_raylog": 0.0001}
    assert leader_placement({}, "", None) == {"resources": everywhere}
    assert leader_placement({"disk": "v"}, "", None) == {"resources": everywhere, "label_selector": {"disk": "v"}}
    assert leader_placement({"disk": "v"}, "", "r1") == {
        "resources": everywhere,
        "label_selector": {"disk": "v", "ray.io/node-id": "r1"},
        "fallback_strategy": [{"label_selector": {"disk": "v"}}],
    }
    assert leader_placement({}, "nfs", None) == {"resources": {"nfs": 0.0001}}
    chosen = leader_placement({"disk": "v"}, "", "r1", ["r2", "r3"])["fallback_strategy"]
    assert chosen == [
        {"label_selector": {"disk": "v", "ray.io/node-id": "!in(r2,r3)"}},
        {"label_selector": {"disk": "v"}},
    ]
    [fallback] = leader_placement({}, "", "r1")["fallback_strategy"]
    assert fallback == {"label_selector": {"ray.io/node-id": "!in(none)"}}, "any node"


async def test_a_restarted_node_supersedes_its_stale_row_before_ray_marks_that_dead():
    with socket.create_server(("127.0.0.1", 0)) as raylet, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))

        def start(ray_id, bound, name="b"):
            return row(ray_id, "127.0.0.1", name=name) | {"NodeManagerPort": bound.getsockname()[1]}

        former, present, other = start("1", closed), start("2", raylet), start("3", closed, "c")
        assert await without_stale_rows([former, present, other]) == [present, other]
        assert await without_stale_rows([present, former]) == [present]
        assert await without_stale_rows([former, start("4", closed)]) == [former, start("4", closed)], "who knows?"


@pytest.fixture
def sockets() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def _closed(sockets: ExitStack) -> HostPort:
    """Return an address that refuses connections. The port stays bound, so that no other process takes it."""
    bound = sockets.enter_context(socket.socket())
    bound.bind(("127.0.0.1", 0))
    return HostPort(host="127.0.0.1", port=bound.getsockname()[1])


def _hanging(sockets: ExitStack) -> HostPort:
    """Return an address at which the kernel completes connections, but the process never accepts them."""
    server = sockets.enter_context(socket.create_server(("127.0.0.1", 0)))
    return HostPort(host="127.0.0.1", port=server.getsockname()[1])


@pytest.mark.parametrize(
    ("raylet", "gateways", "answers"),
    [(_hanging, _closed, True), (_closed, _hanging, True), (_closed, _closed, False)],
)
async def test_a_node_is_reachable_if_any_of_its_listeners_is(sockets, raylet, gateways, answers) -> None:
    nodes = RayNodes(ClusterConfig())
    node = RayNode(ray_id="1", raylet=raylet(sockets), gateways=1, node=Node(name="a", address=str(gateways(sockets))))
    nodes.present = (node,)
    probe = RayNodeProbe(nodes)
    assert await probe.answers("a") is answers
    assert not await probe.answers("gone")


@pytest.mark.parametrize(
    ("said", "reaches"),
    [(True, True), (False, False), (GetTimeoutError("no word"), True)],
)
async def test_a_nodes_gateway_reports_whether_it_reaches_the_bucket(monkeypatch, said, reaches) -> None:
    def get(asked, timeout):
        assert asked == "raylog-gateway-a.1234-0"
        if isinstance(said, Exception):
            raise said
        return said

    def actor(name, _):
        return Mock(reaches_bucket=Mock(remote=lambda: name))

    monkeypatch.setattr("ray.get_actor", actor)
    monkeypatch.setattr("ray.get", get)
    nodes = RayNodes(ClusterConfig())
    nodes.present = (RayNode(ray_id="1234", raylet=HostPort(host="h", port=1), gateways=1, node=Node(name="a")),)
    assert await RayNodeProbe(nodes).reaches_bucket("a") is reaches


@pytest.mark.long
async def test_a_node_that_accepts_connections_but_sends_nothing_counts_as_stalled(sockets, monkeypatch) -> None:
    monkeypatch.setattr("raylog.actors.nodes._STALL_S", 0.2)
    greets = asyncio.Event()

    async def greet(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if greets.is_set():
            writer.write(b"hello")
        else:
            await greets.wait()
        writer.close()

    async with await asyncio.start_server(greet, "127.0.0.1", 0) as server:
        raylet = HostPort(host="127.0.0.1", port=server.sockets[0].getsockname()[1])
        nodes = RayNodes(ClusterConfig())
        nodes.present = (RayNode(ray_id="1", raylet=raylet, gateways=1, node=Node(name="a", address=str(raylet))),)
        probe = RayNodeProbe(nodes)
        assert await probe.answers("a")
        while await probe.answers("a"):
            pass
        greets.set()
        while not await probe.answers("a"):
            pass
