"""Forwards producers' batches for linked partitions to their leaders in the source cluster, in new Produce requests.

- Each source broker gets one dedicated connection. Kafka processes a connection's requests one at a time, and each
  waits for replication. Only a few requests are therefore kept in flight, and batches that arrive meanwhile share the
  next request, one batch per partition.
- Batches wait while their partition's leader is looked up. Batches in flight when a connection closes are reported as
  lost.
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
from raylog.model.runtime.logs import fields
from raylog.source.cluster import NOT_LEADER_ERRORS, SourceCluster
from raylog.source.connection import SourceConnection
from raylog.source.records import VERSIONS, produce_request

_REQUEST_BYTES: Final = 8 * 1024 * 1024
"""No more batches are added to a request once it reaches this size."""
_PAUSE_S_MIN: Final = 0.02
_WARNING_INTERVAL_S: Final = 30.0
"""The minimum interval between warnings about forwarding failures."""

_Batches = list[tuple[PartitionWrites, Batch]]


class Sender:
    """Forwards producers' batches to one link's source cluster, sending each to the broker that leads its partition
    there."""

    def __init__(self, link: str, sources: Sources, environment: Environment) -> None:
        self._link = link
        self._sources = sources
        self._environment = environment
        self._leaderless: dict[PartitionWrites, None] = {}
        """Partitions with pending batches whose source leader is being looked up."""
        self._is_finding_leaders = False
        self._leaders: WeakKeyDictionary[PartitionWrites, _Broker] = WeakKeyDictionary()
        """The broker that leads a partition, where that is known."""
        self._brokers: dict[int, _Broker] = {}
        self._tasks = Tasks(environment.fail)
        self._failures = 0
        """The number of failures since a connection was last opened."""
        self._quiet_until_s = 0.0
        """Warnings are suppressed until this time, since every attempt and partition would produce another."""

    def wake(self, partition: PartitionWrites) -> None:
        """Schedule a partition's queued batches, if any, to be forwarded to the source cluster. Its leader there is
        looked up first if necessary."""
        if not partition.has_batches:
            return
        leader = self._leaders.get(partition)
        if leader is not None and not leader.is_closed and not leader.cluster.is_replaced(partition.place[0]):
            leader.wake(partition)
            return
        self._leaderless[partition] = None
        if not self._is_finding_leaders:
            self._is_finding_leaders = True
            self._tasks.begin(self._find_leaders())

    def lost(self, partition: PartitionWrites) -> None:
        """Forget which broker leads a partition in the source cluster, so that it is looked up again. This is called
        when that broker reports that it is no longer the leader."""
        leader = self._leaders.pop(partition, None)
        if leader is not None:
            leader.cluster.forget_leaders()

    def stop(self) -> None:
        """Stop sending and close all connections. Idempotent."""
        self._tasks.cancel()
        for broker in self._brokers.values():
            broker.stop()

    def opened(self) -> None:
        """Reset the backoff after a successful connection to the source."""
        self._failures, self._quiet_until_s = 0, 0.0

    def handle_failure(self, waiting: Iterable[PartitionWrites], error: RaylogError) -> None:
        """Record a failure to reach the source cluster, which lengthens the backoff and logs a rate-limited warning.

        ``waiting`` lists partitions that may have unsent batches. Their leaders in the source are looked up again.
        """
        self._failures += 1
        now_s = self._environment.clock.monotonic()
        if now_s >= self._quiet_until_s:
            self._quiet_until_s = now_s + _WARNING_INTERVAL_S
            self._environment.logger.warning(
                "cannot forward writes to a link's source cluster",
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
                self.handle_failure((), error)
                continue
            for partition in [each for each in waiting if each.place in leaders]:
                del self._leaderless[partition]
                leader = self._leaders[partition] = self._broker(cluster, leaders[partition.place])
                leader.wake(partition)
            if self._leaderless:
                cluster.forget_leaders()
                self._failures += 1
        self._leaderless.clear()
        self._is_finding_leaders = False

    def _broker(self, cluster: SourceCluster, number: int) -> _Broker:
        found = self._brokers.get(number)
        if found is None or found.is_closed or found.cluster is not cluster:
            found = self._brokers[number] = _Broker(self, cluster, number, self._environment)
        return found


class _Broker:
    """One connection to a source broker. A reconnection uses a new instance."""

    def __init__(self, sender: Sender, cluster: SourceCluster, number: int, environment: Environment) -> None:
        self.cluster = cluster
        self.is_closed = False
        self._sender = sender
        self._number = number
        self._limits = environment.limits.links
        self._ready: dict[PartitionWrites, None] = {}
        """Partitions that may have a batch to send, least recently served first."""
        self._in_flight: dict[asyncio.Future[Any], _Batches] = {}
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
        self._in_flight.clear()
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
        """Close the connection and fail all batches in flight, before any later batch of their partitions can be
        sent."""
        asked, self._in_flight = self._in_flight, {}
        ready, self._ready = self._ready, {}
        self.stop()
        for batches in asked.values():
            for partition, batch in batches:
                partition.lost(batch, was_sent=True)
        self._sender.handle_failure(ready, error)

    def _send_soon(self) -> None:
        """Schedule a send, so that batches arriving in the same event loop iteration share a request."""
        if self._ready and self._connection is not None and not self._is_sending:
            self._is_sending = True
            asyncio.get_running_loop().call_soon(self._send)

    def _send(self) -> None:
        self._is_sending = False
        while (
            not self.is_closed and len(self._in_flight) < self._limits.write_requests_max and (batches := self._take())
        ):
            assert self._connection is not None
            lowest, highest = VERSIONS
            asked = [(partition.place, batch.records) for partition, batch in batches]
            request = produce_request(asked, self._limits, batches[0][1].transactional_id)
            try:
                response = self._connection.ask(request, lowest=lowest, highest=highest)
            except RaylogError as error:
                for partition, batch in batches:
                    partition.lost(batch, was_sent=False)
                self._close(error)
                return
            self._in_flight[response] = batches
            self._tasks.begin(self._wait(self._connection, response))

    def _take(self) -> _Batches:
        """Dequeue and return the batches for the next Produce request to this source broker.

        Each partition contributes at most one batch. The batches all share one transactional id, or are all
        non-transactional.
        """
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
        """Wait for the source broker's Produce response, and pass each batch's result to its partition. On timeout,
        close the connection even if it appears healthy."""
        try:
            response = await connection.wait_for_response(answer, self._limits.answer_s_max)
        except TimeoutError:
            self._close(RetryError(f"Broker {self._number} did not respond within {self._limits.answer_s_max:g} s."))
            return
        except RaylogError as error:
            if not self.is_closed:
                self._close(error)
            return
        found = {(topic.name, part.index): part for topic in response.responses for part in topic.partition_responses}
        for partition, batch in self._in_flight.pop(answer, ()):
            part = found.get(partition.place)
            if part is None:
                partition.lost(batch, was_sent=True)
            else:
                partition.handle_response(batch, part)
                if part.error_code in NOT_LEADER_ERRORS:
                    self._sender.lost(partition)
            self._sender.wake(partition)
        self._send_soon()
