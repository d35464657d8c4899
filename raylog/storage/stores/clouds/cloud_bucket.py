"""What differs between Google's buckets and Azure's for ``CloudStore``, which reaches both through obstore.

obstore asks a ``Login`` for credentials before a request, and keeps them until shortly before they end. The clouds' own libraries
find and renew them, so that Raylog logs in wherever the clouds' own tools do. These libraries block, so they work in a thread.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, ClassVar, final

from raylog.model.errors import RaylogError, RetryError

if TYPE_CHECKING:
    from obstore.store import AzureStore, GCSStore

Credential = Mapping[str, str | datetime | None]
"""What obstore takes: a ``token``, an ``access_key`` or a ``sas_token``, and when it ``expires_at`` (None: never)."""


class Login(ABC):
    def __init__(self) -> None:
        self._asking: asyncio.Future[Credential] | None = None
        self.failure: RaylogError | None = None
        """Why there were no credentials the last time. obstore makes an error of its own of it."""

    @final
    async def __call__(self) -> dict[str, Any]:
        """The credential for the next requests. Others that wait for it still get it if this call is cancelled."""
        if self._asking is None or self._asking.done():
            self._asking = asyncio.ensure_future(asyncio.to_thread(self.ask))
            self._asking.add_done_callback(self._note)
        return dict(await asyncio.shield(self._asking))

    @abstractmethod
    def ask(self) -> Credential:
        """Called in a thread, one call at a time. Raises RefusedError, RetryError or InvalidError."""

    def _note(self, asked: asyncio.Future[Credential]) -> None:
        error = None if asked.cancelled() else asked.exception()
        if error is not None and not isinstance(error, RaylogError):
            error = RetryError(f"The login has failed: {one_line(error)}.")
        self.failure = error


class FixedLogin(Login):
    """A credential that was given and never ends."""

    def __init__(self, **credential: str) -> None:
        super().__init__()
        self._credential: Credential = {**credential, "expires_at": None}

    def ask(self) -> Credential:
        return self._credential


def one_line(error: BaseException) -> str:
    """What the error says, without its last full stop."""
    said = error.args[0] if error.args else ""
    return " ".join(str(said).split()).rstrip(".") or type(error).__name__


_CONNECT_TIME_MAX = timedelta(seconds=5)
_REQUEST_TIME_MAX = timedelta(hours=1)
"""obstore's own 30 s would end large transfers. RetryingStore limits each attempt by its bytes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Remedies:
    """What to mend, as the end of a sentence."""

    missing: str
    """There is no such bucket."""
    denied: str
    """The login is known, but may not do this."""
    unknown: str
    """The login is not known."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CloudBucket(ABC):
    name: str
    prefix: str = ""
    """The prefix has no slash at either end. Empty: the bucket's root."""
    endpoint: str | None = None
    """None: the cloud's own."""

    scheme: ClassVar[str]
    has_tail_reads: ClassVar[bool]
    """Whether a request can name the last bytes of an object without knowing its size."""
    is_sorted: ClassVar[bool]
    """Whether listings are in the order of the keys' bytes, and can begin behind a key."""
    deletes_many: ClassVar[bool]
    """Whether one request can delete many objects."""

    @property
    def url(self) -> str:
        return f"{self.scheme}://{self.name}/{self.prefix}".rstrip("/")

    @property
    def root(self) -> str:
        """The beginning of the names of Raylog's objects."""
        return f"{self.prefix}/" if self.prefix else ""

    @property
    @abstractmethod
    def url_with_options(self) -> str:
        """What others need to find the bucket, too."""

    @property
    @abstractmethod
    def remedies(self) -> Remedies: ...

    @abstractmethod
    def login(self) -> Login:
        """Raises InvalidError if there can be none."""

    @abstractmethod
    def connect(self, login: Login) -> "GCSStore | AzureStore":
        """Make the client. Nothing is sent yet. Raises ValueError or obstore's errors for settings that cannot work."""

    @property
    def has_tls(self) -> bool:
        return not (self.endpoint or "").startswith("http:")

    @property
    def client_settings(self) -> dict[str, Any]:
        """obstore's own retries are off, because a repeated conditional PUT needs more care: RetryingStore decides."""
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
    """The endpoint of an emulator, where Google's own libraries look for it."""
    host = environ.get("STORAGE_EMULATOR_HOST")
    return host if not host or "://" in host else f"http://{host}"
