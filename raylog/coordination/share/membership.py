"""Handlers for ShareGroupHeartbeat, which manages membership and assigns partitions, and ShareGroupDescribe.

- A member that sends an older epoch than the group's has missed a response. It is not fenced, and gets its full
  assignment again.
- Every partition gets at least one member, and every member at least one partition of its topics. With more partitions
  than members, each partition has exactly one member, chosen by the *uniform* assignor of consumer groups because it
  moves few partitions. With more members than partitions, the surplus members join the partitions that have the fewest
  members.
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from functools import lru_cache
from heapq import heapreplace

from kio.schema.errors import ErrorCode

from raylog.coordination.consumer.assignors import Candidate, Sizes, assign_uniformly
from raylog.coordination.consumer.heartbeat import assigned_topics, described_topics
from raylog.coordination.consumer.participation import check_capacity, is_assignment_due
from raylog.coordination.consumer.reconciliation import wrong_epoch
from raylog.coordination.effects import EffectCollector, TimerKind
from raylog.coordination.internal import ClientRequest
from raylog.coordination.known_cluster import KnownTopics
from raylog.coordination.messages import JOINING, LEAVING, Assignment, Refused, no_member
from raylog.coordination.records import Part
from raylog.coordination.settings import GroupSettings
from raylog.coordination.share.group import ShareGroup
from raylog.coordination.share.members import ShareMember, ShareMetadata
from raylog.model.ids import TopicId, TopicPartition
from raylog.model.settings import group_config
from raylog.protocol.kafka.share_groups import (
    DescribedShareGroup,
    DescribedShareMember,
    ShareGroupDescribeResponse,
    ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
)
from raylog.protocol.layouts import is_writable
from raylog.protocol.values import NO_THROTTLE, group_id, i32, ms, topic_name

NAME = "simple"
"""Kafka's name for the only assignor."""


def assign(members: Mapping[str, ShareMember], topics_of: Mapping[str, frozenset[TopicId]], sizes: Sizes) -> None:
    """Assign partitions to a share group's members, updating the members in place. Partitions are spread evenly. If a
    member is left without a partition, it joins the partition that has the fewest members.

    ``topics_of`` holds each member's subscribed topics, and ``sizes`` the partition count of each of those topics.
    """
    candidates = {
        member_id: Candidate(None, topics_of[member_id], member.share) for member_id, member in members.items()
    }
    shares: Mapping[str, Assignment] = assign_uniformly(candidates, sizes) if members else {}
    readers: Counter[TopicPartition] = Counter()
    for member_id, member in members.items():
        member.share = shares.get(member_id, {})
        readers.update(TopicPartition(topic_id, at) for topic_id, own in member.share.items() for at in own)
    places = _LeastRead(readers, sizes)
    for member_id, member in members.items():
        assigned = member.share or places.next(topics_of[member_id])
        if assigned != member.assigned:
            member.assigned = assigned


class _LeastRead:
    """Finds the partitions with the fewest readers, for members to which the assignor gave no partition."""

    def __init__(self, readers: Counter[TopicPartition], sizes: Sizes) -> None:
        self._readers = readers
        self._sizes = sizes
        self._heaps: dict[frozenset[TopicId], list[tuple[int, TopicPartition]]] = {}
        """For each subscription, a heap of its partitions by reader count. The counts may be stale."""

    def next(self, topics: frozenset[TopicId]) -> Assignment:
        """Choose a partition for a member that has none: the one in ``topics`` with the fewest members assigned. Count
        the member towards it, and return it as an assignment. The result is empty if the topics have no partitions."""
        heap = self._heaps.get(topics)
        if heap is None:
            places = (TopicPartition(topic_id, at) for topic_id in topics for at in range(self._sizes.get(topic_id, 0)))
            heap = self._heaps[topics] = sorted((self._readers[place], place) for place in places)
        if not heap:
            return {}
        while heap[0][0] != self._readers[heap[0][1]]:  # members with other subscriptions were added since
            heapreplace(heap, (self._readers[heap[0][1]], heap[0][1]))
        count, place = heap[0]
        self._readers[place] += 1
        heapreplace(heap, (count + 1, place))
        return {place.topic_id: frozenset([place.partition])}


def check(event: ClientRequest[ShareGroupHeartbeatRequest], settings: GroupSettings) -> None:
    """Validate the parts of a heartbeat that do not depend on the group. Raises Refused."""
    problem = _validation_error(event.request, settings)
    if problem is not None:
        raise Refused(ErrorCode.invalid_request, problem)


def _validation_error(request: ShareGroupHeartbeatRequest, settings: GroupSettings) -> str | None:
    if not request.group_id:
        return "GroupId can't be empty."
    if not request.member_id:
        return "MemberId can't be empty."
    if request.rack_id == "":
        return "RackId can't be empty."
    if not is_writable(request.member_id):
        return "MemberId is too long."
    if sum(map(len, set(request.subscribed_topic_names or ()))) > settings.group_record_bytes_max:
        return "The member subscribes to too many topics."
    if request.member_epoch < LEAVING:
        return "MemberEpoch is invalid."
    if request.member_epoch == JOINING and not request.subscribed_topic_names:
        return "SubscribedTopicNames must be set in first request."
    return None


def heartbeat(
    collector: EffectCollector, group: ShareGroup, event: ClientRequest[ShareGroupHeartbeatRequest]
) -> ShareGroupHeartbeatResponse:
    """Handle ShareGroupHeartbeat. Raises Refused to reject the request, in which case the group's members and
    assignments are unchanged."""
    request = event.request
    member_id, epoch = request.member_id, request.member_epoch
    if epoch == LEAVING:
        _known(group, request)
        drop(collector, group, member_id)
        return _response(member_id, LEAVING, 0)
    if collector.cluster is None:
        if member_id in group.members:
            extend(collector, member_id)
        raise Refused(ErrorCode.coordinator_load_in_progress)
    if epoch == JOINING:
        check_capacity(group.members, member_id, collector.settings.share_group_size_max)
        member = group.members.setdefault(member_id, ShareMember(member_id=member_id))
    else:
        member = _known(group, request)
    _update_member(collector, group, member, _metadata(member.metadata, event))
    extend(collector, member_id)
    shows_all = (
        epoch != group.epoch or request.subscribed_topic_names is not None or member.last_sent is not member.assigned
    )
    member.epoch, member.last_sent = group.epoch, member.assigned
    interval_ms = collector.setting(group_config.SHARE_HEARTBEAT_INTERVAL)
    response = _response(member_id, group.epoch, interval_ms)
    return replace(response, assignment=assigned_topics(member.assigned)) if shows_all else response


@lru_cache(maxsize=4096)  # a member gets the same response until something changes
def _response(member_id: str, epoch: int, interval_ms: int) -> ShareGroupHeartbeatResponse:
    """Return the heartbeat response for a member whose assignment has not changed."""
    return ShareGroupHeartbeatResponse(
        throttle_time=NO_THROTTLE,
        error_code=ErrorCode.none,
        member_id=member_id,
        member_epoch=i32(epoch),
        heartbeat_interval=ms(interval_ms),
    )


def _known(group: ShareGroup, request: ShareGroupHeartbeatRequest) -> ShareMember:
    member = group.members.get(request.member_id)
    if member is None:
        raise no_member(group.group_id, request.member_id)
    if request.member_epoch > group.epoch:
        raise wrong_epoch(group, request.member_epoch, group.epoch)
    return member


def _update_member(collector: EffectCollector, group: ShareGroup, member: ShareMember, metadata: ShareMetadata) -> None:
    is_new = metadata.topic_names != member.metadata.topic_names
    if metadata != member.metadata:
        member.metadata = metadata
        collector.write(group, Part.MEMBER, of=member.member_id)
    if is_new:
        begin_epoch(collector, group)
    elif group.have_topics_changed(collector.topics):
        # Kafka uses one epoch to notice new partitions, and another to assign them.
        group.epoch += _has_unassigned_partitions(group, collector.topics)
        begin_epoch(collector, group)
    if group.assignment_epoch < group.epoch and is_assignment_due(collector, group):
        _assign(group, collector.topics)
        group.assignment_epoch, group.assigned_ms = group.epoch, collector.now_ms


def _has_unassigned_partitions(group: ShareGroup, topics: KnownTopics) -> bool:
    assigned: Counter[TopicId] = Counter()
    for member in group.members.values():
        assigned.update({topic_id: len(numbers) for topic_id, numbers in member.share.items()})
    sizes = topics.sizes_of([topics.ids_of(group.subscribed())])
    return any(assigned[topic_id] < size for topic_id, size in sizes.items())


def _metadata(known: ShareMetadata, event: ClientRequest[ShareGroupHeartbeatRequest]) -> ShareMetadata:
    """Return the member's metadata with a heartbeat applied. Fields that are None in the heartbeat are unchanged."""
    rack_id, names = event.request.rack_id, event.request.subscribed_topic_names
    client_id, client_host = event.client.client_id, event.client.shown_host
    if rack_id is None and names is None and (client_id, client_host) == (known.client_id, known.client_host):
        return known
    return ShareMetadata(
        rack_id=known.rack_id if rack_id is None else rack_id,
        topic_names=known.topic_names if names is None else tuple(sorted(set(names))),
        client_id=client_id,
        client_host=client_host,
    )


def begin_epoch(collector: EffectCollector, group: ShareGroup) -> None:
    group.raise_epoch(collector.cluster)
    collector.write(group, Part.EPOCH)


def _assign(group: ShareGroup, topics: KnownTopics) -> None:
    existing = {
        names: topics.ids_of(names) for names in {member.metadata.topic_names for member in group.members.values()}
    }
    topics_of = {member_id: existing[member.metadata.topic_names] for member_id, member in group.members.items()}
    assign(group.members, topics_of, topics.sizes_of(existing.values()))


def extend(collector: EffectCollector, member_id: str) -> None:
    """Restart the member's session timer."""
    collector.set_timer(TimerKind.SESSION, collector.setting(group_config.SHARE_SESSION_TIMEOUT), member_id)


def drop(collector: EffectCollector, group: ShareGroup, member_id: str) -> None:
    """Remove a member that has left or timed out, and start a new group epoch. The member's locks remain, so it can
    still acknowledge its records."""
    if group.members.pop(member_id, None) is None:
        return
    collector.cancel_timer(TimerKind.SESSION, member_id)
    collector.write(group, Part.MEMBER, of=member_id)
    begin_epoch(collector, group)


def described(collector: EffectCollector, group: ShareGroup, _event: object) -> ShareGroupDescribeResponse:
    shown = DescribedShareGroup(
        error_code=ErrorCode.none,
        group_id=group_id(group.group_id),
        group_state=group.state_name,
        group_epoch=i32(group.epoch),
        assignment_epoch=i32(group.assignment_epoch),
        assignor_name=NAME,
        members=tuple([_described(collector, member) for member in group.members.values()]),
    )
    return ShareGroupDescribeResponse(throttle_time=NO_THROTTLE, groups=(shown,))


def _described(collector: EffectCollector, member: ShareMember) -> DescribedShareMember:
    metadata = member.metadata
    return DescribedShareMember(
        member_id=member.member_id,
        rack_id=metadata.rack_id,
        member_epoch=i32(member.epoch),
        client_id=metadata.client_id,
        client_host=metadata.client_host,
        subscribed_topic_names=tuple(map(topic_name, metadata.topic_names)),
        assignment=described_topics(collector, member.assigned),
    )
