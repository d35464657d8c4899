"""Executes an experiment's events, such as faults and migration steps, and tracks which cluster serves its clients.

Topics can migrate in with ``raylog link`` while clients keep running, or out to Apache Kafka with ``raylog export``.
See docs/guides/migration.md.
"""

import json
import re
import subprocess
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final, Self

from raylog.lab.clients.client import Client, Place
from raylog.lab.command import last_line, raylog, start_raylog
from raylog.lab.experiment import SOURCE, Event, Kind
from raylog.lab.guardian import guarded
from raylog.lab.history.journal import Journal
from raylog.lab.local_cluster import LocalLab, RunningLab
from raylog.lab.servers.kafka_server import ExportedKafka, KafkaServer, download
from raylog.lab.servers.server import RaylogServer, Server
from raylog.model.errors import RetryError

LabCluster = LocalLab | RunningLab
Disruption = Callable[[], None]
Step = Callable[[Disruption], None]
"""One migration step. It invokes its callback whenever it disconnects clients. Raises RaylogError."""
_POLL_INTERVAL_S: Final = 1.0
_LINK: Final = "lab"
_LAG_S_MAX: Final = 2.0
"""The maximum replication lag at which clients may switch clusters."""
_PROMOTED_S_MAX: Final = 150
_KAFKA: Final = "kafka"


class EventExecutor:
    """Executes an experiment's events, and tracks which cluster serves its topics and clients.

    In this base class the topics never migrate. Exiting the context stops any processes that it started.
    """

    def __init__(self, cluster: LabCluster) -> None:
        self.cluster = cluster
        self.place = Place(cluster.bootstrap)
        """The cluster that currently serves the topics and clients."""
        self.source: Place | None = None
        """The previous cluster, after a migration."""
        self.clients: Sequence[Client] = ()
        self.started = ExitStack()
        """Resources to close when the run ends."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.started.close()

    def wait_for_turn(self, event: Event) -> None:
        """Block until an experiment event may run. This base class returns immediately.

        A migration overrides it to wait for its earlier steps, and raises RaylogError if one of them failed.
        """

    def execute(self, event: Event, on_disruption: Disruption) -> None:
        """Carry out one of the experiment's events, such as killing a node, and wait for it to finish.

        Calls ``on_disruption`` whenever the event stops leaders abruptly, so that the report can attribute the outage
        to the event. Raises RaylogError if the event fails.
        """
        self.cluster.execute(event, on_disruption)

    def cut_short(self) -> None:
        """End any injected faults that are still active, such as a pause, because the experiment is stopping."""
        self.cluster.cut_short()


class Move(EventExecutor, ABC):
    """A migration of topics and clients to another cluster. Each step waits for the previous one, and is skipped if
    that failed."""

    def __init__(self, cluster: LabCluster) -> None:
        super().__init__(cluster)
        self._done = {kind: threading.Event() for kind in self.steps()}
        self._succeeded: set[Kind] = set()
        self._ended = threading.Event()

    @abstractmethod
    def steps(self) -> Mapping[Kind, Step]:
        """Return the migration's steps in order."""

    def wait_for_turn(self, event: Event) -> None:
        kinds = list(self._done)
        for earlier in kinds[: kinds.index(event.kind)] if event.kind in kinds else ():
            self.wait_until(self._done[earlier].is_set)
            if earlier not in self._succeeded:
                raise RetryError(f"The earlier step '{earlier.value}' failed.")

    def execute(self, event: Event, on_disruption: Disruption) -> None:
        steps = self.steps()
        if event.kind not in steps:
            super().execute(event, on_disruption)
            return
        try:
            steps[event.kind](on_disruption)
            self._succeeded.add(event.kind)
        finally:
            self._done[event.kind].set()

    def cut_short(self) -> None:
        self._ended.set()
        super().cut_short()

    def arrive(self, place: Place) -> None:
        """Record that the topics and clients have switched to the cluster ``place``."""
        self.source, self.place = self.place, place

    def wait_until(self, is_done: Callable[[], bool]) -> None:
        """Poll until ``is_done`` returns true. Raises RetryError if the run ends first."""
        while not is_done():
            if self._ended.wait(_POLL_INTERVAL_S):
                raise RetryError("The run ended before this step completed.")


def source_server(kind: str, folder: Path) -> Server:
    """Return an unstarted source server of ``kind`` ('kafka' or 'raylog') that keeps its files in ``folder``."""
    if kind == "kafka":
        return KafkaServer(libraries=download(), heap="512m", is_short_lived=True, parent=folder)
    return RaylogServer(options=("--leaders=1", "--gateways=1", "--spares=0"), parent=folder)


class MoveIn(Move):
    """A migration into the experiment's cluster. The source cluster runs for the duration of the context."""

    def __init__(self, cluster: LabCluster, source: Server, topics: Sequence[str]) -> None:
        super().__init__(cluster)
        self._here = self.place
        self._source = source
        self._topics = topics
        self._killing = threading.Lock()

    def steps(self) -> Mapping[Kind, Step]:
        return {Kind.LINK: self._link, Kind.RESTART_CLIENTS: self._restart_clients, Kind.PROMOTE: self._promote}

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            self._source.environment |= stack.enter_context(guarded(SOURCE))
            stack.enter_context(self._source)
            self.started = stack.pop_all()
        self.place = Place(self._source.bootstrap, SOURCE)
        return self

    def execute(self, event: Event, on_disruption: Disruption) -> None:
        if event.role != SOURCE:
            super().execute(event, on_disruption)
            return
        with self._killing:
            on_disruption()
            self._source.kill()
            self._source.start()

    def _link(self, _on_disruption: Disruption) -> None:
        topics = [part for name in self._topics for part in ("--topics", re.escape(name))]
        raylog("link", "create", _LINK, "--from", self._source.bootstrap, *topics, "-b", self._here.bootstrap)
        self.wait_until(self._is_copied)

    def _is_copied(self) -> bool:
        try:
            told = raylog("link", "status", _LINK, "--json", "-b", self._here.bootstrap)
        except RetryError:  # the process serving the request has just died
            return False
        [link] = json.loads(told.stdout)
        return len(link["topics"]) == len(self._topics) and all(map(_is_caught_up, link["topics"]))

    def _restart_clients(self, on_disruption: Disruption) -> None:
        for client in self.clients:
            client.stop()
            on_disruption()
            client.start(self._here)
        self.arrive(self._here)

    def _promote(self, _on_disruption: Disruption) -> None:
        patience = ("--timeout", str(_PROMOTED_S_MAX))
        raylog("link", "promote", _LINK, "--when-ready", *patience, "-b", self._here.bootstrap)


def _is_caught_up(topic: Mapping[str, Any]) -> bool:
    return topic["seconds_behind"] is not None and topic["seconds_behind"] <= _LAG_S_MAX


class MoveOut(Move):
    """A migration to Apache Kafka. Exiting the context stops the export and the Kafka broker."""

    def __init__(self, cluster: LabCluster, folder: Path, journal: Journal) -> None:
        super().__init__(cluster)
        self._folder = folder
        self._logs = folder / "kafka-logs"
        self._output = folder / "export.log"
        self._journal = journal
        self._environment: dict[str, str] = {}
        self._export: subprocess.Popen[bytes] | None = None

    def steps(self) -> Mapping[Kind, Step]:
        return {Kind.EXPORT: self._begin_export, Kind.RESTART_CLIENTS: self._restart_clients}

    def _begin_export(self, _on_disruption: Disruption) -> None:
        """Start the export, and wait until it has copied the existing records and is following new ones."""
        self.started.callback(self._reap_export)  # runs last, after the guardian has killed the export
        self._environment = dict(self.started.enter_context(guarded(_KAFKA)))
        self._export = start_raylog(
            *("export", "--follow", "--to", str(self._logs), "-b", self.place.bootstrap),
            output=self._output,
            env=self._environment,
        )
        self.wait_until(lambda: self._has_ended() or "following" in self._output.read_text(errors="replace"))

    def _restart_clients(self, on_disruption: Disruption) -> None:
        """Stop all clients, and restart them against Kafka once its broker serves the exported data."""
        on_disruption()
        for client in self.clients:
            client.stop()
        stopped_at = self._journal.now()
        assert self._export is not None
        self._export.terminate()  # which makes it finish
        self.wait_until(self._has_ended)
        self._journal.write("exported", after=round(self._journal.now() - stopped_at, 3))
        kafka = ExportedKafka(
            logs=self._logs,
            libraries=download(),
            heap="512m",
            is_short_lived=True,
            parent=self._folder,
            environment=self._environment,
        )
        self.arrive(Place(self.started.enter_context(kafka).bootstrap, _KAFKA))
        for client in self.clients:
            client.start(self.place)

    def _has_ended(self) -> bool:
        """Return whether the export has finished. Raises RetryError if it failed."""
        assert self._export is not None
        if self._export.poll():
            raise RetryError(f"'raylog export' failed: {last_line(self._output.read_text(errors='replace'))}")
        return self._export.returncode is not None

    def _reap_export(self) -> None:
        if self._export is not None:
            self._export.wait()
