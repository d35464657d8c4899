"""Validates and resolves a link's client settings. They use librdkafka's names, as the ``raylog`` command does.

Secrets are never stored in the bucket. A secret setting refers to an environment variable or a file, which each node
resolves locally. Only variables and files reserved for links are allowed: the user who creates a link chooses where
passwords are sent, and must not be able to obtain the node's other secrets.
"""

import os
import re
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from raylog.model.config import HostPort
from raylog.model.errors import InvalidError
from raylog.model.text.text_files import read_text
from raylog.model.text.urls import redact
from raylog.protocol.client.handshake import Credentials
from raylog.protocol.client.oauth import check_token_url
from raylog.protocol.client.properties import (
    CLIENT_ID,
    CLIENT_SECRET,
    EXTENSIONS,
    MECHANISM,
    MECHANISMS,
    PROTOCOLS,
    SCOPE,
    TOKEN_METHOD,
    TOKEN_URL,
    ClientProperties,
)
from raylog.protocol.client.tls import tls_context

_REFERENCE: Final = re.compile(r"\$\{(env|file):([^}]+)\}")
_VARIABLES: Final = "RAYLOG_LINK_"
"""The name prefix of the environment variables that links may read."""
_FOLDER_VARIABLE: Final = "RAYLOG_LINK_FILES"
_FOLDER: Final = "/etc/raylog/links"
"""The default directory for files that links may read. RAYLOG_LINK_FILES overrides it."""
_SECRETS: Final = frozenset({"sasl.password", "ssl.key.password", CLIENT_SECRET})
_FILE_URL: Final = "file://"
_CLIENT_ID: Final = "raylog-link"
_NAMES: Final = frozenset(
    {
        CLIENT_ID,
        CLIENT_SECRET,
        EXTENSIONS,
        SCOPE,
        TOKEN_URL,
        TOKEN_METHOD,
        "client.id",
        "enable.ssl.certificate.verification",
        "https.ca.location",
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
    properties = _properties_of(settings)
    if properties.protocol not in PROTOCOLS:
        raise InvalidError(f"security.protocol is '{properties.protocol}': it must be one of {', '.join(PROTOCOLS)}.")
    if properties.uses_sasl and properties.mechanism not in MECHANISMS:
        raise InvalidError(
            f"sasl.mechanism is '{properties.text(MECHANISM)}': it must be one of {', '.join(MECHANISMS)}."
        )
    if properties.needs_token:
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
    if settings.get(TOKEN_METHOD, "oidc").lower() != "oidc":
        raise InvalidError(f"{TOKEN_METHOD} of a link can only be oidc.")


def addresses(bootstrap: str) -> tuple[HostPort, ...]:
    """Parse a comma-separated list of bootstrap addresses. Raises InvalidError."""
    return tuple(HostPort.parse(address.strip()) for address in bootstrap.split(","))


@dataclass(frozen=True, slots=True, kw_only=True)
class Access:
    """This node's resolved settings for connecting to the source cluster, including secrets."""

    properties: ClientProperties
    tls: ssl.SSLContext | None
    token: str = field(repr=False)
    """The OAUTHBEARER token. An empty token must be fetched from the identity provider."""

    @property
    def credentials(self) -> Credentials | None:
        return Credentials.of(self.properties, self.token)

    @property
    def client_id(self) -> str:
        """Identifies the link in the source cluster's quotas and logs."""
        return self.properties.text("client.id", _CLIENT_ID)

    @classmethod
    def of(cls, settings: Mapping[str, str]) -> Access:
        """Build the TLS context and credentials from a link's client settings, reading secrets from this node's
        environment variables and files. Raises InvalidError if a secret is missing or a file is unusable."""
        properties = _properties_of({name: _resolve_value(name, value) for name, value in settings.items()})
        tls = tls_context(properties) if properties.uses_tls else None
        token, url = "", properties.text(TOKEN_URL)
        if properties.needs_token and url.startswith(_FILE_URL):
            token = _read_secret_file(TOKEN_URL, url.removeprefix(_FILE_URL))
        return cls(properties=properties, tls=tls, token=token)


def _properties_of(settings: Mapping[str, str]) -> ClientProperties:
    """Interpret stored settings. Their order has no meaning, so ``sasl.mechanisms`` overrides its alias."""
    mechanism = settings.get(MECHANISM) or settings.get("sasl.mechanism")
    return ClientProperties({**settings, "sasl.mechanism": mechanism, MECHANISM: mechanism})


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
