"""The messages of the *feed*, by which a gateway follows the ends of a leader process's partitions.

A gateway has one subscription per leader, under an id that it chooses. The *publisher*, which is the leader or another
gateway of the zone, remembers how far it has sent each partition. A *poll* adds and removes partitions, and its
response has an *update* for each partition that has changed since the previous response.

A poll for a leader is a Fetch request without topics, in the tagged field 20,001.
"""

import struct
from collections.abc import Sequence
from typing import Final

from raylog.model.errors import InvalidError
from raylog.model.runtime.buffers import Buffer, part_to_keep
from raylog.protocol.gather import FrameBuffer, Part, RecordsParts

OK: Final = 0
LOST: Final = 1
"""The publisher does not have the subscription."""
DECLINED: Final = 2
"""The publisher cannot serve the subscription, and has ended it."""
NO_EPOCH: Final = -1
NO_OFFSET: Final = -1

FeedKey = tuple[int, int]
"""A topic id as an integer, and a partition."""
Aborted = tuple[int, int]
"""An aborted transaction's producer id and first offset."""

_POLL: Final = struct.Struct(">Q??IHII")
_CHANGE: Final = struct.Struct(">16siq?")
_RESPONSE: Final = struct.Struct(">iBQH")
_UPDATE: Final = struct.Struct(">16siiqqqq??II")
_ABORTED: Final = struct.Struct(">qq")
_ID_BYTES: Final = 16
_GAP_S_MAX: Final = 60.0
_FROM_BYTES: Final = int.from_bytes


def to_ms(gap_s: float) -> int:
    """Return the length of a round as the messages state it."""
    return round(1000 * min(gap_s, _GAP_S_MAX))


class Change:
    """Adds a partition to a subscription, or removes it if ``offset`` is ``NO_OFFSET``."""

    def __init__(self, key: FeedKey, offset: int, wants_records: bool) -> None:
        self.key = key
        self.offset = offset
        """A high watermark that the gateway has seen, from which it wants the records."""
        self.wants_records = wants_records


class Poll:
    def __init__(self, subscription: int, *, is_first: bool, is_far: bool, wait_ms: int, gap_ms: int) -> None:
        self.subscription = subscription
        self.is_first = is_first
        self.is_far = is_far
        """Whether the gateway is in another zone, and wants read plans for flushed batches."""
        self.wait_ms = wait_ms
        """How long a *standing* poll waits for a change. With 0, it is *immediate*, and leaves a standing one alone."""
        self.gap_ms = gap_ms
        """The length of the gateway's rounds, in each of which it wants at most one response to a standing poll."""
        self.bytes_max = 0
        self.changes: list[Change] = []
        self.client_id = ""
        """A client that causes the changes, to which traffic between zones is attributed."""

    def encode(self) -> bytes:
        head = _POLL.pack(
            self.subscription, self.is_first, self.is_far, self.wait_ms, self.gap_ms, self.bytes_max, len(self.changes)
        )
        changes = [
            _CHANGE.pack(each.key[0].to_bytes(_ID_BYTES), each.key[1], each.offset, each.wants_records)
            for each in self.changes
        ]
        return head + b"".join(changes) + self.client_id.encode(errors="replace")


def decode_poll(data: Buffer) -> Poll:
    """Raises InvalidError."""
    try:
        subscription, is_first, is_far, wait_ms, gap_ms, bytes_max, count = _POLL.unpack_from(data)
        poll = Poll(subscription, is_first=is_first, is_far=is_far, wait_ms=wait_ms, gap_ms=gap_ms)
        poll.bytes_max, at = bytes_max, _POLL.size
        for _ in range(count):
            topic, partition, offset, wants_records = _CHANGE.unpack_from(data, at)
            poll.changes.append(Change((_FROM_BYTES(topic), partition), offset, wants_records))
            at += _CHANGE.size
    except struct.error as error:
        raise InvalidError("A poll of the feed is truncated.") from error
    poll.client_id = str(data[at:], "utf-8", "replace")
    return poll


class Update:
    """A partition's present offsets, with either all of its batches from ``first_offset`` on, or none.

    Without offsets, it says that the publisher does not serve the partition, and has removed it from the subscription.
    """

    def __init__(
        self,
        key: FeedKey,
        leader_epoch: int = NO_EPOCH,
        high_watermark: int = NO_OFFSET,
        last_stable_offset: int = NO_OFFSET,
        log_start_offset: int = NO_OFFSET,
    ) -> None:
        self.key = key
        self.leader_epoch = leader_epoch
        self.high_watermark = high_watermark
        self.last_stable_offset = last_stable_offset
        self.log_start_offset = log_start_offset
        self.first_offset = high_watermark
        self.records: Buffer | RecordsParts = b""
        self.is_read_plan = False
        """Whether ``records`` is a read plan for exactly those batches."""
        self.is_sparse = False
        self.aborted: Sequence[Aborted] = ()
        """The transactions whose abort markers are among those batches."""

    @property
    def is_gone(self) -> bool:
        return self.high_watermark == NO_OFFSET


class Updates:
    """The response to a poll."""

    def __init__(self, status: int, number: int = 0, gap_ms_max: int = 0) -> None:
        self.status = status
        self.number = number
        """Counts the subscription's responses from 1, because each one builds on all earlier ones."""
        self.gap_ms_max = gap_ms_max
        """The longest round that the latency of the leader's WAL allows."""
        self.updates: list[Update] = []

    @property
    def has_records(self) -> bool:
        return any(len(each.records) and not each.is_read_plan for each in self.updates)

    def encode(self, correlation_id: int) -> list[Part]:
        """Return a frame, without copying large records."""
        buffer = FrameBuffer()
        buffer.write(_RESPONSE.pack(correlation_id, self.status, self.number, self.gap_ms_max))
        for each in self.updates:
            buffer.write(
                _UPDATE.pack(
                    each.key[0].to_bytes(_ID_BYTES),
                    each.key[1],
                    each.leader_epoch,
                    each.high_watermark,
                    each.last_stable_offset,
                    each.log_start_offset,
                    each.first_offset,
                    each.is_read_plan,
                    each.is_sparse,
                    len(each.aborted),
                    len(each.records),
                )
            )
            for producer_id, first_offset in each.aborted:
                buffer.write(_ABORTED.pack(producer_id, first_offset))
            buffer.write(each.records)
        return buffer.finish()


def decode_updates(frame: Buffer) -> Updates:
    """Decode a response without its size prefix. Raises InvalidError."""
    view = memoryview(frame)
    try:
        _, status, number, gap_ms_max = _RESPONSE.unpack_from(view)
        response, at = Updates(status, number, gap_ms_max), _RESPONSE.size
        while at != len(view):
            at = _decode_update(view, at, response.updates)
    except struct.error as error:
        raise InvalidError("A response of the feed is truncated.") from error
    return response


def _decode_update(view: memoryview, at: int, updates: list[Update]) -> int:
    values = _UPDATE.unpack_from(view, at)
    update = Update((_FROM_BYTES(values[0]), values[1]), values[2], values[3], values[4], values[5])
    update.first_offset, update.is_read_plan, update.is_sparse = values[6], values[7], values[8]
    aborted_count: int = values[9]
    size_bytes: int = values[10]
    at += _UPDATE.size
    if aborted_count:
        update.aborted = [_ABORTED.unpack_from(view, at + n * _ABORTED.size) for n in range(aborted_count)]
        at += aborted_count * _ABORTED.size
    if size_bytes:
        update.records = part_to_keep(view, at, at + size_bytes)
    updates.append(update)
    return at + size_bytes
