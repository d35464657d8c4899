"""Creates branches. A branch is a new cluster that starts with its parent's state at one point in time, without copying
records.

The branch's bucket gets one checkpoint for each of the parent's logs, as if all processes had crashed at that time, and
then continues with its own slots. Existing batches stay in the parent, where they are pinned
(``raylog.deletion.pins``). The parent may be running or stopped, and is never contacted directly. Leader processes with
a file or zones WAL are asked to flush, by a marker object in the bucket (``raylog.storage.common_moment``).

Branching from the past needs the logs of that time and every object that they refer to. Creation fails if any is
missing (``raylog.deletion.intents``). Records that were unflushed at that time are taken from later slots
(``raylog.backup.unflushed``).
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from typing import Final

from raylog.backup.objects import SETTLE_S
from raylog.backup.unflushed import Unflushed
from raylog.branches.manage import clear
from raylog.branches.metadata import Work, metadata_of_branch
from raylog.bucket.open_transactions import make_consistent
from raylog.bucket.parent_link import check_parent_link
from raylog.bucket.present import Present, flushed_present, require_flushed, silent_leaders_error
from raylog.bucket.snapshot import begin_logs, log_ends, read_past, references
from raylog.bucket.source import Source
from raylog.controller.admin.remembered import remembered_by_copy
from raylog.controller.metadata.new_ids import new_cluster_id
from raylog.controller.metadata.records import Record, encode_records
from raylog.deletion.history import NOT_KEPT, keep_history
from raylog.deletion.intents import are_retained
from raylog.model.errors import AlreadyExistsError, CorruptError, InvalidError, NotFoundError, RetryError
from raylog.model.features import BRANCHES_SINCE
from raylog.model.ids import LeaderId
from raylog.model.limits import Limits
from raylog.model.limits.storage import LogLimits
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.tasks import wait_and_discard
from raylog.storage.checkpoint import NO_WRITER, Checkpoint, write_checkpoint
from raylog.storage.fenced_log import MAX_IN_FLIGHT
from raylog.storage.in_parallel import in_parallel
from raylog.storage.key_set import KeySet
from raylog.storage.keys import (
    METADATA_PREFIX,
    PARENT_KEY,
    ObjectKind,
    begun_branch_key,
    log_prefix,
    needed_by_branch_key,
    object_name,
    slot_key,
)
from raylog.storage.marker_store import put_marker
from raylog.storage.markers import NUMBER_BITS, CreationHold, ParentLink, Pin
from raylog.storage.store_clock import CLOCK_SKEW_MS
from raylog.storage.stores.moment import Moment
from raylog.storage.stores.object_store import ObjectStore, first_object

_LOG_CONCURRENCY: Final = 16
_ACCEPT: Final = "add --at-once to branch only the flushed records."
_REMEDY: Final = f"Start the cluster if it is down, and try again. If its WALs are lost, {_ACCEPT}"

Step = Callable[[str], None]
"""A progress callback, which receives a description of the current step."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Created:
    moment_ms: int
    """The point in time at which the branch starts, in Unix milliseconds."""
    cluster_id: str
    topics: int
    """The number of topics, excluding internal ones."""
    objects: int
    """The number of objects that the branch reads in its parent."""
    unsure: frozenset[LeaderId]
    """The leaders whose unflushed records may be missing. If there are none, the branch has every acknowledged
    record."""


async def create_branch(
    parent: ObjectStore,
    target: ObjectStore,
    *,
    clock: Clock,
    rng: Random,
    step: Step = lambda _: None,
    kept: Collection[Work] = (),
    waits_for_wals: bool = True,
    at_ms: int | None = None,
    limits: Limits | None = None,
) -> Created:
    """Create a branch of ``parent`` in the empty bucket ``target``. The branch starts with the parent's current state,
    or with its state at ``at_ms``, a whole second in Unix milliseconds.

    ``kept`` lists the background work, such as links, that stays enabled in the branch. With ``waits_for_wals``, the
    parent's leaders are asked to flush records that the branch would otherwise lack. If it may still lack any, that is
    an error.

    Raises InvalidError for that error, if the target is not empty, or if the parent has no cluster, has not retained
    that point in time, or predates branches. Also raises CorruptError and RetryError. No branch exists after a
    failure.
    """
    limits = limits or Limits()
    await _check_empty(target)
    await check_parent_link(parent, clock, rng)
    now = await _check_parent(parent, clock, rng, limits.log)
    flushed = now if waits_for_wals and at_ms is None else None
    async with hold_snapshot(
        parent, target.url, at_ms=at_ms, clock=clock, rng=rng, limits=limits, step=step, flushed=flushed
    ) as begun:
        source = begun.source
        unflushed = Unflushed(parent, source, begun.moment_ms, clock)
        if at_ms is not None:
            await unflushed.add(begun.unsure, step, waits=waits_for_wals)
        if waits_for_wals and at_ms is None:
            begun = replace(begun, present=await require_flushed(parent, source, begun.present, _REMEDY))
        elif waits_for_wals:
            unflushed.require_complete(f"Otherwise, {_ACCEPT}")
            if silent := await unflushed.silent():
                raise silent_leaders_error(silent, _REMEDY)
        keys = await begun.find_objects(references(source))
        if at_ms is not None and not await are_retained(parent, keys, at_ms, clock, await unflushed.later_slots()):
            raise InvalidError(NOT_KEPT)
        await begun.pin_objects(keys)
        step("writing the branch")
        cluster_id = new_cluster_id(rng)
        records = metadata_of_branch(source.metadata, cluster_id, kept)
        remembered = remembered_by_copy(source.metadata, now.metadata, parent.url)
        if remembered != source.metadata.retention_defaults:
            records.append(remembered)
        link = ParentLink(number=begun.number, url=parent.url, keys=keys, cluster_id=source.metadata.cluster_id)
        unsure = begun.unsure if at_ms is None else unflushed.unsure
        await _write(target, begun, begun.unsure - unsure, link, records, kept, clock, rng)
    return Created(
        moment_ms=begun.moment_ms,
        cluster_id=cluster_id,
        topics=sum(not topic.internal for topic in source.metadata.topics.values()),
        objects=len(keys),
        unsure=unsure,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class HeldSnapshot:
    number: int
    """A random number that identifies the branch in its parent's bucket. It is part of the keys of the branch's marker
    objects there, such as its pin."""
    moment_ms: int
    source: Source
    """The parent's replayed logs as of ``moment_ms``."""
    present: Present
    """The outcome of the request to flush, which is empty if there was none."""
    find_objects: Callable[[Awaitable[KeySet]], Awaitable[KeySet]]
    """Waits for a search through index pages, and explains a missing page with the errors of ``hold_snapshot``."""
    pin_objects: Callable[[KeySet], Awaitable[None]]
    """Pins objects for the branch. Raises RetryError if creation took so long that garbage collection has resumed."""

    @property
    def unsure(self) -> frozenset[LeaderId]:
        """The leaders that may have had unflushed records at ``moment_ms``."""
        return self.present.unsure(self.source.metadata)


@asynccontextmanager
async def hold_snapshot(
    parent: ObjectStore,
    url: str,
    *,
    at_ms: int | None,
    clock: Clock,
    rng: Random,
    limits: Limits,
    step: Step = lambda _: None,
    flushed: Source | None = None,
) -> AsyncIterator[HeldSnapshot]:
    """Yield a snapshot of the bucket ``parent`` as of ``at_ms``, or as of now if that is None. ``url`` is the branch
    that will use the snapshot, or empty for a topic restore.

    Garbage collection is paused during the ``with`` block, so that the caller can pin the objects that it needs. If the
    block fails, that pin is removed. To have the leaders flush before the snapshot, pass a reader of the parent's
    metadata as ``flushed``.

    Raises InvalidError if the logs for the snapshot's time have not been retained, CorruptError if they are damaged,
    and RetryError if the bucket is unavailable.
    """
    number = rng.getrandbits(NUMBER_BITS)
    begun, needed = begun_branch_key(number), needed_by_branch_key(number)

    async def pin_objects(keys: KeySet) -> None:
        await put_marker(parent, Pin(number=number, url=url, keys=keys), rng)
        await _check_hold_exists(parent, begun)

    async def find_objects(search: Awaitable[KeySet]) -> KeySet:
        try:
            return await search
        except NotFoundError as error:
            await _check_hold_exists(parent, begun)
            raise InvalidError(NOT_KEPT if at_ms is not None or not url else _missing_page(parent, error)) from error

    await put_marker(parent, CreationHold(number=number, url=url), rng)
    try:
        begun_ms = (await parent.head(begun)).modified_ms
        present = Present() if flushed is None else await flushed_present(flushed, clock, step)
        moment_ms = present.moment_ms or _moment(begun_ms, at_ms)
        if present.ends is None:
            await clock.sleep(max(0.0, SETTLE_S + min(moment_ms - begun_ms, CLOCK_SKEW_MS) / 1000))
        step("reading the logs")
        # A store may truncate its timestamps to seconds, so an object stamped ``at_ms`` may have been written after
        # that time.
        moment = Moment(parent, moment_ms if at_ms is None else at_ms - 1, present.ends)
        source = Source(moment, clock=clock, rng=rng, limits=limits.log)
        try:
            await _read_logs(parent, moment, source, is_past=at_ms is not None)
        except InvalidError, CorruptError:
            await _check_hold_exists(parent, begun)  # if the hold has expired, missing objects are no sign of damage
            raise
        yield HeldSnapshot(
            number=number,
            moment_ms=moment_ms,
            source=source,
            present=present,
            find_objects=find_objects,
            pin_objects=pin_objects,
        )
    except BaseException:
        await asyncio.shield(parent.delete([needed, begun]))
        raise
    await parent.delete([begun])


async def change_history(parent: ObjectStore, seconds: int, *, clock: Clock, rng: Random) -> None:
    """Make the bucket retain ``seconds`` of history from now on (0 for none), so that branches can start from an
    earlier point in time.

    Raises InvalidError if the bucket has no cluster, or predates branches. Also raises CorruptError and RetryError.
    """
    await _check_parent(parent, clock, rng, LogLimits())
    await keep_history(parent, seconds, rng)


def _moment(begun_ms: int, at_ms: int | None) -> int:
    """Return the point in time that a new branch is to reflect, on the object store's clock.

    This is ``at_ms`` if the user gave one. Otherwise it is the present: ``begun_ms``, when the branch's creation began,
    plus a margin for clock skew. Raises InvalidError if ``at_ms`` is in the future.
    """
    present_ms = begun_ms + CLOCK_SKEW_MS
    if at_ms is not None and at_ms > present_ms:
        raise InvalidError("That point in time is in the future: choose an earlier one.")
    return present_ms if at_ms is None else at_ms


async def _check_empty(target: ObjectStore) -> None:
    """Raise InvalidError if the target contains any Raylog objects."""
    others = (ObjectKind.UNKNOWN, ObjectKind.SELF_TEST)
    if found := [found.key async for found in target.list("") if object_name(found.key).kind not in others]:
        if any(key.startswith(METADATA_PREFIX) for key in found):
            raise InvalidError(
                f"{target.url} is not empty, but holds a cluster: choose an empty location for the branch."
            )
        raise InvalidError(
            f"{target.url} is not empty ({found[0]}): choose an empty location for the branch, or run 'raylog branch "
            "delete' on it if an earlier attempt was interrupted."
        )


async def _check_parent(parent: ObjectStore, clock: Clock, rng: Random, limits: LogLimits) -> Source:
    """Check that a branch can be created from ``parent``, and return a reader that has replayed its metadata log.
    Raises InvalidError if the bucket holds no cluster, or predates branches."""
    source = Source(parent, clock=clock, rng=rng, limits=limits)
    await source.refresh_metadata()
    if source.metadata_version < BRANCHES_SINCE:
        raise InvalidError(
            f"The cluster in {source.store.url} has the format of a release that would delete objects that a branch "
            "needs: stop the cluster, and start it with this release first."
        )
    return source


async def _read_logs(parent: ObjectStore, moment: Moment, source: Source, *, is_past: bool) -> None:
    if not is_past:
        await source.refresh()
    elif not await read_past(parent, source):
        raise InvalidError(NOT_KEPT)
    await in_parallel(lambda log: _check_no_gaps(moment, *log), log_ends(source), concurrency=_LOG_CONCURRENCY)


async def _check_no_gaps(moment: Moment, prefix: str, next_slot: int) -> None:
    """Check that the replay of a fenced log stopped at the log's real end, and not at a lost slot.

    ``next_slot`` is the first slot that the replay did not find. Raises InvalidError if much later slots exist. A gap
    near the log's end is normal, because several slots are written concurrently.
    """
    beyond = slot_key(prefix, next_slot + MAX_IN_FLIGHT - 1)
    if (found := await first_object(moment, log_prefix(prefix), start_after=beyond)) is not None:
        raise InvalidError(
            f"{moment.url} has {found.key}, but not {slot_key(prefix, next_slot)}: run 'raylog store check' to see "
            "what is missing."
        )


def _missing_page(parent: ObjectStore, error: NotFoundError) -> str:
    return f"{parent.url} lacks an index page ({error}): run 'raylog store check' to see what is missing."


async def _check_hold_exists(parent: ObjectStore, begun: str) -> None:
    try:
        await parent.head(begun)
    except NotFoundError as error:
        raise RetryError(
            f"Reading the logs took so long that garbage collection in {parent.url} has resumed: try again."
        ) from error


async def _write(
    target: ObjectStore,
    begun: HeldSnapshot,
    completed: frozenset[LeaderId],
    origin: ParentLink,
    metadata: list[Record],
    kept: Collection[Work],
    clock: Clock,
    rng: Random,
) -> None:
    """Write a new branch's initial objects to ``target``: the marker object that names its parent, and its logs'
    checkpoints. If this fails, delete them again.

    The snapshot's open transactions and group offsets are repaired first. ``completed`` holds the leaders whose
    unflushed records were added to it.
    """
    try:
        await put_marker(target, origin, rng)
    except AlreadyExistsError as error:
        raise InvalidError(f"Another branch is being created in {target.url}: choose another location.") from error

    async def write_state() -> None:
        # The completed leaders remain unsure, because adding their records relied on clocks, which may be skewed.
        await make_consistent(
            begun.source, target, begun.unsure, clock, rng, completed=completed, keeps_links=Work.LINKS in kept
        )
        await _write_logs(target, begun.source, metadata)

    # Cancelling a PUT does not recall it, so it could arrive after the rollback. An interruption waits for the writes.
    writing = asyncio.ensure_future(write_state())
    try:
        await asyncio.shield(writing)
    except BaseException:
        await asyncio.shield(_roll_back(target, writing))
        raise


async def _roll_back(target: ObjectStore, writing: asyncio.Future[None]) -> None:
    await wait_and_discard([writing])
    await clear(target)
    await target.delete([PARENT_KEY])


async def _write_logs(target: ObjectStore, source: Source, metadata: list[Record]) -> None:
    """Write the first checkpoint of each of a new branch's fenced logs. The metadata log comes last, so that a partly
    written bucket does not count as a cluster."""
    await begin_logs(target, source)
    log = source.metadata_log
    state = encode_records(metadata, source.metadata_version)  # only the branch's own controller raises the version
    first = Checkpoint(slot=log.next_slot - 1, epoch=log.epoch, writer_id=NO_WRITER, state=state)
    await write_checkpoint(target, METADATA_PREFIX, first)
