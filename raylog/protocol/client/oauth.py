"""Requests tokens for SASL/OAUTHBEARER from an identity provider, with OAuth's client credentials grant."""

import asyncio
import base64
import json
import math
import urllib.error
import urllib.request
from typing import Any, Final, NamedTuple
from urllib.parse import urlencode

from raylog.model.errors import InvalidError, RetryError
from raylog.model.runtime.clock import Clock
from raylog.model.text.urls import redact, split_url
from raylog.protocol.client.properties import CLIENT_ID, CLIENT_SECRET, SCOPE, TOKEN_URL, ClientProperties
from raylog.protocol.client.tls import trusting_context

_TIMEOUT_S: Final = 10.0
_RENEW_AT_FRACTION: Final = 0.8
"""The fraction of a token's lifetime after which it is refreshed, as in librdkafka."""
_TOO_MANY_REQUESTS: Final = 429


class Token(NamedTuple):
    text: str
    lifetime_s: float
    """0 if the identity provider reports no lifetime."""


class _NoRedirects(urllib.request.HTTPRedirectHandler):
    """Disables HTTP redirects, so that the client secret is sent only to the configured URL."""

    def redirect_request(self, *_: Any) -> None:
        return None


def check_token_url(url: str) -> None:
    """Raise InvalidError unless ``url`` is an HTTP or HTTPS URL without user information."""
    parts = split_url(url)
    if parts is None or parts.scheme not in ("http", "https") or not parts.hostname or "@" in parts.netloc:
        raise InvalidError(
            f"{TOKEN_URL} is '{redact(url, is_url=True)}': it must be the URL of the identity provider's token "
            f"endpoint, without credentials, which belong in {CLIENT_ID} and {CLIENT_SECRET}."
        )


def request_token(properties: ClientProperties) -> Token:
    """Fetch a token from the identity provider. This call blocks.

    Raises RetryError if the provider is unavailable, and InvalidError if it rejects the request.
    """
    url = properties.text(TOKEN_URL)
    check_token_url(url)
    name, secret = properties.text(CLIENT_ID), properties.text(CLIENT_SECRET)
    form = {"grant_type": "client_credentials"}
    if scope := properties.text(SCOPE):
        form["scope"] = scope
    request = urllib.request.Request(url, data=urlencode(form).encode(), headers={"Accept": "application/json"})
    request.add_header("Authorization", f"Basic {base64.b64encode(f'{name}:{secret}'.encode()).decode()}")
    refusal = f"Cannot get a token for the client '{name}' from the identity provider at {url}"
    try:
        trusted = trusting_context(properties.text("https.ca.location"), properties.text("https.ca.pem"))
        opener = urllib.request.build_opener(urllib.request.HTTPSHandler(context=trusted), _NoRedirects)
        with opener.open(request, timeout=_TIMEOUT_S) as response:
            given = json.load(response)
        return Token(str(given["access_token"]), float(given.get("expires_in", 0)))
    except urllib.error.HTTPError as error:
        error.close()
        is_transient = error.code >= 500 or error.code == _TOO_MANY_REQUESTS
        raise (RetryError if is_transient else InvalidError)(f"{refusal}: {error}.") from error
    except OSError as error:
        raise RetryError(f"{refusal}: {error}.") from error
    except (ValueError, KeyError, TypeError) as error:
        raise InvalidError(f"{refusal}: the response contains no valid token ({error!r}).") from error


class TokenCache:
    """Caches an OAuth token and refreshes it when it is close to expiry. Use it from a single event loop."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._token = Token("", 0.0)
        self._renew_at_s = -math.inf
        self._turn = asyncio.Lock()

    async def token(self, properties: ClientProperties) -> str:
        """Return the cached token, refreshing it first if that is due. Raises RetryError or InvalidError."""
        async with self._turn:
            if self._clock.monotonic() >= self._renew_at_s:
                asked_at_s = self._clock.monotonic()
                self._token = await asyncio.get_running_loop().run_in_executor(None, request_token, properties)
                self._renew_at_s = asked_at_s + self._token.lifetime_s * _RENEW_AT_FRACTION
            return self._token.text
