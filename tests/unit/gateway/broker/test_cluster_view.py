"""Which broker clients are sent to: near the leader, but in their own zone."""

from dataclasses import replace
from itertools import product
from uuid import UUID

import pytest

from raylog.gateway.broker.cluster_view import broker_for, partition_view
from raylog.gateway.leaders.routing import OutOfReach, RouteIndex
from raylog.model.ids import BrokerId, LeaderId, LogEpoch, TopicId
from raylog.model.partners import shard_of
from raylog.model.routing import EMPTY_ROUTING_TABLE, BrokerEndpoint, LeaderEndpoint, PartitionRoute, TopicRoute


def broker(number, rack):
    return BrokerEndpoint(broker_id=BrokerId(number), host="h", port=number, rack=rack, node_id=f"n{number}")


def leader(number, node_id):
    return LeaderEndpoint(
        leader_id=LeaderId(number), log_epoch=LogEpoch(1), node_id=node_id, unix_path="", host="h", port=1
    )


BROKERS = (broker(1, "east"), broker(2, "east"), broker(3, "west"), broker(4, None))
TABLE = replace(
    EMPTY_ROUTING_TABLE, brokers=BROKERS, leaders={number: leader(number, f"n{number}") for number in range(1, 6)}
)


def sent_to(leader_id, zone, place=0, table=TABLE):
    return broker_for(RouteIndex(table), leader_id, zone, place).broker_id


@pytest.mark.parametrize("number", [1, 2, 3, 4])
def test_without_a_zone_clients_are_sent_to_the_leaders_own_node(number):
    assert sent_to(number, None) == number


def test_in_the_leaders_zone_clients_are_sent_to_its_own_node():
    assert sent_to(2, "east") == 2
    assert sent_to(3, "west") == 3


def test_clients_of_another_zone_are_sent_to_a_broker_there():
    assert sent_to(1, "west", 7) == 3
    assert sent_to(4, "west") == 3


def test_a_leader_on_a_node_without_a_broker_is_reached_through_any_in_the_zone():
    assert {sent_to(5, None, place) for place in range(10)} <= {1, 2, 3, 4}
    assert {sent_to(5, "east", place) for place in range(10)} <= {1, 2}
    assert broker_for(RouteIndex(EMPTY_ROUTING_TABLE), LeaderId(1), "east", 0) is None


def test_only_the_partitions_of_a_reassigned_shard_change_their_broker():
    table = replace(TABLE, partners={(3, "east"): (1,) + (2,) * 31})
    assert [each.broker_id for each in RouteIndex(table).partners(3, "east")] == [2, 1]
    assert all((sent_to(3, "east", place, table) == 1) == (shard_of(place) == 0) for place in range(100))


def test_shards_are_stable_and_spread_partitions_that_were_placed_in_turn():
    assert shard_of(0) == 9
    for leaders in range(1, 130):
        assert len({shard_of(2000 + turn * leaders) for turn in range(64)}) >= 8


def test_a_partner_that_has_left_and_an_unreachable_one_get_the_same_replacement():
    east = tuple(broker(number, "east") for number in range(10, 20))
    table = replace(TABLE, brokers=(BROKERS[2], *east), partners={(3, "east"): (19,)})
    assert RouteIndex(table).partners(3, "east") == east[-1:]
    found = RouteIndex(table, "n10", OutOfReach(brokers=frozenset({"n19"}))).partners(3, "east")
    assert found == RouteIndex(replace(table, brokers=table.brokers[:-1]), "n11").partners(3, "east")
    assert [each.rack for each in found] == ["east"]


@pytest.mark.parametrize("zone", [None, "east"])
def test_assigned_replicas_stay_with_a_relieved_broker(zone):
    route = PartitionRoute(leader_id=1, epoch_base=0, adopted=True)
    topic = TopicRoute(topic_id=UUID(int=1), name="t", partitions=(route, replace(route, replicas=(1,))))
    routes = RouteIndex(replace(TABLE, partners={(1, "east"): (2,)}))
    assert [partition_view(routes, topic, index, zone).leader_id for index in range(2)] == [2, 1]


def seen_from(own, *, lost=(), leaders=(), lasts=False):
    """What the gateway on a node sees that cannot reach these nodes and leaders."""
    nodes = frozenset(f"n{number}" for number in lost)
    lasting = nodes if lasts else frozenset()
    return RouteIndex(TABLE, f"n{own}", OutOfReach(nodes=nodes, lasting=lasting, leaders=frozenset(leaders)))


@pytest.mark.parametrize("zone", [None, "east", "west"])
def test_who_cannot_reach_a_leader_sends_its_clients_to_others(zone):
    """Never to itself, nor to the lost node while there are others."""
    routes = seen_from(1, lost=[3], leaders=[1])
    for leader_id in (1, 3):
        found = {broker_for(routes, leader_id, zone, place).broker_id for place in range(10)}
        assert found == ({2} if zone == "east" else {2, 4})
    assert broker_for(routes, 4, None, 0).broker_id == 4
    assert broker_for(routes, 2, "west", 0).broker_id == 2, "the zone's only broker is out of reach"


@pytest.mark.parametrize("zone", [None, "east", "west"])
def test_a_node_that_the_controller_does_not_replace_is_there_for_clients(zone):
    """It is cut off from this gateway alone, or the controller is cut off with it."""
    assert broker_for(seen_from(1, lost=[3], lasts=True), 3, zone, 0).broker_id == 3


def test_who_reaches_nobody_else_sends_clients_to_all_others():
    routes = seen_from(1, lost=[2, 3, 4])
    assert broker_for(routes, 1, "east", 0).broker_id == 1
    assert {broker_for(routes, 3, "east", place).broker_id for place in range(10)} == {2}
    assert {broker_for(routes, 3, None, place).broker_id for place in range(10)} == {2, 3, 4}


def test_who_is_alone_has_nobody_to_send_clients_to():
    alone = RouteIndex(replace(TABLE, brokers=BROKERS[:1]), "n1", OutOfReach(leaders=frozenset({LeaderId(1)})))
    assert broker_for(alone, 1, None, 0).broker_id == 1


def test_a_single_replica_is_the_broker_that_its_clients_are_sent_to():
    route = PartitionRoute(leader_id=LeaderId(3), epoch_base=0, adopted=True)
    topic = TopicRoute(topic_id=TopicId(UUID(int=1)), name="t", partitions=(route, route))
    assert partition_view(RouteIndex(TABLE), topic, 0).replica_nodes == (3,)
    for index in range(2):
        view = partition_view(RouteIndex(TABLE), topic, index, "east")
        assert view.leader_id in (1, 2)
        assert view.replica_nodes == view.isr_nodes == (view.leader_id,)


@pytest.mark.parametrize(
    ("factor", "named", "live", "shown"),
    [
        (3, (), (1, 2, 3, 4), (3, 1, 4)),
        (3, (), (3,), (3, 3, 3)),
        (3, (), (2, 3), (3, 2, 3)),
        (1, (2, 3, 1), (1, 2, 3, 4), (2, 3, 1)),
        (1, (2, 1), (1, 2, 3, 4), (2, 1)),
        (1, (3, 2), (1, 3, 4), (3, 1)),
        (3, (1,), (1, 2, 3, 4), (1,)),
        (1, (1,), (2, 3, 4), (3,)),
        (1, (2, 1), (1, 3, 4), (1, 3)),
    ],
)
def test_as_many_replicas_are_shown_as_were_asked_for(factor, named, live, shown):
    """The assigned brokers that exist come first, then the leader, then others. Too few brokers are repeated."""
    route = PartitionRoute(leader_id=LeaderId(3), epoch_base=0, adopted=True, replicas=named)
    topic = TopicRoute(topic_id=TopicId(UUID(int=1)), name="t", partitions=(route,), replication_factor=factor)
    table = replace(TABLE, brokers=tuple(broker for broker in BROKERS if broker.broker_id in live))
    view = partition_view(RouteIndex(table), topic, 0)
    assert (view.leader_id, view.replica_nodes, view.isr_nodes, view.offline_replicas) == (3, shown, shown, ())
    away = partition_view(RouteIndex(replace(table, leaders={})), topic, 0)
    assert (away.leader_id, len(away.replica_nodes), away.isr_nodes) == (-1, len(shown), ())


@pytest.mark.parametrize(("own", "of_all"), [({"min.insync.replicas": "2"}, {}), ({}, {"min.insync.replicas": "2"})])
def test_a_partition_never_appears_to_have_too_few_in_sync(own, of_all):
    """It takes records whatever ``min.insync.replicas`` says."""
    route = PartitionRoute(leader_id=LeaderId(3), epoch_base=0, adopted=True)
    topic = TopicRoute(topic_id=TopicId(UUID(int=1)), name="t", partitions=(route,), configs=own)
    view = partition_view(RouteIndex(replace(TABLE, broker_configs=of_all)), topic, 0)
    assert (view.replica_nodes, view.isr_nodes) == ((3,), (3, 1))


@pytest.mark.parametrize("racks", ["abca", "aabbcc", "abab", "aaab", "abcdeab", ["a", None, "b", "a"]], ids=str)
@pytest.mark.parametrize("factor", range(1, 9))
@pytest.mark.parametrize("is_pinned", [False, True])
def test_no_move_or_change_of_partner_changes_the_racks_of_a_partition(racks, factor, is_pinned):
    """The last leader process is not up, as during a move. A client without a zone needs a replica in every zone."""
    brokers = tuple(broker(number, rack) for number, rack in enumerate(racks))
    leaders = {number: leader(number, f"n{number}") for number in range(len(racks))}
    zones = set(racks)
    for zone in (zones - {None}) | ({None} if factor >= len(zones) else set()):
        seen = set()
        for leader_id, partner in product(range(len(racks) + 1), brokers):
            partners = {(leader_id, partner.rack or ""): (partner.broker_id,)}
            routes = RouteIndex(replace(TABLE, brokers=brokers, leaders=leaders, partners=partners))
            route = PartitionRoute(leader_id=leader_id, epoch_base=0, adopted=True)
            topic = TopicRoute(topic_id=UUID(int=1), name="t", partitions=(route,), replication_factor=factor)
            replicas = partition_view(routes, topic, 0, zone, is_pinned=is_pinned).replica_nodes
            assert (len(replicas), len(set(replicas))) == (factor, min(factor, len(racks)))
            seen.add(frozenset(racks[each] for each in replicas))
        assert [len(each) for each in seen] == [min(factor, len(zones))]
