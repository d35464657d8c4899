"""Runs Kafka-protocol servers, each in its own process tree on a free loopback port.

Starting a server makes the calling program treat SIGTERM like Ctrl-C, so that it stops its servers before it exits.
"""

import os
import shutil
import signal
import subprocess
import tempfile
import threading
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self

import psutil
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

from raylog.lab.command import RAYLOG
from raylog.lab.faults import cut_power
from raylog.lab.ports import free_port
from raylog.model.errors import RaylogError
from raylog.model.runtime.clock import SystemClock, block

_READY_S_MAX = 180.0
_POLL_INTERVAL_S = 0.2
_STOP_S_MAX = 30.0
_LOG_LINES_SHOWN = 25


def interrupt_on_sigterm() -> None:
    """Make SIGTERM raise KeyboardInterrupt. By default, Python would exit immediately and leave the servers running.

    Does nothing if the program has its own handler, or outside the main thread.
    """
    if threading.current_thread() is threading.main_thread() and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
        signal.signal(signal.SIGTERM, _interrupt)


def _interrupt(_number: int, _frame: object) -> None:
    # ``timeout`` sends the signal twice, and the second must not interrupt the cleanup.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    raise KeyboardInterrupt


class ServerError(RaylogError):
    """The server failed to start or exited unexpectedly. The message ends with the last lines of its log."""


@dataclass(kw_only=True)
class Server(ABC):
    """A server that runs for the duration of the context, and is also stopped on SIGTERM. Subclasses provide
    ``command``."""

    name: str
    title: str
    parent: Path | None = None
    """Where to create the server's folder, which is then kept. If None, a temporary folder is used and removed on
    exit."""
    client_settings: dict[str, str] = field(default_factory=dict)
    """Settings that clients need in addition to the server's address."""
    environment: dict[str, str] = field(default_factory=dict)
    folder: Path = field(init=False)
    port: int = field(init=False)
    started_in_s: float = field(init=False, default=0.0)
    _process: subprocess.Popen[bytes] | None = field(init=False, default=None)

    @property
    def bootstrap(self) -> str:
        return f"127.0.0.1:{self.port}"

    @property
    def connection(self) -> dict[str, str]:
        """The librdkafka settings for connecting to this server."""
        return {"bootstrap.servers": self.bootstrap, **self.client_settings}

    def admin(self) -> AdminClient:
        return AdminClient({**self.connection, "log_level": 0})

    @abstractmethod
    def command(self) -> Sequence[str]:
        """Prepare the server's files under ``folder``, and return its command line."""

    def __enter__(self) -> Self:
        self.folder = Path(tempfile.mkdtemp(prefix=f"raylog-{self.name}-", dir=self.parent))
        self.port = free_port()
        try:
            self.start()
        except BaseException:
            self._leave()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._leave()

    def start(self) -> None:
        """Start the server, and wait until it is ready. It keeps any data that is already in its folder. Raises
        ServerError if it fails to start."""
        interrupt_on_sigterm()
        clock = SystemClock()
        begun = clock.monotonic()
        with (self.folder / "log").open("ab") as log:
            self._process = subprocess.Popen(
                self.command(),
                stdout=log,
                stderr=subprocess.STDOUT,
                stdin=subprocess.DEVNULL,
                env={**os.environ, **self.environment},
                start_new_session=True,
            )
        self._wait_until_ready(clock, begun + _READY_S_MAX)
        self.started_in_s = clock.monotonic() - begun

    def stop(self) -> None:
        """Request a graceful shutdown, then kill any remaining processes."""
        family = self.processes()
        if family:
            family[0].send_signal(signal.SIGINT)
            _, alive = psutil.wait_procs(family, timeout=_STOP_S_MAX)
            cut_power(alive)
        self._reap()

    def kill(self) -> None:
        """Kill all the server's processes, simulating a power loss."""
        cut_power(self.processes())
        self._reap()

    def restart(self) -> None:
        """Stop the server gracefully and start it again."""
        self.stop()
        self.start()

    def processes(self) -> list[psutil.Process]:
        """Return the server's process and its descendants, or an empty list if it has exited."""
        if self._process is None or self._process.poll() is not None:
            return []
        root = psutil.Process(self._process.pid)
        return [root, *root.children(recursive=True)]

    def check_alive(self) -> None:
        if self._process is not None and self._process.poll() is not None:
            raise ServerError(f"{self.title} has stopped with status {self._process.returncode}:\n{self._log_end()}")

    def _wait_until_ready(self, clock: SystemClock, deadline_s: float) -> None:
        admin = self.admin()
        while clock.monotonic() < deadline_s:
            self.check_alive()
            try:
                if admin.list_topics(timeout=1.0).brokers:
                    return
            except KafkaException:
                block(_POLL_INTERVAL_S)
        raise ServerError(f"{self.title} did not respond within {_READY_S_MAX:.0f} s:\n{self._log_end()}")

    def _reap(self) -> None:
        if self._process is not None:
            self._process.wait()
            self._process = None

    def _leave(self) -> None:
        self.stop()
        if self.parent is None:
            shutil.rmtree(self.folder, ignore_errors=True)

    def _log_end(self) -> str:
        lines = (self.folder / "log").read_text(errors="replace").splitlines()
        return "\n".join(lines[-_LOG_LINES_SHOWN:])


@dataclass(kw_only=True)
class RaylogServer(Server):
    name: str = "raylog"
    title: str = "raylog serve"
    wal: str = "file"
    """The WAL class of all topics."""
    wal_query: str = ""
    store_query: str = ""
    options: tuple[str, ...] = ()
    """Additional ``raylog serve`` options."""

    def command(self) -> Sequence[str]:
        wal_folder = self.folder / "wal"
        wal_folder.mkdir(exist_ok=True)
        url = f"file://{wal_folder}" if self.wal == "file" else "object:"
        return [
            *RAYLOG,
            "serve",
            f"--listen={self.bootstrap}",
            f"--store={self.store()}",
            f"--wal={self.wal}={url}{self.wal_query}",
            f"--default-wal={self.wal}",
            f"--metrics=127.0.0.1:{free_port()}",
            *self.options,
        ]

    def store(self) -> str:
        """Return the bucket's URL."""
        return f"file://{self.folder / 'bucket'}{self.store_query}"
