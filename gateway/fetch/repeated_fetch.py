"""Recognises a consumer's next fetch by the bytes of its last one.

A consumer that waits for records asks for the same partitions again and again. Only the correlation id, the offsets and epochs,
and the order of the partitions change. If the last fetch went to one leader, and that leader's answer to the client, the next one
may go the same way without being decoded. Rules:

- The routes must be the same as then. Any change of the metadata makes the gateway look at the next fetch in full.
- Offsets and limits of partitions are the leader's matter. It gets the request as it came.
- Only requests by topic id (v13) are recognised. Clients that use older versions have theirs decoded.
"""

import struct
from collections.abc import Sequence
from typing import Final, NamedTuple

from raylog.gateway.leaders.routing import RouteIndex
from raylog.model.buffers import Buffer
from raylog.model.errors import InvalidError
from raylog.model.ids import LeaderId
from raylog.protocol.guard import are_without_tags, read_uvarint
from raylog.protocol.kafka.records import FetchRequest, FetchTopic
from raylog.protocol.values import to_ms
from raylog.protocol.wire import RequestHead

_FIRST_VERSION: Final = 13
_FIRST_VERSION_WITHOUT_REPLICA: Final = 15
_BEFORE_TOPICS_BYTES: Final = 21
"""From ``max_wait`` to the session's epoch."""
_REPLICA_BYTES: Final = 4
_TOPIC_ID_BYTES: Final = 16
_PARTITION: Final = struct.Struct(">i29x")
"""A partition's number, and behind it epochs, offsets, limit and the number of tagged fields."""
_KEY_AND_VERSION: Final = 4
_AFTER_CORRELATION_ID: Final = 8

_Shape = tuple[bytes, frozenset[tuple[bytes, frozenset[tuple[int]]]], bytes]
"""What similar requests have in common: all before the topics but the correlation id, the partitions of each topic, and all
behind the topics."""


class RepeatedFetch(NamedTuple):
    """Stands for a request that differs from an earlier one in nothing that the gateway looks at."""

    leader_id: LeaderId
    max_wait_ms: int
    max_bytes: int
    topics: Sequence[FetchTopic]
    """Those of the earlier one."""


class _Known(NamedTuple):
    routes: RouteIndex
    shape: _Shape
    fetch: RepeatedFetch


class LastFetch:
    """The last fetch of a connection that was passed on unchanged."""

    __slots__ = ("_known",)

    def __init__(self) -> None:
        self._known: _Known | None = None

    def recognise(self, frame: Buffer, head: RequestHead, routes: RouteIndex) -> RepeatedFetch | None:
        """What stands for the request, if it is like the last one and the routes have not changed. Never raises."""
        known = self._known
        if known is None or known.routes is not routes:
            return None
        return known.fetch if _shape_of(frame, head) == known.shape else None

    def remember(
        self, frame: Buffer, head: RequestHead, request: FetchRequest, *, leader_id: LeaderId, routes: RouteIndex
    ) -> None:
        """Note a request that was passed on, if a similar one can be recognised."""
        shape = _shape_of(frame, head)
        if shape is None:
            self.forget()
        else:
            fetch = RepeatedFetch(leader_id, to_ms(request.max_wait), request.max_bytes, request.topics)
            self._known = _Known(routes, shape, fetch)

    def forget(self) -> None:
        """Recognise nothing until another request is remembered."""
        self._known = None


def _shape_of(frame: Buffer, head: RequestHead) -> _Shape | None:
    """None for earlier versions, for requests with tagged fields in their topics, and for very long ones."""
    if head.api_version < _FIRST_VERSION or type(frame) is not bytes:
        return None
    has_replica = head.api_version < _FIRST_VERSION_WITHOUT_REPLICA
    topics_at = head.body_start + _BEFORE_TOPICS_BYTES + (_REPLICA_BYTES if has_replica else 0)
    topics = set()
    try:
        count, position = read_uvarint(frame, topics_at)
        for _ in range(count - 1):
            topic_id = frame[position : position + _TOPIC_ID_BYTES]
            count, start = read_uvarint(frame, position + _TOPIC_ID_BYTES)
            if not count:
                return None  # no array at all: nothing has checked the frame yet, and this would lead backwards
            position = start + (count - 1) * _PARTITION.size
            if frame[position] or not are_without_tags(frame, start, position, _PARTITION.size):
                return None
            topics.add((topic_id, frozenset(_PARTITION.iter_unpack(frame[start:position]))))
            position += 1
    except (IndexError, struct.error, InvalidError):
        return None
    start_bytes = frame[:_KEY_AND_VERSION] + frame[_AFTER_CORRELATION_ID:topics_at]
    return start_bytes, frozenset(topics), frame[position:]
