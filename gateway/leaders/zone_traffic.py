"""Counts the bytes on a gateway's connections by the zones of both ends, because traffic between zones costs money.

Each connection counts the bytes that its socket has really sent and received, in a ``Traffic``. Once the zone of the
other end is known, all connections of one kind to that zone share one ``Traffic``, and the earlier bytes are added to
it. So the hot path needs no lookups. Without a known zone nothing is counted. A leader's zone is that of the broker on
its node. A client's zone (``gateway.broker.client_zones``) counts only if it is not a guess and has a broker, so that
clients cannot create arbitrary Prometheus labels.
"""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from prometheus_client import Counter

from raylog.gateway.leaders.routing import RouteIndex
from raylog.protocol.transport.framing import FrameProtocol
from raylog.protocol.transport.sending import Traffic


def node_zone(routes: RouteIndex, node_id: str) -> str | None:
    """Return the zone of a node's broker, or None if the node has no broker or the broker has no zone."""
    broker = routes.brokers_by_node.get(node_id)
    return None if broker is None else broker.rack


class Link(StrEnum):
    """The connection type in traffic metrics: from a client, or to a leader for produce or fetch requests."""

    CLIENT = "client"
    LEADER_PRODUCE = "leader_produce"
    """Produce, and all other requests with small responses."""
    LEADER_FETCH = "leader_fetch"


@dataclass(frozen=True, slots=True, kw_only=True)
class ZoneBytes:
    """The bytes that a gateway has exchanged with one zone since it started, for one type of connection.

    The type (``link``) is client connections, Produce connections to leaders, or Fetch connections to leaders.
    """

    link: str
    zone: str
    """The gateway's zone."""
    peer_zone: str
    sent_bytes: int
    """Bytes that the gateway has sent."""
    received_bytes: int

    @property
    def crosses(self) -> bool:
        return self.zone != self.peer_zone


def added_up(found: Iterable[ZoneBytes]) -> list[ZoneBytes]:
    """Sum the traffic of several gateways by connection type, zone and remote zone, and sort it in that order."""
    sums: dict[tuple[str, str, str], tuple[int, int]] = {}
    for one in found:
        key = one.link, one.zone, one.peer_zone
        sent, received = sums.get(key, (0, 0))
        sums[key] = sent + one.sent_bytes, received + one.received_bytes
    return [
        ZoneBytes(link=link, zone=zone, peer_zone=peer_zone, sent_bytes=sent, received_bytes=received)
        for (link, zone, peer_zone), (sent, received) in sorted(sums.items())
    ]


class ZoneTraffic:
    """Counts one gateway's traffic by zone. A gateway without a zone counts nothing."""

    def __init__(self, zone: str | None, counter: Counter) -> None:
        """Create the traffic counts of a gateway in ``zone``.

        They are published to the Prometheus ``counter``, which must have the labels link (the connection type),
        direction, zone, peer_zone and crosses.
        """
        self._zone = zone
        self._counter = counter
        self._links: defaultdict[tuple[Link, str], Traffic] = defaultdict(Traffic)
        """The bytes on all connections of one kind to one zone."""
        self._published: dict[tuple[Link, str, str], int] = {}

    def count(self, connection: FrameProtocol, link: Link, peer_zone: str) -> None:
        """Count a connection's past and future bytes as traffic with ``peer_zone``, under the connection type ``link``.

        Call this only once per connection.
        """
        if self._zone is None:
            return
        shared = self._links[link, peer_zone]
        shared.sent_bytes += connection.traffic.sent_bytes
        shared.received_bytes += connection.traffic.received_bytes
        connection.traffic = shared

    def totals(self) -> list[ZoneBytes]:
        """Return the bytes sent and received, by connection type and remote zone. May be called from any thread."""
        return [
            ZoneBytes(
                link=link.value,
                zone=self._zone or "",
                peer_zone=peer_zone,
                sent_bytes=shared.sent_bytes,
                received_bytes=shared.received_bytes,
            )
            for (link, peer_zone), shared in tuple(self._links.items())
        ]

    def publish(self) -> None:
        """Add the bytes sent and received since the last call to the Prometheus counter of traffic by zone."""
        for (link, peer_zone), shared in self._links.items():
            crosses = "no" if peer_zone == self._zone else "yes"
            for direction, total_bytes in (("sent", shared.sent_bytes), ("received", shared.received_bytes)):
                if new_bytes := total_bytes - self._published.get((link, peer_zone, direction), 0):
                    self._counter.labels(link.value, direction, self._zone, peer_zone, crosses).inc(new_bytes)
                    self._published[link, peer_zone, direction] = total_bytes
