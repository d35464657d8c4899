"""The format of *dead letters*: the entries that a share group writes to its dead-letter topic when it gives up on a
record (KIP-1191).

Headers with Kafka's names give the original record's position and the reason for the failure. They follow the record's
own headers. Raylog adds a header with the topic's id, because a topic's name can be reused. A dead letter may also
contain the original record, in which case another Raylog-specific header holds the original timestamp. The dead
letter's own timestamp is the time of writing, so that the dead-letter topic's retention counts from then.
"""

from dataclasses import dataclass
from typing import Final
from uuid import UUID

from raylog.model.ids import TopicId
from raylog.protocol.batches.records import Record

_PREFIX: Final = "__dlq.errors."
_TOPIC: Final = f"{_PREFIX}topic"
"""The first dead-letter header. If the original record was itself a dead letter, the last occurrence applies."""
_TOPIC_ID: Final = f"{_PREFIX}topic.id"
_TIMESTAMP: Final = f"{_PREFIX}timestamp"
_RECORD_BYTES: Final = 40
"""An upper bound on a record's size excluding its key, value and headers."""
_HEADER_BYTES: Final = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadLetter:
    topic: str
    partition: int
    offset: int
    group_id: str
    deliveries: int
    reason: str
    record: Record | None = None
    """The original record, or None if only its position was stored. In dead letters written by Kafka, it has no headers
    and a timestamp of -1."""
    topic_id: TopicId | None = None
    """The original topic's id. Dead letters of other writers, and of Raylog 0.6 and earlier, have none."""


def letter_record(letter: DeadLetter, now_ms: int) -> Record:
    """Build the record to write to the dead-letter topic."""
    values = {
        "topic": letter.topic,
        "partition": letter.partition,
        "offset": letter.offset,
        "group": letter.group_id,
        "delivery.count": letter.deliveries,
        "message": letter.reason,
    }
    if letter.topic_id is not None:
        values["topic.id"] = str(letter.topic_id)
    original = letter.record
    if original is not None:
        values["timestamp"] = original.timestamp_ms
    own = tuple([(f"{_PREFIX}{name}", str(value).encode()) for name, value in values.items()])
    if original is None:
        return Record(timestamp_ms=now_ms, headers=own)
    return Record(key=original.key, value=original.value, timestamp_ms=now_ms, headers=(*original.headers, *own))


def read_letter(record: Record) -> DeadLetter | None:
    """Parse a record from a dead-letter topic. Return None if it is not a share group's dead letter."""
    begins = max([at for at, (name, _) in enumerate(record.headers) if name == _TOPIC], default=-1)
    if begins < 0:
        return None
    try:
        values = {name: (value or b"").decode() for name, value in record.headers[begins:]}
        return DeadLetter(
            topic=values[_TOPIC],
            partition=int(values[f"{_PREFIX}partition"]),
            offset=int(values[f"{_PREFIX}offset"]),
            group_id=values[f"{_PREFIX}group"],
            deliveries=int(values.get(f"{_PREFIX}delivery.count", 0)),
            reason=values.get(f"{_PREFIX}message", ""),
            record=_original(record, begins, values.get(_TIMESTAMP)),
            topic_id=TopicId(UUID(values[_TOPIC_ID])) if _TOPIC_ID in values else None,
        )
    except KeyError, ValueError:
        return None


def _original(record: Record, begins: int, timestamp: str | None) -> Record | None:
    if timestamp is None and record.key is None and record.value is None:
        return None
    time_ms = -1 if timestamp is None else int(timestamp)
    return Record(key=record.key, value=record.value, timestamp_ms=time_ms, headers=record.headers[:begins])


def size_bytes_max(record: Record) -> int:
    """Return an upper bound on the bytes that the record adds to a batch."""
    headers = sum([len(name.encode()) + len(value or b"") + _HEADER_BYTES for name, value in record.headers])
    return len(record.key or b"") + len(record.value or b"") + headers + _RECORD_BYTES
