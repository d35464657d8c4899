"""Confirms a partition with the transaction's coordinator before the transaction first writes to it (KIP-890).

For a KIP-890 client, this adds the partition to the transaction. Older clients add partitions themselves, so the
request only verifies that they did. If the transaction ends while the request is in flight, the response is stale and
the request is repeated.

A coordinator in the same leader is called directly, and responds before its own record is durable. This is safe because
the batch follows that record in the same log.

Markers identify topics by name. So a coordinator in another leader is told the topics' ids, and confirms nothing while
its leader still knows an earlier topic of the same name. It would send the marker there, and the transaction would stay
open in the new topic.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from typing import Any, Final, NamedTuple

from kio.schema.errors import ErrorCode

from raylog.coordination.effects import Place, by_topic
from raylog.leader.partitions.hosted import HostedPartitions
from raylog.leader.peers import RESPONSE_S_MAX, Peers
from raylog.model.errors import RetryError, StaleRouteError
from raylog.model.routing import TopicRoute
from raylog.protocol.internal.coordination import pack_topic_ids
from raylog.protocol.kafka.transactions import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
)
from raylog.protocol.values import i16, i32, producer_id, topic_name, transactional_id

AskHere = Callable[[str, AddPartitionsToTxnRequest], Awaitable[Any]]
"""Sends a request to a transaction coordinator in this leader. Raises StaleRouteError if the coordinator is elsewhere,
and RetryError."""

RETRIABLE: Final = frozenset(
    {
        ErrorCode.concurrent_transactions,
        ErrorCode.coordinator_load_in_progress,
        ErrorCode.coordinator_not_available,
        ErrorCode.not_coordinator,
    }
)
"""The error codes that mean the coordinator cannot decide yet."""


class Writer(NamedTuple):
    """The producer of a transaction."""

    transactional_id: str
    producer_id: int
    producer_epoch: int
    adds_partitions: bool
    """Whether the producer's writes add partitions implicitly (KIP-890), instead of through AddPartitionsToTxn."""


class _Verification:
    """A verification request in flight. It becomes void if the producer's transaction ends first."""

    __slots__ = ("is_void",)

    def __init__(self) -> None:
        self.is_void = False


class TransactionVerifier:
    def __init__(self, peers: Peers, ask_here: AskHere, partitions: HostedPartitions) -> None:
        self._partitions = partitions
        self._peers = peers
        self._ask_here = ask_here
        self._verifications: dict[int, set[_Verification]] = {}
        """The verification requests in flight, by producer id."""

    async def verify(self, writer: Writer, places: Collection[Place], *, timeout_s: float) -> dict[Place, ErrorCode]:
        """Ask the coordinator to confirm that partitions are in a producer's transaction, and return each one's error
        code.

        If the transaction ends while the request is in flight, the response is stale and the request is repeated.
        """
        while True:
            verification = _Verification()
            own = self._verifications.setdefault(writer.producer_id, set())
            own.add(verification)
            try:
                codes = await self._ask(writer, sorted(places), timeout_s)
            finally:
                own.discard(verification)
                if not own and self._verifications.get(writer.producer_id) is own:
                    del self._verifications[writer.producer_id]
            if not verification.is_void:
                return codes

    def ended(self, producer_id: int) -> None:
        """Mark the producer's pending checks with its coordinator as stale, because a marker has ended its
        transaction."""
        for verification in self._verifications.pop(producer_id, ()):
            verification.is_void = True

    async def knows_other_topic(self, request: AddPartitionsToTxnRequest, topic_ids: list[str]) -> bool:
        """Return whether this leader serves or routes a topic of another leader's request under a different id."""
        routes: Mapping[str, TopicRoute] = {}
        with suppress(RetryError):
            routes = (await self._peers.routes_after(0, RESPONSE_S_MAX)).topics
        for topic, theirs in zip(request.transactions[0].topics, topic_ids, strict=False):
            routed = routes[topic.name].topic_id.hex if topic.name in routes else ""
            if theirs and not {routed, self._served_id(topic.name)} <= {theirs, ""}:
                return True
        return False

    def _served_id(self, topic: str) -> str:
        """Return the id of the topic that this leader serves under that name, or an empty string."""
        return next((hosted.partition.topic_id.hex for hosted in self._partitions.of_topic(topic).values()), "")

    async def _ask(self, writer: Writer, places: list[Place], timeout_s: float) -> dict[Place, ErrorCode]:
        transaction = AddPartitionsToTxnTransaction(
            transactional_id=transactional_id(writer.transactional_id),
            producer_id=producer_id(writer.producer_id),
            producer_epoch=i16(writer.producer_epoch),
            verify_only=not writer.adds_partitions,
            topics=tuple(
                AddPartitionsToTxnTopic(name=topic_name(name), partitions=tuple(map(i32, own)))
                for name, own in by_topic(places).items()
            ),
        )
        request = AddPartitionsToTxnRequest(transactions=(transaction,))
        try:
            response = await self._send(writer.transactional_id, request, timeout_s)
        except StaleRouteError, RetryError, TimeoutError:
            return dict.fromkeys(places, ErrorCode.coordinator_not_available)
        return {
            Place(topic.name, partition.partition_index): partition.partition_error_code
            for result in response.results_by_transaction
            for topic in result.topic_results
            for partition in topic.results_by_partition
        }

    async def _send(self, name: str, request: AddPartitionsToTxnRequest, timeout_s: float) -> Any:
        with suppress(StaleRouteError):
            async with asyncio.timeout(timeout_s):
                return await self._ask_here(name, request)
        ids = pack_topic_ids(self._served_id(topic.name) for topic in request.transactions[0].topics)
        return await self._peers.ask_coordinator(name, request, timeout_s=timeout_s, client_id=ids)
