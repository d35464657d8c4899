"""Transactions of clients connected here that have something in the source of a link. The source decides them, and knows their
producers under ids and epochs of its own (``SourceProducer``).

**In the coordinator** of the transaction, which is here (``CoordinatedTransactions``):

- When a client initialises its transactional id, every source that still decides for topics does so, too (``introduce``). This
  ends what an earlier instance of the client has left open there, and fences it if it is still connected there. A source that is
  away does not keep the client: this is made up for when the transaction first needs the source.
- A transaction can have something in one source at most, as two sources could not end it alike.
- Before a transaction writes its first batch to a linked partition, or commits offsets of a group that lives in the source, this
  becomes part of the transaction there (``join``). So a client that uses only this cluster's own topics does not depend on
  sources.

Each step of ``join`` may be the last before a crash, and be done again:

1. The source is asked for a producer, if the one here has a new epoch since it was asked last.
2. The producer is recorded here.
3. The partition or the group is added to the transaction in the source, which so begins there.
4. That the source takes part is recorded here. Only then anything is written there.

So a transaction in which the source takes part has begun there, and what its coordinator there says of its end is about this one.

**In the leader** of a linked partition (``LinkedTransactions``), a transactional batch is passed on so:

1. If the producer is not ``known`` in the source, ``enter`` makes the partition part of the transaction there.
2. The batch gets the producer that the source knows (``raylog.protocol.batch.with_producer``).
3. It goes with the client's transactional id, in version 11 of Produce at most. Version 12 has the source add partitions by rules
   that links do not use.

The coordinator here has been asked about the batch before, as about any other (``raylog.leader.write.transaction_admission``).
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple
from weakref import WeakKeyDictionary, WeakValueDictionary

from kio.schema.errors import ErrorCode
from kio.schema.init_producer_id.v4.request import InitProducerIdRequest

from raylog.coordination.effects import Place
from raylog.coordination.internal import LEADER, ClientContext, ClientRequest, JoinsInSource
from raylog.coordination.transactions.coordinator import MeetSource, SeeTransaction
from raylog.coordination.transactions.state import NO_TIME_MS, Status, Transaction
from raylog.leader.coordinators.transaction_coordinators import TransactionCoordinators
from raylog.leader.links.linked import LinkedPartition
from raylog.leader.peers import Peers
from raylog.leader.sources import Sources
from raylog.leader.write.transaction_admission import refusal
from raylog.model.clock import Clock
from raylog.model.errors import InvalidError, RaylogError, RetryError, StaleRouteError
from raylog.model.links import SourceProducer
from raylog.partition.outcomes import Rejected
from raylog.protocol.batch import BatchHeader
from raylog.protocol.values import i16, ms, producer_id, transactional_id
from raylog.source.transactions import SourceRefusal, SourceTransactions

_TIMEOUT_S_MIN: Final = 1.0
_ANY_VERSION: Final = 0
"""Of Produce: every client knows these refusals."""
_HAS_ENDED: Final = Rejected(ErrorCode.not_enough_replicas, "The transaction has ended meanwhile.")


class LinkedTransactions:
    def __init__(self, peers: Peers) -> None:
        self._peers = peers
        self._producers: WeakKeyDictionary[LinkedPartition, dict[int, tuple[int, SourceProducer]]] = WeakKeyDictionary()
        """Of transactions that are open in the source: by producer id, its epoch and whom the source knows."""
        self._entering: WeakKeyDictionary[LinkedPartition, dict[int, object]] = WeakKeyDictionary()
        """Questions under way, by producer id. One whose transaction has ended is there no more, and its answer is void."""

    def known(self, linked: LinkedPartition, header: BatchHeader) -> SourceProducer | None:
        """The batch's producer in the source, if the partition is part of its present transaction there. None: ask ``enter``."""
        epoch, producer = self._producers.get(linked, {}).get(header.producer_id, (-1, None))
        return producer if epoch == header.producer_epoch else None

    async def enter(
        self,
        linked: LinkedPartition,
        transactional_id: str,
        header: BatchHeader,
        *,
        timeout_s: float,
        only_if_begun: bool = False,
    ) -> SourceProducer | Rejected | None:
        """Make the partition part of the producer's transaction in the source. The refusal is for the client. None, with
        ``only_if_begun``: the source has nothing of the transaction yet."""
        place = Place(linked.hosted.topic_name, linked.hosted.partition.partition)
        writer = header.producer_id, header.producer_epoch
        entering, question = self._entering.setdefault(linked, {}), object()
        entering[header.producer_id] = question
        asked = JoinsInSource(linked.link, place, only_if_begun)
        found = await self.join(asked, transactional_id, writer, timeout_s=timeout_s)
        if entering.get(header.producer_id) is not question:
            return _HAS_ENDED
        del entering[header.producer_id]
        if only_if_begun and found is ErrorCode.concurrent_transactions:
            return None
        if isinstance(found, ErrorCode):
            return refusal(_ANY_VERSION, found)
        self._producers.setdefault(linked, {})[header.producer_id] = header.producer_epoch, found
        return found

    def ended(self, linked: LinkedPartition, producer_id: int) -> None:
        """The producer's transaction has ended. The source writes the marker, and the partition gets that with the copy."""
        linked.hosted.core.gate.leave(producer_id)
        for about in (self._producers, self._entering):
            about.get(linked, {}).pop(producer_id, None)

    async def join(
        self, asked: JoinsInSource, name: str, writer: tuple[int, int], *, timeout_s: float
    ) -> SourceProducer | ErrorCode:
        """Ask the transaction's coordinator to make something part of it in the source. ``writer``: the producer's id and epoch
        here."""
        request = InitProducerIdRequest(
            transactional_id=transactional_id(name),
            transaction_timeout=ms(0),
            producer_id=producer_id(writer[0]),
            producer_epoch=i16(writer[1]),
        )
        try:
            answer = await self._peers.ask_coordinator(
                name, request, timeout_s=max(_TIMEOUT_S_MIN, timeout_s), client_id=asked.packed()
            )
        except (StaleRouteError, RetryError):
            return ErrorCode.coordinator_not_available
        if answer.error_code is not ErrorCode.none:
            return ErrorCode(answer.error_code)
        return SourceProducer(asked.link, answer.producer_id, answer.producer_epoch)


_INTRODUCTION_S_MAX: Final = 2.0
_ANSWER_S_MAX: Final = 10.0


class CoordinatedTransactions:
    def __init__(
        self, sources: Sources, coordinators: TransactionCoordinators, clock: Clock, *, decides: Callable[[str], bool]
    ) -> None:
        """``decides``: whether the source of a link still decides for topics."""
        self._sources = sources
        self._decides = decides
        self._coordinators = coordinators
        self._clock = clock
        self._questions: WeakValueDictionary[str, _Questions] = WeakValueDictionary()
        """By transactional id."""

    async def introduce(self, client: ClientContext, name: str, producer_id: int, producer_epoch: int) -> None:
        """A client has initialised the transactional id here, and is this producer now."""
        links = self._sources.one_link_each(self._decides)
        if not links:
            return
        own = _Own(self._coordinators, client, name, producer_id, producer_epoch)
        async with self._about(name).lock:
            # What the coordinator here refuses by now, it will also refuse to the client.
            with suppress(SourceRefusal, RetryError, StaleRouteError):
                transaction = await own.transaction()
                asked = [self._first_producer(link, name, transaction.timeout_ms) for link in links]
                found = [producer for producer in await asyncio.gather(*asked) if producer is not None]
                if found:  # one is remembered, and another source is asked again when it is needed
                    await own.meet(found[0])

    async def join(
        self, client: ClientContext, name: str, producer_id: int, producer_epoch: int, asked: JoinsInSource
    ) -> SourceProducer:
        """Make a partition or a group part of the transaction in the source. Returns the producer as the source knows it.

        Raises SourceRefusal, which may be that of the coordinator here, RetryError, StaleRouteError and InvalidError.
        """
        if self._sources.link(asked.link) is None:
            raise RetryError(f"Nothing is known of link '{asked.link}' here.")
        own = _Own(self._coordinators, client, name, producer_id, producer_epoch)
        questions, joining = self._about(name), _Joining(asked.what)
        alike = producer_id, producer_epoch, asked.link, asked.only_if_begun
        questions.joining.setdefault(alike, []).append(joining)
        async with questions.lock:
            if not joining.answer.done():
                together = questions.joining.pop(alike)
                try:
                    await self._join(own, name, asked, together)
                except (RaylogError, asyncio.CancelledError) as error:
                    told = error if isinstance(error, RaylogError) else RetryError("The question was given up.")
                    for each in together:
                        each.fail(told)
                    if told is not error:
                        raise
        return await joining.answer

    async def _join(self, own: "_Own", name: str, asked: JoinsInSource, together: "Sequence[_Joining]") -> None:
        """Answer each of them, or raise for all that have no answer yet."""
        link, transaction = asked.link, await own.transaction()
        before = None if transaction.source is None else transaction.source.producer
        if before is not None and not self._sources.have_one_source(before.link, link):
            before = None
        if transaction.status is not Status.ONGOING or (transaction.is_decided_by_source and before is None):
            raise SourceRefusal(ErrorCode.invalid_txn_state)
        if asked.only_if_begun and not transaction.is_decided_by_source:
            raise SourceRefusal(ErrorCode.concurrent_transactions)
        link = link if before is None else before.link
        there = self._source(link, _ANSWER_S_MAX)
        producer = transaction.producer_in(link)
        if producer is None:
            producer = await there.next_producer(name, transaction.timeout_ms, before)
            await own.meet(producer)
        added = await _add(there, name, producer, together)
        if not added:
            return
        try:
            await own.meet(producer, transaction.started_ms)
        except SourceRefusal:
            # The transaction has ended here before it had anything there. Nobody else would end it there.
            await there.end(name, producer, is_commit=False)
            raise
        for each in added:
            each.answer.set_result(producer)

    async def _first_producer(self, link: str, name: str, timeout_ms: int) -> SourceProducer | None:
        try:
            return await self._source(link, _INTRODUCTION_S_MAX).next_producer(name, timeout_ms)
        except (RetryError, InvalidError):
            return None

    def _source(self, link: str, timeout_s: float) -> SourceTransactions:
        return SourceTransactions(self._sources.cluster(link), self._clock, timeout_s=timeout_s)

    def _about(self, name: str) -> "_Questions":
        return self._questions.setdefault(name, _Questions())


class _Joining:
    """What is to become part of a transaction."""

    def __init__(self, what: Place | str) -> None:
        self.what = what
        self.answer: asyncio.Future[SourceProducer] = asyncio.get_running_loop().create_future()

    def fail(self, error: RaylogError) -> None:
        if not self.answer.done():
            self.answer.set_exception(error)
            self.answer.exception()  # whoever asked may have gone away


class _Questions:
    """Of a transactional id: one thing after the other is asked of the source, and what waits meanwhile is asked together."""

    def __init__(self) -> None:
        self.lock = asyncio.Lock()
        self.joining: dict[tuple[int, int, str, bool], list[_Joining]] = {}
        """By the producer's id and epoch here, and the link."""


async def _add(
    there: SourceTransactions, name: str, producer: SourceProducer, together: Sequence[_Joining]
) -> list[_Joining]:
    """Those that are part of the transaction in the source now. The others have their refusals."""
    partitions = [each.what for each in together if isinstance(each.what, Place)]
    is_refused = False
    if partitions:
        try:
            await there.add_partitions(name, producer, partitions)
        except SourceRefusal:
            is_refused = True  # one of them, and each has to be tried
    added = []
    for each in together:
        try:
            if isinstance(each.what, str):
                await there.add_group(name, producer, each.what)
            elif is_refused:
                await there.add_partitions(name, producer, [each.what])
        except SourceRefusal as refusal:
            each.fail(refusal)
        else:
            added.append(each)
    return added


class _Own(NamedTuple):
    """The coordinator here, for one producer."""

    coordinators: TransactionCoordinators
    client: ClientContext
    name: str
    producer_id: int
    epoch: int

    async def transaction(self) -> Transaction:
        transaction: Transaction = await self._ask(SeeTransaction())
        if (transaction.producer_id, transaction.producer_epoch) != (self.producer_id, self.epoch):
            raise SourceRefusal(ErrorCode.producer_fenced)
        return transaction

    async def meet(self, producer: SourceProducer, started_ms: int = NO_TIME_MS) -> None:
        await self._ask(
            MeetSource(
                producer_id=self.producer_id, producer_epoch=self.epoch, producer=producer, started_ms=started_ms
            )
        )

    async def _ask(self, request: SeeTransaction | MeetSource) -> Any:
        name = self.name
        answer = await self.coordinators.ask(
            self.client, name, lambda token: ClientRequest(token, LEADER, name, request)
        )
        if isinstance(answer, ErrorCode) and answer is not ErrorCode.none:
            raise SourceRefusal(answer)
        return answer
