"""Which servers and measurements a run has, in which order, and what came out."""

import os
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from math import exp, log
from statistics import median

from bench.emulators import RaylogBeside
from bench.measures import Effort, Figure, Measure
from bench.servers import RaylogServer, SecuredServer, Server, kafka_servers_of
from tests.harness.cloud_servers import AzureServer, GcsServer
from tests.harness.s3_servers import MinioServer

_SETTLE_S = 2.0
_NO_WORK_S = 0.01
"""A figure that comes sooner is a further one of the same load."""


@dataclass(slots=True, kw_only=True)
class Results:
    """Figures by server and name; several rounds, and several readers of a round, give several values."""

    units: dict[str, Figure] = field(default_factory=dict)
    """Any figure of each name, in the order of the table's rows: it says the unit and the better direction."""
    values: dict[tuple[str, str], list[float]] = field(default_factory=dict)
    titles: dict[str, str] = field(default_factory=dict)

    def add(self, server: Server, figure: Figure) -> None:
        self.titles[server.name] = server.title
        self.units.setdefault(figure.name, figure)
        self.values.setdefault((server.name, figure.name), []).append(figure.value)

    def include(self, others: "Results") -> None:
        """Take those of another table as well. Tables have no figure in common."""
        self.units |= others.units
        self.values |= others.values
        self.titles |= others.titles

    def value(self, server: str, figure: str) -> float | None:
        """The median of all rounds."""
        found = self.values.get((server, figure))
        return median(found) if found else None

    def ratio(self, server: str, other: str, figure: str) -> float | None:
        """The median of the ratios of what was measured in turn: the machine's other load is nearly the same for both.

        Between two rounds it is the geometric mean, so that twice as good and half as good come out level.
        """
        ours, theirs = self.values.get((server, figure)), self.values.get((other, figure))
        if not ours or not theirs:
            return None
        return exp(median(log(a / b) for a, b in zip(ours, theirs, strict=False)))


OnFigure = Callable[[Server, Figure], None]
"""Called with each figure as it comes."""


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
        RaylogBeside(name="minio", title="file WAL, MinIO", wal="file", kind=MinioServer, program="minio"),
        RaylogBeside(name="minio-object", title="object WAL, MinIO", wal="object", kind=MinioServer, program="minio"),
        RaylogBeside(name="gcs", title="object WAL, Google's emulator", wal="object", kind=GcsServer, program="gcs"),
        RaylogBeside(name="azure", title="object WAL, Azurite", wal="object", kind=AzureServer, program="azurite"),
    ]


def java_servers() -> list[Server]:
    """What most users see: Raylog and Kafka as they come, and the bucket as the WAL."""
    file, _, *models = raylog_servers()[:4]
    return [file, *kafka_servers_of({"kafka": {}}), *models]


def kafka_servers() -> list[Server]:
    """Raylog's file WAL and what it is compared with."""
    return [
        RaylogServer(name="file", title="Raylog, file WAL", wal="file"),
        *kafka_servers_of({"kafka": {}, "kafka-fsync": {"flush.messages": "1"}}),
    ]


def secured_servers() -> list[Server]:
    """What TLS, logins and ACLs cost."""
    return [
        RaylogServer(name="file", title="file WAL", wal="file"),
        SecuredServer(name="secured", title="with TLS and logins", wal="file"),
    ]


def runnable(servers: Sequence[Server], say: Callable[[str], None]) -> list[Server]:
    """Those that this machine can run. Say once why others are left out."""
    missing = {server.name: server.missing() for server in servers}
    for sentence in dict.fromkeys(filter(None, missing.values())):
        say(sentence)
    return [server for server in servers if missing[server.name] is None]


def run_in_turn(servers: Sequence[Server], measures: Sequence[Measure], effort: Effort, on_figure: OnFigure) -> Results:
    """Each server alone, from its start to its end."""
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
    """All servers up; each figure of each measurement on one after the other, round after round, so that what is compared was
    measured seconds apart: ratios hold on a shared machine then. ``with_servers`` adds how soon each server was ready, and its
    memory in the end."""
    results = Results()
    with ExitStack() as stack:
        for server in servers:
            stack.enter_context(server)
            if with_servers:
                results.add(server, _ready(server))
        for turn in range(rounds):
            for number, measure in enumerate(measures):
                # In three rounds each of three is once the first to write, and once the last.
                first = (turn + number) % len(servers)
                _measure([*servers[first:], *servers[:first]], measure, effort, results, on_figure)
        for server in servers if with_servers else ():
            results.add(server, _memory(server))
    return results


def _measure(
    servers: Sequence[Server], measure: Measure, effort: Effort, results: Results, on_figure: OnFigure
) -> None:
    with ExitStack() as stack:
        under_way = deque((server, stack.enter_context(closing(measure.run(server, effort)))) for server in servers)
        while under_way:
            for server, figures in tuple(under_way):
                begun = time.perf_counter()
                figure = next(figures, None)
                if figure is None:
                    under_way.remove((server, figures))
                    continue
                results.add(server, figure)
                on_figure(server, figure)
                if time.perf_counter() - begun > _NO_WORK_S:
                    # What this one left to be written must not be charged to the next.
                    os.sync()
                    time.sleep(_SETTLE_S)
            under_way.rotate(-1)  # nobody is always the one after the same other
    for server in servers:
        server.drop_page_cache()


def _ready(server: Server) -> Figure:
    return Figure(name="ready after", value=server.started_in_s, unit="s", better="lower")


def _memory(server: Server) -> Figure:
    return Figure(name="memory after the runs", value=server.resident_bytes() / 1e6, unit="MB", better="lower")
