"""The cluster as clients see it: the broker that a partition's clients are sent to, and the partition's replicas.

Any gateway serves any partition, so Metadata is free to choose which broker it names as a partition's leader:

1. It names the broker on the leader's own node, whose gateways reach the leader over a unix socket.
2. If that broker is in another zone than the client, it names one in the client's zone, as traffic between zones costs money and
   time.
3. If there is neither, it names a broker that every gateway chooses alike.
4. If this gateway cannot reach the leader, it names another broker, which may. The network may have cut this gateway off, and its
   routes may be old. Later it names the broker on the leader's own node again (``gateway.leaders.reach``).

The number of replicas shown is the number that was asked for, since Kafka's tools compare it. All replicas are in sync. The first
is the broker that clients are sent to, unless a user has listed the replicas in another order. If there are fewer brokers than
replicas, brokers are shown more than once, so that no client is given a broker that does not exist.

``MetadataCache`` keeps the partitions of topics as Metadata shows them. Building them takes 16 us a partition. Each client asks
for all partitions of its topics every few minutes, and all clients ask at once after a fail-over. An entry is valid until the
topic's route, the leaders, the brokers, the number of replicas that must be in sync, or what this gateway can reach changes.
"""

from collections.abc import Callable, Mapping, Sequence
from itertools import chain, cycle, islice
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.gateway.leaders.routing import OutOfReach, RouteIndex
from raylog.model.ids import BROKER_ID_NONE, BrokerId, LeaderId, TopicId
from raylog.model.routing import REPLICAS_SHOWN_MAX, BrokerEndpoint, LeaderEndpoint, RoutingTable, TopicRoute
from raylog.protocol.kafka.topics import MetadataResponsePartition
from raylog.protocol.values import broker_id, broker_ids, i32

_IN_SYNC_MIN: Final = "min.insync.replicas"


def partition_view(
    routes: RouteIndex, topic: TopicRoute, index: int, zone: str | None = None
) -> MetadataResponsePartition:
    """A partition as Metadata and DescribeTopicPartitions show it."""
    table, route = routes.table, topic.partitions[index]
    broker = broker_of(routes, topic, index, zone)
    replicas: tuple[BrokerId, ...] = ()
    in_sync: tuple[BrokerId, ...] = ()
    if broker != BROKER_ID_NONE:
        count = len(route.replicas) or topic.replication_factor
        replicas = in_sync = _replicas(routes, broker, route.replicas, count)
        if (least := in_sync_min(table, topic)) > count:
            in_sync = _replicas(routes, broker, route.replicas, least)
    is_led = routes.is_led(route) and bool(replicas)
    return MetadataResponsePartition(
        error_code=ErrorCode.none if is_led else ErrorCode.leader_not_available,
        partition_index=i32(index),
        leader_id=broker_id(broker if is_led else BROKER_ID_NONE),
        leader_epoch=i32(table.leader_epoch(route) if is_led else -1),
        replica_nodes=broker_ids(replicas),
        isr_nodes=broker_ids(in_sync if is_led else ()),
        offline_replicas=broker_ids(() if is_led else replicas),
    )


def in_sync_min(table: RoutingTable, topic: TopicRoute) -> int:
    """The least number of replicas to show in sync. It is the topic's ``min.insync.replicas``, so that the topic never looks as
    if it refused records."""
    text = topic.configs.get(_IN_SYNC_MIN) or table.broker_configs.get(_IN_SYNC_MIN)
    return 1 if text is None else min(int(text), REPLICAS_SHOWN_MAX)


def _replicas(routes: RouteIndex, first: BrokerId, named: Sequence[BrokerId], count: int) -> tuple[BrokerId, ...]:
    """Return ``count`` replicas that begin with ``first``, and repeat brokers if there are too few. Brokers in ``named`` that
    exist come before others. If ``first`` is one of them, they keep their order, because the user who named them expects the same
    list."""
    if count == 1:
        return (first,)
    live, places = routes.brokers, routes.broker_places
    own = [broker for broker in named if broker in places]
    begin = places[first]
    others = (live[(begin + step) % len(live)].broker_id for step in range(len(live)))
    each: dict[BrokerId, None] = {}
    for broker in chain(own if first in own else (first, *own), others):
        each[broker] = None
        if len(each) == count:
            break
    return tuple(islice(cycle(each), count))


def broker_of(routes: RouteIndex, topic: TopicRoute, index: int, zone: str | None = None) -> BrokerId:
    """The broker that a partition's clients in ``zone`` are sent to, or in any zone if None. -1 if there is no broker at all."""
    # The sum of the id's bytes spreads the first partitions of many topics; it is the same in every process.
    broker = broker_for(routes, topic.partitions[index].leader_id, zone, sum(topic.topic_id.bytes) + index)
    return BROKER_ID_NONE if broker is None else broker.broker_id


def broker_for(routes: RouteIndex, leader_id: LeaderId, zone: str | None, place: int) -> BrokerEndpoint | None:
    """The broker that clients of a leader are sent to. ``place`` spreads clients over brokers that are equally good."""
    leader = routes.table.leaders.get(leader_id)
    beside = None if leader is None else routes.brokers_by_node.get(leader.node_id)
    if routes.sends_away(leader_id):
        if beside is not None and beside.node_id in routes.out_of_reach.lasting:
            return beside
        others = [one for one in routes.other_brokers if zone in (None, one.rack)] or routes.other_brokers
        return others[place % len(others)]
    if beside is not None and zone in (None, beside.rack):
        return beside
    in_zone = None if zone is None else routes.brokers_by_zone.get(zone)
    if not in_zone and beside is not None:
        return beside
    brokers = in_zone or routes.reachable_brokers
    return brokers[place % len(brokers)] if brokers else None


MakePartitions = Callable[[RouteIndex, TopicRoute, str | None, int], tuple[MetadataResponsePartition, ...]]
"""Builds a topic's partitions for a zone of clients, and a number of broker ids."""


class MetadataCache:
    """Empties itself when it is full. Either it can hold all that is asked for, or the cluster is too large for its limit."""

    def __init__(self, partitions_max: int) -> None:
        self._partitions_max = partitions_max
        self._leaders: Mapping[LeaderId, LeaderEndpoint] = {}
        self._brokers: tuple[BrokerEndpoint, ...] = ()
        self._out_of_reach = OutOfReach()
        self._kept: dict[
            tuple[str | None, int, int, TopicId], tuple[TopicRoute, tuple[MetadataResponsePartition, ...]]
        ] = {}
        self.partitions = 0
        """The number of partitions in the cache."""

    def partitions_of(
        self,
        routes: RouteIndex,
        topic: TopicRoute,
        zone: str | None,
        make: MakePartitions,
        *,
        ids: int = 1,
    ) -> tuple[MetadataResponsePartition, ...]:
        """The topic's partitions for an answer to a client in ``zone``. The zone must be one that has brokers.
        ``ids`` is above 1 if brokers are shown under several ids (``gateway.broker.producer_view``)."""
        table = routes.table
        if table.leaders is not self._leaders or table.brokers is not self._brokers:
            if table.leaders != self._leaders or table.brokers != self._brokers:
                self._forget()
            self._leaders, self._brokers = table.leaders, table.brokers
        if routes.out_of_reach is not self._out_of_reach:
            self._forget()
            self._out_of_reach = routes.out_of_reach
        key = (zone, ids, in_sync_min(table, topic), topic.topic_id)
        known = self._kept.get(key)
        if known is not None and known[0] is topic:
            return known[1]
        made = make(routes, topic, zone, ids)
        if known is not None:
            self.partitions -= len(known[1])
        if self.partitions + len(made) > self._partitions_max:
            self._forget()
        if len(made) <= self._partitions_max:
            self._kept[key] = topic, made
            self.partitions += len(made)
        return made

    def _forget(self) -> None:
        self._kept.clear()
        self.partitions = 0
