"""A store wrapper that lets a branch read the objects that it shares with its parent (docs/internals/copies.md).

A GET or HEAD tries the branch's own bucket first, and falls back to the parent. A detach copies the shared objects into
the branch's bucket, so running processes gradually stop using the parent. Listings, writes and deletions never reach
the parent, so a branch's logs and its garbage collection know nothing of it.

The marker object that names the parent is read only once an object turns out to be missing. So the wrapper costs an
ordinary bucket one request, and a process can start while the bucket is unavailable.

If another cluster replaced the parent at the same URL, it would have different slots under the same keys. So data from
the parent is returned only if the branch's pin is still there after the read. The pin has a random number, and exists
only in the real parent.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable

from raylog.model.errors import InvalidError, NotFoundError, RaylogError, RetryError
from raylog.model.runtime.clock import Random
from raylog.model.runtime.logs import fields, role_logger
from raylog.storage.keys import METADATA_PREFIX, PARENT_KEY, is_shared, needed_by_branch_key
from raylog.storage.markers import ParentLink, encode_marker
from raylog.storage.slot_format import WRITER_ID_BYTES
from raylog.storage.stores.backup_view import BackupView
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore, Request, Send, StoreWrapper, first_object
from raylog.storage.stores.retrying_store import RetryingStore

Open = Callable[[str], Awaitable[ObjectStore]]
"""Opens the parent, by its URL. Raises InvalidError if it does not exist."""

_LOG = role_logger("store")


class LostParentError(RetryError):
    """A branch cannot read from its parent, because the parent's bucket is gone or lacks the branch's pin.

    The branch keeps serving the records in its own bucket. Inherited records become readable again once an operator
    reattaches the parent.
    """


def lost_parent_message(url: str, link: ParentLink, found: str) -> str:
    """Return the error text for a branch that has lost its parent. ``found`` describes what is at the parent's URL
    now."""
    cluster = f"cluster {link.cluster_id}" if link.cluster_id else "the cluster"
    return (
        f"The branch {url} was created from {cluster} in {link.url}, but {found}. If that cluster still exists, run "
        "'raylog branch attach BRANCH STORE' with its present bucket. Otherwise run 'raylog branch delete BRANCH'."
    )


async def read_parent_link(store: ObjectStore) -> ParentLink:
    """Read the marker object that names a branch's parent. Raises NotFoundError if the bucket is not a branch, and
    CorruptError if the marker is damaged."""
    return ParentLink.decode(await store.get(PARENT_KEY), PARENT_KEY)


async def replace_parent_link(store: ObjectStore, link: ParentLink, rng: Random) -> None:
    """Overwrite the marker object that names a branch's parent. Raises RetryError."""
    await store.put(link.key, encode_marker(link, rng.randbytes(WRITER_ID_BYTES)))


async def has_pin(parent: ObjectStore, link: ParentLink) -> bool:
    """Return whether the bucket ``parent`` still has the branch's pin. The pin proves that this bucket is the real
    parent, and protects the shared objects from garbage collection. Raises the store's error if the request fails."""
    try:
        await parent.head(needed_by_branch_key(link.number))
    except NotFoundError:
        return False
    return True


class BranchStore(StoreWrapper):
    def __init__(self, own: RetryingStore, open_parent: Open, *, may_be_backup: bool = False) -> None:
        super().__init__(BackupView(own) if may_be_backup else own)
        self.own = own
        """The bucket without its parent."""
        self._open_parent = open_parent
        self._lock = asyncio.Lock()
        self._has_read_link = False
        self._link: ParentLink | None = None
        self._parents: dict[str, ObjectStore] = {}
        """The opened parents by URL. There are several only if the branch was reattached while this process ran."""
        self._is_parent_verified = False
        self._has_logged_loss = False

    async def link(self) -> ParentLink | None:
        """Return the marker object that names this branch's parent, or None if the bucket is not a branch. The result
        is cached. Raises CorruptError if the marker is damaged, and RetryError if the bucket is unavailable."""
        async with self._lock:
            if not self._has_read_link:
                try:
                    self._link = await read_parent_link(self.own)
                except NotFoundError:
                    self._link = None
                self._has_read_link, self._is_parent_verified = True, False
        return self._link

    async def reload_link(self) -> ParentLink | None:
        """Reread the marker that names the branch's parent, because a detach or an attach may have changed it. Return
        None if the bucket is not a branch."""
        self._has_read_link = False
        return await self.link()

    async def parent(self, link: ParentLink) -> ObjectStore:
        """Open the bucket that ``link`` names as the branch's parent, or reuse it if it is open. This does not check
        that it still holds the same cluster. Raises InvalidError if the bucket does not exist."""
        async with self._lock:
            if link.url not in self._parents:
                self._parents[link.url] = await self._open_parent(link.url)
        return self._parents[link.url]

    async def check_whole(self) -> None:
        """Raise InvalidError if the bucket is a branch whose creation or deletion was interrupted: it names a parent,
        but has no metadata log. Also raises CorruptError and RetryError."""
        if await self.link() is not None and await first_object(self.own, METADATA_PREFIX) is None:
            raise InvalidError(
                f"The creation of the branch {self.url} was interrupted: run 'raylog branch delete' on it, and create "
                "it again."
            )

    async def lost_parent(self) -> str:
        """Check that a branch can still read from its parent, and return an error message with a remedy if it cannot.
        Return an empty string if it can, or if the bucket is not a branch.

        Raises CorruptError if the marker object that names the parent is damaged, and RetryError if a bucket is
        unavailable.
        """
        if (link := await self.reload_link()) is not None and link.keys:
            try:
                await self._verified_parent(link)
            except LostParentError as error:
                return str(error)
        return ""

    async def shared(self) -> AsyncIterator[ObjectMeta]:
        """Yield the objects that a branch inherits from its parent, including those that the parent itself inherits.
        Yield nothing if the bucket is not a branch.

        Raises LostParentError if the parent is gone or lacks the branch's pin. Reading the buckets may also raise
        CorruptError or RetryError.
        """
        if (link := await self.link()) is None or not link.keys:
            return
        parent = await self._verified_parent(link)
        for folder in link.keys.folders:
            async for found in parent.list(folder):
                if found.key in link.keys:
                    yield found
        if isinstance(parent, BranchStore):
            async for found in parent.shared():
                if found.key in link.keys:
                    yield found
        await self._check_pin(parent, link)

    def list(self, prefix: str, *, start_after: str = "") -> AsyncIterator[ObjectMeta]:
        return self._inner.list(prefix, start_after=start_after)

    async def close(self) -> None:
        await self.own.close()
        for parent in self._parents.values():
            await parent.close()

    async def _request[T](self, request: Request, send: Send[T]) -> T:
        stands_alone = self._has_read_link and self._link is None
        try:
            return await send(self._inner)
        except NotFoundError:
            if stands_alone or request.kind not in ("get", "head") or not is_shared(request.key):
                raise
            link = await self.link()
            if link is not None and request.key not in link.keys:
                raise
        if link is None:
            return await send(self.own)  # a detach may have copied the object and finished since the first attempt
        try:
            return await self._read_from_parent(link, send)
        except RaylogError as error:
            if await self.reload_link() != link:
                return await self._request(request, send)
            with contextlib.suppress(NotFoundError):  # an earlier version's detach releases the pin first
                return await send(self.own)
            self._log_loss(error)
            raise

    async def _read_from_parent[T](self, link: ParentLink, send: Send[T]) -> T:
        parent = await self._verified_parent(link)
        try:
            result = await send(parent)
        except NotFoundError:
            await self._check_pin(parent, link)
            raise
        await self._check_pin(parent, link)
        return result

    async def _verified_parent(self, link: ParentLink) -> ObjectStore:
        try:
            parent = await self.parent(link)
        except InvalidError as error:
            raise LostParentError(lost_parent_message(self.url, link, cannot_open(error))) from error
        if not self._is_parent_verified:
            await self._check_pin(parent, link)
            self._is_parent_verified = True
        return parent

    async def _check_pin(self, parent: ObjectStore, link: ParentLink) -> None:
        if not await has_pin(parent, link):
            found = "that bucket holds another cluster now, or has released the branch"
            raise LostParentError(lost_parent_message(self.url, link, found))

    def _log_loss(self, error: RaylogError) -> None:
        if isinstance(error, LostParentError) and not self._has_logged_loss:
            self._has_logged_loss = True
            _LOG.error("inherited records cannot be read", extra=fields(error=error))


def cannot_open(error: InvalidError) -> str:
    """Return the phrase "that bucket cannot be opened (REASON)", for an error message about a branch's parent."""
    return f"that bucket cannot be opened ({str(error).rstrip('.')})"
