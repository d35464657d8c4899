"""Handlers for JoinGroup, SyncGroup, Heartbeat and LeaveGroup in a consumer group, as needed during protocol migration.

A classic-protocol member of a consumer group is never the group leader. The coordinator assigns its partitions like any
other member's, and delivers them through JoinGroup and SyncGroup. When the member must revoke or receive partitions,
its heartbeat response tells it to rejoin. Its member epoch serves as its generation.
"""

from kio.schema.errors import ErrorCode

from raylog.coordination.classic.group import Member, joining_member, protocols_of
from raylog.coordination.classic.membership import JoinEvent, requires_member_id
from raylog.coordination.classic.responses import (
    heartbeat_response,
    join_refusal,
    join_response,
    leave_response,
    sync_response,
)
from raylog.coordination.consumer import participation
from raylog.coordination.consumer.group import ConsumerGroup
from raylog.coordination.consumer.members import ClassicMemberMetadata, ConsumerMember, MemberMetadata, MemberState
from raylog.coordination.consumer.participation import check_capacity, replace_static, update_member
from raylog.coordination.consumer.reconciliation import (
    begin_epoch,
    is_waiting_for_others,
    set_rebalance_timer,
    static_member,
)
from raylog.coordination.consumer_protocol import (
    CONSUMER_PROTOCOL_TYPE,
    NamedPartitions,
    Subscription,
    read_subscription,
    write_assignment,
)
from raylog.coordination.effects import EffectCollector, TimerKind
from raylog.coordination.internal import ClientRequest
from raylog.coordination.known_cluster import KnownTopics
from raylog.coordination.messages import NO_MEMBER_ID, Assignment, Refused
from raylog.protocol.kafka.groups import (
    HeartbeatRequest,
    HeartbeatResponse,
    JoinGroupRequest,
    JoinGroupResponse,
    LeaveGroupRequest,
    LeaveGroupResponse,
    MemberIdentity,
    SyncGroupRequest,
    SyncGroupResponse,
)


def join(collector: EffectCollector, group: ConsumerGroup, event: JoinEvent) -> JoinGroupResponse:
    """Handle JoinGroup from a classic-protocol member of a consumer group (KIP-848). The response does not wait for
    other members, and gives the member epoch as the generation."""
    try:
        return _join(collector, group, event)
    except Refused as refused:
        return join_refusal(NO_MEMBER_ID, refused.code)  # unlike a classic group, Kafka returns no member id here


def _join(collector: EffectCollector, group: ConsumerGroup, event: JoinEvent) -> JoinGroupResponse:
    """Admit a classic-protocol member. Raises Refused to reject it, before any state has changed."""
    request, client = event.request, event.client
    if collector.cluster is None:
        raise Refused(ErrorCode.coordinator_load_in_progress)
    if not (collector.settings.may_mix_protocols or _is_classic_member(group, request)):
        raise Refused(ErrorCode.inconsistent_group_protocol, "Migration between the group protocols is disabled.")
    member_id = request.member_id or f"{request.group_instance_id or client.client_id}-{event.new_member_uuid}"
    if request.group_instance_id not in group.static_members:
        check_capacity(group.members, member_id, collector.settings.consumer_group_size_max)
    if request.protocol_type != CONSUMER_PROTOCOL_TYPE or not supports(group, request):
        raise _unsupported(request)
    if requires_member_id(event):
        return join_refusal(member_id, ErrorCode.member_id_required)
    subscription = read_subscription(request.protocols[0].metadata)
    if subscription is None:
        raise _unsupported(request)
    member = _joining(collector, group, request, member_id)
    metadata = metadata_of(group, joining_member(event, member_id), subscription)
    owned = with_ids(subscription.owned, collector.topics)
    update_member(collector, group, member, metadata, owned=owned, user=None)
    member.must_rejoin = False
    collector.cancel_timer(TimerKind.JOIN, member_id)
    set_rebalance_timer(collector, member, TimerKind.SYNC)
    protocol = request.protocols[0].name
    return join_response(member_id, member.epoch, protocol_type=CONSUMER_PROTOCOL_TYPE, protocol_name=protocol)


def metadata_of(group: ConsumerGroup, member: Member, subscription: Subscription) -> MemberMetadata:
    """Convert a classic group's member to the metadata of a consumer group member."""
    return MemberMetadata(
        instance_id=member.group_instance_id,
        rack_id=subscription.rack_id,
        client_id=member.client_id,
        client_host=member.client_host,
        topic_names=group.shared_names(tuple(sorted(subscription.topics))),
        rebalance_timeout_ms=member.rebalance_timeout_ms,
        classic=ClassicMemberMetadata(session_timeout_ms=member.session_timeout_ms, protocols=member.protocols),
    )


def _is_classic_member(group: ConsumerGroup, request: JoinGroupRequest) -> bool:
    """Return whether the sender is already a classic-protocol member, or restarts a static one. Such a member may
    rejoin after migration has been disabled, because a refusal is fatal to a consumer."""
    member = group.members.get(group.static_members.get(request.group_instance_id or "", request.member_id))
    return member is not None and member.is_classic


def _unsupported(request: JoinGroupRequest) -> Refused:
    return Refused(ErrorCode.inconsistent_group_protocol, f"Member {request.member_id}'s protocols are not supported.")


def supports(group: ConsumerGroup, request: JoinGroupRequest) -> bool:
    """Return whether the joining member has an assignor in common with all other classic-protocol members. They will
    need one if the group is downgraded to a classic group."""
    others = [member.metadata.classic for member in group.members.values() if member.member_id != request.member_id]
    known = [{name for name, _ in classic.protocols} for classic in others if classic is not None]
    return any(all(name in names for names in known) for name, _ in protocols_of(request))


def _joining(
    collector: EffectCollector, group: ConsumerGroup, request: JoinGroupRequest, member_id: str
) -> ConsumerMember:
    if request.group_instance_id is None:
        return group.member(member_id)
    if request.member_id != NO_MEMBER_ID:
        return static_member(group, member_id, request.group_instance_id)
    holder = group.static_members.get(request.group_instance_id)
    if holder is None:
        return group.member(member_id)
    return replace_static(collector, group, group.members[holder], member_id)


def sync(collector: EffectCollector, group: ConsumerGroup, event: ClientRequest[SyncGroupRequest]) -> SyncGroupResponse:
    """Handle SyncGroup from a classic-protocol member of a consumer group, by returning its current assignment. Raises
    Refused if the member id, generation or protocol is wrong, or if the member must rejoin first."""
    request = event.request
    member, classic = _member(group, request)
    protocol, _ = classic.protocols[0]
    if request.protocol_type not in (None, CONSUMER_PROTOCOL_TYPE) or request.protocol_name not in (None, protocol):
        raise Refused(ErrorCode.inconsistent_group_protocol, f"The member must use protocol {protocol}.")
    if collector.cluster is None or (member.epoch < group.epoch and member.current.state is not MemberState.UNREVOKED):
        _require_rejoin(collector, member)
        raise Refused(ErrorCode.rebalance_in_progress, "The member must rejoin the group.")
    collector.cancel_timer(TimerKind.SYNC, member.member_id)
    participation.extend(collector, member)
    return sync_response(
        CONSUMER_PROTOCOL_TYPE, protocol, assignment_for(classic, member.current.assigned, collector.topics)
    )


def heartbeat(
    collector: EffectCollector, group: ConsumerGroup, event: ClientRequest[HeartbeatRequest]
) -> HeartbeatResponse:
    """Handle Heartbeat from a classic-protocol member of a consumer group. Extend its session, and start a new group
    epoch if the subscribed topics have changed. Tell the member to rejoin if its assignment needs updating.

    Raises Refused if the member id or generation is wrong.
    """
    member, _ = _member(group, event.request)
    participation.extend(collector, member)
    if collector.cluster is not None and group.have_topics_changed(collector.topics):
        # The group may have no consumer-protocol member whose heartbeat would detect the change.
        begin_epoch(collector, group)
    state = member.current.state
    has_changes = member.epoch < group.epoch or state is MemberState.UNREVOKED
    if has_changes or (state is MemberState.UNRELEASED and not is_waiting_for_others(group, member)):
        _require_rejoin(collector, member)
        return heartbeat_response(ErrorCode.rebalance_in_progress)
    return heartbeat_response()


def _require_rejoin(collector: EffectCollector, member: ConsumerMember) -> None:
    """Mark the member as having to rejoin, and start a timer for its rebalance timeout. Repeated calls do not extend
    the deadline."""
    if not member.must_rejoin:
        member.must_rejoin = True
        set_rebalance_timer(collector, member, TimerKind.JOIN)


def _member(
    group: ConsumerGroup, request: SyncGroupRequest | HeartbeatRequest
) -> tuple[ConsumerMember, ClassicMemberMetadata]:
    """Return the member that sent a SyncGroup or Heartbeat, and its classic-protocol metadata. Raises Refused unless
    the sender is a classic-protocol member and the request's generation equals its member epoch."""
    member_id, instance_id = request.member_id, request.group_instance_id
    member = group.members.get(member_id) if instance_id is None else static_member(group, member_id, instance_id)
    if member is None or member.metadata.classic is None:
        raise Refused(
            ErrorCode.unknown_member_id, f"Member {member_id} is not a classic member of group {group.group_id}."
        )
    if request.generation_id != member.epoch:
        raise Refused(ErrorCode.illegal_generation, f"The generation of member {member_id} is {member.epoch}.")
    return member, member.metadata.classic


def leave(
    collector: EffectCollector, group: ConsumerGroup, event: ClientRequest[LeaveGroupRequest]
) -> LeaveGroupResponse:
    found = [_leaving(group, each) for each in event.request.members]
    leaving = dict.fromkeys([each for each in found if isinstance(each, ConsumerMember)])
    if leaving:
        participation.drop(collector, group, leaving)
    return leave_response(event.request, [each if isinstance(each, ErrorCode) else ErrorCode.none for each in found])


def _leaving(group: ConsumerGroup, leaving: MemberIdentity) -> ConsumerMember | ErrorCode:
    """Return the member that LeaveGroup identifies, or an error code. An administrator may give only the instance
    id."""
    member_id = leaving.member_id
    if leaving.group_instance_id is not None:
        holder = group.static_members.get(leaving.group_instance_id)
        if holder is not None and member_id not in (NO_MEMBER_ID, holder):
            return ErrorCode.fenced_instance_id
        member_id = holder or ""
    return group.members.get(member_id, ErrorCode.unknown_member_id)


def with_ids(partitions: NamedPartitions, topics: KnownTopics) -> Assignment:
    """Convert partitions keyed by topic name to partitions keyed by topic id, omitting topics that do not exist."""
    return {topics.by_name[name].topic_id: numbers for name, numbers in partitions.items() if name in topics.by_name}


def assignment_for(classic: ClassicMemberMetadata, partitions: Assignment, topics: KnownTopics) -> bytes:
    """Encode an assignment as a classic group leader would, in the version of the member's subscription."""
    by_id, subscription = topics.by_id, read_subscription(classic.protocols[0][1])
    named = {by_id[topic_id].name: numbers for topic_id, numbers in partitions.items() if topic_id in by_id}
    return write_assignment(named, 0 if subscription is None else subscription.version)
