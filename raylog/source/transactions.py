"""Transactions in the source. Its coordinators are asked as clients from before KIP-890 do it, which every source understands.

Each of these requests may be sent again when its answer got lost.
"""

import asyncio
from collections.abc import Collection
from typing import Any, Final

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.model.clock import Clock
from raylog.model.errors import InvalidError, RetryError
from raylog.model.links import SourceProducer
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
from raylog.source.cluster import COORDINATED_ELSEWHERE, NO_COORDINATOR_NOW, TRANSACTIONS, SourceCluster
from raylog.source.records import Place, by_topic

_NOT_YET: Final = NO_COORDINATOR_NOW | {ErrorCode.concurrent_transactions}
_OTHER_PRODUCER: Final = (
    ErrorCode.producer_fenced,
    ErrorCode.invalid_producer_epoch,
    ErrorCode.invalid_producer_id_mapping,
)
"""The transaction's time was over, or another producer has come."""
_PAUSE_S_MIN: Final = 0.005
_PAUSE_S_MAX: Final = 0.5
_TRANSACTION_MS_MAX: Final = 900_000
"""Kafka's default for ``transaction.max.timeout.ms``."""


class SourceRefusal(InvalidError):
    """The source's coordinator refuses the request. ``code`` says why."""

    def __init__(self, code: ErrorCode) -> None:
        super().__init__(f"The source refuses the transaction: {code.name}.")
        self.code = code


class SourceTransactions:
    """The methods raise SourceRefusal, RetryError if the source cannot tell within ``timeout_s``, and InvalidError if somebody
    must mend the link."""

    def __init__(self, cluster: SourceCluster, clock: Clock, *, timeout_s: float) -> None:
        self._cluster = cluster
        self._clock = clock
        self._timeout_s = timeout_s

    async def next_producer(self, name: str, timeout_ms: int, present: SourceProducer | None = None) -> SourceProducer:
        """A new producer of the transactional id. What earlier ones have left open is aborted, and they can write no more.

        ``present``: this one goes on, with its next epoch (KIP-360). That is refused if another producer has come.
        """
        request = InitProducerIdRequest(
            **_of(name, present), transaction_timeout=ms(min(timeout_ms, _TRANSACTION_MS_MAX))
        )
        answer = await self._ask(name, request, lowest=3, highest=4)
        return SourceProducer(self._cluster.link.name, answer.producer_id, answer.producer_epoch)

    async def add_partitions(self, name: str, producer: SourceProducer, partitions: Collection[Place]) -> None:
        """These partitions, by topic and number, become part of the transaction, which begins if none is open. If one is refused,
        none does."""
        numbers = by_topic((place, i32(place[1])) for place in sorted(partitions))
        topics = tuple([AddPartitionsToTxnTopic(name=topic, partitions=own) for topic, own in numbers])
        transaction = AddPartitionsToTxnTransaction(**_of(name, producer), topics=topics)
        await self._ask(name, AddPartitionsToTxnRequest(transactions=(transaction,)), highest=3)

    async def add_group(self, name: str, producer: SourceProducer, group: str) -> None:
        """The same for the offsets of a group."""
        await self._ask(name, AddOffsetsToTxnRequest(**_of(name, producer), group_id=group_id(group)), highest=3)

    async def end(self, name: str, producer: SourceProducer, *, is_commit: bool) -> bool:
        """End the transaction. Returns whether it is committed: it may have ended before, and otherwise."""
        try:
            await self._ask(name, EndTxnRequest(**_of(name, producer), committed=is_commit), highest=4)
        except SourceRefusal as refusal:
            if refusal.code is ErrorCode.invalid_txn_state:
                return not is_commit
            if refusal.code in _OTHER_PRODUCER:
                return False
            raise
        return is_commit

    async def _ask(self, name: str, request: Payload, *, lowest: int = 0, highest: int) -> Any:
        """The answer, once the coordinator has one."""
        pause_s, last = _PAUSE_S_MIN, "it does not answer"
        try:
            async with asyncio.timeout(self._timeout_s):
                while True:
                    try:
                        broker = await self._cluster.coordinator_of(TRANSACTIONS, name)
                        answer = await self._cluster.ask(request, lowest=lowest, highest=highest, broker=broker)
                    except RetryError as error:
                        last = str(error)
                    else:
                        codes = error_codes(answer) - {ErrorCode.operation_not_attempted}
                        code = next(iter(codes), ErrorCode.none)
                        if code is ErrorCode.none:
                            return answer
                        if code not in _NOT_YET:
                            raise SourceRefusal(code)
                        if code in COORDINATED_ELSEWHERE:
                            self._cluster.forget_coordinator(TRANSACTIONS, name)
                        last = code.name
                    await self._clock.sleep(pause_s)
                    pause_s = min(2 * pause_s, _PAUSE_S_MAX)
        except TimeoutError:
            raise RetryError(f"The source could not tell of '{name}' within {self._timeout_s:g} s: {last}") from None


def _of(name: str, producer: SourceProducer | None) -> dict[str, Any]:
    """The fields by which each request names its transaction. None: there is no producer yet."""
    id_, epoch = (-1, -1) if producer is None else (producer.producer_id, producer.producer_epoch)
    return {"transactional_id": name, "producer_id": id_, "producer_epoch": epoch}
