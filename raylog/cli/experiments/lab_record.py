"""``raylog lab record``: records a cluster's traffic for simulations."""

import re
import shlex
from contextlib import closing
from pathlib import Path
from typing import Annotated

import typer

from raylog.cli.interrupts import Interrupts
from raylog.cli.options import on_cluster
from raylog.cli.output import note
from raylog.client.cluster import Cluster
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import SystemClock
from raylog.model.text.quantities import parse_duration_s


@on_cluster(15, any_kafka=True)
def record(
    cluster: Cluster,
    file: Annotated[
        Path, typer.Argument(metavar="FILE", help="The trace to write: CSV, or Parquet if the name ends in .parquet.")
    ],
    duration: Annotated[
        str | None,
        typer.Option(metavar="TIME", help="How long to record, such as 90s, 30min or 1d.", show_default="until Ctrl-C"),
    ] = None,
    interval: Annotated[
        str | None,
        typer.Option(
            metavar="TIME", help="The time between samples.", show_default="1min, or a tenth of a short --duration"
        ),
    ] = None,
    topics: Annotated[
        str | None,
        typer.Option(
            metavar="REGEX",
            help="Record only the topics whose whole name matches this regular expression.",
            show_default="all that do not begin with two underscores",
        ),
    ] = None,
    by_partition: Annotated[
        bool | None,
        typer.Option(
            "--by-partition/--by-topic",
            help="Write a rate for each partition, or for each topic.",
            show_default="by partition, unless the trace would become too large",
        ),
    ] = None,
    overwrite: Annotated[bool, typer.Option("--overwrite", help="Replace the file if it exists.")] = False,
) -> None:
    """Record the traffic that is produced to a Raylog or Apache Kafka cluster, for 'raylog lab simulate'.

    Polls offsets and partition sizes, and reads no records. Needs the DESCRIBE permission on the cluster and the
    topics. Ctrl-C ends the recording and leaves a valid file.
    """
    from raylog.client.log_growth import LogPoller
    from raylog.lab.traces.record import Plan, Recorder, TraceWriter

    seconds = None if duration is None else _seconds(duration, "--duration")
    interval_s = min(60, max(1, (seconds or 600) // 10)) if interval is None else _seconds(interval, "--interval")
    if seconds is not None and seconds < 2 * interval_s:
        raise InvalidError(f"A trace needs two intervals: set --duration to at least {2 * interval_s}s.")
    plan = Plan(interval_s=interval_s, seconds=seconds, by_partition=by_partition)
    recorder = Recorder(LogPoller(cluster, _pattern(topics)).poll, plan, SystemClock())
    try:
        with closing(TraceWriter(file, overwrite=overwrite)) as writer:
            interrupts = Interrupts()
            interrupts.install()
            kind = "partition" if recorder.by_partition else "topic"
            note(f"Recording {len(recorder.series):,} series, by {kind}, every {interval_s} s. Press Ctrl-C to finish.")
            recorder.run(writer, interrupts.wait, note)
    except FileExistsError:
        raise InvalidError(f"The file {file} exists: choose another name, or add --overwrite.") from None
    except OSError as error:
        raise InvalidError(f"The trace {file} cannot be written: {error.strerror}.") from error
    if recorder.intervals < 2:
        raise InvalidError(
            f"The trace {file} has fewer than two intervals with rates, too few to simulate: record for longer, or "
            "shorten --interval."
        )
    estimated_bytes = recorder.meter.estimated_bytes
    if not (total_bytes := recorder.meter.measured_bytes + estimated_bytes):
        return note(f"Nothing was produced during the recording, so {file} has no traffic to simulate.")
    if estimated_bytes:
        note(f"{estimated_bytes / total_bytes:.1%} of the bytes were estimated from offsets, as logs shrank or moved.")
    note(f"Recorded {total_bytes / 1e6:,.1f} MB. Next: raylog lab simulate --trace {shlex.quote(str(file))}")


def _seconds(text: str, option: str) -> int:
    seconds = parse_duration_s(text)
    if not seconds or not seconds.is_integer():
        raise InvalidError(f"'{text}' is not a duration for {option}: write whole seconds, such as 90s, 30min or 1d.")
    return int(seconds)


def _pattern(text: str | None) -> re.Pattern[str] | None:
    try:
        return None if text is None else re.compile(text)
    except re.error as error:
        raise InvalidError(f"--topics is not a regular expression ({error}): write it as 'orders|logs-.*'.") from None
