"""Copies a bucket as of one point in time, then checks that the copy is complete, as ``raylog store check`` does.

The source's garbage collector may delete objects before they are copied. The copy is then retried at a later point in
time. Objects that the target already has are skipped, so each round is shorter than the last.

An update replaces the previous copy only after the check, and only if it has no damage that the previous copy lacks.
"""

import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial

from raylog.backup.check import Report, check_bucket, require_cluster
from raylog.backup.checked_snapshot import check_past, check_present, protecting_checkpoint
from raylog.backup.objects import SETTLE_S, Copied, IncompleteLogError, Step, TrimmedLogError, copy_bucket
from raylog.backup.target import Target
from raylog.bucket.present import Present, flushed_present
from raylog.bucket.source import Source
from raylog.model.errors import CorruptError, InvalidError, RetryError
from raylog.model.ids import LeaderId
from raylog.model.limits.storage import LogLimits
from raylog.model.runtime.clock import Clock, Random
from raylog.storage.stores.backup_view import BackupView
from raylog.storage.stores.moment import Moment
from raylog.storage.stores.object_store import ObjectStore

_ROUNDS_MAX = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckedCopy:
    cut_ms: int
    """The copy's point in time, in Unix milliseconds."""
    unsure: frozenset[LeaderId]
    """The leaders whose unflushed records may be missing from the copy."""
    objects: int
    size_bytes: int
    present: int
    """The number of objects that the target already had from an earlier copy."""
    report: Report
    """The result of checking the copy."""
    is_rejected: bool
    """Whether the target still restores to the previous copy, because this one has new damage."""


async def copy_and_check(
    source: ObjectStore,
    target: ObjectStore,
    *,
    until_ms: int | None,
    verify: bool,
    clock: Clock,
    rng: Random,
    step: Step,
    waits_for_wals: bool = True,
) -> CheckedCopy:
    """Back up the bucket ``source`` to ``target`` as of the time ``until_ms``, or as of now if that is None. Then check
    the copy. Return the totals and the check's report, which lists any objects that are missing or damaged.

    With ``waits_for_wals``, the source's leaders are asked to flush. If the backup may still lack acknowledged records,
    that is an error, and nothing is copied.

    Raises InvalidError for that error, if the source has no cluster or is incomplete at that time, or if the target is
    neither empty nor an unused, earlier backup of the source. Raises RetryError if a store is unavailable or objects
    keep being deleted before they are copied.
    """
    rounds: list[Copied] = []
    report: Report | None = None
    last_gap = ""
    now = Source(source, clock=clock, rng=rng, limits=LogLimits())
    await require_cluster(source)
    checked = await Target.open(target, source, await _cluster_id(now))
    await checked.check_owner(await _cluster_id(Source(target, clock=clock, rng=rng, limits=LogLimits())))
    check = partial(check_bucket, verify=verify, clock=clock, rng=rng, step=step)

    def say(what: str) -> None:
        step(what, 0, None)

    for _ in range(_ROUNDS_MAX):
        present, failure = Present(), None
        try:
            await now.refresh_metadata()
            if waits_for_wals and until_ms is None:
                present = await flushed_present(now, clock, say)
        except (CorruptError, InvalidError, RetryError) as error:  # a damaged or read-only bucket can still be copied
            failure = error
        cut_ms = (present.moment_ms or clock.wall_ms()) if until_ms is None else until_ms
        await clock.sleep(SETTLE_S if present.moment_ms else max(0.0, SETTLE_S - (clock.wall_ms() - cut_ms) / 1000))
        # A store may truncate its timestamps, so an object stamped with a whole second may have been written after it.
        last_ms = cut_ms - 1 if until_ms is not None and not until_ms % 1000 else cut_ms
        snapshot = Source(Moment(source, last_ms, present.ends), clock=clock, rng=rng, limits=LogLimits())
        if until_ms is not None:
            with contextlib.suppress(CorruptError):  # the copy's check reports the damage
                await snapshot.metadata_log.catch_up()
            checked.protections = protecting_checkpoint(snapshot, now)
            if waits_for_wals:
                present = await check_past(source, snapshot, cut_ms, clock, say)
        elif waits_for_wals and present.unsure(now.metadata):
            present = await check_present(source, snapshot, present, failure)
        checked.unflushed = present.unsure((snapshot if snapshot.metadata.cluster_id else now).metadata)
        try:
            rounds.append(await copy_bucket(source, checked, cut_ms=last_ms, ends=present.ends, step=step))
        except IncompleteLogError as error:
            is_damaged = str(error) == last_gap and not isinstance(error, TrimmedLogError)
            if until_ms is not None or is_damaged:
                raise
            last_gap = str(error)
            continue
        if until_ms is not None and not rounds[-1].objects and not rounds[-1].present:
            raise InvalidError(
                f"{source.url} has no object from that time or earlier: choose a later time with --until."
            )
        if rounds[-1].gone:
            continue
        before, report = report, await check(target)
        # A problem that persists at a later point in time is in the source too. With ``until_ms``, no later one can be
        # tried.
        if not report.problems or until_ms is not None or (before is not None and before.problems == report.problems):
            await _commit_unless_worse(checked, report, check)
            return CheckedCopy(
                cut_ms=cut_ms,
                unsure=checked.unflushed,
                objects=sum(copied.objects for copied in rounds),
                size_bytes=sum(copied.size_bytes for copied in rounds),
                present=rounds[0].present,
                report=report,
                is_rejected=checked.has_pending_update,
            )
    raise RetryError(
        f"Objects in {source.url} are being deleted faster than they can be copied: copy again when its cluster is "
        "idle."
    )


async def _commit_unless_worse(
    target: Target, report: Report, check: Callable[[ObjectStore], Awaitable[Report]]
) -> None:
    if not target.has_pending_update:
        return
    if not report.losses or report.losses <= (await check(BackupView(target.store))).losses:
        await target.commit()


async def _cluster_id(bucket: Source) -> str:
    """Return the cluster id, or an empty string if the bucket has no cluster or its metadata is damaged."""
    with contextlib.suppress(CorruptError):
        await bucket.metadata_log.catch_up()
    return bucket.metadata.cluster_id
