"""Determines a group's *home*: the cluster that coordinates it. That is either this cluster or one link's source, never
both.

1. If the local coordinator has recorded the group's home, that record decides. It durably records which groups are in a
   source and which have moved here from one (``raylog.coordination.homes``), so its successor knows too.
2. Any other group with local members or offsets is local. No source is queried, so the group never waits for one.
3. Otherwise the sources are queried in order of link name. The home is the first source in which the group has members
   or offsets for one of the link's topics. Promoted topics count, because the group still has to move with its offsets.
   During a rebalance a source does not reveal subscriptions, and is taken as the home if it knows the requesting
   member.
4. A new group starts in a link's source if any of its topics is still linked, so that members connected to either
   cluster form one group. All other new groups start here.

The result depends only on durable state in the two clusters, so a coordinator crash cannot change it. While a source is
unavailable, requests for an unknown group wait, to avoid creating a second instance of the group. They need not wait
once all of the link's topics are promoted, because by then the local coordinators know every group that uses those
topics.
"""

import asyncio
from collections.abc import Collection, Iterable, Mapping
from functools import partial
from typing import Any, NamedTuple

from raylog.coordination.consumer_protocol import CONSUMER_PROTOCOL_TYPE, subscribed_topics
from raylog.coordination.coordinator import GroupCoordinator
from raylog.coordination.internal import ClientRequest
from raylog.leader.links.groups.group_state import GroupState, HiddenGroupError, state_of
from raylog.leader.links.groups.source_coordinators import SourceCoordinators
from raylog.leader.peers import Peers
from raylog.leader.sources import Sources
from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import TopicId
from raylog.model.links import LINK
from raylog.model.routing import EMPTY_ROUTING_TABLE, RoutingTable
from raylog.model.runtime.tasks import discard_result
from raylog.model.text.patterns import client_pattern
from raylog.protocol.kafka.consumer_groups import ConsumerGroupHeartbeatRequest
from raylog.protocol.kafka.groups import JoinGroupRequest
from raylog.protocol.kafka.offsets import OffsetCommitRequest, TxnOffsetCommitRequest

_FIRST_S_MAX = 10.0


class LinkedTopics:
    def __init__(self, peers: Peers, sources: Sources) -> None:
        self._peers = peers
        self._sources = sources
        self._table: RoutingTable = EMPTY_ROUTING_TABLE
        self._links: dict[str, str] = {}
        """The link of each linked topic, by the topic's name."""

    async def refresh(self, timeout_s: float = 0.0) -> bool:
        """Load the latest routing table, waiting up to ``timeout_s`` for a newer one than the current.

        Returns whether any topic's link has changed. Raises RetryError if no table is available.
        """
        known = self._table.version if timeout_s else 0
        table = await self._peers.routes_after(known, timeout_s or _FIRST_S_MAX)
        if table is self._table:
            return False
        changes, has_changed = self._peers.route_changes(self._table.version), False
        self._table = table
        for name in (*self._links, *table.topics) if changes is None else sorted(changes.topics):
            link = table.topics[name].configs.get(LINK) if name in table.topics else None
            has_changed |= link != self._links.get(name)
            if link is None:
                self._links.pop(name, None)
            else:
                self._links[name] = link
        return has_changed

    @property
    def version(self) -> int:
        """The version of the loaded routing table."""
        return self._table.version

    async def wait(self) -> None:
        """Wait until a routing table has been loaded. Raises RetryError if none arrives in time."""
        if not self._table.version:
            await self.refresh()

    def id_of(self, topic: str) -> TopicId | None:
        """Return the topic's id, or None if the topic does not exist in this cluster."""
        route = self._table.topics.get(topic)
        return None if route is None else route.topic_id

    def names_of(self, topic_ids: Collection[TopicId]) -> dict[TopicId, str]:
        """Return topic names by id, omitting topics that do not exist in this cluster."""
        return {topic.topic_id: name for name, topic in self._table.topics.items() if topic.topic_id in topic_ids}

    def partition_count(self, topic: str) -> int:
        """Return the topic's partition count, or 0 if the topic does not exist in this cluster."""
        route = self._table.topics.get(topic)
        return 0 if route is None else len(route.partitions)

    def link_of(self, topic: str) -> str | None:
        """Return the link that copies the topic, or None if the topic is local, promoted or missing."""
        return self._links.get(topic)

    def linked(self, link: str) -> list[str]:
        """Return the link's topics that have not been promoted."""
        return [name for name, of in self._links.items() if of == link]

    def may_be_linked(self, link: str) -> bool:
        """Return whether the link has any unpromoted topic. True until a routing table has been loaded."""
        return not self._table.version or link in self._links.values()

    def any_from(self, topics: Iterable[str], link: str) -> bool:
        """Return whether any of the topics belongs to the link, or did before its promotion."""
        known = self._sources.link(link)
        promoted = () if known is None else known.promoted
        return any(self.link_of(topic) == link or self.id_of(topic) in promoted for topic in topics)

    def matching(self, pattern: str | None) -> list[str]:
        """Return the topics that match an RE2 pattern. An invalid pattern matches nothing, and is reported to the
        client elsewhere."""
        if not pattern:
            return []
        try:
            fits = client_pattern(pattern).fullmatch
        except InvalidError:
            return []
        return [name for name in self._table.topics if fits(name)]


_PROMOTED_S_MAX = 2.0
"""The timeout for a source whose topics have all been promoted, and which may therefore have been shut down."""

HERE = ""
"""Used in place of a link name when this cluster coordinates a group itself."""


class _Found(NamedTuple):
    link: str | None
    """The link in whose source the group uses one of the link's topics."""
    joining: Mapping[str, str]
    """For each member that is rebalancing in a source, that source's link."""


class GroupHomes:
    def __init__(self, sources: Sources, topics: LinkedTopics, coordinators: SourceCoordinators) -> None:
        self._sources = sources
        self._topics = topics
        self._coordinators = coordinators
        self._lookups: dict[str, asyncio.Task[_Found]] = {}
        """Lookups in flight, by group. Members that arrive together share one lookup."""

    def known(self, core: GroupCoordinator, group_id: str) -> str | None:
        """Return which cluster coordinates the group, using only local state.

        The result is ``HERE``, a link's name for its source cluster, or None if ``find`` must query the sources. Raises
        RetryError if the answer depends on the links and the controller has not sent them yet.
        """
        home = core.homes.get(group_id)
        is_here = group_id in core.groups if home is None else home.has_moved
        if is_here:
            return HERE
        if not self._sources.has_received_links and core.homes:
            raise RetryError("The leader has not yet received the links from the controller.")
        if home is not None:  # if its link was deleted, the group continues here with its last known offsets
            return HERE if self._sources.link(home.link) is None else home.link
        return None if self._sources.links() else HERE

    async def find(self, event: ClientRequest[Any]) -> str:
        """Query the source clusters to decide which cluster coordinates a locally unknown group.

        Returns a link's name, or ``HERE`` for this cluster. Raises RetryError if it has to query a source that is
        unavailable, unless all of that link's topics have been promoted.
        """
        group_id = event.name
        task = self._lookups.get(group_id)
        if task is None:
            task = self._lookups[group_id] = asyncio.get_running_loop().create_task(self._ask(group_id))
            task.add_done_callback(partial(self._lookup_done, group_id))
        link, joining = await asyncio.shield(task)
        return link or joining.get(getattr(event.request, "member_id", "")) or self._home_of_new_group(event.request)

    def _lookup_done(self, group_id: str, task: asyncio.Task[_Found]) -> None:
        del self._lookups[group_id]
        discard_result(task)  # the caller may have been cancelled

    async def _ask(self, group_id: str) -> _Found:
        await self._topics.refresh()
        joining: dict[str, str] = {}
        for link in sorted(link.name for link in self._sources.links()):
            decides = bool(self._topics.linked(link))
            try:
                async with asyncio.timeout(None if decides else _PROMOTED_S_MAX):
                    seen = await state_of(partial(self._coordinators.ask, link), group_id)
            except HiddenGroupError:
                continue  # otherwise no new group could start here, even one unrelated to the link
            except RetryError, TimeoutError:
                if decides:
                    raise
            else:
                if self.belongs(seen, link):
                    return _Found(link, joining)
                if seen.is_joining:
                    joining |= dict.fromkeys([member.member_id for member in seen.members], link)
        return _Found(None, joining)

    def belongs(self, seen: GroupState, link: str) -> bool:
        """Return whether a group in a source cluster must migrate with this link, because it uses one of the link's
        topics.

        ``seen`` is the group's state in the source. A group whose topics cannot be determined is assumed to use them.
        """
        return seen.exists and (seen.has_unknown_topics or self._topics.any_from(seen.topics, link))

    def _home_of_new_group(self, request: Any) -> str:
        """Choose the cluster that will coordinate a new group, based on the topics named in its first request.

        If any of them is linked, the group starts in the source cluster of the first such topic, and that link's name
        is returned. Otherwise the result is ``HERE``, meaning this cluster.

        For a KIP-848 group, sources that are known not to support that protocol are skipped.
        """
        links = [self._topics.link_of(topic) for topic in sorted(self._named_topics(request))]
        if isinstance(request, ConsumerGroupHeartbeatRequest):
            links = [link for link in links if link not in self._coordinators.classic_only]
        return next((link for link in links if link is not None and self._sources.link(link) is not None), HERE)

    def _named_topics(self, request: Any) -> set[str]:
        """Return the topics that a new group's first request names, either in a subscription or in an offset commit."""
        match request:
            case JoinGroupRequest(protocol_type=protocol_type) if protocol_type == CONSUMER_PROTOCOL_TYPE:
                return {topic for each in request.protocols for topic in subscribed_topics(each.metadata) or ()}
            case ConsumerGroupHeartbeatRequest(subscribed_topic_names=names, subscribed_topic_regex=regex):
                return {*(names or ()), *self._topics.matching(regex)}
            case OffsetCommitRequest() | TxnOffsetCommitRequest():
                return {topic.name or "" for topic in request.topics}
            case _:
                return set()
