"""Client authentication: listener requirements, token rules (SASL/OAUTHBEARER), user credentials (SCRAM, RFC 5802), and
the mapping from certificates to user names."""

import base64
import hashlib
import hmac
import re
import secrets
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final, NamedTuple

from raylog.model.errors import InvalidError
from raylog.model.text.hosts import is_loopback
from raylog.model.text.patterns import compiled
from raylog.model.text.urls import split_url

KEYS_URL: Final = "sasl.oauthbearer.jwks.endpoint.url"
AUDIENCE: Final = "sasl.oauthbearer.expected.audience"
ISSUER: Final = "sasl.oauthbearer.expected.issuer"
UNVERIFIED_AUDIENCE: Final = "sasl.oauthbearer.allow.unverified.audience"
UNVERIFIED_ISSUER: Final = "sasl.oauthbearer.allow.unverified.issuer"
ANONYMOUS: Final = "ANONYMOUS"
"""Kafka's user name for an unauthenticated client."""

SCRAM_MECHANISMS: Final = {1: "SCRAM-SHA-256", 2: "SCRAM-SHA-512"}
"""Mechanism names, keyed by Kafka's mechanism id (KIP-554)."""
ITERATIONS: Final = 8192
"""The iteration count of credentials that Raylog creates. Clients may choose a different count."""
_SALT_BYTES: Final = 24
SCRAM_DIGESTS: Final = {"SCRAM-SHA-256": "sha256", "SCRAM-SHA-512": "sha512"}


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenRules:
    """Rules for validating OAuth tokens, with Kafka's defaults. See the ``sasl.oauthbearer.*`` settings for details."""

    keys_url: str
    """The location of the identity provider's public keys (JWKS): an HTTP(S) URL or ``file:///path``."""
    keys_refresh_ms: int = 3_600_000
    """How often the keys are reloaded."""
    retry_ms: int = 100
    """The backoff after the first failure to load the keys. It doubles with each further failure."""
    retry_ms_max: int = 10_000
    issuer: str = ""
    """The required issuer. If empty, any token signed with the provider's keys passes this check."""
    audiences: tuple[str, ...] = ()
    """A token must name one of these audiences. If empty, any audience is accepted."""
    clock_skew_s: int = 30
    user_claim: str = "sub"
    """The claim that contains the user name."""


def keys_url_error(value: object) -> str | None:
    """Validate a JWKS URL, and return an error message or None."""
    url = str(value)
    parts = split_url(url)
    if parts is None or "@" in parts.netloc:
        return "Value must be a valid URL, and must not contain a user name or password"
    host = parts.hostname or ""
    if not url or (parts.scheme == "https" and host) or (parts.scheme == "http" and is_loopback(host)):
        return None
    if parts.scheme == "file" and not host and parts.path.startswith("/"):
        return None
    return (
        "Value must begin with https://, or be a file on each node such as file:///etc/raylog/keys.json. http:// is "
        "only for a provider on the same machine"
    )


def unverified_claims(configs: Mapping[str, str]) -> list[str]:
    """Return an error message for each OAuth token claim (audience, issuer) that has no expected value configured. A
    claim is exempt if its ``sasl.oauthbearer.allow.unverified.*`` setting is true. The list is empty if no JWKS URL is
    configured.

    Each message includes its remedy. Apache Kafka refuses to start with such settings.
    """
    configs = {name: text.strip() for name, text in configs.items()}
    if not configs.get(KEYS_URL):
        return []
    return [
        f"{expected} is not set, so the {claim} of tokens cannot be verified: set it to {value}, or set {allowed} to "
        f"true to accept tokens regardless of their {claim}."
        for claim, expected, allowed, value in (
            ("audience", AUDIENCE, UNVERIFIED_AUDIENCE, "the audiences that identify this cluster"),
            ("issuer", ISSUER, UNVERIFIED_ISSUER, "the issuer that the provider names in its tokens"),
        )
        if not configs.get(expected) and configs.get(allowed, "").lower() != "true"
    ]


@dataclass(frozen=True, slots=True, kw_only=True)
class ListenerSecurity:
    """A listener's encryption and authentication requirements."""

    certificate: str = ""
    """A PEM file with the gateways' certificate chain. Empty: connections are not encrypted."""
    key: str = ""
    """A PEM file with the certificate's private key. Empty if the key is in the certificate file."""
    client_ca: str = ""
    """A PEM file of certificate authorities, one of which must have signed each client's certificate. If empty, clients
    need no certificate."""
    sasl: bool = False
    """Whether clients must authenticate with SASL."""
    plain_without_tls: bool = False
    """Whether clients may send passwords (PLAIN) and tokens (OAUTHBEARER) without TLS, which exposes them to the
    network."""
    tokens: TokenRules | None = None
    """The rules for token authentication, or None if it is disabled."""
    session_ms_max: int = 0
    """Clients must re-authenticate after this time (KIP-368). With 0 or less, a session lasts as long as its
    connection."""
    mechanisms: tuple[str, ...] = ()
    """The SASL mechanisms to offer. If empty, all that the other settings allow."""
    is_client_certificate_optional: bool = False
    """Whether clients may connect without a certificate although ``client_ca`` is set."""

    @property
    def knows_clients(self) -> bool:
        """Whether the listener authenticates clients, with SASL or TLS client certificates, so that ACLs apply."""
        return self.sasl or bool(self.client_ca)

    @property
    def requires_certificate(self) -> bool:
        """Whether a client without a certificate is rejected."""
        return bool(self.client_ca) and not self.is_client_certificate_optional

    @property
    def protocol(self) -> str:
        """The protocol as Kafka's clients name it in ``security.protocol``."""
        encrypted = "SSL" if self.certificate else "PLAINTEXT"
        return f"SASL_{encrypted}" if self.sasl else encrypted


OPEN: Final = ListenerSecurity()
"""A listener without encryption or authentication."""


class ScramCredential(NamedTuple):
    """The stored form of a password, sufficient to verify it but not to authenticate. Binary fields are
    base64-encoded."""

    iterations: int
    salt: str
    stored_key: str
    server_key: str


@dataclass(frozen=True, slots=True, kw_only=True)
class CredentialAlteration:
    """A request to set a user's SCRAM credential for one mechanism, or to delete it if ``credential`` is None."""

    user: str
    mechanism: str
    credential: ScramCredential | None


def salted_password(mechanism: str, password: str, salt: bytes, iterations: int) -> bytes:
    """Derive the SCRAM salted password, which deliberately takes a few milliseconds."""
    return hashlib.pbkdf2_hmac(SCRAM_DIGESTS[mechanism], password.encode(), salt, iterations)


def scram_credential(mechanism: str, salted: bytes, salt: bytes, iterations: int) -> ScramCredential:
    """Derive the stored credential from a salted password."""
    digest = SCRAM_DIGESTS[mechanism]
    client_key = hmac.digest(salted, b"Client Key", digest)
    return ScramCredential(
        iterations=iterations,
        salt=base64.b64encode(salt).decode(),
        stored_key=base64.b64encode(hashlib.new(digest, client_key).digest()).decode(),
        server_key=base64.b64encode(hmac.digest(salted, b"Server Key", digest)).decode(),
    )


def salted_passwords(password: str) -> dict[int, tuple[bytes, bytes]]:
    """Return a new salt and the salted password for each SCRAM mechanism id."""
    salts = {number: secrets.token_bytes(_SALT_BYTES) for number in SCRAM_MECHANISMS}
    return {
        number: (salt, salted_password(SCRAM_MECHANISMS[number], password, salt, ITERATIONS))
        for number, salt in salts.items()
    }


def user_credentials(user: str, password: str) -> list[CredentialAlteration]:
    """Return the alterations that set the user's password for every SCRAM mechanism."""
    return [
        CredentialAlteration(
            user=user,
            mechanism=SCRAM_MECHANISMS[number],
            credential=scram_credential(SCRAM_MECHANISMS[number], salted, salt, ITERATIONS),
        )
        for number, (salt, salted) in salted_passwords(password).items()
    ]


Rule = Callable[[str], str | None]
"""Maps a certificate's subject to a user name, or to None if the rule does not match."""

_RULE: Final = re.compile(
    r"\s*(?:(?P<default>DEFAULT)"
    r"|RULE:(?P<pattern>(?:\\.|[^\\/])*)/(?P<replacement>(?:\\.|[^\\/])*)/(?P<case>[LU]?))?"
    r"\s*(?:,|\Z)"
)
_REPLACEMENT: Final = re.compile(r"\\(?P<escaped>.)|\$\{(?P<name>\w+)\}|\$(?P<number>[0-9]+)|(?P<text>[^\\$]+)", re.S)
_CASES: Final[dict[str, Callable[[str], str]]] = {"L": str.lower, "U": str.upper, "": str}


class PrincipalMapping:
    """Maps certificate subjects to user names according to ``ssl.principal.mapping.rules`` (KIP-371).

    The first matching rule wins. A rule is either ``DEFAULT``, which keeps the subject, or
    ``RULE:pattern/replacement/``, optionally followed by ``L`` or ``U`` for lower or upper case. A pattern must match
    the whole subject. Patterns use RE2, so clients cannot make matching slow, and lookahead and backreferences are not
    supported.
    """

    def __init__(self, rules: str) -> None:
        """Parse the rules. Raises InvalidError if they are malformed."""
        self._rules: list[Rule] = []
        rules = rules.strip()
        position = 0
        while position < len(rules):
            found = _RULE.match(rules, position)
            if found is None:
                raise InvalidError(
                    f"'{rules[position:]}' does not begin with a rule: write DEFAULT or RULE:pattern/replacement/, "
                    "optionally followed by L or U for lower or upper case."
                )
            if found["default"]:
                self._rules.append(str)
            elif found["pattern"] is not None:
                self._rules.append(_rule(found["pattern"], found["replacement"], _CASES[found["case"]]))
            position = found.end()

    def user(self, certificate_name: str) -> str | None:
        """Return the user name for a certificate's subject, or None if no rule matches."""
        return next((user for rule in self._rules if (user := rule(certificate_name)) is not None), None)


@lru_cache(maxsize=8)
def principal_mapping(rules: str) -> PrincipalMapping:
    """Parse the value of ``ssl.principal.mapping.rules``, and cache the result. Raises InvalidError if it is
    invalid."""
    return PrincipalMapping(rules)


def _rule(pattern: str, replacement: str, in_case: Callable[[str], str]) -> Rule:
    if "&&" in pattern:
        raise InvalidError(f"The pattern '{pattern}' has a character class with &&, which RE2 does not support.")
    fits = compiled(pattern)
    parts = _parts(replacement, fits)

    def replaced(match: Any) -> str:
        return "".join(part if isinstance(part, str) else match[part] or "" for part in parts)

    def user(name: str) -> str | None:
        # As in Kafka, once a pattern has matched the whole name, it is replaced wherever it is found.
        return in_case(fits.sub(replaced, name)) if fits.fullmatch(name) else None

    return user


def _parts(replacement: str, fits: Any) -> list[str | int]:
    """Split a regex replacement string in Java's syntax (``$1``, ``${name}``) into literal text and capture group
    numbers. ``fits`` is the compiled pattern. Raises InvalidError for an invalid group reference."""
    parts: list[str | int] = []
    position = 0
    while position < len(replacement):
        found = _REPLACEMENT.match(replacement, position)
        if found is None or (found["name"] and found["name"] not in fits.groupindex):
            raise InvalidError(
                f"The replacement '{replacement}' has an invalid group reference: write a literal $ as \\$."
            )
        if found["name"]:
            parts.append(fits.groupindex[found["name"]])
        elif found["number"]:
            parts += _group(found["number"], fits.groups)
        else:
            parts.append(found["escaped"] or found["text"])
        position = found.end()
    return parts


def _group(digits: str, count: int) -> list[str | int]:
    """Interpret the digits after ``$`` in a regex replacement, for a pattern with ``count`` capture groups.

    Returns the longest prefix that is a valid group number, and the remaining digits as literal text. If no prefix is
    valid, the whole reference is literal text. In that case, a pattern without any groups raises InvalidError instead.
    """
    for end in range(len(digits), 0, -1):
        if int(digits[:end]) <= count:
            return [int(digits[:end]), digits[end:]]
    if not count:
        raise InvalidError(f"There is no group ${digits} in a pattern without parentheses.")
    return [f"${digits}"]
