"""Starts the console of ``raylog serve`` on demand: listens on its port, and spawns its process on the first
connection.

Until then, the only overhead is a thread that samples the metrics once a minute, so that the first visitor sees the
preceding hours in the charts.
"""

import json
import os
import select
import socket
import subprocess
import sys
import threading
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import IO, Final

from raylog.console.history import History, to_json
from raylog.console.readings import IDLE_INTERVAL_S, of_folder
from raylog.console.registry import ConsoleConfig
from raylog.model.config import HostPort
from raylog.model.errors import InvalidError, RaylogError
from raylog.model.runtime.clock import Clock

AUTO: Final = "auto"
"""Selects the default address, or the next free port if that address is in use."""
_USUAL: Final = HostPort(host="127.0.0.1", port=8080)
_PORTS_TRIED: Final = 20
_BACKLOG: Final = 128
_END_S_MAX: Final = 3.0
_RESTART_DELAY_S: Final = 5.0
"""How long to wait after the console process has failed, before it may be started again."""


def reserve(address: str) -> socket.socket | None:
    """Return a socket listening on the console's address, or None if the address is empty (console disabled).
    Connections queue until the console starts.

    If ``address`` is ``AUTO``, the default port is tried first and then others. The result is None if none is free.
    Raises InvalidError if an explicit address cannot be used.
    """
    if not address:
        return None
    if address != AUTO:
        wanted = HostPort.parse(address)
        try:
            return _bound(wanted)
        except OSError as error:
            raise InvalidError(
                f"The address {wanted} cannot be used ({error.strerror}): stop the process listening on it, or choose "
                "another address."
            ) from error
    for port in (*range(_USUAL.port, _USUAL.port + _PORTS_TRIED), 0):
        with suppress(OSError):
            return _bound(HostPort(host=_USUAL.host, port=port))
    return None


def _bound(address: HostPort) -> socket.socket:
    family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
    bound = socket.socket(family, socket.SOCK_STREAM)
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.bind((address.host, address.port))
        bound.listen(_BACKLOG)  # until the socket listens, another server could still bind the address
    except OSError:
        bound.close()
        raise
    return bound


class ConsoleLauncher:
    """Watches the console's port, and starts the console process when a browser connects."""

    def __init__(self, bound: socket.socket, served: ConsoleConfig, logs: str, clock: Clock) -> None:
        """Prepare to start a console with the configuration ``served`` on the listening socket ``bound``.

        ``logs`` is the directory for the console's log file.
        """
        self._listening = bound
        self._served = served
        self._logs = logs
        self._history = History()
        self._read = of_folder(Path(served.metrics_folder), clock) if served.metrics_folder else None
        self._wake, self._woken = os.pipe()
        self._thread = threading.Thread(target=self._run, name="console-door", daemon=True)

    @property
    def url(self) -> str:
        host, port = self._listening.getsockname()[:2]
        return f"{'https' if self._served.certificate else 'http'}://{HostPort(host=host, port=port)}"

    def open(self) -> None:
        self._thread.start()

    def close(self) -> None:
        """Stop the console process and close the port."""
        os.close(self._woken)
        self._thread.join(_END_S_MAX + 1)
        os.close(self._wake)
        self._listening.close()

    def _run(self) -> None:
        while self._wait_readable(self._listening):
            with self._spawn() as console:
                assert console.stdin is not None
                assert console.stdout is not None
                self._wait_readable(console.stdout)  # the process prints nothing, so this waits for its exit
                console.stdin.close()
                try:
                    code = console.wait(_END_S_MAX)
                except subprocess.TimeoutExpired:
                    console.kill()
                    code = 0
            if code and not select.select([self._wake], [], [], _RESTART_DELAY_S)[0]:
                self._close_queued_connections()

    def _wait_readable(self, wanted: socket.socket | IO[bytes]) -> bool:
        """Wait until the socket or pipe ``wanted`` is readable. Meanwhile, sample the cluster's metrics once a minute
        for the charts. Return False if the launcher is closed first."""
        while True:
            ready = select.select([self._wake, wanted], [], [], IDLE_INTERVAL_S)[0]
            if ready:
                return self._wake not in ready
            with suppress(RaylogError):
                if self._read is not None:
                    self._history.add(self._read())

    def _spawn(self) -> subprocess.Popen[bytes]:
        number = self._listening.fileno()
        console = subprocess.Popen(
            [sys.executable, "-m", "raylog.console"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            pass_fds=(number,),
            start_new_session=True,  # Ctrl-C must reach only the parent, which then stops this process
        )
        order = {
            "served": asdict(self._served),
            "logs": self._logs,
            "socket": number,
            "history": to_json(self._history.readings),
        }
        assert console.stdin is not None
        with suppress(BrokenPipeError):
            console.stdin.write(json.dumps(order).encode() + b"\n")
            console.stdin.flush()
        return console

    def _close_queued_connections(self) -> None:
        """Close the queued connections, so that only a new connection restarts the console process."""
        while select.select([self._listening], [], [], 0)[0]:
            self._listening.accept()[0].close()
