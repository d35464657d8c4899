"""A bucket as it was at one moment, to read from: what the store wrote later is not in it.

Such a moment is whole (docs/decisions/0014-a-copy-is-a-cut-in-time.md), so a log that is read here ends where its writer would
have found it after a crash.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing
from typing import Final, NoReturn

from raylog.model.buffers import Buffer
from raylog.model.errors import NotFoundError
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore, Priority, WithoutFiles

_SLOT_MS_MAX: Final = 60_000
"""A slot that is so much younger than the moment was not there, and no later one of its log either."""


class Moment(WithoutFiles):
    def __init__(self, store: ObjectStore, cut_ms: int) -> None:
        """``cut_ms``: the moment by the store's clock."""
        self.url = store.url
        self.can_list_after = store.can_list_after
        self._store = store
        self._cut_ms = cut_ms

    def go_on(self, by_ms: int) -> None:
        """From now on it is a later moment."""
        self._cut_ms += by_ms

    async def get(
        self, key: str, *, start: int = 0, length: int | None = None, priority: Priority = Priority.TAIL
    ) -> bytes:
        """Whoever asks has the key from an object of the moment."""
        return await self._store.get(key, start=start, length=length, priority=priority)

    async def get_tail(self, key: str, length: int, *, priority: Priority = Priority.TAIL) -> bytes:
        return await self._store.get_tail(key, length, priority=priority)

    async def head(self, key: str) -> ObjectMeta:
        found = await self._store.head(key)
        if found.modified_ms > self._cut_ms:
            raise NotFoundError(f"There was no object {key} at that moment.")
        return found

    async def list(self, prefix: str, *, start_after: str = "") -> AsyncIterator[ObjectMeta]:
        is_log = prefix.endswith("/log/")
        async with aclosing(self._store.list(prefix, start_after=start_after)) as listed:  # type: ignore[type-var]
            async for found in listed:
                if found.modified_ms <= self._cut_ms:
                    yield found
                elif is_log and found.modified_ms > self._cut_ms + _SLOT_MS_MAX:
                    return

    async def put(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.TAIL) -> None:
        _refuse(key)

    async def put_if_absent(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.WAL) -> None:
        _refuse(key)

    async def delete(self, keys: Sequence[str]) -> None:
        _refuse(keys[0])

    async def close(self) -> None:
        """The store stays open."""


def _refuse(key: str) -> NoReturn:
    raise AssertionError(f"nobody writes {key} into the past")
