"""The command behind ``make bench NAME=wal-classes``. It re-executes itself in the namespaces of ``tests/hosts``.

Each column gets a new cluster. It first carries the steady load of ``bench.traffic``. One Java producer then writes as
fast as it can, with default and with tuned settings. Finally, two nodes lose power in turn. bench/README.md describes
the method and its limits.
"""

from collections.abc import Mapping
from typing import Annotated, Final, NamedTuple

import typer

from bench import java_tools
from bench.harness import frame
from bench.harness.free_memory import wait_until_quiet
from bench.harness.report import number
from bench.harness.servers import ServerError
from bench.traffic.cases import MIB
from bench.traffic.clusters import enter_namespaces
from bench.wal_classes import losses, steady, systems
from bench.wal_classes.steady import Rows
from bench.wal_classes.systems import Column
from raylog.client import topics
from raylog.client.offsets import LATEST, list_offsets
from raylog.lab.servers import kafka_server
from tests.hosts import cluster, network
from tests.hosts.enclosure import folder
from tests.hosts.host import HostError

_JAVA_PARTITIONS: Final = 12
_JAVA_RECORD_BYTES: Final = 1000
_JAVA_ZONE: Final = network.ZONES[cluster.OTHERS[0]]
"""Unlike the zone of Ray's head, it has a leader process."""
_DEFAULT: Final = {"client.id": f"default,zone={_JAVA_ZONE}"}
_TUNED: Final = {"client.id": f"tuned,zone={_JAVA_ZONE},brokers=12", "batch.size": str(MIB), "linger.ms": "100"}
_TIMEOUT_S: Final = 120.0


class _Effort(NamedTuple):
    jit_passes_max: int
    settling_s_max: float
    warm_up_s: float
    """The time in which the steady load must use up the leaders' saved PUTs."""
    steady_s: float
    java_windows: int
    """The number of 5 s reports for which a Java producer is measured."""


_FULL: Final = _Effort(jit_passes_max=10, settling_s_max=10, warm_up_s=20, steady_s=30, java_windows=2)
_QUICK: Final = _Effort(jit_passes_max=1, settling_s_max=5, warm_up_s=10, steady_s=15, java_windows=1)


def wal_classes(
    wal: Annotated[list[Column] | None, typer.Option(help="Measure only this column. Repeatable.")] = None,
    rate: Annotated[float, typer.Option(min=0.1, help="The rate of the steady load, in MiB/s.")] = 3.0,
    quick: Annotated[bool, typer.Option("--quick", help="Shorten each phase, for a trial run.")] = False,
) -> frame.Table:
    """Measure the latency, cost, throughput and failover of each WAL class and of Apache Kafka, in three zones."""
    columns = wal or list(Column)
    enter_namespaces("bench.wal_classes", lambda: _download(has_kafka=Column.KAFKA in columns))
    cluster.prepare()
    rows: dict[str, list[str]] = {}
    for column in columns:
        try:
            for name, value in _measure(column, rate, _QUICK if quick else _FULL):
                frame.CONSOLE.print(f"{column:8}{name:68}{value:>16}")
                rows.setdefault(name, []).append(value)
        except (HostError, TimeoutError) as error:
            raise ServerError(str(error)) from error
    titles = (f"Kafka {kafka_server.kafka_version()}" if each is Column.KAFKA else str(each) for each in columns)
    return [["", *titles], *([name, *values] for name, values in rows.items())]


def _download(*, has_kafka: bool) -> None:
    if sentence := kafka_server.missing_tools(java_tools.NAME) or (has_kafka and kafka_server.missing_tools()):
        raise ServerError(sentence)
    java_tools.libraries()
    if has_kafka:
        kafka_server.download()


def _measure(column: Column, mib_per_s: float, effort: _Effort) -> Rows:
    with systems.running(column, effort.jit_passes_max) as system:
        wait_until_quiet(folder(), effort.settling_s_max)
        yield from steady.measure(system, column, mib_per_s, warm_up_s=effort.warm_up_s, seconds=effort.steady_s)
        windows = effort.java_windows
        yield from _java_producer("default", _DEFAULT, warm_up=windows, windows=windows)
        # The tuned producer fills all buffers within seconds, and a longer warm-up would take gigabytes of disk space.
        yield from _java_producer("tuned", _TUNED, warm_up=1, windows=windows)
        yield from losses.measure(system, effort.settling_s_max)


def _java_producer(name: str, settings: Mapping[str, str], *, warm_up: int, windows: int) -> Rows:
    client = systems.client(_TIMEOUT_S)
    frame.create_topics(client.bootstrap, [name], _JAVA_PARTITIONS)
    produced = java_tools.produce(
        client.bootstrap,
        name,
        record_bytes=_JAVA_RECORD_BYTES,
        settings=settings,
        warm_up_windows=warm_up,
        windows=windows,
        cpu_seconds=steady.busy_s,
    )
    stored = sum(list_offsets(client, [(name, index) for index in range(_JAVA_PARTITIONS)], LATEST).values())
    if stored < produced.records:
        raise ServerError(f"Topic '{name}' has {stored:,} records, but {produced.records:,} were acknowledged.")
    yield f"{name} Java producer, MB/s", number(produced.records_per_s * _JAVA_RECORD_BYTES / 1e6)
    busy = min(1.0, produced.cpu_s_per_record * produced.records_per_s)  # a report may be read late
    yield f"{name} Java producer: machine busy, %", f"{100 * busy:.0f}"
    topics.delete_topics(client, [name])  # its object compaction must not slow the next phase


if __name__ == "__main__":
    frame.run(wal_classes)
