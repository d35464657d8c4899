"""Sends requests to the group coordinators of source clusters.

This module retries when a source's coordinator has moved or is loading, because clients know only this cluster and
could not find the new coordinator themselves. RetryError means that the source has been unavailable for some time. The
client then receives COORDINATOR_LOAD_IN_PROGRESS and retries.
"""

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, Final, NamedTuple

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.coordination.classic.group import ClassicGroup
from raylog.coordination.commits import codes_of, response_from_codes
from raylog.coordination.internal import LEADER, ClientRequest
from raylog.coordination.refusals import refusal
from raylog.leader.backoff import backoff
from raylog.leader.sources import Sources
from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import TopicId
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.tasks import gather
from raylog.protocol.kafka.consumer_groups import ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest
from raylog.protocol.kafka.groups import (
    DeleteGroupsRequest,
    DescribedGroup,
    DescribeGroupsRequest,
    HeartbeatRequest,
    JoinGroupRequest,
    LeaveGroupRequest,
    ListedGroup,
    ListGroupsRequest,
    SyncGroupRequest,
)
from raylog.protocol.kafka.offsets import (
    OffsetCommitRequest,
    OffsetDeleteRequest,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartitions,
    TxnOffsetCommitRequest,
)
from raylog.protocol.kafka.share_groups import AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest
from raylog.protocol.values import i32, ms64
from raylog.source.cluster import GROUPS, RETRIABLE_COORDINATOR_ERRORS, SourceCluster
from raylog.source.records import Place

_DEAD: Final = "Dead"


class SourceRequest(NamedTuple):
    """A request adapted for the source cluster, with the range of API versions in which it may be sent."""

    request: Payload
    lowest: int
    highest: int


_VERSIONS: Final[Mapping[int, tuple[int, int]]] = {
    AlterShareGroupOffsetsRequest.__api_key__: (0, 0),
    ConsumerGroupDescribeRequest.__api_key__: (0, 1),
    ConsumerGroupHeartbeatRequest.__api_key__: (0, 1),
    DeleteGroupsRequest.__api_key__: (0, 2),
    DescribeGroupsRequest.__api_key__: (4, 6),
    DescribeShareGroupOffsetsRequest.__api_key__: (0, 0),
    HeartbeatRequest.__api_key__: (3, 4),
    JoinGroupRequest.__api_key__: (2, 9),
    LeaveGroupRequest.__api_key__: (3, 5),
    OffsetCommitRequest.__api_key__: (2, 9),
    OffsetDeleteRequest.__api_key__: (0, 0),
    OffsetFetchRequest.__api_key__: (5, 9),
    SyncGroupRequest.__api_key__: (3, 5),
    TxnOffsetCommitRequest.__api_key__: (3, 4),
}


def to_source_request(event: ClientRequest[Any]) -> SourceRequest:
    request = event.request
    asked = SourceRequest(request, *_VERSIONS[request.__api_key__])
    match request:
        case JoinGroupRequest():
            # Before v4, clients need a member id in the first response. Before v9, they cannot skip the assignment.
            known = event.client.api_version
            return asked._replace(highest=9 if known >= 9 else 8 if known >= 4 else 3)
        case SyncGroupRequest(protocol_type=None) | SyncGroupRequest(protocol_name=None):
            return asked._replace(highest=4)  # later versions require the protocol, which older clients omit
        case TxnOffsetCommitRequest():
            return asked._replace(request=_commit(request))
        case OffsetCommitRequest():
            retention_ms = event.client.retention_ms  # versions after 4 have no retention time
            return asked._replace(request=_commit(request, retention_ms), highest=9 if retention_ms is None else 4)
        case ConsumerGroupHeartbeatRequest(member_id=""):
            return asked._replace(highest=0)  # since version 1 members choose their ids
        case _:
            return asked


def _commit(request: Any, retention_ms: int | None = None) -> Any:
    """Adapt an offset commit request for the source cluster: remove the leader epochs, which are meaningless there, and
    set the retention time to ``retention_ms`` if given."""
    topics = [replace(topic, partitions=tuple(map(_committed_offset, topic.partitions))) for topic in request.topics]
    values: dict[str, Any] = {} if retention_ms is None else {"retention_time": ms64(retention_ms)}
    return replace(request, topics=tuple(topics), **values)


def _committed_offset(part: Any) -> Any:
    return replace(part, committed_leader_epoch=-1, committed_metadata=part.committed_metadata or "")


# Responses


def code_of(response: Any) -> ErrorCode:
    """Return the error code that shows whether a group request reached the right coordinator.

    This is the response's top-level error if it has one, and otherwise the code of its first group, topic or partition.
    """
    if (code := getattr(response, "error_code", ErrorCode.none)) is not ErrorCode.none:
        return ErrorCode(code)
    for name in ("groups", "results", "topics", "partitions"):
        for first in getattr(response, name, ()):
            return code_of(first)
    return ErrorCode.none


def to_client_response(event: ClientRequest[Any], response: Any) -> Any:
    match request := event.request:
        case JoinGroupRequest() | SyncGroupRequest() if response.protocol_type is None and not response.error_code:
            return replace(response, protocol_type=request.protocol_type)  # older versions do not repeat it
        case OffsetCommitRequest() | TxnOffsetCommitRequest():
            return response_from_codes(request, codes_of(response))
        case OffsetFetchRequest():
            return replace(response, groups=(_fetched(request.groups[0], response.groups[0]),))
        case DescribeGroupsRequest():
            return replace(response, groups=tuple(map(_described, response.groups)))
        case _:
            return response


def _fetched(asked: OffsetFetchRequestGroup, group: OffsetFetchResponseGroup) -> OffsetFetchResponseGroup:
    """Adapt one group's OffsetFetch result from the source cluster for a local client: use this cluster's topic ids,
    and remove the leader epochs."""
    ids = {topic.name: topic.topic_id for topic in asked.topics or ()}
    topics = [
        replace(topic, topic_id=ids.get(topic.name), partitions=tuple(map(_fetched_offset, topic.partitions)))
        for topic in group.topics
    ]
    return replace(group, group_id=asked.group_id, topics=tuple(topics))


def _fetched_offset(found: OffsetFetchResponsePartitions) -> OffsetFetchResponsePartitions:
    return replace(found, committed_leader_epoch=i32(-1), metadata=found.metadata or "")


def _described(group: DescribedGroup) -> DescribedGroup:
    """Return a group's DescribeGroups entry from the source cluster, with GROUP_ID_NOT_FOUND set if the group does not
    exist. Versions below 6 report such a group as Dead, without an error."""
    is_missing = group.group_state == _DEAD and group.error_code is ErrorCode.none
    return replace(group, error_code=ErrorCode.group_id_not_found) if is_missing else group


PATIENCE_S: Final = 5.0
"""How long to keep retrying while a source's coordinator is unavailable."""
_REBALANCE_S_MAX: Final = 330.0
"""The timeout for JoinGroup and SyncGroup. It exceeds the default max.poll.interval.ms, for which a member can delay a
rebalance."""


class SourceCoordinators:
    def __init__(self, sources: Sources, clock: Clock, rng: Random) -> None:
        self._sources = sources
        self._clock = clock
        self._rng = rng
        self.classic_only: set[str] = set()
        """Links whose source clusters have turned out not to support the consumer group protocol (KIP-848)."""

    async def ask(self, link: str, event: ClientRequest[Any], *, patience_s: float = PATIENCE_S) -> Any:
        """Send a request to the group's coordinator in the link's source cluster, and return the response.

        While that coordinator is unavailable, this retries for up to ``patience_s`` seconds and then raises RetryError.

        If the source does not support ConsumerGroupDescribe (KIP-848), such a request gets GROUP_ID_NOT_FOUND, and the
        link is added to ``classic_only``. Without share groups, DescribeShareGroupOffsets gets UNSUPPORTED_VERSION.
        """
        give_up_s = self._clock.monotonic() + patience_s
        for pause_s in backoff(self._rng, 1.0):
            with self._source(link) as source:
                try:
                    return await self._ask(source, event)
                except InvalidError:
                    if isinstance(event.request, DescribeShareGroupOffsetsRequest):
                        return refusal(event.request, ErrorCode.unsupported_version)
                    if not isinstance(event.request, ConsumerGroupDescribeRequest):
                        raise
                    self.classic_only.add(link)
                    return refusal(event.request, ErrorCode.group_id_not_found)
                except RetryError:
                    source.forget_coordinator(GROUPS, event.name)
                    if self._clock.monotonic() + pause_s > give_up_s:
                        raise
            await self._clock.sleep(pause_s)
        raise AssertionError("unreachable: backoff() is infinite")

    async def gone(self, link: str, known: Collection[Place], there: Collection[Place]) -> tuple[Place, ...]:
        """Return the partitions for which a group's committed offsets have been deleted in the link's source cluster.

        The group has offsets for the partitions ``known`` in this cluster, and for the partitions ``there`` in the
        source. Topics that do not exist in the source are ignored. Raises RetryError if the source is unavailable.
        """
        lacking = [place for place in known if place not in there]
        if not lacking:
            return ()
        with self._source(link) as source:
            response = await source.metadata({topic for topic, _ in lacking})
        topics = [topic.name for topic in response.topics if topic.error_code is ErrorCode.none]
        return tuple([place for place in lacking if place[0] in topics])

    async def topic_ids(self, link: str) -> dict[str, TopicId]:
        """Return the ids of all topics in the source cluster, by name. Raises RetryError if it is unavailable."""
        with self._source(link) as source:
            return {topic.name: TopicId(topic.topic_id) for topic in (await source.metadata(None, lowest=10)).topics}

    async def groups(self, link: str) -> list[ListedGroup]:
        """List all groups in the source. Raises RetryError if any of its brokers does not respond."""
        with self._source(link) as source:
            asked = [source.ask(ListGroupsRequest(), lowest=2, highest=5, broker=at) for at in await source.brokers()]
            responses = await gather(*asked)
        for response in responses:
            if response.error_code is not ErrorCode.none:
                raise RetryError(f"Cannot list the groups in the source of link '{link}': {response.error_code.name}.")
        # A source that reports no group type has only classic groups.
        return [
            replace(group, group_type=group.group_type or ClassicGroup.type)
            for response in responses
            for group in response.groups
        ]

    @contextmanager
    def _source(self, link: str) -> Iterator[SourceCluster]:
        """Yield the client for the link's source cluster. Raises RetryError if the link has been deleted.

        Inside the context, configuration errors (InvalidError) also become RetryError, so that the group's clients wait
        until an operator fixes the link.
        """
        if self._sources.link(link) is None:
            raise RetryError(f"Link '{link}' has been deleted.")
        try:
            yield self._sources.cluster(link)
        except InvalidError as error:
            raise RetryError(f"Cannot query the source of link '{link}': {error}") from error

    async def _ask(self, source: SourceCluster, event: ClientRequest[Any]) -> Any:
        request, lowest, highest = to_source_request(event)
        timeout_s = None
        if isinstance(request, JoinGroupRequest | SyncGroupRequest):  # these block until other members have sent theirs
            own_s = request.rebalance_timeout.total_seconds() if isinstance(request, JoinGroupRequest) else 0.0
            timeout_s = max(own_s, _REBALANCE_S_MAX)
        response = await source.ask(
            request,
            lowest=lowest,
            highest=highest,
            broker=await source.coordinator_of(GROUPS, event.name),
            alone=timeout_s is not None,
            timeout_s=timeout_s,
            client_id=None if event.client is LEADER else event.client.client_id,
        )
        code = code_of(response)
        if code in RETRIABLE_COORDINATOR_ERRORS:
            raise RetryError(f"The source's coordinator for group '{event.name}' is unavailable: {code.name}.")
        try:
            return to_client_response(event, response)
        except LookupError as error:
            raise RetryError(f"The source's response for group '{event.name}' is incomplete.") from error
