"""Copies a bucket's objects as of one point in time, the *cut*, even while a cluster is writing to it.

Exactly the objects written up to the cut are copied, regardless of the order of requests. A slot or handover is
written only after everything that it depends on is durable, so a cut by the store's own timestamps is causally
consistent. A cluster started on the copy sees the state as if all processes had crashed at the cut.
docs/guides/backup.md covers unflushed records in a file WAL, and docs/internals/copies.md the rejected alternatives.

- Listing starts a little after the cut, because S3's timestamps have one-second resolution and clocks may be skewed.
- Objects that the target already has are skipped. Objects are immutable or, like checkpoints and handovers, only
  rewritten with equivalent content.
- The target must be empty or a copy of the same source on which no cluster has started (``raylog.backup.target``).
- Slots are never overwritten, because a cluster may have been started on the copy and be writing its own.
- Segments, uploads and handovers are copied first, because they have no effect on the previous copy. The logs' new
  objects stay hidden until the whole copy takes effect (``raylog.storage.stores.backup_view``).
- If an object is deleted between being listed and being read, the copy is incomplete, and the caller retries with a
  later cut.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import nullcontext
from dataclasses import dataclass
from itertools import chain, filterfalse, islice

from raylog.backup.listing import Listing
from raylog.backup.target import Target, opened_copy_error
from raylog.model.errors import AlreadyExistsError, InvalidError, NotFoundError
from raylog.storage.fenced_log import MAX_IN_FLIGHT
from raylog.storage.keys import METADATA_PREFIX, ObjectKind, checkpoint_key, object_name, slot_key
from raylog.storage.stores.branch_store import BranchStore
from raylog.storage.stores.moment import LogEnds, Moment
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore, Priority

SETTLE_S = 2.0
"""How long to wait after the copy's point in time before listing the source: one second for S3's coarse timestamps, and
one for clock skew."""

_LEFT_OUT = (
    ObjectKind.UNKNOWN,
    ObjectKind.SELF_TEST,
    ObjectKind.BRANCH,
    ObjectKind.STANDBY,
    ObjectKind.MOMENT,
    ObjectKind.ERASURE,
    ObjectKind.TAKEOVER,
    ObjectKind.IDENTITY,
)
_WORKERS = 8
_BIG_BYTES = 32 << 20
"""Only one object of this size or more is in memory at a time."""

Step = Callable[[str, int, int | None], None]
"""A progress callback, which receives the current step, the amount done, and the total if it is known."""


class IncompleteLogError(InvalidError):
    """A log is missing slots that the copy needs. They were lost, or deleted because a later checkpoint covers them."""


class TrimmedLogError(IncompleteLogError):
    """A checkpoint from after the cut covers the missing slots, so a later cut does not need them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Copied:
    """The result of one attempt to copy a bucket's objects."""

    objects: int
    size_bytes: int
    present: int
    """The number of objects that were skipped because the target already had them."""
    gone: tuple[str, ...]
    """The keys of objects that were deleted before they were read."""


async def copy_bucket(
    source: ObjectStore, target: Target, *, cut_ms: int, ends: LogEnds | None = None, step: Step
) -> Copied:
    """Copy the objects that ``source`` had at the time ``cut_ms`` to a backup, skipping those already there. If given,
    ``ends`` sets the last slot to copy from each log. Call this at least ``SETTLE_S`` seconds after ``cut_ms``.

    The result lists any objects that were deleted before they could be read, in which case the backup is incomplete.
    Otherwise, ``target.commit`` lets an update replace the previous copy.

    Raises InvalidError if a cluster has written to the target, if the target has newer objects, or if the source has
    lost slots that the copy needs. Also raises RetryError.
    """
    moment = Moment(source, cut_ms, ends)
    listing = await _list(source, step)
    there = await _list(target.store, step)
    await target.check_unopened(listing.all_keys(), there.all_keys())
    _check_not_newer(target, listing, there, moment)
    _check_no_gaps(source, listing, moment)

    def missing() -> Iterator[ObjectMeta]:
        return (found for found in listing if moment.has(found) and found.key not in there)

    chosen_count, missing_count = sum(map(moment.has, listing)), sum(1 for _ in missing())
    if chosen_count:
        await target.begin((found.key for found in listing if moment.has(found)), there)
    copier = _Copier(source, target.store, missing_count, step)
    await copier.run(filterfalse(_is_of_log, missing()))
    if any(map(_is_of_log, missing())):
        await target.keep_previous(there)
    await copier.run(found for found in filter(_is_of_log, missing()) if not found.key.startswith(METADATA_PREFIX))
    if not copier.gone:
        await copier.run(found for found in missing() if found.key.startswith(METADATA_PREFIX))
    if chosen_count and not copier.gone:
        await target.finish(chain(there.all_keys(), (found.key for found in missing())))
    return copier.copied(present=chosen_count - missing_count)


async def copy_objects(source: ObjectStore, target: ObjectStore, wanted: Listing, step: Step) -> Copied:
    """Copy the ``wanted`` objects from ``source`` to ``target``, which must not have them yet. Return the totals, and
    the keys of any objects that the source no longer has. Raises RetryError if a bucket is unavailable."""
    copier = _Copier(source, target, len(wanted), step)
    await copier.run(wanted)
    return copier.copied(present=0)


def _is_of_log(found: ObjectMeta) -> bool:
    return object_name(found.key).kind in (ObjectKind.SLOT, ObjectKind.CHECKPOINT)


async def _list(store: ObjectStore, step: Step) -> Listing:
    """List the objects that belong in a backup.

    A backup is independent of other clusters. It therefore includes the objects that a branch shares with its parent,
    and omits marker objects such as pins.
    """
    found = Listing()
    parts = [store.list(""), store.shared()] if isinstance(store, BranchStore) else [store.list("")]
    for part in parts:
        async for listed in part:
            step(f"listing {store.url}", len(found), None)
            if object_name(listed.key).kind not in _LEFT_OUT:
                found.add(listed)
    return found


def _check_not_newer(target: Target, listing: Listing, there: Listing, moment: Moment) -> None:
    """Raise InvalidError if the target has objects that the source wrote after the copy's point in time."""
    own = target.protections and checkpoint_key(METADATA_PREFIX, target.protections.slot)
    originals = filter(None, (listing.get(key) for key in there.all_keys() if key != own))
    if younger := next((found.key for found in originals if not moment.has(found)), None):
        raise InvalidError(
            f"{target.store.url} has {younger}, which is newer than the requested point in time: copy to an empty "
            "location, or choose a later time."
        )


def _check_no_gaps(source: ObjectStore, listing: Listing, moment: Moment) -> None:
    """Raise IncompleteLogError if the objects chosen for the backup lack a slot that recovery needs.

    Only slots after a log's newest checkpoint matter. A gap near the end of a log is allowed, because slots are written
    concurrently and may arrive out of order.
    """
    last_slots: dict[str, int] = defaultdict(int)
    checkpoints: dict[str, int] = defaultdict(int)
    for found in filter(moment.has, listing):
        name = object_name(found.key)
        if name.kind is ObjectKind.SLOT:
            last_slots[name.log] = max(name.number, last_slots[name.log])
        elif name.kind is ObjectKind.CHECKPOINT:
            checkpoints[name.log] = max(name.number, checkpoints[name.log])
    for prefix, last_slot in last_slots.items():
        end = checkpoints[prefix] + 1
        while (slot := listing.get(slot_key(prefix, end))) is not None and moment.has(slot):
            end += 1
        if last_slot >= end + MAX_IN_FLIGHT:
            names = (object_name(key) for key in listing.all_keys() if key.startswith(prefix))
            is_trimmed = any(name.kind is ObjectKind.CHECKPOINT and name.number >= end for name in names)
            raise (TrimmedLogError if is_trimmed else IncompleteLogError)(
                f"{source.url} is incomplete at that point in time: {slot_key(prefix, end)} is missing. Choose a time "
                "at which it was complete, or restore the deleted objects."
            )


class _Copier:
    """Copies objects concurrently, and keeps totals across calls to ``run``."""

    def __init__(self, source: ObjectStore, target: ObjectStore, total: int, step: Step) -> None:
        self._source = source
        self._target = target
        self._total = total
        self._step = step
        self._big = asyncio.Lock()
        self._has_conditions = True
        self.objects = 0
        self.size_bytes = 0
        self.gone: list[str] = []

    async def run(self, wanted: Iterable[ObjectMeta]) -> None:
        """Copy the objects. The first error cancels the other requests and is raised."""
        rest = iter(wanted)
        first = list(islice(rest, _WORKERS))
        waiting = chain(first, rest)
        try:
            async with asyncio.TaskGroup() as group:
                for _ in first:
                    group.create_task(self._work(waiting))
        except BaseExceptionGroup as failed:
            raise failed.exceptions[0] from failed

    def copied(self, *, present: int) -> Copied:
        return Copied(objects=self.objects, size_bytes=self.size_bytes, present=present, gone=tuple(sorted(self.gone)))

    async def _work(self, waiting: Iterator[ObjectMeta]) -> None:
        for found in waiting:
            async with self._big if found.size >= _BIG_BYTES else nullcontext():
                await self._copy(found)

    async def _copy(self, found: ObjectMeta) -> None:
        try:
            content = await self._source.get(found.key, priority=Priority.BACKGROUND)
        except NotFoundError:
            self.gone.append(found.key)
            return
        await self._put(found.key, content)
        self.objects += 1
        self.size_bytes += len(content)
        self._step("copying", self.objects, self._total)

    async def _put(self, key: str, content: bytes) -> None:
        if self._has_conditions and object_name(key).kind is ObjectKind.SLOT:
            try:
                await self._target.put_if_absent(key, [content], priority=Priority.BACKGROUND)
                return
            except AlreadyExistsError as error:
                raise opened_copy_error(self._target, key) from error
            except InvalidError:
                # A store without conditional writes can still hold a backup, because no cluster can start on it. Any
                # other error recurs below.
                self._has_conditions = False
        await self._target.put(key, [content], priority=Priority.BACKGROUND)
