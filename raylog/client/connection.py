"""Sends Kafka requests over a direct connection, for APIs that librdkafka does not support or cannot send in bulk.

The connection takes librdkafka's TLS and SASL properties, so users need only one set of settings.
"""

import math
import os
import re
import socket
import ssl
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Final

from raylog.client.tokens import mechanism_of, new_token
from raylog.model.config import HostPort
from raylog.model.errors import InvalidError, RaylogError, RetryError
from raylog.source.login import EXTENSIONS, OAUTHBEARER, sasl_exchange
from raylog.source.settings import tls_context

DEFAULT_BOOTSTRAP_SERVER: Final = "127.0.0.1:9092"
CLIENT_ID: Final = "raylog-cli"

_DEFAULT_PORT = 9092
_SIZE_BYTES = 4
_FETCH, _HANDSHAKE, _API_VERSIONS, _DESCRIBE_CONFIGS, _AUTHENTICATE = 1, 17, 18, 32, 36

_START_S_MAX = 3.0
"""How long to keep retrying a broker that refuses connections. This allows another process on the broker's node to take
over the port."""
_PAUSE_S = 0.2
_RENEW_AT_FRACTION = 0.8
"""The fraction of the SASL session lifetime after which a connection re-authenticates."""
_OF_THE_CONNECTION: Final = re.compile(
    r"(enable\.)?(sasl|ssl|https|plugin)\..*|bootstrap\.servers|metadata\.broker\.list"
)
_APPLIED: Final = re.compile(
    r"sasl\.(mechanisms?|username|password|kerberos\..*)|enable\.ssl\.certificate\.verification|https\.ca\.location"
    r"|sasl\.oauthbearer\.(method|client\.(id|secret)|scope|extensions|token\.endpoint\.url)"
    r"|ssl\.((ca|certificate|key)\.(location|pem)|key\.password|keystore\..*|endpoint\.identification\.algorithm)"
)
"""The properties among those of the connection that a direct connection applies, or has no use for."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Servers:
    """A cluster's bootstrap servers, client properties and request timeout."""

    bootstrap: str
    timeout_s: float
    properties: Mapping[str, str] = field(default_factory=dict)
    """librdkafka's settings."""

    @property
    def timeout(self) -> timedelta:
        """The timeout, truncated to whole milliseconds for use in a request field."""
        return timedelta(milliseconds=int(self.timeout_s * 1000))

    @property
    def servers(self) -> list[str]:
        """The bootstrap servers as ``HOST:PORT``."""
        return addresses_in(self.bootstrap)

    @property
    def can_connect_directly(self) -> bool:
        """Whether a direct connection can do all that the properties ask for. Only librdkafka has Kerberos, for one."""
        properties = self.properties
        uses_sasl = properties.get("security.protocol", "").upper().startswith("SASL")
        return (
            all(_APPLIED.fullmatch(name) for name in properties if _OF_THE_CONNECTION.fullmatch(name))
            and not (uses_sasl and mechanism_of(properties) in ("", "GSSAPI"))
            and ("ssl.ca.location" not in properties or os.path.isfile(properties["ssl.ca.location"]))
        )

    def unavailable_error(self) -> RetryError:
        return RetryError(
            f"No Kafka broker responded at {self.bootstrap} within {self.timeout_s:g} s: start one with 'raylog "
            "serve', or specify another with --bootstrap-server."
        )


def addresses_in(servers: str) -> list[str]:
    """Split a list of servers into ``HOST:PORT`` strings. As in librdkafka, each may have a protocol in front, and may
    omit the port."""
    addresses = (server.rpartition("://")[2] for server in servers.replace(",", " ").split())
    return [each if ":" in each.rpartition("]")[2] else f"{each}:{_DEFAULT_PORT}" for each in addresses]


class UnreachableError(RetryError):
    """The connection to the broker failed, so the request was not sent."""


class ClosedError(RetryError):
    """The broker closed the connection without responding."""


def ask(servers: Servers, api_key: int, api_version: int, **values: Any) -> Any:
    """Build a request from ``values``, send it to the first reachable bootstrap server, and return the response.

    Raises RetryError if no broker responds, and InvalidError for invalid settings or credentials.
    """
    request = request_of(api_key, api_version, **values)
    return _ask_any(servers, request, min(servers.timeout_s, _START_S_MAX))


def request_of(api_key: int, api_version: int, **values: Any) -> Any:
    """Build a request from plain values. Kafka's schemas are imported lazily, so that ``raylog --help`` stays fast."""
    from raylog.protocol import messages

    return messages.request_of(api_key, api_version, **values)


def fetch_request(topic: str, offsets: Mapping[int, int], bytes_max: int, partition_bytes_max: int) -> Any:
    """Build a Fetch request for the given offsets, by partition, that does not wait for new records."""
    parts = [
        {"partition": number, "fetch_offset": offset, "partition_max_bytes": partition_bytes_max}
        for number, offset in offsets.items()
    ]
    topics = [{"topic": topic, "partitions": parts}]
    return request_of(_FETCH, 4, max_wait=timedelta(0), min_bytes=0, max_bytes=bytes_max, topics=topics)


def raise_refusal(response: Any, error: type[RaylogError], begin: str) -> None:
    """Raise ``error`` if the response has an error code, with ``begin`` as the prefix of the message."""
    if response.error_code:
        raise error(f"{begin}: {response.error_message or response.error_code.name}")


def _ask_any(servers: Servers, request: Any, wait_s: float) -> Any:
    """Send a request to the first bootstrap server that accepts a connection, and return the response.

    If none does, retry for ``wait_s``, as one may be starting, and then raise UnreachableError.
    """
    give_up_s = time.monotonic() + wait_s
    while True:
        for broker in servers.servers or [servers.bootstrap]:
            try:
                return ask_all(servers, broker, [request])[0]
            except UnreachableError as error:
                unreachable = error
        if time.monotonic() + _PAUSE_S > give_up_s:
            raise unreachable
        time.sleep(_PAUSE_S)


def check_connection(servers: Servers) -> None:
    """Check that a bootstrap server accepts a connection and the credentials, trying each server at most once.

    Raises RetryError if no broker responds, and InvalidError for invalid settings or credentials.
    """
    _ask_any(servers, request_of(_API_VERSIONS, 0), 0.0)


def newest_version(servers: Servers, broker: str, api_key: int, version_max: int) -> int:
    """Return the newest version of an API that the broker supports, up to ``version_max``.

    Raises RetryError if the broker does not respond, and InvalidError if it does not support the API or the client's
    settings or credentials are invalid.
    """
    (response,) = ask_all(servers, broker, [request_of(_API_VERSIONS, 0)])
    for api in response.api_keys:
        if api.api_key == api_key:
            return min(int(api.max_version), version_max)
    raise InvalidError(f"{broker} is too old for this operation: it does not support Kafka API key {api_key}.")


def describe_resource(servers: Servers, resource_type: int, name: str, *, with_texts: bool = False) -> Any:
    """Return the DescribeConfigs result for one resource. ``with_texts`` includes each setting's documentation."""
    resource = {"resource_type": resource_type, "resource_name": name, "configuration_keys": None}
    response = ask(
        servers, _DESCRIBE_CONFIGS, 4, resources=[resource], include_synonyms=False, include_documentation=with_texts
    )
    [result] = response.results
    return result


def ask_all(servers: Servers, broker: str, requests: Sequence[Any]) -> list[Any]:
    """Pipeline requests to one broker over a temporary connection, and return the responses in order.

    Raises RetryError if the broker does not respond, and InvalidError for invalid settings or credentials.
    """
    with closing(Connection(servers, broker)) as connection:
        return connection.ask_all(requests)


class Connection:
    """A blocking connection to one broker, which re-authenticates before its SASL session expires (KIP-368).

    Its methods raise RetryError if the broker does not respond, and InvalidError for invalid settings or credentials.
    Close the connection after an error.
    """

    def __init__(self, servers: Servers, broker: str, client_id: str = CLIENT_ID) -> None:
        self._servers = servers
        self._broker = broker
        self._client_id = client_id
        self._protocol = servers.properties.get("security.protocol", "plaintext").upper()
        self._authenticate_at_s = -math.inf if self._protocol.startswith("SASL") else math.inf
        with _translated_errors(servers, broker, self._protocol):
            self._socket = _connect(servers, broker, is_encrypted=self._protocol.endswith("SSL"))

    def ask_all(self, requests: Sequence[Any]) -> list[Any]:
        with _translated_errors(self._servers, self._broker, self._protocol):
            if (now_s := time.monotonic()) >= self._authenticate_at_s:
                lifetime_s = _authenticate(self._socket, self._servers.properties)
                self._authenticate_at_s = now_s + lifetime_s * _RENEW_AT_FRACTION
            return _ask_all(self._socket, requests, self._client_id)

    def close(self) -> None:
        self._socket.close()


@contextmanager
def _translated_errors(servers: Servers, broker: str, protocol: str) -> Iterator[None]:
    try:
        yield
    except ssl.SSLCertVerificationError as error:
        raise InvalidError(
            f"The TLS connection to {broker} failed: its certificate is not trusted ({error.verify_message}). Set "
            "ssl.ca.location to the CA certificate file."
        ) from error
    except ssl.SSLError as error:
        raise InvalidError(f"The TLS connection to {broker} failed: {error.reason or error}.") from error
    except ConnectionError as error:
        wants = "" if protocol.endswith("SSL") else " If the broker requires TLS, set security.protocol."
        raise ClosedError(
            f"{broker} closed the connection before responding: it may be restarting. Try again in a moment.{wants}"
        ) from error
    except OSError as error:
        raise servers.unavailable_error() from error


def certificate_of(servers: Servers, broker: str) -> bytes:
    """Return a broker's TLS certificate in DER format. Raises OSError, or InvalidError for invalid settings."""
    with _connect(servers, broker, is_encrypted=True) as connection:
        assert isinstance(connection, ssl.SSLSocket)
        return connection.getpeercert(binary_form=True) or b""


def _connect(servers: Servers, broker: str, *, is_encrypted: bool) -> socket.socket:
    address = HostPort.parse(broker)
    tls = tls_context(servers.properties) if is_encrypted else None
    try:
        plain = socket.create_connection((address.host, address.port), servers.timeout_s)
    except OSError as error:
        raise UnreachableError(str(servers.unavailable_error())) from error
    return plain if tls is None else tls.wrap_socket(plain, server_hostname=address.host)


def _authenticate(connection: socket.socket, properties: Mapping[str, str]) -> float:
    """Run the SASL exchange, and return the session's lifetime in seconds, which may be infinite."""
    mechanism = mechanism_of(properties)
    response = _ask(connection, _HANDSHAKE, 1, mechanism=mechanism)
    if response.error_code:
        raise InvalidError(
            f"The cluster does not offer this sasl.mechanism. It supports only: {', '.join(response.mechanisms)}."
        )
    secret = new_token(properties) if mechanism == OAUTHBEARER else properties.get("sasl.password", "")
    login = sasl_exchange(mechanism, properties.get("sasl.username", ""), secret, properties.get(EXTENSIONS, ""))
    token = next(login)
    with suppress(StopIteration):
        while True:
            response = _ask(connection, _AUTHENTICATE, 2, auth_bytes=token.encode())
            if response.error_code:
                raise InvalidError(f"Cannot authenticate: {response.error_message}")
            token = login.send(bytes(response.auth_bytes).decode())
    return response.session_lifetime.total_seconds() or math.inf


def _ask(connection: socket.socket, api_key: int, api_version: int, **values: Any) -> Any:
    return _ask_all(connection, [request_of(api_key, api_version, **values)])[0]


def _ask_all(connection: socket.socket, requests: Sequence[Any], client_id: str = CLIENT_ID) -> list[Any]:
    from raylog.protocol.wire import decode_response, encode_request

    frames = (encode_request(request, correlation_id=1, client_id=client_id) for request in requests)
    connection.sendall(b"".join(part for frame in frames for part in frame))
    responses = []
    for request in requests:
        size = int.from_bytes(_read(connection, _SIZE_BYTES), "big")
        responses.append(decode_response(request.__api_key__, request.__version__, _read(connection, size))[1])
    return responses


def _read(connection: socket.socket, size: int) -> bytes:
    data = bytearray()
    while len(data) < size:
        part = connection.recv(size - len(data))
        if not part:
            raise ConnectionResetError("The broker has closed the connection.")
        data += part
    return bytes(data)
