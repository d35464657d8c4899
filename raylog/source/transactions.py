"""Runs transactions in the source cluster, using the protocol from before KIP-890, which every source supports.

Each request can be retried if its response is lost.
"""

import asyncio
from collections.abc import Collection
from typing import Any, Final

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.model.errors import InvalidError, RetryError
from raylog.model.links import SourceProducer
from raylog.model.runtime.clock import Clock
from raylog.protocol.error_codes import error_codes
from raylog.protocol.kafka.transactions import (
    AddOffsetsToTxnRequest,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
    EndTxnRequest,
    InitProducerIdRequest,
)
from raylog.protocol.values import group_id, i32, ms
from raylog.source.cluster import NOT_COORDINATOR_ERRORS, RETRIABLE_COORDINATOR_ERRORS, TRANSACTIONS, SourceCluster
from raylog.source.records import Place, by_topic

_RETRIABLE_ERRORS: Final = RETRIABLE_COORDINATOR_ERRORS | {ErrorCode.concurrent_transactions}
_FENCED_ERRORS: Final = (
    ErrorCode.producer_fenced,
    ErrorCode.invalid_producer_epoch,
    ErrorCode.invalid_producer_id_mapping,
)
"""Error codes meaning that the transaction timed out, or that a newer producer has fenced this one."""
_PAUSE_S_MIN: Final = 0.005
_PAUSE_S_MAX: Final = 0.5
_TRANSACTION_MS_MAX: Final = 900_000
"""Kafka's default for ``transaction.max.timeout.ms``."""


class SourceRefusal(InvalidError):
    """The source's transaction coordinator rejected a request with the error ``code``."""

    def __init__(self, code: ErrorCode) -> None:
        super().__init__(f"The source rejected the transaction: {code.name}.")
        self.code = code


class SourceTransactions:
    """A client for the source cluster's transaction coordinators.

    Its methods raise SourceRefusal if the coordinator rejects a request, RetryError if there is no definite result
    within ``timeout_s``, and InvalidError if the operator must fix the link.
    """

    def __init__(self, cluster: SourceCluster, clock: Clock, *, timeout_s: float) -> None:
        self._cluster = cluster
        self._clock = clock
        self._timeout_s = timeout_s

    async def next_producer(self, name: str, timeout_ms: int, present: SourceProducer | None = None) -> SourceProducer:
        """Send InitProducerId for the transactional id ``name`` to the source cluster, and return the new producer id
        and epoch. This fences earlier producers, and aborts their open transaction.

        Pass the current id and epoch as ``present`` to bump that producer's epoch (KIP-360). The source rejects this if
        a newer producer exists.
        """
        request = InitProducerIdRequest(
            **_transaction_fields(name, present), transaction_timeout=ms(min(timeout_ms, _TRANSACTION_MS_MAX))
        )
        response = await self._ask(name, request, lowest=3, highest=4)
        return SourceProducer(self._cluster.link.name, response.producer_id, response.producer_epoch)

    async def add_partitions(self, name: str, producer: SourceProducer, partitions: Collection[Place]) -> None:
        """Add partitions to the transaction, starting one if none is open. If any partition is rejected, none is
        added."""
        numbers = by_topic((place, i32(place[1])) for place in sorted(partitions))
        topics = tuple([AddPartitionsToTxnTopic(name=topic, partitions=own) for topic, own in numbers])
        transaction = AddPartitionsToTxnTransaction(**_transaction_fields(name, producer), topics=topics)
        await self._ask(name, AddPartitionsToTxnRequest(transactions=(transaction,)), highest=3)

    async def add_group(self, name: str, producer: SourceProducer, group: str) -> None:
        """Add a consumer group's offsets to the transaction, starting one if none is open."""
        await self._ask(
            name, AddOffsetsToTxnRequest(**_transaction_fields(name, producer), group_id=group_id(group)), highest=3
        )

    async def end(self, name: str, producer: SourceProducer, *, is_commit: bool) -> bool:
        """Commit or abort the transaction, and return whether it was committed.

        The result can differ from ``is_commit`` if the transaction had already ended. It is False if the producer has
        been fenced.
        """
        try:
            await self._ask(name, EndTxnRequest(**_transaction_fields(name, producer), committed=is_commit), highest=4)
        except SourceRefusal as refusal:
            if refusal.code is ErrorCode.invalid_txn_state:
                return not is_commit
            if refusal.code in _FENCED_ERRORS:
                return False
            raise
        return is_commit

    async def _ask(self, name: str, request: Payload, *, lowest: int = 0, highest: int) -> Any:
        """Send a request to the coordinator and return its response, retrying transient errors until the timeout."""
        pause_s, last = _PAUSE_S_MIN, "no response"
        try:
            async with asyncio.timeout(self._timeout_s):
                while True:
                    try:
                        broker = await self._cluster.coordinator_of(TRANSACTIONS, name)
                        response = await self._cluster.ask(request, lowest=lowest, highest=highest, broker=broker)
                    except RetryError as error:
                        last = str(error)
                    else:
                        codes = error_codes(response) - {ErrorCode.operation_not_attempted}
                        code = next(iter(codes), ErrorCode.none)
                        if code is ErrorCode.none:
                            return response
                        if code not in _RETRIABLE_ERRORS:
                            raise SourceRefusal(code)
                        if code in NOT_COORDINATOR_ERRORS:
                            self._cluster.forget_coordinator(TRANSACTIONS, name)
                        last = code.name
                    await self._clock.sleep(pause_s)
                    pause_s = min(2 * pause_s, _PAUSE_S_MAX)
        except TimeoutError:
            raise RetryError(
                f"The source did not complete a request for transactional id '{name}' within {self._timeout_s:g} s: "
                f"{last}"
            ) from None


def _transaction_fields(name: str, producer: SourceProducer | None) -> dict[str, Any]:
    """Return the request fields that identify a transaction. ``producer`` is None before the first InitProducerId."""
    id_, epoch = (-1, -1) if producer is None else (producer.producer_id, producer.producer_epoch)
    return {"transactional_id": name, "producer_id": id_, "producer_epoch": epoch}
