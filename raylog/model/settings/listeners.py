"""A client listener, and the address of each broker on it.

All nodes have the same listeners. A node registers a single address with the controller, and every gateway derives the
node's address on each listener from that one, so listeners are not part of the cluster's metadata:

- With the ``listeners`` setting, a node registers its own host and the port of its first listener. A node that moves
  this port, because it shares a machine, moves all its other ports by the same amount.
- Otherwise the node has one listener, and registers that listener's advertised address.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Network, IPv6Network
from typing import Final

from raylog.model.config import HostPort
from raylog.model.routing import BrokerEndpoint
from raylog.model.security import OPEN, ListenerSecurity

NODE_PLACEHOLDER: Final = "{node}"
"""Stands for the node's name in an advertised host."""
WILDCARDS: Final = ("0.0.0.0", "::")


@dataclass(frozen=True, slots=True, kw_only=True)
class Listener:
    """A port on which every node accepts Kafka clients."""

    name: str
    """In upper case, as in Kafka."""
    bind: HostPort
    advertised: HostPort
    """The address that clients are told to connect to. An empty host stands for each node's own host."""
    first_port: int
    """The configured port of the cluster's first listener."""
    security: ListenerSecurity = OPEN
    is_load_balanced: bool = False
    """Whether ``advertised`` is a TCP load balancer in front of all nodes."""
    zone_addresses: Mapping[str, HostPort] = field(default_factory=dict, hash=False)
    """The load balancer of each zone that has its own."""
    proxy_sources: tuple[IPv4Network | IPv6Network, ...] = ()
    """The networks whose connections must begin with a PROXY protocol header."""
    is_unix_socket: bool = False
    """Whether the listener is a private Unix socket, on which passwords need no encryption."""
    is_registry: bool = False
    """Whether the listener's only client is the node's schema registry."""

    @classmethod
    def sole(cls, bind: HostPort, security: ListenerSecurity = OPEN) -> Listener:
        """Return the only listener of a cluster that does not use the ``listeners`` setting. Each broker is advertised
        at the address that its node registered with the controller."""
        advertised = HostPort(host="", port=bind.port)
        return cls(name=security.protocol, bind=bind, advertised=advertised, first_port=bind.port, security=security)

    def bind_on(self, node_port: int) -> HostPort:
        """Return the address to which this listener binds on one node. If the node has shifted its first listener to
        ``node_port``, as when nodes share a machine, this listener's port shifts by the same amount."""
        return HostPort(host=self.bind.host, port=self.bind.port + node_port - self.first_port)

    def advertised_on(self, node: str, registered: HostPort) -> HostPort:
        """Return the address at which this listener's clients should connect to the node named ``node``. ``registered``
        is the address that the node registered with the controller.

        A load-balanced listener returns the load balancer's address for every node.
        """
        if self.is_load_balanced:
            return self.advertised
        host = self.advertised.host.replace(NODE_PLACEHOLDER, node) or registered.host
        return HostPort(host=host, port=self.advertised.port + registered.port - self.first_port)

    def address_of(self, broker: BrokerEndpoint) -> HostPort:
        """Return the address at which this listener's clients reach a broker."""
        return self.advertised_on(broker.node_id, HostPort(host=broker.host, port=broker.port))
