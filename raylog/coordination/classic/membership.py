"""Handlers for the membership requests of a classic group: JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

They follow Kafka's rules, including static members (KIP-345, KIP-814), the MEMBER_ID_REQUIRED round trip for new
members (KIP-394), and removal by an administrator (the batched LeaveGroup of KIP-345).
"""

from dataclasses import replace
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.coordination.classic import rebalance
from raylog.coordination.classic.group import (
    COMPLETING,
    PREPARING,
    STABLE,
    ClassicGroup,
    Member,
    joining_member,
    protocols_of,
)
from raylog.coordination.classic.responses import heartbeat_response, join_refusal, leave_response, sync_refusal
from raylog.coordination.effects import EffectCollector, TimerKind
from raylog.coordination.internal import ClientRequest
from raylog.coordination.messages import NO_MEMBER_ID, Refused
from raylog.coordination.settings import GroupSettings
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
from raylog.protocol.layouts import is_writable
from raylog.protocol.values import to_ms

JoinEvent = ClientRequest[JoinGroupRequest]

_FIRST_VERSION_WITH_MEMBER_ID_REQUIRED: Final = 4
"""From this JoinGroup version on, a new dynamic member must obtain a member id before it can join (KIP-394)."""
_FIRST_VERSION_WITH_SKIP_ASSIGNMENT: Final = 9
"""From this JoinGroup version on, the coordinator can tell the group leader to skip assignment (KIP-814)."""


def requires_member_id(event: JoinEvent) -> bool:
    """Return whether the sender must first obtain a member id through MEMBER_ID_REQUIRED (KIP-394).

    Without this step, a client that times out on a slow join and retries would leave a stale member behind each time.
    """
    is_old = event.client.api_version < _FIRST_VERSION_WITH_MEMBER_ID_REQUIRED
    return event.request.member_id == NO_MEMBER_ID and event.request.group_instance_id is None and not is_old


def as_new_member_join(event: JoinEvent, new_member_uuid: str) -> JoinEvent:
    """Return a modified copy of a JoinGroup event, so that its sender joins as a new member and skips the
    MEMBER_ID_REQUIRED round trip.

    This is for requests that waited while their group moved from a link's source cluster to this cluster.
    """
    request, client = event.request, event.client
    if request.group_instance_id is None:
        client = replace(client, api_version=_FIRST_VERSION_WITH_MEMBER_ID_REQUIRED - 1)
    request = replace(request, member_id=NO_MEMBER_ID)
    return event._replace(client=client, request=request, new_member_uuid=new_member_uuid)


def check_join(event: JoinEvent, settings: GroupSettings) -> None:
    """Validate the parts of a JoinGroup request that do not depend on the group. Raises Refused."""
    request, client = event.request, event.client
    if not settings.session_timeout_ms_min <= to_ms(request.session_timeout) <= settings.session_timeout_ms_max:
        raise Refused(ErrorCode.invalid_session_timeout, "The session timeout is out of bounds.")
    names = [protocol.name for protocol in request.protocols]
    # A member id consists of the client id or instance id, followed by a UUID.
    ids = [f"{prefix or ''}-{event.new_member_uuid}" for prefix in (client.client_id, request.group_instance_id)]
    if not is_writable(client.shown_host, request.protocol_type, *names, *ids):
        raise Refused(ErrorCode.invalid_request, "A name in the request is too long.")


def join(collector: EffectCollector, group: ClassicGroup, event: JoinEvent) -> JoinGroupResponse | None:
    """Handle JoinGroup. Return None if the response is deferred until the other members have joined."""
    request = event.request
    if not group.accepts(request.member_id, collector.settings.group_size_max):
        member = group.members.get(request.member_id)
        if member is not None:
            rebalance.drop_member(collector, group, member)
        group.pending_join.pop(request.member_id, None)
        rebalance.complete_if_all_joined(collector, group)
        return join_refusal(NO_MEMBER_ID, ErrorCode.group_max_size_reached)
    if not group.supports(request.protocol_type, protocols_of(request)):
        return join_refusal(request.member_id, ErrorCode.inconsistent_group_protocol)
    if request.member_id == NO_MEMBER_ID:
        return _join_without_id(collector, group, event)
    if request.member_id not in group.pending_join:
        return _join_again(collector, group, event)
    if request.group_instance_id is not None:
        # Pending member ids are issued only to dynamic members.
        return join_refusal(request.member_id, ErrorCode.invalid_request)
    _join_new(collector, group, event, request.member_id)
    return None


def _join_without_id(collector: EffectCollector, group: ClassicGroup, event: JoinEvent) -> JoinGroupResponse | None:
    instance_id = event.request.group_instance_id
    member_id = f"{event.client.client_id if instance_id is None else instance_id}-{event.new_member_uuid}"
    if instance_id in group.static_members:
        return _replace_static(collector, group, event, group.members[group.static_members[instance_id]], member_id)
    if requires_member_id(event):
        return _issue_member_id(collector, group, event.request, member_id)
    _join_new(collector, group, event, member_id)
    return None


def _issue_member_id(
    collector: EffectCollector, group: ClassicGroup, request: JoinGroupRequest, member_id: str
) -> JoinGroupResponse:
    if len(group.pending_join) >= collector.settings.pending_members_max:
        return join_refusal(NO_MEMBER_ID, ErrorCode.group_max_size_reached)
    group.pending_join[member_id] = None
    # The id expires unless the client joins with it in time.
    collector.set_timer(TimerKind.SESSION, to_ms(request.session_timeout), member_id)
    return join_refusal(member_id, ErrorCode.member_id_required)


def _join_new(collector: EffectCollector, group: ClassicGroup, event: JoinEvent, member_id: str) -> None:
    if not group.members:
        group.protocol_type = event.request.protocol_type
    group.member_added = group.initial_delay is not None
    group.add(joining_member(event, member_id))
    collector.set_timer(TimerKind.SESSION, collector.settings.new_member_join_timeout_ms, member_id)
    rebalance.prepare_or_complete(collector, group)


def _join_again(collector: EffectCollector, group: ClassicGroup, event: JoinEvent) -> JoinGroupResponse | None:
    request = event.request
    error = group.member_error(request.member_id, request.group_instance_id)
    if error is not ErrorCode.none:
        return join_refusal(request.member_id, error)
    member, is_leader = group.members[request.member_id], group.is_leader(request.member_id)
    # Unchanged metadata means that the previous response was lost, so repeat it. The exception is the leader of a
    # stable group, which rejoins when the input to its assignment has changed, such as a topic's partition count.
    may_have_lost_response = group.state is COMPLETING or (group.state is STABLE and not is_leader)
    if may_have_lost_response and member.protocols == protocols_of(request):
        return rebalance.generation_of(group, member, with_members=is_leader)
    _update(collector, member, event)
    rebalance.prepare_or_complete(collector, group)
    return None


def _replace_static(
    collector: EffectCollector, group: ClassicGroup, event: JoinEvent, old: Member, member_id: str
) -> JoinGroupResponse | None:
    """Handle the JoinGroup of a restarted static member: fence its old member id, and transfer its state to
    ``member_id``.

    A stable group normally needs no rebalance, and the response is returned immediately. Otherwise return None, and
    respond when the rebalance's join phase ends.
    """
    leader_before = group.leader or ""
    rebalance.reject_pending_requests(collector, old, ErrorCode.fenced_instance_id, old.member_id)
    collector.cancel_timer(TimerKind.SESSION, old.member_id)
    member = group.replace_static(old, member_id)
    _update(collector, member, event)
    rebalance.extend_session(collector, member)
    keeps_protocol = group.state is STABLE and group.select_protocol() == group.protocol_name
    if keeps_protocol and rebalance.fits(collector, record := group.to_record()):
        member.join_token = None
        # The next coordinator must know the new id, so persist it before the member learns it.
        rebalance.persist(collector, group, record)
        return _replaced(group, event, member, leader_before)
    # Rebalance even in CompletingRebalance, because the leader may be assigning partitions to the old id right now.
    rebalance.prepare_or_complete(collector, group)
    return None


def _replaced(group: ClassicGroup, event: JoinEvent, member: Member, leader_before: str) -> JoinGroupResponse:
    if event.client.api_version >= _FIRST_VERSION_WITH_SKIP_ASSIGNMENT:
        is_leader = group.is_leader(member.member_id)
        return replace(rebalance.generation_of(group, member, with_members=is_leader), skip_assignment=is_leader)
    # An older client that sees itself as the leader would send an assignment, which a stable group does not accept. So
    # the response names the leader's previous id, which cannot match the client's new one.
    return replace(rebalance.generation_of(group, member), leader=leader_before)


def _update(collector: EffectCollector, member: Member, event: JoinEvent) -> None:
    # A member's second JoinGroup supersedes its first. Kafka never responds to the first; Raylog tells it to retry.
    rebalance.respond_to_join(collector, member, join_refusal(member.member_id, ErrorCode.rebalance_in_progress))
    member.protocols = protocols_of(event.request)
    member.rebalance_timeout_ms = to_ms(event.request.rebalance_timeout)
    member.session_timeout_ms = to_ms(event.request.session_timeout)
    member.join_token = event.token


def sync(
    collector: EffectCollector, group: ClassicGroup, event: ClientRequest[SyncGroupRequest]
) -> SyncGroupResponse | None:
    """Handle SyncGroup. Return None if the response is deferred until the group leader's assignment is applied."""
    request = event.request
    error = _sync_error(group, request)
    if error is not ErrorCode.none:
        return sync_refusal(error)
    member = group.members[request.member_id]
    rebalance.synced(collector, group, member.member_id)
    if group.state is STABLE:
        return rebalance.assignment_of(group, member)
    rebalance.respond_to_sync(collector, member, sync_refusal(ErrorCode.rebalance_in_progress))
    member.sync_token = event.token
    if group.is_leader(member.member_id):
        rebalance.assign(collector, group, {each.member_id: each.assignment for each in request.assignments})
    return None


def _sync_error(group: ClassicGroup, request: SyncGroupRequest) -> ErrorCode:
    error = group.generation_error(request.member_id, request.group_instance_id, request.generation_id)
    if error is not ErrorCode.none:
        return error
    named = ((request.protocol_type, group.protocol_type), (request.protocol_name, group.protocol_name))
    if any(reported is not None and reported != actual for reported, actual in named):
        return ErrorCode.inconsistent_group_protocol
    return ErrorCode.rebalance_in_progress if group.state is PREPARING else ErrorCode.none


def heartbeat(
    collector: EffectCollector, group: ClassicGroup, event: ClientRequest[HeartbeatRequest]
) -> HeartbeatResponse:
    request = event.request
    error = group.generation_error(request.member_id, request.group_instance_id, request.generation_id)
    if error is not ErrorCode.none:
        return heartbeat_response(error)
    rebalance.extend_session(collector, group.members[request.member_id])
    if group.watched_topics is not None and group.state is STABLE:
        rebalance.prepare_if_topics_changed(collector, group, *group.watched_topics)
    return heartbeat_response(ErrorCode.rebalance_in_progress if group.state is PREPARING else ErrorCode.none)


def leave(
    collector: EffectCollector, group: ClassicGroup, event: ClientRequest[LeaveGroupRequest]
) -> LeaveGroupResponse:
    request, size_before = event.request, len(group.members)
    errors = [_leave_one(collector, group, leaving) for leaving in request.members]
    if group.state is PREPARING:
        rebalance.complete_if_all_joined(collector, group)
    elif len(group.members) < size_before:
        rebalance.prepare(collector, group)
    return leave_response(request, errors)


def _leave_one(collector: EffectCollector, group: ClassicGroup, leaving: MemberIdentity) -> ErrorCode:
    member_id, instance_id = leaving.member_id, leaving.group_instance_id
    if member_id in group.pending_join:
        collector.cancel_timer(TimerKind.SESSION, member_id)
        del group.pending_join[member_id]
        return ErrorCode.none
    if member_id == NO_MEMBER_ID and instance_id is not None:
        # An administrator removes a static member by its instance id.
        member_id = group.static_members.get(instance_id, NO_MEMBER_ID)
    error = group.member_error(member_id, instance_id)
    if error is ErrorCode.none:
        rebalance.drop_member(collector, group, group.members[member_id])
    return error
