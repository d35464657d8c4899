"""SASL authentication of one connection, and the mechanisms SCRAM (RFC 5802) and PLAIN (RFC 4616).

OAUTHBEARER is implemented in ``tokens``.

- SASL tokens arrive in SaslAuthenticate requests (KIP-152). After SaslHandshake v0, both sides instead send each token
  as a raw frame, and a failed authentication closes the connection without a response.
- Successful authentication starts a session, which may expire while the connection is open. The client renews it by
  re-authenticating with the same mechanism and user (KIP-368).
- Clear-text passwords and tokens require TLS, unless the operator allows them without it. A PLAIN password is verified
  against the user's SCRAM credentials.
- SCRAM accepts an authorization id only if it equals the user name. Extensions are covered by the proof but otherwise
  ignored. The exception is ``tokenauth=true``, which is rejected because Raylog has no delegation tokens (KIP-48).
  Channel binding is not supported.
"""

import asyncio
import base64
import hashlib
import hmac
import re
import secrets
import struct
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from kio.schema.errors import ErrorCode
from kio.schema.sasl_authenticate.v0.request import SaslAuthenticateRequest

from raylog.model.errors import InvalidError
from raylog.model.runtime.buffers import Buffer
from raylog.model.security import (
    SCRAM_DIGESTS,
    SCRAM_MECHANISMS,
    ScramCredential,
    salted_password,
    scram_credential,
)
from raylog.protocol.wire import RequestHead


@dataclass(frozen=True, slots=True, kw_only=True)
class Session:
    """An authenticated SASL session."""

    user: str
    mechanism: str
    lifetime_ms: int
    """How long the session is valid. 0 means until the connection closes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """The result of processing one SASL token from the client."""

    response: str = ""
    user: str = ""
    """The authenticated user. Empty until authentication has succeeded."""
    lifetime_ms: int = 0
    """How long the client's credentials remain valid. 0 means that they do not expire."""
    refusal: str = ""
    """Why authentication failed. The client must acknowledge this step first, so it gets the error in response to its
    next token."""


Exchange = Callable[[str], Awaitable[Step]]
"""The server side of one SASL exchange, called with each token from the client. Raises InvalidError if authentication
fails, and RetryError if the credentials cannot be verified right now."""


class BadCredentialsError(InvalidError):
    """The user name or the password is wrong.

    ``user`` is the name to record in the audit log. It is empty if no such user exists, because an unknown name may be
    a password that was entered in the wrong field.
    """

    def __init__(self, user: str = "") -> None:
        super().__init__(BAD_CREDENTIALS)
        self.user = user


class SaslAuthenticator:
    """One SASL authentication attempt on a connection. A failed attempt cannot be restarted."""

    def __init__(
        self,
        exchanges: Mapping[str, Callable[[], Exchange]],
        *,
        session_ms_max: int = 0,
        renewed: Session | None = None,
    ) -> None:
        """Create an authenticator.

        ``exchanges`` maps each mechanism to a function that starts an exchange. ``session_ms_max`` limits the session's
        lifetime, with 0 for no limit. ``renewed`` is the current session if the client is re-authenticating.
        """
        self._exchanges = exchanges
        self._session_ms_max = session_ms_max
        self._renewed = renewed
        self._mechanism = ""
        self._exchange: Exchange | None = None
        self._is_busy = False
        self.mechanisms = tuple(exchanges) if renewed is None else (renewed.mechanism,)
        self.has_raw_tokens = False
        """Whether both sides send SASL tokens as raw frames instead of SaslAuthenticate messages."""
        self.refusal = ""
        """The reason for an authentication failure that has not been sent to the client yet."""
        self.claimed_user = "" if renewed is None else renewed.user
        """The existing user that the client has tried to authenticate as, if that is known."""
        self.session: Session | None = None
        """The session, or None until authentication has succeeded."""

    @property
    def has_begun(self) -> bool:
        return bool(self._mechanism)

    def begin(self, mechanism: str, *, has_raw_tokens: bool = False) -> bool:
        """Start the exchange. Return False if the mechanism is not enabled or an exchange has already started."""
        if mechanism not in self.mechanisms or self.has_begun:
            return False
        self._mechanism = mechanism
        self._exchange = self._exchanges[mechanism]()
        self.has_raw_tokens = has_raw_tokens
        return True

    async def evaluate_token(self, token: bytes) -> bytes:
        """Process a SASL token from the client, and return the server's token.

        Raises InvalidError if authentication fails or the token is malformed, and RetryError if the client should retry
        later.
        """
        if self._exchange is None or self._is_busy or self.session:
            raise InvalidError("The client sent a SASL token when none was expected.")
        self._is_busy = True  # stays set after an error, which prevents a second attempt
        if self.refusal:
            refusal, self.refusal = self.refusal, ""
            raise InvalidError(refusal)
        try:
            text = token.decode()
        except UnicodeDecodeError:
            raise InvalidError("The SASL token is not valid UTF-8.") from None
        try:
            step = await self._exchange(text)
        except BadCredentialsError as error:
            self.claimed_user = error.user
            raise
        if step.user:
            self.session = self._new_session(step)
        self.refusal = step.refusal
        self._is_busy = False
        return step.response.encode()

    def _new_session(self, step: Step) -> Session:
        if self._renewed is not None and step.user != self._renewed.user:
            raise InvalidError(
                f"This connection is authenticated as user '{self._renewed.user}': open a new connection for another "
                "user."
            )
        limits = [limit for limit in (step.lifetime_ms, self._session_ms_max) if limit > 0]
        return Session(user=step.user, mechanism=self._mechanism, lifetime_ms=min(limits, default=0))


BAD_CREDENTIALS: Final = "The user name or the password is wrong."
"""An unknown user and a wrong password get the same message, so that it does not reveal which users exist."""
_NONCE_BYTES: Final = 24

_NONCE: Final = r"(?P<nonce>[!-+\--~]+)"
_EXTENSIONS: Final = r"(?P<extensions>(?:,[A-Za-z]+=[^,\0]+)*)"
_FIRST: Final = re.compile(
    rf"(?P<header>[ny],(?:a=(?P<authorized>[^,\0]+))?,)(?P<bare>n=(?P<user>[^,\0]+),r={_NONCE}{_EXTENSIONS})"
)
_FINAL: Final = re.compile(
    rf"(?P<unproved>c=(?P<header>[A-Za-z0-9+/]+=*),r={_NONCE}{_EXTENSIONS}),p=(?P<proof>[A-Za-z0-9+/]+=*)"
)
_ESCAPE: Final = re.compile("=(2C|3D)?")

Credentials = Callable[[], Mapping[tuple[str, str], ScramCredential]]
"""Returns the current credentials by user and mechanism."""


def scram_exchange(mechanism: str, credentials: Credentials) -> Exchange:
    server = ScramServer(mechanism, lambda user: credentials().get((user, mechanism)))

    async def take(text: str) -> Step:
        if not server.user:
            return Step(response=server.first(text))
        return Step(response=server.final(text), user=server.user)

    return take


class ScramServer:
    """The server side of one SCRAM exchange. Call ``first`` and then ``final``, once each."""

    def __init__(self, mechanism: str, credential_of: Callable[[str], ScramCredential | None]) -> None:
        self._digest = SCRAM_DIGESTS[mechanism]
        self._credential_of = credential_of
        self._credential: ScramCredential | None = None
        self._header = ""
        self._nonce = ""
        self._transcript = ""
        """The messages exchanged so far that the proofs sign (the start of RFC 5802's AuthMessage)."""
        self.user = ""
        """The user that the client claims to be."""

    def first(self, message: str) -> str:
        """Return the server's challenge to the client's first SCRAM message. Raises InvalidError on failure."""
        found = _FIRST.fullmatch(message)
        if found is None:
            raise InvalidError("The client's first SCRAM message is malformed.")
        if ",tokenauth=true," in f"{found['extensions']},".lower():
            raise InvalidError("Raylog does not support authentication with delegation tokens.")
        self.user = sasl_name(found["user"])
        if found["authorized"] and sasl_name(found["authorized"]) != self.user:
            raise InvalidError("The client's authorization id must be the same as its user name.")
        credential = self._credential = self._credential_of(self.user)
        if credential is None:
            raise BadCredentialsError
        self._header = base64.b64encode(found["header"].encode()).decode()
        self._nonce = found["nonce"] + secrets.token_urlsafe(_NONCE_BYTES)
        response = f"r={self._nonce},s={credential.salt},i={credential.iterations}"
        self._transcript = f"{found['bare']},{response}"
        return response

    def final(self, message: str) -> str:
        """Verify the proof in the client's final SCRAM message, and return the server's signature message.

        Raises BadCredentialsError if the password is wrong, and InvalidError if the message is malformed.
        """
        assert self._credential is not None
        found = _FINAL.fullmatch(message)
        if found is None or found["header"] != self._header or found["nonce"] != self._nonce:
            raise InvalidError("The client's final SCRAM message is malformed or does not match its first message.")
        transcript = f"{self._transcript},{found['unproved']}".encode()
        if not self._is_proof(found["proof"], transcript, base64.b64decode(self._credential.stored_key)):
            raise BadCredentialsError(self.user)
        signature = hmac.digest(base64.b64decode(self._credential.server_key), transcript, self._digest)
        return f"v={base64.b64encode(signature).decode()}"

    def _is_proof(self, proof: str, transcript: bytes, stored_key: bytes) -> bool:
        signature = hmac.digest(stored_key, transcript, self._digest)
        try:
            given = base64.b64decode(proof, validate=True)
            client_key = bytes(a ^ b for a, b in zip(given, signature, strict=True))
        except ValueError:
            return False
        return hmac.compare_digest(hashlib.new(self._digest, client_key).digest(), stored_key)


def sasl_name(escaped: str) -> str:
    """Unescape a SASL user name. Raises InvalidError if an escape sequence is invalid."""

    def character(escape: re.Match[str]) -> str:
        if escape[1] is None:
            raise InvalidError("The user name contains a comma or an equals sign that is not escaped.")
        return "," if escape[1] == "2C" else "="

    return _ESCAPE.sub(character, escaped)


PLAIN: Final = "PLAIN"
_DUMMY_CREDENTIAL: Final = ScramCredential(iterations=4096, salt="", stored_key="", server_key="")
"""A dummy credential for unknown users, so that rejecting them takes as long as rejecting a wrong password."""


def plain_exchange(credentials: Credentials) -> Exchange:
    async def take(text: str) -> Step:
        parts = text.split("\0")
        if len(parts) != 3 or parts[0] not in ("", parts[1]):
            raise InvalidError(
                "A SASL/PLAIN message must contain a user name and a password, and must not name another "
                "authorization id."
            )
        _, user, password = parts
        known = ((name, credentials().get((user, name))) for name in SCRAM_MECHANISMS.values())
        mechanism, credential = next((each for each in known if each[1]), (SCRAM_MECHANISMS[1], None))
        if not await asyncio.to_thread(_is_password_of, credential or _DUMMY_CREDENTIAL, mechanism, password):
            raise BadCredentialsError(user if credential else "")
        return Step(user=user)

    return take


def _is_password_of(credential: ScramCredential, mechanism: str, password: str) -> bool:
    salt = base64.b64decode(credential.salt)
    salted = salted_password(mechanism, password, salt, credential.iterations)
    made = scram_credential(mechanism, salted, salt, credential.iterations)
    return hmac.compare_digest(made.stored_key, credential.stored_key)


SASL_AUTHENTICATE: Final = 36
RAW_TOKEN: Final = RequestHead(SASL_AUTHENTICATE, 0, 0, None, 0)
"""The placeholder request header for raw SASL tokens, which have no header of their own."""
_SIZE: Final = struct.Struct(">i")


def raw_token_request(token: Buffer) -> SaslAuthenticateRequest:
    return SaslAuthenticateRequest(auth_bytes=bytes(token))


def encode_raw_token(response: Any) -> tuple[bytes, ...]:
    """Encode a SaslAuthenticate response as only its length-prefixed token, as clients expect after SaslHandshake v0.

    That format cannot carry an error, so an error response produces no bytes.
    """
    if response.error_code is not ErrorCode.none:
        return ()
    return (_SIZE.pack(len(response.auth_bytes)) + response.auth_bytes,)
