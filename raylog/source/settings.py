"""Validates and resolves a link's client settings. They use librdkafka's names, as the ``raylog`` command does.

Secrets are never stored in the bucket. A secret setting refers to an environment variable or a file, which each node
resolves locally. Only variables and files reserved for links are allowed: the user who creates a link chooses where
passwords are sent, and must not be able to obtain the node's other secrets.
"""

import os
import re
import ssl
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from raylog.model.config import HostPort
from raylog.model.errors import InvalidError
from raylog.model.security import SCRAM_MECHANISMS
from raylog.model.text.text_files import read_text
from raylog.model.text.urls import redact
from raylog.source.login import (
    CLIENT_ID,
    CLIENT_SECRET,
    EXTENSIONS,
    OAUTHBEARER,
    PROVIDERS_CA,
    SCOPE,
    TOKEN_URL,
    check_token_url,
)

_REFERENCE: Final = re.compile(r"\$\{(env|file):([^}]+)\}")
_VARIABLES: Final = "RAYLOG_LINK_"
"""The name prefix of the environment variables that links may read."""
_FOLDER_VARIABLE: Final = "RAYLOG_LINK_FILES"
_FOLDER: Final = "/etc/raylog/links"
"""The default directory for files that links may read. RAYLOG_LINK_FILES overrides it."""
_SECRETS: Final = frozenset({"sasl.password", "ssl.key.password", CLIENT_SECRET})
_FILE_URL: Final = "file://"
_PROTOCOLS: Final = ("plaintext", "ssl", "sasl_plaintext", "sasl_ssl")
_MECHANISMS: Final = ("PLAIN", *SCRAM_MECHANISMS.values(), OAUTHBEARER)
_CLIENT_ID: Final = "raylog-link"
_METHOD: Final = "sasl.oauthbearer.method"
_NAMES: Final = frozenset(
    {
        CLIENT_ID,
        CLIENT_SECRET,
        EXTENSIONS,
        PROVIDERS_CA,
        SCOPE,
        TOKEN_URL,
        _METHOD,
        "client.id",
        "enable.ssl.certificate.verification",
        "sasl.mechanism",
        "sasl.mechanisms",
        "sasl.password",
        "sasl.username",
        "security.protocol",
        "ssl.ca.location",
        "ssl.certificate.location",
        "ssl.endpoint.identification.algorithm",
        "ssl.key.location",
        "ssl.key.password",
    }
)


def check(bootstrap: str, settings: Mapping[str, str]) -> None:
    """Validate a link's bootstrap addresses and client settings, without connecting or reading secrets.

    Raises InvalidError, with the remedy, if a setting is unknown or invalid. That includes a secret given in plain text
    instead of as a reference to an environment variable or a file.
    """
    if "@" in bootstrap:
        raise InvalidError(
            f"The source's address '{redact(bootstrap, is_url=True)}' must not contain credentials: use the client "
            "settings sasl.username and sasl.password."
        )
    addresses(bootstrap)
    for name, value in settings.items():
        if name not in _NAMES:
            raise InvalidError(
                f"A link has no client setting '{name}'. The supported settings are: {', '.join(sorted(_NAMES))}."
            )
        if name in _SECRETS and not _REFERENCE.fullmatch(value):
            raise InvalidError(
                f"{name} would be stored in the bucket in plain text: use a reference that each node resolves, such "
                f"as ${{env:{_VARIABLES}NAME}} or ${{file:{_FOLDER}/NAME}}."
            )
        found = _REFERENCE.fullmatch(value)
        if found is not None and found[1] == "env":
            _check_variable(name, found[2])
    protocol = settings.get("security.protocol", "plaintext").lower()
    if protocol not in _PROTOCOLS:
        raise InvalidError(f"security.protocol is '{protocol}': it must be one of {', '.join(_PROTOCOLS)}.")
    mechanism = _mechanism(settings)
    if protocol.startswith("sasl") and mechanism not in _MECHANISMS:
        raise InvalidError(f"sasl.mechanism is '{mechanism}': it must be one of {', '.join(_MECHANISMS)}.")
    if protocol.startswith("sasl") and mechanism == OAUTHBEARER:
        _check_provider(settings)


def _check_provider(settings: Mapping[str, str]) -> None:
    url = settings.get(TOKEN_URL, "")
    if url.startswith(("https://", "http://")):
        check_token_url(url)
    elif not url.startswith(_FILE_URL):
        raise InvalidError(
            f"{TOKEN_URL} is '{redact(url, is_url=True)}': it must be the URL of the identity provider's token "
            f"endpoint, or {_FILE_URL}{_FOLDER}/NAME for a token file on each node."
        )
    if settings.get(_METHOD, "oidc").lower() != "oidc":
        raise InvalidError(f"{_METHOD} of a link can only be oidc.")


def addresses(bootstrap: str) -> tuple[HostPort, ...]:
    """Parse a comma-separated list of bootstrap addresses. Raises InvalidError."""
    return tuple(HostPort.parse(address.strip()) for address in bootstrap.split(","))


@dataclass(frozen=True, slots=True, kw_only=True)
class Access:
    """This node's resolved settings for connecting to the source cluster, including secrets."""

    tls: ssl.SSLContext | None
    mechanism: str
    """The SASL mechanism, or an empty string if SASL is not used."""
    user: str
    password: str = field(repr=False)
    """The password, or the OAUTHBEARER token. An empty token must be fetched from the identity provider."""
    oauth: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The settings for requesting a token from the identity provider."""
    client_id: str = _CLIENT_ID
    """Identifies the link in the source cluster's quotas and logs."""

    @classmethod
    def of(cls, settings: Mapping[str, str]) -> "Access":
        """Build the TLS context and credentials from a link's client settings, reading secrets from this node's
        environment variables and files. Raises InvalidError if a secret is missing or a file is unusable."""
        values = {name: _resolve_value(name, value) for name, value in settings.items()}
        protocol = values.get("security.protocol", "plaintext").lower()
        tls = tls_context(values) if protocol.endswith("ssl") else None
        mechanism = _mechanism(values) if protocol.startswith("sasl") else ""
        password = values.get("sasl.password", "")
        if mechanism == OAUTHBEARER:
            url = values.get(TOKEN_URL, "")
            password = _read_secret_file(TOKEN_URL, url.removeprefix(_FILE_URL)) if url.startswith(_FILE_URL) else ""
        return cls(
            tls=tls,
            mechanism=mechanism,
            user=values.get("sasl.username", ""),
            password=password,
            oauth=values,
            client_id=values.get("client.id", _CLIENT_ID),
        )


def _mechanism(settings: Mapping[str, str]) -> str:
    return (settings.get("sasl.mechanisms") or settings.get("sasl.mechanism", "")).upper()


def _resolve_value(name: str, value: str) -> str:
    found = _REFERENCE.fullmatch(value)
    if found is None:
        return value
    kind, place = found.groups()
    if kind == "env":
        _check_variable(name, place)
        if place not in os.environ:
            raise InvalidError(f"{name} refers to the environment variable {place}, which is not set on this node.")
        return os.environ[place]
    return _read_secret_file(name, place)


def _read_secret_file(name: str, place: str) -> str:
    folder = os.environ.get(_FOLDER_VARIABLE, _FOLDER)
    try:
        path = Path(place).resolve()
        if not path.is_relative_to(Path(folder).resolve()):
            raise InvalidError(
                f"{name} cannot refer to the file {place}: links may only use files in {folder}, or in the folder set "
                f"by {_FOLDER_VARIABLE} on each node."
            )
    except OSError as error:  # a symbolic link loop
        raise InvalidError(f"{name} refers to the file {place}, which this node cannot find: {error}.") from None
    return read_text(path, f"The file {place}, which holds {name} for this node,").rstrip("\n")


def _check_variable(name: str, variable: str) -> None:
    if not variable.startswith(_VARIABLES):
        raise InvalidError(
            f"{name} cannot refer to the environment variable {variable}: links may only use variables whose names "
            f"begin with {_VARIABLES}."
        )


def tls_context(settings: Mapping[str, str]) -> ssl.SSLContext:
    """Build a client TLS context from librdkafka settings. Raises InvalidError if a file cannot be used."""
    try:
        context = ssl.create_default_context(cafile=settings.get("ssl.ca.location"), cadata=settings.get("ssl.ca.pem"))
        _load_client_certificate(context, settings)
    except (OSError, ValueError) as error:
        raise InvalidError(
            f"Cannot set up TLS, because a certificate or key file in the client settings cannot be used: {error}."
        ) from None
    is_checked = settings.get("enable.ssl.certificate.verification", "true").lower() not in ("false", "f", "0")
    algorithm = settings.get("ssl.endpoint.identification.algorithm", "https")
    context.check_hostname = is_checked and algorithm.lower() != "none"
    context.verify_mode = ssl.CERT_REQUIRED if is_checked else ssl.CERT_NONE
    return context


def _load_client_certificate(context: ssl.SSLContext, settings: Mapping[str, str]) -> None:
    """Load the client's certificate and key, if any, from PEM files, PEM text or a PKCS #12 keystore."""
    certificate, key = settings.get("ssl.certificate.location"), settings.get("ssl.key.location")
    password = settings.get("ssl.key.password")
    texts = [settings[name].encode() for name in ("ssl.certificate.pem", "ssl.key.pem") if settings.get(name)]
    if keystore := settings.get("ssl.keystore.location"):
        texts = keystore_as_pem(Path(keystore), settings.get("ssl.keystore.password", ""))
    if texts:
        with tempfile.NamedTemporaryFile(buffering=0) as file:  # Python loads keys only from files
            file.write(b"\n".join(texts))
            context.load_cert_chain(certificate or file.name, key or file.name, password)
    elif certificate:
        context.load_cert_chain(certificate, key, password)


def keystore_as_pem(path: Path, password: str) -> list[bytes]:
    """Return the key and certificates in a PKCS #12 file as PEM blocks. Raises OSError or ValueError."""
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, pkcs12

    key, certificate, chain = pkcs12.load_key_and_certificates(path.read_bytes(), password.encode() or None)
    keys = [key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())] if key else []
    return [*keys, *(each.public_bytes(Encoding.PEM) for each in (certificate, *chain) if each)]
