"""``raylog store``: checks or copies a bucket, or transfers a WAL to it. None of these needs a running cluster."""

import asyncio
from collections.abc import Collection
from contextlib import suppress
from typing import TYPE_CHECKING, Annotated

import typer

from raylog.cli.options import TIME_HELP, Json, Yes, confirm, time_of
from raylog.cli.output import note, print_json, print_table, progress, say, time_text
from raylog.doctor.findings import count
from raylog.model.errors import CorruptError, InvalidError
from raylog.model.runtime.clock import SystemClock, system_random

if TYPE_CHECKING:
    from raylog.backup.check import Report
    from raylog.backup.copy import CheckedCopy

store = typer.Typer(
    no_args_is_help=True,
    help="Check or back up a cluster's bucket, or transfer a write-ahead log (WAL) to a copy of the bucket.",
)


@store.command()
def check(
    url: Annotated[
        str,
        typer.Option(
            "--store", metavar="URL", help="The bucket to check: s3://bucket/prefix, gs://…, az://… or a folder."
        ),
    ],
    verify: Annotated[
        bool,
        typer.Option(
            "--verify",
            help="Also read every object in full, and verify all checksums. By default, the check finds missing "
            "objects and corrupt metadata, but does not verify records.",
        ),
    ] = False,
    json: Json = False,
) -> None:
    """Check a bucket for missing, corrupt and unreferenced objects.

    The check is read-only and needs no running cluster. Objects written during the check are ignored. Exits with status
    1 if an object is missing or corrupt.
    """
    report = asyncio.run(check_store(url, verify=verify, lists_objects=json))
    if json:
        print_json(report.to_json())
    else:
        _print_objects(report)
        _print_verdict(report)
    if report.problems:
        raise typer.Exit(1)


async def check_store(url: str, *, verify: bool, lists_objects: bool) -> Report:
    from raylog.backup.check import check_bucket, require_cluster
    from raylog.storage.identity import read_copy_record
    from raylog.storage.stores.store_url import opened

    clock, rng = SystemClock(), system_random()
    async with opened(url, "--store", clock, rng) as bucket:
        await require_cluster(bucket)
        with suppress(CorruptError):
            if (record := await read_copy_record(bucket)) is not None and record.complete:
                note("An update of this backup has not finished, so the previous snapshot is checked.")
        with progress() as step:
            return await check_bucket(
                bucket, verify=verify, clock=clock, rng=rng, step=step, lists_objects=lists_objects
            )


@store.command()
def copy(
    source: Annotated[
        str,
        typer.Option(
            "--from",
            metavar="URL",
            help="The bucket to back up: s3://bucket/prefix, gs://…, az://… or a folder. Its cluster may be running "
            "or stopped.",
        ),
    ],
    target: Annotated[
        str,
        typer.Option(
            "--to", metavar="URL", help="The destination: an empty bucket or folder, or an earlier copy to update."
        ),
    ],
    until: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            help="Copy the cluster as it was at this time. The bucket must still hold all data from that time. "
            f"{TIME_HELP}",
            show_default="now",
        ),
    ] = None,
    verify: Annotated[
        bool,
        typer.Option(
            "--verify",
            help="After copying, read the whole copy and verify all checksums. By default, the copy is checked for "
            "missing objects, but its records are not verified.",
        ),
    ] = False,
    at_once: Annotated[
        bool,
        typer.Option(
            "--at-once",
            help="Start the backup immediately, without first asking the cluster to flush its write-ahead logs (WALs) "
            "to the bucket. In the backup, topics with a 'file' or 'zones' WAL may then lack their last few "
            "seconds of records. Use this if the cluster and its WALs are lost.",
        ),
    ] = False,
) -> None:
    """Back up a bucket as a point-in-time snapshot, and check the copy.

    Run 'raylog serve' on the copy to recover every record, offset and topic as of that time. Repeating the command
    updates the copy incrementally, as long as no cluster has been started on it. Exits with status 1 if the copy is
    incomplete, or may lack acknowledged records.
    """
    until_ms = None if until is None else time_of(until, "--until")
    outcome = asyncio.run(_copy(source, target, until_ms, verify=verify, waits_for_wals=not at_once))
    note(
        f"Copied {count(outcome.objects, 'object')} ({outcome.size_bytes:,} bytes), {outcome.present:,} already "
        f"present; the copy is a snapshot as of {time_text(outcome.cut_ms)}."
    )
    if at_once:
        warn_unflushed(outcome.unsure)
    _print_verdict(outcome.report)
    if outcome.is_rejected:
        note(
            f"The update has not taken effect, so {outcome.report.url} still restores to its previous snapshot: to "
            "keep the damaged snapshot too, copy to an empty location."
        )
    if outcome.report.problems:
        raise typer.Exit(1)


def warn_unflushed(leaders: Collection[int]) -> None:
    """Warn that a backup or branch that was made with ``--at-once`` may lack the latest records.

    ``leaders`` holds the ids of leaders that did not flush their WAL for the snapshot. If there are none, print
    nothing.
    """
    if leaders:
        note(
            f"{count(len(leaders), 'leader')} with a file or zones WAL did not flush for this snapshot "
            f"({', '.join(map(str, sorted(leaders)))}). Nothing is missing from leaders that were idle or shut down "
            "cleanly. For any others, records from the last flush interval (10 s by default) may be missing, "
            "including parts of transactions."
        )


async def _copy(
    source_url: str, target_url: str, until_ms: int | None, *, verify: bool, waits_for_wals: bool
) -> CheckedCopy:
    from raylog.backup.copy import copy_and_check
    from raylog.storage.stores.store_url import open_store, opened

    clock, rng = SystemClock(), system_random()
    async with opened(source_url, "--from", clock, rng) as source:
        target = await open_store(target_url, clock=clock, rng=rng)
        try:
            if target.url == source.url:
                raise InvalidError(f"--from and --to both refer to {source.url}: choose another destination.")
            with progress() as step:
                return await copy_and_check(
                    source,
                    target,
                    until_ms=until_ms,
                    verify=verify,
                    clock=clock,
                    rng=rng,
                    step=step,
                    waits_for_wals=waits_for_wals,
                )
        finally:
            await target.close()


@store.command("adopt-wal")
def adopt_wal(
    url: Annotated[
        str,
        typer.Option(
            "--store",
            metavar="URL",
            help="The bucket that becomes the owner of the write-ahead log (WAL), normally a copy of the bucket "
            "that owns the WAL now.",
        ),
    ],
    wal: Annotated[
        str,
        typer.Option(
            metavar="URL",
            help="The URL of the write-ahead log (WAL) to transfer, such as file:///mnt/ebs or "
            "zones:s3://a,s3://b,s3://c.",
        ),
    ],
    yes: Yes = False,
) -> None:
    """Transfer a write-ahead log (WAL), with its unflushed records, from a cluster's bucket to a copy of that bucket.

    A 'file' or 'zones' WAL belongs to one bucket. Use this command if that bucket is lost or retired, so that a cluster
    can start on the copy with the same WAL. Stop both clusters first. Afterwards, the original cluster can no longer
    start with this WAL.
    """
    confirm(f"Transfer the WAL {wal} to {url}, so that its present owner can no longer start with it?", yes=yes)
    previous = asyncio.run(_adopt_wal(url, wal))
    note(f"The WAL {wal} belongs to {url}." + (f" It belonged to {', '.join(previous)}." if previous else ""))


async def _adopt_wal(url: str, wal: str) -> list[str]:
    from raylog.bucket import wal_owners
    from raylog.storage.stores.store_url import opened
    from raylog.storage.wals.wal_class import parse_wal_class

    clock, rng = SystemClock(), system_random()
    wal_class = parse_wal_class("wal", wal)
    async with opened(url, "--store", clock, rng) as bucket:
        return sorted(map(str, await wal_owners.adopt_wal(bucket, wal_class, clock=clock, rng=rng)))


def _print_objects(report: Report) -> None:
    print_table(
        ("what", "state", "objects", "bytes"),
        sorted(
            (f"{group.log}{group.kind}", str(group.state), total.objects, total.size_bytes)
            for group, total in report.totals.items()
        ),
        title=f"{report.url}: {count(report.object_count, 'object')}",
    )
    loose = [(found.key, time_text(found.since_ms), found.size_bytes) for found in report.loose if found.since_ms]
    if loose:
        print_table(("unreferenced object", "since", "bytes"), loose)
    if report.has_more_loose:
        note(f"Only the first {len(loose):,} unreferenced objects are shown: 'raylog store check --json' lists all.")
    if (erasure := report.erasure) is not None:
        since = f", first found at {time_text(erasure.oldest_ms)}" if erasure.pending_objects else ""
        pinned = f" Branches pin {erasure.pinned_bytes:,} more bytes." if erasure.pinned_bytes else ""
        say(
            f"At {time_text(erasure.surveyed_ms)}, {erasure.pending_bytes:,} bytes of deleted records awaited erasure "
            f"in {count(erasure.pending_objects, 'object')}{since}.{pinned}"
        )


def _print_verdict(report: Report) -> None:
    for problem in report.problems:
        say(f"{problem.key}: {problem.message}")
    verified = "every checksum was verified" if report.verified else "record checksums were not verified (use --verify)"
    verdict = count(len(report.problems), "problem") if report.problems else "nothing is missing"
    say(f"{verdict}; {verified}.")
