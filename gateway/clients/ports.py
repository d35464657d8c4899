"""Binds the ports of a gateway's listeners."""

import socket
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack, suppress
from typing import Final

from raylog.model.config import HostPort
from raylog.model.errors import InvalidError
from raylog.model.routing import BrokerEndpoint
from raylog.model.settings.listeners import Listener

_FREE_PORT_RETRIES: Final = 20

Bind = Callable[..., socket.socket]


def bind_listeners(listeners: Sequence[Listener], port: int, bind: Bind, *, is_shared: bool) -> list[socket.socket]:
    """Bind and return one socket per listener, the first one on ``port``. Port 0 selects free ports.

    The other listeners' ports keep their configured distance from the first. Raises InvalidError if that puts one
    outside the valid range, and OSError if an address cannot be bound.
    """
    for _ in range(0 if port else _FREE_PORT_RETRIES):
        with suppress(OSError, InvalidError):  # the first port determines the others, which may be in use
            return _bind_once(listeners, port, bind, is_shared=is_shared)
    return _bind_once(listeners, port, bind, is_shared=is_shared)


def _bind_once(listeners: Sequence[Listener], port: int, bind: Bind, *, is_shared: bool) -> list[socket.socket]:
    ports = [listener.bind.port for listener in listeners]
    with ExitStack() as on_failure:
        sockets = [bind(listeners[0].bind.host, port, reuse_port=is_shared)]
        on_failure.callback(sockets[0].close)
        for listener in listeners[1:]:
            address = listener.bind_on(sockets[0].getsockname()[1])
            if not 0 < address.port <= 65535:
                raise InvalidError(
                    f"The label raylog.io/port={port} moves the listener {listener.name} to the invalid port "
                    f"{address.port}: choose another port."
                )
            is_ipv6_only = address.host == "::" and ports.count(listener.bind.port) > 1
            sockets.append(
                bind(address.host, address.port, reuse_port=is_shared and port != 0, is_ipv6_only=is_ipv6_only)
            )
            on_failure.callback(sockets[-1].close)
        on_failure.pop_all()
    return sockets


def require_own_ports(
    listeners: Sequence[Listener], node: str, own: HostPort, brokers: Iterable[BrokerEndpoint]
) -> None:
    """Raise InvalidError if another node on the same host uses one of this node's ports for a different listener.

    Gateways share ports (SO_REUSEPORT), so binding would succeed, and an open listener could receive the connections
    of a secured one. ``own`` is this node's registered address.
    """
    ports = {listener.bind_on(own.port).port for listener in listeners}
    for other in brokers:
        is_neighbour = other.node_id != node and other.host == own.host and other.port != own.port
        if is_neighbour and (shared := ports & {listener.bind_on(other.port).port for listener in listeners}):
            raise InvalidError(
                f"The nodes '{node}' and '{other.node_id}' would use port {min(shared)} for different listeners: set "
                "their raylog.io/port labels further apart."
            )
