"""Sends Kafka requests that librdkafka does not have, or not in this number, over a connection of their own.

The connection uses librdkafka's settings for TLS and SASL, so that there is only one set of them.
"""

import socket
import ssl
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Final

from raylog.client.tokens import mechanism_of, new_token
from raylog.model.config import HostPort
from raylog.model.errors import InvalidError, RaylogError, RetryError
from raylog.source.login import EXTENSIONS, OAUTHBEARER, log_in
from raylog.source.settings import tls_context

DEFAULT_BOOTSTRAP_SERVER: Final = "127.0.0.1:9092"

_SIZE_BYTES = 4
_FETCH, _HANDSHAKE, _API_VERSIONS, _DESCRIBE_CONFIGS, _AUTHENTICATE = 1, 17, 18, 32, 36

_START_S_MAX = 3.0
"""How long to wait for a broker that takes no connection. Another process of a node has its port sooner."""
_PAUSE_S = 0.2


@dataclass(frozen=True, slots=True, kw_only=True)
class Servers:
    """Where a cluster is, how to log in there, and how long to wait for an answer."""

    bootstrap: str
    timeout_s: float
    properties: Mapping[str, str] = field(default_factory=dict)
    """librdkafka's settings."""

    @property
    def timeout(self) -> timedelta:
        """For a field of a request, which has whole milliseconds."""
        return timedelta(milliseconds=int(self.timeout_s * 1000))

    def away(self) -> RetryError:
        return RetryError(
            f"No Kafka broker answers at {self.bootstrap} within {self.timeout_s:g} s: start one with 'raylog serve', or "
            "name another with --bootstrap-server."
        )


class UnreachableError(RetryError):
    """The broker takes no connection, so it was not asked."""


class ClosedError(RetryError):
    """The broker closed the connection instead of an answer."""


def ask(servers: Servers, api_key: int, api_version: int, **values: Any) -> Any:
    """Send a request of these plain values to the first bootstrap server that can be reached, and return the answer. Raises
    RetryError when nobody answers, and InvalidError for wrong settings or credentials."""
    request = request_of(api_key, api_version, **values)
    return _ask_any(servers, request, min(servers.timeout_s, _START_S_MAX))


def request_of(api_key: int, api_version: int, **values: Any) -> Any:
    """A request of plain values. Kafka's schemas are imported only now, so that ``raylog --help`` stays fast."""
    from raylog.protocol import messages

    return messages.request_of(api_key, api_version, **values)


def fetch_request(topic: str, offsets: Mapping[int, int], bytes_max: int, partition_bytes_max: int) -> Any:
    """A request for what some partitions have from these offsets on. It waits for nothing."""
    parts = [
        {"partition": number, "fetch_offset": offset, "partition_max_bytes": partition_bytes_max}
        for number, offset in offsets.items()
    ]
    topics = [{"topic": topic, "partitions": parts}]
    return request_of(_FETCH, 4, max_wait=timedelta(0), min_bytes=0, max_bytes=bytes_max, topics=topics)


def raise_refusal(answer: Any, error: type[RaylogError], begin: str) -> None:
    """If an answer has an error, raise it in a sentence that begins so."""
    if answer.error_code:
        raise error(f"{begin}: {answer.error_message or answer.error_code.name}")


def _ask_any(servers: Servers, request: Any, wait_s: float) -> Any:
    """Ask the bootstrap servers in turn. While none takes a connection, one may be starting, and gets some time."""
    give_up_s = time.monotonic() + wait_s
    while True:
        for broker in servers.bootstrap.split(","):
            try:
                return ask_all(servers, broker, [request])[0]
            except UnreachableError as error:
                unreachable = error
        if time.monotonic() + _PAUSE_S > give_up_s:
            raise unreachable
        time.sleep(_PAUSE_S)


def greet(servers: Servers) -> None:
    """Log in at the first server that takes a connection. Raises the errors of ``ask``, and waits for none to start."""
    _ask_any(servers, request_of(_API_VERSIONS, 0), 0.0)


def newest_version(servers: Servers, broker: str, api_key: int, version_max: int) -> int:
    """Return the newest version of an API that the broker has, up to ``version_max``. Raises InvalidError if it has none, and the
    errors of ``ask``."""
    (answer,) = ask_all(servers, broker, [request_of(_API_VERSIONS, 0)])
    for api in answer.api_keys:
        if api.api_key == api_key:
            return min(int(api.max_version), version_max)
    raise InvalidError(f"{broker} is too old for this: it does not know Kafka's request {api_key}.")


def describe_resource(servers: Servers, resource_type: int, name: str, *, with_texts: bool = False) -> Any:
    """Return the result of DescribeConfigs for one resource. ``with_texts``: it says what each setting means."""
    resource = {"resource_type": resource_type, "resource_name": name, "configuration_keys": None}
    answer = ask(
        servers, _DESCRIBE_CONFIGS, 4, resources=[resource], include_synonyms=False, include_documentation=with_texts
    )
    [result] = answer.results
    return result


def ask_all(servers: Servers, broker: str, requests: Sequence[Any]) -> list[Any]:
    """Send requests to one broker, and return their answers. Raises the same errors."""
    protocol = servers.properties.get("security.protocol", "plaintext").upper()
    try:
        with _connect(servers, broker, is_encrypted=protocol.endswith("SSL")) as connection:
            if protocol.startswith("SASL"):
                _log_in(connection, servers.properties)
            return _ask_all(connection, requests)
    except ssl.SSLCertVerificationError as error:
        raise InvalidError(
            f"No encrypted connection to {broker}: its certificate is not trusted ({error.verify_message}). Name its authority's "
            "file by ssl.ca.location."
        ) from error
    except ssl.SSLError as error:
        raise InvalidError(f"No encrypted connection to {broker}: {error.reason or error}.") from error
    except ConnectionError as error:
        wants = "" if protocol.endswith("SSL") else " If it takes only encrypted connections, set security.protocol."
        raise ClosedError(
            f"{broker} closed the connection before it answered: it may be starting again. Try again in a moment.{wants}"
        ) from error
    except OSError as error:
        raise servers.away() from error


def certificate_of(servers: Servers, broker: str) -> bytes:
    """Return the certificate that a broker shows, as DER. Raises OSError, and InvalidError for wrong settings."""
    with _connect(servers, broker, is_encrypted=True) as connection:
        assert isinstance(connection, ssl.SSLSocket)
        return connection.getpeercert(binary_form=True) or b""


def _connect(servers: Servers, broker: str, *, is_encrypted: bool) -> socket.socket:
    address = HostPort.parse(broker)
    tls = tls_context(servers.properties) if is_encrypted else None
    try:
        plain = socket.create_connection((address.host, address.port), servers.timeout_s)
    except OSError as error:
        raise UnreachableError(str(servers.away())) from error
    return plain if tls is None else tls.wrap_socket(plain, server_hostname=address.host)


def _log_in(connection: socket.socket, properties: Mapping[str, str]) -> None:
    mechanism = mechanism_of(properties)
    answer = _ask(connection, _HANDSHAKE, 1, mechanism=mechanism)
    if answer.error_code:
        raise InvalidError(f"sasl.mechanism is '{mechanism}', but the cluster takes: {', '.join(answer.mechanisms)}.")
    secret = new_token(properties) if mechanism == OAUTHBEARER else properties.get("sasl.password", "")
    login = log_in(mechanism, properties.get("sasl.username", ""), secret, properties.get(EXTENSIONS, ""))
    token = next(login)
    with suppress(StopIteration):
        while True:
            answer = _ask(connection, _AUTHENTICATE, 2, auth_bytes=token.encode())
            if answer.error_code:
                raise InvalidError(f"The login has failed: {answer.error_message}")
            token = login.send(bytes(answer.auth_bytes).decode())


def _ask(connection: socket.socket, api_key: int, api_version: int, **values: Any) -> Any:
    return _ask_all(connection, [request_of(api_key, api_version, **values)])[0]


def _ask_all(connection: socket.socket, requests: Sequence[Any]) -> list[Any]:
    from raylog.protocol.wire import decode_response, encode_request

    frames = (encode_request(request, correlation_id=1, client_id="raylog-cli") for request in requests)
    connection.sendall(b"".join(part for frame in frames for part in frame))
    answers = []
    for request in requests:
        size = int.from_bytes(_read(connection, _SIZE_BYTES), "big")
        answers.append(decode_response(request.__api_key__, request.__version__, _read(connection, size))[1])
    return answers


def _read(connection: socket.socket, size: int) -> bytes:
    data = bytearray()
    while len(data) < size:
        part = connection.recv(size - len(data))
        if not part:
            raise ConnectionResetError("The broker has closed the connection.")
        data += part
    return bytes(data)
