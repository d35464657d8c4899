"""The object store backend for Google Cloud Storage and Azure Blob Storage. It uses obstore, whose requests run outside
the Python interpreter.

Every object is written with a single PUT regardless of size. So it appears atomically, and the precondition covers all
of it: Google's ``x-goog-if-generation-match: 0`` or Azure's ``If-None-Match: *``. Writes pass their buffers to obstore
as they are. Reads are copied once out of obstore's memory.

obstore supports only whole folders as prefixes, so a listing requests the folder and filters the keys here.
"""

import re
from collections.abc import AsyncIterator, Awaitable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

import obstore
from obstore.exceptions import BaseError, UnauthenticatedError

from raylog.model.errors import (
    AlreadyExistsError,
    InvalidError,
    NotFoundError,
    RaylogError,
    RefusedError,
    RetryError,
)
from raylog.model.runtime.buffers import Buffer
from raylog.storage.in_parallel import in_parallel
from raylog.storage.stores.clouds.cloud_bucket import CloudBucket, CredentialProvider
from raylog.storage.stores.clouds.sorted_listing import Children, SortedListing
from raylog.storage.stores.object_store import ObjectMeta, Priority, WithoutFiles, check_key, is_key
from raylog.storage.stores.race import within

if TYPE_CHECKING:
    from obstore.store import AzureStore, GCSStore


CLIENT_ERRORS: Final = (BaseError, FileNotFoundError)

_DEBUGGING: Final = "\n\nDebug source"
_STATUS: Final = re.compile(r"(?:status code:|\(code:) (\d{3})")
"""Matches the HTTP status, which is in parentheses when part of a batch delete has failed."""
_CODE: Final = re.compile(r"<Code>(\w+)</Code>")
_BAD_CERTIFICATE: Final = "InvalidCertificate"
_PAST_END: Final = "Wanted range starting at"
"""obstore's message when a range starts past the end of the object and the server does not respond with 416."""
_MESSAGE: Final = re.compile(r"<Message>(.*?)</Message>", re.DOTALL)
_DETAILS: Final = re.compile(r"<Details>(.*?)</Details>", re.DOTALL)
"""Where Google says which account lacks which permission."""

_TAKEN: Final = frozenset(("PreconditionFailed", "ConditionNotMet", "BlobAlreadyExists"))
_NO_BUCKET: Final = frozenset(("NoSuchBucket", "ContainerNotFound"))
_NO_OBJECT: Final = frozenset(("NoSuchKey", "BlobNotFound"))
_AUTHENTICATION_FAILED: Final = frozenset(
    ("AuthenticationFailed", "InvalidAuthenticationInfo", "NoAuthenticationInformation")
)
_IMMUTABLE: Final = frozenset(("BlobImmutableDueToPolicy", "BlobImmutableDueToLegalHold"))
_RETRIABLE_STATUSES: Final = frozenset((408, 409, 429))
"""Timeout, conflict with another request, and throttling. Google allows one write per second to the same object."""


RANGE_NOT_SATISFIABLE: Final = 416


@dataclass(frozen=True, slots=True, kw_only=True)
class ErrorResponse:
    """A store's error response, parsed from obstore's exception text. That text has the HTTP status and the body, in
    which both clouds give an error code."""

    status: int = 0
    """The HTTP status, or 0 if there was no response."""
    code: str = ""
    reason: str = ""

    @classmethod
    def of(cls, error: Exception) -> ErrorResponse:
        text = str(error).partition(_DEBUGGING)[0]
        if _PAST_END in text:
            return cls(status=RANGE_NOT_SATISFIABLE)
        status, code, message = _STATUS.search(text), _CODE.search(text), _MESSAGE.search(text)
        reason = message[1].partition("\nRequestId")[0] if message else "" if status else text.rpartition(" - ")[2]
        if details := _DETAILS.search(text):
            reason = f"{reason} {details[1]}"
        return cls(
            status=int(status[1]) if status else 0,
            code=code[1] if code else "",
            reason=" ".join(reason.split()).rstrip("."),
        )


def as_own_error(error: Exception, bucket: CloudBucket, key: str) -> RaylogError:
    """Translate an exception from the storage client (obstore) into a Raylog error.

    ``key`` names the requested object. Pass an empty key if a 404 can only mean that the bucket itself is missing, as
    for a listing.
    """
    response = ErrorResponse.of(error)
    status, code = response.status, response.code
    if code in _TAKEN or (status == 412 and not code):
        return AlreadyExistsError(f"The object {key} already exists.")
    if code in _NO_OBJECT or (status == 404 and key and code not in _NO_BUCKET):
        return NotFoundError(f"There is no object {key}.")
    if status == 404:
        return InvalidError(f"The store {bucket.url} cannot be used: {bucket.remedies.missing}.")
    if status in (401, 403):
        is_unknown = status == 401 or code in _AUTHENTICATION_FAILED
        remedy = bucket.remedies.unknown if is_unknown else bucket.remedies.denied
        return RefusedError(f"The store {bucket.url} cannot be used: {remedy} ({response.reason or code or status}).")
    if code in _IMMUTABLE:
        return InvalidError(f"The store {bucket.url} cannot be used: a policy keeps objects that Raylog must delete.")
    if status in _RETRIABLE_STATUSES or status >= 500:
        return RetryError(f"The store {bucket.url} returned {code or status} for {key or 'a listing'}.")
    if status:
        said = f"{code or status} ({response.reason or 'no reason given'})"
        return InvalidError(f"The store {bucket.url} cannot be used: it returned {said} for {key or 'a listing'}.")
    if _BAD_CERTIFICATE in str(error):
        return RefusedError(
            f"The store {bucket.url} has a certificate that is not trusted here: set SSL_CERT_FILE to its CA "
            "certificate file."
        )
    return RetryError(f"The store {bucket.url} cannot be reached: {response.reason}.")


_PAGE_KEYS = 1000
_PAGE_S_MAX = 30
_DELETE_KEYS_MAX = 256
"""Azure's limit for one request."""
_DELETE_CONCURRENCY = 64


class CloudStore(WithoutFiles):
    def __init__(self, bucket: CloudBucket, client: GCSStore | AzureStore, login: CredentialProvider) -> None:
        self.url = bucket.url_with_options
        self.can_list_after = bucket.can_list_after
        self._bucket = bucket
        self._client = client
        self._login = login
        self._root = bucket.root

    @classmethod
    def open(cls, bucket: CloudBucket) -> CloudStore:
        """Create the client without sending a request. Raises InvalidError for invalid settings."""
        if bucket.endpoint and not bucket.endpoint.startswith(("https://", "http://")):
            raise InvalidError(f"The endpoint {bucket.endpoint} of {bucket.url} is not a URL: write https://HOST.")
        try:
            login = bucket.login()
            return cls(bucket, bucket.connect(login), login)
        except (*CLIENT_ERRORS, ValueError) as error:
            raise InvalidError(f"The store {bucket.url} cannot be used: {ErrorResponse.of(error).reason}.") from error

    async def put(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.TAIL) -> None:
        await self._put(key, body, "overwrite")

    async def put_if_absent(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.WAL) -> None:
        await self._put(key, body, "create")

    async def get(
        self, key: str, *, start: int = 0, length: int | None = None, priority: Priority = Priority.TAIL
    ) -> bytes:
        if length == 0:
            await self.head(key)
            return b""
        if length is None:
            return await self._get(key, {"range": {"offset": start}} if start else {})
        return await self._get(key, {"range": (start, start + length)})

    async def head(self, key: str) -> ObjectMeta:
        return self._meta(await self._call(key, obstore.head_async(self._client, self._path(key))))

    async def list(self, prefix: str, *, start_after: str = "") -> AsyncIterator[ObjectMeta]:
        folder = prefix[: prefix.rfind("/") + 1]
        if folder and not is_key(folder[:-1]):
            return
        if self._bucket.is_sorted:
            found = self._folder(folder, start_after)
        else:
            found = SortedListing(self._folder, self._children).below(folder, start_after)
        last = ""
        async for meta in found:
            if meta.key.startswith(prefix) and meta.key > start_after:
                if meta.key <= last:  # a caller that resumes after the last key would miss some
                    raise InvalidError(
                        f"The store {self._bucket.url} cannot be used: its listings are not sorted by name."
                    )
                last = meta.key
                yield meta

    async def delete(self, keys: Sequence[str]) -> None:
        paths = [self._path(key) for key in keys]
        if not self._bucket.deletes_many:
            await in_parallel(self._delete, paths, concurrency=_DELETE_CONCURRENCY)
            return
        for first in range(0, len(paths), _DELETE_KEYS_MAX):
            some = paths[first : first + _DELETE_KEYS_MAX]
            try:
                await self._call(some[0], obstore.delete_async(self._client, some))
            except NotFoundError:
                # One object was missing. obstore does not report whether other deletes failed too, so repeat them one
                # by one.
                await in_parallel(self._delete, some, concurrency=_DELETE_CONCURRENCY)

    async def close(self) -> None:
        """Do nothing, because obstore closes its own connections."""

    def _path(self, key: str) -> str:
        return self._root + check_key(key)

    def _meta(self, found: Any) -> ObjectMeta:
        modified_ms = int(found["last_modified"].timestamp() * 1000)
        return ObjectMeta(key=found["path"][len(self._root) :], size=found["size"], modified_ms=modified_ms)

    async def _call[T](self, key: str, call: Awaitable[T]) -> T:
        try:
            return await call
        except CLIENT_ERRORS as error:
            raise self._own_error(error, key) from error

    def _own_error(self, error: Exception, key: str) -> RaylogError:
        failure = self._login.failure
        if failure is not None and isinstance(error, UnauthenticatedError) and not ErrorResponse.of(error).status:
            return type(failure)(str(failure))  # no request was sent
        return as_own_error(error, self._bucket, key)

    async def _put(self, key: str, body: Sequence[Buffer], mode: Any) -> None:
        buffers = [memoryview(buffer).cast("B") for buffer in body if len(buffer)]
        path = self._path(key)
        try:
            await obstore.put_async(self._client, path, buffers, mode=mode, use_multipart=False)
        except FileNotFoundError as error:
            raise self._own_error(error, "") from error  # the bucket is missing
        except CLIENT_ERRORS as error:
            raise self._own_error(error, key) from error

    async def _get(self, key: str, options: Any) -> bytes:
        try:
            response = await obstore.get_async(self._client, self._path(key), options=options)
            content: bytes = (await response.bytes_async()).to_bytes()
            return content
        except CLIENT_ERRORS as error:
            if ErrorResponse.of(error).status == RANGE_NOT_SATISFIABLE:
                return b""
            raise self._own_error(error, key) from error

    async def _folder(self, folder: str, start_after: str) -> AsyncIterator[ObjectMeta]:
        """Yield the objects under ``folder`` after ``start_after``, and possibly some earlier ones."""
        can_skip = self.can_list_after and is_key(start_after.removesuffix("/"))
        offset = self._root + start_after if can_skip else None
        pages = obstore.list(self._client, self._root + folder or None, offset=offset, chunk_size=_PAGE_KEYS)
        while (page := await self._call("", within(_PAGE_S_MAX, anext(pages, None)))) is not None:
            for found in page:
                if found["path"].startswith(self._root):  # skip the folder placeholder that web consoles create
                    yield self._meta(found)

    async def _children(self, folder: str) -> Children:
        call = obstore.list_with_delimiter_async(self._client, self._root + folder or None)
        found = await self._call("", within(_PAGE_S_MAX, call))
        return {
            **{f"{path[len(self._root) :]}/": None for path in found["common_prefixes"]},
            **{meta.key: meta for meta in map(self._meta, found["objects"])},
        }

    async def _delete(self, path: str) -> None:
        with suppress(NotFoundError):
            await self._call(path, obstore.delete_async(self._client, path))
