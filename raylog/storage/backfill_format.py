"""The stored state of a *backfill*: batches that were already old at their append (``raylog.partition.backfills``).

Whether a batch is backfilled, and where its Kafka segment ends, depends on the time and the settings at its append.
Recovery knows neither, so the leader stores its decisions: in the WAL as an entry that precedes the batches, and in
slots as an event. A batch without a stored decision continues the segment before it, in the same manner.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple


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
