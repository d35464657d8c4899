"""The planner requests the nodes that the cluster lacks."""

from dataclasses import replace

import pytest

from raylog.controller.scaling.sizer import (
    ClusterView,
    Demand,
    Kind,
    NodeRequest,
    NodeView,
    SizeGoals,
    SizeRequest,
    Standing,
    need_of,
    request_for,
)

GOALS = SizeGoals(nodes_min=1, nodes_max=99)
PLAIN = NodeRequest(cpus=4.0)


def node(name, cpus=4.0, standing=Standing.SERVES, *, is_head=False, **mounts):
    return NodeView(name=name, cpus=cpus, standing=standing, is_head=is_head, mounts={"file": "", **mounts})


def asked(nodes, wanted, **uses):
    demands = tuple(Demand(kind=Kind.LOAD, wal_class=name, use=use) for name, use in uses.items())
    view = ClusterView(nodes=tuple(nodes), demands=demands)
    return request_for(view, need_of(view, GOALS), wanted)


def test_new_nodes_have_the_most_common_size():
    nodes = [node("head", 2.0, is_head=True), node("a", 8.0), node("b"), node("c")]
    assert asked(nodes, 4) == SizeRequest(total=4)
    assert asked(nodes, 6) == SizeRequest(new_nodes=(PLAIN, PLAIN), total=6)


def test_a_draining_node_counts_until_it_is_empty():
    assert asked([node("a"), node("b", standing=Standing.LEAVING)], 1) == SizeRequest(total=2)
    assert asked([node("a"), node("b", standing=Standing.LEFT)], 1) == SizeRequest(total=1)


def test_no_node_is_requested_in_place_of_one_that_can_return_to_service():
    assert asked([node("a"), node("b", standing=Standing.LEFT)], 3).new_nodes == (PLAIN,)


def test_a_node_that_an_operator_drains_is_replaced():
    assert asked([node("a"), node("b", standing=Standing.DRAINED)], 2) == SizeRequest(new_nodes=(PLAIN,), total=3)


def test_a_head_without_cpus_does_not_decide_the_size_of_new_nodes():
    head = node("head", 0.0, is_head=True)
    assert asked([head, node("a")], 3) == SizeRequest(new_nodes=(PLAIN,), total=2)
    assert asked([head], 2).new_nodes == (NodeRequest(cpus=1.0),)


def test_new_nodes_must_support_a_wal_class_only_if_it_is_overloaded():
    nodes = [node("a"), node("b", nfs="vol"), node("c", nfs="vol")]
    assert asked(nodes, 5, nfs=1.0).new_nodes == (NodeRequest(cpus=4.0, mounts={"nfs": "vol"}),) * 2
    assert asked(nodes, 5, nfs=0.5).new_nodes == (PLAIN, PLAIN)


@pytest.mark.parametrize(("closed", "zones"), [("", ["x", "y"]), ("x", ["y", "y"]), ("xy", [None, None])])
def test_a_node_with_a_volume_is_requested_in_a_zone_that_has_it_and_can_grow(closed, zones):
    nodes = (replace(node("a"), zone="w"), *(replace(node(zone, nfs="vol"), zone=zone) for zone in "xy"))
    demands = (Demand(kind=Kind.LOAD, wal_class="nfs", use=1.0),)
    view = ClusterView(nodes=nodes, demands=demands, closed_zones=frozenset(closed))
    assert [each.zone for each in request_for(view, need_of(view, GOALS), 5).new_nodes] == zones


def test_a_new_node_need_not_have_another_nodes_local_disk():
    assert asked([node("a", disk="a"), node("b", disk="b"), node("c")], 5, disk=1.0).new_nodes == (PLAIN, PLAIN)


def test_a_wal_class_that_needs_a_resource_is_requested_without_a_mount():
    assert asked([node("a"), node("b", nfs="")], 3, nfs=1.0).new_nodes == (NodeRequest(cpus=4.0, mounts={"nfs": ""}),)
