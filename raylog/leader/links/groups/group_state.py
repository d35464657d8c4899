"""Queries a group's members, committed offsets and topics from its coordinator, usually in a link's source cluster."""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from kio.schema.errors import ErrorCode

from raylog.coordination.consumer.heartbeat import CLASSIC
from raylog.coordination.consumer_protocol import CONSUMER_PROTOCOL_TYPE, subscribed_topics
from raylog.coordination.internal import LEADER, ClientRequest
from raylog.model.errors import RetryError
from raylog.model.runtime.tasks import gather
from raylog.protocol.kafka.consumer_groups import (
    ConsumerGroupDescribeRequest,
    DescribedConsumer,
    DescribedConsumerGroup,
)
from raylog.protocol.kafka.groups import (
    DescribedGroup,
    DescribedGroupMember,
    DescribeGroupsRequest,
)
from raylog.protocol.kafka.offsets import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchResponse,
    OffsetFetchResponsePartitions,
)
from raylog.protocol.values import group_id as group_name
from raylog.source.records import Place

SeenMember = DescribedGroupMember | DescribedConsumer
MOVABLE_STATES: Final = ("Stable", "Empty", "Dead", "")
"""The states in which a group can move. In any other state it is rebalancing."""


class GroupState(NamedTuple):
    state: str
    members: tuple[SeenMember, ...]
    offsets: dict[Place, OffsetFetchResponsePartitions]
    topics: frozenset[str]
    """The topics that the group has offsets for or subscribes to."""
    has_unknown_topics: bool
    """Whether the members' protocol does not reveal their topics, as with Kafka Connect workers."""
    is_stable: bool
    """Whether no open transaction can change the offsets. Meaningful only when queried with ``require_stable``."""

    @property
    def exists(self) -> bool:
        return bool(self.members or self.offsets)

    @property
    def is_joining(self) -> bool:
        """Whether a classic group appears to be rebalancing: it has members, but none shows a subscription.
        DescribeGroups omits subscriptions until a rebalance ends."""
        silent = [isinstance(member, DescribedGroupMember) and not member.member_metadata for member in self.members]
        return bool(silent) and all(silent)


class HiddenGroupError(RetryError):
    """The link's user is not authorised to describe the group in the source cluster."""


def own_request(group_id: str, request: Any) -> ClientRequest[Any]:
    """Wrap a request that the leader itself, not a client, sends to a group's coordinator."""
    return ClientRequest(None, LEADER, group_id, request)


async def state_of(
    ask: Callable[[ClientRequest[Any]], Awaitable[Any]], group_id: str, *, require_stable: bool = False
) -> GroupState:
    """Return a group's state, using ``ask`` to send requests to its coordinator.

    Raises RetryError instead of returning partial state, because a group that appeared to have no offsets would reset
    its position.
    """
    name = group_name(group_id)
    every_offset = OffsetFetchRequestGroup(group_id=name, topics=None)
    described, fetched = await gather(
        ask(own_request(name, DescribeGroupsRequest(groups=(name,), include_authorized_operations=False))),
        ask(own_request(name, OffsetFetchRequest(groups=(every_offset,), require_stable=require_stable))),
    )
    (group,) = described.groups
    _check(name, group.error_code, fetched.groups[0].error_code)
    if group.error_code is ErrorCode.group_id_not_found:
        request = ConsumerGroupDescribeRequest(group_ids=(name,), include_authorized_operations=False)
        (consumers,) = (await ask(own_request(name, request))).groups
        if consumers.error_code is ErrorCode.none:
            return _state(consumers, fetched, list(_topics_of_consumers(consumers)))
        if consumers.error_code is not ErrorCode.unsupported_version:  # the source may predate KIP-848
            _check(name, consumers.error_code)
    # During a rebalance, the source omits the members' subscriptions.
    is_of_consumers = group.protocol_type == CONSUMER_PROTOCOL_TYPE
    told = [member.member_metadata for member in group.members if member.member_metadata]
    return _state(group, fetched, [subscribed_topics(metadata) if is_of_consumers else None for metadata in told])


def _check(group_id: str, *codes: ErrorCode) -> None:
    for code in codes:
        if code not in (ErrorCode.none, ErrorCode.group_id_not_found):
            text = f"Cannot describe group '{group_id}' in the source cluster: {code.name}."
            if code is ErrorCode.group_authorization_failed:
                raise HiddenGroupError(f"{text} Grant the link's user Describe on that group in the source.")
            raise RetryError(text)


def _topics_of_consumers(group: DescribedConsumerGroup) -> Iterator[Iterable[str]]:
    for member in group.members:
        yield member.subscribed_topic_names
        for assignment in (member.assignment, member.target_assignment):
            yield [topic.topic_name for topic in assignment.topic_partitions]


def _state(
    group: DescribedGroup | DescribedConsumerGroup, fetched: OffsetFetchResponse, used: Sequence[Iterable[str] | None]
) -> GroupState:
    """Combine a group's description and its OffsetFetch response into a ``GroupState``. ``used`` lists the members'
    topics, with None for a member whose topics are unknown."""
    offsets = {
        (topic.name or "", found.partition_index): found
        for topic in fetched.groups[0].topics
        for found in topic.partitions
    }
    return GroupState(
        state=group.group_state,
        members=group.members,
        offsets={place: found for place, found in offsets.items() if found.committed_offset >= 0},
        topics=frozenset([topic for topic, _ in offsets]).union(*filter(None, used)),
        has_unknown_topics=None in used,
        is_stable=all(found.error_code is ErrorCode.none for found in offsets.values()),
    )


def is_consumer(member: SeenMember) -> bool:
    """Return whether the member uses the consumer group protocol (KIP-848) instead of the classic one."""
    return isinstance(member, DescribedConsumer) and member.member_type != CLASSIC


def shown(member: SeenMember) -> str:
    """Format a member for display, as ``client id (host)``."""
    return f"{member.client_id} ({member.client_host.removeprefix('/')})"
