"""What consumer groups and streams groups do alike. A member's partitions, or tasks, change step by step:

STABLE ──the group has a later epoch──▶ gives up partitions first (UNREVOKED), if there are any ──its heartbeat shows that it
has──▶ gets what is free, and the group's epoch ──▶ STABLE, or UNRELEASED while other members still have some of its partitions.

A partition therefore always has one owner at most, who has committed its offsets before the next one begins. A member that names
an epoch which is not its own is refused. It then gives up what it has, and joins again.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.coordination.consumer.members import CurrentAssignment, EpochMember, MemberState
from raylog.coordination.consumer.reconciled_group import M, ReconciledGroup
from raylog.coordination.effects import EffectCollector, TimerKind
from raylog.coordination.group import Group
from raylog.coordination.internal import ClientRequest
from raylog.coordination.messages import LEAVING_FOR_A_WHILE, Refused, no_member
from raylog.coordination.records import Part
from raylog.protocol.kafka.consumer_groups import ConsumerGroupHeartbeatRequest
from raylog.protocol.kafka.streams_groups import StreamsGroupHeartbeatRequest
from raylog.protocol.values import to_ms

_OF_A_MEMBER: Final = (TimerKind.SESSION, TimerKind.REVOCATION, TimerKind.JOIN, TimerKind.SYNC)


MemberHeartbeat = ConsumerGroupHeartbeatRequest | StreamsGroupHeartbeatRequest
Owned = Mapping[Any, frozenset[int]] | None
"""The partitions that a member says it has. None: it says nothing."""


def static_member(group: ReconciledGroup[M], member_id: str, instance_id: str) -> M:
    """The present holder of an instance id, which has to be the sender. Raises Refused."""
    holder = group.static_members.get(instance_id)
    if holder is None:
        raise Refused(ErrorCode.unknown_member_id, f"Instance id {instance_id} is unknown.")
    if holder != member_id:
        message = f"Static member {member_id} with instance id {instance_id} was fenced by member {holder}."
        raise Refused(ErrorCode.fenced_instance_id, message)
    return group.members[holder]


def sender(group: ReconciledGroup[M], request: MemberHeartbeat) -> M:
    """Raises Refused if the sender is no member."""
    if request.instance_id is not None:
        return static_member(group, request.member_id, request.instance_id)
    member = group.members.get(request.member_id)
    if member is None:
        raise no_member(group.group_id, request.member_id)
    return member


def sender_in_epoch(group: ReconciledGroup[M], request: MemberHeartbeat, owned: Owned) -> M:
    """Raises Refused if the sender is no member, or names an epoch that is not its own."""
    member, epoch = sender(group, request), request.member_epoch
    if epoch == member.epoch:
        return member
    if epoch == member.current.previous_epoch < member.epoch and _is_part(owned, member.current):
        return member  # The answer with the present epoch was lost.
    raise wrong_epoch(group, epoch, member.epoch)


def _is_part(owned: Owned, current: CurrentAssignment[Any]) -> bool:
    """Whether all of that is still the member's. What it is to give up is, too: the lost answer may have said so. Kafka would
    refuse the member then."""
    none: frozenset[int] = frozenset()
    return owned is not None and all(
        numbers <= current.assigned.get(key, none) | current.revoking.get(key, none) for key, numbers in owned.items()
    )


def wrong_epoch(group: Group, named: int, known: int) -> Refused:
    how = "greater" if named > known else "smaller"
    message = (
        f"The {group.type} group member has a {how} member epoch ({named}) than the one known by the group coordinator "
        f"({known}). The member must abandon all its partitions and rejoin."
    )
    return Refused(ErrorCode.fenced_member_epoch, message)


def predecessor(group: ReconciledGroup[M], member_id: str, instance_id: str | None) -> M | None:
    """The static member that comes back as this one, with a new id. Raises Refused if another member has the instance id."""
    holder = None if instance_id is None else group.static_members.get(instance_id)
    if holder is None or holder == member_id:
        return None
    old = group.members[holder]
    if not old.is_classic and old.epoch != LEAVING_FOR_A_WHILE:
        message = (
            f"Static member {member_id} with instance id {instance_id} cannot join the group because the instance id is "
            f"owned by {holder} member."
        )
        raise Refused(ErrorCode.unreleased_instance_id, message)
    return old


def news_of(known: Any, event: ClientRequest[Any], **said: object) -> dict[str, Any]:
    """The fields of a member's metadata that a heartbeat changes. ``said`` has those of its kind. None: as it was."""
    request, client = event.request, event.client
    timeout_ms = to_ms(request.rebalance_timeout)
    said |= {
        "instance_id": request.instance_id,
        "rack_id": request.rack_id,
        "rebalance_timeout_ms": None if timeout_ms < 0 else timeout_ms,
        "client_id": client.client_id,
        "client_host": client.shown_host,
    }
    return {name: value for name, value in said.items() if value is not None and value != getattr(known, name)}


def begin_epoch(collector: EffectCollector, group: ReconciledGroup[M]) -> None:
    group.raise_epoch(collector.cluster)
    group.emptied_ms = -1 if group.members else collector.now_ms
    collector.write(group, Part.EPOCH)


def set_targets(
    collector: EffectCollector, group: ReconciledGroup[M], targets: Mapping[str, Mapping[Any, frozenset[int]]]
) -> None:
    """This is the assignment for the group's epoch. Only what has changed is written, and in one batch, as half of an assignment
    would have partitions twice."""
    for member_id, member in group.members.items():
        target = targets[member_id]
        if target is not member.target and target != member.target:
            member.target = target
            collector.write(group, Part.TARGET, of=member_id)
    group.assignment_epoch, group.assigned_ms = group.epoch, collector.now_ms
    collector.write(group, Part.TARGET_EPOCH)
    collector.is_atomic = True


def reconcile(collector: EffectCollector, group: ReconciledGroup[M], member: M, owned: Owned) -> None:
    """The member comes as far as it can now."""
    current, epoch = member.current, member.epoch
    if current.state is MemberState.STABLE and epoch == group.assignment_epoch:
        return
    if current.state is MemberState.UNREVOKED:
        if _has_any(owned, current.revoking):
            return
        epoch += 1  # a further step within the same rebalance, which still stays below the group's epoch
    further = _advanced(group, member, owned, epoch)
    if further is not current:
        _change_current(collector, group, member, further)


def _advanced(group: ReconciledGroup[M], member: M, owned: Owned, epoch: int) -> CurrentAssignment[Any]:
    current, target = member.current, member.target
    kept: dict[Any, frozenset[int]] = {}
    revoking: dict[Any, frozenset[int]] = {}
    for key, numbers in current.assigned.items():
        wanted = target.get(key, frozenset())
        if numbers & wanted:
            kept[key] = numbers & wanted
        if numbers - wanted:
            revoking[key] = numbers - wanted
    if _has_any(owned, revoking):
        return CurrentAssignment(
            epoch=epoch, previous_epoch=current.epoch, state=MemberState.UNREVOKED, assigned=kept, revoking=revoking
        )
    waits = False
    for key, wanted in target.items():
        missing = wanted - kept.get(key, frozenset())
        free = group.free(member.member_id, key, missing)
        waits |= len(free) < len(missing)
        if free:
            kept[key] = kept.get(key, frozenset()) | free
    there = CurrentAssignment(
        epoch=group.assignment_epoch,
        previous_epoch=current.epoch,
        state=MemberState.UNRELEASED if waits else MemberState.STABLE,
        # The same object shows that nothing has changed for the member.
        assigned=current.assigned if kept == current.assigned else kept,
    )
    return current if replace(there, previous_epoch=current.previous_epoch) == current else there


def is_waiting_for_others(group: ReconciledGroup[M], member: M) -> bool:
    """Whether another member still has one of the member's partitions."""
    return any(len(group.free(member.member_id, key, numbers)) < len(numbers) for key, numbers in member.target.items())


def _has_any(owned: Owned, revoking: Mapping[Any, frozenset[int]]) -> bool:
    """Whether the member may still have any of these partitions."""
    if owned is None:
        return bool(revoking)
    return any(not numbers.isdisjoint(owned.get(key, ())) for key, numbers in revoking.items())


def _change_current(
    collector: EffectCollector, group: ReconciledGroup[M], member: M, current: CurrentAssignment[Any]
) -> None:
    """The member has come further."""
    was_revoking = member.current.state is MemberState.UNREVOKED
    group.set_current(member, current)
    collector.write(group, Part.CURRENT, of=member.member_id)
    if was_revoking and current.state is not MemberState.UNREVOKED:
        collector.cancel_timer(TimerKind.REVOCATION, member.member_id)
    watch_revocation(collector, member)


def watch_revocation(collector: EffectCollector, member: EpochMember[Any]) -> None:
    """A member that is to give up something has its rebalance timeout for that. Classic members have timers of their own."""
    if member.current.state is MemberState.UNREVOKED and not member.is_classic:
        set_own_timer(collector, member, TimerKind.REVOCATION)


def set_own_timer(collector: EffectCollector, member: EpochMember[Any], kind: TimerKind) -> None:
    """Give the member its rebalance timeout for something."""
    collector.set_timer(kind, max(member.metadata.rebalance_timeout_ms, 0), member.member_id)


def forget(collector: EffectCollector, group: ReconciledGroup[M], member: M) -> None:
    """Remove a member, and nothing else."""
    remove(collector, group, member)
    collector.write(group, Part.CURRENT, Part.TARGET, Part.MEMBER, of=member.member_id)


def remove(collector: EffectCollector, group: ReconciledGroup[M], member: M) -> None:
    """The same, but the caller takes care of the member's records."""
    group.remove(member)
    for kind in _OF_A_MEMBER:
        collector.cancel_timer(kind, member.member_id)


def take_over(collector: EffectCollector, group: ReconciledGroup[M], old: M, member_id: str) -> M:
    """A static member has come back with a new id, and gets what it had under the old one. As it has just begun, it has given up
    what it was to give up."""
    forget(collector, group, old)
    member = group.member(member_id)
    group.set_metadata(member, old.metadata)
    member.target = old.target
    group.set_current(member, CurrentAssignment(assigned=old.current.assigned))
    collector.write(group, Part.MEMBER, Part.TARGET, Part.CURRENT, of=member_id)
    return member


def go_for_a_while(collector: EffectCollector, group: ReconciledGroup[M], member: M) -> None:
    """A static member keeps what it has until it is back, or its session ends."""
    assigned = member.current.assigned
    away = CurrentAssignment(epoch=LEAVING_FOR_A_WHILE, previous_epoch=member.epoch, assigned=assigned)
    _change_current(collector, group, member, away)
