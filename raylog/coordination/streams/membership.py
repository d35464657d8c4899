"""The handler for StreamsGroupHeartbeat, by which members join, stay in and leave a group and receive their tasks.

It follows Kafka's GroupMetadataManager, with two differences: a group's only member may replace the topology, and a
topology with a higher epoch is accepted at any time.
"""

from dataclasses import replace
from typing import Final

from kio.schema.errors import ErrorCode
from kio.schema.streams_group_heartbeat.v1.request import TopicInfo, Topology

from raylog.coordination.consumer.participation import check_capacity
from raylog.coordination.consumer.reconciliation import (
    leave_temporarily,
    metadata_changes,
    predecessor,
    reconcile,
    sender,
    sender_in_epoch,
    take_over,
)
from raylog.coordination.effects import CreateTopics, EffectCollector
from raylog.coordination.internal import ClientRequest
from raylog.coordination.messages import JOINING, LEAVING, LEAVING_TEMPORARILY, Refused
from raylog.coordination.records import Part
from raylog.coordination.settings import GroupSettings
from raylog.coordination.streams import descriptions, sessions, topology
from raylog.coordination.streams.group import StreamsGroup
from raylog.coordination.streams.members import StreamsMember, Tasks, tasks_in
from raylog.coordination.streams.records import RECORDS
from raylog.coordination.streams.responses import (
    heartbeat_response,
    partitions_by_endpoint,
    steady_response,
)
from raylog.coordination.streams.topology import Status, StatusCode
from raylog.model.admin import NewTopic
from raylog.model.errors import InvalidError
from raylog.model.settings import group_config
from raylog.protocol.internal.coordination import ClientContext
from raylog.protocol.kafka.streams_groups import StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse
from raylog.protocol.layouts import is_writable
from raylog.protocol.values import to_ms


def create_missing(collector: EffectCollector, group: StreamsGroup, client: ClientContext) -> Status | None:
    """Start creating the streams group's missing internal topics, unless an attempt is already in flight or the
    client's ACLs forbid it.

    Return a status for the heartbeat response that says what is wrong with the topology's topics, or None if they are
    ready.
    """
    assert collector.cluster is not None
    assert group.plan is not None
    status, missing = group.plan.status, group.plan.missing
    if status is None or not missing:
        return status
    forbidden = collector.cluster.not_creatable([topic.name for topic in missing], client.user, client.host)
    if forbidden:
        return status._replace(detail=f"{status.detail}; Unauthorized to CREATE on topics {', '.join(forbidden)}.")
    if not group.is_creating:
        group.is_creating = True
        collector.later.append(CreateTopics(group.group_id, tuple(map(_new_topic, missing))))
    if group.creation_fault:
        return status._replace(detail=f"{status.detail}; {group.creation_fault}")
    return status


def _new_topic(topic: TopicInfo) -> NewTopic:
    return NewTopic(
        name=topic.name,
        partitions=topic.partitions,
        replication_factor=topic.replication_factor or -1,
        configs={config.key: config.value for config in topic.topic_configs},
    )


HeartbeatEvent = ClientRequest[StreamsGroupHeartbeatRequest]

_FIRST_VERSION_WITH_DESCRIPTIONS: Final = 1
"""From this version of StreamsGroupHeartbeat on, a member may be asked to describe the topology."""


def check(event: HeartbeatEvent, settings: GroupSettings) -> None:
    """Validate the parts of a heartbeat that do not depend on the group. Raises Refused."""
    problem = _validation_error(event.request)
    if problem is not None:
        raise Refused(ErrorCode.invalid_request, problem)
    if event.request.topology is not None:
        _check_topology(event.request.topology, settings)


def _validation_error(request: StreamsGroupHeartbeatRequest) -> str | None:
    epoch, reported = request.member_epoch, request.topology
    if not request.group_id:
        return "GroupId can't be empty."
    if not request.member_id:
        return "MemberId can't be empty."
    if "" in (request.instance_id, request.rack_id):
        return "InstanceId and RackId can't be empty."
    if not is_writable(request.member_id):
        return "MemberId is too long."
    if reported is not None and any(part.source_topic_regex for part in reported.subtopologies):
        return "Regular expressions for source topics are not supported yet."
    if epoch < LEAVING_TEMPORARILY:
        return f"MemberEpoch is {epoch}, but must be greater than or equal to -2."
    if epoch == LEAVING_TEMPORARILY and request.instance_id is None:
        return "InstanceId can't be null."
    if epoch != JOINING:
        return None if reported is None else "Topology can only be provided when (re-)joining."
    if to_ms(request.rebalance_timeout) < 0:
        return "RebalanceTimeoutMs must be provided in first request."
    if tasks_in(request):
        return "ActiveTasks, StandbyTasks and WarmupTasks must be empty when (re-)joining."
    if reported is None:
        return "Topology must be non-null when (re-)joining."
    return None


def _check_topology(reported: Topology, settings: GroupSettings) -> None:
    try:
        topology.check(reported)
        # Whether partition counts can be derived does not depend on the real topics, so assume one partition each.
        topology.repartition_sizes(
            reported, dict.fromkeys([name for part in reported.subtopologies for name in part.source_topics], 1)
        )
    except InvalidError as error:
        raise Refused(ErrorCode.streams_invalid_topology, str(error)) from None
    if len(RECORDS[Part.TOPOLOGY].encode(reported)) > settings.group_record_bytes_max:
        raise Refused(ErrorCode.streams_invalid_topology, "The topology is too large.")


def heartbeat(collector: EffectCollector, group: StreamsGroup, event: HeartbeatEvent) -> StreamsGroupHeartbeatResponse:
    """Handle StreamsGroupHeartbeat. Raises Refused, before any state has changed."""
    request = event.request
    if request.member_epoch < JOINING:
        return _leave(collector, group, request)
    if collector.cluster is None:
        if request.member_id in group.members:
            sessions.extend(collector, request.member_id)
        raise Refused(ErrorCode.coordinator_load_in_progress)
    owned, is_joining = tasks_in(request), request.member_epoch == JOINING
    if is_joining:
        member, has_changes = _join(collector, group, request)
    else:
        member, has_changes = sender_in_epoch(group, request, owned), False
    has_changes |= _learn_metadata(collector, group, member, event)
    before = member.current.assigned
    if sessions.have_plans_changed(collector, group) or has_changes:
        sessions.begin_epoch(collector, group)
    if group.assignment_epoch < group.epoch and not group.is_delayed:
        sessions.assign(collector, group)
    reconcile(collector, group, member, owned)
    if request.shutdown_application:
        _shut_down(collector, group, member.member_id)
    sessions.extend(collector, member.member_id)
    assigned = member.current.assigned
    # A member reports its tasks after a change or a lost response. Resend the assignment if the report differs from it.
    is_up_to_date = not is_joining and assigned is before and owned in (None, assigned)
    return _build_response(collector, group, member, event, None if is_up_to_date else assigned)


def _join(
    collector: EffectCollector, group: StreamsGroup, request: StreamsGroupHeartbeatRequest
) -> tuple[StreamsMember, bool]:
    """Admit a joining or rejoining member, and store its topology if that replaces the group's. Return the member, and
    whether tasks must be reassigned.

    Raises Refused if the group is full, the instance id is in use, or the topology conflicts with that of other
    members.
    """
    old = predecessor(group, request.member_id, request.instance_id)
    if old is None:
        check_capacity(group.members, request.member_id, collector.settings.streams_group_size_max)
    # If a static member returns under the id of an existing member, that member's tasks must be reassigned.
    is_first, is_new = group.is_empty, old is not None or request.member_id not in group.members
    has_changes = _learn_topology(collector, group, request, old)
    member_id = request.member_id
    member = group.member(member_id) if old is None else take_over(collector, group, old, member_id)
    if is_first:
        sessions.delay(collector, group)
    return member, has_changes or is_new


def _learn_topology(
    collector: EffectCollector, group: StreamsGroup, request: StreamsGroupHeartbeatRequest, old: StreamsMember | None
) -> bool:
    """Store the topology sent by a joining member, and return whether the group's topology changed.

    An outdated topology is ignored while the group has members. Raises Refused if other members use a different
    topology with the same epoch. If a static member has restarted, ``old`` is its entry from before the restart, which
    does not count as another member.
    """
    assert request.topology is not None
    known, reported = group.topology, request.topology
    if known is not None and (reported == known or (reported.epoch < known.epoch and not group.is_empty)):
        return False
    others = group.members.keys() - {request.member_id, old and old.member_id}
    if known is not None and reported.epoch == known.epoch and others:
        raise Refused(ErrorCode.invalid_request, "Topology updates are not supported yet.")
    group.topology, group.plan = reported, None
    descriptions.forget(collector, group)
    collector.write(group, Part.TOPOLOGY)
    return True


def _learn_metadata(
    collector: EffectCollector, group: StreamsGroup, member: StreamsMember, event: HeartbeatEvent
) -> bool:
    """Apply the heartbeat's changes to the member's metadata. Return whether tasks must be reassigned."""
    known, request = member.metadata, event.request
    changes = metadata_changes(
        known,
        event,
        topology_epoch=None if request.topology is None else request.topology.epoch,
        process_id=request.process_id,
        endpoint=request.user_endpoint,
        tags=request.client_tags,
    )
    if not changes:
        return False
    now = replace(known, **changes)
    group.set_metadata(member, now)
    collector.write(group, Part.MEMBER, of=member.member_id)
    group.endpoint_epoch += now.endpoint != known.endpoint
    return now.process_id != known.process_id


def _build_response(
    collector: EffectCollector,
    group: StreamsGroup,
    member: StreamsMember,
    event: HeartbeatEvent,
    assigned: Tasks | None,
) -> StreamsGroupHeartbeatResponse:
    interval_ms = collector.setting(group_config.STREAMS_HEARTBEAT_INTERVAL)
    statuses = _statuses(collector, group, member, event)
    can_describe = event.client.api_version >= _FIRST_VERSION_WITH_DESCRIPTIONS
    wants_description = can_describe and descriptions.is_wanted(collector, group, member)
    has_seen = event.request.endpoint_information_epoch == group.endpoint_epoch
    if has_seen and assigned is None and not (statuses or wants_description):
        return steady_response(member.member_id, member.epoch, interval_ms, group.endpoint_epoch)
    return heartbeat_response(
        member.member_id,
        member.epoch,
        interval_ms,
        statuses=statuses,
        assigned=assigned,
        endpoint_epoch=group.endpoint_epoch,
        endpoints=None if has_seen else partitions_by_endpoint(group, collector.topics),
        wants_description=wants_description,
    )


def _statuses(
    collector: EffectCollector, group: StreamsGroup, member: StreamsMember, event: HeartbeatEvent
) -> tuple[Status, ...]:
    assert group.topology is not None
    found = []
    if member.metadata.topology_epoch < group.topology.epoch:
        detail = (
            f"The member's topology epoch {member.metadata.topology_epoch} is behind the group's topology epoch "
            f"{group.topology.epoch}."
        )
        found.append(Status(StatusCode.STALE_TOPOLOGY, detail))
    if group.is_delayed:
        detail = "Assignment delayed due to the configured initial rebalance delay."
        found.append(Status(StatusCode.ASSIGNMENT_DELAYED, detail))
    of_topics = create_missing(collector, group, event.client)
    if of_topics is not None:
        found.append(of_topics)
    if group.shutdown_by:
        detail = (
            f"Streams group member {group.shutdown_by} encountered a fatal error and requested a shutdown for the "
            "entire application."
        )
        found.append(Status(StatusCode.SHUTDOWN_APPLICATION, detail))
    return tuple(found)


def _shut_down(collector: EffectCollector, group: StreamsGroup, member_id: str) -> None:
    """Record a request to shut down the application, which heartbeat responses then pass to all members."""
    if not group.shutdown_by:
        group.shutdown_by = member_id
        collector.write(group, Part.EPOCH)


def _leave(
    collector: EffectCollector, group: StreamsGroup, request: StreamsGroupHeartbeatRequest
) -> StreamsGroupHeartbeatResponse:
    member = sender(group, request)
    if request.shutdown_application:
        _shut_down(collector, group, member.member_id)
    if request.member_epoch == LEAVING:
        sessions.drop(collector, group, member)
    else:
        leave_temporarily(collector, group, member)
    return heartbeat_response(member.member_id, request.member_epoch)
