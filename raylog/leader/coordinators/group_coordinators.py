"""The group coordinators of a leader, one for each ``__consumer_offsets`` partition that it leads."""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any, Final
from uuid import UUID

from kio.schema.errors import ErrorCode

from raylog.coordination.coordinator import ClusterChanged, DropTopics, ExpireOffsets, GroupCoordinator
from raylog.coordination.effects import CopyDeadRecords, CreateTopics, DeadRecordsCopied, Effect, TopicsCreated
from raylog.coordination.inheritance import InheritOffsets
from raylog.coordination.internal import LEADER, ClientRequest
from raylog.coordination.known_cluster import KnownCluster
from raylog.coordination.offsets import GroupOffsets, KnownTopic
from raylog.coordination.settings import GroupSettings
from raylog.coordination.share.group import ShareGroup
from raylog.leader.coordinators.dead_letters import DeadLetters
from raylog.leader.coordinators.runtime import RETRY_S, CoordinatorContext, CoordinatorRuntime
from raylog.leader.coordinators.topic_coordinators import TopicCoordinators
from raylog.leader.partitions.hosted import HostedPartition
from raylog.model.errors import RetryError, StaleRouteError
from raylog.model.ids import LeaderId, TopicId, TopicPartition
from raylog.model.replicated import GroupOffset, RestoredOffsets
from raylog.model.route_changes import RouteChanges
from raylog.model.routing import GroupsTopic, RoutingTable
from raylog.model.runtime.logs import fields
from raylog.model.runtime.tasks import gather

_DELETION_CHECK_S: Final = 60.0
"""The interval between checks for deleted topics while the routing table is unchanged. A gateway that has not yet
learned of a deletion may still let offset commits for the topic through."""
_ROUTES_POLL_S: Final = 600.0
_FIRST_ROUTES_S_MAX: Final = 1.0


async def create_topics(context: CoordinatorContext, asked: CreateTopics) -> str:
    """Create the topics that a streams group needs. The coordinator has already checked authorisation.

    Returns an error message for the topics that could not be created, or an empty string if they all exist.
    """
    try:
        results = await context.controller.create_topics(asked.topics)
    except RetryError as error:
        return str(error)
    faults = [
        f"{result.name}: {result.error_message or ErrorCode(result.error_code).name}"
        for result in results
        if result.error_code not in (ErrorCode.none, ErrorCode.topic_already_exists)
    ]
    if faults:
        context.logger.warning(
            "cannot create the topics of a streams group", extra=fields(group=asked.group_id, faults=faults)
        )
    return " ".join(faults)


class GroupRuntime(CoordinatorRuntime[GroupSettings, GroupCoordinator]):
    topic = GroupsTopic
    core_type = GroupCoordinator

    def __init__(
        self,
        context: CoordinatorContext,
        partition: TopicPartition,
        settings: GroupSettings,
        view: Callable[[RoutingTable], KnownCluster],
    ) -> None:
        super().__init__(context, partition, settings)
        self._view = view
        self._dead_letters = DeadLetters(context)

    async def _perform(self, effect: Effect) -> None:
        match effect:
            case CopyDeadRecords():
                self._handle(DeadRecordsCopied(effect, await self._dead_letters.copy(effect)))
            case CreateTopics():
                fault = await create_topics(self._context, effect)
                self._handle(TopicsCreated(effect.group_id, fault))
            case _:
                raise AssertionError(f"{effect} is not an effect of a group coordinator")

    async def _prepare(self) -> None:
        # Without cluster metadata, the first request of every consumer group member would be rejected.
        with suppress(RetryError):
            await self._update_cluster(0, _FIRST_ROUTES_S_MAX)

    def _start_own_tasks(self) -> None:
        self._tasks.begin(self._drop_topics())
        self._tasks.begin(self._follow_cluster())

    def _expiry_check(self) -> tuple[object, int]:
        return ExpireOffsets(), self._settings.offsets_retention_check_interval_ms

    async def _follow_cluster(self) -> None:
        version = 0
        while True:
            try:
                version = await self._update_cluster(version, _ROUTES_POLL_S)
            except RetryError:
                await self._clock.sleep(RETRY_S)

    async def _update_cluster(self, version: int, timeout_s: float) -> int:
        """Update the group coordinator's topic metadata, waiting up to ``timeout_s`` for a routing table newer than
        ``version``.

        Returns the latest known version of the routing table. Raises RetryError if no table is available.
        """
        table = await self._context.peers.routes_after(version, timeout_s)
        if table.version > version:
            self._handle(ClusterChanged(self._view(table)))
        return max(version, table.version)

    async def _drop_topics(self) -> None:
        """Watch for deleted topics and remove their committed offsets, until cancelled.

        This includes topics that were deleted before this coordinator loaded. A topic that is missing from this
        leader's cached metadata may merely be new, so the controller must confirm the deletion first. It is asked once
        per deletion, regardless of the number of groups.

        A new table requires a check of only the changed topics. All topics are checked periodically, because a commit
        can arrive after its topic's deletion.
        """
        version, full_check_s = 0, 0.0
        while True:
            try:
                table = await self._context.peers.routes_after(version, _DELETION_CHECK_S)
                now_s = self._clock.monotonic()
                changes = self._context.peers.route_changes(version) if now_s < full_check_s else None
                missing = [topic for topic in self._topics_among(changes) if not _has_topic(table, topic)]
                asked = [TopicPartition(topic_id, 0) for _, topic_id in missing if topic_id is not None]
                gone = (
                    {each.topic_id for each in await self._context.controller.deleted_of(asked)} if missing else set()
                )
            except RetryError:
                await self._clock.sleep(RETRY_S)
                continue
            version = table.version
            if changes is None:
                full_check_s = now_s + _DELETION_CHECK_S
            # An entry without a topic id predates this process, so its topic cannot be too new for the table.
            if deleted := frozenset(topic for topic in missing if topic[1] is None or topic[1] in gone):
                self._handle(DropTopics(deleted))

    def _topics_among(self, changes: RouteChanges | None) -> list[KnownTopic]:
        """Return the topics with committed offsets that have changed, or all of them if ``changes`` is None."""
        if self.core is None or (changes is not None and not changes.topics):
            return []
        return [topic for topic in self.core.topics if changes is None or topic[0] in changes.topics]


def _has_topic(table: RoutingTable, topic: KnownTopic) -> bool:
    name, topic_id = topic
    route = table.topics.get(name)
    return route is not None and topic_id in (None, route.topic_id)


class GroupCoordinators(TopicCoordinators[GroupSettings, GroupCoordinator]):
    topic = GroupsTopic

    def __init__(self, context: CoordinatorContext) -> None:
        super().__init__(context, GroupSettings())
        self._version = 0
        self._cluster: KnownCluster | None = None

    def _new_runtime(self, hosted: HostedPartition) -> GroupRuntime:
        return GroupRuntime(self._context, hosted.partition, self._settings, self._view)

    def _view(self, table: RoutingTable) -> KnownCluster:
        """Convert the controller's routing table into the cluster metadata that group coordinators use.

        The result is cached and shared by all coordinators of this leader. A newer table reuses the unchanged parts,
        which keeps the conversion cheap even with ten thousand partitions.
        """
        if self._cluster is None or table.version > self._version:
            changes = self._context.peers.route_changes(self._version)
            self._version, self._cluster = table.version, KnownCluster.of(table, self._cluster, changes)
        return self._cluster

    def offsets(self) -> list[tuple[str, GroupOffsets | ShareGroup]]:
        """Return the offsets of every group that this leader coordinates. The objects are live, not copies."""
        found: list[tuple[str, GroupOffsets | ShareGroup]] = []
        for core in self.cores().values():
            found += core.offsets.items()
            found += ((group.group_id, group) for group in core.share_groups())
        return found

    def inherit(self, number: int, offsets: Iterable[GroupOffset]) -> list[asyncio.Future[Any]]:
        """Give the groups of coordinator ``number`` these positions, where they have none. Return a future for each
        group's error code. Raises the errors of ``ask_at``."""
        by_group = defaultdict(list)
        for one in offsets:
            by_group[one.group_id].append(one)
        return [
            self.ask_at(number, partial(ClientRequest, client=LEADER, name=name, request=InheritOffsets(tuple(own))))
            for name, own in by_group.items()
        ]

    async def store_restored_offsets(self, leader_id: LeaderId) -> None:
        """Store the groups' positions in each topic that the controller is about to restore, until cancelled."""
        stored: list[tuple[TopicId, int]] = []
        while True:
            try:
                offered = await self._context.controller.watch_restored_offsets(leader_id, stored)
                await gather(*map(self._store_restored, offered))
                stored = [(each.topic_id, each.coordinator) for each in offered]
            except RetryError, StaleRouteError:
                await self._context.clock.sleep(RETRY_S)

    async def _store_restored(self, restored: RestoredOffsets) -> None:
        codes = await gather(*self.inherit(restored.coordinator, restored.offsets))
        if any(code is not ErrorCode.none for code in codes):
            raise RetryError("The coordinator is still loading.")

    def new_uuid(self) -> str:
        """Return a random UUID for use in a member id."""
        return str(UUID(int=self._context.rng.getrandbits(128), version=4))
