"""Words that all kinds of groups share, and what leaders ask coordinators by themselves."""

from collections.abc import Mapping
from dataclasses import dataclass

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.model.ids import TopicId
from raylog.protocol.markers import EndMarker

Token = object

Answer = Payload | ErrorCode
"""Kafka's response to a client. A request that is no client's own gets a code."""

JOINING = 0
"""In place of a member's epoch, as the next two."""
LEAVING = -1
LEAVING_FOR_A_WHILE = -2
"""A static member restarts, and keeps its partitions meanwhile."""

NO_GENERATION = -1
NO_MEMBER_ID = ""
NO_OFFSET = -1

Protocols = tuple[tuple[str, bytes], ...]
"""A member's protocols (assignment strategies), with its metadata for each. The preferred one comes first."""

Assignment = Mapping[TopicId, frozenset[int]]
"""Partitions by their topics' ids, without empty sets. It is never changed once it is made, so that members can share it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OffsetToCommit:
    """An offset that a leader copies between this cluster and the source of a link."""

    topic: str
    topic_id: TopicId | None
    partition: int
    offset: int
    metadata: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class EndTransaction:
    """A producer's transaction has ended. Its offsets are committed, or dropped, in all groups."""

    token: Token
    marker: EndMarker


class Refused(Exception):
    """How a group refuses a request. It is raised before anything has changed."""

    def __init__(self, code: ErrorCode, message: str | None = None) -> None:
        super().__init__(message)
        self.code = code
        self.message = message


def no_member(group_id: str, member_id: str) -> Refused:
    return Refused(ErrorCode.unknown_member_id, f"Member {member_id} is not a member of group {group_id}.")
