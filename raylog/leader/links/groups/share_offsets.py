"""Copies the start offsets of share groups between this cluster and links' source clusters.

A share group's requests are never forwarded, because its delivery state belongs to one cluster's partitions. Each
cluster runs the group by itself, and takes the other's *start offset*, below which every record is finished. An offset
that is too low only repeats deliveries, so the rules choose the lower one when in doubt, and never exceed a log's end.

From the source, in each round and before a member joins:

- A partition that the group lacks here gets the source's offset.
- While a topic is linked, a group that has never had members here mirrors the source. Any other empty group moves
  forward when the source's offset does, so that a reset in this cluster stays.
- The first round after a promotion is the last. It takes no offset beyond the records that both clusters are known to
  have (``common_ends``).

To the source, once the group has had members here:

- A partition that the group lacks there gets this cluster's offset, so that the members can move back.
- So does a topic that is replicated back, whenever the offset changes. After its failback, the source only moves
  forward.

Kafka and Raylog change start offsets only while a group has no members. A rejected change is retried in the next round.
"""

import asyncio
from collections.abc import Awaitable, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.coordination.internal import LEADER, ClientRequest, group_partition
from raylog.coordination.share.group import ShareGroup
from raylog.leader.coordinators.group_coordinators import GroupCoordinators
from raylog.leader.coordinators.runtime import MakeEvent
from raylog.leader.environment import Environment
from raylog.leader.links.groups.common_ends import CommonEnds
from raylog.leader.links.groups.copy_ends import CopyEnds
from raylog.leader.links.groups.group_state import own_request
from raylog.leader.links.groups.homes import LinkedTopics
from raylog.leader.links.groups.source_coordinators import SourceCoordinators
from raylog.leader.sources import Sources
from raylog.model.errors import InvalidError, RetryError, StaleRouteError
from raylog.model.ids import TopicPartition
from raylog.model.links import Link
from raylog.model.replicated import GroupOffset
from raylog.model.routing import GroupsTopic
from raylog.model.runtime.logs import fields
from raylog.model.runtime.tasks import gather
from raylog.protocol.internal.coordination import ClientContext
from raylog.protocol.kafka.share_groups import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
)
from raylog.protocol.layouts import is_writable
from raylog.protocol.values import group_id as group_name
from raylog.protocol.values import i32, i64
from raylog.source.records import Place, by_topic, ends_of
from raylog.storage.in_parallel import in_parallel

Starts = Mapping[Place, int]

_CONCURRENCY_MAX: Final = 20
_JOIN_S_MAX: Final = 2.0
"""How long a joining member waits for a source whose offsets it can do without."""
_INACCESSIBLE: Final = frozenset({ErrorCode.unsupported_version, ErrorCode.group_authorization_failed})


@dataclass(slots=True)
class _Copied:
    """What this leader last copied for one group. A new leader starts without it, which can only repeat deliveries."""

    there: dict[Place, int] = field(default_factory=dict)
    """The source's offsets."""
    here: dict[Place, int] = field(default_factory=dict)
    """This cluster's offsets."""
    final: set[Place] = field(default_factory=set)
    """The partitions that were copied from the source after their promotion."""


class ShareOffsets:
    def __init__(
        self,
        environment: Environment,
        own: GroupCoordinators,
        sources: Sources,
        topics: LinkedTopics,
        source: SourceCoordinators,
        ends: CopyEnds,
        *,
        common: CommonEnds,
    ) -> None:
        self._logger = environment.logger
        self._own = own
        self._sources = sources
        self._topics = topics
        self._source = source
        self._ends = ends
        self._common = common
        self._copied: dict[str, dict[str, _Copied]] = {}
        """By link and group."""

    async def sync(self, link: str, listed: Iterable[str]) -> None:
        """Copy the offsets of this leader's share groups in both directions. The source has the groups ``listed``."""
        own = [
            group.group_id
            for core in self._own.cores().values()
            for group in core.share_groups()
            if self._topics.any_from({each.topic for each in group.partitions.values()}, link)
        ]
        names = sorted(filter(self._may_copy, {*own, *listed}))
        before = self._copied.get(link, {})
        self._copied = {name: each for name, each in self._copied.items() if self._sources.link(name) is not None}
        self._copied[link] = {name: before.get(name) or _Copied() for name in names}
        await in_parallel(partial(self._sync_group, link), names, concurrency=_CONCURRENCY_MAX)

    def join(
        self, topics: Collection[str], client: ClientContext, group_id: str, make_event: MakeEvent
    ) -> Awaitable[Any]:
        """Submit the first heartbeat of a member that subscribes to ``topics``, after copying the group's offsets.

        The result raises the errors of ``GroupCoordinators.ask``. It also raises RetryError if the source of a linked
        topic is unavailable and the group has no offsets for it, because the member would skip the waiting records.
        """

        async def copy_and_join() -> Any:
            await self._topics.refresh()
            for link in self._sources.links():
                if self._topics.any_from(topics, link.name):
                    await self._own.ask(client, group_id, _event(group_id, _description(group_id)))  # it may be loading
                    await self._take_for_member(link, group_id, topics)
            return await self._own.ask(client, group_id, make_event)

        return asyncio.ensure_future(copy_and_join())

    async def _take_for_member(self, link: Link, group_id: str, topics: Collection[str]) -> None:
        if not self._may_copy(group_id):
            return
        group = self._group(group_id)
        started = () if group is None else {each.topic for each in group.partitions.values()}
        is_needed = any(self._topics.link_of(topic) == link.name and topic not in started for topic in topics)
        try:
            async with asyncio.timeout(None if is_needed else _JOIN_S_MAX):
                await self._take(link, group_id, await self._starts_there(link, group_id) or {})
        except RetryError, StaleRouteError, TimeoutError:
            if is_needed:
                raise

    async def _sync_group(self, name: str, group_id: str) -> None:
        try:
            link = self._sources.link(name)
            if link is not None and (there := await self._starts_there(link, group_id)) is not None:
                await self._take(link, group_id, there)
                await self._give(link, group_id, there)
        except (RetryError, StaleRouteError, InvalidError) as error:
            self._logger.info(
                "cannot copy the offsets of a share group", extra=fields(link=name, group=group_id, error=error)
            )

    async def _starts_there(self, link: Link, group_id: str) -> Starts | None:
        """Return a group's start offsets in the source, or None if the link cannot use share groups there."""
        event = own_request(group_id, _description(group_id))
        (group,) = (await self._source.ask(link.name, event, patience_s=0.0)).groups
        if group.error_code in _INACCESSIBLE:
            return None
        parts = [(topic, part) for topic in group.topics for part in topic.partitions]
        for code in (group.error_code, *(part.error_code for topic, part in parts if self._is_of(link, topic))):
            if code not in (ErrorCode.none, ErrorCode.group_id_not_found):
                raise RetryError(f"Cannot describe share group '{group_id}' in the source cluster: {code.name}.")
        return {
            (topic.topic_name, part.partition_index): part.start_offset
            for topic, part in parts
            if part.start_offset >= 0 and self._is_of(link, topic)
        }

    def _is_of(self, link: Link, topic: Any) -> bool:
        name = topic.topic_name
        return self._topics.any_from((name,), link.name) and not link.is_replaced(name, topic.topic_id)

    # From the source

    async def _take(self, link: Link, group_id: str, there: Starts) -> None:
        copied = self._copied.setdefault(link.name, {}).setdefault(group_id, _Copied())
        promoted = {place for place in there if self._topics.link_of(place[0]) != link.name}
        copied.final &= promoted
        there = {
            place: start
            for place, start in there.items()
            if place not in copied.final
            and not (link.is_given_up and place in promoted)
            and place[1] < self._topics.partition_count(place[0])
        }
        there |= await self._common.exceeded_by(link.name, there)
        due = [place for place, start in there.items() if self._takes(group_id, place, start, copied)]
        ends = await self._ends.of(due)
        starts = {place: min(start, ends.get(place, start)) for place, start in there.items()}
        await self._store(group_id, {at: starts[at] for at in due if self._takes(group_id, at, starts[at], copied)})
        if (group := self._group(group_id)) is None or not group.members:
            copied.there |= starts
        copied.final |= promoted

    def _takes(self, group_id: str, place: Place, start: int, copied: _Copied) -> bool:
        """Return whether a group's start offset in this cluster must become the source's."""
        group = self._group(group_id)
        known = None if group is None else group.partitions.get(self._partition(place))
        if group is None or known is None:
            return True
        if group.members:
            return False
        if not group.epoch and self._topics.link_of(place[0]) is not None:
            return start != known.start
        return start > known.end and start != copied.there.get(place, start)

    async def _store(self, group_id: str, starts: Starts) -> None:
        if not starts or not self._may_copy(group_id):
            return
        number, group = self._number(group_id), self._group(group_id)
        if group is not None and group.members:  # all of these partitions are new to the group
            positions = [
                GroupOffset(group_id, at[0], self._partition(at), start, "", ()) for at, start in starts.items()
            ]
            is_stored = not any(await gather(*self._own.inherit(number, positions)))
        else:
            event = _event(group_id, _alteration(group_id, starts))
            is_stored = _altered(await self._own.ask_at(number, event)) == starts.keys()
        if not is_stored:
            raise RetryError(f"The coordinator has not stored the offsets of share group '{group_id}'.")

    # To the source

    async def _give(self, link: Link, group_id: str, there: Starts) -> None:
        group = self._group(group_id)
        if group is None or self._sources.link(link.name) is None:
            return
        source, sent = self._sources.cluster(link.name), self._copied[link.name][group_id].here
        due: dict[Place, int] = {}
        for partition, known in group.partitions.items():
            place, start = (known.topic, partition.partition), known.start
            is_followed = partition.topic_id in link.kept and partition.topic_id in link.promoted
            if not (is_followed or self._topics.link_of(known.topic) == link.name) or source.is_replaced(known.topic):
                continue
            if place not in there:
                is_due = (is_followed or group.epoch > 0) and start != sent.get(place)
            elif is_followed:
                is_due = group.epoch > 0 and start not in (there[place], sent.get(place))
            else:
                is_due = partition.topic_id in link.returned and there[place] < start != sent.get(place, start)
            (due if is_due else sent)[place] = start
        ends = await ends_of(source, due)
        if starts := {place: min(due[place], end) for place, end in ends.items()}:
            response = await self._source.ask(link.name, own_request(group_id, _alteration(group_id, starts)))
            sent.update({place: starts[place] for place in _altered(response) & starts.keys()})

    # The local coordinator

    def _number(self, group_id: str) -> int:
        return group_partition(group_id, max(1, self._topics.partition_count(GroupsTopic)))

    def _may_copy(self, group_id: str) -> bool:
        """Return whether this leader coordinates the group id, and no other type of group has it."""
        core = self._own.core(self._number(group_id))
        if core is None or not is_writable(group_id) or group_id in core.homes:
            return False
        return isinstance(core.groups.get(group_id), ShareGroup | None)

    def _group(self, group_id: str) -> ShareGroup | None:
        core = self._own.core(self._number(group_id))
        group = None if core is None else core.groups.get(group_id)
        return group if isinstance(group, ShareGroup) else None

    def _partition(self, place: Place) -> TopicPartition:
        topic_id = self._topics.id_of(place[0])
        if topic_id is None:
            raise RetryError(f"Topic '{place[0]}' has been deleted.")
        return TopicPartition(topic_id, place[1])


def _event(group_id: str, request: Any) -> MakeEvent:
    return lambda token: ClientRequest(token, LEADER, group_id, request)


def _description(group_id: str) -> DescribeShareGroupOffsetsRequest:
    asked = DescribeShareGroupOffsetsRequestGroup(group_id=group_name(group_id), topics=None)
    return DescribeShareGroupOffsetsRequest(groups=(asked,))


def _alteration(group_id: str, starts: Starts) -> AlterShareGroupOffsetsRequest:
    parts = [
        (place, AlterShareGroupOffsetsRequestPartition(partition_index=i32(place[1]), start_offset=i64(start)))
        for place, start in sorted(starts.items())
    ]
    topics = [AlterShareGroupOffsetsRequestTopic(topic_name=name, partitions=own) for name, own in by_topic(parts)]
    return AlterShareGroupOffsetsRequest(group_id=group_name(group_id), topics=tuple(topics))


def _altered(response: Any) -> set[Place]:
    """Return the partitions whose offsets an AlterShareGroupOffsets request has changed."""
    topics = () if response.error_code else response.responses
    return {
        (each.topic_name, part.partition_index) for each in topics for part in each.partitions if not part.error_code
    }
