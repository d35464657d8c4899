"""Lets leader processes and the controller send any request to any broker of a link's source cluster.

- Brokers, partition leaders and coordinators are discovered on first use and cached. A caller that receives
  NOT_LEADER_OR_FOLLOWER or NOT_COORDINATOR must call ``forget_leaders`` or ``forget_coordinator`` to invalidate the
  cache.
- A topic that was created again since it was linked is *replaced*, and its partitions have no leaders.
- Requests to one broker share a connection and are sent in call order. A request that may block at the broker should
  pass ``alone=True``, which gives it a dedicated connection.
- RetryError means that the source is unavailable or too slow, and the request may or may not have taken effect.
  InvalidError means that the operator must fix the link's settings or its user's permissions.
"""

import asyncio
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager, nullcontext
from dataclasses import replace
from typing import Any, Final

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.model.config import HostPort
from raylog.model.errors import InvalidError, RaylogError, RetryError
from raylog.model.ids import TopicId
from raylog.model.limits.links import LinkLimits
from raylog.model.links import Link
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.tasks import discard_result, wait_and_discard
from raylog.protocol.client.oauth import TokenCache
from raylog.protocol.kafka.configs import DescribeConfigsRequest, DescribeConfigsResource
from raylog.protocol.kafka.groups import FindCoordinatorRequest
from raylog.protocol.kafka.topics import MetadataRequest, MetadataRequestTopic
from raylog.protocol.values import i8, topic_name
from raylog.source.connection import SourceConnection
from raylog.source.settings import Access, addresses

GROUPS: Final = 0
TRANSACTIONS: Final = 1
"""The coordinator key types of FindCoordinator."""

NOT_LEADER_ERRORS: Final = frozenset(
    {
        ErrorCode.not_leader_or_follower,
        ErrorCode.leader_not_available,
        ErrorCode.replica_not_available,
        ErrorCode.unknown_topic_or_partition,
        ErrorCode.unknown_topic_id,
        ErrorCode.inconsistent_topic_id,
        ErrorCode.fenced_leader_epoch,
        ErrorCode.unknown_leader_epoch,
        ErrorCode.kafka_storage_error,
    }
)
"""Error codes meaning that the broker does not currently lead the partition, and has appended nothing."""

NOT_COORDINATOR_ERRORS: Final = frozenset({ErrorCode.not_coordinator, ErrorCode.coordinator_not_available})
RETRIABLE_COORDINATOR_ERRORS: Final = NOT_COORDINATOR_ERRORS | {ErrorCode.coordinator_load_in_progress}
"""Error codes meaning that the broker is not the coordinator, or is still loading its state."""

_COORDINATORS_MAX: Final = 10_000
"""The maximum number of cached coordinators. Some clients use a new group id or transactional id for every run."""
_ANY: Final = -1
"""The broker id that selects any reachable broker."""
_TOPIC: Final = 2
_RAYLOG_SETTING: Final = "raylog.wal"


class SourceCluster:
    """A client for one source cluster. It connects on first use, and must be used from a single event loop."""

    def __init__(self, link: Link, *, clock: Clock, limits: LinkLimits) -> None:
        self.link = link
        self._clock = clock
        self._limits = limits
        self._addresses = addresses(link.bootstrap)
        self._tokens = TokenCache(clock)
        self._brokers: dict[int, HostPort] = {}
        self._leaders: dict[tuple[str, int], int] = {}
        self._coordinators: dict[tuple[int, str], int] = {}
        self._shared: dict[int, asyncio.Task[SourceConnection]] = {}
        """The connections that requests share, by broker."""
        self._free: dict[int, list[SourceConnection]] = {}
        """Idle dedicated connections that can be reused, by broker."""
        self._connections: list[SourceConnection] = []
        """Every connection that may still be open."""
        self._backoffs: dict[int, tuple[float, type[RaylogError], str]] = {}
        """For each unreachable broker, the end of its reconnect backoff, and the last error's type and message."""
        self._topics: set[str] = set()
        """Every topic whose partition leaders a caller has requested."""
        self._found: frozenset[str] = frozenset()
        """The topics covered by the cached partition leaders."""
        self._ids: dict[str, TopicId | None] = {}
        """The id that each topic had in the latest Metadata response that listed it."""
        self._is_raylog: bool | None = None
        self._finding = asyncio.Lock()
        self._is_closed = False

    async def ask(
        self,
        request: Payload,
        *,
        lowest: int = 0,
        highest: int,
        broker: int = _ANY,
        client_id: str | None = None,
        alone: bool = False,
        timeout_s: float | None = None,
    ) -> Any:
        """Send a request to ``broker`` in the source cluster, or by default to any broker, and return the response.
        Raises RetryError or InvalidError.

        The request uses the highest version from ``lowest`` to ``highest`` that the broker supports. ``client_id``
        identifies the client on whose behalf it is sent. Set ``alone`` to use a dedicated connection, for a request
        that may block at the broker.

        A timeout closes the connection, which also fails the other requests on it.
        """
        seconds = self._limits.answer_s_max if timeout_s is None else timeout_s
        async with self.alone(broker) if alone else nullcontext(await self._share(broker)) as connection:
            try:
                response = connection.ask(request, lowest=lowest, highest=highest, client_id=client_id)
                return await connection.wait_for_response(response, seconds)
            except TimeoutError:
                connection.abort()  # later requests on this connection would be blocked too
                raise RetryError(
                    f"The source of link '{self.link.name}' has not responded for {seconds:g} s."
                ) from None

    @asynccontextmanager
    async def alone(self, broker: int) -> AsyncIterator[SourceConnection]:
        """Borrow a dedicated connection to the broker, on which requests may be pipelined.

        Raises RetryError or InvalidError.
        """
        free = self._free.setdefault(broker, [])
        while free and free[-1].is_closed:
            free.pop()
        connection = free.pop() if free else await self.open(broker)
        try:
            yield connection
        finally:
            if connection.in_flight:
                connection.abort()  # a late response would have no caller waiting for it
            elif not connection.is_closed:
                free.append(connection)

    async def open(self, broker: int) -> SourceConnection:
        """Open a dedicated connection to the broker, on which requests may be pipelined.

        The caller must abort the connection after use. Raises RetryError or InvalidError.

        After a failure to connect, calls for the same broker fail immediately for ``retry_s``. If a specific broker was
        requested, the cached partition leaders and that broker's coordinator entries are also invalidated.
        """
        if self._is_closed:
            raise RetryError(f"Link '{self.link.name}' is closed.")
        until_s, error_type, reason = self._backoffs.get(broker, (0.0, RetryError, ""))
        if self._clock.monotonic() < until_s:
            raise error_type(reason)
        access = await self._access()
        last: RaylogError = RetryError(f"The source of link '{self.link.name}' has no broker {broker}.")
        for address in self._addresses_of(broker):
            try:
                async with asyncio.timeout(self._limits.connect_s_max):
                    size_max = self._limits.answer_bytes_max
                    return self._track(
                        await SourceConnection.open(address, access, self._access, max_frame_bytes=size_max)
                    )
            except TimeoutError:
                last = RetryError(f"The source's broker {address} does not respond.")
            except RaylogError as error:
                last = error
        self._backoffs[broker] = self._clock.monotonic() + self._limits.retry_s, type(last), str(last)
        if broker != _ANY:
            self.forget_leaders()
            self._coordinators = {key: at for key, at in self._coordinators.items() if at != broker}
        raise last

    async def leader_of(self, topic: str, partition: int) -> int:
        """Return the id of the broker that leads the partition. If it currently has no leader, invalidate all cached
        leaders and raise RetryError."""
        found = (await self.leaders((topic,))).get((topic, partition))
        if found is None:
            self.forget_leaders()  # so that the next call refreshes the metadata
            raise RetryError(f"Partition {partition} of topic '{topic}' has no leader in the source.")
        return found

    async def leaders(self, topics: Collection[str]) -> Mapping[tuple[str, int], int]:
        """Return the cached leader broker of each partition, fetching metadata if any of ``topics`` is not cached.

        One Metadata request covers every topic that any caller has requested. Raises RetryError or InvalidError.
        """
        self._topics.update(topics)
        if not self._found.issuperset(topics):
            async with self._finding:
                if not self._found.issuperset(topics):
                    asked = frozenset(self._topics)
                    response = await self.metadata(asked)
                    self._leaders = {
                        (topic.name, part.partition_index): part.leader_id
                        for topic in response.topics
                        for part in topic.partitions
                        if part.leader_id in self._brokers and not self.is_replaced(topic.name)
                    }
                    self._found = asked
        return self._leaders

    def is_replaced(self, topic: str) -> bool:
        """Return whether the source is known to have deleted one of the link's topics and created it again."""
        return self.link.is_replaced(topic, self._ids.get(topic))

    async def is_raylog(self, topic: str) -> bool | None:
        """Return whether the source is a Raylog cluster, which the settings of any of its topics show. Return None if
        it does not describe this topic. Raises RetryError or InvalidError."""
        if self._is_raylog is None:
            asked = DescribeConfigsResource(
                resource_type=i8(_TOPIC), resource_name=topic, configuration_keys=(_RAYLOG_SETTING,)
            )
            for result in (await self.ask(DescribeConfigsRequest(resources=(asked,)), lowest=1, highest=2)).results:
                if result.error_code is ErrorCode.none:
                    self._is_raylog = any(entry.name == _RAYLOG_SETTING for entry in result.configs)
        return self._is_raylog

    def forget_leaders(self) -> None:
        """Invalidate all cached partition leaders, so that the next lookup fetches fresh metadata."""
        self._leaders = {}  # a new dict, because callers may still be using the old one
        self._found = frozenset()

    async def coordinator_of(self, kind: int, name: str) -> int:
        """Return the coordinator's broker id for a group (``GROUPS``) or a transactional id (``TRANSACTIONS``)."""
        found = self._coordinators.get((kind, name))
        if found is not None:
            return found
        request = FindCoordinatorRequest(key_type=i8(kind), coordinator_keys=(name,))
        (given,) = (await self.ask(request, lowest=1, highest=4)).coordinators
        if given.error_code is not ErrorCode.none:
            text = f"The source has no coordinator for '{name}': {given.error_code.name}."
            is_retriable = (
                given.error_code in RETRIABLE_COORDINATOR_ERRORS or given.error_code is ErrorCode.request_timed_out
            )
            raise (RetryError if is_retriable else InvalidError)(text)
        self._brokers[given.node_id] = HostPort(host=given.host, port=given.port)
        if len(self._coordinators) >= _COORDINATORS_MAX:
            self._coordinators.clear()
        self._coordinators[kind, name] = given.node_id
        return int(given.node_id)

    def forget_coordinator(self, kind: int, name: str) -> None:
        self._coordinators.pop((kind, name), None)

    async def brokers(self) -> list[int]:
        """Fetch the ids of the source cluster's current brokers."""
        return [broker.node_id for broker in (await self.metadata(())).brokers]

    async def metadata(
        self, topics: Collection[str] | None, *, lowest: int = 4, with_operations: bool = False, broker: int = _ANY
    ) -> Any:
        """Fetch a MetadataResponse for ``topics``, or for all topics if it is None, and update the cached broker
        addresses. Raises InvalidError if the cluster id is not the one recorded for the link.

        On a source with very many topics, fetching all of them can delay other requests. With ``with_operations``, the
        response includes the operations that the link's user may perform on each topic. A request for a specific
        ``broker`` uses the dedicated connection to it that was used last.
        """
        named = [MetadataRequestTopic(topic_id=None, name=topic_name(name)) for name in topics or ()]
        request = MetadataRequest(
            topics=None if topics is None else tuple(named),
            allow_auto_topic_creation=False,
            include_topic_authorized_operations=with_operations,
        )
        response = await self.ask(request, lowest=lowest, highest=12, broker=broker, alone=broker != _ANY)
        self.check_cluster(response.cluster_id)
        self._brokers = {each.node_id: HostPort(host=each.host, port=each.port) for each in response.brokers}
        ids = {topic.name: topic.topic_id for topic in response.topics if topic.topic_id is not None}
        if any(self._ids.get(name, topic_id) != topic_id for name, topic_id in ids.items()):
            self.forget_leaders()
        self._ids |= ids
        return response

    def check_cluster(self, cluster_id: str | None) -> None:
        """Raise InvalidError if ``cluster_id`` differs from the id recorded when the link was created."""
        if self.link.cluster_id and cluster_id != self.link.cluster_id:
            raise InvalidError(
                f"The brokers at {self.link.bootstrap} belong to another cluster, not the one for which the link was "
                "created."
            )

    async def close(self) -> None:
        """Close all connections, failing in-flight requests with RetryError. Idempotent."""
        self._is_closed = True
        for connection in self._connections:
            connection.abort()
        for task in self._shared.values():
            task.cancel()
        await wait_and_discard(self._shared.values())

    async def _share(self, broker: int) -> SourceConnection:
        task = self._shared.get(broker)
        if task is None or (task.done() and (task.cancelled() or task.exception() or task.result().is_closed)):
            task = self._shared[broker] = asyncio.get_running_loop().create_task(self.open(broker))
            task.add_done_callback(discard_result)  # every caller that waits for it may be cancelled
        if not task.done():
            await asyncio.wait((task,))
        if task.cancelled():  # ``close`` cancelled it, which must not cancel the caller's task
            raise RetryError(f"Link '{self.link.name}' is closed.")
        return task.result()

    async def _access(self) -> Access:
        """Resolve the current connection settings and credentials, fetching an OAuth token if needed."""
        access = Access.of(self.link.settings)
        if access.properties.needs_token and not access.token:
            return replace(access, token=await self._tokens.token(access.properties))
        return access

    def _track(self, connection: SourceConnection) -> SourceConnection:
        """Register a new connection so that ``close`` will close it, and return it. If ``close`` has already been
        called, abort the connection and raise RetryError."""
        if self._is_closed:
            connection.abort()
            raise RetryError(f"Link '{self.link.name}' is closed.")
        self._connections = [*(each for each in self._connections if not each.is_closed), connection]
        return connection

    def _addresses_of(self, broker: int) -> tuple[HostPort, ...]:
        if broker == _ANY:
            return tuple(dict.fromkeys((*self._addresses, *self._brokers.values())))
        return (self._brokers[broker],) if broker in self._brokers else ()
