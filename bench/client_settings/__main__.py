"""The cases and command line of ``python -m bench.client_settings``."""

import fnmatch
import sys
from statistics import median
from typing import Annotated, Final, NamedTuple

import typer

from bench.client_settings.programs import PROGRAMS, Settings, missing_tools
from bench.harness import frame, report
from bench.harness.measures import topic_of
from bench.harness.servers import RaylogServer, Server
from raylog.storage.pacing.flush_pace import SAVED_S_MAX

_MIB: Final = 1 << 20


class _Case(NamedTuple):
    library: str
    words: str
    """The settings as the table shows them."""
    settings: Settings
    partitions: int = 12
    warm_up_s: float = 3.0


def _one_partition(library: str) -> _Case:
    """Return a case whose low rate lets the leader spend its saved PUTs. The warm-up outlasts them."""
    return _Case(library, "default settings, one partition", {}, partitions=1, warm_up_s=2 * SAVED_S_MAX)


_LARGE: Final = {"batch.size": str(_MIB), "linger.ms": "100"}
_VIRTUAL_IDS: Final = {"client.id": "bench,brokers=12"}
_CASES: Final = (
    _Case("Java", "default settings", {}),
    _Case("Java", "`client.id=bench,brokers=12`", _VIRTUAL_IDS),
    _Case("Java", "`batch.size=1048576` `linger.ms=100`", _LARGE),
    _Case("Java", "all three", _LARGE | _VIRTUAL_IDS),
    _Case(
        "Java",
        "these and `max.request.size=16777216` `buffer.memory=268435456`",
        _LARGE | _VIRTUAL_IDS | {"max.request.size": str(16 * _MIB), "buffer.memory": str(256 * _MIB)},
    ),
    _Case("librdkafka", "default settings", {}),
    _Case("librdkafka", "`enable.idempotence=true`", {"enable.idempotence": True}),
    _Case("librdkafka", "this and `client.id=bench,brokers=12`", {"enable.idempotence": True, **_VIRTUAL_IDS}),
    _Case("franz-go", "default settings", {}),
    _Case("kafkajs", "100 messages in each `send()`, one after the other", {"messagesPerSend": 100, "sendsAtOnce": 1}),
    _Case("kafkajs", "1,000 messages in each `send()`, 5 at once", {"messagesPerSend": 1000, "sendsAtOnce": 5}),
    _Case("aiokafka", "default settings", {}),
    _one_partition("aiokafka"),
    _Case("aiokafka", "`max_batch_size=262144`", {"max_batch_size": 256 << 10}),
    _Case("kafka-python", "default settings", {}),
    _one_partition("kafka-python"),
    _Case("kafka-python", "`batch_size=1000000` `linger_ms=100`", {"batch_size": 1_000_000, "linger_ms": 100}),
)


def _servers() -> list[Server]:
    return [
        RaylogServer(name="file", title="file WAL, MB/s", wal="file"),
        RaylogServer(name="object", title="object WAL, MB/s", wal="object", store_query="?latency=s3-standard"),
    ]


def client_settings(
    only: Annotated[
        list[str] | None,
        typer.Option(metavar="PATTERN", help="Run only matching libraries or WAL classes. Repeatable."),
    ] = None,
    seconds: Annotated[float, typer.Option(min=1.0, help="Seconds to measure each producer for.")] = 8.0,
    rounds: Annotated[int, typer.Option(min=1, help="Number of runs per case. The median is reported.")] = 1,
    page: Annotated[bool, typer.Option(help="Update docs/guides/tuning.md after a complete run.")] = True,
) -> None:
    """Measure one producer of each client library with several settings, on both kinds of WAL."""
    libraries = _matching([*PROGRAMS], only)
    for sentence in filter(None, map(missing_tools, libraries)):
        frame.CONSOLE.print(sentence)
    cases = [case for case in _CASES if case.library in libraries and missing_tools(case.library) is None]
    chosen = _matching([server.name for server in _servers()], only)
    servers = [server for server in _servers() if server.name in chosen]
    table = [["", *(server.title for server in servers)], *([f"{case.library}, {case.words}"] for case in cases)]
    for server in servers:
        with server:
            for case, row in zip(cases, table[1:], strict=True):
                rate = median(_measure(server, case, seconds) for _ in range(rounds))
                row.append(report.number(rate / 1e6))
                frame.CONSOLE.print(f"{server.name:8} {row[-1]:>8} MB/s  {row[0]}", markup=False)
    is_whole = "object" in chosen and len(cases) == len(_CASES)
    command = " ".join(("python -m bench.client_settings", *sys.argv[1:]))
    report.finish("client-settings", table, command, is_kept=False)
    if page and is_whole:
        # The manual has only the object WAL's column, because docs/performance.md has the file WAL's throughput.
        report.keep("client-settings", [[row[0], row[-1]] for row in table], report.machine(), command)


def _measure(server: Server, case: _Case, seconds: float) -> float:
    program, _ = PROGRAMS[case.library]
    with topic_of(server, case.partitions) as topic:
        return program(server.bootstrap, topic, case.partitions, case.settings, case.warm_up_s, seconds)


def _matching(names: list[str], only: list[str] | None) -> list[str]:
    """Return the names that match ``only``, or all names if none matches."""
    found = [name for name in names if any(fnmatch.fnmatchcase(name, pattern) for pattern in only or ())]
    return found or names


if __name__ == "__main__":
    typer.run(client_settings)
