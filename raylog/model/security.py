"""How clients prove who they are: what a listener demands, which tokens are accepted (SASL/OAUTHBEARER), the credentials of users
(SCRAM, RFC 5802), and which user a certificate stands for.
"""

import base64
import hashlib
import hmac
import re
import secrets
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from raylog.model.errors import InvalidError
from raylog.model.hosts import is_loopback
from raylog.model.patterns import compiled

KEYS_URL: Final = "sasl.oauthbearer.jwks.endpoint.url"
AUDIENCE: Final = "sasl.oauthbearer.expected.audience"
ISSUER: Final = "sasl.oauthbearer.expected.issuer"
UNVERIFIED_AUDIENCE: Final = "sasl.oauthbearer.allow.unverified.audience"
UNVERIFIED_ISSUER: Final = "sasl.oauthbearer.allow.unverified.issuer"
ANONYMOUS: Final = "ANONYMOUS"
"""Kafka's name for a client that has not said who it is."""

SCRAM_MECHANISMS: Final = {1: "SCRAM-SHA-256", 2: "SCRAM-SHA-512"}
"""By Kafka's numbers (KIP-554)."""
ITERATIONS: Final = 8192
"""The iterations of the credentials that Raylog makes. Clients may choose others."""
_SALT_BYTES: Final = 24
SCRAM_DIGESTS: Final = {"SCRAM-SHA-256": "sha256", "SCRAM-SHA-512": "sha512"}


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenRules:
    """The defaults are Kafka's. The docs of the settings ``sasl.oauthbearer.*`` say more."""

    keys_url: str
    """Where the identity provider's public keys are (JWKS): an address, or ``file:///path``."""
    keys_refresh_ms: int = 3_600_000
    """How often they are read."""
    retry_ms: int = 100
    """The pause after the first failure to read them. It doubles with each further one."""
    retry_ms_max: int = 10_000
    issuer: str = ""
    """The issuer of all tokens. Empty: anyone who has the provider's keys."""
    audiences: tuple[str, ...] = ()
    """A token must be for one of them. Empty: tokens for others are accepted too."""
    clock_skew_s: int = 30
    user_claim: str = "sub"
    """The claim that has the user's name."""


def complaint_of_keys_url(value: object) -> str | None:
    """Return what is wrong with the address of a provider's keys, or None."""
    url = str(value)
    try:
        parts = urlsplit(url)
        host = parts.hostname or ""
    except ValueError:
        return "Value must be an address"
    if "@" in parts.netloc:
        return "Value must have no name or password in it, because everybody can read it in logs"
    if not url or (parts.scheme == "https" and host) or (parts.scheme == "http" and is_loopback(host)):
        return None
    if parts.scheme == "file" and not host and parts.path.startswith("/"):
        return None
    return (
        "Value must begin with https://, or be a file on each node such as file:///etc/raylog/keys.json. http:// is only for "
        "a provider on the same machine"
    )


def unverified_claims(configs: Mapping[str, str]) -> list[str]:
    """What nobody checks about the tokens that clients log in with, unless the broker settings ``configs`` say that it is meant
    so: a sentence for each claim, with its remedy. Apache Kafka does not start then."""
    if not configs.get(KEYS_URL):
        return []
    return [
        f"{expected} is not set, so the {claim} of tokens cannot be verified: set it to {value}, or set {allowed} to "
        f"true to accept tokens regardless of their {claim}."
        for claim, expected, allowed, value in (
            ("audience", AUDIENCE, UNVERIFIED_AUDIENCE, "the audiences that stand for this cluster"),
            ("issuer", ISSUER, UNVERIFIED_ISSUER, "the issuer that the provider names in its tokens"),
        )
        if not configs.get(expected) and configs.get(allowed, "").lower() != "true"
    ]


@dataclass(frozen=True, slots=True, kw_only=True)
class ListenerSecurity:
    """What a listener demands of clients."""

    certificate: str = ""
    """A PEM file with the gateways' certificate chain. Empty: connections are not encrypted."""
    key: str = ""
    """A PEM file with its private key. Empty: the key is in the same file."""
    client_ca: str = ""
    """A PEM file with certificate authorities. Clients must have a certificate that one of them has signed. Empty: they need
    none."""
    sasl: bool = False
    """Clients must log in."""
    plain_without_tls: bool = False
    """Clients may send passwords (PLAIN) and tokens (OAUTHBEARER) even over connections that are not encrypted. Anybody on the
    network can then read them."""
    tokens: TokenRules | None = None
    """Which tokens clients may log in with. None: with none."""
    session_ms_max: int = 0
    """Clients must log in again after this time (KIP-368). 0 or less: a login lasts as long as its connection."""

    @property
    def knows_clients(self) -> bool:
        """Whether clients are identified, so that ACLs apply."""
        return self.sasl or bool(self.client_ca)

    @property
    def protocol(self) -> str:
        """The protocol as Kafka's clients name it in ``security.protocol``."""
        encrypted = "SSL" if self.certificate else "PLAINTEXT"
        return f"SASL_{encrypted}" if self.sasl else encrypted


OPEN: Final = ListenerSecurity()
"""A listener without demands: it serves every client that reaches it."""


class ScramCredential(NamedTuple):
    """What is stored of a password. It is enough to verify the password, but not to log in. Bytes are in base64."""

    iterations: int
    salt: str
    stored_key: str
    server_key: str


@dataclass(frozen=True, slots=True, kw_only=True)
class CredentialAlteration:
    """A change of a user's credential for one mechanism. None deletes it."""

    user: str
    mechanism: str
    credential: ScramCredential | None


def salted_password(mechanism: str, password: str, salt: bytes, iterations: int) -> bytes:
    """This takes some milliseconds on purpose."""
    return hashlib.pbkdf2_hmac(SCRAM_DIGESTS[mechanism], password.encode(), salt, iterations)


def scram_credential(mechanism: str, salted: bytes, salt: bytes, iterations: int) -> ScramCredential:
    """The credential of a salted password."""
    digest = SCRAM_DIGESTS[mechanism]
    client_key = hmac.digest(salted, b"Client Key", digest)
    return ScramCredential(
        iterations=iterations,
        salt=base64.b64encode(salt).decode(),
        stored_key=base64.b64encode(hashlib.new(digest, client_key).digest()).decode(),
        server_key=base64.b64encode(hmac.digest(salted, b"Server Key", digest)).decode(),
    )


def salted_passwords(password: str) -> dict[int, tuple[bytes, bytes]]:
    """A new salt and the salted password for each mechanism, by Kafka's number."""
    salts = {number: secrets.token_bytes(_SALT_BYTES) for number in SCRAM_MECHANISMS}
    return {
        number: (salt, salted_password(SCRAM_MECHANISMS[number], password, salt, ITERATIONS))
        for number, salt in salts.items()
    }


def user_credentials(user: str, password: str) -> list[CredentialAlteration]:
    """Changes that let the user log in by any mechanism."""
    return [
        CredentialAlteration(
            user=user,
            mechanism=SCRAM_MECHANISMS[number],
            credential=scram_credential(SCRAM_MECHANISMS[number], salted, salt, ITERATIONS),
        )
        for number, (salt, salted) in salted_passwords(password).items()
    ]


Rule = Callable[[str], str | None]
"""The user's name for a certificate's name. None if the rule does not match."""

_RULE: Final = re.compile(
    r"\s*(?:(?P<default>DEFAULT)"
    r"|RULE:(?P<pattern>(?:\\.|[^\\/])*)/(?P<replacement>(?:\\.|[^\\/])*)/(?P<case>[LU]?))?"
    r"\s*(?:,|\Z)"
)
_REPLACEMENT: Final = re.compile(r"\\(?P<escaped>.)|\$\{(?P<name>\w+)\}|\$(?P<number>[0-9]+)|(?P<text>[^\\$]+)", re.S)
_CASES: Final[dict[str, Callable[[str], str]]] = {"L": str.lower, "U": str.upper, "": str}


class PrincipalMapping:
    """``ssl.principal.mapping.rules``, which turn the names in certificates into users' names, in Kafka's syntax (KIP-371).

    The first rule that matches decides. A rule is ``RULE:pattern/replacement/``, with ``L`` or ``U`` behind it for lower or upper
    case, or ``DEFAULT``, which keeps the certificate's name. A pattern must match the whole name. Patterns are those of RE2, so
    clients cannot make them slow. They have neither look-ahead nor back references.
    """

    def __init__(self, rules: str) -> None:
        """Raises InvalidError if the text is not a list of rules."""
        self._rules: list[Rule] = []
        rules = rules.strip()
        position = 0
        while position < len(rules):
            found = _RULE.match(rules, position)
            if found is None:
                raise InvalidError(
                    f"'{rules[position:]}' does not begin with a rule: write RULE:pattern/replacement/, with L or U behind it "
                    "for lower or upper case, or DEFAULT."
                )
            if found["default"]:
                self._rules.append(str)
            elif found["pattern"] is not None:
                self._rules.append(_rule(found["pattern"], found["replacement"], _CASES[found["case"]]))
            position = found.end()

    def user(self, certificate_name: str) -> str | None:
        """The user's name. None if no rule matches."""
        return next((user for rule in self._rules if (user := rule(certificate_name)) is not None), None)


@lru_cache(maxsize=8)
def principal_mapping(rules: str) -> PrincipalMapping:
    """Raises InvalidError as above."""
    return PrincipalMapping(rules)


def _rule(pattern: str, replacement: str, in_case: Callable[[str], str]) -> Rule:
    if "&&" in pattern:
        raise InvalidError(f"The pattern '{pattern}' has a class with &&, which RE2 does not know.")
    fits = compiled(pattern)
    parts = _parts(replacement, fits)

    def replaced(match: Any) -> str:
        return "".join(part if isinstance(part, str) else match[part] or "" for part in parts)

    def user(name: str) -> str | None:
        # As in Kafka, once a pattern has matched the whole name, it is replaced wherever it is found.
        return in_case(fits.sub(replaced, name)) if fits.fullmatch(name) else None

    return user


def _parts(replacement: str, fits: Any) -> list[str | int]:
    """The parts of a replacement, as Java's ``replaceAll`` reads it: texts, and the numbers of groups."""
    parts: list[str | int] = []
    position = 0
    while position < len(replacement):
        found = _REPLACEMENT.match(replacement, position)
        if found is None or (found["name"] and found["name"] not in fits.groupindex):
            raise InvalidError(f"The replacement '{replacement}' refers to no group: a $ that is one is written \\$.")
        if found["name"]:
            parts.append(fits.groupindex[found["name"]])
        elif found["number"]:
            parts += _group(found["number"], fits.groups)
        else:
            parts.append(found["escaped"] or found["text"])
        position = found.end()
    return parts


def _group(digits: str, count: int) -> list[str | int]:
    """The longest number that names a group, and the text behind it. If there is none, everything is text."""
    for end in range(len(digits), 0, -1):
        if int(digits[:end]) <= count:
            return [int(digits[:end]), digits[end:]]
    if not count:
        raise InvalidError(f"There is no group ${digits} in a pattern without parentheses.")
    return [f"${digits}"]
