"""Finds unused TCP ports."""

import secrets
import socket
from contextlib import suppress

_PORTS = range(20_000, 32_768)
"""The ports to choose from. They lie above Ray's worker ports (10002 to 19999) and below the ephemeral ports (from
32768 on Linux, 49152 elsewhere). Ray binds dozens of ephemeral ports at startup, so one chosen in advance would often
be taken."""


def free_port() -> int:
    """Return a free port of the loopback interface. Another program may take it before the caller does, but hardly ever
    will."""
    while True:
        port = secrets.choice(_PORTS)
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
