"""Sends the batches of a link's partitions to the brokers of the source that lead them, in Produce requests of its own.

- Each broker has one connection for this alone. Kafka's broker takes the next request of a connection when it has answered the
  one before, and that waits for its replicas. So a few requests are under way at most, and what comes meanwhile shares the next
  one: a batch of each partition.
- Batches wait while a partition's leader is looked for. What was under way when a connection ended is lost.
"""

import asyncio
from collections.abc import Iterable
from typing import Any, Final
from weakref import WeakKeyDictionary

from raylog.leader.environment import Environment
from raylog.leader.links.partition_writes import Batch, PartitionWrites
from raylog.leader.sources import Sources
from raylog.leader.tasks import Tasks
from raylog.model.errors import RaylogError, RetryError
from raylog.model.logs import fields
from raylog.source.cluster import LED_ELSEWHERE, SourceCluster
from raylog.source.connection import SourceConnection
from raylog.source.records import VERSIONS, produce_request

_REQUEST_BYTES: Final = 8 * 1024 * 1024
"""A request takes no further batch once it has this much."""
_PAUSE_S_MIN: Final = 0.02
_TELL_S: Final = 30.0
"""How often the log says why nothing can be sent."""

_Batches = list[tuple[PartitionWrites, Batch]]


class Sender:
    """One for each link."""

    def __init__(self, link: str, sources: Sources, environment: Environment) -> None:
        self._link = link
        self._sources = sources
        self._environment = environment
        self._leaderless: dict[PartitionWrites, None] = {}
        """Partitions with batches whose leader in the source is looked for."""
        self._is_looking = False
        self._leaders: WeakKeyDictionary[PartitionWrites, _Broker] = WeakKeyDictionary()
        """The broker that leads a partition, where that is known."""
        self._brokers: dict[int, _Broker] = {}
        self._tasks = Tasks(environment.fail)
        self._failures = 0
        """Since a connection was opened last."""
        self._quiet_until_s = 0.0
        """The log has a reason already. There are others at each attempt, and for each partition."""

    def wake(self, partition: PartitionWrites) -> None:
        """It may have a batch that can leave."""
        if not partition.has_batches:
            return
        leader = self._leaders.get(partition)
        if leader is not None and not leader.is_closed:
            leader.wake(partition)
            return
        self._leaderless[partition] = None
        if not self._is_looking:
            self._is_looking = True
            self._tasks.begin(self._find_leaders())

    def lost(self, partition: PartitionWrites) -> None:
        """Its leader in the source is another one now."""
        leader = self._leaders.pop(partition, None)
        if leader is not None:
            leader.cluster.forget_leaders()

    def stop(self) -> None:
        """Idempotent."""
        self._tasks.cancel()
        for broker in self._brokers.values():
            broker.stop()

    def opened(self) -> None:
        """The source is there."""
        self._failures, self._quiet_until_s = 0, 0.0

    def away(self, waiting: Iterable[PartitionWrites], error: RaylogError) -> None:
        """A broker has no connection any more. What waits for it looks for its leader again."""
        self._failures += 1
        now_s = self._environment.clock.monotonic()
        if now_s >= self._quiet_until_s:
            self._quiet_until_s = now_s + _TELL_S
            self._environment.logger.warning(
                "what producers send cannot be passed on to the source of a link",
                extra=fields(link=self._link, error=error),
            )
        for partition in waiting:
            self.wake(partition)

    async def _find_leaders(self) -> None:
        retry_s = self._environment.limits.links.retry_s
        while waiting := [partition for partition in self._leaderless if partition.has_batches]:
            if self._failures:
                await self._environment.clock.sleep(min(retry_s, _PAUSE_S_MIN * 2.0 ** min(self._failures, 10)))
            if self._sources.link(self._link) is None:
                self._failures += 1
                continue
            cluster = self._sources.cluster(self._link)
            try:
                leaders = await cluster.leaders({partition.hosted.topic_name for partition in waiting})
            except RaylogError as error:
                self.away((), error)
                continue
            for partition in [each for each in waiting if each.place in leaders]:
                del self._leaderless[partition]
                leader = self._leaders[partition] = self._broker(cluster, leaders[partition.place])
                leader.wake(partition)
            if self._leaderless:
                cluster.forget_leaders()
                self._failures += 1
        self._leaderless.clear()
        self._is_looking = False

    def _broker(self, cluster: SourceCluster, number: int) -> "_Broker":
        found = self._brokers.get(number)
        if found is None or found.is_closed or found.cluster is not cluster:
            found = self._brokers[number] = _Broker(self, cluster, number, self._environment)
        return found


class _Broker:
    """A connection to one broker, from its opening to its end."""

    def __init__(self, sender: Sender, cluster: SourceCluster, number: int, environment: Environment) -> None:
        self.cluster = cluster
        self.is_closed = False
        self._sender = sender
        self._number = number
        self._limits = environment.limits.links
        self._ready: dict[PartitionWrites, None] = {}
        """Partitions with a batch that may leave. Those that were served last are at the end."""
        self._asked: dict[asyncio.Future[Any], _Batches] = {}
        self._is_sending = False
        self._connection: SourceConnection | None = None
        self._tasks = Tasks(environment.fail)
        self._tasks.begin(self._open())

    def wake(self, partition: PartitionWrites) -> None:
        self._ready[partition] = None
        self._send_soon()

    def stop(self) -> None:
        self.is_closed = True
        self._tasks.cancel()
        self._asked.clear()
        if self._connection is not None:
            self._connection.abort()

    async def _open(self) -> None:
        try:
            self._connection = await self.cluster.open(self._number)
        except RaylogError as error:
            self._close(error)
        else:
            self._sender.opened()
            self._send_soon()

    def _close(self, error: RaylogError) -> None:
        """Everything that is under way gets lost now, before anything else leaves for its partitions."""
        asked, self._asked = self._asked, {}
        ready, self._ready = self._ready, {}
        self.stop()
        for batches in asked.values():
            for partition, batch in batches:
                partition.lost(batch, was_sent=True)
        self._sender.away(ready, error)

    def _send_soon(self) -> None:
        """What comes in the same turn of the loop shares the request."""
        if self._ready and self._connection is not None and not self._is_sending:
            self._is_sending = True
            asyncio.get_running_loop().call_soon(self._send)

    def _send(self) -> None:
        self._is_sending = False
        while not self.is_closed and len(self._asked) < self._limits.write_requests_max and (batches := self._take()):
            assert self._connection is not None
            lowest, highest = VERSIONS
            asked = [(partition.place, batch.records) for partition, batch in batches]
            request = produce_request(asked, self._limits, batches[0][1].transactional_id)
            try:
                answer = self._connection.ask(request, lowest=lowest, highest=highest)
            except RaylogError as error:
                for partition, batch in batches:
                    partition.lost(batch, was_sent=False)
                self._close(error)
                return
            self._asked[answer] = batches
            self._tasks.begin(self._wait(self._connection, answer))

    def _take(self) -> _Batches:
        """The batches of the next request: one of each partition, and all of one transaction or of none."""
        found: _Batches = []
        size_bytes = 0
        for partition in list(self._ready):
            batch = partition.next()
            if batch is not None and found and batch.transactional_id != found[0][1].transactional_id:
                continue
            del self._ready[partition]
            if batch is not None:
                partition.send(batch)
                found.append((partition, batch))
                self._ready[partition] = None  # it may have another one
                size_bytes += batch.header.size_bytes
                if size_bytes >= _REQUEST_BYTES:
                    break
        return found

    async def _wait(self, connection: SourceConnection, answer: asyncio.Future[Any]) -> None:
        """A broker that owes an answer for too long is away, whatever its connection seems to be."""
        try:
            response = await connection.answer_in_time(answer, self._limits.answer_s_max)
        except TimeoutError:
            self._close(RetryError(f"Broker {self._number} has not answered for {self._limits.answer_s_max:g} s."))
            return
        except RaylogError as error:
            if not self.is_closed:
                self._close(error)
            return
        found = {(topic.name, part.index): part for topic in response.responses for part in topic.partition_responses}
        for partition, batch in self._asked.pop(answer, ()):
            part = found.get(partition.place)
            if part is None:
                partition.lost(batch, was_sent=True)
            else:
                partition.answered(batch, part)
                if part.error_code in LED_ELSEWHERE:
                    self._sender.lost(partition)
            self._sender.wake(partition)
        self._send_soon()
