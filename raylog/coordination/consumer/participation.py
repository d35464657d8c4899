"""How members of a consumer group take part in it: who is to have which partitions, and how members stay and go.

- A new epoch begins when a member or its subscription changes, or when the group's topics come, go or grow. Its partitions are
  assigned at once if a member asks just now, and otherwise at the next heartbeat of any member. Only large groups wait a little,
  so that a thousand members that come together cost a few assignments.
- Each heartbeat extends a session. A member that is to give up partitions has its rebalance timeout for that. A member of the
  classic protocol has as long to join again when it is called, and then to ask for its assignment.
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
from raylog.model import group_config

_LOOK_INTERVAL_MS_MIN = 10_000
"""A pattern is not tried more often than this, however many topics come."""

_SMALL = 100
"""Groups of up to this many members never wait for an assignment."""
_INTERVAL_MS_PER_MEMBER = 1
"""The shortest time between two assignments of a larger group, for each of its members."""


def look_for_topics(collector: EffectCollector, group: ConsumerGroup, regex: str, user: str | None, host: str) -> bool:
    """Find the topics of a member's pattern, as far as the member may describe them, if that is due. Returns whether they have
    changed."""
    assert collector.cluster is not None
    topics, now_ms = collector.topics, collector.now_ms
    version, looked_ms = group.looked.get(regex, (-1, 0))
    age_ms = abs(now_ms - looked_ms)
    has_news = version != topics.version and age_ms >= _LOOK_INTERVAL_MS_MIN
    if version >= 0 and not has_news and age_ms < collector.settings.regex_refresh_interval_ms:
        return False
    names = collector.cluster.visible(topics.matching(regex), user, host)
    group.looked[regex] = topics.version, now_ms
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
        group.looked.pop(regex, None)
        collector.write(group, Part.PATTERN, of=regex)


def is_due(collector: EffectCollector, group: EpochGroup[Any]) -> bool:
    """Whether the group's partitions may be assigned now."""
    size = len(group.members)
    # The wall clock may have been set back.
    return size <= _SMALL or abs(collector.now_ms - group.assigned_ms) >= size * _INTERVAL_MS_PER_MEMBER


def assign(collector: EffectCollector, group: ConsumerGroup) -> None:
    topics_of = {each: collector.topics.ids_of(group.topics_of(each)) for each in group.subscriptions}
    candidates = {
        member_id: Candidate(member.metadata.instance_id, topics_of[member.metadata.subscription], member.target)
        for member_id, member in group.members.items()
    }
    assignor = ASSIGNORS[assignor_of(collector, group)]
    set_targets(collector, group, assignor(candidates, collector.topics.sizes_of(topics_of.values())))


def assignor_of(collector: EffectCollector, group: ConsumerGroup) -> str:
    """The assignor that most members want, or the first of the coordinator's."""
    offered = collector.settings.consumer_assignors
    votes = Counter(member.metadata.assignor for member in group.members.values())
    wanted = [name for name, _ in votes.most_common() if name in offered]
    return wanted[0] if wanted else offered[0]


def extend(collector: EffectCollector, member: ConsumerMember) -> None:
    classic = member.metadata.classic
    timeout_ms = collector.setting(group_config.SESSION_TIMEOUT) if classic is None else classic.session_timeout_ms
    collector.set_timer(TimerKind.SESSION, timeout_ms, member.member_id)


def begin(collector: EffectCollector, group: ConsumerGroup) -> None:
    """The coordinator has just loaded the group."""
    for member in group.members.values():
        extend(collector, member)
        watch_revocation(collector, member)


def on_timer(collector: EffectCollector, group: ConsumerGroup, key: TimerKey) -> None:
    """The member has not done in time what the timer was about, unless it no longer has to."""
    member = group.members.get(key.member_id)
    if member is None or (key.kind is TimerKind.REVOCATION and member.current.state is not MemberState.UNREVOKED):
        return
    if member.is_classic or key.kind not in (TimerKind.JOIN, TimerKind.SYNC):
        drop(collector, group, [member])


def drop(collector: EffectCollector, group: ConsumerGroup, members: Iterable[ConsumerMember]) -> None:
    """Members have left, or are taken for dead. Their partitions are free, and the others get them in the next epoch."""
    for member in members:
        forget(collector, group, member)
    forget_patterns(collector, group)
    begin_epoch(collector, group)


def check_room(members: Collection[str], member_id: str, size_max: int) -> None:
    """Whether there is room for a member beside these. Static members that come back need none. Raises Refused."""
    if len(members) >= size_max and member_id not in members:
        message = f"The consumer group has reached its maximum capacity of {size_max} members."
        raise Refused(ErrorCode.group_max_size_reached, message)


def replace_static(
    collector: EffectCollector, group: ConsumerGroup, old: ConsumerMember, member_id: str
) -> ConsumerMember:
    """A static member has come back with a new id. It takes over what the old one had. As it has just begun, it has given up what
    it was to give up, and what it may have had under that id already."""
    if member_id in group.members:
        drop(collector, group, [group.members[member_id]])
    return take_over(collector, group, old, member_id)


def take_part(
    collector: EffectCollector,
    group: ConsumerGroup,
    member: ConsumerMember,
    metadata: MemberMetadata,
    *,
    owned: Assignment | None,
    user: str | None,
) -> None:
    """``owned`` are the partitions that the member says it has, if it says so. ``user`` is whose rights count for its pattern."""
    has_changed = group.epoch == 0 or group.emptied_ms >= 0
    if metadata is not member.metadata and metadata != member.metadata:
        has_changed |= metadata.subscription != member.metadata.subscription
        group.set_metadata(member, metadata)
        collector.write(group, Part.MEMBER, of=member.member_id)
        forget_patterns(collector, group)
    if metadata.topic_regex:
        host = metadata.client_host.removeprefix("/")
        has_changed |= look_for_topics(collector, group, metadata.topic_regex, user, host)
    if has_changed or group.have_topics_changed(collector.topics):
        begin_epoch(collector, group)
    if group.assignment_epoch < group.epoch and (member.is_classic or is_due(collector, group)):
        assign(collector, group)
    reconcile(collector, group, member, owned)
    extend(collector, member)
