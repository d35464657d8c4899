"""Detaches a branch: copies the objects that it still needs from its parent, and then removes its pin there.

Once the pin is gone, the branch loses every object that was not copied, and a concurrent topic restore might need one
of them. So the last step follows the garbage collector's protocol (docs/internals/deletion.md):

- It first writes a deletion intent, a marker object that lists the objects about to be lost.
- It then checks for topic restores and branch creations in progress, and recomputes which objects are needed.

Either the detach sees a restore, or the restore sees the intent and waits for the outcome.
"""

import asyncio
import contextlib
from dataclasses import replace
from itertools import chain
from typing import Final

from raylog.backup.listing import Listing
from raylog.backup.objects import Copied, Step, copy_objects
from raylog.branches.manage import link_of, plan_release
from raylog.bucket.inherited import record_inherited_slots
from raylog.bucket.parent_link import check_parent_link
from raylog.bucket.snapshot import references
from raylog.bucket.source import Source
from raylog.model.errors import AlreadyExistsError, InvalidError, NotFoundError, RetryError
from raylog.model.ids import TopicPartition
from raylog.model.limits.storage import LogLimits
from raylog.model.runtime.clock import Clock, Random
from raylog.storage.key_set import KeySet, KeySetBuilder
from raylog.storage.keys import BEGUN_BRANCHES_PREFIX, DELETIONS_PREFIX, HISTORY_PREFIX, ObjectKind, object_name
from raylog.storage.marker_store import list_pins, put_marker
from raylog.storage.markers import DeletionIntent, ParentLink
from raylog.storage.stores.branch_store import BranchStore, replace_parent_link
from raylog.storage.stores.object_store import ObjectStore, first_object

_ATTEMPTS: Final = 60
_PAUSE_S: Final = 1.0


async def detach_branch(store: ObjectStore, *, clock: Clock, rng: Random, step: Step) -> tuple[Copied, str]:
    """Make a branch independent of its parent by copying the objects that they share.

    Return the copy totals and a note for the operator. The note is normally empty. Otherwise it warns that the parent
    may still keep objects for the branch.

    The branch's cluster may be running, and repeating an interrupted detach resumes it. Raises InvalidError if the
    bucket is not a branch or its parent is missing an object. Also raises CorruptError and RetryError.
    """
    link = await link_of(store)
    assert isinstance(store, BranchStore)
    await store.check_whole()
    detach = _Detach(store, link, clock, rng, step)
    await store.delete([detach.intent.key])  # an intent left by an interrupted detach would block restores
    await record_inherited_slots(store, link, rng)
    for _ in range(_ATTEMPTS):
        await detach.copy(await detach.missing())
        if await detach.try_to_finish():
            return detach.copied, detach.note
        await clock.sleep(_PAUSE_S)
    raise RetryError(
        f"A topic is being restored in {store.url}, or a branch of it is being created: detach it again afterwards."
    )


class _Detach:
    def __init__(self, store: BranchStore, link: ParentLink, clock: Clock, rng: Random, step: Step) -> None:
        self._store = store
        self._link = link
        self._clock = clock
        self._rng = rng
        self._step = step
        self._source = Source(store, clock=clock, rng=rng, limits=LogLimits())
        self._seen = KeySet({})
        """The inherited objects of which the branch has, or has had, a copy."""
        self.intent = DeletionIntent(number=link.number, keys=link.keys)
        self.copied = Copied(objects=0, size_bytes=0, present=0, gone=())
        self.note = ""

    async def missing(self) -> KeySet:
        """Return the keys of the parent's objects that must still be copied before the branch can be detached. If the
        branch retains history or deleted topics, this includes every shared object that has not been copied yet.

        This also updates the copy totals with the number of objects that the branch already had.
        """
        needed = await self._needed_now()
        keys = self._link.keys
        listed = KeySetBuilder()
        for folder in keys.folders:
            async for found in self._store.list(folder):
                if found.key in keys:
                    listed.add(found.key)
        present = listed.build()
        self._seen = KeySet.union([self._seen, present])
        self.copied = replace(self.copied, present=len(self._seen) - self.copied.objects)
        if await keeps_past(self._store):
            # An earlier point in time may need any of them. The branch's garbage collector deletes the copies that none
            # needs.
            needed = KeySet.of(key for key in keys if key in needed or key not in self._seen)
        return KeySet.of(key for key in needed if key not in present)

    async def _needed_now(self) -> KeySet:
        """Return the keys of the parent's objects that the branch needs for its logs, its topic restores and its own
        branches.

        Pins are read before the logs so that no object is missed: a restore's pin is removed once the logs refer to its
        objects.
        """
        needed = [pin.keys for _, pin in await list_pins(self._store)]
        await self._source.refresh_metadata()
        topics = self._source.metadata.topics.values()
        every = [TopicPartition(topic.topic_id, number) for topic in topics for number in range(len(topic.partitions))]
        await self._source.settled(every, skips_deleted=True, reads_all=True)
        try:
            keys = KeySet.union([*needed, await references(self._source)])
        except NotFoundError as error:
            raise RetryError(f"An index page of {self._store.url} was not found ({error}): detach it again.") from error
        return KeySet.of(key for key in self._link.keys if key in keys or object_name(key).kind is ObjectKind.HANDOVER)

    async def copy(self, keys: KeySet) -> None:
        if not keys:
            return
        await check_parent_link(self._store, self._clock, self._rng)
        wanted = Listing()
        async for found in self._store.shared():
            if found.key in keys:
                wanted.add(found)
        copied = await copy_objects(self._store, self._store.own, wanted, self._step)
        if lacking := min(chain((key for key in keys if key not in wanted), copied.gone), default=None):
            raise InvalidError(f"{self._link.url} does not have {lacking}, which the branch needs: it stays a branch.")
        self._seen = KeySet.union([self._seen, keys])
        self.copied = replace(
            self.copied,
            objects=self.copied.objects + copied.objects,
            size_bytes=self.copied.size_bytes + copied.size_bytes,
        )

    async def try_to_finish(self) -> bool:
        """Complete the detach by removing the branch's pin and its reference to the parent, and return True. Return
        False instead if more objects must be copied, or a topic restore or branch creation is in progress."""
        with contextlib.suppress(AlreadyExistsError):
            await put_marker(self._store, self.intent, self._rng)
        try:
            if not await self.is_still_complete():
                return False
            release = await plan_release(self._store, self._link)
            # Without inherited objects, the branch can start after an interruption, whether or not it has its pin.
            await replace_parent_link(self._store, replace(self._link, keys=KeySet({})), self._rng)
            await release.carry_out()
            self.note = release.note
        finally:
            await asyncio.shield(self._store.delete([self.intent.key]))
        await self._store.delete([self._link.key])
        return True

    async def is_still_complete(self) -> bool:
        return await first_object(self._store, BEGUN_BRANCHES_PREFIX) is None and not await self.missing()


async def keeps_past(store: ObjectStore) -> bool:
    """Return whether the bucket must retain old objects, either for branching from an earlier point in time or for
    restoring a deleted topic."""
    return any([await first_object(store, prefix) is not None for prefix in (HISTORY_PREFIX, DELETIONS_PREFIX)])
