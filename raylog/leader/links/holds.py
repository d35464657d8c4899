"""Prepares the partitions of a *held* topic, whose writes are paused for a promotion or a failback, and reports when
they are ready.

For a promotion:

1. No new transaction may start writing to the topic in the source. Open transactions finish their writes and end.
2. All forwarded batches receive their responses.
3. The leader queries the source's end offsets, and waits until the copy is durable up to them and has no open
   transaction.

For a failback:

1. Producers are paused. Transactions already open in the topic may continue, even into more of its partitions, because
   they could not be ended in the source. All of the topic's leaders are polled until no transaction is open.
2. The leader waits until all records are durable and replicated, then confirms that both clusters have the same end
   offsets.

After that, nothing is appended until the controller decides which cluster owns the topic. Failed steps are retried
until the controller cancels the hold.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.coordination.effects import Place
from raylog.leader.environment import Environment
from raylog.leader.links.failback.record_sync import SyncedPartition
from raylog.leader.links.partition_writes import Hold, OwnershipPause, PartitionWrites
from raylog.leader.peers import Peers
from raylog.leader.sources import Sources
from raylog.leader.tasks import Tasks
from raylog.model.errors import RaylogError, RetryError, StaleRouteError
from raylog.model.runtime.tasks import gather
from raylog.protocol.kafka.transactions import DescribeProducersRequest, TopicRequest
from raylog.protocol.values import i32, topic_name
from raylog.source.records import ends_of

_TRANSACTIONS_S: Final = 0.3
"""How long open transactions may still add partitions of a topic being promoted. Without this they could not finish,
and would block the promotion."""
_POLL_S: Final = 0.05
"""The interval between polls for open transactions. The first wait also lets the other leaders learn of the hold."""
_PAUSE_S: Final = 0.01
_RESPONSE_S_MAX: Final = 2.0


class Holds:
    def __init__(
        self, environment: Environment, sources: Sources, peers: Peers, *, on_ready: Callable[[], None]
    ) -> None:
        """Create the component that prepares partitions for a promotion or failback. While a topic's writes are paused,
        it waits until this cluster and the source cluster have the same records.

        ``on_ready`` is called whenever a partition has caught up, and is thus ready for its promotion or failback.
        """
        self._clock = environment.clock
        self._sources = sources
        self._peers = peers
        self._on_ready = on_ready
        self._promoted: defaultdict[tuple[str, str], list[tuple[PartitionWrites, Hold]]] = defaultdict(list)
        self._returned: defaultdict[str, list[tuple[SyncedPartition, OwnershipPause]]] = defaultdict(list)
        """The partitions whose writes were paused in this event loop iteration, by topic."""
        self._tasks = Tasks(environment.fail)

    def promote(self, writes: PartitionWrites, hold: Hold) -> None:
        """Start preparing a linked partition for promotion. Its writes must already be paused.

        A background task marks the partition as ready once all of the source cluster's records have been replicated
        here.
        """
        self._begin_soon()
        self._promoted[writes.linked.link, writes.linked.hosted.topic_name].append((writes, hold))

    def fail_back(self, followed: SyncedPartition, hold: OwnershipPause) -> None:
        """Start preparing a partition for failback. Its writes must already be paused.

        A background task marks the partition as ready once the source cluster has all of its records.
        """
        self._begin_soon()
        self._returned[followed.hosted.topic_name].append((followed, hold))

    def stop(self) -> None:
        """Cancel the background tasks that prepare partitions for a promotion or failback. Idempotent."""
        self._tasks.cancel()

    def _begin_soon(self) -> None:
        if not self._promoted and not self._returned:
            asyncio.get_running_loop().call_soon(self._begin)

    def _begin(self) -> None:
        for (link, _), promoted in self._promoted.items():
            self._tasks.begin(self._promote(link, promoted))
        for topic, returned in self._returned.items():
            self._tasks.begin(self._return(topic, returned))
        self._promoted.clear()
        self._returned.clear()

    async def _promote(self, link: str, held: Sequence[tuple[PartitionWrites, Hold]]) -> None:
        if any(writes.has_transactions for writes, _ in held):
            await self._clock.sleep(_TRANSACTIONS_S)
        for _, hold in held:
            hold.takes_transactions = False
        while not all(writes.is_quiet or hold.is_over for writes, hold in held):
            await self._clock.sleep(_PAUSE_S)
        ends: dict[tuple[str, int], int] = {}
        while unknown := [writes.place for writes, hold in held if not hold.is_over and writes.place not in ends]:
            if self._sources.link(link) is not None:
                with suppress(RaylogError):  # the copier reports the error
                    ends |= await ends_of(self._sources.cluster(link), unknown)
            await self._clock.sleep(_PAUSE_S)
        while held := [(writes, hold) for writes, hold in held if not hold.is_over and not writes.linked.is_ready]:
            for writes, _ in held:
                core = writes.linked.hosted.core
                if core.last_stable_offset == core.high_watermark >= ends[writes.place]:
                    writes.linked.is_ready = True
                    self._on_ready()
            await self._clock.sleep(_PAUSE_S)

    async def _return(self, topic: str, held: Sequence[tuple[SyncedPartition, OwnershipPause]]) -> None:
        begun: frozenset[tuple[int, int]] | None = None
        while begun is None or begun:
            await self._clock.sleep(_POLL_S)
            begun = await open_transactions(self._peers, topic)
            held = [(followed, hold) for followed, hold in held if not hold.is_over]
            if not held:
                return
            if begun is not None:
                for _, hold in held:
                    hold.let_transactions_end(begun)
        for followed, _ in held:
            followed.source.forget_leaders()  # the next lookup also checks the topic's id
        await gather(*(self._complete(*each) for each in held))

    async def _complete(self, followed: SyncedPartition, hold: OwnershipPause) -> None:
        core = followed.hosted.core
        while not hold.is_over:
            is_stable = core.last_stable_offset == core.log_end_offset
            if is_stable and await followed.ends_match() and not hold.is_over:
                followed.is_ready = True
                self._on_ready()
                return
            await self._clock.sleep(_PAUSE_S)


async def open_transactions(peers: Peers, topic: str) -> frozenset[tuple[int, int]] | None:
    """Return the id and epoch of each producer with an open transaction in the topic, or None if any leader fails to
    respond."""
    try:
        table = await peers.routes_after(0, _RESPONSE_S_MAX)
        count = len(table.topics[topic].partitions) if topic in table.topics else 0
        by_leader = await peers.leaders_of([Place(topic, number) for number in range(count)])
        asked = [
            peers.ask(leader_id, _describe_request(topic, places), timeout_s=_RESPONSE_S_MAX)
            for leader_id, places in by_leader.items()
            if leader_id is not None
        ]
        responses = await gather(*asked)
    except RetryError, StaleRouteError:
        return None
    parts = [part for response in responses for told in response.topics for part in told.partitions]
    if len(parts) < count or any(part.error_code is not ErrorCode.none for part in parts):
        return None
    return frozenset(
        (int(each.producer_id), int(each.producer_epoch))
        for part in parts
        for each in part.active_producers
        if each.current_txn_start_offset >= 0
    )


def _describe_request(topic: str, places: Sequence[Place]) -> DescribeProducersRequest:
    indexes = tuple(i32(place.partition) for place in places)
    return DescribeProducersRequest(topics=(TopicRequest(name=topic_name(topic), partition_indexes=indexes),))
