"""Run a case's topic and clients.

A zone's clients share one process, by default on that zone's client host, and bootstrap from all nodes.
"""

import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from confluent_kafka import ConsumerGroupState, KafkaException

from bench import java_tools
from bench.traffic.cases import MIB, RECORD_BYTES, Case
from bench.traffic.ledger import Ledger
from raylog.client import connection, topics
from raylog.client.cluster import Cluster
from raylog.protocol.batches import batch
from tests.hosts import health, network
from tests.hosts.enclosure import folder
from tests.hosts.host import PROJECT, HostError

_JAVA_SOURCE: Final = Path(__file__).with_name("ZoneClients.java")
_WAIT_S_MAX: Final = 120.0
_FLUSH_S_MAX: Final = 300.0
_POLL_S: Final = 0.5
_SAMPLED_PARTITIONS: Final = 8


def nodes_of(case: Case) -> Sequence[str]:
    return (*network.NODES, *network.MORE_NODES)[: case.nodes]


@dataclass(frozen=True, slots=True, kw_only=True)
class Site:
    """Where the clients run."""

    bootstrap: str
    folder: Path
    launchers: Mapping[str, Sequence[str]]
    """For each zone, the words that precede its clients' command."""
    authority: Path | None = None
    """If set, the clients use TLS and trust this certificate."""

    def cluster(self) -> Cluster:
        tls = {"security.protocol": "SSL", "ssl.ca.location": str(self.authority)} if self.authority else {}
        return Cluster(bootstrap=self.bootstrap, timeout_s=_WAIT_S_MAX, properties=tls)


def client_hosts(case: Case, names: Sequence[str] = network.CLIENTS) -> Site:
    """Return a site on these client hosts. It has its own folder, so that several loads can run concurrently."""
    launchers = {network.ZONES[name]: network.inside(name) for name in names}
    own = folder() / "clients" / case.name
    own.mkdir(parents=True, exist_ok=True)
    return Site(bootstrap=health.bootstrap(*nodes_of(case)), folder=own, launchers=launchers)


class Load:
    """A case's load. ``running`` creates the topic and runs the clients, and ``ledger`` then has every record's
    outcome."""

    def __init__(self, case: Case, site: Site | None = None) -> None:
        self._case = case
        self._site = site or client_hosts(case)
        self._groups = [f"{case.name}-{number}" for number in range(case.groups)]
        self._cluster = self._site.cluster()
        self._clients: dict[str, subprocess.Popen[bytes]] = {}
        self._read_bytes = dict.fromkeys(self._site.launchers, 0)
        self.ledger = Ledger(self._groups)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Create the topic and run the clients. Raises HostError.

        The producers start when the groups are stable. On exit they stop, and the groups read to the end.
        """
        wal = {"raylog.wal": "fast"} if self._case.wal == "file" else {}
        settings = {**wal, **self._case.topic_settings}
        topics.create_topics(self._cluster, [self._case.name], partitions=self._case.partitions, settings=settings)
        with ExitStack() as stack:
            program = _program(self._case, self._site)
            for number, zone in enumerate(self._site.launchers):
                self._clients[zone] = stack.enter_context(self._start(program, zone, number))
                stack.callback(self._clients[zone].kill)
            if not self.wait_until(self._are_groups_stable):
                raise HostError(f"The groups were not stable within {_WAIT_S_MAX:.0f} s.")
            self._signal_producers()
            yield
            self._signal_producers()
            if not self.wait_until(lambda: len(self.ledger.flushed_producers) == len(self._clients), _FLUSH_S_MAX):
                raise HostError(f"The producers' last records were not acknowledged within {_FLUSH_S_MAX:.0f} s.")
            self.wait_until(self.ledger.is_all_received)  # the ledger reports what is missing

    def set_rate(self, records_per_s: float) -> None:
        """Change the combined rate of the running producers."""
        self._signal_producers(str(records_per_s / len(self._clients)))

    def mean_batch_bytes(self) -> float:
        """Return the mean batch size, sampled from the middle of some partitions so that the method suits every
        client."""
        middle = len(self.ledger.acknowledged) // self._case.partitions // 2
        brokers = self._cluster.admin.list_topics(self._case.name, timeout=_WAIT_S_MAX)
        sizes = []
        for partition in range(min(_SAMPLED_PARTITIONS, self._case.partitions)):
            leader = brokers.brokers[brokers.topics[self._case.name].partitions[partition].leader]
            request = connection.fetch_request(self._case.name, {partition: middle}, 4 * MIB, 4 * MIB)
            [response] = connection.ask_all(self._cluster, f"{leader.host}:{leader.port}", [request])
            sizes += [header.size_bytes for header in batch.headers(response.responses[0].partitions[0].records or b"")]
        return sum(sizes) / max(len(sizes), 1)

    def delete_topic(self) -> None:
        """Delete the topic, so that its compaction does not count towards the next case."""
        topics.delete_topics(self._cluster, [self._case.name])

    def _start(self, program: Sequence[str], zone: str, number: int) -> subprocess.Popen[bytes]:
        records_per_s = self._case.mib_per_s * MIB / RECORD_BYTES / len(self._site.launchers)
        arguments = [self._cluster.bootstrap, zone, self._case.name, ",".join(self._groups)]
        arguments += [str(number), str(records_per_s), str(RECORD_BYTES)]
        arguments += [f"{key}={value.format(zone=zone)}" for key, value in self._case.producer_settings.items()]
        if self._case.rotates_groups:
            arguments.append(f"rotate.members={len(self._site.launchers)}")
        if self._site.authority:
            arguments.append(f"ssl.ca.location={self._site.authority}")
        with self._events_file(zone).open("wb") as events, (self._site.folder / f"{zone}.log").open("wb") as log:
            command = [*self._site.launchers[zone], *program, *arguments]
            return subprocess.Popen(command, cwd=PROJECT, stdin=subprocess.PIPE, stdout=events, stderr=log, bufsize=0)

    def _signal_producers(self, line: str = "") -> None:
        self._check_clients()
        for client in self._clients.values():
            assert client.stdin is not None
            client.stdin.write(f"{line}\n".encode())

    def _check_clients(self) -> None:
        for zone, client in self._clients.items():
            if client.poll() is not None:
                raise HostError(f"The clients in {zone} have exited: see {self._site.folder / zone}.log.")

    def wait_until(self, is_done: Callable[[], bool], timeout_s: float = _WAIT_S_MAX) -> bool:
        """Update the ledger until the condition holds, or return False after the timeout. Raises HostError."""
        deadline = time.monotonic() + timeout_s
        while time.monotonic() < deadline:
            self._check_clients()
            self._read_events()
            if is_done():
                return True
            time.sleep(_POLL_S)
        return False

    def _read_events(self) -> None:
        for zone in self._clients:
            with self._events_file(zone).open("rb") as events:
                events.seek(self._read_bytes[zone])
                for line in events:
                    if not line.endswith(b"\n"):
                        break
                    self.ledger.add(zone, line.decode())
                    self._read_bytes[zone] += len(line)

    def _are_groups_stable(self) -> bool:
        try:
            groups = [future.result() for future in self._cluster.admin.describe_consumer_groups(self._groups).values()]
        except KafkaException:  # a coordinator is still starting
            return False
        return all(
            group.state is ConsumerGroupState.STABLE and len(group.members) == len(self._clients) for group in groups
        )

    def _events_file(self, zone: str) -> Path:
        return self._site.folder / f"{zone}.events"


def _program(case: Case, site: Site) -> Sequence[str]:
    if case.client == "librdkafka":
        return [sys.executable, "-m", "bench.traffic.zone_clients"]
    if case.client == "kafka-python":
        return [sys.executable, "-m", "bench.traffic.kafka_python"]
    classes = site.folder / "classes"
    class_path = f"{java_tools.libraries()}/*:{classes}"
    if not classes.exists():
        subprocess.run(["javac", "-proc:none", "-cp", class_path, "-d", classes, _JAVA_SOURCE], check=True)
    # The optimising compiler would compete with the cluster for CPU during much of a run. But only its code
    # uses the processor's AES instructions, without which TLS limits a client to a few MiB/s.
    compilers = [] if site.authority else ["-XX:TieredStopAtLevel=1"]
    return ["java", "-Xmx2g", *compilers, "-XX:+UseSerialGC", "-cp", class_path, _JAVA_SOURCE.stem]
