"""The metadata for producers that opt in: as many brokers as they need, with partitions assigned round-robin."""

from collections import Counter
from dataclasses import replace
from random import Random
from uuid import UUID

import pytest

from raylog.gateway.broker.cluster_view import partition_view
from raylog.gateway.broker.producer_view import BrokerView, views_for_producers
from raylog.gateway.leaders.routing import RouteIndex
from raylog.model.ids import BROKER_ID_NONE, BrokerId, LeaderId, LogEpoch, TopicId, own_broker_id
from raylog.model.routing import EMPTY_ROUTING_TABLE, BrokerEndpoint, LeaderEndpoint, PartitionRoute, TopicRoute

TWELVE = BrokerView(ids=12)


def topic(name="t", partitions=12, leaders=1, wal="object", **fields):
    return TopicRoute(
        wal=wal,
        topic_id=TopicId(UUID(int=sum(name.encode()))),
        name=name,
        partitions=tuple(
            PartitionRoute(leader_id=LeaderId(1 + index % leaders), epoch_base=0, adopted=True)
            for index in range(partitions)
        ),
        **fields,
    )


def routes(*topics, nodes=1, zones=(None,)):
    """A cluster in which each node has a leader."""
    numbers = range(1, nodes + 1)
    brokers = tuple(
        BrokerEndpoint(
            broker_id=BrokerId(number), host="h", port=number, rack=zones[number % len(zones)], node_id=f"n{number}"
        )
        for number in numbers
    )
    leaders = {
        LeaderId(number): LeaderEndpoint(
            leader_id=LeaderId(number), log_epoch=LogEpoch(1), node_id=f"n{number}", unix_path="", host="h", port=1
        )
        for number in numbers
    }
    table = replace(
        EMPTY_ROUTING_TABLE,
        brokers=brokers,
        leaders=leaders,
        topics={each.name: each for each in topics},
        wals={"object": "object:", "file": "file:///wal"},
    )
    return RouteIndex(table)


def views(index, shown, zone=None, view=TWELVE):
    plain = [partition_view(index, shown, number, zone) for number in range(len(shown.partitions))]
    return plain, list(views_for_producers(index, shown, plain, view.ids_for(index, shown)))


def ids(index):
    return {broker.broker_id for broker in TWELVE.brokers(index)}


@pytest.mark.parametrize("nodes", range(1, 15))
def test_twelve_partitions_use_many_ids_however_many_nodes_there_are(nodes):
    shown = topic(leaders=nodes)
    index = routes(shown, nodes=nodes)
    plain, seen = views(index, shown)
    used = {view.leader_id for view in seen}
    assert used <= ids(index)
    assert len(used) >= min(nodes, 12) if nodes > 6 else len(used) >= 10
    assert len(ids(index)) <= max(nodes, 12)
    assert [own_broker_id(view.leader_id) for view in seen] == [view.leader_id for view in plain]


def test_an_id_resolves_to_the_address_of_its_broker():
    index = routes(topic(), nodes=3)
    for broker in TWELVE.brokers(index):
        assert broker.port == own_broker_id(broker.broker_id)


def test_each_zone_has_enough_ids_for_the_clients_that_stay_in_it():
    shown = topic(leaders=5)
    index = routes(shown, nodes=5, zones=("east", "west"))
    in_zone = Counter(broker.rack for broker in TWELVE.brokers(index))
    assert in_zone == {"east": 12, "west": 12}
    for zone in in_zone:
        racks = {broker.broker_id: broker.rack for broker in TWELVE.brokers(index)}
        assert {racks[view.leader_id] for view in views(index, shown, zone)[1]} == {zone}


@pytest.mark.parametrize("partitions", [1, 6, 11, 12, 40, 200])
def test_an_id_leads_enough_partitions_for_librdkafka(partitions):
    """librdkafka busy-loops when it could send another request but every partition already has one in flight."""
    shown = topic(partitions=partitions)
    seen = views(routes(shown), shown, view=BrokerView(ids=12, partitions_per_id_min=6))[1]
    led = Counter(view.leader_id for view in seen)
    assert len(led) == max(1, min(12, partitions // 6))
    assert min(led.values()) >= min(partitions, 6)


def test_a_partition_keeps_its_id_while_others_move():
    rng = Random(7)
    before = topic(partitions=30, leaders=3)
    index = routes(before, nodes=3)
    for _ in range(20):
        stays = rng.randrange(30)
        partitions = tuple(
            part if number == stays else replace(part, leader_id=LeaderId(rng.randint(1, 3)))
            for number, part in enumerate(before.partitions)
        )
        after = replace(before, partitions=partitions)
        assert views(index, after)[1][stays].leader_id == views(index, before)[1][stays].leader_id


def test_topics_with_one_partition_do_not_all_use_the_same_id():
    topics = [topic(f"t{number}", partitions=1) for number in range(12)]
    index = routes(*topics)
    assert len({views(index, each)[1][0].leader_id for each in topics}) >= 10


def test_the_leader_is_among_the_replicas_that_producers_see():
    shown = topic(partitions=30, leaders=2, replication_factor=3)
    for view in views(routes(shown, nodes=2), shown)[1]:
        assert view.leader_id in view.replica_nodes and view.leader_id in view.isr_nodes
        assert len(view.replica_nodes) == 3


def test_a_leaderless_partition_has_no_broker():
    shown = topic(partitions=2, leaders=2)
    seen = views(routes(shown, nodes=1), shown)[1]
    assert [view.leader_id == BROKER_ID_NONE for view in seen] == [False, True]


@pytest.mark.parametrize(
    ("shown", "view"), [(topic(wal="file"), TWELVE), (topic(internal=True), TWELVE), (topic(), BrokerView())]
)
def test_virtual_ids_are_omitted_where_they_do_not_help(shown, view):
    index = routes(shown)
    assert [broker.broker_id for broker in view.brokers(index)] == [1]
    assert view.ids_for(index, shown) == 1
