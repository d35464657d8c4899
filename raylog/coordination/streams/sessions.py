"""The epochs, target assignments and member sessions of a streams group.

A new epoch begins when a member joins or leaves, or when the topology, its topics or the number of standby replicas
change. Tasks are assigned at the next heartbeat of any member. A new group first waits briefly for more members,
because moving a task means moving its state. That delay is the only timer that does not belong to a member.
"""

from raylog.coordination.consumer import reconciliation
from raylog.coordination.consumer.members import MemberState
from raylog.coordination.consumer.reconciliation import forget, set_targets, watch_revocation
from raylog.coordination.effects import EffectCollector, TimerKey, TimerKind
from raylog.coordination.group import INITIAL_EPOCH
from raylog.coordination.records import Part
from raylog.coordination.streams import assignor
from raylog.coordination.streams.assignor import Candidate
from raylog.coordination.streams.group import StreamsGroup
from raylog.coordination.streams.members import StreamsMember
from raylog.coordination.streams.topology import plan
from raylog.model.settings import group_config


def have_plans_changed(collector: EffectCollector, group: StreamsGroup) -> bool:
    """Bring the group's task counts and required internal topics up to date, and return whether tasks must be
    reassigned.

    Reassignment is needed after a change to the topology, to its topics, or to the number of standby replicas.
    """
    assert group.topology is not None
    topics = collector.topics
    has_changed = group.have_topics_changed(topics)
    if has_changed or group.plan is None:
        sizes = {name: len(topics.by_name[name].partitions) for name in group.subscribed() if name in topics.by_name}
        group.plan = plan(group.topology, sizes)
        validated_epoch = group.topology.epoch if group.plan.status is None else -1
        has_changed |= validated_epoch != group.validated_epoch
        group.validated_epoch = validated_epoch
    standbys = collector.setting(group_config.STREAMS_STANDBYS)
    has_changed |= standbys != group.standbys
    group.standbys = standbys
    return has_changed


def begin_epoch(collector: EffectCollector, group: StreamsGroup) -> None:
    if group.epoch == 0:
        # Members need a non-zero epoch before the first assignment, because a heartbeat with epoch 0 is a join.
        group.epoch = group.assignment_epoch = INITIAL_EPOCH
        collector.write(group, Part.TARGET_EPOCH)
    reconciliation.begin_epoch(collector, group)


def assign(collector: EffectCollector, group: StreamsGroup) -> None:
    """Compute and persist the target assignment for the group's epoch. It is empty if topics are missing or wrongly
    partitioned."""
    assert group.topology is not None
    assert group.plan is not None
    candidates = {
        member_id: Candidate(member.metadata.process_id, member.target) for member_id, member in group.members.items()
    }
    stateful = [part.subtopology_id for part in group.topology.subtopologies if part.state_changelog_topics]
    set_targets(collector, group, assignor.assign(candidates, group.plan.tasks, stateful, group.standbys or 0))


def begin(collector: EffectCollector, group: StreamsGroup) -> None:
    """Restart the session and revocation timers of a newly loaded group. Also choose a new endpoint epoch, so that
    members receive the interactive query endpoints again."""
    # The previous coordinator's endpoint epoch is unknown, so pick one that members are unlikely to have seen.
    group.endpoint_epoch = collector.now_ms // 1000 % (1 << 30)
    for member in group.members.values():
        extend(collector, member.member_id)
        watch_revocation(collector, member)


def extend(collector: EffectCollector, member_id: str) -> None:
    """Restart the member's session timer."""
    collector.set_timer(TimerKind.SESSION, collector.setting(group_config.STREAMS_SESSION_TIMEOUT), member_id)


def delay(collector: EffectCollector, group: StreamsGroup) -> None:
    delay_ms = collector.setting(group_config.STREAMS_INITIAL_DELAY)
    if delay_ms > 0:
        group.is_delayed = True
        collector.set_timer(TimerKind.JOIN, delay_ms)


def on_timer(collector: EffectCollector, group: StreamsGroup, key: TimerKey) -> None:
    if key.kind is TimerKind.JOIN:
        group.is_delayed = False
        return
    member = group.members.get(key.member_id)
    if member is not None and (key.kind is TimerKind.SESSION or member.current.state is MemberState.UNREVOKED):
        drop(collector, group, member)


def drop(collector: EffectCollector, group: StreamsGroup, member: StreamsMember) -> None:
    """Remove a member that has left or timed out, and start a new epoch in which its tasks are reassigned."""
    forget(collector, group, member)
    if group.is_empty:
        group.shutdown_by = ""
        group.is_delayed = False
        collector.cancel_timer(TimerKind.JOIN)
    begin_epoch(collector, group)
    group.plan = None  # The new epoch reflects the current topics, but the plan may be older.
