"""Measures a soak's cluster from the outside, so that any version of Raylog can be measured."""

import os
import re
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

import psutil

from raylog.client.cluster import Cluster
from raylog.client.node_metrics import page_samples
from raylog.client.offsets import begin_and_end
from raylog.lab.history.history import Part
from raylog.model.errors import RaylogError
from tests.soak.clients import CHECKED, COMPACTED, TABLE, Events, read_to_end
from tests.soak.cluster import HEAD, METRICS, Host, SoakCluster
from tests.soak.samples import Event, Measure

Reading = tuple[Measure, str, float]

_REQUEST_S_MAX = 5
_SCRAPE_S_MAX = 30
_ROLE = re.compile(r"ray::(\w+(?=Actor)|\w+Agent)")
_PYTHON_PROGRAM = re.compile(r"(log_monitor|monitor|client.server|dashboard)\b")
_SIZES = {Measure.FILES: Measure.FILE_SIZE, Measure.LOGS: Measure.LOG_SIZE, Measure.RAY_LOGS: Measure.RAY_LOG_SIZE}


class Probes:
    """Takes the readings, and counts the background events that they reveal."""

    def __init__(self, cluster: SoakCluster, bootstrap: str, events: Events) -> None:
        assert "ray" not in sys.modules, "Ray reads its authentication settings when it is imported"
        os.environ.update({name: value for name, value in cluster.environment.items() if name.startswith("RAY_AUTH")})
        from ray._private.services import _get_gcs_client_options
        from ray._raylet import GcsClient, GlobalStateAccessor

        self._cluster = cluster
        self._kafka = Cluster(bootstrap=bootstrap, timeout_s=_REQUEST_S_MAX)
        self._events = events
        self._gcs = GcsClient(address=cluster.address)
        self._tables = GlobalStateAccessor(_get_gcs_client_options(cluster.address))
        self._tables.connect()
        self._slots: set[Path] = set()
        self._table_start = 0
        self._compacted: set[int | None] = set()

    def read(self) -> dict[str, dict[str, float]]:
        """Return the values of one sample. A probe that meets a restart or a removed node leaves a gap."""
        values: defaultdict[str, dict[str, float]] = defaultdict(dict)
        probes: list[Callable[[], Iterator[Reading]]] = [self._scrape, self._gcs_keys, self._bucket, self._live_data]
        probes += [partial(probe, host) for host in self._cluster.hosts.values() for probe in (self._processes, _disk)]
        for probe in probes:
            with suppress(RaylogError, psutil.NoSuchProcess, OSError):
                for measure, subject, value in probe():
                    values[measure][subject] = round(value, 1)
        return dict(values)

    def _processes(self, host: Host) -> Iterator[Reading]:
        # The environment of Ray's agents does not have the cluster's mark.
        processes = {*self._cluster.processes_on(host), *host.node.family()}
        yield Measure.PROCESSES, host.node.name, len(processes)
        for process in processes:
            with suppress(psutil.Error):
                subject, memory = f"{host.node.name} {_kind_of(process)} {process.pid}", process.memory_info()
                yield Measure.MEMORY, subject, (memory.rss - memory.shared) / 1024
                yield Measure.THREADS, subject, process.num_threads()
                yield Measure.DESCRIPTORS, subject, process.num_fds()

    def _scrape(self) -> Iterator[Reading]:
        """A scrape has a thread of its own, so the CPU time of the threads that existed before does not count."""
        for pid in self._cluster.hosts[HEAD].node.roles("GatewayActor"):
            threads = list(Path(f"/proc/{pid}/task").iterdir())
            before_s = _cpu_s(pid, without=threads)
            samples = page_samples(f"http://{METRICS}/metrics", _SCRAPE_S_MAX)
            yield Measure.SCRAPE, HEAD, 1000 * (_cpu_s(pid, without=threads) - before_s)
            yield Measure.SERIES, HEAD, len(samples)
            segments = sum(sample.value for sample in samples if sample.name == "raylog_leader_segments_total")
            self._events.reach(Event.OBJECT_COMPACTION, round(segments))

    def _gcs_keys(self) -> Iterator[Reading]:
        tables = self._tables
        # Without a namespace, the listing includes all namespaces.
        yield Measure.GCS_KEYS, "key-value store", len(self._gcs.internal_kv_keys(b"", None))
        yield Measure.GCS_KEYS, "actors", len(tables.get_actor_table(None, None))
        yield Measure.GCS_KEYS, "jobs", len(tables.get_job_table())
        yield Measure.GCS_KEYS, "nodes", len(tables.get_node_table())
        yield Measure.GCS_KEYS, "placement groups", len(tables.get_placement_group_table())
        yield Measure.GCS_KEYS, "workers", len(tables.get_worker_table())

    def _bucket(self) -> Iterator[Reading]:
        counts, sizes, slots = Counter[str](), Counter[str](), set()
        for path, size in _files(self._cluster.bucket):
            folder = "/".join(path.parts[:3:2] if path.parts[0] == "leaders" else path.parts[:1])
            for subject in (folder, "the bucket")[: 1 if folder == "tables" else 2]:
                counts[subject] += 1
                sizes[subject] += size
            if folder == "leaders/log" and path.name.isdigit():
                slots.add(path)
        self._events.add(Event.COLLECTION, bool(self._slots - slots))
        self._slots = slots
        for _, size in _files(self._cluster.bucket.with_name("bucket-wal")):
            counts["the file WAL"] += 1
            sizes["the file WAL"] += size
        for subject, count in counts.items():
            yield Measure.OBJECTS, subject, count
            yield Measure.TABLE_SIZE if subject == "tables" else Measure.OBJECT_SIZE, subject, sizes[subject] / 1024

    def _live_data(self) -> Iterator[Reading]:
        kafka = self._kafka
        yield Measure.LIVE, "topics", len(kafka.metadata().topics)
        listing = kafka.result(kafka.admin.list_consumer_groups(request_timeout=_REQUEST_S_MAX))
        if not listing.errors:
            yield Measure.LIVE, "groups", len(listing.valid)
        bounds = begin_and_end(kafka, [*CHECKED, (TABLE, 0)])
        yield Measure.LIVE, "records", sum(end - start for start, end in bounds.values())
        start, _ = bounds[TABLE, 0]
        self._events.add(Event.RETENTION, start > self._table_start)
        self._table_start = start
        messages = read_to_end(kafka.bootstrap, Part(COMPACTED, 0), patience_s=_REQUEST_S_MAX)
        offsets = [message.offset() for message in messages]
        yield Measure.LIVE, "compacted records", len(offsets)
        self._events.add(Event.LOG_CLEANING, bool(self._compacted.difference(offsets)))
        self._compacted = set(offsets)


def _cpu_s(pid: int, *, without: list[Path]) -> float:
    """Return the CPU time of a process and its exited threads. Raises OSError if a thread to leave out has exited."""
    others_ns = sum(int((thread / "schedstat").read_text().split()[0]) for thread in without)
    return time.clock_gettime(~pid << 3 | 2) - others_ns / 1e9  # the id that clock_getcpuclockid(3) returns


def _kind_of(process: psutil.Process) -> str:
    command = " ".join(process.cmdline())
    if role := _ROLE.match(command):
        return role[1].lower()
    if command.startswith(("ray::", "raylog::")):
        return "worker"
    if process.name().startswith("python") and (program := _PYTHON_PROGRAM.search(command)):
        return program[1]
    return process.name()


def _disk(host: Host) -> Iterator[Reading]:
    name, counts, sizes = host.node.name, Counter[Measure](), Counter[Measure]()
    for path, size in _files(host.disk):
        measure = Measure.FILES
        if "logs" in path.parts:
            measure = Measure.RAY_LOGS if path.parts[0] == "ray" else Measure.LOGS
        counts[measure] += 1
        sizes[measure] += size
    for measure, of_size in _SIZES.items():
        yield measure, name, counts[measure]
        yield of_size, name, sizes[measure] / 1024
    yield Measure.SHARED_FILES, name, sum(1 for _ in _files(host.shared_memory))
    # This includes the files that are deleted but still open.
    yield Measure.SHARED_SIZE, name, psutil.disk_usage(str(host.shared_memory)).used / 1024


def _files(root: Path) -> Iterator[tuple[Path, int]]:
    """Yield the relative path and the size of each file. An empty folder counts as a file."""
    for folder, folders, files in os.walk(root):
        relative = Path(folder).relative_to(root)
        if relative.parts and not folders + files:
            yield relative, 0
        for name in files:
            with suppress(FileNotFoundError):
                yield relative / name, os.lstat(f"{folder}/{name}").st_size
