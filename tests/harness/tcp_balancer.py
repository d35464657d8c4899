"""A round-robin TCP load balancer on the loopback interface."""

import socket
import socketserver
import threading
from contextlib import suppress
from itertools import count


class TcpBalancer(socketserver.ThreadingTCPServer):
    """Forwards each connection to the next of ``ports``. Use it as a context manager that outlives its backends."""

    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.ports: list[int] = []
        """The backends for new connections. Replacing the list does not affect open connections."""
        self._backends: dict[socket.socket, int] = {}
        self._turns = count()

    @property
    def connected(self) -> list[int]:
        """The backend of each open connection."""
        return list(self._backends.values())

    def disconnect(self) -> None:
        """Close all open connections."""
        for client in list(self._backends):
            with suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def __enter__(self) -> TcpBalancer:
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *error: object) -> None:
        self.shutdown()
        self.server_close()

    def finish_request(self, request: socket.socket, client_address: object) -> None:
        if not (ports := self.ports):
            return
        port = ports[next(self._turns) % len(ports)]
        with suppress(OSError), socket.create_connection(("127.0.0.1", port)) as backend:
            self._backends[request] = port
            requests = threading.Thread(target=_copy, args=(request, backend))
            requests.start()
            _copy(backend, request)
            requests.join()
            del self._backends[request]


def _copy(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(65536):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)
