"""Error responses of the group coordinator, including responses about groups that do not exist."""

from dataclasses import replace
from itertools import repeat
from typing import Any, cast

from kio.schema.errors import ErrorCode

from raylog.coordination import commits
from raylog.coordination.classic.group import DEAD
from raylog.coordination.classic.responses import join_refusal, leave_response
from raylog.coordination.group import Group
from raylog.coordination.messages import Answer, Refused, no_member
from raylog.coordination.offsets import GroupOffsets
from raylog.protocol.kafka.consumer_groups import ConsumerGroupHeartbeatRequest
from raylog.protocol.kafka.groups import (
    DescribeGroupsRequest,
    DescribeGroupsResponse,
    HeartbeatRequest,
    JoinGroupRequest,
    LeaveGroupRequest,
    SyncGroupRequest,
)
from raylog.protocol.kafka.offsets import OffsetCommitRequest, OffsetFetchRequest
from raylog.protocol.kafka.share_groups import ShareFetchRequest, ShareGroupHeartbeatRequest
from raylog.protocol.kafka.streams_groups import (
    StreamsGroupHeartbeatRequest,
    StreamsGroupTopologyDescriptionUpdateRequest,
)
from raylog.protocol.refusals import commit_response, refused


def wrong_kind(group: Group, request: Any, wanted: type[Group]) -> Refused:
    """Return the rejection for a request that does not apply to this group's type."""
    if isinstance(request, JoinGroupRequest):
        return Refused(ErrorCode.inconsistent_group_protocol)
    if isinstance(request, SyncGroupRequest | HeartbeatRequest | LeaveGroupRequest):
        return Refused(ErrorCode.unknown_member_id)
    return Refused(ErrorCode.group_id_not_found, f"Group {group.group_id} is not a {wanted.type} group.")


def missing_group_response(group_id: str, request: Any) -> Answer:
    """Build the response to a request for a group that does not exist.

    OffsetFetch succeeds with no offsets. Membership requests get UNKNOWN_MEMBER_ID, which makes the member rejoin. All
    other requests get GROUP_ID_NOT_FOUND.
    """
    match request:
        case OffsetFetchRequest():
            return commits.fetch(GroupOffsets(), request)
        case JoinGroupRequest() | SyncGroupRequest() | HeartbeatRequest() | LeaveGroupRequest():
            return refusal(request, ErrorCode.unknown_member_id)
        case (
            ConsumerGroupHeartbeatRequest()
            | ShareGroupHeartbeatRequest()
            | StreamsGroupHeartbeatRequest()
            | StreamsGroupTopologyDescriptionUpdateRequest()
        ):
            return refusal(request, ErrorCode.unknown_member_id, no_member(group_id, request.member_id).message)
        case _:
            return refusal(request, ErrorCode.group_id_not_found, f"Group {group_id} not found.")


def refusal(request: Any, error: ErrorCode, message: str | None = None) -> Answer:
    """Build an error response in which every item of the request gets ``error``. ``message`` is included if the
    response has a field for an error message."""
    match request:
        case JoinGroupRequest():
            return join_refusal(request.member_id, error)
        case DescribeGroupsRequest() if error is ErrorCode.group_id_not_found:
            response: DescribeGroupsResponse = refused(request, error, message)
            return replace(
                response, groups=tuple([replace(group, group_state=DEAD.value) for group in response.groups])
            )
        case LeaveGroupRequest() if error is ErrorCode.unknown_member_id:
            return leave_response(request, [error] * len(request.members))
        case OffsetCommitRequest():
            return commit_response(request, repeat(error))  # much faster than ``refused`` for many partitions
        case ShareFetchRequest():
            return cast(Answer, refused(request, error))  # gateways do not use the message
        case _:
            assert hasattr(request, "__api_key__"), f"{type(request).__name__} is not a group request"
            return cast(Answer, refused(request, error, message))
