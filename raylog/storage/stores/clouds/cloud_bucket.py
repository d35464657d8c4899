"""Abstracts the differences between Google Cloud Storage and Azure for ``CloudStore``, which accesses both through
obstore.

obstore gets its credentials from a ``CredentialProvider``. The clouds' own libraries find and renew them, so Raylog
authenticates wherever the clouds' own tools do. These libraries block, so they run in a thread.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, ClassVar, final

from raylog.model.errors import RaylogError
from raylog.model.runtime.clock import Clock
from raylog.storage.stores.renewal import EXPIRY_MARGIN_S, Credential, Renewer

if TYPE_CHECKING:
    from obstore.store import AzureStore, GCSStore

Secrets = Mapping[str, str]
"""A ``token``, an ``access_key`` or a ``sas_token``, under obstore's name for it."""


class CredentialProvider(ABC):
    """Supplies credentials to obstore, the client library for Google Cloud Storage and Azure.

    All requests wait while obstore asks for a credential, and they fail if that fails. So the provider returns its
    cached credential for as long as that is valid, and renews it in the background.
    """

    refresh_threshold = timedelta(0)
    """Read by obstore, which then caches a result until exactly its ``expires_at``."""

    def __init__(self, clock: Clock | None = None) -> None:
        self._renewer: Renewer[Secrets] = Renewer(lambda: asyncio.to_thread(self.fetch_credential), clock)

    @property
    def failure(self) -> RaylogError | None:
        """Why the last renewal failed. obstore replaces the exception with one of its own."""
        return self._renewer.failure

    @final
    async def __call__(self) -> dict[str, Any]:
        """Return the credential for the next requests. Cancelling the call does not cancel a renewal."""
        credential = self._renewer.cached() or await self._renewer.renewed()
        return {**credential.secret, "expires_at": self._next_call(credential)}

    @abstractmethod
    def fetch_credential(self) -> Credential[Secrets]:
        """Obtain a fresh credential. Runs in a thread, one call at a time. Raises RefusedError, RetryError or
        InvalidError."""

    def _next_call(self, credential: Credential[Secrets]) -> datetime | None:
        """Return when the storage client (obstore) should ask for the credential again, or None if it never expires.
        That is when its renewal is due, or in one second if the renewal is already in flight."""
        if credential.expires_at_s is None:
            return None
        due_s = max(self._renewer.renew_at_s, self._renewer.now_s() + 1)
        return datetime.fromtimestamp(min(due_s, credential.expires_at_s - EXPIRY_MARGIN_S), UTC)


class StaticCredentials(CredentialProvider):
    """A configured credential, which never expires."""

    def __init__(self, **secret: str) -> None:
        super().__init__()
        self._fixed: Credential[Secrets] = Credential(secret=secret)

    def fetch_credential(self) -> Credential[Secrets]:
        return self._fixed


_CONNECT_TIME_MAX = timedelta(seconds=5)
_REQUEST_TIME_MAX = timedelta(hours=1)
"""obstore's default of 30 s would abort large transfers. RetryingStore sets each attempt's timeout from its size
instead."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Remedies:
    """Cloud-specific advice with which error messages end."""

    missing: str
    """For a bucket that does not exist."""
    denied: str
    """For valid credentials that lack a permission."""
    unknown: str
    """For credentials that fail authentication."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CloudBucket(ABC):
    name: str
    prefix: str = ""
    """The key prefix, without leading or trailing slashes. Empty for the bucket's root."""
    endpoint: str | None = None
    """A custom endpoint, or None for the cloud's default."""

    scheme: ClassVar[str]
    is_sorted: ClassVar[bool]
    """Whether a listing that spans several folders is always in the order of the keys' bytes."""
    deletes_many: ClassVar[bool]
    """Whether one request can delete many objects."""

    @property
    def url(self) -> str:
        return f"{self.scheme}://{self.name}/{self.prefix}".rstrip("/")

    @property
    def root(self) -> str:
        """The prefix of all of Raylog's object names."""
        return f"{self.prefix}/" if self.prefix else ""

    @property
    @abstractmethod
    def url_with_options(self) -> str:
        """The URL with the options that other processes need to reach the bucket."""

    @property
    @abstractmethod
    def remedies(self) -> Remedies: ...

    @abstractmethod
    def login(self) -> CredentialProvider:
        """Return the credential provider. Raises InvalidError if the bucket's settings leave no usable way to
        authenticate."""

    @abstractmethod
    def connect(self, login: CredentialProvider) -> GCSStore | AzureStore:
        """Create the client without sending a request. Raises ValueError or obstore's errors for invalid settings."""

    @property
    def can_list_after(self) -> bool:
        """Whether a listing can start at a key."""
        return True

    @property
    def has_tls(self) -> bool:
        return not (self.endpoint or "").startswith("http:")

    @property
    def client_settings(self) -> dict[str, Any]:
        """The settings for obstore. Its retries are disabled, because retrying a conditional PUT safely is
        RetryingStore's job."""
        return {
            "client_options": {
                "allow_http": not self.has_tls,
                "connect_timeout": _CONNECT_TIME_MAX,
                "timeout": _REQUEST_TIME_MAX,
                "user_agent": "raylog",
            },
            "retry_config": {"max_retries": 0, "retry_timeout": _REQUEST_TIME_MAX},
        }


def google_emulator(environ: Mapping[str, str]) -> str | None:
    """Return the emulator's endpoint from the environment variable that Google's libraries use."""
    host = environ.get("STORAGE_EMULATOR_HOST")
    return host if not host or "://" in host else f"http://{host}"
