"""Online migration of a group between the classic and consumer protocols. Members see only a rebalance.

- **Upgrade** happens when the first member joins with ConsumerGroupHeartbeat. The classic-protocol members keep their
  partitions, and are told to rejoin as in any rebalance (``classic_members``).
- **Downgrade** happens when the last consumer-protocol member leaves. The remaining members become a classic group,
  which then rebalances. If a static member has only changed its protocol, all members keep their partitions.

An empty group converts immediately in either direction. All records of a conversion go into one batch, so the next
coordinator never finds a half-converted group.
"""

from kio.schema.errors import ErrorCode

from raylog.coordination.classic import rebalance
from raylog.coordination.classic.group import EMPTY, STABLE, ClassicGroup, Member
from raylog.coordination.consumer import participation
from raylog.coordination.consumer.classic_members import assignment_for, metadata_of, with_ids
from raylog.coordination.consumer.group import ConsumerGroup
from raylog.coordination.consumer.members import CurrentAssignment
from raylog.coordination.consumer.participation import check_capacity
from raylog.coordination.consumer.reconciliation import remove
from raylog.coordination.consumer_protocol import (
    CONSUMER_PROTOCOL_TYPE,
    NamedPartitions,
    Subscription,
    read_assignment,
    read_subscription,
)
from raylog.coordination.effects import EffectCollector
from raylog.coordination.messages import JOINING, Refused, no_member
from raylog.protocol.kafka.consumer_groups import ConsumerGroupHeartbeatRequest


def upgrade_group(
    collector: EffectCollector, group: ClassicGroup, request: ConsumerGroupHeartbeatRequest
) -> ConsumerGroup:
    """Convert a classic group to a consumer group (KIP-848) because a member is joining with ConsumerGroupHeartbeat,
    and return the new group. Raises Refused if the heartbeat is not a join, or the group is full or cannot be
    converted."""
    if request.member_epoch != JOINING:
        raise no_member(group.group_id, request.member_id)
    if collector.cluster is None:
        raise Refused(ErrorCode.coordinator_load_in_progress, "The coordinator has not received topic metadata yet.")
    if request.instance_id not in group.static_members:
        check_capacity(group.members, request.member_id, collector.settings.consumer_group_size_max)
    members = [] if group.state is EMPTY else _readable_members(collector, group)
    converted = ConsumerGroup(group.group_id, last_ref=group.last_ref)
    _dissolve(collector, group)
    if members:
        converted.epoch = converted.assignment_epoch = group.generation
        for member, subscription, partitions in members:
            _add(collector, converted, member, subscription, partitions)
        converted.metadata_hash = collector.topics.fingerprint(converted.subscribed())
    collector.write_all(converted, converted.record_keys())
    return converted


_Readable = tuple[Member, Subscription, NamedPartitions]


def _readable_members(collector: EffectCollector, group: ClassicGroup) -> list[_Readable]:
    """Return each member with its parsed subscription and assignment. Raises Refused if the group cannot be upgraded.

    Members still waiting in their first JoinGroup are omitted: they have no partitions yet, and are told to rejoin.
    """
    reason = None
    if not collector.settings.may_upgrade:
        reason = "online upgrade is disabled"
    elif group.protocol_type != CONSUMER_PROTOCOL_TYPE:
        reason = "the group does not use the consumer embedded protocol"
    found = []
    for member in group.members.values():
        metadata = member.metadata(group.protocol_name) or member.protocols[0][1]
        subscription, partitions = read_subscription(metadata), read_assignment(member.assignment)
        if subscription is None or partitions is None:
            reason = reason or "it uses a custom assignor"
        elif not member.is_new:
            # An abandoned rebalance may have cleared the assignment. Then use the partitions that the member reported.
            found.append((member, subscription, partitions or subscription.owned))
    if reason is not None:
        message = f"Cannot upgrade classic group {group.group_id} to consumer group because {reason}."
        raise Refused(ErrorCode.group_id_not_found, message)
    return found


def _dissolve(collector: EffectCollector, group: ClassicGroup) -> None:
    """Shut down a classic group that is being converted to a consumer group. Cancel its timers, fail its pending
    JoinGroup and SyncGroup requests so that the members rejoin, and write a tombstone for its metadata record."""
    rebalance.end_timers(collector, group)
    for member in group.members.values():
        rebalance.reject_pending_requests(collector, member, ErrorCode.rebalance_in_progress, member.member_id)
    keys = group.record_keys()
    group.erase()
    collector.write_all(group, keys)
    collector.is_atomic = True


def _add(
    collector: EffectCollector,
    group: ConsumerGroup,
    old: Member,
    subscription: Subscription,
    partitions: NamedPartitions,
) -> None:
    member = group.member(old.member_id)
    group.set_metadata(member, metadata_of(group, old, subscription))
    # A classic group leader may have assigned a partition to two members. The first one keeps it.
    assigned = {
        topic_id: free
        for topic_id, numbers in with_ids(partitions, collector.topics).items()
        if (free := group.free(member.member_id, topic_id, numbers))
    }
    member.target = assigned
    group.set_current(member, CurrentAssignment(epoch=group.epoch, previous_epoch=group.epoch, assigned=assigned))
    participation.extend(collector, member)


def should_downgrade(collector: EffectCollector, group: ConsumerGroup) -> bool:
    """Return whether only classic-protocol members are left and the group can be downgraded to a classic group."""
    return (
        0 < group.classic_count == len(group.members) <= collector.settings.group_size_max
        and collector.settings.may_downgrade
        and collector.cluster is not None
        and group.unfit_epoch != group.epoch
    )


def downgrade_group(collector: EffectCollector, group: ConsumerGroup) -> ClassicGroup | None:
    """Convert a consumer group to a classic group, and return the new group. Return None, without converting, if the
    classic group's metadata record would be too large.

    The new group starts a rebalance, unless its members can keep their assignments. The need to rebalance is persisted
    in both cases, so a new coordinator starts one.
    """
    converted = ClassicGroup(group.group_id, protocol_type=CONSUMER_PROTOCOL_TYPE, last_ref=group.last_ref)
    if group.members:
        _fill(collector, converted, group)
    else:
        converted.generation, converted.state_timestamp_ms = group.epoch, group.emptied_ms
    record = converted.to_record()
    if group.members and not rebalance.fits(collector, record):
        group.unfit_epoch = group.epoch
        return None
    if _keeps_assignment(group, converted):
        converted.watched_topics = group.seen_topics, group.metadata_hash
    keys = group.record_keys()
    for member in list(group.members.values()):
        remove(collector, group, member)
    group.erase()
    collector.write_all(group, keys)
    collector.is_atomic = True
    rebalance.persist(collector, converted, record)
    rebalance.begin(collector, converted)
    return converted


def _keeps_assignment(group: ConsumerGroup, converted: ClassicGroup) -> bool:
    """Return whether every member has its target assignment, and was told the protocol that the classic group uses."""
    told = {member.protocols[0][0] for member in converted.members.values()}
    return group.state_name == "Stable" and told == {converted.protocol_name}


def _fill(collector: EffectCollector, converted: ClassicGroup, group: ConsumerGroup) -> None:
    # Use the highest member epoch as the generation, so that those members can commit before they rejoin. The group
    # epoch may be higher, but then no member has reached it.
    converted.generation = max(member.epoch for member in group.members.values())
    converted.state, converted.has_to_rebalance = STABLE, True
    converted.state_timestamp_ms = collector.now_ms
    for member in group.members.values():
        metadata = member.metadata
        assert metadata.classic is not None
        converted.add(
            Member(
                member_id=member.member_id,
                group_instance_id=metadata.instance_id,
                client_id=metadata.client_id,
                client_host=metadata.client_host,
                session_timeout_ms=metadata.classic.session_timeout_ms,
                rebalance_timeout_ms=metadata.rebalance_timeout_ms,
                protocols=metadata.classic.protocols,
                assignment=assignment_for(metadata.classic, member.target, collector.topics),
            )
        )
    converted.agree_on_protocol()
