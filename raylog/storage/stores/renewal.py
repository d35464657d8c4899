"""Renews a bucket's temporary credentials in the background, for all three clouds.

Requests use the cached credential for as long as it is valid. So a slow or unavailable token service affects them only
once that credential has expired.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from raylog.model.errors import RaylogError, RetryError
from raylog.model.runtime.clock import Clock, SystemClock
from raylog.model.runtime.logs import fields, role_logger
from raylog.model.runtime.tasks import wait_for_cancelled

_LOG = role_logger("store")
_RENEWAL_LEAD_S = 300
"""How long before its expiry a token is renewed, unless its issuer recommends an earlier time."""
_RENEWAL_PAUSE_S = 30
"""The minimum time between renewals while the token is valid."""
EXPIRY_MARGIN_S = 10
"""A token is not used this close to its expiry, because it could expire before the request arrives."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Credential[Secret]:
    secret: Secret = field(repr=False)
    expires_at_s: float | None = None
    """The expiry in Unix seconds, or None if the credential never expires."""
    refresh_at_s: float | None = None
    """When the issuer recommends renewing it."""

    def is_valid(self, now_s: float) -> bool:
        return self.expires_at_s is None or now_s < self.expires_at_s - EXPIRY_MARGIN_S


class Renewer[Secret]:
    """Caches the credential that ``fetch`` returns, and runs one ``fetch`` at a time to renew it."""

    def __init__(self, fetch: Callable[[], Awaitable[Credential[Secret]]], clock: Clock | None = None) -> None:
        self._fetch = fetch
        self._clock = clock or SystemClock()
        self._credential: Credential[Secret] | None = None
        self._renewal: asyncio.Task[Credential[Secret] | RaylogError] | None = None
        self.renew_at_s = 0.0
        self.failure: RaylogError | None = None
        """Why the last renewal failed."""

    def now_s(self) -> float:
        return self._clock.wall_ms() / 1000

    def cached(self) -> Credential[Secret] | None:
        """Return the credential if it is valid, and start its renewal if that is due."""
        credential = self._credential
        if credential is None or credential.expires_at_s is None:
            return credential
        now_s = self.now_s()
        if not credential.is_valid(now_s):
            return None
        if now_s >= self.renew_at_s:
            self.start()
        return credential

    async def renewed(self) -> Credential[Secret]:
        """Wait for a new credential, or raise the renewal's error. Cancelling the call does not cancel the renewal."""
        renewed = await asyncio.shield(self.start())
        if isinstance(renewed, RaylogError):
            raise renewed
        return renewed

    def start(self) -> asyncio.Task[Credential[Secret] | RaylogError]:
        """Start a renewal, unless one is in flight."""
        if self._renewal is None or self._renewal.done():
            self._renewal = asyncio.create_task(self._renew())
        return self._renewal

    async def close(self) -> None:
        if self._renewal is not None and self._renewal.cancel():
            await wait_for_cancelled([self._renewal])

    async def _renew(self) -> Credential[Secret] | RaylogError:
        """Fetch, cache and return a new credential. Return any error instead of raising it, because a background
        renewal has no caller."""
        try:
            credential = await self._fetch()
        except Exception as error:  # noqa: BLE001  (raised to the requests that wait, and otherwise logged)
            failure = (
                error if isinstance(error, RaylogError) else RetryError(f"Authentication failed: {one_line(error)}.")
            )
            self.failure, self.renew_at_s = failure, self.now_s() + _RENEWAL_PAUSE_S
            if self._credential is not None and self._credential.is_valid(self.now_s()):
                _LOG.warning("cannot renew the bucket's token, which is still valid", extra=fields(error=failure))
            return failure
        self._credential, self.failure = credential, None
        if credential.expires_at_s is not None:
            due_s = min(credential.refresh_at_s or credential.expires_at_s, credential.expires_at_s - _RENEWAL_LEAD_S)
            self.renew_at_s = max(due_s, self.now_s() + _RENEWAL_PAUSE_S)
        return credential


def is_transient_status(status: int) -> bool:
    """Return whether a token service's HTTP status means an outage or throttling, rather than a rejection."""
    return status >= 500 or status in (408, 429)


def one_line(error: BaseException) -> str:
    """Return the error's message on one line, without its final full stop."""
    said = error.args[0] if error.args else ""
    return " ".join(str(said).split()).rstrip(".") or type(error).__name__
