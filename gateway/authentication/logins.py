"""Chooses the SASL mechanisms that a connection may use, and creates its authenticator.

PLAIN and OAUTHBEARER send credentials in clear text, so they require TLS unless the operator allows them without it.
"""

from collections.abc import Callable, Collection, Mapping
from functools import partial

from raylog.gateway.authentication.mechanisms import (
    PLAIN,
    Credentials,
    Exchange,
    SaslAuthenticator,
    Session,
    plain_exchange,
    scram_exchange,
)
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger
from raylog.model.security import SCRAM_MECHANISMS, ListenerSecurity


class SaslMechanisms:
    """Creates the SASL authenticators for all connections of a gateway.

    Keep ``run`` running as a background task, to refresh the keys that verify OAUTHBEARER tokens.
    """

    def __init__(self, security: ListenerSecurity, credentials: Credentials, clock: Clock, log: RoleLogger) -> None:
        self._security = security
        self._safe_without_tls: dict[str, Callable[[], Exchange]] = {
            mechanism: partial(scram_exchange, mechanism, credentials) for mechanism in SCRAM_MECHANISMS.values()
        }
        """The mechanisms that do not expose credentials to an eavesdropper."""
        self._all: Mapping[str, Callable[[], Exchange]] = {
            **self._safe_without_tls,
            PLAIN: partial(plain_exchange, credentials),
        }
        self._validator = None
        if security.tokens is not None:
            # Imported lazily, because importing the cryptography package takes a quarter of a second.
            from raylog.gateway.authentication.tokens import OAUTHBEARER, ProviderKeys, TokenValidator, bearer_exchange

            self._validator = TokenValidator(security.tokens, ProviderKeys(security.tokens, clock, log), clock)
            self._all = {**self._all, OAUTHBEARER: partial(bearer_exchange, self._validator)}

    async def run(self) -> None:
        """Refresh the identity provider's keys until cancelled. Return immediately if no provider is configured."""
        if self._validator is not None:
            await self._validator.keys.run()

    def new(
        self, *, is_encrypted: bool, enabled: Collection[str] = (), renewed: Session | None = None
    ) -> SaslAuthenticator:
        """Create a SASL authenticator for a connection.

        ``enabled`` restricts the mechanisms, unless it is empty. If the client is re-authenticating, ``renewed`` is its
        current session.
        """
        takes_all = is_encrypted or self._security.plain_without_tls
        offered = self._all if takes_all else self._safe_without_tls
        return SaslAuthenticator(
            {name: exchange for name, exchange in offered.items() if not enabled or name in enabled},
            session_ms_max=self._security.session_ms_max,
            renewed=renewed,
        )
