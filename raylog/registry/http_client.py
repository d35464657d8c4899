"""A client for any registry with Confluent's REST API."""

import base64
import json
import ssl
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import lru_cache
from http.client import HTTPException, HTTPMessage
from typing import IO, Any, Final
from urllib.error import HTTPError
from urllib.parse import quote, unquote, urlsplit
from urllib.request import HTTPRedirectHandler, HTTPSHandler, OpenerDirector, Request, build_opener
from uuid import UUID

from raylog.model.errors import InvalidError, NotFoundError, RaylogError, RetryError
from raylog.model.runtime.clock import block
from raylog.model.text.urls import split_url
from raylog.registry.schema import LATEST, Schema

_MEDIA_TYPE: Final = "application/vnd.schemaregistry.v1+json"
_WAITS_S_MAX: Final = 30.0
"""The maximum total time that one request waits for the registry's rate limit."""
_NOT_FOUND: Final = 404
_TOO_MANY: Final = 429


class HttpRegistry:
    """A blocking client of a schema registry's REST API, which implements ``sources.SchemaSource``.

    Its methods raise NotFoundError for a missing schema or subject, InvalidError if the registry rejects the request,
    and RetryError if it is unavailable.
    """

    def __init__(
        self,
        url: str,
        *,
        timeout_s: float = 10.0,
        tls: ssl.SSLContext | None = None,
        authorization: str = "",
        wait: Callable[[float], None] = block,
    ) -> None:
        """Create a client for the schema registry at ``url``. Raises InvalidError unless it is an HTTP or HTTPS URL.

        ``authorization`` is the value of the Authorization header. Credentials in ``url``, as in
        ``https://user:password@host``, take precedence over it.
        """
        parts = split_url(url)
        if parts is None or parts.scheme not in ("http", "https") or not parts.hostname:
            raise InvalidError(
                "The schema registry URL must begin with http:// or https://, followed by a host name: if it has a "
                "password, percent-encode the special characters in it."
            )
        login, _, place = parts.netloc.rpartition("@")
        self._url = f"{parts.scheme}://{place}{parts.path.rstrip('/')}"
        self._headers = {"Accept": _MEDIA_TYPE, "Content-Type": _MEDIA_TYPE}
        if login or authorization:
            self._headers["Authorization"] = basic_authorization(unquote(login)) if login else authorization
        self._timeout_s = timeout_s
        self._tls = tls
        self._wait = wait

    def by_id(self, schema_id: int | UUID) -> tuple[str, Schema]:
        found = self.request(f"schemas/{'guids' if isinstance(schema_id, UUID) else 'ids'}/{schema_id}")
        return found.get("subject") or "", Schema.from_json(found)

    def version(self, subject: str, number: int) -> Schema:
        path = f"{subject_path(subject)}/versions/{'latest' if number == LATEST else number}"
        try:
            return Schema.from_json(self.request(path))
        except NotFoundError:
            if number == LATEST:
                raise
        return Schema.from_json(self.request(f"{path}?deleted=true"))  # old records may need a deleted reference

    def ids_of(self, subject: str) -> set[int | UUID]:
        path = f"{subject_path(subject)}/versions"
        try:
            numbers = self.request(f"{path}?deleted=true")
        except NotFoundError:
            return set()
        versions = [self.request(f"{path}/{number}?deleted=true") for number in numbers]
        return {*(one["id"] for one in versions), *(UUID(one["guid"]) for one in versions if one.get("guid"))}

    def request(self, path: str, body: Mapping[str, Any] | None = None) -> Any:
        """Send a GET, or a POST if there is a body, and return the response's JSON. Honours Retry-After."""
        data, left_s = None if body is None else json.dumps(body).encode(), _WAITS_S_MAX
        while True:
            try:
                request = Request(f"{self._url}/{path}", data, self._headers)
                with _opener(self._tls).open(request, timeout=self._timeout_s) as response:
                    return json.load(response)
            except HTTPError as error:
                with error:
                    after = error.headers.get("Retry-After", "")
                    wait_s = max(1.0, float(after)) if after.isdecimal() else 1.0
                    if error.code != _TOO_MANY or wait_s > left_s:
                        raise self._own_error(error) from error
            except (OSError, HTTPException, ValueError) as error:
                raise RetryError(
                    f"The schema registry {self._url} is unavailable ({getattr(error, 'reason', error)}): check its "
                    "URL, and that it is running."
                ) from error
            left_s -= wait_s
            self._wait(wait_s)

    def _own_error(self, error: HTTPError) -> RaylogError:
        message = str(error)
        with suppress(OSError, HTTPException, ValueError, LookupError, TypeError):
            message = " ".join(str(json.load(error)["message"]).split()).rstrip(".")
        if error.code == _NOT_FOUND:
            return NotFoundError(f"{message}.")
        if error.code == _TOO_MANY:
            return RetryError(f"The schema registry {self._url} is rate-limiting requests.")
        if error.code < 500:
            return InvalidError(f"The schema registry {self._url} rejected the request: {message}.")
        return RetryError(f"The schema registry {self._url} returned a server error: {message}.")


class _RedirectHandler(HTTPRedirectHandler):
    """Follows redirects, but drops the Authorization header if they lead to another server. urllib would forward it."""

    def redirect_request(
        self, req: Request, fp: IO[bytes], code: int, msg: str, headers: HTTPMessage, newurl: str
    ) -> Request | None:
        redirected = super().redirect_request(req, fp, code, msg, headers, newurl)
        if redirected is not None and not _keeps_credentials(req.full_url, redirected.full_url):
            redirected.remove_header("Authorization")
        return redirected


def _keeps_credentials(from_url: str, to_url: str) -> bool:
    """Return whether a redirect keeps the scheme, host and port, or only upgrades to HTTPS on the default ports."""
    old, new = urlsplit(from_url), urlsplit(to_url)
    before, after = ((each.scheme, each.port or (443 if each.scheme == "https" else 80)) for each in (old, new))
    return old.hostname == new.hostname and (before == after or (before, after) == (("http", 80), ("https", 443)))


@lru_cache(maxsize=8)
def _opener(tls: ssl.SSLContext | None) -> OpenerDirector:
    """Return a URL opener that uses ``tls``. It is cached, because building one may load the system's certificates."""
    return build_opener(HTTPSHandler(context=tls), _RedirectHandler)


def basic_authorization(user_and_password: str) -> str:
    return f"Basic {base64.b64encode(user_and_password.encode()).decode()}"


def subject_path(subject: str) -> str:
    return f"subjects/{quote(subject, safe='', errors='replace')}"
