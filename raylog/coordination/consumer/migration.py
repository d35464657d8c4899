"""Changes the protocol of a group while it runs. Members notice a rebalance, and nothing more.

- **To the consumer protocol**: its first member joins with ConsumerGroupHeartbeat. The members of the classic protocol stay, with
  the partitions that they have, and are called to join again like in any rebalance (``classic_members``).
- **Back**: the last member of the consumer protocol goes. The others become a classic group, which then rebalances.

A group without members changes at once, either way. All records of a change are one batch: the next coordinator finds the group
as it was before or as it is after.
"""

from kio.schema.errors import ErrorCode

from raylog.coordination.classic import rebalance
from raylog.coordination.classic.group import EMPTY, STABLE, ClassicGroup, Member
from raylog.coordination.consumer import participation
from raylog.coordination.consumer.classic_members import assignment_for, metadata_of, with_ids
from raylog.coordination.consumer.group import ConsumerGroup
from raylog.coordination.consumer.members import CurrentAssignment
from raylog.coordination.consumer.participation import check_room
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


def consumer_group_for(
    collector: EffectCollector, group: ClassicGroup, request: ConsumerGroupHeartbeatRequest
) -> ConsumerGroup:
    """The group that ``group`` becomes, as a member joins it with the consumer protocol. Raises Refused."""
    if request.member_epoch != JOINING:
        raise no_member(group.group_id, request.member_id)
    if collector.cluster is None:
        raise Refused(ErrorCode.coordinator_load_in_progress, "The coordinator has not heard of the topics yet.")
    if request.instance_id not in group.static_members:
        check_room(group.members, request.member_id, collector.settings.consumer_group_size_max)
    members = [] if group.state is EMPTY else _readable_members(collector, group)
    converted = ConsumerGroup(group.group_id, last_ref=group.last_ref)
    _end(collector, group)
    if members:
        converted.epoch = converted.assignment_epoch = group.generation
        for member, subscription, partitions in members:
            _add(collector, converted, member, subscription, partitions)
        converted.metadata_hash = collector.topics.fingerprint(converted.subscribed())
    collector.write_all(converted, converted.record_keys())
    return converted


_Readable = tuple[Member, Subscription, NamedPartitions]


def _readable_members(collector: EffectCollector, group: ClassicGroup) -> list[_Readable]:
    """The members, with what they subscribe to and have. Those that wait in their first JoinGroup are left out: they have nothing
    yet, and are told to join again. Raises Refused if the group cannot change its protocol."""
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
            # A rebalance that was given up may have taken the assignment. Then the member's own word counts.
            found.append((member, subscription, partitions or subscription.owned))
    if reason is not None:
        message = f"Cannot upgrade classic group {group.group_id} to consumer group because {reason}."
        raise Refused(ErrorCode.group_id_not_found, message)
    return found


def _end(collector: EffectCollector, group: ClassicGroup) -> None:
    """Nobody waits for the classic group any more, and it has no record."""
    rebalance.end_timers(collector, group)
    for member in group.members.values():
        rebalance.refuse_waiting(collector, member, ErrorCode.rebalance_in_progress, member.member_id)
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
    # A classic leader may have given a partition to two members. Then the first one has it.
    assigned = {
        topic_id: free
        for topic_id, numbers in with_ids(partitions, collector.topics).items()
        if (free := group.free(member.member_id, topic_id, numbers))
    }
    member.target = assigned
    group.set_current(member, CurrentAssignment(epoch=group.epoch, previous_epoch=group.epoch, assigned=assigned))
    participation.extend(collector, member)


def is_due_back(collector: EffectCollector, group: ConsumerGroup) -> bool:
    """Whether only members of the classic protocol are left, which can go on as a classic group."""
    return (
        0 < group.classic_count == len(group.members) <= collector.settings.group_size_max
        and collector.settings.may_downgrade
        and collector.cluster is not None
        and group.unfit_epoch != group.epoch
    )


def classic_group_for(collector: EffectCollector, group: ConsumerGroup) -> ClassicGroup | None:
    """The group that ``group`` becomes. If it has members, it begins a rebalance, and so does the next coordinator. None if they
    do not fit into the record of a classic group."""
    converted = ClassicGroup(group.group_id, protocol_type=CONSUMER_PROTOCOL_TYPE, last_ref=group.last_ref)
    if group.members:
        _fill(collector, converted, group)
    else:
        converted.generation, converted.state_timestamp_ms = group.epoch, group.emptied_ms
    record = converted.to_record()
    if group.members and not rebalance.fits(collector, record):
        group.unfit_epoch = group.epoch
        return None
    keys = group.record_keys()
    for member in list(group.members.values()):
        remove(collector, group, member)
    group.erase()
    collector.write_all(group, keys)
    collector.is_atomic = True
    rebalance.persist(collector, converted, record)
    rebalance.begin(collector, converted)
    return converted


def _fill(collector: EffectCollector, converted: ClassicGroup, group: ConsumerGroup) -> None:
    # Members of this epoch are called to join again, and commit before. The group's own may be later: nobody has come to it yet.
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
