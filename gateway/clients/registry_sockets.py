"""The Unix sockets through which a node's schema registry connects to a gateway as a Kafka client.

Only the operating system user that runs Raylog can open them.
"""

import socket
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from raylog.model.schemas_topic import LOGIN_SOCKET, REGISTRY_SOCKET
from raylog.model.security import ListenerSecurity
from raylog.model.settings.listeners import Listener


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistrySockets:
    folder: Path
    security: ListenerSecurity
    """How the registry's clients authenticate."""

    def bind(self, first: Listener) -> Iterator[tuple[Listener, socket.socket]]:
        """Bind the Unix sockets to which the schema registry connects, and yield each as (listener, socket).

        One socket is for the registry's own requests. With SASL, the registry uses a second socket to verify its
        clients' credentials. Both listeners copy the bind address of ``first``, the cluster's first listener, although
        they do not listen on it.
        """
        local = replace(Listener.sole(first.bind), name="(schema registry)", is_unix_socket=True)
        yield replace(local, is_registry=True), self._bound(REGISTRY_SOCKET)
        if self.security.sasl:
            # HTTP has no SCRAM, so a password is verified with PLAIN wherever the listener accepts passwords.
            mechanisms = tuple("PLAIN" if name.startswith("SCRAM") else name for name in self.security.mechanisms)
            yield replace(local, security=ListenerSecurity(sasl=True, mechanisms=mechanisms)), self._bound(LOGIN_SOCKET)

    def _bound(self, name: str) -> socket.socket:
        self.folder.mkdir(mode=0o700, exist_ok=True)
        (self.folder / name).unlink(missing_ok=True)
        bound = socket.socket(socket.AF_UNIX)
        bound.bind(str(self.folder / name))
        return bound
