"""Builders for StreamsGroupHeartbeat and StreamsGroupDescribe responses."""

from collections.abc import Iterable
from functools import lru_cache
from typing import Any, Final, cast

from kio.schema.errors import ErrorCode
from kio.schema.streams_group_describe.v1 import response as describe_schema
from kio.schema.streams_group_describe.v1.request import StreamsGroupDescribeRequest
from kio.schema.streams_group_heartbeat.v1 import response as heartbeat_schema
from kio.schema.streams_group_heartbeat.v1.request import TopicInfo

from raylog.coordination.effects import EffectCollector
from raylog.coordination.internal import ClientRequest
from raylog.coordination.known_cluster import KnownTopics
from raylog.coordination.streams import assignor
from raylog.coordination.streams.group import StreamsGroup
from raylog.coordination.streams.members import FIELDS, Role, StreamsMember, Tasks
from raylog.coordination.streams.topology import Status, inputs
from raylog.protocol.structures import decode_structure
from raylog.protocol.values import NO_THROTTLE, group_id, i8, i32, ms, topic_name

TASK_OFFSET_INTERVAL: Final = ms(60_000)
"""How often members report their task offsets (Kafka's default). With 0, every heartbeat would include them."""
_NOT_REQUESTED, _NOT_STORED, _AVAILABLE = i8(0), i8(1), i8(3)
"""The topology description statuses of StreamsGroupDescribe."""


def heartbeat_response(
    member_id: str,
    epoch: int,
    interval_ms: int = 0,
    *,
    statuses: Iterable[Status] = (),
    assigned: Tasks | None = None,
    endpoint_epoch: int = 0,
    endpoints: tuple[heartbeat_schema.EndpointToPartitions, ...] | None = None,
    wants_description: bool = False,
) -> heartbeat_schema.StreamsGroupHeartbeatResponse:
    """Build a successful StreamsGroupHeartbeat response.

    ``assigned`` holds the member's tasks, and ``endpoints`` the group's interactive query endpoints with their
    partitions. Each is None if the member already knows it. ``wants_description`` asks the member for a topology
    description.
    """
    return heartbeat_schema.StreamsGroupHeartbeatResponse(
        throttle_time=NO_THROTTLE,
        error_code=ErrorCode.none,
        member_id=member_id,
        member_epoch=i32(epoch),
        heartbeat_interval=ms(interval_ms),
        task_offset_interval=TASK_OFFSET_INTERVAL,
        status=tuple(
            [heartbeat_schema.Status(status_code=i8(code), status_detail=detail) for code, detail in statuses]
        ),
        **_by_role(heartbeat_schema, assigned),
        topology_description_required=wants_description,
        endpoint_information_epoch=i32(endpoint_epoch),
        partitions_by_user_endpoint=endpoints,
    )


@lru_cache(maxsize=4096)  # a member gets the same response until something changes
def steady_response(
    member_id: str, epoch: int, interval_ms: int, endpoint_epoch: int
) -> heartbeat_schema.StreamsGroupHeartbeatResponse:
    """Return the heartbeat response that reports no changes and no problems."""
    return heartbeat_response(member_id, epoch, interval_ms, endpoint_epoch=endpoint_epoch)


def _by_role(types: Any, tasks: Tasks | None) -> dict[str, Any]:
    return {name: None if tasks is None else _task_ids(types, tasks, role) for role, name in FIELDS.items()}


def _task_ids(types: Any, tasks: Tasks, role: Role) -> tuple[Any, ...]:
    own = sorted((duty.subtopology, numbers) for duty, numbers in tasks.items() if duty.role is role)
    return tuple(
        [types.TaskIds(subtopology_id=name, partitions=tuple(map(i32, sorted(numbers)))) for name, numbers in own]
    )


def partitions_by_endpoint(
    group: StreamsGroup, topics: KnownTopics
) -> tuple[heartbeat_schema.EndpointToPartitions, ...]:
    """Return the endpoint and partitions of each member that serves interactive queries (KIP-67)."""
    return tuple(
        heartbeat_schema.EndpointToPartitions(
            user_endpoint=endpoint,
            active_partitions=_partitions(group, member, topics, is_active=True),
            standby_partitions=_partitions(group, member, topics, is_active=False),
        )
        for member in group.members.values()
        if (endpoint := member.metadata.endpoint) is not None
    )


def _partitions(
    group: StreamsGroup, member: StreamsMember, topics: KnownTopics, *, is_active: bool
) -> tuple[heartbeat_schema.TopicPartition, ...]:
    """Return the input partitions of the member's active tasks. If ``is_active`` is false, return those of its standby
    tasks instead."""
    parts = () if group.topology is None else group.topology.subtopologies
    topics_in = {part.subtopology_id: inputs(part) for part in parts}
    found = {
        name: sorted(number for number in numbers if number < len(topics.by_name[name].partitions))
        for (role, subtopology), numbers in member.current.assigned.items()
        if (role is Role.ACTIVE) == is_active
        for name in topics_in.get(subtopology, ())
        if name in topics.by_name
    }
    return tuple(
        heartbeat_schema.TopicPartition(topic=topic_name(name), partitions=tuple(map(i32, numbers)))
        for name, numbers in found.items()
    )


def described(
    _collector: EffectCollector, group: StreamsGroup, event: ClientRequest[StreamsGroupDescribeRequest]
) -> describe_schema.StreamsGroupDescribeResponse:
    description, status = None, _NOT_REQUESTED
    if event.request.include_topology_description:
        status = _NOT_STORED
        if group.description is not None:
            content = group.description.content
            description, status = decode_structure(describe_schema.TopologyDescription, content), _AVAILABLE
    shown = describe_schema.DescribedGroup(
        error_code=ErrorCode.none,
        group_id=group_id(group.group_id),
        group_state=group.state_name,
        group_epoch=i32(group.epoch),
        assignment_epoch=i32(group.assignment_epoch),
        topology=_topology(group),
        members=tuple(map(_member, group.members.values())),
        topology_description=description,
        topology_description_status=status,
        assignor_name=assignor.NAME,
    )
    return describe_schema.StreamsGroupDescribeResponse(throttle_time=NO_THROTTLE, groups=(shown,))


def _topology(group: StreamsGroup) -> describe_schema.Topology | None:
    """Return the topology as a member sent it, with the partition counts of internal topics filled in where known."""
    if group.topology is None:
        return None
    decided = {} if group.plan is None else group.plan.internal

    def sized(topics: Iterable[TopicInfo]) -> Any:
        return tuple([decided.get(topic.name, topic) for topic in topics])

    parts = [
        describe_schema.Subtopology(
            subtopology_id=part.subtopology_id,
            source_topics=part.source_topics,
            repartition_sink_topics=part.repartition_sink_topics,
            state_changelog_topics=sized(part.state_changelog_topics),
            repartition_source_topics=sized(part.repartition_source_topics),
        )
        for part in group.topology.subtopologies
    ]
    return describe_schema.Topology(epoch=group.topology.epoch, subtopologies=tuple(parts))


def _member(member: StreamsMember) -> describe_schema.Member:
    metadata = member.metadata
    return describe_schema.Member(
        member_id=member.member_id,
        member_epoch=i32(member.epoch),
        instance_id=metadata.instance_id,
        rack_id=metadata.rack_id,
        client_id=metadata.client_id,
        client_host=metadata.client_host,
        topology_epoch=i32(metadata.topology_epoch),
        process_id=metadata.process_id,
        user_endpoint=cast(Any, metadata.endpoint),
        client_tags=cast(Any, metadata.tags),
        task_offsets=(),
        task_end_offsets=(),
        assignment=_assignment(member.current.assigned),
        target_assignment=_assignment(member.target),
        is_classic=False,
    )


def _assignment(tasks: Tasks) -> describe_schema.Assignment:
    return describe_schema.Assignment(**_by_role(describe_schema, tasks))
