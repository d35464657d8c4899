"""Fakes for testing a leader: a bucket, a controller and peer leaders, all controlled by the test."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from types import SimpleNamespace
from typing import Any

from kio.schema.errors import ErrorCode

from raylog.coordination.effects import Place
from raylog.model.admin import Adopted, Assignment, HandoverOffer, LeaderAssignments, Released
from raylog.model.errors import FencedError, RetryError, StaleRouteError
from raylog.model.ids import LeaderId, LogEpoch, TopicPartition
from raylog.model.links import Copied, Link, LinkedGroup
from raylog.model.load import LoadReport
from raylog.model.routing import EMPTY_ROUTING_TABLE, LeaderEndpoint
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import SystemClock
from raylog.storage.stores.memory_store import MemoryStore
from raylog.storage.stores.object_store import Priority
from tests.unit.leader.kit import NO_WAIT_S


class GatedStore(MemoryStore):
    """A bucket whose conditional PUTs can be held in flight."""

    def __init__(self) -> None:
        super().__init__(SystemClock())
        self._gate = asyncio.Event()
        self._gate.set()
        self.held = 0
        self._era = 0

    def discard_held(self) -> None:
        """Discard the held PUTs, as if they had never been sent."""
        self._era += 1

    def shut(self) -> None:
        self._gate.clear()

    def release(self) -> None:
        self._gate.set()

    async def put_if_absent(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.WAL) -> None:
        era = self._era
        self.held += 1
        await self._gate.wait()
        self.held -= 1
        if era != self._era:
            raise RetryError("The process that asked for this has died.")
        await super().put_if_absent(key, body, priority=priority)


class FakeController:
    """A controller that serves the test's assignments and records the reports that it receives."""

    def __init__(self) -> None:
        self.assignments = LeaderAssignments(version=0, partitions=())
        self.registered: list[LeaderEndpoint] = []
        self.adopted: dict[TopicPartition, int] = {}
        self.released: dict[TopicPartition, Released] = {}
        self.copied: dict[TopicPartition, Copied] = {}
        self.copied_version = -1
        """The version of the assignments on which the last report was based."""
        self.linked_groups: tuple[LinkedGroup, ...] = ()
        self.undeleted: set[TopicPartition] = set()
        """Partitions that still exist although they are not assigned."""
        self.is_deaf = False
        """Whether reports of released partitions fail."""
        self.is_away = False
        self.may_answer = asyncio.Event()
        """A registering leader receives its assignments only once this is set."""
        self.may_answer.set()
        self.stale_answers: list[LeaderAssignments] = []
        """Outdated assignments, returned to registering leaders before the current ones."""
        self.loads: list[LoadReport] = []
        self.offers: list[HandoverOffer] = []
        self.table_offsets: dict[TopicPartition, int] = {}
        """Sent once, in the next response."""
        self.held_bytes: dict = {}
        self._lost_watchers = 0
        self._changed = asyncio.Condition()

    async def assign(
        self,
        *partitions: Assignment,
        broker_configs: dict[str, str] | None = None,
        handing_over: tuple[TopicPartition, ...] = (),
        handover_configs: dict | None = None,
        links: tuple[Link, ...] = (),
        next_producer_id: int = 0,
    ) -> None:
        async with self._changed:
            self.assignments = LeaderAssignments(
                version=self.assignments.version + 1,
                partitions=partitions,
                handing_over=handing_over,
                handover_configs=handover_configs or {},
                broker_configs=broker_configs or {},
                links=links,
                next_producer_id=next_producer_id,
            )
            self._changed.notify_all()

    async def lose_watchers(self) -> None:
        """Fail the polls in flight, as a controller restart does."""
        async with self._changed:
            self._lost_watchers += 1
            self._changed.notify_all()

    async def until(self, is_so: Callable[[], bool]) -> None:
        async with self._changed, asyncio.timeout(NO_WAIT_S):
            await self._changed.wait_for(is_so)

    async def register_leader(self, endpoint: LeaderEndpoint) -> LeaderAssignments:
        if self.is_away:
            raise RetryError("The controller is away.")
        if self.registered and self.registered[-1].log_epoch > endpoint.log_epoch:
            raise FencedError("A later open is registered.")
        async with self._changed:
            self.registered.append(endpoint)
            self._changed.notify_all()
        await self.may_answer.wait()
        return self.stale_answers.pop(0) if self.stale_answers else self.assignments

    async def watch_assignment_changes(
        self, leader_id: LeaderId, log_epoch: LogEpoch, version: int, load: LoadReport | None = None
    ) -> LeaderAssignments:
        if load is not None:
            self.loads.append(load)
        async with self._changed:
            lost = self._lost_watchers
            await self._changed.wait_for(lambda: self.assignments.version > version or self._lost_watchers > lost)
            if self._lost_watchers > lost:
                raise RetryError("The controller has gone away.")
            return self.assignments

    async def report_adopted(self, leader_id: LeaderId, log_epoch: LogEpoch, adopted: Sequence[Adopted]) -> None:
        async with self._changed:
            self.adopted.update({a.partition: a.epoch_base for a in adopted})
            self._changed.notify_all()

    async def report_released(self, leader_id: LeaderId, log_epoch: LogEpoch, released: Sequence[Released]) -> None:
        if self.is_deaf:
            raise RetryError("The controller is away.")
        async with self._changed:
            self.released.update({one.partition: one for one in released})
            self._changed.notify_all()

    async def report_copied(
        self, leader_id: LeaderId, log_epoch: LogEpoch, version: int, copied: Sequence[Copied]
    ) -> None:
        async with self._changed:
            self.copied.update({one.partition: one for one in copied})
            self.copied_version = version
            self._changed.notify_all()

    async def replicated_back(self, partitions: Sequence[TopicPartition]) -> dict[TopicPartition, int]:
        return {}

    async def report_linked_groups(
        self,
        leader_id: LeaderId,
        log_epoch: LogEpoch,
        version: int,
        offsets_version: int,
        groups: Sequence[LinkedGroup],
    ) -> tuple[str, ...]:
        async with self._changed:
            self.linked_groups = tuple(groups)
            self._changed.notify_all()
        return ()

    async def offer_handover(
        self, leader_id: LeaderId, log_epoch: LogEpoch, handover: int, partitions: Sequence[TopicPartition]
    ) -> None:
        """Do nothing, because there is no other leader to read the offer."""

    async def watch_offers(
        self, leader_id: LeaderId, log_epoch: LogEpoch, read: Sequence[HandoverOffer]
    ) -> tuple[HandoverOffer, ...]:
        async with self._changed:
            self.offers = [offer for offer in self.offers if offer not in read]
            self._changed.notify_all()
            await self._changed.wait_for(lambda: self.offers)
            return tuple(self.offers)

    async def offer(self, *offers: HandoverOffer) -> None:
        """Publish the offers, and wait until the leader has read them."""
        async with self._changed:
            self.offers += offers
            self._changed.notify_all()
        await self.until(lambda: not self.offers)

    async def sync_table_holds(self, leader_id, log_epoch, sequence, baselines, held_bytes):
        self.held_bytes = (self.held_bytes if sequence else {}) | held_bytes
        offsets, self.table_offsets = self.table_offsets, {}
        return offsets

    async def watch_restored_offsets(self, leader_id, stored):
        await asyncio.Event().wait()

    async def pending_takeovers(self, leader_id):
        return []

    async def deleted_of(self, partitions: Sequence[TopicPartition]) -> list[TopicPartition]:
        return [partition for partition in partitions if partition not in self.undeleted]

    async def watch_routes(self, version: int) -> Any:
        await asyncio.Event().wait()


class FakePeers:
    """Peers that consist of coordinators with responses set by the test, and no other leaders."""

    def __init__(self) -> None:
        self.routes = EMPTY_ROUTING_TABLE
        self.asked: list[Any] = []
        self.is_asked = asyncio.Event()
        self.code = ErrorCode.none
        """The error code returned for each partition that is added to a transaction."""
        self.may_answer = asyncio.Event()
        self.may_answer.set()

    async def run(self) -> None:
        pass

    def route_changes(self, version: int) -> None:
        return None

    async def routes_after(self, version: int, timeout_s: float) -> Any:
        if self.routes.version <= version:
            await asyncio.Event().wait()
        return self.routes

    async def leaders_of(self, places: Iterable[Place]) -> dict[LeaderId | None, list[Place]]:
        return {None: list(places)}

    async def ask(self, leader_id: LeaderId, request: Any, *, timeout_s: float, client_id: str = "") -> Any:
        raise StaleRouteError("There are no other leaders.")

    async def ask_coordinator(
        self, transactional_id: str, request: Any, *, timeout_s: float, client_id: str = ""
    ) -> Any:
        self.asked.append(request)
        self.is_asked.set()
        await self.may_answer.wait()
        return SimpleNamespace(
            results_by_transaction=[
                SimpleNamespace(
                    topic_results=[
                        SimpleNamespace(
                            name=topic.name,
                            results_by_partition=[
                                SimpleNamespace(partition_index=index, partition_error_code=self.code)
                                for index in topic.partitions
                            ],
                        )
                        for topic in transaction.topics
                    ]
                )
                for transaction in request.transactions
            ]
        )
