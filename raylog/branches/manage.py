"""Lists and deletes existing branches, and releases the objects that they pin in their parent."""

import contextlib
import shlex
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from raylog.backup.check import Report, Step, check_bucket
from raylog.bucket.source import check_cluster
from raylog.deletion.pace import PacedDeletes
from raylog.model.errors import InvalidError, NotFoundError
from raylog.model.runtime.clock import Clock, Random
from raylog.storage.common_moment import request_snapshot
from raylog.storage.keys import (
    BEGUN_BRANCHES_PREFIX,
    METADATA_PREFIX,
    PARENT_KEY,
    ObjectKind,
    log_prefix,
    needed_by_branch_key,
    object_name,
)
from raylog.storage.marker_store import list_branches
from raylog.storage.markers import Content, ParentLink, Pin, decode_marker
from raylog.storage.stores.branch_store import BranchStore, cannot_open
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore, first_object, first_objects
from raylog.storage.stores.store_url import is_same_place

_HELD_MAX: Final = 100_000
"""The maximum number of listed objects that the deletion of a branch holds in memory."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Listed:
    """One entry in the list of a bucket's branches: where the branch is, and how much it pins in that bucket."""

    url: str
    created_ms: int
    """Milliseconds since 1970, by the store's clock."""
    objects: int
    """The number of objects that the branch pins in its parent."""
    kept_bytes: int
    """The size of the pinned objects that the parent keeps only because of branches."""


async def listed_branches(store: ObjectStore, *, clock: Clock, rng: Random, step: Step) -> list[Listed]:
    """Return the bucket's branches, the oldest first. Raises InvalidError if the bucket holds no cluster. Also raises
    CorruptError and RetryError."""
    await check_cluster(store)
    branches = await list_branches(store)
    return (
        of_report(await check_bucket(store, verify=False, clock=clock, rng=rng, step=step), branches)
        if branches
        else []
    )


def of_report(report: Report, branches: Iterable[tuple[ObjectMeta, Pin]]) -> list[Listed]:
    """Summarise each branch, oldest first. ``report`` is the result of checking the parent's bucket, and shows which
    objects are kept only for branches."""
    return [
        Listed(
            url=branch.url,
            created_ms=listed.modified_ms,
            objects=len(branch.keys),
            kept_bytes=report.pinned_bytes.get(branch.key, 0),
        )
        for listed, branch in sorted(branches, key=lambda one: one[0].modified_ms)
    ]


async def check_stopped(store: ObjectStore, clock: Clock, step: Callable[[str], None]) -> None:
    """Raise InvalidError if the bucket cannot be deleted as a branch: it is not a branch, has branches of its own, or
    has a running leader process.

    To detect running leaders, this writes a flush request to the bucket and waits for a response.
    """
    await link_of(store)
    await _check_childless(store)
    if await first_object(store, log_prefix(METADATA_PREFIX)) is not None:  # otherwise no cluster has ever run on it
        step("checking whether its cluster is running")
        if (await request_snapshot(store, bool, clock)).responses:
            raise InvalidError(f"A cluster is running on {store.url}: stop it first.")


async def delete_branch(store: ObjectStore, paced: PacedDeletes | None = None) -> str:
    """Delete a stopped branch's objects and its pin in the parent. Return a note for the operator, which is empty
    unless the parent may still keep objects for the branch. Pass ``paced`` if a running cluster may share the bucket.

    Raises InvalidError if the bucket is not a branch or has branches of its own. Also raises RetryError.
    """
    link = await link_of(store)
    assert isinstance(store, BranchStore)
    await _check_childless(store)
    release = await plan_release(store, link)
    await clear(store, paced)
    await release.carry_out()
    await store.delete([PARENT_KEY])  # last, so that an interrupted deletion can be repeated
    return release.note


async def clear(store: ObjectStore, paced: PacedDeletes | None = None) -> None:
    """Delete all of a branch's objects except the marker object that names its parent. The metadata log is deleted
    first, so that an interruption leaves no partial cluster."""
    delete = store.delete if paced is None else paced.delete
    listed = await first_objects(store, "", _HELD_MAX)
    if len(listed) < _HELD_MAX:
        await delete(_to_clear(listed))
        return
    for prefix in (METADATA_PREFIX, ""):
        listed = []
        async for found in store.list(prefix):
            listed.append(found)
            if len(listed) == _HELD_MAX:
                await delete(_to_clear(listed))
                listed = []
        await delete(_to_clear(listed))


def _to_clear(listed: Iterable[ObjectMeta]) -> list[str]:
    keys = [found.key for found in listed if object_name(found.key).kind is not ObjectKind.UNKNOWN]
    return sorted((key for key in keys if key != PARENT_KEY), key=lambda key: not key.startswith(METADATA_PREFIX))


@dataclass(frozen=True, slots=True, kw_only=True)
class Release:
    """A plan for removing the pin of a deleted or detached branch from its parent."""

    parent: ObjectStore | None = None
    keys: Sequence[str] = ()
    """The keys of the pins to delete in the parent's bucket."""
    note: str = ""
    """For the operator: why the parent may still keep objects. Empty if it does not."""

    async def carry_out(self) -> None:
        if self.parent is not None:
            await self.parent.delete(self.keys)


async def plan_release(store: BranchStore, link: ParentLink) -> Release:
    """Plan the removal of a branch's pin from its parent, for deleting or detaching the branch.

    If the parent cannot be opened, or the pin belongs to a branch at another URL, the plan removes nothing and has a
    note for the operator. Raises CorruptError and RetryError.
    """
    try:
        parent = await store.parent(link)
        pin = await find_pin(parent, link)
    except InvalidError as error:
        return Release(
            note=f"Its parent was not updated, because {cannot_open(error)}. If the parent still exists, run: raylog "
            f"branch delete {shlex.quote(store.url)} --of STORE"
        )
    if pin is None:
        return Release()
    if is_pin_of(pin, store.url):
        return Release(parent=parent, keys=[pin.key])
    return Release(
        note=f"It was copied or moved from {pin.url}, for which the parent still keeps objects. If that is gone, run: "
        f"raylog branch delete {shlex.quote(pin.url)} --of {shlex.quote(parent.url)}"
    )


async def find_pin(parent: ObjectStore, link: ParentLink) -> Pin | None:
    """Return the branch's pin in the parent, or None if it is missing. Raises CorruptError and RetryError."""
    key = needed_by_branch_key(link.number)
    try:
        return Pin.decode(await parent.get(key), key)
    except NotFoundError:
        return None


def is_pin_of(pin: Pin, url: str) -> bool:
    """Return whether the pin belongs to the branch at ``url``. URLs are compared because a copy of a branch's bucket
    refers to the same pin as the original."""
    return is_same_place(pin.url, url)


async def release_branch(parent: ObjectStore, url: str, live_number: Callable[[str], Awaitable[int | None]]) -> None:
    """Clean up after a branch that is gone or was never completed, by removing its pin and other marker objects from
    ``parent``. Garbage collection can then delete the objects that they protected.

    ``url`` is where the branch was. A newer branch may be there now, so branches are told apart by their random ids.
    The callback ``live_number`` reads the id of the branch at a URL, and returns None if it cannot.

    Raises InvalidError if the parent has no such branch, or if the branch still exists.
    """
    await check_cluster(parent)
    markers = [
        (key, content)
        for key, content in await _branch_markers(parent)
        if content.url and is_same_place(content.url, url)
    ]
    if not markers:
        raise InvalidError(f"{parent.url} has no branch {url}: run 'raylog branch list' to see its branches.")
    stale = [key for key, content in markers if await live_number(content.url) != content.number]
    if not stale:
        raise InvalidError(
            f"The branch {url} still exists, and would lose its records: delete it without --of, or detach it."
        )
    await parent.delete(stale)


async def _branch_markers(parent: ObjectStore) -> list[tuple[str, Content]]:
    """Return (key, content) for the parent's pins and the markers that pause garbage collection during branch
    creation."""
    markers = [(pin.key, pin.content) for _, pin in await list_branches(parent)]
    async for found in parent.list(BEGUN_BRANCHES_PREFIX):
        with contextlib.suppress(NotFoundError):  # its creation has finished since the listing
            markers.append((found.key, decode_marker(await parent.get(found.key), found.key)))
    return markers


async def link_of(store: ObjectStore) -> ParentLink:
    """Return the marker object that names a branch's parent and the objects that they share. Raises InvalidError if the
    bucket is not a branch."""
    link = await store.link() if isinstance(store, BranchStore) else None
    if link is not None:
        return link
    if await first_object(store, METADATA_PREFIX) is None:
        raise InvalidError(
            f"{store.url} is not a branch, and holds no cluster. If 'raylog branch list STORE' still shows it, its "
            "creation was interrupted: run 'raylog branch delete BRANCH --of STORE'."
        )
    raise InvalidError(f"{store.url} is not a branch: 'raylog branch list STORE' shows the branches of a bucket.")


async def _check_childless(store: ObjectStore) -> None:
    if await list_branches(store):
        raise InvalidError(f"{store.url} has branches itself: delete or detach them first ('raylog branch list').")
