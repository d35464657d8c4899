"""The cluster as producers see it: a broker may have further ids, so that more of their requests are under way.

Producers have up to five requests under way for each broker id. With an object WAL each takes 100 to 300 ms, so five of them
bound a producer long before the servers are busy. Any gateway serves any partition, so a broker can have several ids at one
address. Partitions of topics with an object WAL take turns at the ids of the broker that their clients are sent to. Other topics
use its own id alone: their requests take milliseconds, and fewer and larger ones are cheaper.

Only Metadata shows further ids, and only to clients that gain by them:

- **Java's producers.** They name topics, which they may create, as Java's consumers may. So a consumer begins with several
  brokers. Once a connection has fetched records, it is told of one again. Members of share groups keep what they have, as they
  cannot acknowledge what another broker has given them. Admin clients do not create the topics that they name.
- **Librdkafka's idempotent producers.** Others send without a limit. These have one request under way for each partition, and
  their threads spin while only that keeps them from sending. So each id leads at least ``_RDKAFKA_PARTITIONS_MIN`` partitions.
  Librdkafka drops its connections to brokers that an answer leaves out, and repeats what was under way there. A producer that is
  not idempotent would write that twice.

Further ids follow from the broker's own (``raylog.model.ids``), so they are the same on every gateway and after every start. A
request that names one means the broker.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from enum import Enum, auto
from math import lcm
from typing import Final, Protocol

from raylog.gateway.leaders.routing import RouteIndex
from raylog.model.ids import BROKER_ID_NONE, FURTHER_IDS, BrokerId
from raylog.model.routing import BrokerEndpoint, TopicRoute
from raylog.protocol.kafka.topics import MetadataRequest, MetadataResponsePartition
from raylog.protocol.values import broker_id, broker_ids

_JAVA: Final = "apache-kafka-java"
_RDKAFKA: Final = "rdkafka"
"""It is in the name or the version that librdkafka and all that is built on it report."""
_RDKAFKA_PARTITIONS_MIN: Final = 6
"""One more than it has requests under way for a broker."""


class MetadataClient(Protocol):
    """What a connection tells of its client."""

    software: tuple[str, str]
    """The name and version of the client's software, as the client reports them (KIP-511)."""
    has_producer_id: bool
    """Whether the client is an idempotent producer."""
    is_consumer: bool
    """Whether the client has fetched records, other than as a member of a share group."""


class Producer(Enum):
    """Those that gain by further ids."""

    JAVA = auto()
    IDEMPOTENT_RDKAFKA = auto()


def producer_of(client: MetadataClient, metadata_request: MetadataRequest) -> Producer | None:
    """Whom a Metadata request comes from. None: from anybody else."""
    name, version = client.software
    if name == _JAVA:
        may_create = metadata_request.topics and metadata_request.allow_auto_topic_creation
        return Producer.JAVA if may_create and not client.is_consumer else None
    return Producer.IDEMPOTENT_RDKAFKA if client.has_producer_id and _RDKAFKA in name + version else None


def brokers_for_producers(routes: RouteIndex) -> Iterable[BrokerEndpoint]:
    """The brokers, each under all of its ids. They do not depend on the topics that a client names, as it keeps what it knows of
    others."""
    if not routes.clients_write_to_bucket:
        return routes.table.brokers
    return [
        replace(broker, broker_id=_id(broker.broker_id, turn))
        for broker in routes.table.brokers
        for turn in range(_ids(routes.config.raylog_producer_brokers, routes.zone_sizes[broker.rack]))
    ]


def ids_for(producer: Producer | None, routes: RouteIndex, topic: TopicRoute) -> int:
    """How many ids the topic's partitions take turns at if their clients' zone has fewer brokers."""
    if producer is None or topic.internal or topic.wal not in routes.object_wals:
        return 1
    if producer is Producer.JAVA:
        return routes.config.raylog_producer_brokers
    return min(routes.config.raylog_producer_brokers, max(1, len(topic.partitions) // _RDKAFKA_PARTITIONS_MIN))


def views_for_producers(
    routes: RouteIndex, topic: TopicRoute, views: Iterable[MetadataResponsePartition], ids: int
) -> Iterator[MetadataResponsePartition]:
    """The topic's partitions, which take turns at ``ids_for`` a producer. A partition's turn depends on its number, so that it
    keeps its id while others move."""
    first = sum(topic.topic_id.bytes)  # or all first partitions would have the same turn
    for view in views:
        leader = BrokerId(view.leader_id)
        if leader == BROKER_ID_NONE:
            yield view
            continue
        in_zone = routes.zone_sizes[routes.brokers[routes.broker_places[leader]].rack]
        own_ids = _ids(ids, in_zone)
        # Often a broker has every second or third partition. Without the second term these would miss some of its ids.
        turn = view.partition_index + view.partition_index // lcm(own_ids, in_zone)
        shown = _id(leader, (first + turn) % own_ids)
        yield replace(
            view,
            leader_id=broker_id(shown),
            replica_nodes=broker_ids(tuple(shown if int(each) == leader else each for each in view.replica_nodes)),
            isr_nodes=broker_ids(tuple(shown if int(each) == leader else each for each in view.isr_nodes)),
        )


def _ids(wanted: int, brokers: int) -> int:
    """How many ids each of the brokers of a zone has, so that there are as many as wanted, or a few less."""
    return max(1, wanted // brokers)


def _id(own: BrokerId, turn: int) -> BrokerId:
    return BrokerId(own + turn * FURTHER_IDS)
