"""Chooses the advertised address and translates replica lists for clients behind a load balancer.

These clients see the whole cluster as one broker (``RouteIndex.as_one_broker``), because each connection may reach any
gateway. docs/decisions/0061-a-load-balancer-is-one-broker.md gives the reasons.
"""

from collections.abc import Iterable
from itertools import cycle, islice

from raylog.gateway.leaders.routing import RouteIndex
from raylog.model.client_id import named_zone
from raylog.model.config import HostPort
from raylog.model.ids import BALANCER_BROKER_ID, BROKER_ID_NONE, BrokerId, own_broker_id
from raylog.model.listeners import Listener


def balancer_address(listener: Listener, routes: RouteIndex, host: str, client_id: str) -> HostPort:
    """Return the load balancer address to advertise to a client.

    Use the address for the client's zone if that zone has one and has brokers. Otherwise use the cluster-wide address.
    All gateways must give the same result, or the client would switch addresses whenever it reached another gateway.
    """
    zone = named_zone(client_id, routes.zone_sizes) or routes.zone_subnets.zone_of(host)
    if zone is None or zone not in routes.zone_sizes:
        return listener.advertised
    return listener.zone_addresses.get(zone, listener.advertised)


def real_replicas(routes: RouteIndex, named: Iterable[int], first: BrokerId = BROKER_ID_NONE) -> tuple[BrokerId, ...]:
    """Translate the replica assignment in an admin request into real broker ids.

    A client behind a load balancer sees only one placeholder broker. If its list contains only that id, return a list
    of real brokers of the same length, starting with ``first``.
    """
    replicas = tuple(map(own_broker_id, named))
    if set(replicas) != {BALANCER_BROKER_ID} or not routes.brokers:
        return replicas
    begin = routes.broker_places.get(first, 0)
    return tuple(islice(cycle(routes.broker_places), begin, begin + len(replicas)))
