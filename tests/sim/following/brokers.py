"""A client's metadata, and its connection to each broker.

The rules follow librdkafka's ``rdkafka_metadata.c`` and ``rdkafka_topic.c``, and Java's ``NetworkClient``.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from math import inf
from random import Random
from typing import Any

from tests.sim import kafka
from tests.sim.following.checks import MetadataAges
from tests.sim.kafka import Api, Gone, Part
from tests.sim.producer.profiles import Profile
from tests.sim.producer.wiretap import TimedConnection
from tests.sim.trace import Trace

_API_VERSIONS = Api(18, 3)
_RECONNECT_S = (0.04, 0.15)
_BACKOFF_S, _BACKOFF_S_MAX = 0.1, 1.0

Address = tuple[str, int]


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientSettings:
    name: str
    client_id: str
    profile: Profile
    bootstrap: Address
    topics: Sequence[str]
    refresh_s: float
    creates_topics: bool = True
    request_s_max: float | None = None
    """The timeout for setting up a connection, and for a Metadata request."""


class BrokerConnection(TimedConnection):
    def __init__(self, client_id: str) -> None:
        super().__init__(client_id)
        self.closed = asyncio.Event()
        self.sent_s = 0.0
        self.is_broken = False
        """Whether the network broke it, as opposed to a close by either side."""

    def send_one_way(self, api: Api, kind: str, /, **values: Any) -> None:
        self.sent_s = self._loop.time()
        super().send_one_way(api, kind, **values)

    def connection_closed(self, error: Exception | None) -> None:
        super().connection_closed(error)
        self.closed.set()


class Brokers:
    def __init__(self, settings: ClientSettings, rng: Random, trace: Trace, ages: MetadataAges) -> None:
        self.settings = settings
        self.leaders: dict[Part, Address | None] = {}
        self.connections: dict[Address, BrokerConnection] = {}
        self.on_change: Callable[[], None] = lambda: None
        """Called when the client may be able to send more."""
        self._profile = settings.profile
        self._rng = rng
        self._trace = trace
        self._ages = ages
        self._loop = asyncio.get_running_loop()
        self._epochs: dict[Part, int] = {}
        self._tasks: dict[Address, asyncio.Task[None]] = {}
        self._throttled_until_s: dict[Address, float] = {}
        self._stale = set(settings.topics)
        self._is_due = False
        self._queries = 0
        """The number of Metadata requests in flight."""
        self._backoff_s = _BACKOFF_S
        self._is_closed = False
        self._query_timer: asyncio.TimerHandle | None = None
        self._query_at_s = 0.0
        self._loop.call_later(rng.uniform(0.5, 1) * settings.refresh_s, self._refresh_periodically)
        self.refresh(settings.topics)

    def close(self) -> None:
        self._is_closed = True
        for connection in self.connections.values():
            connection.close()
        for task in self._tasks.values():
            task.cancel()

    # Connections

    def ready(self, address: Address) -> BrokerConnection | None:
        """Return the connection to a broker if it can take a request now. Start to connect if there is none."""
        if address not in self._tasks and not self._is_closed:
            self._tasks[address] = self._loop.create_task(self._connect(address))
        connection = self.connections.get(address)
        if connection is None or connection.is_closed or connection.requests_in_flight >= self._profile.requests_max:
            return None
        return connection if self._loop.time() >= self._throttled_until_s.get(address, -inf) else None

    def any_ready(self) -> BrokerConnection | None:
        """Return the connection for a request that any broker can serve."""
        ready = [one for address in self.connections if (one := self.ready(address))]
        if not ready:
            self.ready(self._rng.choice(self._candidates()))
            return None
        self._rng.shuffle(ready)
        if self._profile.repeats_queries:
            return min(ready, key=lambda one: int(self._loop.time() - one.sent_s))
        return min(ready, key=lambda one: one.requests_in_flight)

    def _candidates(self) -> Sequence[Address]:
        return [one for one in self.leaders.values() if one] or [self.settings.bootstrap]

    def throttle(self, address: Address, seconds: float) -> None:
        until_s = self._loop.time() + seconds
        if seconds and self._profile.obeys_throttle and until_s > self._throttled_until_s.get(address, -inf):
            self._throttled_until_s[address] = until_s
            self._loop.call_later(seconds + 0.001, self._changed)

    def break_one(self) -> None:
        if connections := [one for one in self.connections.values() if not one.is_closed]:
            connection = self._rng.choice(connections)
            self._trace.event("break", f"{self.settings.name} - {connection.gateway}")
            connection.is_broken = True
            connection.abort()

    async def _connect(self, address: Address) -> None:
        name, version = self._profile.software
        with suppress(Gone, OSError):
            factory = partial(BrokerConnection, self.settings.client_id)
            async with asyncio.timeout(self.settings.request_s_max):
                _, connection = await self._loop.create_connection(factory, *address)
            software = {"client_software_name": name, "client_software_version": version}
            await self._limited(connection, connection.send(_API_VERSIONS, "ApiVersions", **software))
            self.connections[address] = connection
            self._changed()
            await connection.closed.wait()
            del self.connections[address]
            self._trace.event("disconnected", f"{self.settings.name} from {connection.gateway}")
        self.refresh(self.settings.topics)
        await asyncio.sleep(self._rng.uniform(*_RECONNECT_S))
        del self._tasks[address]
        self._changed()

    def _limited(self, connection: BrokerConnection, response: asyncio.Future[Any]) -> asyncio.Future[Any]:
        if self.settings.request_s_max is not None:
            timer = self._loop.call_later(self.settings.request_s_max, connection.abort)
            response.add_done_callback(lambda _: timer.cancel())
        return response

    def _changed(self) -> None:
        self.query_if_due()
        self.on_change()

    # Metadata

    def refresh(self, topics: Iterable[str]) -> None:
        """Request these topics' metadata, and repeat that until their partitions have leaders."""
        self._stale.update(topics)
        timer = self._query_timer
        if timer is None or (self._profile.repeats_queries and self._query_at_s > self._loop.time() + 1.2 * _BACKOFF_S):
            if timer is not None:
                timer.cancel()
            self._backoff_s = _BACKOFF_S
            self._query_repeatedly()

    def query_if_due(self) -> None:
        """Metadata takes precedence, so call this before other requests use up a connection's limit."""
        if self._is_closed or not self._is_due or (self._queries and not self._profile.repeats_queries):
            return
        if connection := self.any_ready():
            self._is_due = False
            self._queries += 1
            topics = sorted(self._stale) if self._profile.repeats_queries else self.settings.topics
            self._query(connection, topics).add_done_callback(partial(self._handle_metadata, connection))

    def follow_hint(self, part: Part, hint: Any, endpoints: Iterable[Any]) -> None:
        for broker in endpoints:
            if broker.node_id == hint.leader_id:
                self._trace.event("hint", f"{self.settings.name} {part} {broker.host}")
                self._set_leader(part, (broker.host, broker.port), hint.leader_epoch)

    async def is_current(self) -> bool:
        """Return whether a refresh would change no leader. The client learns nothing from this."""
        with suppress(Gone):
            if connection := self.any_ready():
                shown = _leaders_in(await self._query(connection, self.settings.topics))
                return all(address and self.leaders.get(part) == address for part, address, _ in shown)
        return False

    def _refresh_periodically(self) -> None:
        if not self._is_closed:
            self.refresh(self.settings.topics)
            self._loop.call_later(self.settings.refresh_s, self._refresh_periodically)

    def _query_repeatedly(self) -> None:
        self._query_timer = None
        if self._stale and not self._is_closed:
            self._query_at_s = self._loop.time() + self._backoff_s * self._rng.uniform(0.8, 1.2)
            self._query_timer = self._loop.call_at(self._query_at_s, self._query_repeatedly)
            self._backoff_s, self._is_due = min(2 * self._backoff_s, _BACKOFF_S_MAX), True
            self.query_if_due()

    def _query(self, connection: BrokerConnection, topics: Iterable[str]) -> asyncio.Future[Any]:
        topic = partial(kafka.part_of, kafka.METADATA, "MetadataRequestTopic", topic_id=None)
        response = connection.send(
            kafka.METADATA,
            "Metadata",
            topics=tuple(topic(name=name) for name in topics),
            allow_auto_topic_creation=self.settings.creates_topics,
            include_topic_authorized_operations=False,
        )
        return self._limited(connection, response)

    def _handle_metadata(self, connection: BrokerConnection, response: asyncio.Future[Any]) -> None:
        self._queries -= 1
        if response.exception() is None:
            before = dict(self.leaders)
            for part, address, epoch in _leaders_in(response.result()):
                self._ages.note(connection.gateway, part, epoch, self._loop.time())
                self._set_leader(part, address, epoch)
                self._stale.discard(part.topic)
            self._is_due = self._is_due and bool(self._stale)
            leaderless = {part.topic for part, address in self.leaders.items() if address is None}
            if self.leaders != before:
                hosts = " ".join(address[0] if address else "none" for address in self.leaders.values())
                text = f"{self.settings.name} by {connection.gateway}: {hosts}"
                self._trace.event("leaderless" if leaderless else "leaders", text)
            self._stale |= leaderless
            if self._query_timer is None:
                self.refresh(leaderless)
        self._changed()

    def _set_leader(self, part: Part, address: Address | None, epoch: int) -> None:
        if epoch == -1 or epoch >= self._epochs.get(part, -1):
            self.leaders[part], self._epochs[part] = address, epoch


def _leaders_in(metadata: Any) -> list[tuple[Part, Address | None, int]]:
    addresses = {broker.node_id: (broker.host, broker.port) for broker in metadata.brokers}
    return [
        (Part(topic.name, one.partition_index), addresses.get(one.leader_id), one.leader_epoch)
        for topic in metadata.topics
        for one in topic.partitions
    ]
