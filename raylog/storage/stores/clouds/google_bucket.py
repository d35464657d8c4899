"""A Google Cloud Storage bucket: ``gs://bucket/prefix``.

Authentication uses Application Default Credentials, as Google's own tools do. An endpoint without TLS is assumed to be
an emulator and gets no credentials, because they could be intercepted.
"""

from dataclasses import dataclass
from datetime import UTC
from typing import TYPE_CHECKING, Any, ClassVar
from urllib.parse import urlencode

import google.auth
from google.auth.exceptions import DefaultCredentialsError, GoogleAuthError, TransportError
from google.auth.transport.requests import Request

from raylog.model.errors import RefusedError, RetryError
from raylog.storage.stores.clouds.cloud_bucket import (
    CloudBucket,
    CredentialProvider,
    Remedies,
    Secrets,
    StaticCredentials,
)
from raylog.storage.stores.renewal import Credential, is_transient_status, one_line

if TYPE_CHECKING:
    from obstore.store import GCSStore


_SCOPE = "https://www.googleapis.com/auth/devstorage.read_write"
_HELP = " To set up Application Default Credentials"


class _ObservedTransport(Request):  # type: ignore[misc]
    """Sends google-auth's requests, and records whether the last one met an outage. For most kinds of credentials, the
    library raises the same exception for an outage as for a rejection."""

    def __init__(self) -> None:
        super().__init__()
        self.is_unavailable = False

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        self.is_unavailable = True
        response = super().__call__(*args, **kwargs)
        self.is_unavailable = is_transient_status(response.status)
        return response


class GoogleCredentials(CredentialProvider):
    """Obtains tokens from Application Default Credentials: a key file, user credentials, workload identity on GKE or
    elsewhere, or the machine's service account."""

    def __init__(self, url: str) -> None:
        super().__init__()
        self._url = url
        self._found: Any = None

    def fetch_credential(self) -> Credential[Secrets]:
        transport = _ObservedTransport()
        try:
            if self._found is None:
                self._found, _ = google.auth.default(scopes=[_SCOPE])
            self._found.refresh(transport)
        except DefaultCredentialsError as error:
            raise RefusedError(
                f"There are no Google credentials for {self._url}: run 'gcloud auth application-default login', or "
                "set GOOGLE_APPLICATION_CREDENTIALS to a key file "
                f"({one_line(error).partition(_HELP)[0].rstrip('.')})."
            ) from error
        except GoogleAuthError as error:
            if isinstance(error, TransportError) or error.retryable or transport.is_unavailable:
                raise RetryError(f"Google's authentication service is unavailable: {one_line(error)}.") from error
            self._found = None  # so that a file that is replaced is read again
            raise RefusedError(
                f"The Google credentials for {self._url} cannot be refreshed: {one_line(error)}; renew them (for a "
                "user account, run 'gcloud auth application-default login')."
            ) from error
        expiry = self._found.expiry
        return Credential(
            secret={"token": self._found.token}, expires_at_s=expiry and expiry.replace(tzinfo=UTC).timestamp()
        )


_ENDPOINT = "https://storage.googleapis.com"


@dataclass(frozen=True, slots=True, kw_only=True)
class GoogleBucket(CloudBucket):
    scheme: ClassVar[str] = "gs"
    is_sorted: ClassVar[bool] = True
    deletes_many: ClassVar[bool] = False

    @property
    def address(self) -> str:
        return self.endpoint or _ENDPOINT

    @property
    def url_with_options(self) -> str:
        return f"{self.url}?{urlencode({'endpoint': self.endpoint}, safe=':/')}" if self.endpoint else self.url

    @property
    def remedies(self) -> Remedies:
        return Remedies(
            missing=f"there is no bucket {self.name}: create it first, or correct the URL",
            denied=f"access to {self.name}/{self.root}* is denied: the credentials need the role Storage Object User "
            "there",
            unknown="authentication failed: renew the credentials (for a user account, run 'gcloud auth "
            "application-default login')",
        )

    def login(self) -> CredentialProvider:
        return GoogleCredentials(self.url) if self.has_tls else StaticCredentials(token="none")

    def connect(self, login: CredentialProvider) -> GCSStore:
        from obstore.store import GCSStore

        return GCSStore(
            self.name,
            config={"base_url": self.address, "skip_signature": not self.has_tls},
            credential_provider=login,
            **self.client_settings,
        )
