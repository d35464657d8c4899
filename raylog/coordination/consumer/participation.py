"""Target assignments and member sessions in a consumer group, for members of either protocol.

- A new epoch begins when the members or their subscriptions change, or when a subscribed topic is created, deleted or
  expanded. The target assignment is computed immediately if a member's heartbeat started the epoch, and otherwise at
  the next heartbeat of any member. Only large groups delay it briefly, so that a thousand members joining together
  cause just a few assignments.
- Each heartbeat extends the member's session. A member must revoke partitions within its rebalance timeout. A
  classic-protocol member has the same time to rejoin when told to, and again to send SyncGroup.
"""

from collections import Counter
from collections.abc import Collection, Iterable
from typing import Any

from kio.schema.errors import ErrorCode

from raylog.coordination.consumer.assignors import ASSIGNORS, Candidate
from raylog.coordination.consumer.group import ConsumerGroup
from raylog.coordination.consumer.members import ConsumerMember, MemberMetadata, MemberState
from raylog.coordination.consumer.reconciliation import (
    begin_epoch,
    forget,
    reconcile,
    set_targets,
    take_over,
    watch_revocation,
)
from raylog.coordination.consumer.records import FoundTopics
from raylog.coordination.effects import EffectCollector, TimerKey, TimerKind
from raylog.coordination.group import EpochGroup
from raylog.coordination.messages import Assignment, Refused
from raylog.coordination.records import Part
from raylog.model.settings import group_config

_RESOLVE_INTERVAL_MS_MIN = 10_000
"""Topic changes cause a pattern to be resolved again at most once in this interval."""

_SMALL_GROUP_SIZE_MAX = 100
"""Groups of up to this many members never wait for an assignment."""
_INTERVAL_MS_PER_MEMBER = 1
"""Limits how often a large group's target assignment is recomputed. The minimum interval is this value times the number
of members."""


def resolve_pattern(collector: EffectCollector, group: ConsumerGroup, regex: str, user: str | None, host: str) -> bool:
    """Refresh the set of topics that match a subscription regex, and return whether the set changed.

    Only topics that ``user`` may describe are included. Refreshes are rate-limited, so this does nothing if the last
    one was recent.
    """
    assert collector.cluster is not None
    topics, now_ms = collector.topics, collector.now_ms
    version, resolved_ms = group.last_resolved.get(regex, (-1, 0))
    age_ms = abs(now_ms - resolved_ms)
    has_changes = version != topics.version and age_ms >= _RESOLVE_INTERVAL_MS_MIN
    if version >= 0 and not has_changes and age_ms < collector.settings.regex_refresh_interval_ms:
        return False
    names = collector.cluster.visible(topics.matching(regex), user, host)
    group.last_resolved[regex] = topics.version, now_ms
    known = group.found.get(regex)
    if known is not None and known.topics == names:
        return False
    group.found[regex] = FoundTopics(topics=names, version=topics.version, found_ms=now_ms)
    collector.write(group, Part.PATTERN, of=regex)
    return True


def forget_patterns(collector: EffectCollector, group: ConsumerGroup) -> None:
    """Drop the patterns that no member subscribes to any more."""
    for regex in group.found.keys() - group.patterns():
        del group.found[regex]
        group.last_resolved.pop(regex, None)
        collector.write(group, Part.PATTERN, of=regex)


def is_assignment_due(collector: EffectCollector, group: EpochGroup[Any]) -> bool:
    """Return whether a new target assignment may be computed now. Large groups are rate-limited."""
    size = len(group.members)
    # The wall clock may have been set back.
    return size <= _SMALL_GROUP_SIZE_MAX or abs(collector.now_ms - group.assigned_ms) >= size * _INTERVAL_MS_PER_MEMBER


def assign(collector: EffectCollector, group: ConsumerGroup) -> None:
    topics_of = {each: collector.topics.ids_of(group.topics_of(each)) for each in group.subscriptions}
    candidates = {
        member_id: Candidate(member.metadata.instance_id, topics_of[member.metadata.subscription], member.target)
        for member_id, member in group.members.items()
    }
    assignor = ASSIGNORS[assignor_of(collector, group)]
    set_targets(collector, group, assignor(candidates, collector.topics.sizes_of(topics_of.values())))


def assignor_of(collector: EffectCollector, group: ConsumerGroup) -> str:
    """Return the assignor that most members prefer, or else the first configured assignor."""
    offered = collector.settings.consumer_assignors
    votes = Counter(member.metadata.assignor for member in group.members.values())
    wanted = [name for name, _ in votes.most_common() if name in offered]
    return wanted[0] if wanted else offered[0]


def extend(collector: EffectCollector, member: ConsumerMember) -> None:
    classic = member.metadata.classic
    timeout_ms = collector.setting(group_config.SESSION_TIMEOUT) if classic is None else classic.session_timeout_ms
    collector.set_timer(TimerKind.SESSION, timeout_ms, member.member_id)


def begin(collector: EffectCollector, group: ConsumerGroup) -> None:
    """Start the session and revocation timers of a newly loaded group."""
    for member in group.members.values():
        extend(collector, member)
        watch_revocation(collector, member)


def on_timer(collector: EffectCollector, group: ConsumerGroup, key: TimerKey) -> None:
    """Remove a member that has missed a deadline: for a heartbeat, for revoking partitions, or for sending JoinGroup or
    SyncGroup. Do nothing if the deadline no longer applies to the member."""
    member = group.members.get(key.member_id)
    if member is None or (key.kind is TimerKind.REVOCATION and member.current.state is not MemberState.UNREVOKED):
        return
    if member.is_classic or key.kind not in (TimerKind.JOIN, TimerKind.SYNC):
        drop(collector, group, [member])


def drop(collector: EffectCollector, group: ConsumerGroup, members: Iterable[ConsumerMember]) -> None:
    """Remove members that have left or timed out, and start a new epoch in which their partitions are reassigned."""
    for member in members:
        forget(collector, group, member)
    forget_patterns(collector, group)
    begin_epoch(collector, group)


def check_capacity(members: Collection[str], member_id: str, size_max: int) -> None:
    """Raise Refused if adding the member would exceed the group's size limit. Callers skip this for returning static
    members."""
    if len(members) >= size_max and member_id not in members:
        message = f"The consumer group has reached its maximum capacity of {size_max} members."
        raise Refused(ErrorCode.group_max_size_reached, message)


def replace_static(
    collector: EffectCollector, group: ConsumerGroup, old: ConsumerMember, member_id: str
) -> ConsumerMember:
    """Transfer a restarted static member's state to its new member id, and return the new member.

    A restarted consumer is not reading any partition, so its pending revocations count as complete. If the group
    already has a member with the new id, that member is removed first.
    """
    if member_id in group.members:
        drop(collector, group, [group.members[member_id]])
    return take_over(collector, group, old, member_id)


def update_member(
    collector: EffectCollector,
    group: ConsumerGroup,
    member: ConsumerMember,
    metadata: MemberMetadata,
    *,
    owned: Assignment | None,
    user: str | None,
) -> None:
    """Apply a member's heartbeat or join. Store its metadata, recompute the group's target assignment if needed, move
    the member towards its target, and restart its session timer.

    ``owned`` is the partitions that the member reports owning, or None if it did not report them. ``user`` is the
    principal whose ACLs limit the topics that the member's subscription regex matches.
    """
    has_changed = group.epoch == 0 or group.emptied_ms >= 0
    if metadata is not member.metadata and metadata != member.metadata:
        has_changed |= metadata.subscription != member.metadata.subscription
        group.set_metadata(member, metadata)
        collector.write(group, Part.MEMBER, of=member.member_id)
        forget_patterns(collector, group)
    if metadata.topic_regex:
        host = metadata.client_host.removeprefix("/")
        has_changed |= resolve_pattern(collector, group, metadata.topic_regex, user, host)
    if has_changed or group.have_topics_changed(collector.topics):
        begin_epoch(collector, group)
    if group.assignment_epoch < group.epoch and (member.is_classic or is_assignment_due(collector, group)):
        assign(collector, group)
    reconcile(collector, group, member, owned)
    extend(collector, member)
