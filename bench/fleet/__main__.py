"""The benchmark's options, and the order of its measurements."""

import asyncio
import gc
import resource
import shutil
import sys
import time
from collections.abc import Awaitable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Final

import typer
import uvloop

from bench.fleet.load import GROUPS_PER_TOPIC, PRODUCERS_PER_TOPIC, Fleet
from bench.fleet.meter import Figures
from bench.fleet.real_clients import confirm
from bench.fleet.servers import Kafka, Raylog, Server, create_topics, source_tree
from bench.fleet.tables import Column, Results
from bench.harness import frame
from bench.harness.report import number
from bench.harness.servers import ServerError
from raylog.lab.servers import kafka_server
from tests.released.sources import ROOT


class Subject(StrEnum):
    TREE = "tree"
    KAFKA = "kafka"


class Wal(StrEnum):
    FILE = "file"
    OBJECT = "object"


class Phase(StrEnum):
    PRODUCE = "produce"
    DELIVER = "deliver"
    IDLE = "idle"
    LIGHT = "light"
    TARGET = "target"
    HEARTBEAT = "heartbeat"
    COMMIT = "commit"
    WIDE = "wide"
    REAL = "real"


_IN_ROUNDS: Final = {
    Phase.PRODUCE: Fleet.produce,
    Phase.DELIVER: Fleet.deliver,
    Phase.IDLE: Fleet.idle,
    Phase.LIGHT: Fleet.light,
    Phase.TARGET: Fleet.steady,
    Phase.HEARTBEAT: Fleet.heartbeat,
    Phase.COMMIT: Fleet.commit,
    Phase.WIDE: Fleet.produce_wide,
}
_STEP_S_MAX: Final = 600.0
_FILES_PER_REAL_CLIENT: Final = 12


def fleet(
    *,
    only: Annotated[list[Subject] | None, typer.Option(help="Measure only these servers.")] = None,
    wal: Annotated[list[Wal] | None, typer.Option(help="Measure only this WAL.")] = None,
    phase: Annotated[list[Phase] | None, typer.Option(help="Run only these phases.")] = None,
    against: Annotated[str | None, typer.Option(help="A commit or compiled work tree to measure too.")] = None,
    tree: Annotated[str | None, typer.Option(help="A commit or work tree to measure instead of this tree.")] = None,
    interpreted: Annotated[bool, typer.Option("--interpreted", help="Run Raylog without compiled modules.")] = False,
    rounds: Annotated[int, typer.Option(min=1)] = 3,
    seconds: Annotated[float, typer.Option(min=1, max=10, help="About how long each phase is measured.")] = 3.0,
    topics: Annotated[int, typer.Option(min=1, help="Each has 20 producers and two groups.")] = 100,
    rate: Annotated[float | None, typer.Option(min=10, help="Fix the target load, in batches per second.")] = None,
    real_producers: Annotated[int, typer.Option(min=1, help="The real producers of each topic.")] = 2,
    warm_up: Annotated[int, typer.Option(min=0, help="Kafka's warm-up, in passes of about 600 requests.")] = 600,
) -> Mapping[str, frame.Table]:
    """Measure the CPU time of 2,000 producers and 200 groups, beside Apache Kafka."""
    if sys.platform != "linux":
        raise ServerError("This benchmark reads Linux's CPU clocks: run it on Linux.")
    subjects, phases = only or list(Subject), phase or list(Phase)
    chosen = [tree] if Subject.TREE in subjects else []
    if against is not None:
        chosen.append(against)
    servers = _raylog_servers(chosen, wal or list(Wal), is_compiled=not interpreted)
    needs_rate = rate is None and bool({Phase.TARGET, Phase.REAL} & {*phases})
    if needs_rate and not servers:
        raise ServerError("Kafka has no target load of its own: pass --rate, or measure Raylog too.")
    if Subject.KAFKA in subjects:
        servers[Column("Kafka")] = _kafka()
    imitated = len(servers) * (PRODUCERS_PER_TOPIC + 2 * GROUPS_PER_TOPIC)
    _allow_open_files(1000 + topics * max(imitated, _FILES_PER_REAL_CLIENT * (real_producers + GROUPS_PER_TOPIC)))
    with ExitStack() as stack:
        run = _Run(servers, stack)
        run.start(topics, seconds, warm_up)
        if needs_rate or rate:
            run.choose_rates(rate)
        for index in range(rounds):
            run.measure_round(index, phases)
        if Phase.REAL in phases:
            run.confirm(real_producers)
    return {"fleet-details": run.results.details(), "fleet": run.results.summary()}


class _Run:
    """Keeps all servers running until ``stack`` closes, and loads one at a time."""

    def __init__(self, servers: Mapping[Column, Server], stack: ExitStack) -> None:
        self.results = Results(list(servers))
        self._servers, self._stack = servers, stack
        self._fleets: dict[Column, Fleet] = {}
        self._runner = stack.enter_context(asyncio.Runner(loop_factory=uvloop.new_event_loop))
        self._begun = time.monotonic()
        gc.disable()  # a collection would pause all clients
        stack.callback(gc.enable)

    def start(self, topics: int, seconds: float, warm_up_passes: int) -> None:
        for column, server in self._servers.items():
            self._say(column, "starting")
            self._stack.enter_context(server)
            self._fleets[column] = clients = Fleet(server, create_topics(server, topics), seconds)
            self._stack.callback(clients.close)
            if isinstance(server, Kafka):
                self._say(column, "warming up")
                self._step(column, clients.warm_up(warm_up_passes))
        for column, clients in self._fleets.items():
            self._step(column, clients.connect())
            self._say(column, f"process ids: {clients.server.pids}")

    def choose_rates(self, fixed_hz: float | None) -> None:
        """Find each Raylog server's target load. Kafka gets that of the first."""
        first = next(iter(self._fleets.values()))
        for column, clients in self._fleets.items():
            clients.rate_hz = fixed_hz or first.rate_hz
            if fixed_hz is None and isinstance(clients.server, Raylog):
                self._step(column, clients.find_rate())
            self._say(column, f"the target load is {number(clients.rate_hz)} batches per s")

    def measure_round(self, index: int, phases: Sequence[Phase]) -> None:
        """Run each phase on all servers in turn. Every other round reverses their order."""
        gc.collect()
        self._runner.run(self._measure_idle_servers())
        for phase, measure in _IN_ROUNDS.items():
            if phase in phases:
                for column in reversed(self._fleets) if index % 2 else self._fleets:
                    self._step(column, measure(self._fleets[column]))

    def confirm(self, producers_per_topic: int) -> None:
        """Run the real clients, which are slow to start and stop, against the first version only."""
        for clients in self._fleets.values():
            clients.close()
        self._runner.run(self._measure_idle_servers())
        subject = next(iter(self._fleets)).version
        for column, clients in self._fleets.items():
            if column.version == subject:
                with _failures_of(column):
                    self._note(column, confirm(clients, producers_per_topic))

    async def _measure_idle_servers(self) -> None:
        await asyncio.gather(*map(Fleet.measure_idle_server, self._fleets.values()))

    def _step(self, column: Column, work: Awaitable[Figures | None]) -> None:
        with _failures_of(column):
            if figures := self._runner.run(asyncio.wait_for(work, _STEP_S_MAX)):
                self._note(column, figures)

    def _note(self, column: Column, figures: Figures) -> None:
        self.results.add(column, figures)
        prefix = next(iter(figures)).rpartition(", ")[0] + ": "
        self._say(column, "; ".join(f"{name.removeprefix(prefix)} {number(value)}" for name, value in figures.items()))

    def _say(self, column: Column, text: str) -> None:
        frame.CONSOLE.print(f"{time.monotonic() - self._begun:4.0f} s  {column!s:22} {text}", markup=False)


@contextmanager
def _failures_of(column: Column) -> Iterator[None]:
    """Report the first failure of a server's clients, which may all fail together."""
    try:
        yield
    except Exception as failure:
        first = failure
        while isinstance(first, ExceptionGroup):
            first = first.exceptions[0]
        if not isinstance(first, AssertionError | OSError | ServerError):
            raise
        raise ServerError(f"{column}: {str(first) or repr(first)}") from failure


def _raylog_servers(versions: Sequence[str | None], wals: Sequence[Wal], *, is_compiled: bool) -> dict[Column, Server]:
    """Return a server for each WAL and version. None stands for this tree."""
    trees: dict[str, Path] = {}
    for version in versions:
        name = (version or "Raylog") + ("" if is_compiled else " (interpreted)")
        trees[f"{name} again" if name in trees else name] = source_tree(version or str(ROOT), is_compiled=is_compiled)
    return {
        Column(name, wal): Raylog(title=name, wal=wal, tree=tree, is_compiled=is_compiled)
        for wal in wals
        for name, tree in trees.items()
    }


def _kafka() -> Kafka:
    if sentence := kafka_server.missing_tools():
        raise ServerError(sentence)
    if shutil.which("jcmd") is None:
        raise ServerError("Measuring Kafka's heap needs jcmd: install a JDK.")
    return Kafka(libraries=kafka_server.download())


def _allow_open_files(count: int) -> None:
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limit < count:
        raise ServerError(f"The clients need {count:,} open files, but 'ulimit -Hn' is {limit:,}: raise that limit.")
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))


if __name__ == "__main__":
    frame.run(fleet)
