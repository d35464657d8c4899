"""The object store backend for S3 and for compatible stores that honour ``If-None-Match: *``. It uses aioboto3.

Each process keeps one client and reuses its connections. botocore's retries are disabled, because retrying a
conditional PUT safely is RetryingStore's job. Checksums are sent only where S3 requires them, because TLS protects the
transfer and Raylog's objects carry their own. Most PUTs and GETs bypass botocore's request pipeline (``s3_objects``).

A large unconditional put uses a multipart upload, which is aborted on failure. A conditional put is always a single
request, because some stores honour the condition on a PUT but ignore it when they complete a multipart upload. The
startup self-test is therefore valid for conditional puts of any size.

The endpoint, region and credentials come from the usual AWS sources (environment, profile, instance role). The URL may
also set the endpoint, region and addressing style. Import this module only for an S3 bucket, because importing aioboto3
costs half a second and 35 MB.
"""

import asyncio
import hashlib
import os
from base64 import b64encode
from collections.abc import AsyncIterator, Awaitable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from typing import Any, Final

import aioboto3
from aiobotocore.config import AioConfig
from aiobotocore.credentials import AioRefreshableCredentials
from aiobotocore.utils import AioIdentityCache, AioS3ExpressIdentityCache, AioS3ExpressIdentityResolver
from botocore.exceptions import ClientError

from raylog.model.errors import AlreadyExistsError, InvalidError, NotFoundError, RaylogError, RefusedError, RetryError
from raylog.model.limits.storage import StoreLimits
from raylog.model.runtime.buffers import Buffer, total_bytes
from raylog.storage.gathered_write import pieces
from raylog.storage.in_parallel import in_parallel
from raylog.storage.stores.bucket_settings import BucketSettings, old_version_days, rules_for
from raylog.storage.stores.object_store import ObjectMeta, Priority, WithoutFiles, check_key
from raylog.storage.stores.s3.directory_bucket import region_of
from raylog.storage.stores.s3.s3_body import BuffersPayload, read_body
from raylog.storage.stores.s3.s3_credentials import RenewedCredentials, SigningSession
from raylog.storage.stores.s3.s3_location import TRANSPORT_ERRORS, S3Location, as_own_error
from raylog.storage.stores.s3.s3_objects import S3Objects


class DirectoryBucketSessions(AioS3ExpressIdentityCache):  # type: ignore[misc]
    """Caches the session credentials that sign requests to an S3 Express directory bucket.

    It replaces aiobotocore's cache, which also remembers a failed or cancelled attempt to create the session, and then
    fails every later request.
    """

    def __init__(self, client: Any) -> None:
        super().__init__(client, AioRefreshableCredentials)
        self._asking = asyncio.Lock()
        self._session: Any = None

    async def get_credentials(self, bucket: str) -> Any:
        async with self._asking:
            if self._session is None:
                self._session = await AioIdentityCache.get_credentials(self, bucket=bucket)
        return self._session

    @classmethod
    def use(cls, client: Any) -> None:
        """Make the S3 client use this class to cache its S3 Express session credentials. This overrides aiobotocore's
        own cache, because the last one registered takes precedence."""
        AioS3ExpressIdentityResolver(client, AioRefreshableCredentials, cls(client)).register()


_CALL_ERRORS: Final = (*TRANSPORT_ERRORS, RetryError, RefusedError)
"""Includes the errors of obtaining credentials, which arrive translated."""
_NO_RULES: Final = "NoSuchLifecycleConfiguration"
_NO_LOCK: Final = "ObjectLockConfigurationNotFoundError"


async def _read_setting(call: Awaitable[Mapping[str, Any]], none: str = "") -> Mapping[str, Any] | None:
    """Await an S3 request for a bucket setting, and return the response.

    ``none`` is the error code by which S3 says that the setting is not configured. For that error, return an empty
    mapping. For any other, such as denied access or an unsupported API, return None.
    """
    try:
        return await call
    except _CALL_ERRORS as error:
        return {} if _code(error) == none else None


def _code(error: Exception) -> str | None:
    """Return S3's error code, or None if there was no response."""
    return error.response.get("Error", {}).get("Code") if isinstance(error, ClientError) else None


_DELETE_KEYS_MAX = 1000
_JOINED_BYTES_MAX = 256 * 1024
_CONNECT_S_MAX = 5
_READ_S_MAX = 30


class S3Store(WithoutFiles):
    def __init__(
        self,
        location: S3Location,
        client: Any,
        credentials: RenewedCredentials,
        exits: AsyncExitStack,
        limits: StoreLimits,
    ) -> None:
        self.url = location.url_with_options
        self.can_list_after = not location.is_directory_bucket
        self._location = replace(location, region=client.meta.region_name)  # for error messages
        self._client = client
        self._exits = exits
        self._limits = limits
        self._root = f"{location.prefix}/" if location.prefix else ""
        self._credentials = credentials
        self._objects = S3Objects(client, location.bucket, credentials)

    @classmethod
    async def open(cls, location: S3Location, limits: StoreLimits) -> S3Store:
        """Create the client without sending a request. Raises InvalidError for invalid settings."""
        exits = AsyncExitStack()
        try:
            signing = SigningSession()
            session = aioboto3.Session(botocore_session=signing)
            region = _region(location, session)
            credentials = signing.credentials = RenewedCredentials(location.url, region)
            client = await exits.enter_async_context(
                session.client(
                    "s3",
                    endpoint_url=location.endpoint,
                    region_name=region,
                    config=_client_config(location, limits),
                )
            )
        except TRANSPORT_ERRORS as error:
            raise as_own_error(error, location, "") from error
        except ValueError as error:
            raise InvalidError(f"The store {location.url} cannot be used: {error}; correct its endpoint.") from error
        exits.push_async_callback(credentials.close)
        await credentials.search()
        # Hashing each body costs more than all the rest of a PUT, and TLS guards it already.
        has_tls = client.meta.endpoint_url.startswith("https:")
        client.meta.config.s3["payload_signing_enabled"] = (
            not has_tls if location.sign_bodies is None else location.sign_bodies
        )
        client.meta.events.register_last("before-call.s3", _remove_expect_header)
        client.meta.events.register("before-call.s3.HeadBucket", _do_not_redirect)
        if location.is_directory_bucket:
            DirectoryBucketSessions.use(client)
        else:
            client.meta.events.register("before-call.s3.DeleteObjects", _add_md5)
        return cls(location, client, credentials, exits, limits)

    async def put(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.TAIL) -> None:
        if total_bytes(body) > self._limits.multipart_bytes_min:
            await self._put_parts(key, body)
        else:
            await self._put_whole(key, body, if_absent=False)

    async def put_if_absent(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.WAL) -> None:
        try:
            await self._put_whole(key, body, if_absent=True)
        except RetryError as error:
            if total_bytes(body) <= _JOINED_BYTES_MAX or isinstance(error.__cause__, ClientError):
                raise
            # There was no response. A store may reject a conflicting PUT before it has received the body, and close the
            # connection.
            try:
                await self.head(key)
            except NotFoundError:
                raise error from error.__cause__
            raise AlreadyExistsError(f"The object {key} already exists.") from error

    async def get(
        self, key: str, *, start: int = 0, length: int | None = None, priority: Priority = Priority.TAIL
    ) -> bytes:
        if length == 0:
            await self.head(key)
            return b""
        return await self._get(key, f"bytes={start}-{'' if length is None else start + length - 1}")

    async def head(self, key: str) -> ObjectMeta:
        response = await self._call(key, self._client.head_object(**self._where(key)))
        return _meta(key, response["ContentLength"], response["LastModified"])

    async def list(self, prefix: str, *, start_after: str = "") -> AsyncIterator[ObjectMeta]:
        if self.can_list_after:
            async for meta in self._pages(prefix, {"StartAfter": self._root + start_after} if start_after else {}):
                yield meta
            return
        found = [meta async for meta in self._pages(prefix[: prefix.rfind("/") + 1], {})]
        for meta in sorted(found, key=lambda meta: meta.key):
            if meta.key.startswith(prefix) and meta.key > start_after:
                yield meta

    async def delete(self, keys: Sequence[str]) -> None:
        for first in range(0, len(keys), _DELETE_KEYS_MAX):
            names = [{"Key": self._path(key)} for key in keys[first : first + _DELETE_KEYS_MAX]]
            call = self._client.delete_objects(Bucket=self._location.bucket, Delete={"Objects": names, "Quiet": True})
            response = await self._call(keys[first], call)
            for failed in response.get("Errors", ()):
                error = ClientError({"Error": failed, "ResponseMetadata": {}}, "DeleteObjects")
                raise await self._own_error(error, str(failed.get("Key")))

    async def settings(self) -> BucketSettings:
        """Read the bucket's lifecycle, versioning and object lock settings."""
        client, bucket = self._client, self._location.bucket
        lifecycle = await _read_setting(client.get_bucket_lifecycle_configuration(Bucket=bucket), _NO_RULES)
        versioning = await _read_setting(client.get_bucket_versioning(Bucket=bucket))
        lock = await _read_setting(client.get_object_lock_configuration(Bucket=bucket), _NO_LOCK)
        return BucketSettings(
            rules=None if lifecycle is None else rules_for(lifecycle.get("Rules", ()), self._root),
            keeps_versions=None if versioning is None else versioning.get("Status") == "Enabled",
            is_versioning_suspended=(versioning or {}).get("Status") == "Suspended",
            old_version_days=old_version_days((lifecycle or {}).get("Rules", ()), self._root),
            is_locked=None if lock is None else "Rule" in lock.get("ObjectLockConfiguration", {}),
        )

    async def close(self) -> None:
        await self._exits.aclose()

    def _path(self, key: str) -> str:
        return self._root + check_key(key)

    def _where(self, key: str) -> dict[str, str]:
        return {"Bucket": self._location.bucket, "Key": self._path(key)}

    async def _call[T](self, key: str, call: Awaitable[T]) -> T:
        try:
            return await call
        except TRANSPORT_ERRORS as error:
            raise await self._own_error(error, key) from error

    async def _own_error(self, error: Exception, key: str) -> RaylogError:
        own = as_own_error(error, self._location, key)
        if isinstance(own, RefusedError):
            await self._credentials.reload()
        return own

    async def _put_whole(self, key: str, body: Sequence[Buffer], *, if_absent: bool) -> None:
        """Write the object with a single PUT. Small bodies are concatenated, which is cheaper than sending their
        pieces. At 8 MiB, not concatenating saves a third of the CPU time."""
        sent = b"".join(body) if total_bytes(body) <= _JOINED_BYTES_MAX else BuffersPayload(body)
        await self._call(key, self._objects.put(self._path(key), sent, if_absent=if_absent))

    async def _put_parts(self, key: str, body: Sequence[Buffer]) -> None:
        where = self._where(key)
        upload = await self._call(key, self._client.create_multipart_upload(**where))
        where["UploadId"] = upload["UploadId"]

        async def put_part(numbered: tuple[int, Sequence[Buffer]]) -> dict[str, Any]:
            number, part = numbered
            call = self._client.upload_part(**where, PartNumber=number, Body=BuffersPayload(part))
            return {"PartNumber": number, "ETag": (await self._call(key, call))["ETag"]}

        try:
            parts = enumerate(pieces(body, self._limits.part_bytes), start=1)
            done = await in_parallel(put_part, parts, concurrency=self._limits.parts_max_in_flight)
            await self._call(key, self._client.complete_multipart_upload(**where, MultipartUpload={"Parts": done}))
        except BaseException:
            with suppress(*_CALL_ERRORS):  # then the bucket's lifecycle rule removes the parts
                await self._client.abort_multipart_upload(**where)
            raise

    async def _get(self, key: str, byte_range: str) -> bytes:
        try:
            async with await self._objects.get(self._path(key), byte_range) as response:
                return await read_body(response, _READ_S_MAX)
        except TRANSPORT_ERRORS as error:
            if _code(error) == "InvalidRange":
                return b""  # The object exists and ends before the range begins.
            raise await self._own_error(error, key) from error

    async def _pages(self, prefix: str, params: dict[str, str]) -> AsyncIterator[ObjectMeta]:
        call = {"Bucket": self._location.bucket, "Prefix": self._root + prefix, **params}
        while True:
            page = await self._call(call["Prefix"], self._client.list_objects_v2(**call))
            for found in page.get("Contents", ()):
                if found["Key"].endswith("/"):
                    continue  # A folder's marker, which consoles create. It is not one of our objects.
                yield _meta(found["Key"][len(self._root) :], found["Size"], found["LastModified"])
            if not page.get("IsTruncated"):
                return
            call["ContinuationToken"] = page["NextContinuationToken"]


def _region(location: S3Location, session: Any) -> str:
    """Return the bucket's AWS region from the first source that has one: the URL, the name of an S3 Express directory
    bucket, ``AWS_REGION``, or the AWS profile. The default is us-east-1.

    The name comes before the environment because a directory bucket is reachable only in its own region.
    """
    named = location.region or region_of(location.bucket)
    return named or os.environ.get("AWS_REGION") or session.region_name or "us-east-1"


def _client_config(location: S3Location, limits: StoreLimits) -> AioConfig:
    s3 = {}
    if location.path_style is not None:
        s3["addressing_style"] = "path" if location.path_style else "virtual"
    return AioConfig(
        connect_timeout=_CONNECT_S_MAX,
        read_timeout=_READ_S_MAX,
        retries={"total_max_attempts": 1},
        max_pool_connections=limits.requests_max + limits.parts_max_in_flight,
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",
        s3=s3,
        user_agent="raylog",  # constant, because botocore would build its own twice per request
    )


def _remove_expect_header(params: dict[str, Any], **_: object) -> None:
    """Remove ``Expect: 100-continue``. botocore sends it before a body that is not ``bytes``, which costs one more
    round trip."""
    params["headers"].pop("Expect", None)


def _do_not_redirect(context: dict[str, Any], **_: object) -> None:
    """Keep botocore from following a redirect of HeadBucket. It sends that request when a redirect names no region, and
    would recurse without end if the response were such a redirect too."""
    context["s3_redirect"]["redirected"] = True


def _add_md5(params: dict[str, Any], **_: object) -> None:
    """Replace botocore's CRC-32 checksum with Content-MD5, which some S3-compatible stores require."""
    params["context"].get("checksum", {}).pop("request_algorithm", None)
    params["headers"]["Content-MD5"] = b64encode(hashlib.md5(params["body"], usedforsecurity=False).digest()).decode()


def _meta(key: str, size: int, modified: Any) -> ObjectMeta:
    return ObjectMeta(key=key, size=size, modified_ms=int(modified.timestamp() * 1000))
