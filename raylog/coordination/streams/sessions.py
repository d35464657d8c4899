"""The epochs of a streams group, how members stay in it, and what happens when they go.

A new epoch begins when members come or go, or when the topology, its topics or the number of standby copies change. Its tasks are
assigned at the next heartbeat of any member. A new group waits a little for more members first, as a task that moves has to bring
its state along. All other timers are the members' own.
"""

from raylog.coordination.consumer import reconciliation
from raylog.coordination.consumer.members import MemberState
from raylog.coordination.consumer.reconciliation import forget, set_targets, watch_revocation
from raylog.coordination.effects import EffectCollector, TimerKey, TimerKind
from raylog.coordination.records import Part
from raylog.coordination.streams import assignor
from raylog.coordination.streams.assignor import Candidate
from raylog.coordination.streams.group import StreamsGroup
from raylog.coordination.streams.members import StreamsMember
from raylog.coordination.streams.topology import plan
from raylog.model import group_config


def have_plans_changed(collector: EffectCollector, group: StreamsGroup) -> bool:
    """Look what the topology means for the topics, if either is new. Returns whether the tasks have to be assigned anew."""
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
        # Members of a new group need an epoch before the first assignment, as one that names epoch 0 joins again.
        group.epoch = group.assignment_epoch = 1
        collector.write(group, Part.TARGET_EPOCH)
    reconciliation.begin_epoch(collector, group)


def assign(collector: EffectCollector, group: StreamsGroup) -> None:
    """Assign the tasks for the group's epoch: none if topics are missing or wrong."""
    assert group.topology is not None
    assert group.plan is not None
    candidates = {
        member_id: Candidate(member.metadata.process_id, member.target) for member_id, member in group.members.items()
    }
    stateful = [part.subtopology_id for part in group.topology.subtopologies if part.state_changelog_topics]
    set_targets(collector, group, assignor.assign(candidates, group.plan.tasks, stateful, group.standbys or 0))


def begin(collector: EffectCollector, group: StreamsGroup) -> None:
    """The coordinator has just loaded the group. All sessions begin anew."""
    # The members know endpoints of an earlier coordinator, whose count is not known.
    group.endpoint_epoch = collector.now_ms // 1000 % (1 << 30)
    for member in group.members.values():
        extend(collector, member.member_id)
        watch_revocation(collector, member)


def extend(collector: EffectCollector, member_id: str) -> None:
    """The member is alive, and has its session timeout until the next heartbeat."""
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
    """The member has left, or is taken for dead. Its tasks are free, and the others get them in the next epoch."""
    forget(collector, group, member)
    if group.is_empty:
        group.shutdown_by = ""
        group.is_delayed = False
        collector.cancel_timer(TimerKind.JOIN)
    begin_epoch(collector, group)
    group.plan = None  # The epoch is that of the topics as they are now, and the plan may be older.
