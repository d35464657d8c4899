"""Measure how soon an overloaded cluster gains throughput from new nodes: ``make bench NAME=scale-out``.

A real Ray cluster runs on this machine, with a folder as its bucket. Each node is capped to a fraction of a core, so
that a new node adds capacity. The producers of ``bench.traffic`` send as much as the cluster accepts, one record per
batch, and one group consumes it. Then the number of nodes doubles. A new node is *ready* when Metadata first lists its
broker. Times count from the first node that is ready. Two things make up for the small machine:

- Nodes can only join one after another. So each is almost paused until the last has joined. They then start their roles
  together, as separate machines would, and get their caps when they are ready.
- The usual producer buffer of 32 MiB is many seconds of a capped node's work, so ``librdkafka-object`` has 4 MiB.
  ``librdkafka-backlog`` keeps the 32 MiB. Its producers have no idempotence, and are too far behind to be redirected at
  once (docs/design/redirects.md).

Balancing and the clients' metadata refresh have their default settings. The benchmark fails unless every acknowledged
record is in the log once, in order and at the reported offset.
"""

import tempfile
import time
from bisect import bisect_left
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Final, NamedTuple

import typer
from confluent_kafka.admin import AdminClient

from bench import frame
from bench.cpu_caps import CpuCap
from bench.report import number
from bench.servers import ServerError
from bench.traffic.cases import Case
from bench.traffic.ledger import Ledger
from bench.traffic.load import Load, Site
from raylog.lab.ray_cluster import RayCluster, RayNode

_WARM_UP_S: Final = 10
WINDOW_S: Final = 10
AFTER_S: Final = 45
_PAUSED_CORES: Final = 0.05
_STARTING_CORES: Final = 1.0
GAIN: Final = 1.25
_OVERLOAD: Final = Case(name="", mib_per_s=1000, groups=1, topic_settings={"retention.ms": "600000"})
"""The short retention postpones compaction tasks, whose processes take half a minute to start on a capped node."""


class Setup(NamedTuple):
    case: Case
    zones: Sequence[str]
    """The zone of each first node, and of each new one."""
    cores: float
    """The cap of each node."""


class Run(NamedTuple):
    ledger: Ledger
    added_s: float
    """When the first new node began to join, on the wall clock."""
    ready_s: float


_SETUPS: Final = (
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


def scale_out(
    case: Annotated[list[str] | None, typer.Option(help="Only these cases, such as java-file.")] = None,
) -> frame.Table:
    """Measure the throughput of an overloaded cluster before and after it doubles."""
    if unknown := set(case or ()) - SETUPS.keys():
        raise ServerError(f"There is no case '{min(unknown)}': choose from {', '.join(SETUPS)}.")
    header = [
        "client and WAL",
        "nodes",
        "before, records/s",
        "20 to 30 s after",
        "35 to 45 s after",
        "a quarter more after, s",
    ]
    return [header, *(_measure(SETUPS[name]) for name in case or SETUPS)]


def _measure(setup: Setup) -> list[str]:
    ledger, added_s, ready_s = double(setup)
    acknowledged_s = sorted(timing.done_s for timing in ledger.acknowledged.values())
    nodes = len(setup.zones)
    return [setup.case.name, f"{nodes} to {2 * nodes}", *figures(acknowledged_s, added_s, ready_s)]


def double(setup: Setup) -> Run:
    """Run the load, and double the cluster. Raises ServerError."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raylog-scale-out-")))
        names = [f"{zone}{turn}" for turn in (1, 2) for zone in setup.zones]
        caps = {name: stack.enter_context(closing(CpuCap(name, setup.cores))) for name in names}
        cluster = stack.enter_context(closing(RayCluster(folder)))
        first = _start(cluster, setup, folder)
        bootstrap = ",".join(node.bootstrap for node in first)
        load = Load(setup.case, Site(bootstrap=bootstrap, folder=folder, launchers=dict.fromkeys(setup.zones, ())))
        admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
        with load.running():
            for node in first:
                caps[node.name].add(node.family())
            time.sleep(_WARM_UP_S + WINDOW_S)
            added_s = time.time()
            ready_s = _cap_when_ready(load, admin, _join(cluster, setup, caps), setup.cores)
            time.sleep(AFTER_S)
            for cap in caps.values():
                cap.set(_STARTING_CORES)  # capped nodes would need minutes for a large backlog
    if violations := load.ledger.violations():
        raise ServerError(" ".join(violations))
    return Run(load.ledger, added_s, ready_s)


def _start(cluster: RayCluster, setup: Setup, folder: Path) -> list[RayNode]:
    """Start the first nodes. They have no spare workers, whose start would take a capped node for a minute."""
    nodes = [cluster.add_node(f"{zone}1", is_head=zone == setup.zones[0], zone=zone) for zone in setup.zones]
    (folder / "wal").mkdir()
    wal = f"fast={(folder / 'wal').as_uri()}" if setup.case.wal == "file" else "object=object:"
    cluster.raylog(
        *("start", "--address", cluster.address, "--store", f"{folder}/bucket", "--listen", "127.0.0.1:9092"),
        *("--metrics", "", "--spares", "0", "--wal", wal, "--default-wal", wal.partition("=")[0]),
    )
    return nodes


def _join(cluster: RayCluster, setup: Setup, caps: Mapping[str, CpuCap]) -> dict[int, CpuCap]:
    """Add the new nodes, let them start their roles, and return their caps by Kafka port."""
    joined = {}
    for zone in setup.zones:
        node = cluster.add_node(f"{zone}2", zone=zone)
        cap = joined[node.port] = caps[node.name]
        cap.set(_PAUSED_CORES)
        cap.add(node.family())
    for cap in joined.values():
        cap.set(_STARTING_CORES)
    return joined


def _cap_when_ready(load: Load, admin: AdminClient, starting: dict[int, CpuCap], cores: float) -> float:
    """Cap each starting node once Metadata lists it, and return the time of the first."""
    ready_s = []

    def are_ready() -> bool:
        for broker in admin.list_topics(timeout=30).brokers.values():
            if broker.port in starting:
                starting.pop(broker.port).set(cores)
                ready_s.append(time.time())
        return not starting

    if not load.wait_until(are_ready):
        raise ServerError("A new node has not become a broker.")
    return ready_s[0]


def figures(acknowledged_s: Sequence[float], added_s: float, ready_s: float) -> list[str]:
    """Return the rates before and after, and the end of the first window from which all windows show the gain."""

    def rate(end_s: float) -> float:
        return (bisect_left(acknowledged_s, end_s) - bisect_left(acknowledged_s, end_s - WINDOW_S)) / WINDOW_S

    before, after = rate(added_s), [rate(ready_s + second) for second in range(AFTER_S + 1)]
    frame.CONSOLE.print(f"records/s: {before:.0f}, then {' '.join(f'{each:.0f}' for each in after[::5])}", style="dim")
    gained_s = next((str(second) for second in range(len(after)) if min(after[second:]) >= GAIN * before), "never")
    return [number(before), number(after[30]), number(after[-1]), gained_s]


if __name__ == "__main__":
    frame.run(scale_out)
