"""Choose a run's servers, schedule its measurements, and collect the results."""

import os
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from itertools import product
from pathlib import Path
from statistics import median

from bench.harness.emulators import RaylogWithEmulator
from bench.harness.jit import JitMeter, warm_up
from bench.harness.measures import Effort, Figure, Measure
from bench.harness.servers import KafkaServer, OtherVersion, RaylogServer, ReplicatedKafka, SecuredServer, Server
from raylog.lab.servers import kafka_server
from tests.harness.cloud_servers import AzureServer, GcsServer
from tests.harness.s3_servers import MinioServer

_SETTLE_S = 2.0
_NO_WORK_S = 0.01
"""A figure yielded faster than this comes from the previous load, so the machine needs no time to settle."""


@dataclass(slots=True, kw_only=True)
class Results:
    """Figures by server and name. A figure has one value per round, or per consumer in each round."""

    units: dict[str, Figure] = field(default_factory=dict)
    """The first figure of each name, in row order. It supplies the unit, and whether higher or lower is better."""
    values: dict[tuple[str, str], list[float]] = field(default_factory=dict)
    titles: dict[str, str] = field(default_factory=dict)

    def add(self, server: Server, figure: Figure) -> None:
        self.titles[server.name] = server.title
        self.units.setdefault(figure.name, figure)
        self.values.setdefault((server.name, figure.name), []).append(figure.value)

    def include(self, others: Results) -> None:
        """Merge in another table's results. A figure that both have for a server keeps the values of both."""
        self.units |= others.units
        for key, values in others.values.items():
            self.values.setdefault(key, []).extend(values)
        self.titles |= others.titles

    def value(self, server: str, figure: str) -> float | None:
        """Return the figure's median over all rounds."""
        found = self.values.get((server, figure))
        return median(found) if found else None


OnFigure = Callable[[Server, Figure], None]
"""Called with each figure as it is measured."""


def raylog_servers() -> list[Server]:
    return [
        RaylogServer(name="file", title="file WAL", wal="file"),
        RaylogServer(name="object", title="object WAL, local folder", wal="object"),
        RaylogServer(
            name="s3-standard", title="object WAL, S3 Standard model", wal="object", store_query="?latency=s3-standard"
        ),
        RaylogServer(
            name="s3-express",
            title="object WAL, S3 Express model",
            wal="object",
            wal_query="?interval_ms=15",
            store_query="?latency=s3-express",
        ),
        RaylogWithEmulator(name="minio", title="file WAL, MinIO", wal="file", kind=MinioServer, program="minio"),
        RaylogWithEmulator(
            name="minio-object", title="object WAL, MinIO", wal="object", kind=MinioServer, program="minio"
        ),
        RaylogWithEmulator(
            name="gcs", title="object WAL, Google's emulator", wal="object", kind=GcsServer, program="gcs"
        ),
        RaylogWithEmulator(
            name="azure", title="object WAL, Azurite", wal="object", kind=AzureServer, program="azurite"
        ),
    ]


def java_servers() -> list[Server]:
    """Return the most common set-ups: Raylog and Kafka with default settings, and Raylog with an object WAL."""
    file, _, *models = raylog_servers()[:4]
    _, kafka, *_ = kafka_servers()
    return [file, kafka, *models]


def kafka_servers() -> list[Server]:
    """Return Raylog with a file WAL, and the Kafka configurations to compare it with. Downloads Kafka on first use."""
    libraries, title = kafka_server.download(), f"Kafka {kafka_server.kafka_version()}"
    return [
        RaylogServer(name="file", title="Raylog, file WAL", wal="file"),
        KafkaServer(name="kafka", title=title, libraries=libraries),
        ReplicatedKafka(name="kafka-rf3", title=f"{title}, 3 brokers", libraries=libraries),
        KafkaServer(
            name="kafka-fsync",
            title=f"{title}, flush.messages=1",
            libraries=libraries,
            topic_config={"flush.messages": "1"},
        ),
    ]


def secured_servers() -> list[Server]:
    """Return servers without and with TLS, authentication and ACLs."""
    return [
        RaylogServer(name="file", title="file WAL", wal="file"),
        SecuredServer(name="secured", title="with TLS and authentication", wal="file"),
    ]


def version_servers(checkouts: Sequence[Path]) -> list[Server]:
    """Return this tree's server and that of each other checkout, all with a file WAL."""
    return [
        RaylogServer(name="file", title="this tree"),
        *(OtherVersion(name=checkout.name, title=checkout.name, checkout=checkout) for checkout in checkouts),
    ]


def runnable(servers: Sequence[Server], say: Callable[[str], None]) -> list[Server]:
    """Return the servers that can run on this machine, and report each reason for skipping others once."""
    missing = {server.name: server.missing() for server in servers}
    for sentence in dict.fromkeys(filter(None, missing.values())):
        say(sentence)
    return [server for server in servers if missing[server.name] is None]


def run_in_turn(servers: Sequence[Server], measures: Sequence[Measure], effort: Effort, on_figure: OnFigure) -> Results:
    """Start, measure and stop one server at a time."""
    results = Results()
    for server in servers:
        with server:
            results.add(server, _ready(server))
            for measure in measures:
                _measure([server], measure, effort, results, on_figure)
            results.add(server, _memory(server))
    return results


def run_interleaved(
    servers: Sequence[Server],
    measures: Sequence[Measure],
    effort: Effort,
    rounds: int,
    on_figure: OnFigure,
    *,
    with_servers: bool = True,
) -> Results:
    """Start all servers, and measure each figure on one after another in every round.

    Compared values are thus measured seconds apart, which keeps their ratios valid on a shared machine.
    ``with_servers`` adds each server's startup time and final memory use.
    """
    results = Results()
    with ExitStack() as stack:
        for server in servers:
            stack.enter_context(server)
            if with_servers:
                results.add(server, _ready(server))
        meters = [_warmed_up(server, on_figure) for server in servers if isinstance(server, KafkaServer)]
        by_measure = [Results() for _ in measures]
        for turn, measure in schedule(measures, rounds):
            # Rotate the order, so that each of three servers goes first once and last once in three rounds.
            number = measures.index(measure)
            first = (turn + number) % len(servers)
            _measure([*servers[first:], *servers[:first]], measure, effort, by_measure[number], on_figure)
        for measured in by_measure:  # the results keep the given order, whatever the schedule
            results.include(measured)
        for server in servers if with_servers else ():
            results.add(server, _memory(server))
        for meter in meters:
            results.add(meter.server, meter.figure("the runs"))
    return results


def schedule(measures: Sequence[Measure], rounds: int) -> list[tuple[int, Measure]]:
    """Return each round's number with each measurement, in the order in which to run them.

    Servers remove a deleted topic's files a minute or two later. Removing gigabytes can stall the syncs of every server
    on the disk, so all rounds of the lighter loads come first.
    """
    return sorted(product(range(rounds), measures), key=lambda run: run[1].disk_load)


def _warmed_up(server: KafkaServer, on_figure: OnFigure) -> JitMeter:
    """Warm up the server, and return a meter for the compilation that remains."""
    for figure in warm_up(server):
        on_figure(server, figure)
    return JitMeter(server)


def _measure(
    servers: Sequence[Server], measure: Measure, effort: Effort, results: Results, on_figure: OnFigure
) -> None:
    with ExitStack() as stack:
        active = deque((server, stack.enter_context(closing(measure.run(server, effort)))) for server in servers)
        while active:
            for server, figures in tuple(active):
                begun = time.perf_counter()
                figure = next(figures, None)
                if figure is None:
                    active.remove((server, figures))
                    continue
                results.add(server, figure)
                on_figure(server, figure)
                if time.perf_counter() - begun > _NO_WORK_S:
                    # Write back this server's dirty pages, so that they do not slow down the next server.
                    os.sync()
                    time.sleep(_SETTLE_S)
            active.rotate(-1)  # vary the order of the servers
    for server in servers:
        server.drop_page_cache()


def _ready(server: Server) -> Figure:
    return Figure(name="ready after", value=server.started_in_s, unit="s", better="lower")


def _memory(server: Server) -> Figure:
    return Figure(name="memory after the runs", value=server.resident_bytes() / 1e6, unit="MB", better="lower")
