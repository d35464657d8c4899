"""The servers under test, with methods to measure their CPU and memory use."""

import contextlib
import os
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import psutil

from raylog.lab.command import RAYLOG
from raylog.lab.ports import free_port
from raylog.lab.servers import kafka_server, server
from raylog.lab.servers.server import ServerError as ServerError

USER, PASSWORD = "bench", "mark"
"""The administrator of a secured server."""


@dataclass(kw_only=True)
class Server(server.Server):
    topic_config: dict[str, str] = field(default_factory=dict)
    """Settings for the topics created on this server."""
    replication_factor: int = 1

    def missing(self) -> str | None:
        """Return the reason why the server cannot run on this machine, or None if it can."""
        return None

    def resident_bytes(self) -> int:
        """Return the memory used by the process tree, counting shared pages once."""
        return sum(process.memory_full_info().pss for process in self.processes())

    def cpu_seconds(self) -> float:
        """Return the cumulative CPU time of the process tree."""
        return sum(sum(process.cpu_times()[:2]) for process in self.processes())

    def idle_share(self, seconds: float = 10.0) -> float:
        """Measure the fraction of a core that the server uses over ``seconds``. Send it no requests meanwhile."""
        used_s, begun = self.cpu_seconds(), time.perf_counter()
        time.sleep(seconds)
        return (self.cpu_seconds() - used_s) / (time.perf_counter() - begun)

    def external_cpu_seconds(self) -> dict[str, float]:
        """Return the cumulative CPU time of supporting services, such as MinIO, by name."""
        return {}

    def cpu_seconds_of(self, role: str) -> dict[int, float]:
        """Return the cumulative CPU time of each process of a role (``Gateway``, ``Leader``), by process id."""
        return self._of_each(role, lambda process: sum(process.cpu_times()[:2]))

    def resident_bytes_of(self, role: str) -> int:
        """Return the proportional set size (PSS) of a role's processes."""
        return sum(self._of_each(role, lambda process: process.memory_full_info().pss).values())

    def _of_each[T](self, role: str, measure: Callable[[psutil.Process], T]) -> dict[int, T]:
        found = {}
        for process in self.processes():
            with contextlib.suppress(psutil.NoSuchProcess):  # the process may have exited
                if f"{role}Actor" in " ".join(process.cmdline()):
                    found[process.pid] = measure(process)
        return found

    def drop_page_cache(self) -> None:
        """Evict the clean pages of the server's files from the page cache.

        This frees the cache for the next measurement. A deleted topic's files may remain for an hour, and the kernel
        evicts newly written pages before pages that have been read.
        """
        drop_page_cache(self.folder)


def drop_page_cache(folder: Path) -> None:
    """Evict the clean pages of a folder's files from the page cache."""
    for inner, _, names in os.walk(folder):  # os.walk skips folders that are deleted concurrently
        for name in names:
            with contextlib.suppress(OSError):  # the file may have been deleted, or be a socket
                fd = os.open(os.path.join(inner, name), os.O_RDONLY | os.O_NONBLOCK)
                try:
                    os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
                finally:
                    os.close(fd)


@dataclass(kw_only=True)
class RaylogServer(server.RaylogServer, Server):
    """``raylog serve`` with a local folder as its bucket."""


@dataclass(kw_only=True)
class OtherVersion(RaylogServer):
    """The server of another checkout, in that checkout's own environment."""

    checkout: Path

    @property
    def _program(self) -> Path:
        return self.checkout / ".venv" / "bin" / "raylog"

    def missing(self) -> str | None:
        return None if self._program.exists() else f"{self.checkout} is not set up: run make compile there."

    def command(self) -> Sequence[str]:
        # Ray's workers also import from the working directory.
        return ["env", "-C", str(self.checkout), str(self._program), *super().command()[len(RAYLOG) :]]


@dataclass(kw_only=True)
class SecuredServer(RaylogServer):
    """Raylog with TLS, authentication and ACLs. Clients authenticate as an administrator."""

    def command(self) -> Sequence[str]:
        import trustme

        authority, certificate = self.folder / "ca.pem", self.folder / "server.pem"
        if not certificate.exists():
            issuer = trustme.CA()
            issuer.cert_pem.write_to_path(str(authority))
            issuer.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(str(certificate))
        self.environment = {"RAYLOG_ADMIN": f"{USER}:{PASSWORD}"}
        self.client_settings = secured_settings(authority)
        return [*super().command(), "--sasl", f"--tls-certificate={certificate}"]


def secured_settings(authority: Path) -> dict[str, str]:
    """Return the librdkafka settings for a secured server whose certificate ``authority`` has issued."""
    return {
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": str(authority),
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.username": USER,
        "sasl.password": PASSWORD,
    }


@dataclass(kw_only=True)
class ZoneWalServer(RaylogServer):
    """Raylog with a zones WAL in three folders that simulate S3 Express, and a bucket that simulates S3 Standard."""

    store_query: str = "?latency=s3-standard"
    zones_query: str = ""
    slower_ms: float = 0.0
    """Extra latency for each request to the first WAL bucket."""

    def command(self) -> Sequence[str]:
        buckets = [self.folder / f"zone-{zone}" for zone in "abc"]
        for bucket in buckets:
            bucket.mkdir(exist_ok=True)
        brake = self.folder / "brake"
        brake.write_text(f"{self.slower_ms}")
        first, *others = (bucket.as_uri() for bucket in buckets)
        url = f"zones:{first}?brake={brake},{','.join(others)}?latency=s3-express{self.zones_query}"
        return [*super().command(), f"--wal=zones={url}", "--default-wal=zones"]


def zone_wal_servers(interval_ms: int | None) -> list[Server]:
    query = "" if interval_ms is None else f"&interval_ms={interval_ms}"
    return [
        ZoneWalServer(name=name, title=title, slower_ms=slower_ms, zones_query=query)
        for name, title, slower_ms in (
            ("zones", "zones WAL, S3 Express model", 0),
            ("zones-slow", "one bucket 50 ms slower", 50),
            ("zones-away", "one bucket away", 1e9),
        )
    ]


@dataclass(kw_only=True)
class KafkaServer(kafka_server.KafkaServer, Server):
    """Apache Kafka for comparison: 1 GiB of heap, its own defaults otherwise."""

    def cpu_seconds(self) -> float:
        """Return the cumulative CPU time without that of the JIT compiler, which is idle in a long-running broker."""
        return super().cpu_seconds() - self.jit_seconds()

    def jit_seconds(self) -> float:
        """Return the cumulative CPU time of the JIT compiler's threads."""
        used_s = 0.0
        for process in self.processes():
            for thread in process.threads():
                with contextlib.suppress(OSError):  # the thread may have exited
                    if "CompilerThre" in Path(f"/proc/{process.pid}/task/{thread.id}/comm").read_text():
                        used_s += thread.user_time + thread.system_time
        return used_s

    def _java(self, heap: str) -> list[str]:
        # Idle compiler threads must not exit, or ``jit_seconds`` would lose their CPU time.
        return [*super()._java(heap), "-XX:-UseDynamicNumberOfCompilerThreads"]


@dataclass(kw_only=True)
class ReplicatedKafka(KafkaServer):
    """Three Kafka brokers that each store every partition. CPU time and memory are summed over all three.

    The first broker is also the only controller, since records do not pass through the metadata quorum.
    """

    replication_factor: int = 3
    _controller_port: int = field(init=False, default_factory=free_port)
    _peers: list[KafkaServer] = field(init=False, default_factory=list)

    def start(self) -> None:
        self.settings = {
            "controller.quorum.voters": f"1@127.0.0.1:{self._controller_port}",
            "min.insync.replicas": "2",
            "offsets.topic.replication.factor": str(self.replication_factor),
            "transaction.state.log.replication.factor": str(self.replication_factor),
            "transaction.state.log.min.isr": "2",
        }
        super().start()
        for node_id in range(2, self.replication_factor + 1):
            peer = _KafkaBroker(
                title=f"{self.title} (broker {node_id})",
                parent=self.folder,
                libraries=self.libraries,
                cluster_id=self.cluster_id,
                settings={**self.settings, "process.roles": "broker", "node.id": str(node_id)},
            )
            self._peers.append(peer.__enter__())
            self.started_in_s += peer.started_in_s

    def stop(self) -> None:
        """Kill the brokers. A graceful shutdown would only move the leadership of partitions between them."""
        while self._peers:
            self._peers.pop().kill()
        self.kill()

    def processes(self) -> list[psutil.Process]:
        return [*super().processes(), *(process for peer in self._peers for process in peer.processes())]

    def check_alive(self) -> None:
        super().check_alive()
        for peer in self._peers:
            peer.check_alive()

    def _addresses(self) -> dict[str, str]:
        return {"listeners": f"PLAINTEXT://{self.bootstrap},CONTROLLER://127.0.0.1:{self._controller_port}"}


class _KafkaBroker(KafkaServer):
    """A Kafka node without the controller role."""

    def _addresses(self) -> dict[str, str]:
        return {"listeners": f"PLAINTEXT://{self.bootstrap}"}
