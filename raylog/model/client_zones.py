"""Types for determining a client's zone and mapping addresses to zones, shared by gateways and the controller."""

from collections import defaultdict
from collections.abc import Iterable
from enum import IntEnum
from ipaddress import IPv4Network, IPv6Network, ip_address
from typing import Final

from raylog.model.text.hosts import network

Network = IPv4Network | IPv6Network

ZoneQuery = tuple[str, str, str | None, str | None, float]
"""A client's address and client id, the zone to assign if nothing is known, the ``client.rack`` that it has just sent,
and the number of seconds for which the gateway has known the client."""
ZoneResponse = tuple[str | None, int]
"""A client's zone, and the ``Evidence`` for it."""

RACK_RENEWAL_S: Final = 60.0
"""A gateway repeats a connection's ``client.rack`` to the controller at least this often."""
NETWORKS_RENEWAL_S: Final = 20.0
"""How often each node reports its networks to the controller."""


class Evidence(IntEnum):
    """How a client's zone is known. Higher values take precedence."""

    FIRST_BROKER = 0
    """A guess: the zone of the broker that the client reached first."""
    NODE_NETWORK = 1
    """The client's address belongs to a node, or is in a subnet whose nodes are all in one zone."""
    SUBNET = 2
    """The client's address is in ``raylog.zone.subnets``."""
    RACK = 3
    CLIENT_ID = 4


class ZoneMap:
    """Maps IP addresses to availability zones, using the most specific subnet that contains the address. If that subnet
    is listed for several zones, the address has no zone."""

    def __init__(self, networks: Iterable[tuple[str, Network]]) -> None:
        by_length: defaultdict[tuple[int, int], dict[int, str | None]] = defaultdict(dict)
        for zone, one in networks:
            host_bits = one.max_prefixlen - one.prefixlen
            zones, prefix = by_length[host_bits, one.version], int(one.network_address) >> host_bits
            zones[prefix] = zone if zones.get(prefix, zone) == zone else None
        self._by_host_bits = sorted(by_length.items())

    def zone_of(self, host: str) -> str | None:
        try:
            address = ip_address(host)
        except ValueError:
            return None
        for (host_bits, version), zones in self._by_host_bits:
            if version == address.version and (prefix := int(address) >> host_bits) in zones:
                return zones[prefix]
        return None


def zone_subnets(entries: Iterable[str]) -> list[tuple[str, Network]]:
    """Parse the entries of ``raylog.zone.subnets``. Raises ValueError, whose message names the first invalid entry."""
    zones: dict[Network, str] = {}
    for entry in entries:
        zone, _, text = (part.strip() for part in entry.partition("="))
        subnet = network(text)
        if not zone or subnet is None:
            raise ValueError(f"'{entry}' must be a zone and a subnet, such as eu-1a=10.0.0.0/20")
        if zones.setdefault(subnet, zone) != zone:
            raise ValueError(f"The subnet {subnet} is listed for both {zones[subnet]} and {zone}")
    return [(zone, subnet) for subnet, zone in zones.items()]


def subnets_error(entries: Iterable[str]) -> str | None:
    """Validate ``raylog.zone.subnets``, and return an error message or None."""
    try:
        zone_subnets(entries)
    except ValueError as error:
        return str(error)
    return None
