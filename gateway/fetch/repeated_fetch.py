"""Recognises a repeated Fetch request by its raw bytes, so that the gateway can forward it without decoding it.

A caught-up consumer requests the same partitions repeatedly. Only the correlation id, the offsets, the epochs and the
partition order change. If the last fetch went to a single leader process whose response was relayed unchanged, the next
fetch can take the same route. Rules:

- The routes must be unchanged. After any metadata change, the next fetch is fully decoded.
- Partition offsets and limits are not compared. The leader receives the original request and applies them.
- Only requests that use topic ids (v13 and later) are recognised. Older versions are always decoded.
"""

import struct
from collections.abc import Sequence
from typing import Final, NamedTuple

from raylog.gateway.leaders.routing import RouteIndex
from raylog.model.errors import InvalidError
from raylog.model.ids import LeaderId
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.guard import are_without_tags
from raylog.protocol.kafka.records import FetchRequest, FetchTopic
from raylog.protocol.values import to_ms
from raylog.protocol.varints import read_uvarint
from raylog.protocol.wire import RequestHead

_FIRST_VERSION: Final = 13
_FIRST_VERSION_WITHOUT_REPLICA: Final = 15
_BEFORE_TOPICS_BYTES: Final = 21
"""The size of the fields from ``max_wait`` through the session epoch."""
_REPLICA_BYTES: Final = 4
_TOPIC_ID_BYTES: Final = 16
_PARTITION: Final = struct.Struct(">i29x")
"""Reads a partition's number, and skips its epochs, offsets, limit and tagged field count."""
_KEY_AND_VERSION: Final = 4
_AFTER_CORRELATION_ID: Final = 8

_Shape = tuple[bytes, frozenset[tuple[bytes, frozenset[tuple[int]]]], bytes]
"""The parts that repeated requests share: the bytes before the topics except the correlation id, the partition numbers
of each topic, and the bytes after the topics."""


class RepeatedFetch(NamedTuple):
    """Stands in for a Fetch request that was not decoded, because it repeats the connection's previous one.

    It names the same partitions, possibly at other offsets, so it can be forwarded to the same leader.
    """

    leader_id: LeaderId
    max_wait_ms: int
    max_bytes: int
    topics: Sequence[FetchTopic]
    """The topics of the earlier request."""


class _Known(NamedTuple):
    routes: RouteIndex
    shape: _Shape
    fetch: RepeatedFetch


class LastFetch:
    """Remembers the last Fetch that a connection forwarded unchanged, so that repeats need not be decoded."""

    __slots__ = ("_known",)

    def __init__(self) -> None:
        self._known: _Known | None = None

    def recognise(self, frame: Buffer, head: RequestHead, routes: RouteIndex) -> RepeatedFetch | None:
        """Check whether a raw Fetch ``frame`` repeats the connection's previous fetch, so that it need not be decoded.

        Only the partitions' offsets, epochs, size limits and order may differ. Return the previous fetch's leader and
        parameters, or None if this is no repeat or the routing table has changed. Never raises.
        """
        known = self._known
        if known is None or known.routes is not routes:
            return None
        return known.fetch if _shape_of(frame, head) == known.shape else None

    def remember(
        self, frame: Buffer, head: RequestHead, request: FetchRequest, *, leader_id: LeaderId, routes: RouteIndex
    ) -> None:
        """Remember a Fetch and its leader, so that repeats can be forwarded there without being decoded.

        If repeats of this request cannot be recognised, as before version 13, only forget the previous one.
        """
        shape = _shape_of(frame, head)
        if shape is None:
            self.forget()
        else:
            fetch = RepeatedFetch(leader_id, to_ms(request.max_wait), request.max_bytes, request.topics)
            self._known = _Known(routes, shape, fetch)

    def forget(self) -> None:
        """Forget the last Fetch request, so that the next one is fully decoded."""
        self._known = None


def _shape_of(frame: Buffer, head: RequestHead) -> _Shape | None:
    """Return the parts of a Fetch frame that stay the same when a consumer fetches the same partitions again.

    Return None for versions before 13, for topics or partitions with tagged fields, and for very large requests.
    """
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
                return None  # a null array in this unvalidated frame would move the position backwards
            position = start + (count - 1) * _PARTITION.size
            if frame[position] or not are_without_tags(frame, start, position, _PARTITION.size):
                return None
            topics.add((topic_id, frozenset(_PARTITION.iter_unpack(frame[start:position]))))
            position += 1
    except (IndexError, struct.error, InvalidError):
        return None
    start_bytes = frame[:_KEY_AND_VERSION] + frame[_AFTER_CORRELATION_ID:topics_at]
    return start_bytes, frozenset(topics), frame[position:]
