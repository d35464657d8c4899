"""Tracks each group's *home*: the cluster that coordinates it, either this one or a link's source cluster.

While the home is the source cluster, the group's requests do not reach the local coordinator. It only stores a record
that names the home, and a copy of the group's offsets that does not expire.

Moving a group in either direction changes that one record. It is appended after the offsets, so a crash never leaves a
group half moved.
"""

from dataclasses import dataclass

from kio.schema.errors import ErrorCode

from raylog.coordination import commits
from raylog.coordination.effects import EffectCollector
from raylog.coordination.messages import OffsetToCommit
from raylog.coordination.offsets import GroupOffsets
from raylog.coordination.records import HOME, CommittedOffset, Home, HomeKey


@dataclass(frozen=True, slots=True, kw_only=True)
class SettleGroup:
    """An internal request that records whether this cluster or a link's source cluster coordinates a group, and updates
    the local copy of the group's offsets.

    The reply is NONE, or REBALANCE_IN_PROGRESS for a stale update from the source cluster about a group that has
    already moved here.
    """

    home: Home | None
    """Which cluster coordinates the group. None for a group that has never been in a link's source cluster."""
    offsets: tuple[OffsetToCommit, ...] = ()
    """New or changed offsets. All others are kept, except those in ``gone``."""
    gone: tuple[tuple[str, int], ...] = ()
    """The partitions whose offsets must be deleted, as pairs of topic and partition number."""
    is_failback: bool = False
    """Whether the group is failing back from this cluster to the source cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StartGroup:
    """An internal request to end a group's initial rebalance delay early.

    It is used when a group moves here from a link's source cluster: once all its members have joined, there is no
    reason to wait for more. The reply is the error code NONE.
    """


def lives_here(homes: dict[str, Home], group_id: str) -> bool:
    """Return whether this cluster, rather than a link's source cluster, coordinates the group id."""
    home = homes.get(group_id)
    return home is None or home.has_moved


def settle(collector: EffectCollector, homes: dict[str, Home], own: GroupOffsets, request: SettleGroup) -> ErrorCode:
    group_id = collector.group_id
    known = homes.get(group_id)
    is_from_there = request.home is not None and not request.home.has_moved and not request.is_failback
    if known is not None and known.has_moved and is_from_there:
        # The group has already moved here, so this update from the source cluster is stale.
        return ErrorCode.rebalance_in_progress
    for one in request.offsets:
        value = CommittedOffset(
            offset=one.offset, metadata=one.metadata, commit_timestamp_ms=collector.now_ms, topic_id=one.topic_id
        )
        commits.put(collector, own, one.topic, one.partition, value)
    for topic, partition in request.gone:
        commits.forget(collector, own, topic, partition)
    if known != request.home:
        collector.append(HomeKey(group_id), None if request.home is None else HOME.encode(request.home))
        replay(homes, group_id, request.home)
    return ErrorCode.none


def replay(homes: dict[str, Home], group_id: str, home: Home | None) -> None:
    if home is None:
        homes.pop(group_id, None)
    else:
        homes[group_id] = home
