"""Describes the location of an S3 bucket, and translates S3's errors into Raylog's according to how the caller should
react."""

import asyncio
import re
from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import urlencode

import aiohttp
from botocore import exceptions as boto

from raylog.model.errors import (
    AlreadyExistsError,
    InvalidError,
    NotFoundError,
    RaylogError,
    RefusedError,
    RetryError,
)
from raylog.storage.stores.s3.directory_bucket import zone_of


@dataclass(frozen=True, slots=True, kw_only=True)
class S3Location:
    bucket: str
    prefix: str = ""
    """The key prefix, without leading or trailing slashes. Empty for the bucket's root."""
    endpoint: str | None = None
    region: str | None = None
    path_style: bool | None = None
    """Whether to use path-style addressing. With None, boto3 uses it for custom endpoints unless the AWS profile says
    otherwise."""
    sign_bodies: bool | None = None
    """Whether request signatures cover the body. With None, they do so only on connections without TLS."""

    @property
    def url(self) -> str:
        return f"s3://{self.bucket}/{self.prefix}".rstrip("/")

    @property
    def url_with_options(self) -> str:
        """The URL with the options that other processes need to reach the bucket."""
        options = {
            "endpoint": self.endpoint,
            "region": self.region,
            "path_style": self.path_style,
            "sign_bodies": self.sign_bodies,
        }
        given = {name: value for name, value in options.items() if value is not None}
        query = urlencode({name: str(v).lower() if isinstance(v, bool) else v for name, v in given.items()}, safe=":/")
        return f"{self.url}?{query}" if query else self.url

    @property
    def is_directory_bucket(self) -> bool:
        """Whether the bucket is on S3 Express One Zone. Its listings are not sorted, always begin at the start, and
        cover whole folders."""
        return zone_of(self.bucket) is not None


_MISSING = frozenset(("NoSuchKey", "404", "NotFound"))
_TAKEN = frozenset(("PreconditionFailed", "412"))
_RETRY = frozenset(
    (
        "SlowDown",
        "ServiceUnavailable",
        "InternalError",
        "RequestTimeout",
        "Throttling",
        "ThrottlingException",
        "RequestLimitExceeded",
        "TooManyRequests",
        "BandwidthLimitExceeded",
        # Another conditional PUT of the key was in flight, or a multipart upload was aborted. Retry the whole put.
        "ConditionalRequestConflict",
        "OperationAborted",
        "NoSuchUpload",
    )
)
_WRONG: Mapping[str, str] = {
    "NoSuchBucket": "there is no bucket {bucket}{in_region}: create it first, or correct the URL",
    "AuthorizationHeaderMalformed": "bucket {bucket} is not in {region}: set its region with ?region= or AWS_REGION",
    "PermanentRedirect": "the region ({region}) or endpoint is wrong for bucket {bucket}: set it with ?region= or "
    "?endpoint=",
    "NotImplemented": "it lacks an S3 feature that Raylog needs (conditional writes, multipart uploads)",
}
_EXPIRED = (
    "the session credentials have expired: renew them (for SSO, run 'aws sso login'), or update AWS_ACCESS_KEY_ID, "
    "AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN"
)
_REFUSED: Mapping[str, str] = {
    "InvalidAccessKeyId": "the access key is unknown there: check AWS_ACCESS_KEY_ID or the AWS profile",
    "SignatureDoesNotMatch": "the secret key is wrong: check AWS_SECRET_ACCESS_KEY or the AWS profile",
    "RequestTimeTooSkewed": "this machine's clock is wrong: set it",
    "ExpiredToken": _EXPIRED,
    "ExpiredTokenException": _EXPIRED,
    "TokenRefreshRequired": _EXPIRED,
    "400": "it rejected a request without giving a reason: check for expired credentials or a wrong region",
    "InvalidToken": "the session token is wrong: check AWS_SESSION_TOKEN or the AWS profile",
}
_REDIRECTED = frozenset((301, 302, 303, 308))
_DENIED = frozenset(("AccessDenied", "403", ""))
"""The codes of a denial by a policy. A response without a body, as for HEAD, has only its status."""
_NO_REASON = frozenset(("access denied", "forbidden", "no reason given"))
_OTHER_POLICY = re.compile(r"because no (?!identity-based)[\w -]+ allows")
_REASON_CHARACTERS_MAX = 2000

TRANSPORT_ERRORS = (boto.BotoCoreError, boto.ClientError, aiohttp.ClientError, asyncio.TimeoutError, OSError)
"""The errors of a client's calls, and of reading a body's stream."""


def as_own_error(error: Exception, location: S3Location, key: str) -> RaylogError:
    """Translate an exception from an S3 request for the object ``key`` into the Raylog error that tells the caller how
    to react. The exception may come from botocore, aiohttp or the network."""
    url = location.url
    if isinstance(error, boto.ClientError):
        return _from_response(error, location, key)
    if isinstance(error, boto.ProfileNotFound | boto.ParamValidationError | boto.InvalidRegionError):
        return InvalidError(f"The store {url} cannot be used: {error_text(error)}.")
    if isinstance(error, boto.SSLError) and "CERTIFICATE_VERIFY_FAILED" in str(error):
        return RefusedError(
            f"The store {url} has a certificate that is not trusted here: set AWS_CA_BUNDLE to its CA certificate "
            "file, and use a host name that the certificate lists."
        )
    return RetryError(f"The store {url}{_in_region(location)} cannot be reached: {error_text(error)}.")


def _from_response(error: boto.ClientError, location: S3Location, key: str) -> RaylogError:
    details = error.response.get("Error", {})
    code = str(details.get("Code", ""))
    message = reason_given(error)
    status = int(error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0))
    if code in _TAKEN or status == 412:
        return AlreadyExistsError(f"The object {key} already exists.")
    if code in _RETRY or (status >= 500 and code not in _WRONG) or status in (409, 429):
        return RetryError(f"The store {location.url} returned {code or status} for {key}.")
    if code in _MISSING:
        return NotFoundError(f"There is no object {key}.")
    if status == 307:
        return RetryError(
            f"The store {location.url} redirects requests temporarily, as S3 does for a new bucket: set the bucket's "
            "region with ?region=, or its own address with ?endpoint=."
        )
    if code in _REFUSED:
        return RefusedError(f"The store {location.url} cannot be used: {_REFUSED[code]}.")
    if code == "AccessDenied" or code.startswith("KMS.") or (status == 403 and code not in _WRONG):
        return RefusedError(f"The store {location.url} cannot be used: {_denial(code, message, location)}.")
    known = "PermanentRedirect" if status in _REDIRECTED and code not in _WRONG else code
    if known in _WRONG:
        remedy = _WRONG[known].format(bucket=location.bucket, region=location.region, in_region=_in_region(location))
    else:
        remedy = f"it returned {code or status} ({message}) for {key}"
    return InvalidError(f"The store {location.url} cannot be used: {remedy}.")


def _denial(code: str, message: str, location: S3Location) -> str:
    """Describe a denied request with S3's own reason, and advise only what can help against that reason. See
    https://docs.aws.amazon.com/AmazonS3/latest/userguide/troubleshoot-403-errors.html."""
    reason = "" if message.lower() in _NO_REASON else f" ({message})"
    denied = f"access to bucket {location.bucket} is denied{reason}"
    if "explicit deny" in message:
        return f"{denied}: exempt Raylog's requests in that policy, because an explicit deny overrides every grant"
    if _OTHER_POLICY.search(message):
        return f"{denied}: allow the action in that policy"
    if code.startswith("KMS.") or "kms:" in message:
        needed = "kms:GenerateDataKey and kms:Decrypt"
        return f"its encryption key cannot be used{reason}: the credentials need {needed} for it"
    if code in _DENIED:
        return f"{denied}: the credentials need {_permissions(location)}"
    return f"it returned {code}{reason}"


def _permissions(location: S3Location) -> str:
    """Describe the IAM permissions that Raylog needs, for an access-denied message. The text names the resources too,
    because a role often has the right actions for the wrong prefix."""
    if location.is_directory_bucket:
        return f"s3express:CreateSession there{_in_region(location)}"
    objects = f"{location.prefix}/*" if location.prefix else "*"
    return (
        f"s3:GetObject, s3:PutObject, s3:DeleteObject and s3:AbortMultipartUpload on {location.bucket}/{objects}, "
        f"and s3:ListBucket for the prefix {objects}"
    )


def _in_region(location: S3Location) -> str:
    """Return " in REGION" for an error message about an S3 Express directory bucket, or an empty string for other
    buckets. A directory bucket does not redirect requests, so a wrong region may be the cause of the error."""
    return f" in {location.region}" if location.is_directory_bucket and location.region else ""


def reason_given(error: boto.ClientError) -> str:
    """Return the message of an AWS error response on one line. The response's other fields can hold a session token,
    and so can the canonical request that STS appends to its message about a wrong signature."""
    message = str(error.response.get("Error", {}).get("Message") or "no reason given")
    return " ".join(message.partition("The Canonical String")[0].split()).rstrip(".")[:_REASON_CHARACTERS_MAX]


def error_text(error: Exception) -> str:
    return " ".join(str(error).split()).rstrip(".") or type(error).__name__
