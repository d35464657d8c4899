"""Finds and renews the AWS credentials that sign requests to S3, and translates the errors of their sources: STS, SSO,
a credential process, or the endpoint of a container or instance.

botocore alone has three shortcomings. It renews credentials inside a request, and fails that request if the renewal
fails within ten minutes of their expiry. It raises STS's errors as if S3 had returned them. And it reads a profile's
file only once, so a process would keep using rotated keys, or stay without credentials after one failed search.
"""

import asyncio
import logging
import re
from contextlib import suppress
from typing import Any, Final

import aiohttp
from aiobotocore.credentials import AioCredentials, AioDeferredRefreshableCredentials, create_credential_resolver
from botocore import exceptions as boto

from raylog.model.errors import RaylogError, RefusedError, RetryError
from raylog.storage.stores.renewal import Credential, Renewer, is_transient_status
from raylog.storage.stores.s3.s3_location import error_text, reason_given
from raylog.storage.stores.s3.s3_session import VerifyingSession

_RENEWAL_LEAD_S: Final = 15 * 60 - 1
"""botocore asks for new credentials only in the last 15 minutes of the old ones."""


def _omit_traceback(record: logging.LogRecord) -> bool:
    """Shorten aiobotocore's warning about a failed renewal, whose exception can quote a session token."""
    record.exc_info = None
    return True


logging.getLogger("aiobotocore.credentials").addFilter(_omit_traceback)


class RenewedCredentials(AioCredentials):  # type: ignore[misc]
    """The credentials of an S3 client. They come from the usual AWS sources, and are renewed in the background."""

    def __init__(self, url: str, region: str) -> None:
        """``url`` names the bucket in error messages, and ``region`` selects the endpoint of STS."""
        super().__init__("", "")  # signers call only get_frozen_credentials
        self._url = url
        self._region = region
        self._source: Any = None
        """botocore's credentials object, or None if the next renewal must search for one."""
        self._searching = asyncio.Lock()
        self._renewer: Renewer[Any] = Renewer(self._fetch)

    async def get_frozen_credentials(self) -> Any:
        """Return the keys for one request. Raises RetryError or RefusedError if there are no valid ones."""
        return (self._renewer.cached() or await self._renewer.renewed()).secret

    async def search(self) -> None:
        """Search the usual AWS sources for credentials. A failure is left to the first request, which can retry."""
        with suppress(Exception):
            self._source = await self._find()

    async def reload(self) -> None:
        """Search again after the store has refused the credentials. They stay in use until others are obtained."""
        if self._searching.locked():
            return  # one reload serves all requests that were rejected concurrently
        async with self._searching:
            await self.search()
            if isinstance(self._source, AioDeferredRefreshableCredentials):
                self._renewer.start()  # the store's error must not wait for STS or SSO
            else:
                with suppress(RaylogError):
                    await self._renewer.renewed()

    async def close(self) -> None:
        await self._renewer.close()

    async def _find(self) -> Any:
        found = await create_credential_resolver(VerifyingSession(), region_name=self._region).load_credentials()
        if found is None:
            raise boto.NoCredentialsError
        return found

    async def _fetch(self) -> Credential[Any]:
        try:
            source = self._source = self._source or await self._find()
            keys = await source.get_frozen_credentials()
        except Exception as error:  # noqa: BLE001  (a source can raise anything, and all of it is translated)
            own = credentials_error(error, self._url)
            if isinstance(own, RefusedError):
                self._source = None  # so that a corrected profile is read again
            raise own from None  # the cause can quote a session token
        expiry = getattr(source, "_expiry_time", None)  # there is no public accessor
        if expiry is None:
            return Credential(secret=keys)
        expiry_s = expiry.timestamp()
        return Credential(secret=keys, expires_at_s=expiry_s, refresh_at_s=expiry_s - _RENEWAL_LEAD_S)


class SigningSession(VerifyingSession):
    """A session whose clients sign with ``credentials``, which must be set before the first client is created."""

    credentials: RenewedCredentials

    async def get_credentials(self) -> RenewedCredentials:
        return self.credentials


_TRANSIENT_CODES: Final = frozenset(("IDPCommunicationError", "Throttling", "ThrottlingException"))
_KEY_UNAVAILABLE: Final = "verification key"
"""Part of STS's InvalidIdentityToken message when the identity provider did not respond in time."""
_ENDPOINT_PROVIDERS: Final = frozenset(("container-role", "iam-role"))
_ENDPOINT_STATUS: Final = re.compile(r"non 200 response \(?(\d{3})")
_NETWORK_ERRORS: Final = (boto.ConnectionError, boto.HTTPClientError, aiohttp.ClientError, TimeoutError)


def credentials_error(error: Exception, url: str) -> RetryError | RefusedError:
    """Translate the failure to obtain credentials for the bucket at ``url``. The result is never a verdict on an object
    or on the bucket's permissions, because S3 has not been asked."""
    if isinstance(error, boto.NoCredentialsError | boto.PartialCredentialsError):
        return RefusedError(
            f"There are no AWS credentials for {url}: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE."
        )
    failed = f"The AWS credentials for {url} cannot be obtained"
    if isinstance(error, boto.ClientError):
        code, reason = error.response.get("Error", {}).get("Code"), reason_given(error)
        status = int(error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0))
        said = f"{failed}: {error.operation_name} returned {code or status} ({reason})"
        if is_transient_status(status) or code in _TRANSIENT_CODES or _KEY_UNAVAILABLE in reason:
            return RetryError(f"{said}.")
        if error.operation_name.startswith("AssumeRole"):
            return RefusedError(f"{said}; check the role's ARN and trust policy, and the identity that assumes it.")
        return RefusedError(f"{said}; check the AWS profile, and run 'aws sso login'.")
    said = f"{failed}: {error_text(error)}"
    if isinstance(error, boto.SSOError | boto.TokenRetrievalError):
        return RefusedError(f"{said}; run 'aws sso login'.")
    if "CERTIFICATE_VERIFY_FAILED" in said:
        return RefusedError(f"{said}; set AWS_CA_BUNDLE to the token service's CA certificate file.")
    if isinstance(error, _NETWORK_ERRORS):
        return RetryError(f"{said}.")
    if isinstance(error, boto.CredentialRetrievalError) and error.kwargs["provider"] in _ENDPOINT_PROVIDERS:
        found = _ENDPOINT_STATUS.search(said)
        if found is None or is_transient_status(int(found[1])):
            return RetryError(f"{said}.")
        return RefusedError(f"{said}; check the role of the pod or task.")
    return RefusedError(f"{said}; check the AWS profile and the AWS_* environment variables.")
