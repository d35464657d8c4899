"""The tokens of identity providers by which the commands log in (SASL/OAUTHBEARER).

The settings are librdkafka's. With ``sasl.oauthbearer.method=oidc`` it asks the provider by itself, and this module does so for
the commands' own connection. A token may also be there already: in a file that ``sasl.oauthbearer.token.endpoint.url`` names as
``file:///path``, as in Kafka, or in the variable ``RAYLOG_TOKEN``.
"""

import base64
import json
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

from raylog.model.clock import SystemClock
from raylog.model.errors import InvalidError
from raylog.model.text_files import read_text
from raylog.source.login import OAUTHBEARER, TOKEN_URL, ask_provider

TOKEN_VARIABLE: Final = "RAYLOG_TOKEN"


def mechanism_of(properties: Mapping[str, str]) -> str:
    """Return the SASL mechanism, for which librdkafka has two names."""
    return properties.get("sasl.mechanisms") or properties.get("sasl.mechanism", "")


def uses_token(properties: Mapping[str, str]) -> bool:
    return mechanism_of(properties).upper() == OAUTHBEARER


def has_own_source(properties: Mapping[str, str]) -> bool:
    """Whether librdkafka gets its tokens by itself."""
    return (
        properties.get("sasl.oauthbearer.method", "").lower() == "oidc"
        or properties.get("enable.sasl.oauthbearer.unsecure.jwt") == "true"
    )


def given_token(properties: Mapping[str, str]) -> str:
    """Return the token of the file or of the variable. Raises InvalidError if there is none."""
    url = properties.get(TOKEN_URL, "")
    if url.startswith("file:"):
        path = Path(unquote(urlsplit(url).path))
        token = read_text(path, f"The token file {path}").strip()
    else:
        token = os.environ.get(TOKEN_VARIABLE, "").strip()
    if not token:
        raise InvalidError(
            f"There is no token to log in with: set sasl.oauthbearer.method=oidc to ask an identity provider for one, "
            f"{TOKEN_URL}=file:///… for one in a file, or the variable {TOKEN_VARIABLE}."
        )
    return token


def token_and_end(properties: Mapping[str, str]) -> tuple[str, float]:
    """Return the given token, and when it ends, in seconds since 1970. Raises InvalidError if it does not say, or has ended."""
    token = given_token(properties)
    try:
        payload = token.split(".")[1]
        end_s = float(json.loads(base64.urlsafe_b64decode(payload + "=" * (-len(payload) % 4)))["exp"])
    except (IndexError, KeyError, TypeError, ValueError) as error:
        raise InvalidError("The token to log in with is not a JWT that says when it ends.") from error
    if end_s <= SystemClock().wall_ms() / 1000:
        raise InvalidError("The token to log in with has expired: get a new one.")
    return token, end_s


def new_token(properties: Mapping[str, str]) -> str:
    """Return the given token, or ask the provider for one as librdkafka does. Raises InvalidError, RetryError."""
    return ask_provider(properties).text if has_own_source(properties) else given_token(properties)
