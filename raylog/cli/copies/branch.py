"""``raylog branch``: manages branches, which are zero-copy clones of a cluster at a point in time."""

import asyncio
import os
import shlex
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from raylog.cli.copies.standby import promote_if_standby
from raylog.cli.copies.store import check_store, warn_unflushed
from raylog.cli.options import TIME_HELP, Json, Yes, confirm, seconds_of, whole_second_of
from raylog.cli.output import note, print_json, print_table, progress, time_text
from raylog.doctor.findings import age, count
from raylog.model.errors import InvalidError, RetryError
from raylog.model.runtime.clock import SystemClock, system_random

if TYPE_CHECKING:
    from raylog.backup.objects import Copied
    from raylog.branches.create import Created
    from raylog.branches.manage import Listed

branch = typer.Typer(no_args_is_help=True, help="Clone a cluster without copying its records.")

_PROBE_S_MAX = 15.0
"""How long ``delete --of`` waits for a branch's bucket before it accepts that the bucket is gone."""

_Branch = Annotated[str, typer.Argument(metavar="BRANCH", help="The branch's own bucket or folder.")]


@branch.command()
def create(
    parent: Annotated[
        str,
        typer.Argument(
            metavar="STORE",
            help="The bucket or folder of the cluster to clone, which becomes the branch's parent. The cluster may be "
            "running or stopped.",
        ),
    ],
    target: Annotated[str, typer.Argument(metavar="BRANCH", help="An empty bucket or folder for the branch.")],
    continued: Annotated[
        list[str] | None,
        typer.Option(
            "--continue",
            metavar="WORK",
            help="Keep one of the parent's background activities running in the branch: links (replication from other "
            "clusters), tables (Iceberg tables), dead-letters (delivery to dead-letter topics) or scaling "
            "(autoscaling). Repeatable. By default, all four are turned off in the branch.",
        ),
    ] = None,
    at: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            help="Clone the cluster as it was at this time, rounded down to the second. The parent's bucket must still "
            f"hold all data from that time: see 'raylog branch history'. {TIME_HELP}",
            show_default="now",
        ),
    ] = None,
    at_once: Annotated[
        bool,
        typer.Option(
            "--at-once",
            help="Create the branch immediately, without first asking the parent cluster to flush its write-ahead "
            "logs (WALs) to the bucket. In the branch, topics with a 'file' or 'zones' WAL may then lack their "
            "last few seconds of records. Use this if the parent cluster and its WALs are lost.",
        ),
    ] = False,
) -> None:
    """Create a branch: a clone of a cluster, now or at an earlier point in time.

    Start the branch with 'raylog serve --store BRANCH'. It has all topics, records, offsets, groups and users as of
    that time, and its writes do not affect the parent cluster. The parent retains the objects that the branch needs
    until the branch is deleted or detached. The command fails if the branch may lack acknowledged records.
    """
    if target.startswith("memory:"):
        raise InvalidError("A branch in memory would be lost when this command exits: specify a folder or a bucket.")
    at_ms = None if at is None else whole_second_of(at, "--at")
    created = asyncio.run(_create(parent, target, continued or [], at_ms, waits_for_wals=not at_once))
    note(
        f"Created branch {target} of {parent} as of {time_text(created.moment_ms)}: {count(created.topics, 'topic')}. "
        f"It shares {count(created.objects, 'object')} with its parent."
    )
    if at_once:
        warn_unflushed(created.unsure)
    note(f"  try  raylog serve --store {shlex.quote(target)}")


async def _create(
    parent_url: str, target_url: str, keep: list[str], at_ms: int | None, *, waits_for_wals: bool
) -> Created:
    from raylog.branches.create import create_branch
    from raylog.branches.metadata import works
    from raylog.storage.stores.store_url import is_same_place, open_store, opened

    clock, rng = SystemClock(), system_random()
    kept = works(keep)
    if is_same_place(parent_url, target_url):
        raise InvalidError(f"{parent_url} and {target_url} are the same location: specify an empty one for the branch.")
    async with opened(parent_url, "STORE", clock, rng) as parent:
        target = await open_store(target_url, clock=clock, rng=rng)
        try:
            return await create_branch(
                parent,
                target,
                clock=clock,
                rng=rng,
                step=note,
                kept=kept,
                at_ms=at_ms,
                waits_for_wals=waits_for_wals,
            )
        finally:
            await target.close()


@branch.command(name="list")
def list_(
    parent: Annotated[
        str,
        typer.Argument(
            metavar="STORE",
            help="The bucket or folder of the cluster whose branches to list. The cluster may be running or stopped.",
        ),
    ],
    json: Json = False,
) -> None:
    """List a cluster's branches, and the storage that the cluster retains for each."""
    from raylog.costs.prices import load

    branches, cost, now_ms = (
        asyncio.run(_list(parent)),
        load().region_of(parent).monthly_storage_cost,
        SystemClock().wall_ms(),
    )
    if json:
        print_json([{**asdict(one), "dollars": cost(one.kept_bytes)} for one in branches])
        return
    print_table(
        ("branch", "age", "shared objects", "bytes retained", "monthly cost"),
        [
            (
                one.url,
                age((now_ms - one.created_ms) / 1000),
                one.objects,
                one.kept_bytes,
                f"${cost(one.kept_bytes):,.2f}",
            )
            for one in branches
        ],
        empty=f"{parent} has no branches.",
    )


@branch.command()
def detach(
    target: _Branch,
    force: Annotated[
        bool,
        typer.Option(
            "--force",
            help="If the bucket belongs to a standby cluster, promote it without first catching up with its primary. "
            "Data that has not been replicated yet will be missing. This has no effect on an ordinary branch.",
        ),
    ] = False,
) -> None:
    """Make a branch independent of its parent by copying the objects that they share.

    The branch's cluster may be running. Given the bucket of a standby cluster, this command does the same as 'raylog
    standby promote'.
    """
    if asyncio.run(promote_if_standby(target, "BRANCH", is_forced=force)):
        return
    copied, remark = asyncio.run(_detach(target))
    note(f"Copied {count(copied.objects, 'object')} ({copied.size_bytes:,} bytes): {target} is now independent.")
    if remark:
        note(remark)


@branch.command()
def attach(
    target: _Branch,
    parent: Annotated[
        str, typer.Argument(metavar="STORE", help="The current location of the parent cluster's bucket.")
    ],
) -> None:
    """Reconnect a branch to its parent, so that the parent retains the objects that the branch needs.

    Use this after either bucket has moved, or after a mistaken 'raylog branch delete --of'. If you have copied a
    branch's bucket, attach the copy too, so that it survives the deletion of the original branch. STORE must be the
    parent itself: other clusters and backups of the parent are rejected. Exits with status 1 if the parent has
    already deleted objects that the branch needs.
    """
    deleted = asyncio.run(_attach(target, parent))
    note(f"{target} is a branch of {parent}, which retains the objects that the branch needs.")
    if deleted and asyncio.run(check_store(target, verify=False, lists_objects=False)).losses:
        raise InvalidError(
            f"The parent has deleted {count(deleted, 'inherited object')} meanwhile, and the branch is incomplete. To "
            f"see what it lacks, run: raylog store check --store {shlex.quote(target)}"
        )


@branch.command()
def delete(
    target: Annotated[
        str,
        typer.Argument(
            metavar="BRANCH",
            help="The bucket or folder of the branch to delete. With --of, give its former location, as shown by "
            "'raylog branch list'.",
        ),
    ],
    of: Annotated[
        str | None,
        typer.Option(
            metavar="STORE",
            help="The parent cluster's bucket, needed only if the branch's own bucket no longer exists. The command "
            "then just tells the parent to stop retaining objects for the branch.",
        ),
    ] = None,
    yes: Yes = False,
) -> None:
    """Delete a branch and all data written to it. Stop the branch's cluster first."""
    if of is None:
        confirm(f"Delete the branch {target} and all data written to it?", yes=yes)
    else:
        confirm(
            f"Is the bucket of the branch {target} gone, so that {of} can release the objects retained for it?", yes=yes
        )
    if of is not None:
        asyncio.run(_release(target, of))
        note(f"{target} is released: {of} no longer keeps objects for it.")
        return
    remark = asyncio.run(_delete(target))
    note(f"{target} is deleted.")
    if remark:
        note(remark)


@branch.command()
def history(
    parent: Annotated[
        str,
        typer.Argument(
            metavar="STORE",
            help="The bucket or folder of the cluster whose history window to show or set. The cluster may be running "
            "or stopped.",
        ),
    ],
    keep: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            help="From now on, keep past states of the cluster available for this long, such as 12h, 7d or 2w. 0 "
            "turns history off. If omitted, the command only shows how far back the history reaches.",
        ),
    ] = None,
) -> None:
    """Show or set how much history the bucket keeps for point-in-time branches and restores.

    Within the history window, the bucket retains deleted, expired and compacted data, which takes extra storage.
    """
    seconds = None if keep is None else 0 if keep == "0" else seconds_of(keep, "--keep")
    oldest_ms = asyncio.run(_history(parent, seconds))
    if oldest_ms is None:
        note(
            f"{parent} keeps no history, so past states are available only until garbage collection. Use --keep 7d to "
            "keep a week."
        )
    else:
        note(f"You can branch {parent} at any point in time since {time_text(oldest_ms)}.")


async def _history(url: str, seconds: int | None) -> int | None:
    from raylog.branches.create import change_history
    from raylog.bucket.source import check_cluster
    from raylog.deletion.history import oldest_moment
    from raylog.storage.marker_store import history_windows
    from raylog.storage.stores.store_url import opened

    clock, rng = SystemClock(), system_random()
    async with opened(url, "STORE", clock, rng) as parent:
        await check_cluster(parent)
        if seconds is not None:
            await change_history(parent, seconds, clock=clock, rng=rng)
        return oldest_moment(await history_windows(parent), clock.wall_ms())


async def _list(url: str) -> list[Listed]:
    from raylog.branches.manage import listed_branches
    from raylog.storage.stores.store_url import opened

    clock, rng = SystemClock(), system_random()
    async with opened(url, "STORE", clock, rng) as parent:
        with progress() as step:
            return await listed_branches(parent, clock=clock, rng=rng, step=step)


async def _detach(url: str) -> tuple[Copied, str]:
    from raylog.branches.detach import detach_branch
    from raylog.storage.stores.store_url import opened

    clock, rng = SystemClock(), system_random()
    async with opened(url, "BRANCH", clock, rng) as store:
        with progress() as step:
            return await detach_branch(store, clock=clock, rng=rng, step=step)


async def _attach(url: str, parent_url: str) -> int:
    from raylog.branches.attach import attach_branch
    from raylog.storage.stores.store_url import opened

    clock, rng = SystemClock(), system_random()
    async with opened(url, "BRANCH", clock, rng) as store, opened(parent_url, "STORE", clock, rng) as parent:
        return await attach_branch(store, parent, clock=clock, rng=rng)


async def _delete(url: str) -> str:
    from raylog.branches.manage import check_stopped, delete_branch
    from raylog.bucket.wal_owners import removing_default_wal
    from raylog.deletion.pace import PacedDeletes
    from raylog.model.limits.storage import GarbageLimits
    from raylog.storage.stores.store_url import local_folder, opened

    clock, rng = SystemClock(), system_random()
    async with opened(url, "BRANCH (without --of)", clock, rng) as store:
        await check_stopped(store, clock, note)
        async with removing_default_wal(store, clock=clock, rng=rng, note=note):
            remark = await delete_branch(store, PacedDeletes(store, clock, GarbageLimits()))
    if (folder := local_folder(url)) is not None:
        _remove_empty_folders(folder)
    return remark


def _remove_empty_folders(root: Path) -> None:
    """Remove ``root`` and the folders below it, except for those that still contain a file."""
    for folder, _, _ in os.walk(root, topdown=False):
        with suppress(OSError):
            os.rmdir(folder)


async def _release(url: str, parent_url: str) -> None:
    from raylog.branches.manage import release_branch
    from raylog.storage.stores.store_url import opened

    clock, rng = SystemClock(), system_random()

    async def live_number(branch_url: str) -> int | None:
        try:
            async with asyncio.timeout(_PROBE_S_MAX), opened(branch_url, "BRANCH", clock, rng) as store:
                link = await store.link()
        except InvalidError, RetryError, TimeoutError:
            return None
        return None if link is None else link.number

    async with opened(parent_url, "--of", clock, rng) as parent:
        await release_branch(parent, url, live_number)
