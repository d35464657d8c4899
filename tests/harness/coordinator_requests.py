"""Builds Kafka requests for group coordinators, with a client context and defaults for omitted fields."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any
from uuid import UUID

from kio.schema.errors import ErrorCode

from raylog.coordination.consumer.heartbeat import partitions_in
from raylog.coordination.internal import ClientRequest
from raylog.protocol.internal.coordination import ClientContext
from raylog.protocol.kafka.consumer_groups import (
    ConsumerGroupDescribeRequest,
    ConsumerGroupHeartbeatRequest,
    OwnedPartitions,
)
from raylog.protocol.kafka.groups import (
    DeleteGroupsRequest,
    DescribeGroupsRequest,
    HeartbeatRequest,
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    LeaveGroupRequest,
    ListGroupsRequest,
    MemberIdentity,
    SyncGroupRequest,
    SyncGroupRequestAssignment,
)
from raylog.protocol.kafka.offsets import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetDeleteRequest,
    OffsetDeleteRequestPartition,
    OffsetDeleteRequestTopic,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    TxnOffsetCommitRequest,
)
from raylog.protocol.values import ms

GROUP = "readers"
Event = ClientRequest[Any]


def client(client_id: str = "client", host: str = "10.0.0.1", version: int = 9, **values: Any) -> ClientContext:
    return ClientContext(client_id=client_id, host=host, api_version=version, partition_count=1, **values)


def asking(event: Event) -> Callable[[Any], Event]:
    """Wrap the event in a function through which a coordinator runtime inserts its own token."""
    return lambda token: event._replace(token=token)


def join(
    member_id: str = "",
    *,
    group_id: str = GROUP,
    protocols: tuple[tuple[str, bytes], ...] = (("range", b""),),
    protocol_type: str = "consumer",
    session_timeout_ms: int = 10_000,
    rebalance_timeout_ms: int = 60_000,
    group_instance_id: str | None = None,
    new_member_uuid: str = "1",
    **of_client: Any,
) -> Event:
    request = JoinGroupRequest(
        group_id=group_id,
        session_timeout=ms(session_timeout_ms),
        rebalance_timeout=ms(rebalance_timeout_ms),
        member_id=member_id,
        group_instance_id=group_instance_id,
        protocol_type=protocol_type,
        protocols=tuple(JoinGroupRequestProtocol(name=name, metadata=metadata) for name, metadata in protocols),
    )
    return ClientRequest(None, client(**of_client), group_id, request, new_member_uuid)


def sync(
    member_id: str,
    generation: int,
    assignments: Mapping[str, bytes] | None = None,
    *,
    group_id: str = GROUP,
    **values: Any,
) -> Event:
    parts = [SyncGroupRequestAssignment(member_id=to, assignment=own) for to, own in (assignments or {}).items()]
    values = {"group_instance_id": None, **values}
    request = SyncGroupRequest(
        group_id=group_id, generation_id=generation, member_id=member_id, assignments=tuple(parts), **values
    )
    return ClientRequest(None, client(), group_id, request)


def heartbeat(member_id: str, generation: int, *, group_id: str = GROUP, group_instance_id: str | None = None) -> Event:
    request = HeartbeatRequest(
        group_id=group_id, generation_id=generation, member_id=member_id, group_instance_id=group_instance_id
    )
    return ClientRequest(None, client(), group_id, request)


def consumer_heartbeat(
    member_id: str,
    epoch: int,
    *,
    group_id: str = GROUP,
    rebalance_timeout_ms: int | None = None,
    topic_names: tuple[str, ...] | None = None,
    topic_regex: str | None = None,
    assignor: str | None = None,
    owned: Mapping[UUID, Iterable[int]] | None = None,
    instance_id: str | None = None,
    rack_id: str | None = None,
    **of_client: Any,
) -> Event:
    """Build a ConsumerGroupHeartbeat request. None means unchanged since the member's last heartbeat."""
    parts = [OwnedPartitions(topic_id=topic, partitions=tuple(numbers)) for topic, numbers in (owned or {}).items()]
    request = ConsumerGroupHeartbeatRequest(
        group_id=group_id,
        member_id=member_id,
        member_epoch=epoch,
        instance_id=instance_id,
        rack_id=rack_id,
        rebalance_timeout=ms(-1 if rebalance_timeout_ms is None else rebalance_timeout_ms),
        subscribed_topic_names=topic_names,
        subscribed_topic_regex=topic_regex,
        server_assignor=assignor,
        topic_partitions=None if owned is None else tuple(parts),
    )
    return ClientRequest(None, client(**of_client), group_id, request)


def describe_consumers(group_id: str = GROUP) -> Event:
    request = ConsumerGroupDescribeRequest(group_ids=(group_id,), include_authorized_operations=False)
    return ClientRequest(None, client(), group_id, request)


def assigned(response: Any) -> Any:
    """Return the partitions that a heartbeat response assigns, by topic, or None if they are unchanged."""
    return None if response.assignment is None else partitions_in(response.assignment.topic_partitions)


def leave(*members: str | tuple[str, str | None], group_id: str = GROUP) -> Event:
    """Build a LeaveGroup request. Each member is a member id, or a (member id, instance id) pair."""
    named = [(member, None) if isinstance(member, str) else member for member in members]
    leaving = tuple(MemberIdentity(member_id=name, group_instance_id=instance) for name, instance in named)
    return ClientRequest(None, client(), group_id, LeaveGroupRequest(group_id=group_id, members=leaving))


def describe_groups(group_id: str = GROUP) -> Event:
    request = DescribeGroupsRequest(groups=(group_id,), include_authorized_operations=False)
    return ClientRequest(None, client(), group_id, request)


def delete_groups(group_id: str = GROUP) -> Event:
    return ClientRequest(None, client(), group_id, DeleteGroupsRequest(groups_names=(group_id,)))


def list_groups(*, states: tuple[str, ...] = (), types: tuple[str, ...] = ()) -> Event:
    return ClientRequest(None, client(), "", ListGroupsRequest(states_filter=states, types_filter=types))


def offset(
    value: int,
    *,
    topic: str = "orders",
    partition: int = 0,
    topic_id: UUID | None = None,
    leader_epoch: int = -1,
    metadata: str = "",
) -> OffsetCommitRequestTopic:
    """Build one partition's offset, to pass to ``commit``."""
    part = OffsetCommitRequestPartition(
        partition_index=partition,
        committed_offset=value,
        committed_leader_epoch=leader_epoch,
        committed_metadata=metadata,
    )
    return OffsetCommitRequestTopic(name=topic, topic_id=topic_id, partitions=(part,))


def commit(
    *offsets: OffsetCommitRequestTopic,
    group_id: str = GROUP,
    member_id: str = "",
    generation: int = -1,
    group_instance_id: str | None = None,
    producer: tuple[int, int] | None = None,
    **of_client: Any,
) -> Event:
    """Build an OffsetCommit request, or a TxnOffsetCommit request if ``producer`` (id, epoch) is given."""
    sender: dict[str, Any] = {
        "group_id": group_id,
        "generation_id_or_member_epoch": generation,
        "member_id": member_id,
        "group_instance_id": group_instance_id,
    }
    request: Any = OffsetCommitRequest(**sender, topics=offsets)
    if producer is not None:
        by = {"transactional_id": "t", "producer_id": producer[0], "producer_epoch": producer[1]}
        request = TxnOffsetCommitRequest(**sender, **by, topics=offsets)
    return ClientRequest(None, client(**of_client), group_id, request)


def fetch(
    topics: Mapping[str, Iterable[int]] | None = None,
    *,
    group_id: str = GROUP,
    topic_id: UUID | None = None,
    require_stable: bool = False,
    **member: Any,
) -> Event:
    """Build an OffsetFetch request for the given partitions, or for all if ``topics`` is None."""
    wanted = [
        OffsetFetchRequestTopics(name=name, topic_id=topic_id, partition_indexes=tuple(own))
        for name, own in (topics or {}).items()
    ]
    about = OffsetFetchRequestGroup(group_id=group_id, topics=None if topics is None else tuple(wanted), **member)
    return ClientRequest(None, client(), group_id, OffsetFetchRequest(groups=(about,), require_stable=require_stable))


def delete_offsets(topics: Mapping[str, Iterable[int]], *, group_id: str = GROUP) -> Event:
    named = [
        OffsetDeleteRequestTopic(
            name=name, partitions=tuple(OffsetDeleteRequestPartition(partition_index=at) for at in own)
        )
        for name, own in topics.items()
    ]
    return ClientRequest(None, client(), group_id, OffsetDeleteRequest(group_id=group_id, topics=tuple(named)))


def codes(response: Any) -> list[ErrorCode]:
    """Return the error code of each partition in the response, in order."""
    return [part.error_code for topic in response.topics for part in topic.partitions]


def offsets_in(response: Any) -> dict[tuple[str, int], Any]:
    """Return the entries of an OffsetFetch response, by (topic, partition)."""
    (group,) = response.groups
    return {(topic.name, found.partition_index): found for topic in group.topics for found in topic.partitions}
