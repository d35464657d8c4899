"""Measure how soon an overloaded cluster gains throughput from new nodes: ``make bench NAME=scale-out``.

A real Ray cluster runs on this machine, with a folder as its bucket. Each node is capped to a fraction of a core, so
that a new node adds capacity. The producers of ``bench.traffic`` overload the cluster with one record per batch, and
one group consumes. Then the number of nodes doubles. A new node is *ready* when Metadata first lists its broker. Times
count from the first node that is ready. Two things make up for the small machine:

- Nodes can only join one after another. So each is almost paused until the last has joined. They then start their roles
  together, as separate machines would, and get their caps when they are ready.
- Consecutive cases with the same nodes share a cluster. Its new nodes are drained after each case, which ends their
  roles, and return to service in the next.

The cases ``LIBRARY[-idempotent][-tls]`` offer twice the capacity, and buffer the whole backlog. In the others,
producers keep a buffer of 32 MiB full, or 4 MiB in ``librdkafka-object``.

Balancing and the clients' metadata refresh have their default settings. The benchmark fails unless every record is in
the log once, in order and at the reported offset.
"""

import tempfile
import time
from bisect import bisect_left
from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from itertools import groupby, product
from pathlib import Path
from typing import Annotated, Final, NamedTuple, get_args

import trustme
import typer

from bench.harness import frame
from bench.harness.cpu_caps import CpuCap
from bench.harness.report import number
from bench.harness.servers import ServerError
from bench.traffic.cases import MIB, Case, Library
from bench.traffic.ledger import Ledger
from bench.traffic.load import Load, Site
from raylog.client.cluster import Cluster
from raylog.lab.ray_cluster import RayCluster, RayNode

BEFORE_S: Final = 20
WINDOW_S: Final = 10
AFTER_S: Final = 45
_REPORTED_S: Final = (10, 20, 30)
_OFFERED_PER_S_MIN: Final = 200
"""Keeps a producer's slow start from lowering its rate."""
_PAUSED_CORES: Final = 0.05
_STARTING_CORES: Final = 1.0
_OVERLOAD: Final = Case(name="", mib_per_s=1000, groups=1, topic_settings={"retention.ms": "600000"})
_CONFIG: Final = "[limits.compaction]\ninterval_s = 3600.0\n"
"""Postpones compaction tasks, whose processes take half a minute to start on a capped node."""


class Setup(NamedTuple):
    case: Case
    zones: Sequence[str]
    """The zone of each first node, and of each new one."""
    cores: float
    """The cap of each node."""
    has_tls: bool = False
    overload: float | None = None
    """If set, the producers' rate becomes this multiple of the first nodes' throughput."""


class Run(NamedTuple):
    ledger: Ledger
    added_s: float
    """When the first new node began to join, on the wall clock."""
    ready_s: float


def _at_twice_the_capacity() -> Iterator[Setup]:
    for has_tls, client, is_idempotent in product((False, True), get_args(Library), (False, True)):
        name = client + "-idempotent" * is_idempotent + "-tls" * has_tls
        settings = {
            "enable.idempotence": str(is_idempotent).lower(),
            "batch.size": "16384",
            "buffer.memory": str(900 * MIB),
        }
        case = replace(_OVERLOAD, name=name, client=client, wal="file", mib_per_s=5, producer_settings=settings)
        cores = 0.15 if client == "kafka-python" else 0.25  # this producer is too slow to overload more
        yield Setup(case, zones=("a",), cores=cores, has_tls=has_tls, overload=2)


_SETUPS: Final = (
    *_at_twice_the_capacity(),
    Setup(
        replace(_OVERLOAD, name="java-file", client="java", wal="file", producer_settings={}),
        zones=("a",),
        cores=0.25,
    ),
    Setup(
        replace(
            _OVERLOAD, name="librdkafka-object", producer_settings={"batch.size": "16384", "buffer.memory": "4194304"}
        ),
        zones=("a", "b", "c"),
        cores=0.2,
    ),
    Setup(
        replace(_OVERLOAD, name="librdkafka-backlog", producer_settings={"batch.size": "16384"}),
        zones=("a", "b", "c"),
        cores=0.2,
    ),
)
SETUPS: Final = {setup.case.name: setup for setup in _SETUPS}
_DEFAULT_CASES: Final = [name for name, setup in SETUPS.items() if setup.has_tls]


def scale_out(
    case: Annotated[
        list[str] | None, typer.Option(help="Run these cases instead of those with TLS, such as java.")
    ] = None,
) -> frame.Table:
    """Measure the throughput of an overloaded cluster before and after it doubles."""
    if unknown := set(case or ()) - SETUPS.keys():
        raise ServerError(f"There is no case '{min(unknown)}': choose from {', '.join(SETUPS)}.")
    setups = [SETUPS[name] for name in case or _DEFAULT_CASES]
    after = (f"{end_s - WINDOW_S} to {end_s} s after" for end_s in _REPORTED_S)
    table = [["records/s", "offered", "before", *after, "gain"]]
    with closing(clusters(setups)) as turns:
        for nodes, setup in turns:
            table.append([setup.case.name, *figures(double(nodes, setup, _REPORTED_S[-1]))])
            frame.CONSOLE.print("  ".join(table[-1]), style="dim")
    return table


def clusters(setups: Iterable[Setup]) -> Generator[tuple[Nodes, Setup]]:
    """Yield each setup with a cluster in which only its first nodes serve."""
    for _, group in groupby(setups, lambda setup: (setup.zones, setup.case.wal, setup.has_tls)):
        alike = list(group)
        with ExitStack() as stack:
            nodes = Nodes(alike[0], stack)
            for setup in alike:
                nodes.halve()
                yield nodes, setup


class Nodes:
    """A Ray cluster with one or two nodes in each zone, which ends with ``stack``."""

    def __init__(self, setup: Setup, stack: ExitStack) -> None:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raylog-scale-out-")))
        self._zones = zones = setup.zones
        names = [f"{zone}{turn}" for turn in (1, 2) for zone in zones]
        self._caps = {name: stack.enter_context(closing(CpuCap(name, _STARTING_CORES))) for name in names}
        self._cluster = stack.enter_context(closing(RayCluster(folder)))
        self._new: dict[str, RayNode] = {}
        first = [self._cluster.add_node(f"{zone}1", is_head=zone == zones[0], zone=zone) for zone in zones]
        self.site = Site(
            bootstrap=",".join(node.bootstrap for node in first),
            folder=folder,
            launchers=dict.fromkeys(zones, ()),
            authority=folder / "authority.pem" if setup.has_tls else None,
        )
        self._raylog("start", *_start_options(setup.case, self.site))
        for node in first:
            self._caps[node.name].add(node.family())

    def cap(self, cores: float) -> None:
        for cap in self._caps.values():
            cap.set(cores)

    def double(self) -> dict[int, CpuCap]:
        """Add the new nodes, let them start their roles, and return their caps by Kafka port."""
        for zone in self._zones:
            name = f"{zone}2"
            self._caps[name].set(_PAUSED_CORES)
            if name in self._new:
                self._raylog("drain", name, "--undo")
            else:
                self._new[name] = self._cluster.add_node(name, zone=zone)
                self._caps[name].add(self._new[name].family())
        for name in self._new:
            self._caps[name].set(_STARTING_CORES)
        return {node.port: self._caps[name] for name, node in self._new.items()}

    def halve(self) -> None:
        for name in self._new:
            self._raylog("drain", name)

    def _raylog(self, *arguments: str) -> None:
        self._cluster.raylog(*arguments, "--address", self._cluster.address)


def _start_options(case: Case, site: Site) -> Iterator[str]:
    """Create the files that the options name. A spare worker's start would take a capped node for a minute."""
    (site.folder / "wal").mkdir()
    (config := site.folder / "raylog.toml").write_text(_CONFIG)
    wal = f"fast={(site.folder / 'wal').as_uri()}" if case.wal == "file" else "object=object:"
    yield from ("--store", f"{site.folder}/bucket", "--listen", "127.0.0.1:9092", "--metrics", "", "--spares", "0")
    yield from ("--wal", wal, "--default-wal", wal.partition("=")[0], "--config", str(config))
    if site.authority:
        issuer, certificate = trustme.CA(), str(site.folder / "server.pem")
        issuer.cert_pem.write_to_path(str(site.authority))
        issuer.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(certificate)
        yield from ("--tls-certificate", certificate)


def double(nodes: Nodes, setup: Setup, after_s: float = AFTER_S) -> Run:
    """Run the load, and double the cluster. Raises ServerError."""
    with _overloaded(nodes, setup) as load:
        added_s = time.time()
        ready_s = _cap_when_ready(load, nodes.site.cluster(), nodes.double(), setup.cores)
        time.sleep(after_s)
    return Run(load.ledger, added_s, ready_s)


def capacity(nodes: Nodes, setup: Setup) -> float:
    """Return the records per second that the first nodes accept. Raises ServerError."""
    with _overloaded(nodes, setup) as load:
        end_s = time.time()
    return _rate(_acknowledged_s(load.ledger), end_s)


@contextmanager
def _overloaded(nodes: Nodes, setup: Setup) -> Iterator[Load]:
    """Provide a load that has run on capped nodes for ``BEFORE_S``, and audit it afterwards."""
    load = Load(setup.case, nodes.site)
    with load.running():
        if not load.wait_until(lambda: bool(load.ledger.acknowledged)):
            raise ServerError(f"{setup.case.name}: No record was acknowledged.")
        nodes.cap(setup.cores)
        _warm_up(load, setup.overload)
        yield load
        nodes.cap(_STARTING_CORES)  # capped nodes would need minutes for a large backlog
    if violations := load.ledger.violations():
        raise ServerError(" ".join((f"{setup.case.name}:", *violations)))
    load.delete_topic()


def _warm_up(load: Load, factor: float | None) -> None:
    """Run the load on the first nodes. With a factor, keep offering that multiple of their recent throughput."""
    began_s = time.time()

    def adjust() -> bool:
        now_s = time.time()
        if factor and now_s > began_s + 1:
            served = _rate(_acknowledged_s(load.ledger), now_s, (now_s - began_s) / 2)
            load.set_rate(max(factor * served, _OFFERED_PER_S_MIN))
        return now_s >= began_s + BEFORE_S

    load.wait_until(adjust)


def _cap_when_ready(load: Load, cluster: Cluster, starting: dict[int, CpuCap], cores: float) -> float:
    """Cap each starting node once Metadata lists it, and return the time of the first."""
    ready_s = []

    def are_ready() -> bool:
        for broker in cluster.admin.list_topics(timeout=30).brokers.values():
            if broker.port in starting:
                starting.pop(broker.port).set(cores)
                ready_s.append(time.time())
        return not starting

    if not load.wait_until(are_ready):
        raise ServerError("A new node has not become a broker.")
    return ready_s[0]


def figures(run: Run) -> list[str]:
    """Return the offered rate, the throughput before and after, and the last window's gain."""
    sent_s, done_s = (sorted(times) for times in zip(*run.ledger.acknowledged.values(), strict=True))
    offered = _rate(sent_s, run.ready_s + _REPORTED_S[-1], _REPORTED_S[-1])
    before, after = _rate(done_s, run.added_s), [_rate(done_s, run.ready_s + end_s) for end_s in _REPORTED_S]
    return [*map(number, (offered, before, *after)), f"{after[-1] / before:.2f}x"]


def _acknowledged_s(ledger: Ledger) -> list[float]:
    return sorted(timing.done_s for timing in ledger.acknowledged.values())


def _rate(times_s: Sequence[float], end_s: float, seconds: float = WINDOW_S) -> float:
    return (bisect_left(times_s, end_s) - bisect_left(times_s, end_s - seconds)) / seconds


if __name__ == "__main__":
    frame.run(scale_out)
