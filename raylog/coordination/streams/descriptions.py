"""Topology descriptions (KIP-1331), which show an application's processors and their connections. They are purely
informational.

Kafka passes descriptions to a plugin, and requests them only if one is configured. Raylog stores them in the
coordinator's log. It follows Kafka's rules for requesting them:

- A heartbeat response requests a description if there is none for the current topology.
- The member may be unable to provide one. The request is repeated after 30 s, and the backoff then doubles up to an
  hour.
- A description is deleted when the topology changes or the group is deleted.
"""

from collections.abc import Iterator
from typing import Final

from kio.schema.errors import ErrorCode
from kio.schema.streams_group_topology_description_update.v0.request import TopologyDescription

from raylog.coordination.effects import EffectCollector
from raylog.coordination.internal import ClientRequest
from raylog.coordination.messages import Refused, no_member
from raylog.coordination.records import Part
from raylog.coordination.settings import GroupSettings
from raylog.coordination.streams.group import DescriptionRequest, StreamsGroup
from raylog.coordination.streams.members import StreamsMember
from raylog.coordination.streams.records import Description
from raylog.protocol.kafka.streams_groups import (
    StreamsGroupTopologyDescriptionUpdateRequest,
    StreamsGroupTopologyDescriptionUpdateResponse,
)
from raylog.protocol.structures import encode_structure
from raylog.protocol.values import NO_THROTTLE

UpdateEvent = ClientRequest[StreamsGroupTopologyDescriptionUpdateRequest]

_PAUSE_MS_MIN: Final = 30_000
_PAUSE_MS_MAX: Final = 3_600_000
_NODE_TYPES: Final = frozenset((1, 2, 3))


def check(event: UpdateEvent, _settings: GroupSettings) -> None:
    """Validate the node types of a topology description. Raises Refused."""
    for kind in _node_types(event.request.topology_description):
        if kind not in _NODE_TYPES:
            raise Refused(ErrorCode.invalid_request, f"Unknown topology node type: {kind}")


def _node_types(description: TopologyDescription) -> Iterator[int]:
    for part in description.subtopologies:
        yield from (node.node_type for node in part.nodes)
    for store in description.global_stores:
        yield from (store.source.node_type, store.processor.node_type)


def is_wanted(collector: EffectCollector, group: StreamsGroup, member: StreamsMember) -> bool:
    """Return whether this heartbeat response should ask the member for a topology description. A result of True starts
    a backoff period, during which no member of the group is asked again."""
    assert group.topology is not None
    epoch, description_request = group.topology.epoch, group.description_request
    if group.description is not None or member.metadata.topology_epoch != epoch:
        return False
    if description_request is None or description_request.topology_epoch != epoch:
        pause_ms = _PAUSE_MS_MIN
    elif (
        abs(collector.now_ms - description_request.at_ms) < description_request.pause_ms
    ):  # the wall clock may have been set back
        return False
    else:
        pause_ms = min(2 * description_request.pause_ms, _PAUSE_MS_MAX)
    group.description_request = DescriptionRequest(epoch, collector.now_ms, pause_ms)
    return True


def learn(
    collector: EffectCollector, group: StreamsGroup, event: UpdateEvent
) -> StreamsGroupTopologyDescriptionUpdateResponse:
    """Handle StreamsGroupTopologyDescriptionUpdate by storing the topology description that a member has sent.

    Raises Refused if the member is unknown, the topology epoch is not the current one, or the description is too large.
    """
    request = event.request
    if request.member_id not in group.members or group.topology is None:
        raise no_member(group.group_id, request.member_id)
    epoch = group.topology.epoch
    if request.topology_epoch != epoch:
        message = f"Topology epoch {request.topology_epoch} does not match the group's current topology epoch {epoch}."
        raise Refused(ErrorCode.invalid_request, message)
    content = encode_structure(request.topology_description)
    if len(content) > collector.settings.group_record_bytes_max:
        raise Refused(ErrorCode.invalid_request, "The topology description is too large.")
    group.description, group.description_request = Description(epoch, content), None
    collector.write(group, Part.DESCRIPTION)
    return StreamsGroupTopologyDescriptionUpdateResponse(throttle_time=NO_THROTTLE, error_code=ErrorCode.none)


def forget(collector: EffectCollector, group: StreamsGroup) -> None:
    """Delete a streams group's stored topology description (KIP-1331). Call this when the topology changes."""
    group.description_request = None
    if group.description is not None:
        group.description = None
        collector.write(group, Part.DESCRIPTION)
