"""The HTTP server on a node's metrics port. It serves ``/ready`` for load balancers, and the metrics on other paths.

Requests run in their own threads, so a slow scrape delays neither a health check nor the gateway's clients.
"""

import asyncio
import socket
import sys
import threading
from collections.abc import Callable, Iterable
from socketserver import ThreadingMixIn
from typing import Any, Final
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from raylog.gateway.readiness import ReadyState
from raylog.model.config import HostPort

_STATE_S_MAX: Final = 5.0
"""How long the gateway's event loop may take to report its state, before it is considered hung."""


class _Handler(WSGIRequestHandler):
    timeout = 30

    def log_message(self, format: str, *args: object) -> None:
        """Log nothing, because health checks arrive every few seconds."""


class _Server(ThreadingMixIn, WSGIServer):
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, address: HostPort) -> None:
        self.address_family, *_, found = socket.getaddrinfo(
            address.host, address.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )[0]
        super().__init__((str(found[0]), address.port), _Handler)

    def handle_error(self, request: Any, client_address: Any) -> None:
        if not isinstance(sys.exception(), OSError):  # health checkers routinely reset their connections
            super().handle_error(request, client_address)


def start_server(address: HostPort, metrics: WSGIApplication, state: Callable[[], ReadyState]) -> None:
    """Start the HTTP server for ``/ready`` and the metrics in a background thread, which runs until the process exits.

    ``state`` returns the gateway's readiness, and is called on the caller's event loop. Raises OSError if the address
    cannot be bound.
    """
    loop = asyncio.get_running_loop()

    async def check() -> tuple[bool, str]:
        current = state()
        return current is ReadyState.READY, current.value

    def respond(request: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        if request["PATH_INFO"].rstrip("/") != "/ready":
            return metrics(request, start_response)
        try:
            is_ready, text = asyncio.run_coroutine_threadsafe(check(), loop).result(_STATE_S_MAX)
        except TimeoutError:
            is_ready, text = False, "The node's gateway is not responding."
        body = f"{text}\n".encode()
        headers = [("Content-Type", "text/plain"), ("Content-Length", str(len(body))), ("Cache-Control", "no-store")]
        start_response("200 OK" if is_ready else "503 Service Unavailable", headers)
        return [] if request["REQUEST_METHOD"] == "HEAD" else [body]

    server = _Server(address)
    server.set_app(respond)
    threading.Thread(target=server.serve_forever, name="node-http", daemon=True).start()
