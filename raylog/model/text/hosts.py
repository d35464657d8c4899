"""Formats IP addresses as Java does, which is the form that Kafka displays and ACLs use, and parses CIDR networks
(KIP-1276)."""

import struct
from functools import lru_cache
from ipaddress import IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from typing import Final

_GROUPS: Final = struct.Struct(">8H")


@lru_cache(maxsize=10_000)
def java_host(text: str) -> str:
    """Normalise an IP address to Java's format: ``::ffff:10.0.0.1`` becomes ``10.0.0.1``, and ``::1`` becomes
    ``0:0:0:0:0:0:0:1``. Other text is returned unchanged."""
    try:
        address = ip_address(text)
    except ValueError:
        return text
    if not isinstance(address, IPv6Address):
        return str(address)
    if address.ipv4_mapped is not None:
        return str(address.ipv4_mapped)
    scope = f"%{address.scope_id}" if address.scope_id else ""
    return ":".join(f"{group:x}" for group in _GROUPS.unpack(address.packed)) + scope


def is_loopback(host: str) -> bool:
    """Return whether the host is ``localhost`` or a loopback address. Other names are not resolved."""
    if host == "localhost":
        return True
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return False


def ip_version(host: str) -> int | None:
    """Return 4 or 6 for an IP address, and None for a host name. An IPv4-mapped address counts as IPv4."""
    try:
        return ip_address(java_host(host)).version
    except ValueError:
        return None


def is_network(text: str) -> bool:
    """Return whether the text looks like CIDR notation, without validating it."""
    return "/" in text


@lru_cache(maxsize=10_000)
def network(text: str) -> IPv4Network | IPv6Network | None:
    """Parse a network such as ``10.1.0.0/16`` or ``2001:db8::/32``, ignoring host bits. Returns None if the text is
    invalid."""
    _, _, size = text.partition("/")
    if not (size.isascii() and size.isdigit()):  # require a prefix length, not a netmask
        return None
    try:
        return ip_network(text, strict=False)
    except ValueError:
        return None


def is_within(host: str, text: str) -> bool:
    """Return whether an address normalised by ``java_host`` is in the network ``text``."""
    found = network(text)
    try:
        return found is not None and ip_address(host) in found
    except ValueError:
        return False
