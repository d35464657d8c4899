"""Lists all brokers of a cluster, even through a load-balanced listener, which advertises only one broker to
clients."""

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from raylog.client.cluster import Cluster
from raylog.client.controller import registered_brokers
from raylog.model.errors import InvalidError
from raylog.model.ids import BALANCER_BROKER_ID, BrokerId
from raylog.model.routing import BrokerEndpoint

if TYPE_CHECKING:
    from confluent_kafka.admin import ClusterMetadata


@dataclass(frozen=True, slots=True, kw_only=True)
class RealCluster:
    cluster_id: str | None
    controller_id: int | None
    brokers: list[BrokerEndpoint]
    """Sorted by id. Behind a load balancer, their addresses may be unreachable from here."""


def describe_real_cluster(cluster: Cluster) -> RealCluster:
    """Return the cluster's id, controller and brokers, including brokers that a load-balanced listener hides.

    Listing hidden brokers needs the ALTER permission on the cluster. Other users get only the advertised brokers.
    """
    described = cluster.describe()
    controller_id = None if described.controller is None else described.controller.id
    brokers = [
        BrokerEndpoint(broker_id=BrokerId(node.id), host=node.host, port=node.port, rack=node.rack)
        for node in sorted(described.nodes, key=lambda node: int(node.id))
    ]
    if controller_id == BALANCER_BROKER_ID:
        with suppress(InvalidError):
            controller_id, brokers = registered_brokers(cluster)
    return RealCluster(cluster_id=described.cluster_id, controller_id=controller_id, brokers=brokers)


def broker_count(cluster: Cluster, metadata: ClusterMetadata) -> int:
    """Return the number of brokers, including those hidden behind a load balancer.

    ``metadata`` normally lists them all. If it lists the load balancer instead, the controller is queried.
    """
    return len(describe_real_cluster(cluster).brokers if BALANCER_BROKER_ID in metadata.brokers else metadata.brokers)
