"""Parses the PROXY protocol header, with which a load balancer passes on a client's address.

Both the text form (version 1) and the binary form (version 2) are accepted, as specified in HAProxy's
``doc/proxy-protocol.txt``. Version 2's extensions (TLVs), including the optional checksum, are skipped.
"""

import re
import struct
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final

from raylog.model.config import HostPort
from raylog.model.errors import InvalidError

_V1: Final = b"PROXY "
_V1_BYTES_MAX: Final = 107
_V1_TCP: Final = re.compile(r"PROXY TCP([46]) ([0-9a-fA-F:.]+) ([0-9a-fA-F:.]+) (0|[1-9][0-9]*) (0|[1-9][0-9]*)\r\n")
_PORT_MAX: Final = 65535
_V2: Final = b"\r\n\r\n\0\r\nQUIT\n"
_V2_START: Final = struct.Struct(">12xBBH")
"""The signature, the version and command, the address family and transport, and the size of the remainder."""
_V2_LOCAL: Final = 0x20
_V2_PROXY: Final = 0x21
_V2_SOURCES: Final = {0x11: struct.Struct(">4s4xH2x"), 0x21: struct.Struct(">16s16xH2x")}
"""The source address and port within the addresses of TCP over IPv4 and IPv6."""
_V2_OTHER_FAMILIES: Final = (0x00, 0x12, 0x22, 0x31, 0x32)
"""Unspecified, UDP and Unix sockets. These are valid, but identify no TCP client."""


def is_first_line(line: bytes) -> bool:
    """Return whether a connection's first line, including its line ending, begins a PROXY protocol header.

    This distinguishes a header from an HTTP request. Version 2's signature begins with an empty line.
    """
    return line.startswith(_V1) or line == b"\r\n"


def missing_bytes(start: bytes | bytearray) -> int:
    """Return how many more bytes can be read from a socket without passing the end of its PROXY protocol header.

    ``start`` has the bytes received so far, and the result is 0 if they are a complete header. Raises InvalidError as
    soon as they cannot be the beginning of a header.
    """
    if _V1.startswith(start[: len(_V1)]):
        if start.endswith(b"\n"):
            return 0
        if len(start) >= _V1_BYTES_MAX:
            raise InvalidError(f"The PROXY header is longer than {_V1_BYTES_MAX} bytes.")
        return 1
    if not _V2.startswith(start[: len(_V2)]):
        raise InvalidError(
            "The connection does not begin with a PROXY header: enable the PROXY protocol on the load balancer, or "
            "remove this address from the listener's raylog.proxy.sources."
        )
    remainder_bytes: int = _V2_START.unpack_from(start)[2] if len(start) >= _V2_START.size else 0
    return _V2_START.size + remainder_bytes - len(start)


def client_address(header: bytes) -> HostPort | None:
    """Return the client's address from a complete header, or None if it names no client, as in a health check.

    Raises InvalidError if the header is malformed.
    """
    return _text_client(header.decode("latin-1")) if header.startswith(_V1) else _binary_client(header)


def _text_client(line: str) -> HostPort | None:
    if line.startswith(("PROXY UNKNOWN ", "PROXY UNKNOWN\r")) and line.endswith("\r\n"):
        return None
    found = _V1_TCP.fullmatch(line)
    if found is None or max(int(found[4]), int(found[5])) > _PORT_MAX:
        raise InvalidError(f"The PROXY header {line!a} is malformed.")
    parse = IPv4Address if found[1] == "4" else IPv6Address
    try:
        source, _ = parse(found[2]), parse(found[3])
    except ValueError as error:
        raise InvalidError(f"The PROXY header {line!a} has an invalid address.") from error
    return HostPort(host=str(source), port=int(found[4]))


def _binary_client(header: bytes) -> HostPort | None:
    command, family, size_bytes = _V2_START.unpack_from(header)
    if command not in (_V2_LOCAL, _V2_PROXY):
        raise InvalidError(f"The PROXY header has the unknown version or command {command:#04x}.")
    if command == _V2_LOCAL or family in _V2_OTHER_FAMILIES:
        return None
    layout = _V2_SOURCES.get(family)
    if layout is None:
        raise InvalidError(f"The PROXY header has the unknown address family {family:#04x}.")
    if size_bytes < layout.size:
        raise InvalidError("The PROXY header is too short for its addresses.")
    source, port = layout.unpack_from(header, _V2_START.size)
    return HostPort(host=str(ip_address(source)), port=port)
