"""Signs PutObject and GetObject requests with AWS Signature Version 4. Pure.

botocore's signer handles any request, and takes a third of a small request's CPU time. These two operations have no
query and only a few known headers, so their canonical form is a fixed template. Tests compare the result with
botocore's.
"""

import hashlib
import hmac
from collections.abc import Iterable, Mapping
from datetime import datetime
from functools import lru_cache
from typing import Final, NamedTuple, Protocol

from raylog.model.runtime.buffers import Buffer

UNSIGNED_BODY: Final = "UNSIGNED-PAYLOAD"


class Credentials(Protocol):
    access_key: str
    secret_key: str
    token: str | None


class Scope(NamedTuple):
    """The parts of a signature that are the same for all requests to a bucket."""

    host: str
    region: str
    service: str
    token_header: str
    """The header for a session token, in lower case. S3 Express has its own."""


def body_hash(body: Iterable[Buffer]) -> str:
    digest = hashlib.sha256()
    for buffer in body:
        digest.update(buffer)
    return digest.hexdigest()


def signed_headers(
    method: str,
    path: str,
    headers: Mapping[str, str],
    *,
    content_hash: str,
    scope: Scope,
    credentials: Credentials,
    now: datetime,
) -> dict[str, str]:
    """Return ``headers`` together with those of the signature. ``path`` must be URL-encoded, the headers' names in
    lower case, and ``now`` in UTC."""
    day = f"{now.year:04}{now.month:02}{now.day:02}"
    time = f"{day}T{now.hour:02}{now.minute:02}{now.second:02}Z"
    signed = {**headers, "host": scope.host, "x-amz-content-sha256": content_hash, "x-amz-date": time}
    if credentials.token:
        signed[scope.token_header] = credentials.token
    names = sorted(signed)
    listed = ";".join(names)
    lines = "".join([f"{name}:{signed[name]}\n" for name in names])
    request = hashlib.sha256(f"{method}\n{path}\n\n{lines}\n{listed}\n{content_hash}".encode()).hexdigest()
    valid_for = f"{day}/{scope.region}/{scope.service}/aws4_request"
    text = f"AWS4-HMAC-SHA256\n{time}\n{valid_for}\n{request}"
    signature = hmac.digest(_signing_key(credentials.secret_key, valid_for), text.encode(), "sha256").hex()
    credential = f"{credentials.access_key}/{valid_for}"
    signed["authorization"] = f"AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={listed}, Signature={signature}"
    return signed


@lru_cache(maxsize=16)
def _signing_key(secret_key: str, valid_for: str) -> bytes:
    key = f"AWS4{secret_key}".encode()
    for part in valid_for.split("/"):
        key = hmac.digest(key, part.encode(), "sha256")
    return key
