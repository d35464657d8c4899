"""SASL/OAUTHBEARER (RFC 7628, KIP-255): authenticates clients by a JWT (RFC 7519) that an identity provider signed.

- Only asymmetric signature algorithms are registered, and only public signing keys are kept. This rules out unsigned
  tokens, and tokens that use a public key as an HMAC secret.
- One task in each gateway refreshes the provider's keys (JWKS, RFC 7517) periodically, and earlier when a token names
  an unknown key. Clients cannot trigger more than one refresh per ``_REFRESH_GAP_S_MIN``. While the provider is
  unavailable, the cached keys stay in use. A client with an unknown key waits for the next refresh without blocking
  other clients.
- Error messages never quote the token, because they are logged.
- A rejected token gets a JSON error. The client acknowledges that error with one byte, and authentication then fails.
- All SASL extensions are accepted and ignored, as in Kafka's own validator.
"""

import asyncio
import json
import re
import ssl
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import unquote, urlsplit

import aiohttp
from joserfc import jws
from joserfc.errors import ClaimError, ExpiredTokenError, JoseError, MissingClaimError, UnsupportedAlgorithmError
from joserfc.jwk import ECKey, OKPKey, RSAKey
from joserfc.jwt import JWTClaimsRegistry

from raylog.gateway.authentication.mechanisms import Exchange, Step, sasl_name
from raylog.model.errors import InvalidError, RetryError
from raylog.model.runtime.backoff import doubled
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.model.security import TokenRules

_REFRESH_GAP_S_MIN: Final = 5.0
_READ_S_MAX: Final = 10.0
_BYTES_MAX: Final = 1 << 20

Key = RSAKey | ECKey | OKPKey
ReadKeys = Callable[[str], Awaitable[bytes]]
_KINDS: Final[dict[str, type[Key]]] = {"RSA": RSAKey, "EC": ECKey, "OKP": OKPKey}


class ProviderKeys:
    """A cache of the identity provider's public keys. ``run`` must be running to refresh it."""

    def __init__(self, rules: TokenRules, clock: Clock, log: RoleLogger, read: ReadKeys | None = None) -> None:
        """Create an empty cache of the identity provider's public keys. Tests pass ``read`` to replace their
        download."""
        self._rules = rules
        self._clock = clock
        self._log = log
        self._read = read or read_keys
        self._keys: Sequence[Key] = ()
        self._failures = 0
        self._is_wanted = asyncio.Event()
        self._is_reading = False
        self._was_read = asyncio.Event()
        """Set when the refresh in progress finishes, or the next refresh if none is in progress."""

    async def run(self) -> None:
        """Download the identity provider's keys periodically, and when a token has an unknown key, until cancelled."""
        while True:
            self._is_wanted.clear()
            self._is_reading = True
            try:
                self._store_keys(keys_in(await self._read(self._rules.keys_url)))
            except InvalidError as error:
                self._failed(error)
            self._is_reading = False
            was_read, self._was_read = self._was_read, asyncio.Event()
            was_read.set()
            await self._pause()

    async def find(self, key_id: object, key_type: str) -> Sequence[Key]:
        """Return the identity provider's public keys that match a token's ``key_id`` (None for any) and ``key_type``.

        If no cached key matches, wait for a refresh from the provider. The result is empty if there is still no match.
        Raises RetryError if that refresh fails.
        """
        attempts = 2 if self._is_reading else 1  # a refresh in progress may predate the provider's new key
        while not (found := self._known(key_id, key_type)) and attempts:
            attempts -= 1
            self._is_wanted.set()
            await self._was_read.wait()
        if not found and self._failures:
            raise RetryError("The token's key is unknown, and the identity provider's keys cannot be read now.")
        return found

    def _known(self, key_id: object, key_type: str) -> Sequence[Key]:
        return [key for key in self._keys if key.key_type == key_type and (key_id is None or key.kid in (None, key_id))]

    def _store_keys(self, keys: Sequence[Key]) -> None:
        if self._failures:
            self._log.warning("the identity provider's keys can be read again")
        self._keys, self._failures = keys, 0

    def _failed(self, error: InvalidError) -> None:
        self._failures += 1
        if self._failures == 1:
            consequence = (
                "tokens signed with cached keys are still accepted"
                if self._keys
                else "no client can authenticate with a token"
            )
            self._log.warning(f"the identity provider's keys cannot be read; {consequence}", extra=fields(error=error))

    async def _pause(self) -> None:
        """Wait until the identity provider's keys should be downloaded again.

        After a failure, this is an exponential backoff. Otherwise it is the refresh interval, which a token with an
        unknown key can shorten to ``_REFRESH_GAP_S_MIN``.
        """
        if self._failures:
            pause_ms = doubled(self._rules.retry_ms, self._failures - 1, limit=self._rules.retry_ms_max)
            await self._clock.sleep(max(0.05, pause_ms / 1000))
            return
        await self._clock.sleep(_REFRESH_GAP_S_MIN)
        with suppress(TimeoutError):
            async with asyncio.timeout(self._rules.keys_refresh_ms / 1000 - _REFRESH_GAP_S_MIN):
                await self._is_wanted.wait()


def keys_in(data: bytes) -> Sequence[Key]:
    """Parse a JSON web key set, and return its signing keys. Raises InvalidError if it has none."""
    try:
        listed = json.loads(data)["keys"]
        keys = [key for each in listed if (key := _key(each)) is not None]
    except (ValueError, TypeError, KeyError, RecursionError) as error:
        raise InvalidError("The content is not a JSON web key set: expected {'keys': […]}.") from error
    if not keys:
        raise InvalidError("The key set has no public key for verifying signatures (RSA, EC or OKP).")
    return keys


def _key(description: Any) -> Key | None:
    try:
        kind = _KINDS.get(description["kty"])
        return kind.import_key(description) if kind and description.get("use", "sig") == "sig" else None
    except Exception:  # noqa: BLE001  (unsupported key types raise many kinds of error; skip such keys)
        return None


async def read_keys(url: str) -> bytes:
    """Read the identity provider's public keys (JWKS) from a file or HTTP(S) URL. Raises InvalidError on failure."""
    if url.startswith("file:"):
        return await asyncio.to_thread(read_keys_file, url)
    is_encrypted = url.startswith("https:")
    try:
        # Trust the system's CAs, or the CAs in SSL_CERT_FILE. Reload them each time, because they may have changed.
        trusted = await asyncio.to_thread(ssl.create_default_context) if is_encrypted else True
        async with (
            # Use the environment's proxy only for HTTPS. A proxy must not be used for this machine's own addresses.
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(_READ_S_MAX), trust_env=is_encrypted) as session,
            session.get(url, ssl=trusted, allow_redirects=False, headers={"Accept": "application/json"}) as response,
        ):
            if response.status != 200:
                raise InvalidError(f"{url} responded with status {response.status}.")
            data = bytearray()
            async for part in response.content.iter_any():
                data += part
                if len(data) > _BYTES_MAX:
                    raise InvalidError(f"{url} responded with more than {_BYTES_MAX} bytes.")
            return bytes(data)
    except (aiohttp.ClientError, TimeoutError, OSError, ValueError) as error:
        raise InvalidError(f"{url} cannot be read: {str(error) or 'the request timed out'}.") from error


def read_keys_file(url: str) -> bytes:
    """Read the identity provider's public keys (JWKS) from a ``file:`` URL. Raises InvalidError on failure."""
    path = Path(unquote(urlsplit(url).path))
    try:
        return path.read_bytes()
    except OSError as error:
        raise InvalidError(f"The file {path} cannot be read: {error.strerror}.") from error


_ALGORITHMS: Final = (
    *("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512"),
    *("EdDSA", "Ed25519", "Ed448"),
)
_LIFETIME_S_MAX: Final = 366 * 24 * 3600
_UNREADABLE: Final = "The token cannot be read: it is not a signed JWT."
_UNSIGNED: Final = f"The token is not signed with an accepted algorithm: use one of {', '.join(_ALGORITHMS)}."
_FORGED: Final = "The token is not signed by the identity provider."
_REASONS: Final = {
    "aud": "The token's audience matches none of the audiences in sasl.oauthbearer.expected.audience.",
    "iss": "The token is not from the issuer in sasl.oauthbearer.expected.issuer.",
    "nbf": "The token is not valid yet.",
    "iat": "The token was issued in the future.",
}
"""The error message for each claim that can fail validation."""


class Bearer(NamedTuple):
    """The user that a token authenticates, and the token's remaining lifetime."""

    user: str
    lifetime_ms: int


class _Registry(jws.JWSRegistry):
    """The algorithms and sizes accepted in a token's header. Provider-specific header parameters are ignored."""

    algorithms = {name: jws.JWSRegistry.algorithms[name] for name in _ALGORITHMS}
    max_header_length = 8192
    max_signature_length = 2048

    def get_alg(self, name: str) -> Any:
        if name not in self.algorithms:
            raise UnsupportedAlgorithmError
        return self.algorithms[name]


_REGISTRY: Final = _Registry(strict_check_header=False)


class TokenValidator:
    """Validates the claims and signatures of JWTs. Each gateway has one."""

    def __init__(self, rules: TokenRules, keys: ProviderKeys, clock: Clock) -> None:
        self._rules = rules
        self.keys = keys
        self._clock = clock
        self._options: dict[str, Any] = {"exp": {"essential": True}}
        if rules.issuer:
            self._options["iss"] = {"essential": True, "value": rules.issuer}
        if rules.audiences:
            self._options["aud"] = {"essential": True, "values": list(rules.audiences)}

    async def validate(self, token: str) -> Bearer:
        """Validate a token, and return its user and remaining lifetime.

        Raises InvalidError if the token is rejected, and RetryError if its signing key cannot be fetched right now.
        """
        try:
            signed = jws.extract_compact(token.encode(), registry=_REGISTRY)
            claims = json.loads(signed.payload or b"")
        except (JoseError, ValueError, RecursionError) as error:
            raise InvalidError(_UNREADABLE) from error
        if not isinstance(claims, dict):
            raise InvalidError(_UNREADABLE)
        # Check the claims first, so that a token with invalid claims cannot trigger a key refresh.
        bearer = self._bearer(claims)
        await self._check_signature(signed)
        return bearer

    def _bearer(self, claims: dict[str, Any]) -> Bearer:
        now_s, skew_s = self._clock.wall_ms() // 1000, self._rules.clock_skew_s
        try:
            JWTClaimsRegistry(now=now_s, leeway=skew_s, **self._options).validate(claims)
        except ClaimError as error:
            raise InvalidError(_reason(error)) from error
        user = claims.get(self._rules.user_claim)
        if not isinstance(user, str) or not user.strip():
            raise InvalidError(f"The token's claim '{self._rules.user_claim}' does not contain a user name.")
        return Bearer(user, max(1, int(min(claims["exp"] + skew_s - now_s, _LIFETIME_S_MAX) * 1000)))

    async def _check_signature(self, signed: jws.CompactSignature) -> None:
        try:
            header = signed.headers()
            _REGISTRY.check_header(header)
            algorithm = _REGISTRY.get_alg(header["alg"])
            key_id = header.get("kid")
        except (JoseError, ValueError, TypeError) as error:
            raise InvalidError(_UNSIGNED) from error
        for key in await self.keys.find(key_id, algorithm.key_type):
            try:
                if jws.validate_compact(signed, key, registry=_REGISTRY):
                    return
            except JoseError, ValueError:
                continue  # the key is for another curve or algorithm
        raise InvalidError(_FORGED)


def _reason(error: ClaimError) -> str:
    if isinstance(error, ExpiredTokenError):
        return "The token has expired."
    if isinstance(error, MissingClaimError):
        return f"The token has no claim '{error.claim}'."
    return _REASONS.get(error.claim, f"The token's claim '{error.claim}' is not valid.")


OAUTHBEARER: Final = "OAUTHBEARER"
_REFUSED: Final = '{"status":"invalid_token"}'
_FIRST: Final = re.compile(
    "[ny],(?:a=(?P<authorized>[^,\0\x01]+))?,\x01(?P<pairs>(?:[A-Za-z]+=[\x21-\x7e \t\r\n]+\x01)*)\x01"
)
_TOKEN: Final = re.compile(r"bearer +(?P<token>[-\w~+/.]+=*)", re.ASCII | re.IGNORECASE)


def bearer_exchange(validator: TokenValidator) -> Exchange:
    async def take(text: str) -> Step:
        found = _FIRST.fullmatch(text)
        pairs = dict(pair.split("=", 1) for pair in found["pairs"].split("\x01")[:-1]) if found else {}
        token = _TOKEN.fullmatch(pairs.get("auth", ""))
        if found is None or token is None:
            raise InvalidError("The client's first OAUTHBEARER message is malformed.")
        try:
            bearer = await validator.validate(token["token"])
        except InvalidError as error:
            return Step(response=_REFUSED, refusal=str(error))
        if found["authorized"] and sasl_name(found["authorized"]) != bearer.user:
            raise InvalidError("The client's authorization id must be the same as the user in its token.")
        return Step(user=bearer.user, lifetime_ms=bearer.lifetime_ms)

    return take
