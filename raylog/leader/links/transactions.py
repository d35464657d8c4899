"""Extends the transactions of local clients into a link's source cluster, when they use linked topics or groups.

The source decides the outcome of such a transaction. It knows the producer under a different id and epoch
(``SourceProducer``).

**In the transaction's coordinator**, which is in this cluster (``CoordinatedTransactions``):

- When a client initialises its transactional id, the id is also initialised in every source that still has unpromoted
  topics (``introduce``). This ends any transaction that an earlier instance of the client left open there, and fences
  that instance. An unavailable source does not block the client: the step is repeated when a transaction first needs
  that source.
- A transaction may involve at most one source, because two sources could not agree on its outcome.
- A linked partition or a source's group is added to the transaction in the source (``join``) just before the first
  write or offset commit. A client that uses only local topics therefore never depends on a source.

``join`` has four steps, and can safely be repeated after a crash at any point:

1. Obtain a producer from the source, if the local producer's epoch has changed since the last time.
2. Record that producer locally.
3. Add the partition or group to the transaction in the source, which starts the transaction there.
4. Record locally that the source takes part. Only then may data be written to the source.

If the source is recorded as taking part, the transaction has therefore started there, and the outcome that the source
reports cannot be that of an earlier transaction.

**In a linked partition's leader** (``LinkedTransactions``), a transactional batch is forwarded as follows:

1. Unless the producer is already ``known``, ``enter`` adds the partition to the transaction in the source.
2. The batch is rewritten with the source's producer id and epoch (``raylog.protocol.batches.batch.with_producer``).
3. It is sent with the client's transactional id, in Produce v11 or older. With v12 the source would add partitions
   implicitly, which links do not use.

Like any transactional batch, it has first been verified with the local coordinator
(``raylog.leader.write.transaction_admission``).
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple
from weakref import WeakKeyDictionary, WeakValueDictionary

from kio.schema.errors import ErrorCode
from kio.schema.init_producer_id.v4.request import InitProducerIdRequest

from raylog.coordination.effects import Place
from raylog.coordination.internal import LEADER, ClientRequest
from raylog.coordination.transactions.coordinator import GetTransaction, SetSourceProducer
from raylog.coordination.transactions.state import NO_TIME_MS, Status, Transaction
from raylog.leader.coordinators.transaction_coordinators import TransactionCoordinators
from raylog.leader.links.linked import LinkedPartition
from raylog.leader.peers import Peers
from raylog.leader.sources import Sources
from raylog.leader.write.transaction_admission import refusal
from raylog.model.errors import InvalidError, RaylogError, RetryError, StaleRouteError
from raylog.model.links import SourceProducer
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.tasks import gather
from raylog.partition.outcomes import Rejected
from raylog.protocol.batches.batch import BatchHeader
from raylog.protocol.internal.coordination import ClientContext, JoinsInSource
from raylog.protocol.values import i16, ms, producer_id, transactional_id
from raylog.source.transactions import SourceRefusal, SourceTransactions

_TIMEOUT_S_MIN: Final = 1.0
_ANY_VERSION: Final = 0
"""The Produce version used to choose error codes, so that every client understands them."""
_HAS_ENDED: Final = Rejected(ErrorCode.not_enough_replicas, "The transaction has already ended.")


class LinkedTransactions:
    def __init__(self, peers: Peers) -> None:
        self._peers = peers
        self._producers: WeakKeyDictionary[LinkedPartition, dict[int, tuple[int, SourceProducer]]] = WeakKeyDictionary()
        """The transactions open in the source: by partition and local producer id, the local epoch and the source's
        producer."""
        self._entering: WeakKeyDictionary[LinkedPartition, dict[int, object]] = WeakKeyDictionary()
        """A token for each ``enter`` call in flight, by producer id. Ending the transaction removes it, which
        invalidates the result."""

    def known(self, linked: LinkedPartition, header: BatchHeader) -> SourceProducer | None:
        """Return the producer id and epoch under which to forward a transactional batch to the source cluster. Return
        None if ``enter`` must first add the partition to the transaction there."""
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
        """Add a linked partition to the producer's transaction in the source cluster, so that its batches can be
        forwarded.

        Returns the producer id and epoch to use in the source, or an error for the client. With ``only_if_begun``, no
        new transaction is started in the source: if none is open there, the result is None.
        """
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
        """Forget a producer's transaction in a linked partition, because it has ended. No transaction marker is
        appended here: the source cluster writes it, and the link replicates it."""
        linked.hosted.core.gate.leave(producer_id)
        for about in (self._producers, self._entering):
            about.get(linked, {}).pop(producer_id, None)

    async def join(
        self, asked: JoinsInSource, name: str, writer: tuple[int, int], *, timeout_s: float
    ) -> SourceProducer | ErrorCode:
        """Ask the local transaction coordinator to add a partition or group to the transaction in the source cluster.

        ``writer`` is the local producer id and epoch. Returns the producer's id and epoch in the source, or an error
        code.
        """
        request = InitProducerIdRequest(
            transactional_id=transactional_id(name),
            transaction_timeout=ms(0),
            producer_id=producer_id(writer[0]),
            producer_epoch=i16(writer[1]),
        )
        try:
            response = await self._peers.ask_coordinator(
                name, request, timeout_s=max(_TIMEOUT_S_MIN, timeout_s), client_id=asked.packed()
            )
        except StaleRouteError, RetryError:
            return ErrorCode.coordinator_not_available
        if response.error_code is not ErrorCode.none:
            return ErrorCode(response.error_code)
        return SourceProducer(asked.link, response.producer_id, response.producer_epoch)


_INTRODUCTION_S_MAX: Final = 2.0
_RESPONSE_S_MAX: Final = 10.0


class CoordinatedTransactions:
    def __init__(
        self, sources: Sources, coordinators: TransactionCoordinators, clock: Clock, *, decides: Callable[[str], bool]
    ) -> None:
        """Create the component that extends locally coordinated transactions into links' source clusters.

        ``decides`` takes a link's name, and returns whether the link still has unpromoted topics. Only then are new
        producers initialised in its source.
        """
        self._sources = sources
        self._decides = decides
        self._coordinators = coordinators
        self._clock = clock
        self._requests: WeakValueDictionary[str, _SourceRequests] = WeakValueDictionary()
        """The pending source requests, by transactional id."""

    async def introduce(self, client: ClientContext, name: str, producer_id: int, producer_epoch: int) -> None:
        """Initialise transactional id ``name`` in the links' source clusters, after a client has initialised it here.

        This fences any earlier instance of the client there, and ends its open transaction. Sources that are
        unavailable, or whose topics have all been promoted, are skipped. ``producer_id`` and ``producer_epoch`` are
        those that this cluster assigned.
        """
        links = self._sources.one_link_per_source(self._decides)
        if not links:
            return
        own = _LocalCoordinator(self._coordinators, client, name, producer_id, producer_epoch)
        async with self._requests_for(name).lock:
            # Errors from the local coordinator can be ignored, because the client's next request will get them too.
            with suppress(SourceRefusal, RetryError, StaleRouteError):
                transaction = await own.transaction()
                asked = [self._first_producer(link, name, transaction.timeout_ms) for link in links]
                found = [producer for producer in await gather(*asked) if producer is not None]
                if found:  # only one is stored, and another source is initialised again when needed
                    await own.record_source_producer(found[0])

    async def join(
        self, client: ClientContext, name: str, producer_id: int, producer_epoch: int, asked: JoinsInSource
    ) -> SourceProducer:
        """Add a partition or group to a local producer's transaction in the source cluster.

        Returns the id and epoch under which the source knows this producer. Raises SourceRefusal if either cluster's
        coordinator rejects the request. May also raise RetryError, StaleRouteError or InvalidError.
        """
        if self._sources.link(asked.link) is None:
            raise RetryError(f"This leader does not know link '{asked.link}'.")
        own = _LocalCoordinator(self._coordinators, client, name, producer_id, producer_epoch)
        what = asked.what if isinstance(asked.what, str) else Place(*asked.what)
        requests, joining = self._requests_for(name), _PendingJoin(what)
        alike = producer_id, producer_epoch, asked.link, asked.only_if_begun
        requests.joining.setdefault(alike, []).append(joining)
        async with requests.lock:
            if not joining.result.done():
                together = requests.joining.pop(alike)
                try:
                    await self._join(own, name, asked, together)
                except (RaylogError, asyncio.CancelledError) as error:
                    told = error if isinstance(error, RaylogError) else RetryError("The request was cancelled.")
                    for each in together:
                        each.fail(told)
                    if told is not error:
                        raise
        return await joining.result

    async def _join(
        self, own: _LocalCoordinator, name: str, asked: JoinsInSource, together: Sequence[_PendingJoin]
    ) -> None:
        """Add partitions and groups to a producer's transaction in the source cluster.

        ``together`` holds one pending request for each partition or group. This method resolves the requests' futures.
        If it raises, the caller must fail the unresolved ones.

        The producer is first initialised in the source if necessary. Afterwards, the local coordinator records that the
        source takes part. If it refuses, the transaction in the source is aborted.
        """
        link, transaction = asked.link, await own.transaction()
        before = None if transaction.source is None else transaction.source.producer
        if before is not None and not self._sources.have_same_source(before.link, link):
            before = None
        if transaction.status is not Status.ONGOING or (transaction.is_decided_by_source and before is None):
            raise SourceRefusal(ErrorCode.invalid_txn_state)
        if asked.only_if_begun and not transaction.is_decided_by_source:
            raise SourceRefusal(ErrorCode.concurrent_transactions)
        link = link if before is None else before.link
        there = self._source(link, _RESPONSE_S_MAX)
        producer = transaction.producer_in(link)
        if producer is None:
            producer = await there.next_producer(name, transaction.timeout_ms, before)
            await own.record_source_producer(producer)
        added = await _add(there, name, producer, together)
        if not added:
            return
        try:
            await own.record_source_producer(producer, transaction.started_ms)
        except SourceRefusal:
            # The local transaction ended before it wrote to the source, so nothing else would abort it there.
            await there.end(name, producer, is_commit=False)
            raise
        for each in added:
            each.result.set_result(producer)

    async def _first_producer(self, link: str, name: str, timeout_ms: int) -> SourceProducer | None:
        try:
            return await self._source(link, _INTRODUCTION_S_MAX).next_producer(name, timeout_ms)
        except RetryError, InvalidError:
            return None

    def _source(self, link: str, timeout_s: float) -> SourceTransactions:
        return SourceTransactions(self._sources.cluster(link), self._clock, timeout_s=timeout_s)

    def _requests_for(self, name: str) -> _SourceRequests:
        return self._requests.setdefault(name, _SourceRequests())


class _PendingJoin:
    """A pending request to add a partition or group to a transaction in the source."""

    def __init__(self, what: Place | str) -> None:
        self.what = what
        self.result: asyncio.Future[SourceProducer] = asyncio.get_running_loop().create_future()

    def fail(self, error: RaylogError) -> None:
        if not self.result.done():
            self.result.set_exception(error)
            self.result.exception()  # mark it as retrieved, since the caller may have gone


class _SourceRequests:
    """Serialises one transactional id's requests to the source cluster. Requests to add partitions or groups that queue
    up meanwhile are handled together."""

    def __init__(self) -> None:
        self.lock = asyncio.Lock()
        self.joining: dict[tuple[int, int, str, bool], list[_PendingJoin]] = {}
        """The waiting joins, by local producer id, epoch, link and ``only_if_begun``."""


async def _add(
    there: SourceTransactions, name: str, producer: SourceProducer, together: Sequence[_PendingJoin]
) -> list[_PendingJoin]:
    """Add partitions and groups to a producer's transaction in the source cluster.

    ``together`` holds one pending request for each partition or group. Return the successful requests, and set an error
    on the others.
    """
    partitions = [each.what for each in together if isinstance(each.what, Place)]
    is_refused = False
    if partitions:
        try:
            await there.add_partitions(name, producer, partitions)
        except SourceRefusal:
            is_refused = True  # try each partition separately, to find the rejected one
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


class _LocalCoordinator(NamedTuple):
    """A handle to the local transaction coordinator for one producer."""

    coordinators: TransactionCoordinators
    client: ClientContext
    name: str
    producer_id: int
    epoch: int

    async def transaction(self) -> Transaction:
        transaction: Transaction = await self._ask(GetTransaction())
        if (transaction.producer_id, transaction.producer_epoch) != (self.producer_id, self.epoch):
            raise SourceRefusal(ErrorCode.producer_fenced)
        return transaction

    async def record_source_producer(self, producer: SourceProducer, started_ms: int = NO_TIME_MS) -> None:
        await self._ask(
            SetSourceProducer(
                producer_id=self.producer_id, producer_epoch=self.epoch, producer=producer, started_ms=started_ms
            )
        )

    async def _ask(self, request: GetTransaction | SetSourceProducer) -> Any:
        name = self.name
        response = await self.coordinators.ask(
            self.client, name, lambda token: ClientRequest(token, LEADER, name, request)
        )
        if isinstance(response, ErrorCode) and response is not ErrorCode.none:
            raise SourceRefusal(response)
        return response
