"""Interprets the client properties that secure a connection, as librdkafka's CONFIGURATION.md defines them."""

from collections.abc import Mapping
from typing import Final

from raylog.model.errors import InvalidError
from raylog.model.security import SCRAM_MECHANISMS

BOOTSTRAP_SERVERS: Final = "bootstrap.servers"
MECHANISM: Final = "sasl.mechanisms"
TOKEN_METHOD: Final = "sasl.oauthbearer.method"
TOKEN_URL: Final = "sasl.oauthbearer.token.endpoint.url"
CLIENT_ID: Final = "sasl.oauthbearer.client.id"
CLIENT_SECRET: Final = "sasl.oauthbearer.client.secret"
SCOPE: Final = "sasl.oauthbearer.scope"
EXTENSIONS: Final = "sasl.oauthbearer.extensions"
UNSECURED_TOKENS: Final = "enable.sasl.oauthbearer.unsecure.jwt"
ALIASES: Final = {
    "metadata.broker.list": BOOTSTRAP_SERVERS,
    "sasl.mechanism": MECHANISM,
    "sasl.oauthbearer.client.credentials.client.id": CLIENT_ID,
    "sasl.oauthbearer.client.credentials.client.secret": CLIENT_SECRET,
}

PROTOCOLS: Final = ("plaintext", "ssl", "sasl_plaintext", "sasl_ssl")
PLAIN: Final = "PLAIN"
OAUTHBEARER: Final = "OAUTHBEARER"
MECHANISMS: Final = (PLAIN, *SCRAM_MECHANISMS.values(), OAUTHBEARER)

LIBRDKAFKA_TLS: Final = ("ssl.curves.list", "ssl.sigalgs.list", "ssl.providers", "ssl.engine.location")
"""The TLS properties that Python's ``ssl`` module cannot apply."""
_VERBATIM: Final = ("sasl.username", "sasl.password", "ssl.key.password", "ssl.keystore.password", CLIENT_SECRET)
"""The properties that keep leading white space, which may be part of a credential."""
_BOOLEANS: Final = {"true": True, "t": True, "1": True, "false": False, "f": False, "0": False}


class NeedsLibrdkafkaError(InvalidError):
    """The properties ask for a kind of authentication that only librdkafka implements."""

    @classmethod
    def of(cls, feature: str) -> NeedsLibrdkafkaError:
        return cls(
            f"This operation cannot authenticate with {feature}: use a password, a client certificate, an OAuth client "
            "secret or a token file."
        )


class ClientProperties:
    """A client's properties by their canonical names. Of a name and its alias, the later one applies."""

    def __init__(self, given: Mapping[str, object]) -> None:
        self._values = {ALIASES.get(name, name): str(value) for name, value in given.items() if value is not None}

    def text(self, name: str, default: str = "") -> str:
        value = self._values.get(name, default)
        return value if name in _VERBATIM else value.lstrip()

    def choice(self, name: str, default: str) -> str:
        """Return the value of an enumerated property, in lower case."""
        return self.text(name, default).lower()

    def flag(self, name: str, *, default: bool) -> bool:
        return _BOOLEANS.get(self.text(name).lower(), default)

    @property
    def protocol(self) -> str:
        return self.choice("security.protocol", "plaintext")

    @property
    def uses_tls(self) -> bool:
        return self.protocol.endswith("ssl")

    @property
    def uses_sasl(self) -> bool:
        return self.protocol.startswith("sasl")

    @property
    def mechanism(self) -> str:
        """The SASL mechanism, whether or not the protocol uses SASL."""
        return self.text(MECHANISM).upper() or "GSSAPI"

    @property
    def needs_token(self) -> bool:
        return self.uses_sasl and self.mechanism == OAUTHBEARER

    @property
    def uses_oidc(self) -> bool:
        return self.choice(TOKEN_METHOD, "default") == "oidc"

    @property
    def has_certificate(self) -> bool:
        return any(map(self.text, ("ssl.certificate.location", "ssl.certificate.pem", "ssl.keystore.location")))

    @property
    def librdkafka_token_source(self) -> str:
        """The property that selects a source of OAuth tokens that only librdkafka has, or an empty string."""
        if not self.uses_oidc:
            return UNSECURED_TOKENS if self.flag(UNSECURED_TOKENS, default=False) else ""
        defaults = {
            "sasl.oauthbearer.grant.type": "client_credentials",
            "sasl.oauthbearer.metadata.authentication.type": "none",
        }
        return next((name for name, default in defaults.items() if self.choice(name, default) != default), "")

    @property
    def librdkafka_tls(self) -> list[str]:
        """The names of the TLS properties in use that only librdkafka applies."""
        return [name for name in LIBRDKAFKA_TLS if self.uses_tls and self.text(name)]

    @property
    def needs_librdkafka(self) -> bool:
        """Whether only librdkafka can do all that the properties ask for, as with Kerberos."""
        if self.librdkafka_tls or self.text("plugin.library.paths"):
            return True
        if self.needs_token:
            return bool(self.librdkafka_token_source)
        return self.uses_sasl and self.mechanism not in MECHANISMS
