"""Responses to ListGroups, DescribeGroups and DeleteGroups. Group types that have their own describe API build that
response in their own package."""

from collections.abc import Iterable

from kio.schema.errors import ErrorCode

from raylog.coordination.classic.group import STABLE, ClassicGroup
from raylog.coordination.effects import EffectCollector
from raylog.coordination.group import Group
from raylog.protocol.kafka.groups import (
    DeletableGroupResult,
    DeleteGroupsResponse,
    DescribedGroup,
    DescribedGroupMember,
    DescribeGroupsResponse,
    ListedGroup,
    ListGroupsRequest,
    ListGroupsResponse,
)
from raylog.protocol.values import NO_THROTTLE, group_id


def listed(groups: Iterable[Group], request: ListGroupsRequest) -> ListGroupsResponse:
    """List the groups that match the request's state and type filters, which are case-insensitive."""
    states = {state.lower() for state in request.states_filter}
    types = {group_type.lower() for group_type in request.types_filter}
    shown = [
        ListedGroup(
            group_id=group_id(group.group_id),
            protocol_type=group.protocol,
            group_state=group.state_name,
            group_type=group.type,
        )
        for group in groups
        if (not types or group.type in types) and (not states or group.state_name.lower() in states)
    ]
    return ListGroupsResponse(throttle_time=NO_THROTTLE, error_code=ErrorCode.none, groups=tuple(shown))


def described(_collector: EffectCollector, group: ClassicGroup, _event: object) -> DescribeGroupsResponse:
    # Member metadata is reported only after the group has agreed on a protocol.
    protocol = group.protocol_name if group.state is STABLE else None
    members = [
        DescribedGroupMember(
            member_id=member.member_id,
            group_instance_id=member.group_instance_id,
            client_id=member.client_id,
            client_host=member.client_host,
            member_metadata=member.metadata(protocol),
            member_assignment=member.assignment,
        )
        for member in group.members.values()
    ]
    shown = DescribedGroup(
        error_code=ErrorCode.none,
        group_id=group_id(group.group_id),
        group_state=group.state_name,
        protocol_type=group.protocol,
        protocol_data=protocol or "",
        members=tuple(members),
    )
    return DescribeGroupsResponse(throttle_time=NO_THROTTLE, groups=(shown,))


def unknown_group(name: str) -> ListedGroup:
    """Return a ListGroups entry with Kafka's state "Unknown", for a group that another cluster coordinates and whose
    state is not known here."""
    return ListedGroup(group_id=group_id(name), protocol_type="", group_state="Unknown", group_type=ClassicGroup.type)


def deleted(group: Group) -> DeleteGroupsResponse:
    result = DeletableGroupResult(group_id=group_id(group.group_id), error_code=ErrorCode.none)
    return DeleteGroupsResponse(throttle_time=NO_THROTTLE, results=(result,))
