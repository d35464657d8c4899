"""The phases of a classic group's rebalance, including the timeouts that remove failed members.

A rebalance starts when a member joins, leaves or fails (``prepare``). Every member must then send JoinGroup, and
dynamic members that have not done so within ``rebalance_timeout_ms`` are removed. Then the new generation begins
(``complete_join``): every member learns who the group leader is, and the leader gets the member list. The leader sends
the assignment in its SyncGroup. The assignment is appended to the log before any member receives it, so that the next
coordinator knows the generation and its members.
"""

from kio.schema.errors import ErrorCode

from raylog.coordination.classic.group import COMPLETING, EMPTY, PREPARING, STABLE, ClassicGroup, Member
from raylog.coordination.classic.responses import join_refusal, join_response, sync_refusal, sync_response
from raylog.coordination.effects import EffectCollector, TimerKey, TimerKind
from raylog.coordination.messages import NO_MEMBER_ID
from raylog.coordination.records import Part
from raylog.protocol.kafka.groups import JoinGroupResponse, JoinGroupResponseMember, SyncGroupResponse

_REJOIN_WAIT_MS_MIN = 1_000
"""The minimum time to keep waiting for static members to rejoin. Without it, a rebalance timeout of 0 would make the
join timer fire continuously."""


def persist(collector: EffectCollector, group: ClassicGroup, record: bytes) -> None:
    """Queue ``record``, the group's encoded state, to be appended to ``__consumer_offsets``. The group must be Empty or
    Stable, because a new coordinator restores it in one of those states."""
    assert group.state in (EMPTY, STABLE)
    group.persisted = record
    collector.write(group, Part.GENERATION)


def fits(collector: EffectCollector, record: bytes) -> bool:
    return len(record) <= collector.settings.generation_bytes_max


def extend_session(collector: EffectCollector, member: Member) -> None:
    collector.set_timer(TimerKind.SESSION, member.session_timeout_ms, member.member_id)


def end_timers(collector: EffectCollector, group: ClassicGroup) -> None:
    """Cancel all timers of the group and its members."""
    collector.cancel_timer(TimerKind.JOIN)
    collector.cancel_timer(TimerKind.SYNC)
    for member_id in (*group.members, *group.pending_join):
        collector.cancel_timer(TimerKind.SESSION, member_id)


def begin(collector: EffectCollector, group: ClassicGroup) -> None:
    """Start the session timers of a newly loaded group, and a rebalance if the group needs one."""
    for member in group.members.values():
        extend_session(collector, member)
    lacks_assignment = group.has_to_rebalance and group.watched_topics is None
    if lacks_assignment or len(group.members) > collector.settings.group_size_max:
        prepare(collector, group)


def respond_to_join(collector: EffectCollector, member: Member, response: JoinGroupResponse) -> None:
    """Respond to the member's pending JoinGroup request, if it has one."""
    if member.join_token is not None:
        collector.reply(member.join_token, response)
        member.join_token = None


def respond_to_sync(collector: EffectCollector, member: Member, response: SyncGroupResponse) -> None:
    if member.sync_token is not None:
        collector.reply(member.sync_token, response)
        member.sync_token = None


def reject_pending_requests(collector: EffectCollector, member: Member, error: ErrorCode, member_id: str) -> None:
    """Reject the member's pending JoinGroup or SyncGroup request. ``member_id`` goes into the JoinGroup response."""
    respond_to_join(collector, member, join_refusal(member_id, error))
    respond_to_sync(collector, member, sync_refusal(error))


def prepare_or_complete(collector: EffectCollector, group: ClassicGroup) -> None:
    """React to a membership change by starting a rebalance. If the group is already in PreparingRebalance, instead end
    the join phase if all members have now joined."""
    if group.state is PREPARING:
        complete_if_all_joined(collector, group)
    else:
        prepare(collector, group)


def prepare_if_topics_changed(collector: EffectCollector, group: ClassicGroup, version: int, known_hash: int) -> None:
    """Start a rebalance if the subscribed topics no longer have ``known_hash``, as they did at metadata ``version``."""
    topics = collector.topics
    if topics.version != version:
        group.watched_topics = topics.version, known_hash
        if topics.fingerprint(group.topics or ()) != known_hash:
            prepare(collector, group)


def prepare(collector: EffectCollector, group: ClassicGroup) -> None:
    if group.state is COMPLETING:
        for member in group.members.values():
            member.assignment = b""
            if member.sync_token is not None:
                # The member's session could not expire while its SyncGroup was pending, so restart the timer.
                extend_session(collector, member)
            respond_to_sync(collector, member, sync_refusal(ErrorCode.rebalance_in_progress))
    group.pending_sync.clear()
    collector.cancel_timer(TimerKind.SYNC)
    is_first = group.state is EMPTY
    group.become(PREPARING, collector.now_ms)
    if is_first:
        delay_ms = collector.settings.initial_rebalance_delay_ms
        group.initial_delay = (delay_ms, max(group.rebalance_timeout_ms - delay_ms, 0))
        collector.set_timer(TimerKind.JOIN, delay_ms)
    elif group.has_all_joined:
        complete_join(collector, group)
    else:
        collector.set_timer(TimerKind.JOIN, group.rebalance_timeout_ms)


def complete_if_all_joined(collector: EffectCollector, group: ClassicGroup) -> None:
    """End the join phase if all members have joined. A new group still waits out its initial delay, because more
    members may arrive."""
    if group.state is PREPARING and group.initial_delay is None and group.has_all_joined:
        complete_join(collector, group)


def complete_join(collector: EffectCollector, group: ClassicGroup) -> None:
    """End the join phase of a rebalance: remove the dynamic members that have not rejoined, begin the next generation,
    and send the JoinGroup responses.

    If only static members remain and none has rejoined, extend the join phase instead.
    """
    collector.cancel_timer(TimerKind.JOIN)
    group.initial_delay = None
    group.member_added = False
    for member in list(group.members.values()):
        if not member.awaits_join and not member.is_static:
            collector.cancel_timer(TimerKind.SESSION, member.member_id)
            group.remove(member.member_id)
    if group.members and not group.elect_joined_leader():
        # Only static members are left, and none has rejoined. Keep waiting until one does or their sessions expire.
        collector.set_timer(TimerKind.JOIN, max(group.rebalance_timeout_ms, _REJOIN_WAIT_MS_MIN))
        return
    group.begin_generation(collector.now_ms)
    if group.state is EMPTY:
        persist(collector, group, group.to_record())
        return
    for member in group.members.values():
        respond_to_join(collector, member, generation_of(group, member, with_members=group.is_leader(member.member_id)))
        member.is_new = False
        extend_session(collector, member)
        group.pending_sync[member.member_id] = None
    collector.set_timer(TimerKind.SYNC, group.rebalance_timeout_ms)


def generation_of(group: ClassicGroup, member: Member, *, with_members: bool = False) -> JoinGroupResponse:
    """Build a member's JoinGroup response for the current generation. ``with_members`` adds the member list, which only
    the group leader needs."""
    protocol = group.protocol_name
    members = [
        JoinGroupResponseMember(
            member_id=each.member_id, group_instance_id=each.group_instance_id, metadata=each.metadata(protocol)
        )
        for each in (group.members.values() if with_members else ())
    ]
    return join_response(
        member.member_id,
        group.generation,
        protocol_type=group.protocol_type,
        protocol_name=protocol,
        leader=group.leader or "",
        members=tuple(members),
    )


def assign(collector: EffectCollector, group: ClassicGroup, assignments: dict[str, bytes]) -> None:
    """Apply the assignment from the group leader's SyncGroup, and make the group Stable. Members receive the assignment
    once it is durable.

    If the group's state is then too large to store, fail the pending SyncGroup requests and start another rebalance.
    """
    for member in group.members.values():
        member.assignment = assignments.get(member.member_id, b"")
    group.become(STABLE, collector.now_ms)
    record = group.to_record()
    if not fits(collector, record):
        for member in group.members.values():
            member.assignment = b""
            respond_to_sync(collector, member, sync_refusal(ErrorCode.unknown_server_error))
        prepare(collector, group)
        return
    persist(collector, group, record)
    for member in group.members.values():
        if member.sync_token is not None:
            extend_session(collector, member)
        respond_to_sync(collector, member, assignment_of(group, member))


def assignment_of(group: ClassicGroup, member: Member) -> SyncGroupResponse:
    return sync_response(group.protocol_type, group.protocol_name, member.assignment)


def synced(collector: EffectCollector, group: ClassicGroup, member_id: str) -> None:
    """Record that the member has sent SyncGroup in this generation. Once all members have, cancel the SyncGroup
    timeout."""
    group.pending_sync.pop(member_id, None)
    if not group.pending_sync:
        collector.cancel_timer(TimerKind.SYNC)


def drop_member(collector: EffectCollector, group: ClassicGroup, member: Member) -> None:
    """Remove a member, cancel its session timer and reject its pending JoinGroup or SyncGroup request. The caller
    decides whether that begins a rebalance."""
    collector.cancel_timer(TimerKind.SESSION, member.member_id)
    # The member may be alive and may just have waited too long. UNKNOWN_MEMBER_ID makes it rejoin.
    reject_pending_requests(collector, member, ErrorCode.unknown_member_id, NO_MEMBER_ID)
    group.remove(member.member_id)


def on_timer(collector: EffectCollector, group: ClassicGroup, key: TimerKey) -> None:
    match key.kind:
        case TimerKind.SESSION:
            _session_expired(collector, group, key.member_id)
        case TimerKind.JOIN:
            _join_timed_out(collector, group)
        case TimerKind.SYNC:
            _sync_timed_out(collector, group)


def _session_expired(collector: EffectCollector, group: ClassicGroup, member_id: str) -> None:
    member = group.members.get(member_id)
    if member is None:
        # A member id was issued, but no client joined with it.
        group.pending_join.pop(member_id, None)
    elif member.is_waiting:
        return
    else:
        drop_member(collector, group, member)
    if group.state in (COMPLETING, STABLE) and member is not None:
        prepare(collector, group)
    elif group.state is PREPARING and group.has_all_joined:
        complete_join(collector, group)


def _join_timed_out(collector: EffectCollector, group: ClassicGroup) -> None:
    if group.state is not PREPARING:
        return
    if group.initial_delay is not None and group.member_added and group.initial_delay[1] > 0:
        past_ms, left_ms = group.initial_delay
        delay_ms = min(collector.settings.initial_rebalance_delay_ms, left_ms)
        group.member_added = False
        group.initial_delay = (delay_ms, max(left_ms - past_ms, 0))
        collector.set_timer(TimerKind.JOIN, delay_ms)
        return
    complete_join(collector, group)


def _sync_timed_out(collector: EffectCollector, group: ClassicGroup) -> None:
    if group.state not in (COMPLETING, STABLE) or not group.pending_sync:
        return
    for member_id in list(group.pending_sync):
        drop_member(collector, group, group.members[member_id])
    prepare(collector, group)
