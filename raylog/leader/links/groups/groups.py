"""Routes each group request to the local coordinator, or to a link's source cluster if that cluster coordinates the
group (see ``homes``).

- A forwarded offset commit is acknowledged once the source has accepted it and the local copy is durable. A replaced
  coordinator therefore acknowledges no commits, and none is lost if the source fails permanently. The local copy never
  exceeds the copied records (``copy_ends``).
- Transactional offset commits become part of the transaction in the source.
- Requests that may block in the source use dedicated connections.
- While a group moves in either direction, its requests wait (``source_group``, ``moves``).
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Container, Iterable, Iterator
from contextlib import nullcontext
from dataclasses import replace
from typing import Any, Final, NamedTuple

from kio.schema.errors import ErrorCode

from raylog.coordination.classic.membership import as_new_member_join
from raylog.coordination.commits import codes_of, response_from_codes
from raylog.coordination.consumer.heartbeat import HeartbeatEvent
from raylog.coordination.coordinator import GroupCoordinator
from raylog.coordination.descriptions import unknown_group
from raylog.coordination.homes import SettleGroup
from raylog.coordination.internal import ClientRequest, group_partition
from raylog.coordination.messages import NO_GENERATION, NO_MEMBER_ID, Answer, OffsetToCommit
from raylog.coordination.records import Home
from raylog.coordination.refusals import refusal
from raylog.leader.coordinators.group_coordinators import GroupCoordinators
from raylog.leader.coordinators.runtime import MakeEvent
from raylog.leader.environment import Environment
from raylog.leader.links.groups import source_offsets
from raylog.leader.links.groups.common_ends import CommonEnds
from raylog.leader.links.groups.copy_ends import CopyEnds, within
from raylog.leader.links.groups.group_state import GroupState, own_request
from raylog.leader.links.groups.homes import HERE, GroupHomes, LinkedTopics
from raylog.leader.links.groups.share_offsets import ShareOffsets
from raylog.leader.links.groups.source_coordinators import SourceCoordinators
from raylog.leader.links.groups.source_group import Phase, SourceGroup
from raylog.leader.links.groups.stray_offsets import StrayOffsets
from raylog.leader.links.transactions import LinkedTransactions
from raylog.leader.peers import Peers
from raylog.leader.sources import Sources
from raylog.model.controller_calls import ControllerClient
from raylog.model.errors import RetryError, StaleRouteError
from raylog.model.ids import ProducerId, TopicId
from raylog.protocol.internal.coordination import ClientContext, JoinsInSource
from raylog.protocol.kafka.consumer_groups import (
    AssignedPartitions,
    ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    DescribedAssignment,
    OwnedPartitions,
)
from raylog.protocol.kafka.groups import DeleteGroupsRequest, JoinGroupRequest, ListedGroup
from raylog.protocol.kafka.offsets import (
    OffsetCommitRequest,
    OffsetDeleteRequest,
    OffsetFetchRequest,
    TxnOffsetCommitRequest,
)
from raylog.protocol.layouts import is_writable
from raylog.protocol.values import i16, i32, producer_id
from raylog.source.records import Place


class SourceConsumers:
    """Proxies KIP-848 consumers that are connected to this cluster while their group is in a source cluster.

    Assignments identify topics by id, and ids differ between clusters, so they are translated through the topic names.

    Before the group moves here, its members receive an empty assignment. They commit, revoke their partitions and
    confirm that, after which the group can move. The local coordinator rejects their next heartbeat, and they rejoin.
    """

    def __init__(self, source: SourceCoordinators, topics: LinkedTopics) -> None:
        self._source = source
        self._topics = topics
        self._ids: dict[str, dict[str, TopicId]] = {}
        """The ids of each source's topics, by link and name."""

    async def heartbeat(self, link: str, event: HeartbeatEvent) -> ConsumerGroupHeartbeatResponse:
        """Forward a heartbeat to the source, translating topic ids in both directions. Raises RetryError if the source
        is unavailable."""
        request, asked = event.request, event
        if request.topic_partitions:
            here = self._topics.names_of(_ids(request.topic_partitions))
            there = await self._ids_there(link, set(here.values()))
            owned = _translated(request.topic_partitions, lambda topic_id: there.get(here.get(topic_id, "")))
            asked = event._replace(request=replace(request, topic_partitions=owned))
        response: ConsumerGroupHeartbeatResponse = await self._source.ask(link, asked)
        if response.assignment is not None and response.assignment.topic_partitions:
            assigned = response.assignment.topic_partitions
            names = await self._names_there(link, _ids(assigned))
            known = _translated(assigned, lambda topic_id: self._topics.id_of(names.get(topic_id, "")))
            response = replace(response, assignment=replace(response.assignment, topic_partitions=known))
        return response

    async def describe(
        self, group: SourceGroup, event: ClientRequest[ConsumerGroupDescribeRequest]
    ) -> ConsumerGroupDescribeResponse:
        """Forward a ConsumerGroupDescribe request to the source cluster, and adapt the response for the client.

        The source's topic ids are replaced with this cluster's. For members that connect through this cluster, the
        client's real host is filled in, because the source does not see it. Raises RetryError if the source is
        unavailable.
        """
        response: ConsumerGroupDescribeResponse = await self._source.ask(group.link, event)
        (described,) = response.groups
        members = [
            replace(each, assignment=self._here(each.assignment), target_assignment=self._here(each.target_assignment))
            for each in group.with_client_hosts(described.members)
        ]
        return replace(response, groups=(replace(described, members=tuple(members)),))

    def _here(self, assignment: DescribedAssignment) -> DescribedAssignment:
        topics = [
            replace(topic, topic_id=self._topics.id_of(topic.topic_name) or topic.topic_id)
            for topic in assignment.topic_partitions
        ]
        return replace(assignment, topic_partitions=tuple(topics))

    async def _ids_there(self, link: str, names: set[str]) -> dict[str, TopicId]:
        known = self._ids.get(link, {})
        if not names <= known.keys():
            known = self._ids[link] = await self._source.topic_ids(link)
        return known

    async def _names_there(self, link: str, ids: set[TopicId]) -> dict[TopicId, str]:
        names = {topic_id: name for name, topic_id in self._ids.get(link, {}).items()}
        if not ids <= names.keys():
            self._ids[link] = await self._source.topic_ids(link)
            names = {topic_id: name for name, topic_id in self._ids[link].items()}
        return names


def _ids[P: (OwnedPartitions, AssignedPartitions)](topics: tuple[P, ...]) -> set[TopicId]:
    return {TopicId(topic.topic_id) for topic in topics if topic.topic_id is not None}


def _translated[P: (OwnedPartitions, AssignedPartitions)](
    topics: tuple[P, ...], id_of: Callable[[TopicId], TopicId | None]
) -> tuple[P, ...]:
    """Translate the topic ids in a group member's assignment between this cluster and a source cluster. ``id_of`` maps
    each id. A topic is omitted if ``id_of`` returns None for it."""
    known = [(topic, id_of(TopicId(topic.topic_id))) for topic in topics if topic.topic_id is not None]
    return tuple([replace(topic, topic_id=topic_id) for topic, topic_id in known if topic_id is not None])


class LocalGroup(NamedTuple):
    """A handle to the local coordinator's state for a group, even if a source cluster currently coordinates the
    group."""

    own: GroupCoordinators
    number: int
    """The ``__consumer_offsets`` partition that the group belongs to."""
    group_id: str

    @property
    def core(self) -> GroupCoordinator | None:
        return self.own.core(self.number)

    @property
    def home(self) -> Home | None:
        return None if self.core is None else self.core.homes.get(self.group_id)

    @property
    def offsets(self) -> dict[Place, OffsetToCommit]:
        """The group's committed offsets as stored in this cluster, by partition. While a source cluster coordinates the
        group, they are a copy of the offsets there."""
        return {} if self.core is None else source_offsets.kept(self.core.offsets.get(self.group_id))

    @property
    def staged(self) -> set[Place]:
        """The partitions for which an open transaction has an offset in the local coordinator."""
        offsets = None if self.core is None else self.core.offsets.get(self.group_id)
        return set() if offsets is None else {place for own in offsets.pending.values() for place in own}

    def ask(self, event: ClientRequest[Any]) -> Awaitable[Any]:
        return self.own.ask_at(self.number, lambda token: event._replace(token=token))

    def settle(
        self,
        home: Home | None,
        offsets: Iterable[OffsetToCommit] = (),
        gone: tuple[Place, ...] = (),
        *,
        is_failback: bool = False,
    ) -> Awaitable[Any]:
        """Store a migrating group's state in the local coordinator, and return an awaitable that completes once it is
        durable.

        ``home`` says which cluster coordinates the group. ``offsets`` are committed offsets to store, and ``gone``
        lists partitions whose offsets to delete. The change is submitted immediately, even if the result is not
        awaited.
        """
        settled = SettleGroup(home=home, offsets=tuple(offsets), gone=gone, is_failback=is_failback)
        return self.ask(own_request(self.group_id, settled))


def _only(request: TxnOffsetCommitRequest, places: Container[Place]) -> TxnOffsetCommitRequest:
    """Adapt a transactional offset commit for the local coordinator: keep only the partitions in ``places``, and remove
    the member's identity, which only the source cluster knows."""
    topics = [
        replace(topic, partitions=own)
        for topic in request.topics
        if (own := tuple([each for each in topic.partitions if (topic.name, each.partition_index) in places]))
    ]
    return replace(
        request,
        generation_id_or_member_epoch=i32(NO_GENERATION),
        member_id=NO_MEMBER_ID,
        group_instance_id=None,
        topics=tuple(topics),
    )


_RESPONSE_S_MAX: Final = 10.0
_CHANGES_OFFSETS: Final = (OffsetCommitRequest, TxnOffsetCommitRequest, OffsetDeleteRequest, DeleteGroupsRequest)


class LinkedGroups:
    def __init__(
        self,
        environment: Environment,
        controller: ControllerClient,
        own: GroupCoordinators,
        sources: Sources,
        peers: Peers,
        transactions: LinkedTransactions,
    ) -> None:
        self.environment = environment
        self.own = own
        self.sources = sources
        self.topics = LinkedTopics(peers, sources)
        self.source = SourceCoordinators(sources, environment.clock, environment.rng)
        self.consumers = SourceConsumers(self.source, self.topics)
        self.homes = GroupHomes(sources, self.topics, self.source)
        self.ends = CopyEnds(peers, sources, self.topics)
        common = CommonEnds(controller, sources, self.topics)
        self.shares = ShareOffsets(environment, own, sources, self.topics, self.source, self.ends, common=common)
        self._strays = StrayOffsets(sources, common)
        self._transactions = transactions
        self._groups: dict[str, tuple[GroupCoordinator, SourceGroup]] = {}
        """Groups that a source cluster coordinates, or soon will, each with the local coordinator instance that
        determined this."""

    def ask(self, client: ClientContext, group_id: str, make_event: MakeEvent) -> Awaitable[Any]:
        """Send a request to the group's coordinator, here or in a source cluster, and return an awaitable for the
        response.

        The call or the awaitable raises StaleRouteError if the group belongs to another leader, and RetryError if the
        coordinator is temporarily unavailable.
        """
        number = group_partition(group_id, client.partition_count)
        home = self._home(self.own.core(number), group_id)
        if home == HERE:
            return self.own.ask_at(number, make_event)
        event = make_event(asyncio.get_running_loop().create_future())
        return asyncio.ensure_future(self._ask(LocalGroup(self.own, number, group_id), home, event))

    def _home(self, core: GroupCoordinator | None, group_id: str) -> str | None:
        """Return which cluster coordinates the group: ``HERE``, a link's name for its source cluster, or None if the
        sources must be queried. Raises RetryError if the answer depends on the links and the controller has not sent
        them yet."""
        if core is None or (group_id in core.groups and not core.homes and not self._groups):
            return HERE  # the usual case
        if not group_id or not is_writable(group_id):
            return HERE
        known = self.known(core, group_id)
        return self.homes.known(core, group_id) if known is None else known.link

    def known(self, core: GroupCoordinator, group_id: str) -> SourceGroup | None:
        """Return the state used to forward a group's requests to a link's source cluster, or None if there is none.

        ``core`` is the group's current local coordinator. The result is also None if the state was created under an
        earlier coordinator, or if the link has been deleted.
        """
        found = self._groups.get(group_id)
        if found is None or found[0] is not core or self.sources.link(found[1].link) is None:
            return None
        return found[1]

    def group(self, core: GroupCoordinator, group_id: str, link: str) -> SourceGroup:
        """Return the in-memory state used to forward a group's requests to this link's source, creating it if
        necessary."""
        known = self.known(core, group_id)
        if known is None or known.link != link:
            known = SourceGroup(group_id, link)
            self._groups[group_id] = core, known
        return known

    def add(self, core: GroupCoordinator, group: SourceGroup) -> None:
        """Start intercepting a local group's requests, so that they can be paused while it fails back to a link's
        source cluster. ``core`` is the group's local coordinator."""
        self._groups[group.group_id] = core, group

    def forget(self, group: SourceGroup) -> None:
        """Drop the state used to forward a group's requests to a source cluster. This is called when the group has left
        the source, or when its move back there has ended."""
        found = self._groups.get(group.group_id)
        if found is not None and found[1] is group:
            del self._groups[group.group_id]

    def of(self, link: str) -> set[str]:
        """Return the ids of this leader's groups that the link's source cluster coordinates, or that have moved here
        from that cluster. The source is not queried.

        This also drops the forwarding state of groups whose local coordinator has stopped.
        """
        cores = self.own.cores().values()
        self._groups = {name: found for name, found in self._groups.items() if found[0] in cores}
        homed = {group_id for core in cores for group_id, home in core.homes.items() if home.link == link}
        return homed | {name for name, (_, group) in self._groups.items() if group.link == link}

    async def offsets_to_keep(self, link: str, here: LocalGroup, seen: GroupState) -> dict[Place, OffsetToCommit]:
        """Return the offsets that the local coordinator must store for a group, given its state in the link's source.
        Raises RetryError if the source is unavailable."""
        valid = await self._strays.rewound(link, seen.offsets, here.offsets, here.staged)
        wanted = source_offsets.to_keep(seen._replace(offsets=valid), self.topics)
        return await self.ends.capped(link, wanted, here.offsets)

    async def _ask(self, here: LocalGroup, home: str | None, event: ClientRequest[Any]) -> Any:
        await self.topics.wait()
        found = home or await self.homes.find(event)
        core = here.core
        now = self._home(core, event.name)  # a home established during the lookup takes precedence
        link = found if now is None else now
        if core is None or link == HERE:
            return await here.ask(event)
        return await self._forward(here, self.group(core, event.name, link), event)

    async def _forward(self, here: LocalGroup, group: SourceGroup, event: ClientRequest[Any]) -> Any:
        request = event.request
        while (refused := group.refused(request)) is None and group.has_to_wait(request):
            await (group.wait_to_join(request) if isinstance(request, JoinGroupRequest) else group.changed())
        if refused is not None:
            return refused
        if here.core is None or self.known(here.core, group.group_id) is not group:
            # The group has moved or changed coordinator meanwhile.
            if group.phase is Phase.MOVED and isinstance(request, JoinGroupRequest):
                # The member was waiting for the move. Assign its new id now, so that it does not join late.
                event = as_new_member_join(event, self.own.new_uuid())
            return await self.ask(event.client, group.group_id, lambda token: event._replace(token=token))
        with group.changing() if isinstance(request, _CHANGES_OFFSETS) else nullcontext():
            response = await (here.ask(event) if group.is_here else self._ask_source(here, group, event))
        return group.observe_response(request, response, event.client.shown_host)

    async def _ask_source(self, here: LocalGroup, group: SourceGroup, event: ClientRequest[Any]) -> Any:
        match event.request:
            case OffsetCommitRequest():
                return await self._commit(here, group, event)
            case TxnOffsetCommitRequest(member_id=member_id):
                async with group.commit_lock(member_id):
                    return await self._commit_in_transaction(here, group.link, event)
            case OffsetFetchRequest() as request:
                own = here.ask(event)
                there = await self.source.ask(group.link, event)
                known = await own
                there = await self._strays.rewound_response(group.link, there, here.offsets, here.staged)
                return source_offsets.fetched(request, there, known, self.topics, group.link)
            case ConsumerGroupHeartbeatRequest():
                return await self.consumers.heartbeat(group.link, event)
            case ConsumerGroupDescribeRequest():
                return await self.consumers.describe(group, event)
            case _:
                return await self.source.ask(group.link, event)

    async def _commit(self, here: LocalGroup, group: SourceGroup, event: ClientRequest[OffsetCommitRequest]) -> Answer:
        request = event.request
        async with group.commit_lock(request.member_id):
            ends = await self.ends.for_commit(group.link, source_offsets.requested(request), here.offsets)
            answer = await self.source.ask(group.link, event)
            response, offsets = source_offsets.committed(request, answer, self.topics, group.link)
            kept = here.settle(Home(group.link), [within(one, ends) for one in offsets]) if offsets else None
        code = ErrorCode.none if kept is None else await kept
        return response if code is ErrorCode.none else refusal(request, code)

    async def _commit_in_transaction(
        self, here: LocalGroup, link: str, event: ClientRequest[TxnOffsetCommitRequest]
    ) -> Answer:
        """Forward a transactional offset commit, after adding the group to the transaction in the source.

        The source commits the offsets when the transaction ends. Offsets for topics that the source lacks go to the
        local coordinator instead, and share the same outcome. Offsets for promoted topics go to both, so that they do
        not count as stray (``stray_offsets``).
        """
        request = event.request
        producer = ProducerId(request.producer_id), request.producer_epoch
        joined = await self._transactions.join(
            JoinsInSource(link, event.name), request.transactional_id, producer, timeout_s=_RESPONSE_S_MAX
        )
        if isinstance(joined, ErrorCode):
            code = ErrorCode.invalid_producer_epoch if joined is ErrorCode.producer_fenced else joined
            return refusal(request, code)
        known_there = replace(
            request, producer_id=producer_id(joined.producer_id), producer_epoch=i16(joined.producer_epoch)
        )
        codes = codes_of(await self.source.ask(link, event._replace(request=known_there)))
        promoted = {} if (known := self.sources.link(link)) is None else known.left_at
        own = {
            place
            for place, code in codes.items()
            if (code is ErrorCode.unknown_topic_or_partition and self.topics.link_of(place.topic) is None)
            or (code is ErrorCode.none and place.topic in promoted)
        }
        if own:
            codes |= codes_of(await here.ask(event._replace(request=_only(request, own))))
        return response_from_codes(request, codes)

    async def listed(self, states: Collection[str], types: Collection[str]) -> list[ListedGroup]:
        """Return ListGroups entries for the groups whose requests this leader forwards to a source cluster.

        ``states`` and ``types`` filter the result. An empty filter matches all groups.
        """
        living = dict(self._groups_in_sources())
        found: dict[str, ListedGroup] = {}
        for link in sorted(set(living.values())):
            try:
                there = await self.source.groups(link)
            except RetryError, StaleRouteError:
                there = []
            found |= {group.group_id: group for group in there if living.get(group.group_id) == link}
        groups = [found.get(name) or unknown_group(name) for name in living]
        return [
            group for group in groups if _is_among(group.group_state, states) and _is_among(group.group_type, types)
        ]

    def _groups_in_sources(self) -> Iterator[tuple[str, str]]:
        for core in self.own.cores().values():
            for group_id, home in core.homes.items():
                if not home.has_moved and self.sources.link(home.link) is not None:
                    yield group_id, home.link
        for group_id, (core, group) in self._groups.items():
            if group_id not in core.homes and not group.is_here and self.known(core, group_id) is group:
                yield group_id, group.link


def _is_among(value: str, wanted: Collection[str]) -> bool:
    return not wanted or value.lower() in {each.lower() for each in wanted}
