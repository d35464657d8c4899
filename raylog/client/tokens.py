"""Obtains the OAuth tokens with which commands authenticate (SASL/OAUTHBEARER).

The properties are librdkafka's. With ``sasl.oauthbearer.method=oidc``, librdkafka requests tokens from the identity
provider, and this module does the same for direct connections. Users can also supply a token in the environment
variable ``RAYLOG_TOKEN``, or, as in Kafka, by setting ``sasl.oauthbearer.token.endpoint.url`` to ``file:///path``.
"""

import base64
import json
import os
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import SystemClock
from raylog.model.text.text_files import read_text
from raylog.protocol.client.oauth import request_token
from raylog.protocol.client.properties import CLIENT_SECRET, TOKEN_URL, ClientProperties, NeedsLibrdkafkaError

TOKEN_VARIABLE: Final = "RAYLOG_TOKEN"


def librdkafka_obtains_tokens(properties: ClientProperties) -> bool:
    """Return whether the properties make librdkafka obtain OAuth tokens itself, from an OIDC provider or as unsecured
    JWTs, so that the user need not supply one."""
    return properties.uses_oidc or bool(properties.librdkafka_token_source)


def given_token(properties: ClientProperties) -> str:
    """Return the OAuth token that the user supplied. Raises InvalidError if there is none.

    It is read from ``sasl.oauthbearer.token.endpoint.url`` if that is a ``file:`` URL, and otherwise from the
    environment variable ``RAYLOG_TOKEN``.
    """
    url = properties.text(TOKEN_URL)
    if url.startswith("file:"):
        path = Path(unquote(urlsplit(url).path))
        token = read_text(path, f"The token file {path}").strip()
    else:
        token = os.environ.get(TOKEN_VARIABLE, "").strip()
    if not token:
        raise InvalidError(
            "There is no token to authenticate with: set sasl.oauthbearer.method=oidc to request one from an "
            f"identity provider, {TOKEN_URL}=file:///… to read one from a file, or the environment variable "
            f"{TOKEN_VARIABLE}."
        )
    return token


def token_and_expiry(properties: ClientProperties) -> tuple[str, float]:
    """Return the OAuth token from the user's token file or ``RAYLOG_TOKEN``, and its expiry in Unix seconds. Raises
    InvalidError if the token is missing, has no expiry or has expired."""
    token = given_token(properties)
    try:
        payload = token.split(".")[1]
        end_s = float(json.loads(base64.urlsafe_b64decode(payload + "=" * (-len(payload) % 4)))["exp"])
    except (IndexError, KeyError, TypeError, ValueError) as error:
        raise InvalidError("The OAuth token is not a JWT with an expiry time (exp).") from error
    if end_s <= SystemClock().wall_ms() / 1000:
        raise InvalidError("The OAuth token has expired: get a new one.")
    return token, end_s


def new_token(properties: ClientProperties) -> str:
    """Return an OAuth token: from the identity provider if one is configured, otherwise from the token file or the
    environment. Raises InvalidError or RetryError."""
    if properties.librdkafka_token_source and not properties.text(CLIENT_SECRET):
        raise NeedsLibrdkafkaError.of(properties.librdkafka_token_source)
    return request_token(properties).text if librdkafka_obtains_tokens(properties) else given_token(properties)
