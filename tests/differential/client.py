"""A client of one system, which hides the values that each system chooses for itself."""

import copy
import select
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, nullcontext
from typing import Any, Self
from uuid import UUID

from tests.differential.batches import Batch, decode_batches
from tests.differential.messages import Api, Message, decode, encode, errors, mapped

PATIENCE_S = 60.0
TIMEOUT_MS = 50_000
NOW = "now"
"""Replaces each time that a broker has read from its clock. Requests have no times from the duration of the seed."""
UNISSUED = 1 << 50
"""A producer id that neither system gives out."""

_TIMES = {"timestamp", "max_timestamp", "last_timestamp", "log_append_time", "transaction_start_time"}
TRANSIENT = {
    "NOT_LEADER_OR_FOLLOWER",
    "LEADER_NOT_AVAILABLE",
    "NOT_COORDINATOR",
    "COORDINATOR_NOT_AVAILABLE",
    "COORDINATOR_LOAD_IN_PROGRESS",
    "CONCURRENT_TRANSACTIONS",
    "NOT_ENOUGH_REPLICAS",
}


def attempts() -> Iterator[None]:
    """Yield at growing intervals, until the pauses add up to ``PATIENCE_S``. A busy machine thus gets more time."""
    waited_s = 0.0
    while waited_s < PATIENCE_S:
        yield
        pause_s = min(0.5, 0.002 + waited_s / 2)
        time.sleep(pause_s)
        waited_s += pause_s


def wait_for(what: str, is_done: Callable[[], object]) -> None:
    if not any(is_done() for _ in attempts()):
        raise TimeoutError(f"Timed out waiting for {what}.")


def now_ms() -> int:
    return time.time_ns() // 1_000_000


class _Aliases:
    """Numbers a system's ids in their order of appearance."""

    def __init__(self, alias_of: Callable[[int], Any]) -> None:
        self._alias_of = alias_of
        self._aliases: dict[Any, Any] = {}

    def __contains__(self, real: Any) -> bool:
        return real in self._aliases

    def alias(self, real: Any) -> Any:
        return self._aliases.setdefault(real, self._alias_of(len(self._aliases) + 1))

    def real(self, alias: Any) -> Any:
        return next((real for real, known in self._aliases.items() if known == alias), alias)


class Client:
    """Sends one request at a time. Its caller sees aliases for the ids of producers, topics and members."""

    def __init__(self, name: str, address: str, began_ms: int) -> None:
        self.name = name
        self.half_closes = False
        """Whether it shuts down its sending side after each request, as ``nc -N`` does."""
        host, port = address.rsplit(":", 1)
        self._address = (host, int(port))
        self._began_ms = began_ms
        self._socket: socket.socket | None = None
        self._producers = _Aliases(int)
        self._topics = _Aliases(lambda number: UUID(int=100 + number))
        self._members = _Aliases("member-{}".format)

    @property
    def is_connected(self) -> bool:
        """Between requests, a socket is readable only if the broker has closed it."""
        return self._socket is not None and not select.select([self._socket], [], [], 0)[0]

    def with_own_connection(self) -> Self:
        """Return another client that shares this one's aliases."""
        other = copy.copy(self)
        other._socket = None
        return other

    def ask(self, api: Api, request: Message, version: int | None = None, *, retries: bool = True) -> Message:
        """Send a request, by default in its newest version, and repeat it while a leader or coordinator is busy."""
        version = api.versions[-1] if version is None else version
        frame = encode(api, version, mapped(request, self._outgoing))
        for _ in attempts():
            received = self._exchange(frame)
            assert received or not self.half_closes, f"{self.name} has not responded to {api.name} after a half-close."
            response = decode(api, version, received) if received else {"error_code": "CONNECTION_CLOSED"}
            if not received or self.half_closes or (api is Api.PRODUCE and errors(response)):
                self.close()  # or else Raylog would hold back later batches until the failed one is retried
            if not (retries and errors(response) & TRANSIENT):
                break
        if api is Api.DESCRIBE_PRODUCERS:
            response = mapped(response, self._without_strangers)
        return mapped(response, self._incoming)

    def ask_at_once(
        self,
        api: Api,
        requests: list[tuple[Message, int]],
        while_sending: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> list[Message]:
        """Send each request in its version on a connection of its own, and only then read the responses."""
        with ExitStack() as stack:
            asked = [(stack.enter_context(closing(self.with_own_connection())), *each) for each in requests]
            for client, _, _ in asked:
                client.ask(Api.METADATA, {"topics": []}, 1)  # the broker has then accepted the connection
            with while_sending():
                for client, request, version in asked:
                    client._connected().sendall(encode(api, version, mapped(request, self._outgoing)))
            return [mapped(decode(api, version, client._receive()), self._incoming) for client, _, version in asked]

    def send_and_close(self, api: Api, request: Message, version: int) -> None:
        """Send a request, and close the connection without reading the response."""
        self._connected().sendall(encode(api, version, mapped(request, self._outgoing)))
        self.close()

    def close(self) -> None:
        """Close the connection. The next request opens another."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _connected(self) -> socket.socket:
        self._socket = self._socket or socket.create_connection(self._address, PATIENCE_S)
        return self._socket

    def _exchange(self, frame: bytes) -> bytes:
        connection = self._connected()
        connection.sendall(frame)
        if self.half_closes:
            connection.shutdown(socket.SHUT_WR)
        return self._receive()

    def _receive(self) -> bytes:
        with self._connected().makefile("rb") as file:
            return file.read(int.from_bytes(file.read(4)))

    def _outgoing(self, field: str, value: Any) -> Any:
        if isinstance(value, Batch):
            return value.encoded(self._producers.real(value.producer_id))
        aliases = self._aliases_of(field, value)
        return aliases.real(value) if aliases else value

    def _without_strangers(self, field: str, value: Any) -> Any:
        """Hide the ids of other seeds' producers in Kafka's internal topics, which would use up aliases."""
        return UNISSUED if field == "producer_id" and value not in self._producers else value

    def _incoming(self, field: str, value: Any) -> Any:
        if field == "records":
            return mapped(decode_batches(value or b""), self._incoming)
        if field in _TIMES and self._began_ms - 1000 <= value <= now_ms() + 1000:
            return NOW
        aliases = self._aliases_of(field, value)
        return aliases.alias(value) if aliases else value

    def _aliases_of(self, field: str, value: Any) -> _Aliases | None:
        if field.endswith("producer_id") and 0 <= value != UNISSUED:
            return self._producers
        if field == "topic_id" and value and value.int:
            return self._topics
        return self._members if field in ("member_id", "leader") and value else None
