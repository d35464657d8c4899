"""``raylog export``: migrates to Apache Kafka by writing a log directory from which a Kafka broker can start."""

import sys
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import asdict
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from raylog.cli.interrupts import Interrupts
from raylog.cli.options import on_cluster, seconds_option
from raylog.cli.output import bytes_progress, note, print_json, print_table, say
from raylog.client.cluster import Cluster
from raylog.client.offsets import LATEST, bucket_url, list_offsets
from raylog.client.topics import settings_of
from raylog.model.errors import InvalidError, RetryError
from raylog.model.limits import Limits
from raylog.model.runtime.clock import SystemClock, system_random
from raylog.model.settings.broker_config_keys import BROKER_CONFIGS
from raylog.model.settings.config_key import ConfigSource
from raylog.model.text.patterns import compiled

if TYPE_CHECKING:
    from raylog.export.export_run import Finished
    from raylog.export.exporter import Exporter


ExportTimeout = Annotated[
    float,
    seconds_option(
        help="How many seconds to wait for each response from the Raylog cluster. A timeout at the start makes "
        "the command fail, while later requests for --follow are retried. This does not limit the duration "
        "of the export."
    ),
]
_LIMITS: Final = frozenset({"max.connections"})
"""Broker settings to leave out of the exported Kafka configuration, because their values only reflect Raylog's own
limits."""


@on_cluster(10, timeout_option=ExportTimeout)
async def export(
    cluster: Cluster,
    to: Annotated[
        Path,
        typer.Option(metavar="FOLDER", help="The Kafka log directory to write. It must be empty on the first run."),
    ],
    topics: Annotated[
        str, typer.Option(metavar="PATTERN", help="Export the topics whose whole name matches this regular expression.")
    ] = ".*",
    follow: Annotated[
        bool,
        typer.Option(
            "--follow",
            help="Keep copying new records until you press Ctrl-C or send SIGTERM. The export then finishes, once "
            "producers have stopped and no transaction is open. A second signal aborts it. By default, the command "
            "exits after copying the records that have been acknowledged so far.",
        ),
    ] = False,
    quiet: Annotated[
        float | None,
        seconds_option(
            least_s=1,
            help="With --follow, also finish after this many seconds without writes. This is for scripts that stop "
            "the producers themselves.",
        ),
    ] = None,
    at_once: Annotated[
        bool,
        typer.Option(
            "--at-once",
            help="Export only the records that are already in the bucket. Topics with a 'file' or 'zones' write-ahead "
            "log (WAL) may then lack their last few seconds. Use this if the cluster and its WALs are lost.",
        ),
    ] = False,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Estimate the export's size and duration without writing anything.")
    ] = False,
    store: Annotated[
        str | None,
        typer.Option(
            metavar="URL",
            help="The bucket to export from: s3://bucket/prefix, gs://…, az://… or a folder. With this option, the "
            "cluster need not be running, unless you also use --follow.",
            show_default="the bucket that the cluster reports",
        ),
    ] = None,
    address: Annotated[
        str | None,
        typer.Option(
            metavar="ADDRESS",
            help="Copy in parallel on this Ray cluster, using the nodes that can access the --to folder. Give its "
            "head node's host:port, or 'auto' for the cluster that this machine belongs to.",
            show_default="copy only on this machine",
        ),
    ] = None,
    json: Annotated[
        bool,
        typer.Option(
            "--json",
            help="Print the export's summary, or the estimate of --dry-run, as JSON, for scripts. This does not "
            "affect the exported files.",
        ),
    ] = False,
) -> None:
    """Export topics, groups and transactions as a log directory for Apache Kafka 3.9 or 4.

    Records are read directly from the bucket, which puts no load on the leader processes. Running the command again
    resumes where it stopped.
    """
    from raylog.bucket.source import Source
    from raylog.export.export_folder import ExportFolder
    from raylog.export.export_run import ExportRun, check_space, read_speed
    from raylog.export.exporter import Exporter
    from raylog.storage.stores.store_url import opened

    if follow and at_once:
        raise InvalidError("--follow waits for every record, and --at-once for none: omit one of them.")
    clock, rng = SystemClock(), system_random()
    pattern = compiled(topics)
    folder = ExportFolder(to)
    folder.check()
    url = store or _bucket(cluster)
    async with opened(url, "--store", clock, rng) as bucket:
        source = Source(bucket, clock=clock, rng=rng, limits=Limits().log)
        exporter = Exporter(source, folder, lambda name: pattern.fullmatch(name) is not None)
        await exporter.refresh()
        names = [topic.name for topic in source.metadata.topics.values()]
        if names and not any(map(pattern.fullmatch, names)):
            raise InvalidError(f"No topic's whole name matches '{topics}': 'raylog topics list' shows the names.")
        speed = await read_speed(exporter, clock)
        if dry_run:
            return _print_plan(exporter, speed, json=json)
        from raylog.actors.batch_tasks import ray_copier

        static = _static_settings(cluster) if follow or store is None else {}
        ask_ends, interrupts = partial(_ends, cluster), Interrupts()
        folder.open(source.metadata.cluster_id)
        try:
            await exporter.resume()
            check_space(folder.path, exporter.bytes_left)
            note(_plan(exporter, speed))
            with ray_copier(address, url, folder.path) as copier:
                run = ExportRun(exporter, copier, copier.jobs_at_once, clock=clock, say=note)
                with _progress(exporter.bytes_left) as on_copied:
                    await run.catch_up(on_copied)
                with interrupts.installed() if follow else nullcontext():
                    if follow:
                        await run.follow(ask_ends, quiet_s=quiet, is_ended=partial(interrupts.wait, 0))
                    elif not at_once:
                        await run.complete(ask_ends if store is None else None)
                    finished = run.finish(static)
        finally:
            folder.close()
    _print_finished(exporter, finished, at_once=at_once, json=json)


def _progress(size: int) -> AbstractContextManager[Callable[[int], None]]:
    """Return a context manager that shows the progress of copying ``size`` bytes. It yields a function that advances
    the display by a number of bytes. The display is a bar on a terminal, and otherwise a line for every 10 %."""
    return bytes_progress(size) if sys.stderr.isatty() else nullcontext(_tenths(size))


def _tenths(size: int) -> Callable[[int], None]:
    copied, said = 0, 0

    def advance(more: int) -> None:
        nonlocal copied, said
        copied += more
        if size and copied * 10 // size > said:
            said = copied * 10 // size
            note(f"Copied {copied:,} of {size:,} bytes")

    return advance


def _topics(exporter: Exporter) -> list[dict[str, Any]]:
    sizes: Counter[str] = Counter()
    for log in exporter.logs.values():
        sizes[log.topic] += log.source.index.size_bytes
    return [
        {"topic": topic.name, "partitions": len(topic.partitions), "bytes": sizes[topic.name]}
        for topic in exporter.topics
    ]


def _print_plan(exporter: Exporter, speed: float | None, *, json: bool) -> None:
    topics, size = _topics(exporter), exporter.bytes_left
    if json:
        seconds = round(size / speed, 1) if speed else 0
        return print_json({"to": str(exporter.folder.path), "bytes": size, "seconds": seconds, "topics": topics})
    print_table(("topic", "partitions", "bytes"), [tuple(topic.values()) for topic in topics])
    say(_plan(exporter, speed))


def _plan(exporter: Exporter, speed: float | None) -> str:
    """Return a sentence that gives the bytes left to export and the estimated time. ``speed`` is one process's read
    rate in bytes per second. If it is None, the time is omitted."""
    size = exporter.bytes_left
    duration = f", in about {max(1, round(size / speed)):,} s" if speed and size else ""
    return f"{size:,} bytes will be copied to {exporter.folder.path}{duration}."


def _print_finished(exporter: Exporter, finished: Finished, *, at_once: bool, json: bool) -> None:
    from raylog.export.broker_files import SERVER_PROPERTIES

    path = exporter.folder.path
    as_of = datetime.fromtimestamp(finished.as_of_ms / 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    if json:
        return print_json(
            {
                "to": str(path),
                "as_of": as_of,
                "topics": _topics(exporter),
                "left_out": [asdict(one) for one in finished.left_out],
                "notes": finished.notes,
                "open_transactions": finished.open_transactions,
            }
        )
    for remark in (*finished.left_out, *finished.notes):
        note(str(remark))
    if finished.open_transactions:
        names = ", ".join(finished.open_transactions)
        note(f"Kafka will end these open transactions: {names}.")
    what = "has the flushed records" if at_once else "is complete"
    say(
        f"{path} {what} as of {as_of}, in {len(exporter.logs):,} partitions. Start Apache Kafka with "
        f"{path / SERVER_PROPERTIES}."
    )


def _bucket(cluster: Cluster) -> str:
    """Ask the cluster for its bucket's URL. Raises InvalidError or RetryError."""
    try:
        url = bucket_url(cluster)
    except RetryError as error:
        raise RetryError(f"{error} To export without a running cluster, specify the bucket with --store.") from error
    if url is None:
        raise InvalidError(f"The cluster at {cluster.bootstrap} does not report its bucket: specify it with --store.")
    return url


def _ends(cluster: Cluster, logs: Iterable[tuple[str, int]]) -> dict[str, int]:
    """Return the partitions' end offsets, keyed by their Kafka directory names. Raises RetryError."""
    try:
        found = list_offsets(cluster, logs, LATEST)
    except InvalidError as error:
        raise RetryError(str(error)) from error  # a topic has been deleted since
    return {f"{topic}-{number}": end for (topic, number), end in found.items()}


def _static_settings(cluster: Cluster) -> dict[str, str]:
    """Return the broker settings that come from Raylog's configuration file. Raises RetryError."""
    broker = str(next(iter(cluster.metadata().brokers)))
    entries: Mapping[str, Any] = settings_of(cluster, [broker], of_brokers=True)[broker]
    return {
        name: entry.value
        for name, entry in entries.items()
        if entry.source == ConfigSource.STATIC_BROKER
        and (key := BROKER_CONFIGS.get(name)) is not None
        and (key.dynamic or key.at_start)
        and name not in _LIMITS
    }
