"""The stored state of a *backfill*: batches that were already old at their append (``raylog.partition.backfills``).

Whether a batch is backfilled, and where its Kafka segment ends, depends on the time and the settings at its append.
Recovery knows neither, so the leader stores its decisions: in the WAL as an entry that precedes the batches, and in
slots as an event. A batch without a stored decision continues the segment before it, in the same manner.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple
from uuid import UUID

from raylog.model.errors import CorruptError, NewerFormatError
from raylog.model.ids import Lsn, TopicId, TopicPartition
from raylog.storage.wals.wal_entry import WalEntry

BACKFILL_ENTRY: Final = TopicPartition(TopicId(UUID(int=0)), 1)
"""The placeholder partition of a WAL entry with the decisions for the next entry's batches."""
_VERSION: Final = 1


class KafkaSegment(NamedTuple):
    """A log segment that Kafka would form, and that holds backfilled batches."""

    first_backfilled_offset: int
    last_backfilled_offset: int
    last_offset: int
    first_ms: int
    """The timestamp of its first batch, from which ``segment.ms`` counts."""
    newest_ms: int
    size_bytes: int


class BackfillStep(NamedTuple):
    """The effect of one batch on a partition's Kafka segments with backfilled batches."""

    segment: KafkaSegment | None
    """The batch's segment, up to this batch. None if the batch follows such a segment, and its own has none."""
    is_decision: bool = False
    """Whether the step must be stored: a segment begins or ends, or backfilled and other batches alternate."""
    expired_before_ms: int = 0
    """At a decision, the timestamp below which segments had expired."""


def segments_from_json(values: Iterable[Sequence[int]]) -> tuple[KafkaSegment, ...]:
    return tuple(KafkaSegment(*each) for each in values)


def decisions_entry(lsn: Lsn, decisions: Mapping[int, BackfillStep]) -> WalEntry:
    """Encode the decisions for the batches of the next WAL entry, which are given by their base offsets."""
    rows = [(offset, step.segment, step.expired_before_ms) for offset, step in decisions.items()]
    body = json.dumps({"version": _VERSION, "decisions": rows}, separators=(",", ":")).encode()
    return WalEntry(lsn, BACKFILL_ENTRY, (body,), len(body))


def decode_decisions(body: bytes) -> dict[int, BackfillStep]:
    """Decode the body of a ``decisions_entry``. Raises CorruptError, or its subclass NewerFormatError."""
    try:
        values = json.loads(body)
        if values["version"] != _VERSION:
            raise NewerFormatError(
                f"A backfill entry in the WAL has version {values['version']}, but this Raylog reads {_VERSION}: "
                "use a newer Raylog."
            )
        return {
            offset: BackfillStep(segment and KafkaSegment(*segment), True, expired_before_ms)
            for offset, segment, expired_before_ms in values["decisions"]
        }
    except (ValueError, KeyError, TypeError) as error:
        raise CorruptError(f"A backfill entry in the WAL cannot be decoded: {error!r}") from error
