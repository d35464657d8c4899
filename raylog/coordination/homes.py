"""Groups that live in another Kafka cluster, the source of a link, and how they move here or back.

The coordinator keeps a copy of such a group's offsets, in the same way as those of its own groups, and a record that says where
the group lives. The copy does not count before the group has moved: nobody asks the coordinator about the group, and its offsets
do not expire. The move is one change of that record. It comes last in its append, so that a crash never leaves half of a move.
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
    """The group's home is this, and these are its offsets there. The reply is an error code: there is one if the group has moved
    from there meanwhile."""

    home: Home | None
    """None: it is in no link's source, and never was."""
    offsets: tuple[OffsetToCommit, ...] = ()
    """Those that are new. All others stay, but for ``gone``."""
    gone: tuple[tuple[str, int], ...] = ()
    """Partitions, by topic and number, for which the group has no offset any more."""
    goes_back: bool = False
    """The group has lived here, and goes to the source now."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StartGroup:
    """All members of a group that has moved have joined: its first generation need not wait for more. The reply is
    NONE."""


def lives_here(homes: dict[str, Home], group_id: str) -> bool:
    """Whether the coordinator decides for the group, if there is such a group."""
    home = homes.get(group_id)
    return home is None or home.has_moved


def settle(collector: EffectCollector, homes: dict[str, Home], own: GroupOffsets, request: SettleGroup) -> ErrorCode:
    group_id = collector.group_id
    known = homes.get(group_id)
    is_from_there = request.home is not None and not request.home.has_moved and not request.goes_back
    if known is not None and known.has_moved and is_from_there:
        # What its source says of it comes too late.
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
