"""The transaction coordinators of a leader, one for each ``__transaction_state`` partition that it leads."""

from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.coordination.effects import AppendMarkers, Effect, EndInSource, Place, WriteMarkers
from raylog.coordination.internal import LEADER, ClientRequest, group_partition
from raylog.coordination.marker_requests import describe_producers, marker_codes, markers_request
from raylog.coordination.settings import TransactionSettings
from raylog.coordination.transactions.coordinator import (
    ExpireIds,
    MarkersAppended,
    MarkersWritten,
    ProducerWaited,
    SourceDecided,
    TransactionCoordinator,
)
from raylog.leader.backoff import backoff
from raylog.leader.coordinators.runtime import CoordinatorContext, CoordinatorRuntime
from raylog.leader.coordinators.topic_coordinators import TopicCoordinators
from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader.peers import Peers
from raylog.model.errors import InvalidError, RetryError, StaleRouteError
from raylog.model.ids import LeaderId
from raylog.model.links import LINK
from raylog.model.routing import TransactionsTopic
from raylog.model.runtime.logs import fields
from raylog.model.runtime.tasks import gather
from raylog.protocol.batches.markers import EndMarker
from raylog.protocol.internal.coordination import ClientContext
from raylog.source.transactions import SourceTransactions

_RESPONSE_S_MAX: Final = 10.0
_PAUSE_S_MAX: Final = 1.0
_TRIES: Final = 3
"""After this many failed attempts, a source cluster is considered unavailable and a warning is logged."""
_ROUTES_S_MAX: Final = 10.0

AppendHere = Callable[[EndMarker, Collection[Place]], frozenset[Place]]
"""Appends a marker to each given partition that is hosted here and can accept it immediately, and returns those
partitions."""


async def end_in_source(context: CoordinatorContext, asked: EndInSource) -> bool:
    """End a transaction in a link's source cluster, retrying until the outcome is known. Return whether it committed.

    The transaction counts as aborted if the link has been deleted, or if all of the link's topics were promoted and the
    source is unavailable. This matches a forced promotion, which aborts the open transactions in its topics.
    """
    sources, link = context.sources, asked.producer.link
    tries, pauses = 0, backoff(context.rng, _PAUSE_S_MAX)
    while True:
        if sources.has_received_links:
            if sources.link(link) is None:
                return False
            try:
                source = SourceTransactions(sources.cluster(link), context.clock, timeout_s=_RESPONSE_S_MAX)
                return await source.end(asked.transactional_id, asked.producer, is_commit=asked.is_commit)
            except (RetryError, InvalidError) as error:
                tries += 1
                if tries >= _TRIES and not await _has_topics(context.peers, link):
                    return False
                if tries == _TRIES:
                    context.logger.warning(
                        "cannot end a transaction in a link's source cluster, retrying",
                        extra=fields(transactional_id=asked.transactional_id, link=link, error=error),
                    )
        await context.clock.sleep(next(pauses))


async def _has_topics(peers: Peers, link: str) -> bool:
    """Return whether the link still has unpromoted topics. Assume that it does if the routing table is unavailable."""
    try:
        table = await peers.routes_after(0, _ROUTES_S_MAX)
    except RetryError:
        return True
    return any(topic.configs.get(LINK) == link for topic in table.topics.values())


_TRIES_BEFORE_WARNING: Final = 8
_DONE: Final = (ErrorCode.none, ErrorCode.invalid_producer_epoch, ErrorCode.transaction_coordinator_fenced)
"""The codes after which a marker needs no retry. The two errors mean that a newer marker has already been written."""


async def _write_markers(
    context: CoordinatorContext, marker: EndMarker, places: Collection[Place], written_ms_max: int | None
) -> None:
    """Write a transaction's marker to its partitions on any leader, retrying until each has the marker or is
    deleted. ``written_ms_max`` is as in ``WriteMarkers``."""
    left = set(places)
    write = _write_at if written_ms_max is None else partial(_write_checked_at, written_ms_max=written_ms_max)
    for tries, pause_s in enumerate(backoff(context.rng, _PAUSE_S_MAX)):
        with suppress(RetryError):
            by_leader = await context.peers.leaders_of(sorted(left))
            asked = [write(context.peers, at, marker, own) for at, own in by_leader.items() if at is not None]
            left.difference_update(*await gather(*asked))
        if left and tries:
            with suppress(RetryError):
                table = await context.peers.routes_after(0, _ROUTES_S_MAX)
                # A partition that this process does not know may merely be new, so the controller decides.
                if not all(table.has_partition(*place) for place in left):
                    table = (await context.controller.watch_routes(0)).over(table)
                    left = {place for place in left if table.has_partition(*place)}
        if not left:
            return
        if tries == _TRIES_BEFORE_WARNING:
            context.logger.warning(
                "cannot write transaction markers, retrying",
                extra=fields(producer_id=marker.producer_id, partitions=[*map(str, sorted(left))]),
            )
        await context.clock.sleep(pause_s)


async def _write_at(peers: Peers, leader_id: LeaderId, marker: EndMarker, places: list[Place]) -> list[Place]:
    """Send a transaction marker to one leader, and return the partitions that need no retry."""
    try:
        response = await peers.ask(leader_id, markers_request(marker, places), timeout_s=_RESPONSE_S_MAX)
    except StaleRouteError, RetryError:
        return []
    return [place for place, code in marker_codes(response) if code in _DONE]


async def _write_checked_at(
    peers: Peers, leader_id: LeaderId, marker: EndMarker, places: list[Place], *, written_ms_max: int
) -> list[Place]:
    """Send a marker like ``_write_at``, but abort in the partitions to which the producer wrote after that time."""
    try:
        response = await peers.ask(leader_id, describe_producers(places), timeout_s=_RESPONSE_S_MAX)
    except StaleRouteError, RetryError:
        return []
    writes = []
    for topic in response.topics:
        for partition in topic.partitions:
            if partition.error_code == ErrorCode.none:
                own = [one for one in partition.active_producers if one.producer_id == marker.producer_id]
                checked = marker._replace(is_commit=all(one.last_timestamp <= written_ms_max for one in own))
                writes.append(_write_at(peers, leader_id, checked, [Place(topic.name, partition.partition_index)]))
    return [place for done in await gather(*writes) for place in done]


class TransactionRuntime(CoordinatorRuntime[TransactionSettings, TransactionCoordinator]):
    topic = TransactionsTopic
    core_type = TransactionCoordinator

    def __init__(
        self,
        context: CoordinatorContext,
        hosted: HostedPartition,
        settings: TransactionSettings,
        append_here: AppendHere,
    ) -> None:
        super().__init__(context, hosted.partition, settings)
        self._epoch = hosted.core.leader_epoch
        """The coordinator epoch, with which partitions fence markers from a previous coordinator."""
        self._append_here = append_here

    def note_wait(self, event: ProducerWaited) -> None:
        """Extend a transaction's timeout. This bypasses backpressure, during which timers fire too."""
        self._handle(event)

    def _run_effects(self, effects: list[Effect]) -> None:
        """Perform the actions that the transaction coordinator's state machine has requested.

        Markers for this leader's own partitions are appended last, so that they follow the coordinator's
        ``__transaction_state`` records in the WAL.
        """
        super()._run_effects([effect for effect in effects if not isinstance(effect, AppendMarkers)])
        for effect in effects:
            if isinstance(effect, AppendMarkers) and self.core is not None:
                done = self._append_here(effect.marker._replace(coordinator_epoch=self._epoch), effect.partitions)
                self._handle(MarkersAppended(effect.transactional_id, done))

    async def _perform(self, effect: Effect) -> None:
        match effect:
            case WriteMarkers():
                marker = effect.marker._replace(coordinator_epoch=self._epoch)
                await _write_markers(self._context, marker, effect.partitions, effect.written_ms_max)
                self._handle(MarkersWritten(effect.transactional_id))
            case EndInSource():
                self._handle(SourceDecided(effect.transactional_id, await end_in_source(self._context, effect)))
            case _:
                raise AssertionError(f"{effect} is not an effect of a coordinator of {self.topic}")

    def _expiry_check(self) -> tuple[object, int]:
        return ExpireIds(), self._settings.expiration_check_interval_ms


class TransactionCoordinators(TopicCoordinators[TransactionSettings, TransactionCoordinator]):
    topic = TransactionsTopic

    def __init__(self, context: CoordinatorContext, append_here: AppendHere) -> None:
        super().__init__(context, TransactionSettings())
        self._append_here = append_here

    @property
    def open_count(self) -> int:
        """The number of open transactions, each of which may have to be aborted when it times out."""
        return sum(core.open_count for core in self.cores().values())

    @property
    def has_work(self) -> bool:
        """Whether a transaction is open, or a coordinator is still loading and may find one."""
        return any(runtime.core is None or runtime.core.open_count for runtime in self._runtimes.values())

    async def ask_for_leader(self, name: str, request: object) -> Any:
        """Call the coordinator of transactional id ``name`` within this process, and return its response.

        The leader uses this to verify transactional writes. The coordinator may respond before its state change is
        durable, because the write will follow that change in the same WAL.

        Raises StaleRouteError if the coordinator is on another leader, and RetryError if it is not ready.
        """
        if self._runtimes:
            topic = (await self._context.peers.routes_after(0, _ROUTES_S_MAX)).topics.get(self.topic)
            if topic is not None:
                client = replace(LEADER, partition_count=len(topic.partitions))
                return await self.ask(
                    client, name, lambda token: ClientRequest(token, client, name, request, shares_log=True)
                )
        raise StaleRouteError(f"This leader is not the coordinator of '{name}'.")

    def note_wait(self, client: ClientContext, event: ProducerWaited) -> None:
        """Pass a gateway's report to its coordinator, unless that coordinator is elsewhere or loading."""
        runtime = self._runtimes.get(group_partition(event.transactional_id, client.partition_count))
        if isinstance(runtime, TransactionRuntime):
            runtime.note_wait(event)

    def _new_runtime(self, hosted: HostedPartition) -> TransactionRuntime:
        return TransactionRuntime(self._context, hosted, self._settings, self._append_here)
