"""The interface to the bucket. The backends are memory, a local folder, S3, Google Cloud Storage and Azure. Wrappers
add retries, delays and metrics.

The contract between callers and backends:

- Writes are atomic. Once a put has returned, the object is durable and visible to every read and listing.
- ``put_if_absent`` never overwrites. Exactly one of any number of concurrent callers succeeds.
- Keys are ``/``-separated UTF-8 without a leading slash (``check_key``), and no key is the folder of another. Listings
  are in byte order.
- A body is a sequence of buffers, which the backend writes without concatenating them if it can. The caller must never
  modify them afterwards, because even a cancelled request may still be in flight.
- The first 64 bytes of a conditional put must identify the writer and the write, so that a retry recognises its own
  earlier attempt (``RetryingStore``).
- The errors are ``NotFoundError``, ``AlreadyExistsError``, ``RetryError`` and ``InvalidError``. ``RetryError`` means
  throttled, timed out or unavailable, and leaves the outcome of a put unknown. ``InvalidError`` means bad credentials
  or a missing bucket, and its message gives the remedy.
"""

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, Literal, NamedTuple, Protocol, Self

from raylog.model.errors import InvalidError
from raylog.model.runtime.buffers import Buffer, total_bytes
from raylog.protocol.gather import FileRange
from raylog.storage.disk_room import Room


class Priority(IntEnum):
    """The order in which requests to the bucket get a connection when they have to queue."""

    LEADERSHIP = 0
    """Slots that change partition leadership. The partitions have no leader until these are written."""
    WAL = 1
    TAIL = 2
    CATCH_UP = 3
    BACKGROUND = 4


@dataclass(frozen=True, slots=True, kw_only=True)
class ObjectMeta:
    key: str
    size: int
    """The size in bytes."""
    modified_ms: int
    """Milliseconds since 1970, by the store's clock."""


class ObjectStore(Protocol):
    @property
    def url(self) -> str:
        """The store's URL (``file:///…``, ``s3://bucket/prefix``, ``gs://…``, ``az://…`` or ``memory://``). It includes
        the options that other processes need to reach the bucket, but never credentials."""
        ...

    async def put(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.TAIL) -> None:
        """Write or overwrite an object. A large body may be uploaded in parts, but still appears atomically."""
        ...

    async def put_if_absent(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.WAL) -> None:
        """Write an object only if none has this key. Otherwise raises ``AlreadyExistsError``."""
        ...

    async def get(
        self, key: str, *, start: int = 0, length: int | None = None, priority: Priority = Priority.TAIL
    ) -> bytes:
        """Read ``length`` bytes from ``start``, or to the end if ``length`` is None. The result is shorter only at the
        end of the object."""
        ...

    @property
    def has_files(self) -> bool:
        """Whether objects are local files that ``file_range`` can provide for sending directly to a socket."""
        ...

    def file_range(self, key: str, start: int, length: int) -> FileRange | None:
        """Return the bytes as a file range if the object is a local file and they are in the page cache. Return None
        otherwise, and on any error, which ``get`` will then report."""
        ...

    def expect_read(self, key: str) -> bool:
        """Hint that a consumer is about to read this object, and probably the following ones. A local store uses the
        hint to decide whether to write new objects through the OS page cache.

        Return False if this object was recently written without the page cache, and True otherwise.
        """
        ...

    async def head(self, key: str) -> ObjectMeta: ...

    def list(self, prefix: str, *, start_after: str = "") -> AsyncIterator[ObjectMeta]:
        """Yield every object whose key starts with ``prefix`` and is greater than ``start_after``, in key order."""
        ...

    @property
    def can_list_after(self) -> bool:
        """Whether the store can skip to ``start_after``. Otherwise each listing goes through the whole folder."""
        ...

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete these objects, ignoring any that do not exist."""
        ...

    def room(self) -> Room | None:
        """Return the free space, or None if it is unlimited or unknown. This call is cheap."""
        ...

    async def close(self) -> None: ...


async def first_object(store: ObjectStore, prefix: str, *, start_after: str = "") -> ObjectMeta | None:
    """Return the first object of a listing using one request, or None if the listing is empty."""
    async with aclosing(store.list(prefix, start_after=start_after)) as listed:  # type: ignore[type-var]
        async for found in listed:
            return found
    return None


async def first_objects(store: ObjectStore, prefix: str, count: int, *, start_after: str = "") -> list[ObjectMeta]:
    """Return up to ``count`` objects from the start of a listing."""
    found: list[ObjectMeta] = []
    async with aclosing(store.list(prefix, start_after=start_after)) as listed:  # type: ignore[type-var]
        async for each in listed:
            found.append(each)
            if len(found) == count:
                break
    return found


class WithoutFiles:
    """Default methods for a store that has no local files and no capacity limit."""

    has_files = False

    def file_range(self, key: str, start: int, length: int) -> FileRange | None:
        return None

    def expect_read(self, key: str) -> bool:
        return True

    def room(self) -> None:
        return None


class Request(NamedTuple):
    """Describes one object store request, so that a ``StoreWrapper`` can retry, delay or count all kinds of request in
    one method."""

    kind: Literal["put", "put_if_absent", "get", "head", "list", "delete"]
    key: str
    """The object's key, or the first key if the request has several."""
    size_bytes: int = 0
    """The size of the body or of the requested range, or 0 if unknown."""
    priority: Priority = Priority.TAIL


type Send[T] = Callable[[ObjectStore], Coroutine[Any, Any, T]]
"""Sends a request to a store."""


class StoreWrapper(ABC):
    """The base class of store wrappers. All requests except listings pass through ``_request``, and other methods
    delegate to the inner store."""

    def __init__(self, inner: ObjectStore) -> None:
        self._inner = inner

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    @abstractmethod
    async def _request[T](self, request: Request, send: Send[T]) -> T: ...

    async def put(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.TAIL) -> None:
        request = Request("put", key, total_bytes(body), priority)
        await self._request(request, lambda store: store.put(key, body, priority=priority))

    async def put_if_absent(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.WAL) -> None:
        request = Request("put_if_absent", key, total_bytes(body), priority)
        await self._request(request, lambda store: store.put_if_absent(key, body, priority=priority))

    async def get(
        self, key: str, *, start: int = 0, length: int | None = None, priority: Priority = Priority.TAIL
    ) -> bytes:
        request = Request("get", key, length or 0, priority)
        return await self._request(request, lambda store: store.get(key, start=start, length=length, priority=priority))

    async def head(self, key: str) -> ObjectMeta:
        return await self._request(Request("head", key), lambda store: store.head(key))

    async def delete(self, keys: Sequence[str]) -> None:
        await self._request(Request("delete", keys[0] if keys else ""), lambda store: store.delete(keys))

    @property
    def url(self) -> str:
        return self._inner.url

    @property
    def has_files(self) -> bool:
        return self._inner.has_files

    @property
    def can_list_after(self) -> bool:
        return self._inner.can_list_after

    def file_range(self, key: str, start: int, length: int) -> FileRange | None:
        return self._inner.file_range(key, start, length)

    def expect_read(self, key: str) -> bool:
        return self._inner.expect_read(key)

    def room(self) -> Room | None:
        return self._inner.room()

    async def close(self) -> None:
        await self._inner.close()


KEY_BYTES_MAX = 1024
"""The maximum length of an object key, as on S3."""
SEGMENT_BYTES_MAX = 255
"""The maximum length of a file name on common file systems."""


def check_key(key: str) -> str:
    """Return ``key`` if it is valid: non-empty, printable segments with ``/`` between them, none of them ``.`` or
    ``..``. Otherwise raises InvalidError. The rules are the same for all backends, so that a bucket can be copied from
    one to another."""
    try:
        encoded = key.encode()
    except UnicodeEncodeError as error:
        raise InvalidError(f"The object key {key!r} is not valid Unicode.") from error
    if not 0 < len(encoded) <= KEY_BYTES_MAX:
        raise InvalidError(f"An object key must have 1 to {KEY_BYTES_MAX} bytes, not {len(encoded)}.")
    if not key.isprintable():
        raise InvalidError(f"The object key {key!r} has unprintable characters.")
    for segment in key.split("/"):
        if segment in ("", ".", "..") or len(segment.encode()) > SEGMENT_BYTES_MAX:
            raise InvalidError(f"The object key {key!r} has a segment that cannot be a file's name: {segment!r}.")
    return key


def is_key(text: str) -> bool:
    """Return whether an object could have this key."""
    try:
        check_key(text)
    except InvalidError:
        return False
    return True
