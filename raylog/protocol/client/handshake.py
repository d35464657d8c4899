"""The client's side of Kafka's handshake: version negotiation, SASL authentication and re-authentication (KIP-368).

The handshake does no I/O and reads no clock. A connection sends each step's request, and nothing else meanwhile::

    step = handshake.start(credentials)
    while step is not None:
        step = handshake.receive(exchange(step.request, step.version), now_s())

It repeats this before its first request after ``renew_at_s``. Responses are decoded with ``read_response``.
"""

import base64
import hashlib
import hmac
import math
import re
import secrets
from collections.abc import Generator
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.model.errors import InvalidError
from raylog.model.security import SCRAM_DIGESTS, salted_password
from raylog.protocol.client.properties import (
    EXTENSIONS,
    MECHANISMS,
    OAUTHBEARER,
    PLAIN,
    ClientProperties,
    NeedsLibrdkafkaError,
)
from raylog.protocol.kafka.connections import ApiVersionsRequest, SaslAuthenticateRequest, SaslHandshakeRequest
from raylog.protocol.wire import api_name

_RENEW_AT_FRACTION: Final = 0.8
_HOLD_AT_FRACTION: Final = 0.9
_REFUSED: Final = "\x01"
"""The client's acknowledgement of an OAUTHBEARER error, after which the broker reports the reason (RFC 7628)."""
_NONCE_BYTES: Final = 32
_CHALLENGE: Final = re.compile(
    r"r=(?P<nonce>[^,]+),s=(?P<salt>([A-Za-z0-9+/]{4})*[A-Za-z0-9+/]{2}(==|[A-Za-z0-9+/][A-Za-z0-9+/=])),"
    r"i=(?P<iterations>[0-9]{1,8})(,.*)?"
)
_ITERATIONS: Final = range(4096, 1_000_001)
"""Fewer iterations would make the password easier to guess from the proof. The upper bound is librdkafka's."""

SASL_PROBE: Final = SaslHandshakeRequest(mechanism="")
"""Asks whether a listener requires SASL. Pass the response to ``required_mechanisms``, and close the connection."""


def required_mechanisms(response: Any) -> tuple[str, ...]:
    """Return a listener's SASL mechanisms from its response to ``SASL_PROBE``, or none if it does not use SASL."""
    return tuple(response.mechanisms) if response.error_code is ErrorCode.unsupported_sasl_mechanism else ()


class MechanismError(InvalidError):
    """The listener does not offer the SASL mechanism, so the credentials were not sent."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Credentials:
    mechanism: str
    user: str = ""
    secret: str = field(repr=False)
    """The password, or the OAUTHBEARER token."""
    extensions: str = ""
    """OAUTHBEARER's extensions, as comma-separated key=value pairs."""

    @classmethod
    def of(cls, properties: ClientProperties, token: str) -> Credentials | None:
        """Return the credentials in the properties, or None without SASL. Only OAUTHBEARER uses ``token``."""
        if not properties.uses_sasl:
            return None
        return cls(
            mechanism=properties.mechanism,
            user=properties.text("sasl.username"),
            secret=token if properties.mechanism == OAUTHBEARER else properties.text("sasl.password"),
            extensions=properties.text(EXTENSIONS),
        )


class Step(NamedTuple):
    request: Payload
    version: int


class Handshake:
    """The API versions and the SASL session of one connection. ``peer`` names the broker in errors, as in "the
    source". After an InvalidError from ``receive``, close the connection."""

    def __init__(self, peer: str) -> None:
        self._peer = peer
        self._versions: dict[int, tuple[int, int]] = {}
        """The version range that the broker supports, by API key."""
        self._steps: Generator[Step, Any] | None = None
        self._completed_at_s = 0.0
        self.lifetime_s = math.inf
        """How long the broker keeps the SASL session."""

    @property
    def is_negotiated(self) -> bool:
        return bool(self._versions)

    @property
    def renew_at_s(self) -> float:
        """The time from which the connection should re-authenticate."""
        return self._completed_at_s + self.lifetime_s * _RENEW_AT_FRACTION

    @property
    def hold_at_s(self) -> float:
        """The time from which requests must wait for re-authentication. The broker closes a connection that sends a
        request after its session has expired."""
        return self._completed_at_s + self.lifetime_s * _HOLD_AT_FRACTION

    def start(self, credentials: Credentials | None) -> Step | None:
        """Begin the handshake, or a re-authentication, and return the first step if there is any."""
        self._steps = self._run(credentials)
        return next(self._steps, None)

    def receive(self, response: Any, now_s: float) -> Step | None:
        """Take the response to the last step. Return the next step, or None once the connection is ready."""
        assert self._steps is not None, "no handshake is in progress"
        try:
            return self._steps.send(response)
        except UnicodeEncodeError:
            raise InvalidError("The credentials are not valid UTF-8: check their encoding.") from None
        except StopIteration:
            self._steps, self._completed_at_s = None, now_s
            return None

    def version_of(self, api_key: int, lowest: int, highest: int) -> int:
        """Return the highest version in the range that the broker supports. Raises InvalidError if there is none."""
        oldest, newest = self._versions.get(api_key, (0, -1))
        version = min(highest, newest)
        if version < max(lowest, oldest):
            raise InvalidError(
                f"This operation needs {api_name(api_key)} in a version from {lowest} to {highest}, which "
                f"{self._peer} does not support. Check its Kafka version."
            )
        return version

    def _run(self, credentials: Credentials | None) -> Generator[Step, Any]:
        if not self.is_negotiated:
            response = yield Step(ApiVersionsRequest(client_software_name="", client_software_version=""), 0)
            if response.error_code:
                raise InvalidError(f"Cannot negotiate API versions with {self._peer}: {response.error_code.name}.")
            self._versions = {each.api_key: (each.min_version, each.max_version) for each in response.api_keys}
        if credentials is not None:
            yield from self._select_mechanism(credentials.mechanism)
            yield from self._authenticate(credentials)

    def _select_mechanism(self, mechanism: str) -> Generator[Step, Any]:
        response = yield Step(SaslHandshakeRequest(mechanism=mechanism), 1)
        if response.error_code and not response.mechanisms:
            raise MechanismError(
                f"Cannot authenticate with {self._peer}, whose listener does not offer SASL: set security.protocol to "
                "plaintext or ssl, or use another listener."
            )
        if response.error_code:
            raise MechanismError(
                f"Cannot authenticate with {self._peer}, which does not offer this sasl.mechanism. It supports only: "
                f"{', '.join(response.mechanisms)}."
            )
        if mechanism not in MECHANISMS:
            raise NeedsLibrdkafkaError.of(mechanism)

    def _authenticate(self, credentials: Credentials) -> Generator[Step, Any]:
        version = self.version_of(SaslAuthenticateRequest.__api_key__, 0, 2)
        exchange = sasl_exchange(credentials)
        message = next(exchange)
        while True:
            response = yield Step(SaslAuthenticateRequest(auth_bytes=message.encode()), version)
            if response.error_code:
                reason = response.error_message or response.error_code.name
                raise InvalidError(f"Cannot authenticate with {self._peer}: {reason}")
            try:
                message = exchange.send(bytes(response.auth_bytes).decode(errors="replace"))
            except StopIteration:
                self.lifetime_s = response.session_lifetime.total_seconds() or math.inf
                return


def sasl_exchange(credentials: Credentials) -> Generator[str, str]:
    """Run a SASL mechanism as a generator that yields each client message and is sent each broker response.

    Raises InvalidError if the broker rejects a token, or fails to prove that it knows a SCRAM password.
    """
    user, secret = credentials.user, credentials.secret
    if credentials.mechanism == PLAIN:
        yield f"\0{user}\0{secret}"
    elif credentials.mechanism == OAUTHBEARER:
        pairs = [f"auth=Bearer {secret}", *filter(None, map(str.strip, credentials.extensions.split(",")))]
        if (yield "n,,\x01" + "".join(f"{pair}\x01" for pair in pairs) + "\x01"):
            yield _REFUSED
            raise InvalidError("The broker rejected the OAuth token: get a new one.")
    else:
        yield from _scram_exchange(credentials.mechanism, user, secret)


def _scram_exchange(mechanism: str, user: str, password: str) -> Generator[str, str]:
    """Run SCRAM (RFC 5802) as Kafka does: unlike SCRAM libraries, without normalising the name and password."""
    if not user:
        raise InvalidError(f"Cannot authenticate with {mechanism} without a user: set sasl.username and sasl.password.")
    digest, nonce = SCRAM_DIGESTS[mechanism], secrets.token_hex(_NONCE_BYTES)
    first = f"n={user.replace('=', '=3D').replace(',', '=2C')},r={nonce}"
    challenge = _CHALLENGE.fullmatch((yield f"n,,{first}"))
    if not (challenge and challenge["nonce"].startswith(nonce) and int(challenge["iterations"]) in _ITERATIONS):
        raise InvalidError("The broker's SCRAM challenge is malformed or unsafe: check the broker's address.")
    salted = salted_password(mechanism, password, base64.b64decode(challenge["salt"]), int(challenge["iterations"]))
    final = f"c=biws,r={challenge['nonce']}"  # "biws" is the header "n,," in Base64
    transcript = f"{first},{challenge[0]},{final}".encode()
    client_key = hmac.digest(salted, b"Client Key", digest)
    signature = hmac.digest(hashlib.new(digest, client_key).digest(), transcript, digest)
    proof = bytes(a ^ b for a, b in zip(client_key, signature, strict=True))
    verifier = yield f"{final},p={base64.b64encode(proof).decode()}"
    expected = hmac.digest(hmac.digest(salted, b"Server Key", digest), transcript, digest)
    if not hmac.compare_digest(verifier.partition(",")[0].encode(), b"v=" + base64.b64encode(expected)):
        raise InvalidError(f"The broker has not proved that it knows the password of '{user}'.")
