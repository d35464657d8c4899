"""Gives the ownership check (``wal_owner``) access to the two places where a leader's WAL can be stored: a folder on a
mounted volume, and one bucket of a ``zones`` WAL."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final

from raylog.model.errors import AlreadyExistsError, NotFoundError, RetryError, reading
from raylog.model.ids import LeaderId, LogEpoch
from raylog.storage.keys import LEADERS_PREFIX, leader_prefix, number_of, numbered
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore, Priority, first_object
from raylog.storage.wals.wal_disk import WalDisk
from raylog.storage.wals.wal_format import highest_fence_mark
from raylog.storage.wals.zone_format import SEAL_BYTES

_LISTING_S_MAX: Final = 10.0
"""The timeout for listing the leaders in a WAL bucket. The store itself sets no overall timeout on listings."""
_OWNERS_PREFIX = "wal-owners/"


class DiskLocation:
    def __init__(
        self, name: str, disk: WalDisk, leader_id: LeaderId, offload: Callable[[Callable[[], Any]], Awaitable[Any]]
    ) -> None:
        self.url = disk.url
        self._name = name
        self._disk = disk
        self._leader_id = leader_id
        self._offload = offload

    async def read_owner(self) -> bytes | None:
        return await self.call(self._disk.read_owner)

    async def write_owner(self, record: bytes, *, replace: bool) -> bool:
        return await self.call(lambda: self._disk.write_owner(record, replace=replace))

    async def newest_epoch(self) -> LogEpoch:
        disk = self._disk
        return await self.call(lambda: highest_fence_mark(disk.read_fence() if disk.exists() else b"", self._leader_id))

    async def exists(self) -> bool:
        return await self.call(self._disk.exists)

    async def call[T](self, work: Callable[[], T]) -> T:
        """Run blocking work on the disk. Raises RetryError in place of OSError."""
        try:
            with reading(f"The WAL {self._name}"):
                result: T = await self._offload(work)
        except OSError as error:
            raise RetryError(f"The WAL {self._name} is not reachable: {error}. Is its volume mounted here?") from error
        return result


class BucketLocation:
    def __init__(self, store: ObjectStore, leader_id: LeaderId) -> None:
        self.url = store.url
        self._store = store
        self._key = numbered(_OWNERS_PREFIX, leader_id)
        self._prefix = wal_prefix(leader_id)

    async def exists(self) -> bool:
        return await first_object(self._store, self._prefix) is not None

    async def read_owner(self) -> bytes | None:
        try:
            return await self._store.get(self._key, priority=Priority.LEADERSHIP)
        except NotFoundError:
            return None

    async def write_owner(self, record: bytes, *, replace: bool) -> bool:
        put = self._store.put if replace else self._store.put_if_absent
        try:
            await put(self._key, [record], priority=Priority.LEADERSHIP)
        except AlreadyExistsError:
            return False
        return True

    async def newest_epoch(self) -> LogEpoch:
        epochs = [epoch_of_key(meta.key) async for meta in self._store.list(self._prefix) if is_written(meta)]
        return max(epochs, default=LogEpoch(0))


async def known_leaders(store: ObjectStore) -> set[LeaderId]:
    """Return the ids of leaders that have a WAL in this zonal bucket, so that the caller can check which cluster owns
    it.

    These are the leaders for which an owning cluster is recorded. Earlier Raylog releases recorded no owner, so the
    first leader with any object in the bucket is included too. One is enough to recognise another cluster's WAL.

    Raises RetryError if the bucket does not respond in time. The wait is limited because a cluster must be able to
    start without one of its zones.
    """
    try:
        async with asyncio.timeout(_LISTING_S_MAX):
            leaders = {LeaderId(number_of(meta.key)) async for meta in store.list(_OWNERS_PREFIX)}
            first = await first_object(store, LEADERS_PREFIX)
    except TimeoutError:
        raise RetryError(f"The WAL bucket {store.url} has not responded for {_LISTING_S_MAX:g} s.") from None
    if first is not None and (number := first.key.split("/")[1]).isdecimal():
        leaders.add(LeaderId(int(number)))
    return leaders


def wal_prefix(leader_id: LeaderId) -> str:
    return f"{leader_prefix(leader_id)}wal/"


def epoch_prefix(leader_id: LeaderId, epoch: LogEpoch) -> str:
    return f"{wal_prefix(leader_id)}{epoch:020d}/"


def epoch_of_key(key: str) -> LogEpoch:
    return LogEpoch(int(key.split("/")[-3]))


def is_written(meta: ObjectMeta) -> bool:
    """Return whether an object of a zones WAL has content. An empty one is a seal, which a later writer created to
    fence the epoch's own writer."""
    return meta.size > SEAL_BYTES
