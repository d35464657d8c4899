"""The measurements of ``python -m bench``. Each runs against one server and yields figures."""

import json
import subprocess
import sys
import time
import uuid
from collections.abc import Generator, Iterator
from dataclasses import dataclass, replace
from enum import IntEnum, auto
from pathlib import Path
from typing import Any, ClassVar, Protocol

from confluent_kafka.admin import AdminClient, NewTopic

from bench.harness.free_memory import touch, wait_until_quiet
from bench.harness.servers import Server, ServerError

_CLIENT_S_MAX = 600
_TOPIC_S_MAX = 60
_FOLLOWERS_S = 1.5
"""Time for Kafka's followers to start replicating a new topic: ``replica.fetch.wait.max.ms`` for the fetch in flight,
and ``replica.fetch.backoff.ms`` if the leader was not ready."""
_ROOT = Path(__file__).parents[2]
MIB = 1 << 20
_TOUCHED_PER_BYTE = 3
"""Bytes of free memory to touch per byte produced, for the clients and the page cache of the log and WAL."""
_READER_BYTES = 1024 * MIB


@dataclass(frozen=True, slots=True, kw_only=True)
class Effort:
    """How long each measurement takes."""

    seconds: float
    warm_up_s: float
    latency_seconds: float
    latency_warm_up_s: float
    quiet_s_max: float
    """The longest wait for an idle machine before a latency measurement."""
    bytes_max: int
    records_max: int
    """``bytes_max`` and ``records_max`` both limit a topic's size. The warm-up may add another quarter."""
    readers: int
    """How many consumers read the topic back, in sequence. A read takes only a second or two, and can vary by 10 %."""
    java_windows: int
    """How many of its 5 s reports Java's producer warms up for, and how many more are then measured."""


THOROUGH = Effort(
    seconds=6,
    warm_up_s=2,
    latency_seconds=15,
    latency_warm_up_s=3,
    quiet_s_max=20,
    bytes_max=1536 * MIB,
    records_max=4_000_000,
    readers=2,
    java_windows=2,
)
QUICK = Effort(
    seconds=2,
    warm_up_s=1,
    latency_seconds=4,
    latency_warm_up_s=1,
    quiet_s_max=0,
    bytes_max=512 * MIB,
    records_max=1_000_000,
    readers=1,
    java_windows=1,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Figure:
    """One measured value. ``better`` says whether higher or lower values are better."""

    name: str
    value: float
    unit: str
    better: str = "higher"


Figures = Generator[Figure]
"""Yields one server's figures as they are measured. If a name repeats, the median is reported."""

_SPARES_S = 15.0
"""Time for a server to start its spare workers, which it does one by one after it is ready
(docs/internals/processes.md)."""


class DiskLoad(IntEnum):
    """How much a measurement writes: megabytes, hundreds of megabytes, or gigabytes."""

    LIGHT = auto()
    MODERATE = auto()
    HEAVY = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class Idle:
    """Measures an idle server's CPU and memory use."""

    disk_load: ClassVar = DiskLoad.LIGHT
    name: str = "idle"

    def run(self, server: Server, effort: Effort) -> Figures:
        time.sleep(_SPARES_S + effort.warm_up_s)
        share = server.idle_share(effort.latency_seconds)
        yield Figure(name="idle: CPU", value=share * 100, unit="% of a core", better="lower")
        yield Figure(name="idle: memory", value=server.resident_bytes() / 1e6, unit="MB", better="lower")


@dataclass(frozen=True, slots=True, kw_only=True)
class LightLoad:
    """Measures CPU use and latency at a low rate of small single-record requests."""

    disk_load: ClassVar = DiskLoad.LIGHT
    rate_hz: int = 50
    partitions: int = 12
    name: str = "light-load"

    def run(self, server: Server, effort: Effort) -> Figures:
        time.sleep(_SPARES_S)
        with topic_of(server, self.partitions) as topic:
            used_s, begun = server.cpu_seconds(), time.perf_counter()
            result = _latency(server, effort, topic, self.partitions, 100, self.rate_hz, single=True)
            share = (server.cpu_seconds() - used_s) / (time.perf_counter() - begun)
        what = f"{self.rate_hz} single-record requests/s"
        yield Figure(name=f"{what}: CPU", value=share * 100, unit="% of a core", better="lower")
        yield from _latency_figures(what, result)


@dataclass(frozen=True, slots=True, kw_only=True)
class Throughput:
    """Produces at the maximum rate, then reads everything back."""

    disk_load: ClassVar = DiskLoad.HEAVY
    record_bytes: int
    partitions: int

    @property
    def name(self) -> str:
        return f"throughput-{self.record_bytes}-p{self.partitions}"

    def run(self, server: Server, effort: Effort) -> Figures:
        what = f"{_size(self.record_bytes)} records, {_partitions(self.partitions)}"
        with topic_of(server, self.partitions) as topic:
            touch(_TOUCHED_PER_BYTE * effort.bytes_max)
            used_s, beside_s = server.cpu_seconds(), server.external_cpu_seconds()
            produced = run_client(
                "produce",
                server,
                topic=topic,
                partitions=self.partitions,
                record_bytes=self.record_bytes,
                warm_up_s=effort.warm_up_s,
                seconds=effort.seconds,
                bytes_max=min(effort.bytes_max, effort.records_max * self.record_bytes),
            )
            used = {"CPU time": server.cpu_seconds() - used_s}
            for name, now_s in server.external_cpu_seconds().items():
                used[f"CPU time of {name}"] = now_s - beside_s[name]
            yield self._rate(f"produce {what}", produced)
            records = produced["records_in_topic"]
            for name, seconds in used.items():
                per_gb = seconds / (records * self.record_bytes / 1e9)
                yield Figure(name=f"produce {what}: {name}", value=per_gb, unit="s/GB", better="lower")
            for _ in range(effort.readers):
                touch(_READER_BYTES)
                consumed = run_client("consume", server, topic=topic, partitions=self.partitions, records=records)
                yield self._rate(f"consume {what}", consumed)

    def produced(self, server: Server, effort: Effort) -> Figure:
        """Measure only the produce rate."""
        figures = self.run(server, effort)
        rate = next(figures)
        figures.close()
        return rate

    def _rate(self, name: str, result: dict[str, Any]) -> Figure:
        return Figure(name=name, value=result["records"] * self.record_bytes / result["seconds"] / 1e6, unit="MB/s")


@dataclass(frozen=True, slots=True, kw_only=True)
class Sustained:
    """Produces more data than fits in the page cache, at the maximum rate, so that every server must write to disk."""

    disk_load: ClassVar = DiskLoad.HEAVY
    record_bytes: int = 1024
    partitions: int = 12

    @property
    def name(self) -> str:
        return f"sustained-{self.record_bytes}-p{self.partitions}"

    def run(self, server: Server, effort: Effort) -> Figures:
        bytes_max = 12 << 30
        effort = replace(
            effort, warm_up_s=10, seconds=25, bytes_max=bytes_max, records_max=bytes_max // self.record_bytes
        )
        produced = Throughput(record_bytes=self.record_bytes, partitions=self.partitions).produced(server, effort)
        yield replace(produced, name=f"{produced.name}, half a minute")


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestLatency:
    """Single-record requests of 100 bytes at a fixed rate, over twelve partitions."""

    disk_load: ClassVar = DiskLoad.LIGHT
    rate_hz: int
    record_bytes: int = 100
    partitions: int = 12

    @property
    def name(self) -> str:
        return f"latency-{self.rate_hz}"

    def run(self, server: Server, effort: Effort) -> Figures:
        with topic_of(server, self.partitions) as topic:
            wait_until_quiet(server.folder, effort.quiet_s_max)
            result = _latency(server, effort, topic, self.partitions, self.record_bytes, self.rate_hz, single=True)
        yield from _latency_figures(f"{self.rate_hz:,} single-record requests/s", result)


@dataclass(frozen=True, slots=True, kw_only=True)
class EndToEnd:
    """Measures the latency from send to receipt by a waiting consumer, under the load of ``RequestLatency``."""

    disk_load: ClassVar = DiskLoad.LIGHT
    rate_hz: int
    record_bytes: int = 100
    partitions: int = 12

    @property
    def name(self) -> str:
        return f"end-to-end-{self.rate_hz}"

    def run(self, server: Server, effort: Effort) -> Figures:
        with topic_of(server, self.partitions) as topic:
            wait_until_quiet(server.folder, effort.quiet_s_max)
            result = run_client(
                "end_to_end",
                server,
                topic=topic,
                partitions=self.partitions,
                record_bytes=self.record_bytes,
                rate_hz=self.rate_hz,
                seconds=effort.latency_seconds,
                warm_up_s=effort.latency_warm_up_s,
            )
        yield from _latency_figures(f"{self.rate_hz:,} single-record requests/s, end to end", result)


@dataclass(frozen=True, slots=True, kw_only=True)
class HalfLoadLatency:
    """Measures the latency of batched 1 KiB records at half the server's maximum throughput, which it measures
    first."""

    disk_load: ClassVar = DiskLoad.HEAVY
    record_bytes: int = 1024
    partitions: int = 12
    name: str = "latency-half"

    def run(self, server: Server, effort: Effort) -> Figures:
        highest = Throughput(record_bytes=self.record_bytes, partitions=self.partitions).produced(server, effort)
        rate_hz = highest.value * 1e6 / self.record_bytes / 2
        with topic_of(server, self.partitions) as topic:
            wait_until_quiet(server.folder, effort.quiet_s_max)
            result = _latency(server, effort, topic, self.partitions, self.record_bytes, rate_hz, client="paced")
        yield Figure(name="half the highest throughput: rate", value=highest.value / 2, unit="MB/s")
        yield from _latency_figures("half the highest throughput", result)


@dataclass(frozen=True, slots=True, kw_only=True)
class CatchUp:
    """Single-record requests at a fixed rate, without and with a consumer that reads old records as fast as it can."""

    disk_load: ClassVar = DiskLoad.HEAVY
    rate_hz: int = 1_000
    record_bytes: int = 100
    old_record_bytes: int = 1024
    partitions: int = 12
    name: str = "catch-up"

    def run(self, server: Server, effort: Effort) -> Figures:
        with topic_of(server, self.partitions) as old, topic_of(server, self.partitions) as live:
            written = run_client(
                "produce",
                server,
                topic=old,
                partitions=self.partitions,
                record_bytes=self.old_record_bytes,
                warm_up_s=0,
                seconds=10 * effort.seconds,
                bytes_max=effort.bytes_max,
            )
            time.sleep(effort.warm_up_s)
            wait_until_quiet(server.folder, effort.quiet_s_max)
            what = f"{self.rate_hz:,} single-record requests/s"
            yield from _latency_figures(f"{what}, no catch-up", self._latency(server, effort, live))
            # The second half may still be in the server's memory.
            records = written["records_in_topic"] // 2
            with _CatchUpReader(server, old, self.partitions, records, self.old_record_bytes) as reader:
                result = self._latency(server, effort, live)
                rate = reader.finish()
            yield from _latency_figures(f"{what}, with catch-up", result)
            yield Figure(name="catch-up beside it", value=rate / 1e6, unit="MB/s")

    def _latency(self, server: Server, effort: Effort, topic: str) -> dict[str, Any]:
        return _latency(server, effort, topic, self.partitions, self.record_bytes, self.rate_hz, single=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class Transactions:
    """Measures one producer's back-to-back transactions, each with one record per partition."""

    disk_load: ClassVar = DiskLoad.LIGHT
    partitions: int
    record_bytes: int = 100

    @property
    def name(self) -> str:
        return f"transactions-p{self.partitions}"

    def run(self, server: Server, effort: Effort) -> Figures:
        with topic_of(server, self.partitions) as topic:
            result = run_client(
                "transactions",
                server,
                topic=topic,
                partitions=self.partitions,
                record_bytes=self.record_bytes,
                seconds=effort.seconds,
                warm_up_s=effort.warm_up_s,
            )
        what = f"transactions over {_partitions(self.partitions)}"
        yield Figure(name=what, value=result["transactions"] / result["seconds"], unit="1/s")
        yield from _latency_figures(what, result)


class Measure(Protocol):
    """A measurement that can run against any server."""

    @property
    def name(self) -> str: ...

    @property
    def disk_load(self) -> DiskLoad: ...

    def run(self, server: Server, effort: Effort) -> Figures: ...


MEASURES: tuple[Measure, ...] = (
    Idle(),
    LightLoad(),
    *(Throughput(record_bytes=size, partitions=count) for size in (100, 1024, 10_240) for count in (1, 12)),
    RequestLatency(rate_hz=1_000),
    RequestLatency(rate_hz=5_000),
    EndToEnd(rate_hz=1_000),
    EndToEnd(rate_hz=5_000),
    HalfLoadLatency(),
    CatchUp(),
    Transactions(partitions=1),
    Transactions(partitions=12),
)

LONG_MEASURES: tuple[Measure, ...] = (Sustained(),)
"""Measurements that run only when ``--only`` selects them, because they write 15 GB per run."""


class topic_of:
    """A topic for one measurement, deleted afterwards."""

    def __init__(self, server: Server, partitions: int) -> None:
        self._server = server
        self._partitions = partitions
        self._admin = server.admin()
        self._name = f"bench-{uuid.uuid4().hex[:12]}"

    def __enter__(self) -> str:
        new = NewTopic(self._name, self._partitions, self._server.replication_factor, config=self._server.topic_config)
        self._admin.create_topics([new])[self._name].result(_TOPIC_S_MAX)
        deadline = time.perf_counter() + _TOPIC_S_MAX
        while not has_leaders(self._admin, self._name, self._partitions):
            if time.perf_counter() > deadline:
                raise ServerError(f"{self._server.title} found no leaders for a topic within {_TOPIC_S_MAX} s.")
            time.sleep(0.05)
        if self._server.replication_factor > 1:
            time.sleep(_FOLLOWERS_S)
        return self._name

    def __exit__(self, *_: object) -> None:
        self._admin.delete_topics([self._name])[self._name].result(_TOPIC_S_MAX)


def has_leaders(admin: AdminClient, topic: str, partitions: int) -> bool:
    """Return whether the topic exists and all its partitions have a leader."""
    found = admin.list_topics(timeout=_TOPIC_S_MAX).topics.get(topic)
    return found is not None and sum(each.leader >= 0 for each in found.partitions.values()) == partitions


class _CatchUpReader:
    """Runs ``bench.clients.catch_up`` in the background."""

    def __init__(self, server: Server, topic: str, partitions: int, records: int, record_bytes: int) -> None:
        self._server = server
        self._command = _client_command(
            "catch_up", server, topic=topic, partitions=partitions, records=records, record_bytes=record_bytes
        )
        self._process: subprocess.Popen[str] | None = None

    def __enter__(self) -> _CatchUpReader:
        """Start the consumer, and wait until it has received its first records."""
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(self._command, stdin=pipe, stdout=pipe, stderr=pipe, text=True, cwd=_ROOT)
        assert self._process.stdout is not None
        self._process.stdout.readline()
        return self

    def finish(self) -> float:
        """Stop the consumer, and return its rate in bytes per second."""
        assert self._process is not None
        output, errors = self._process.communicate(timeout=_CLIENT_S_MAX)
        if self._process.returncode:
            raise ServerError(f"The catch_up client failed against {self._server.title}: {errors.strip()[-2000:]}")
        result = json.loads(output)
        return float(result["bytes"] / result["seconds"])

    def __exit__(self, *_: object) -> None:
        if self._process is not None and self._process.poll() is None:
            self._process.kill()
            self._process.communicate()


def _client_command(module: str, server: Server, **arguments: Any) -> list[str]:
    return [
        sys.executable,
        "-m",
        f"bench.clients.{module}",
        json.dumps({"connection": server.connection, **arguments}),
    ]


def run_client(module: str, server: Server, **arguments: Any) -> dict[str, Any]:
    done = subprocess.run(
        _client_command(module, server, **arguments),
        capture_output=True,
        text=True,
        timeout=_CLIENT_S_MAX,
        cwd=_ROOT,
        check=False,
    )
    server.check_alive()
    if done.returncode:
        raise ServerError(f"The {module} client failed against {server.title}: {done.stderr.strip()[-2000:]}")
    return dict(json.loads(done.stdout))


def _latency(
    server: Server,
    effort: Effort,
    topic: str,
    partitions: int,
    record_bytes: int,
    rate_hz: float,
    client: str = "latency",
    **arguments: object,
) -> dict[str, Any]:
    return run_client(
        client,
        server,
        topic=topic,
        partitions=partitions,
        record_bytes=record_bytes,
        rate_hz=rate_hz,
        seconds=effort.latency_seconds,
        warm_up_s=effort.latency_warm_up_s,
        **arguments,
    )


def _latency_figures(what: str, result: dict[str, Any]) -> Iterator[Figure]:
    for percentile in ("p50", "p99"):
        yield Figure(name=f"{what}: {percentile}", value=result[f"{percentile}_ms"], unit="ms", better="lower")


def _size(size_bytes: int) -> str:
    return f"{size_bytes >> 10} KiB" if size_bytes % 1024 == 0 else f"{size_bytes} B"


def _partitions(count: int) -> str:
    return "1 partition" if count == 1 else f"{count} partitions"
