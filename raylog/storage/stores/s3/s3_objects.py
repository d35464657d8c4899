"""Sends PutObject and GetObject without botocore's request pipeline, which takes most of a small request's CPU time.

For every request, the pipeline validates the parameters, evaluates the endpoint rules, and walks the API model to
serialise the request and parse the response. Within one bucket, the results differ only in the key. So each operation
uses the pipeline until a request succeeds, and that request becomes the *template* for later ones. Those are signed by
``s3_signature``. They still use the client's credentials, S3 Express session, proxy, CA bundle, timeouts and
connections.

A request that this module could not reproduce never becomes a template, so such configurations keep using the pipeline.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final
from urllib.parse import quote

from aiohttp import ClientResponse
from botocore.exceptions import ClientError
from botocore.parsers import RestXMLParser
from yarl import URL

from raylog.storage.stores.s3.s3_body import BuffersPayload
from raylog.storage.stores.s3.s3_credentials import RenewedCredentials
from raylog.storage.stores.s3.s3_session import HttpSession, Route
from raylog.storage.stores.s3.s3_signature import UNSIGNED_BODY, Scope, body_hash, signed_headers

_PUT: Final = "PutObject"
_GET: Final = "GetObject"
_METHODS: Final = {_PUT: "PUT", _GET: "GET"}
_TOKEN_HEADERS: Final = {"s3v4": "x-amz-security-token", "v4-s3express": "x-amz-s3session-token"}
"""The signature versions that this module can reproduce, each with its header for a session token."""
_HEADERS: Final = frozenset(("user-agent", "content-length", "if-none-match", "range"))
"""The headers that this module sends, apart from the signature's."""
_CANDIDATE: Final = "raylog_template"
_REDIRECTS: Final = frozenset(
    ("PermanentRedirect", "AuthorizationHeaderMalformed", "IllegalLocationConstraintException")
)


@dataclass(frozen=True, slots=True, kw_only=True)
class _Template:
    bucket_url: URL
    """The URL up to the key, after any redirect to another region."""
    scope: Scope
    signing: Mapping[str, Any]
    """botocore's signing context, to which a later handler adds the cache of S3 Express session credentials."""


class S3Objects:
    """Sends PutObject and GetObject requests to one bucket, skipping botocore's slow request pipeline where possible.
    Errors from botocore, aiohttp and the network are raised untranslated."""

    def __init__(self, client: Any, bucket: str, credentials: RenewedCredentials) -> None:
        self._client = client
        self._bucket = bucket
        self._credentials = credentials
        self._signs_bodies: bool = client.meta.config.s3["payload_signing_enabled"]
        self._unsigned_headers = {"user-agent": client.meta.config.user_agent, "accept-encoding": "identity"}
        self._http: HttpSession = client._endpoint.http_session  # there is no public accessor
        self._templates: dict[str, tuple[_Template, Route]] = {}
        if client.meta.config.retries.get("mode") == "adaptive":
            return  # this mode's rate limiter is part of the pipeline
        for operation in _METHODS:
            client.meta.events.register_last(f"before-sign.s3.{operation}", _propose_template)
            client.meta.events.register(f"after-call.s3.{operation}", self._keep_template)

    async def put(self, key: str, body: bytes | BuffersPayload, *, if_absent: bool) -> None:
        headers = {"content-length": str(len(body))} | ({"if-none-match": "*"} if if_absent else {})
        response = await self._send(_PUT, key, headers, body)
        if response is None:
            condition = {"IfNoneMatch": "*"} if if_absent else {}
            await self._client.put_object(Bucket=self._bucket, Key=key, Body=body, ContentLength=len(body), **condition)
        elif await response.read():
            # S3 can report a failure in the body of a 200 response. Like botocore, treat that as a server error.
            self._templates.pop(_PUT, None)
            raise await _parse_error(_PUT, response, 500)

    async def get(self, key: str, byte_range: str) -> ClientResponse:
        """Send a GetObject request with ``byte_range`` as its Range header, and return the response with its body
        unread. The caller must use it in ``async with``, which releases the connection."""
        response = await self._send(_GET, key, {"range": byte_range}, b"")
        if response is not None:
            return response
        unread: ClientResponse = (await self._client.get_object(Bucket=self._bucket, Key=key, Range=byte_range))["Body"]
        return unread

    async def _send(
        self, operation: str, key: str, headers: dict[str, str], body: bytes | BuffersPayload
    ) -> ClientResponse | None:
        """Send a request like the operation's template, and return the response with its body unread.

        Return None if the caller must use botocore's regular API instead. That happens if there is no template yet, or
        if S3 redirected this request without executing it. An error response raises ClientError.
        """
        if operation not in self._templates:
            return None
        template, route = self._templates[operation]
        method, path = _METHODS[operation], template.bucket_url.raw_path + quote(key)
        sessions = template.signing.get("identity_cache")
        credentials = self._credentials if sessions is None else await sessions.get_credentials(self._bucket)
        signed = signed_headers(
            method,
            path,
            headers,
            content_hash=self._content_hash(body),
            scope=template.scope,
            credentials=await credentials.get_frozen_credentials(),
            now=_now(),
        )
        url = template.bucket_url.with_path(path, encoded=True)
        response = await route.request(method, url, signed | self._unsigned_headers, body or None)
        if response.status < 300:
            return response
        error = await _parse_error(operation, response, response.status)
        if response.status >= 400 and error.response["Error"].get("Code") not in _REDIRECTS:
            raise error
        self._templates.clear()
        return None

    def _content_hash(self, body: bytes | BuffersPayload) -> str:
        if not self._signs_bodies:
            return UNSIGNED_BODY
        return body_hash([body] if isinstance(body, bytes) else body.views)

    async def _keep_template(self, http_response: Any, model: Any, context: Mapping[str, Any], **_: object) -> None:
        """Keep the template of a botocore request that has succeeded. That of a PUT is dropped if its response has a
        body, because ``put`` treats such a body as an error."""
        template = context.get(_CANDIDATE)
        if template and http_response.status_code < 300 and (model.name == _GET or not await http_response.content):
            self._templates[model.name] = template, await self._http.route_to(template.bucket_url)


def _now() -> datetime:
    return datetime.now(UTC)


def _propose_template(
    request: Any, signing_name: str, region_name: str, signature_version: object, **_: object
) -> None:
    """Before botocore signs a request, put a template for it into the request's context.

    There is none if this module does not support the request's URL form, signature version or headers.
    """
    context = request.context
    context.pop(_CANDIDATE, None)  # a redirected request is signed twice
    key = context.get("input_params", {}).get("Key")
    if (
        key is None
        or signature_version not in _TOKEN_HEADERS
        or not request.url.endswith(f"/{quote(key)}")
        or not _HEADERS.issuperset(name.lower() for name in request.headers)
    ):
        return
    url, signing = URL(request.url.removesuffix(quote(key)), encoded=True), context.get("signing", {})
    scope = Scope(
        host=str(url.host_port_subcomponent).lower(),
        region=signing.get("region") or region_name,
        service=signing.get("signing_name") or signing_name,
        token_header=_TOKEN_HEADERS[str(signature_version)],
    )
    context[_CANDIDATE] = _Template(bucket_url=url, scope=scope, signing=signing)


async def _parse_error(operation: str, response: ClientResponse, status: int) -> ClientError:
    headers = {name.lower(): value for name, value in response.headers.items()}
    parts = {"status_code": status, "headers": headers, "body": await response.read()}
    return ClientError(RestXMLParser().parse(parts, None), operation)
