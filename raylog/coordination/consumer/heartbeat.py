"""Handlers for ConsumerGroupHeartbeat, by which members join, stay in and leave a group, and ConsumerGroupDescribe.

They follow Kafka's GroupMetadataManager, with two differences that keep healthy members from failing with a fatal
error:

- A member may rejoin at any time, including a static member that reuses its member id (KAFKA-19233).
- If the group has been deleted or downgraded to the classic protocol, a member gets UNKNOWN_MEMBER_ID and rejoins.
"""

from collections.abc import Iterable
from dataclasses import replace
from functools import lru_cache
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.coordination.consumer import participation
from raylog.coordination.consumer.group import ConsumerGroup
from raylog.coordination.consumer.members import ConsumerMember, MemberMetadata
from raylog.coordination.consumer.participation import check_capacity, replace_static, update_member
from raylog.coordination.consumer.reconciliation import (
    leave_temporarily,
    metadata_changes,
    predecessor,
    sender,
    sender_in_epoch,
)
from raylog.coordination.effects import EffectCollector
from raylog.coordination.internal import ClientRequest
from raylog.coordination.messages import JOINING, LEAVING, LEAVING_TEMPORARILY, Assignment, Refused
from raylog.coordination.settings import GroupSettings
from raylog.model.errors import InvalidError
from raylog.model.ids import TopicId
from raylog.model.settings import group_config
from raylog.model.text.patterns import client_pattern
from raylog.protocol.kafka.consumer_groups import (
    AssignedPartitions,
    AssignedTopics,
    ConsumerGroupDescribeResponse,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    DescribedAssignment,
    DescribedConsumer,
    DescribedConsumerGroup,
    DescribedPartitions,
    OwnedPartitions,
)
from raylog.protocol.layouts import is_writable
from raylog.protocol.values import NO_THROTTLE, group_id, i8, i32, ms, to_ms, topic_name

CLASSIC: Final = i8(0)
"""The member type that ConsumerGroupDescribe reports for classic-protocol members."""
_CONSUMER: Final = i8(1)


@lru_cache(maxsize=4096)  # a member gets the same response until something changes
def steady_response(member_id: str, epoch: int, interval_ms: int) -> ConsumerGroupHeartbeatResponse:
    """Return the heartbeat response for a member whose assignment has not changed."""
    return heartbeat_response(member_id, epoch, interval_ms, None)


def heartbeat_response(
    member_id: str, epoch: int, interval_ms: int, assigned: Assignment | None
) -> ConsumerGroupHeartbeatResponse:
    return ConsumerGroupHeartbeatResponse(
        throttle_time=NO_THROTTLE,
        error_code=ErrorCode.none,
        member_id=member_id,
        member_epoch=i32(epoch),
        heartbeat_interval=ms(interval_ms),
        assignment=None if assigned is None else assigned_topics(assigned),
    )


def assigned_topics(assigned: Assignment) -> Any:
    """Convert an assignment to the form used in a ConsumerGroupHeartbeat response. The result also fits a
    ShareGroupHeartbeat response, whose assignment has the same fields."""
    topics = [
        AssignedPartitions(topic_id=topic_id, partitions=tuple(map(i32, sorted(numbers))))
        for topic_id, numbers in assigned.items()
    ]
    return AssignedTopics(topic_partitions=tuple(topics))


def partitions_in(topics: Iterable[OwnedPartitions | AssignedPartitions]) -> Assignment:
    """Convert the topic list of a heartbeat request or response to sets of partition numbers by topic id, omitting
    topics without partitions."""
    found: dict[TopicId, list[int]] = {}
    for topic in topics:
        if topic.partitions:
            topic_id = TopicId(topic.topic_id)  # type: ignore[arg-type]
            found.setdefault(topic_id, []).extend(topic.partitions)
    return {topic_id: frozenset(numbers) for topic_id, numbers in found.items()}


def described(collector: EffectCollector, group: ConsumerGroup, _event: object) -> ConsumerGroupDescribeResponse:
    shown = DescribedConsumerGroup(
        error_code=ErrorCode.none,
        group_id=group_id(group.group_id),
        group_state=group.state_name,
        group_epoch=i32(group.epoch),
        assignment_epoch=i32(group.assignment_epoch),
        assignor_name=participation.assignor_of(collector, group),
        members=tuple([_member(collector, member) for member in group.members.values()]),
    )
    return ConsumerGroupDescribeResponse(throttle_time=NO_THROTTLE, groups=(shown,))


def _member(collector: EffectCollector, member: ConsumerMember) -> DescribedConsumer:
    metadata = member.metadata
    owned: dict[TopicId, frozenset[int]] = {}
    for topic_id, numbers in member.current.held():  # a member owns a partition until it has revoked it
        owned[topic_id] = owned.get(topic_id, frozenset()) | numbers
    return DescribedConsumer(
        member_id=member.member_id,
        instance_id=metadata.instance_id,
        rack_id=metadata.rack_id,
        member_epoch=i32(member.epoch),
        client_id=metadata.client_id,
        client_host=metadata.client_host,
        subscribed_topic_names=tuple(map(topic_name, metadata.topic_names)),
        subscribed_topic_regex=metadata.topic_regex or "",
        assignment=described_topics(collector, owned),
        target_assignment=described_topics(collector, member.target),
        member_type=CLASSIC if member.is_classic else _CONSUMER,
    )


def described_topics(collector: EffectCollector, partitions: Assignment) -> Any:
    """Convert an assignment for a describe response, omitting deleted topics."""
    by_id = {} if collector.cluster is None else collector.topics.by_id
    topics = [
        DescribedPartitions(
            topic_id=topic_id, topic_name=topic_name(by_id[topic_id].name), partitions=tuple(map(i32, sorted(numbers)))
        )
        for topic_id, numbers in partitions.items()
        if topic_id in by_id
    ]
    return DescribedAssignment(topic_partitions=tuple(topics))


HeartbeatEvent = ClientRequest[ConsumerGroupHeartbeatRequest]

_FIRST_VERSION_WITH_OWN_IDS: Final = 1
"""From this version of ConsumerGroupHeartbeat on, a new member generates its own member id."""


def check(event: HeartbeatEvent, settings: GroupSettings) -> None:
    """Validate the parts of a heartbeat that do not depend on the group. Raises Refused."""
    request = event.request
    problem = _validation_error(event, settings)
    if problem is not None:
        raise Refused(ErrorCode.invalid_request, problem)
    if request.server_assignor is not None and request.server_assignor not in settings.consumer_assignors:
        offered = ", ".join(settings.consumer_assignors)
        message = f"ServerAssignor {request.server_assignor} is not supported. Supported assignors: {offered}."
        raise Refused(ErrorCode.unsupported_assignor, message)
    if request.subscribed_topic_regex:
        try:
            client_pattern(request.subscribed_topic_regex)
        except InvalidError as error:
            raise Refused(ErrorCode.invalid_regular_expression, str(error)) from None


def _validation_error(event: HeartbeatEvent, settings: GroupSettings) -> str | None:
    request, epoch = event.request, event.request.member_epoch
    gets_an_id = epoch == JOINING and event.client.api_version < _FIRST_VERSION_WITH_OWN_IDS
    if not request.group_id:
        return "GroupId can't be empty."
    if not (request.member_id or gets_an_id):
        return "MemberId can't be empty."
    if "" in (request.instance_id, request.rack_id):
        return "InstanceId and RackId can't be empty."
    if not is_writable(request.member_id, request.subscribed_topic_regex):
        return "MemberId or SubscribedTopicRegex is too long."
    names = request.subscribed_topic_names
    if names and sum(map(len, set(names))) > settings.group_record_bytes_max:
        return "The member subscribes to too many topics."
    if epoch < LEAVING_TEMPORARILY:
        return "MemberEpoch is invalid."
    if epoch == LEAVING_TEMPORARILY and request.instance_id is None:
        return "InstanceId can't be null."
    if epoch != JOINING:
        return None
    if to_ms(request.rebalance_timeout) < 0:
        return "RebalanceTimeoutMs must be provided in first request."
    if request.topic_partitions is None or partitions_in(request.topic_partitions):
        return "TopicPartitions must be empty when (re-)joining."
    if names is None and request.subscribed_topic_regex is None:
        return "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining."
    return None


def heartbeat(
    collector: EffectCollector, group: ConsumerGroup, event: HeartbeatEvent
) -> ConsumerGroupHeartbeatResponse:
    """Handle ConsumerGroupHeartbeat. Raises Refused to reject the request, in which case the group's members and
    assignments are unchanged."""
    request = event.request
    if request.member_epoch < JOINING:
        return _leave(collector, group, request)
    if collector.cluster is None:
        known = group.members.get(request.member_id)
        if known is not None:
            participation.extend(collector, known)
        raise Refused(ErrorCode.coordinator_load_in_progress)
    member_id = request.member_id or event.new_member_uuid
    if request.instance_id not in group.static_members:
        check_capacity(group.members, member_id, collector.settings.consumer_group_size_max)
    owned = None if request.topic_partitions is None else partitions_in(request.topic_partitions)
    is_joining = request.member_epoch == JOINING
    member = _joining(collector, group, request, member_id) if is_joining else sender_in_epoch(group, request, owned)
    before = member.current.assigned
    update_member(collector, group, member, _metadata(group, member, event), owned=owned, user=event.client.user)
    interval_ms = collector.setting(group_config.HEARTBEAT_INTERVAL)
    assigned = member.current.assigned
    if is_joining or assigned is not before or _is_full(request):
        return heartbeat_response(member.member_id, member.epoch, interval_ms, assigned)
    return steady_response(member.member_id, member.epoch, interval_ms)


def _is_full(request: ConsumerGroupHeartbeatRequest) -> bool:
    """Return whether the heartbeat includes the member's subscription, owned partitions and rebalance timeout. Members
    send all three when they join and after a lost response, so the response must include their assignment."""
    has_topics = request.subscribed_topic_names is not None or request.subscribed_topic_regex is not None
    return has_topics and request.topic_partitions is not None and to_ms(request.rebalance_timeout) >= 0


def _is_steady(request: ConsumerGroupHeartbeatRequest) -> bool:
    """Return whether the heartbeat omits all member metadata, meaning that none has changed."""
    return (
        request.subscribed_topic_names is None
        and request.subscribed_topic_regex is None
        and request.instance_id is None
        and request.rack_id is None
        and request.server_assignor is None
        and to_ms(request.rebalance_timeout) < 0
    )


def _joining(
    collector: EffectCollector, group: ConsumerGroup, request: ConsumerGroupHeartbeatRequest, member_id: str
) -> ConsumerMember:
    old = predecessor(group, member_id, request.instance_id)
    return group.member(member_id) if old is None else replace_static(collector, group, old, member_id)


def _metadata(group: ConsumerGroup, member: ConsumerMember, event: HeartbeatEvent) -> MemberMetadata:
    """Return the member's metadata with the heartbeat applied, reusing the current object if nothing has changed."""
    known, request, client = member.metadata, event.request, event.client
    is_same_client = client.client_id == known.client_id and client.shown_host == known.client_host
    if is_same_client and known.classic is None and _is_steady(request):
        return known
    names = request.subscribed_topic_names
    changes = metadata_changes(
        known,
        event,
        topic_names=None if names is None else group.shared_names(tuple(sorted(set(names)))),
        topic_regex=request.subscribed_topic_regex,
        assignor=request.server_assignor,
    )
    if not changes and known.classic is None:
        return known
    return replace(known, **changes, classic=None)


def _leave(
    collector: EffectCollector, group: ConsumerGroup, request: ConsumerGroupHeartbeatRequest
) -> ConsumerGroupHeartbeatResponse:
    member, epoch = sender(group, request), request.member_epoch
    if epoch == LEAVING or request.instance_id is None:
        participation.drop(collector, group, [member])
    else:
        leave_temporarily(collector, group, member)
    return heartbeat_response(request.member_id, epoch, 0, None)
