"""The events in a leader process's log, which record every change to its partitions other than appended batches.

Events are stored as JSON objects in log order. None is safe to ignore, so a reader rejects a slot with an unknown event
type. New fields need a default value.
"""

from collections.abc import Mapping, Sequence
from dataclasses import MISSING, dataclass, field, fields
from typing import Any, NamedTuple
from uuid import UUID

from raylog.model.errors import CorruptError, NewerFormatError
from raylog.model.ids import Changes, TopicId, TopicPartition
from raylog.storage.backfill_format import KafkaSegment, segments_from_json
from raylog.storage.index_page import PageRef


@dataclass(frozen=True, slots=True, kw_only=True)
class Adopt:
    """The event by which a leader starts leading a partition. The leader epoch is ``epoch_base`` plus the log epoch."""

    partition: TopicPartition
    epoch_base: int
    topic_name: str
    configs: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Release:
    """The event by which a leader stops leading a partition, whose next offset is ``end_offset``."""

    partition: TopicPartition
    end_offset: int


@dataclass(frozen=True, slots=True, kw_only=True)
class HandOver:
    """The log event by which a leader releases a partition that is moving to another leader. It takes effect after the
    batches in the same slot.

    ``handover`` is the number of the object that holds the partition's state. That object was written in advance, when
    the partition spanned ``handed_log_start_offset`` to ``handed_end_offset``. Any later changes are in this leader's
    log.
    """

    partition: TopicPartition
    end_offset: int
    epoch_base: int
    """The epoch base of the adoption that ends here."""
    handover: int
    first_slot: int
    """0 since 0.7.0. Before, the lowest slot of this log that the partition's index may point into, or 0 for none."""
    handed_log_start_offset: int = -1
    handed_end_offset: int = -1
    """The partition's end offset in the handover, or -1 if nothing changed afterwards."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TakeOver:
    """The log event by which a leader adopts a partition that is moving from the leader ``from_leader``. The
    partition's state comes from the handover object numbered ``handover``, with the later ``changes`` applied."""

    partition: TopicPartition
    epoch_base: int
    topic_name: str
    from_leader: int
    handover: int
    configs: dict[str, str] = field(default_factory=dict)
    changes: Changes | None = None
    """The changes since the handover was written, or None if there were none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Delete:
    """The log event that removes a partition because its topic was deleted. Its data may then be garbage-collected."""

    partition: TopicPartition


@dataclass(frozen=True, slots=True, kw_only=True)
class LogStart:
    """The log event that advances a partition's log start offset to ``offset``, for DeleteRecords or retention."""

    partition: TopicPartition
    offset: int


@dataclass(frozen=True, slots=True, kw_only=True)
class WalPosition:
    """A log event that records how far the WAL has been flushed. The entries written at ``epoch``, up to the sequence
    number ``lsn``, are in this slot or earlier ones.

    Every slot that releases partitions has this event. Without it, recovery could replay an old adoption from the WAL,
    and so adopt a released partition again.
    """

    epoch: int
    lsn: int


def closing_events(position: WalPosition) -> list[WalPosition]:
    """Return the events of a leader's *closing slot*, the last that it writes when it stops cleanly. While a log ends
    with such a slot, its WAL has no unflushed records. The repetition tells it from other slots without records."""
    return [position, position]


def is_closing(events: Sequence[SlotEvent]) -> bool:
    """Return whether a slot without records is a closing slot, given its events."""
    return bool(events) and isinstance(events[-1], WalPosition) and list(events[-2:]) == closing_events(events[-1])


@dataclass(frozen=True, slots=True, kw_only=True)
class SegmentPut:
    """A log event that announces a segment which compaction is about to write. It protects the segment from garbage
    collection at least until the log's next checkpoint, so that a later ``Swap`` event can put it to use."""

    segment: int


class SwapRow(NamedTuple):
    """A run of contiguous batches in a segment: an ``IndexRow`` without its partition."""

    first_offset: int
    last_offset: int
    position: int
    size_bytes: int
    max_timestamp_ms: int
    record_count: int
    leader_epoch: int


class SwapPart(NamedTuple):
    """The index rows that locate one partition's batches in a segment written by object compaction. They cover a
    contiguous offset range, in order, and replace the existing rows for that range."""

    partition: TopicPartition
    rows: tuple[SwapRow, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Swap:
    """The log event that commits an object compaction. Each of ``parts`` covers an offset range of one partition, which
    is read from ``segment`` from here on.

    A part is ignored if the batches in its range have changed, or if this leader does not lead the partition.
    """

    segment: int
    parts: tuple[SwapPart, ...]

    @property
    def written(self) -> tuple[int, ...]:
        """The number of the segment that this object compaction wrote, as a tuple of one."""
        return (self.segment,)

    @property
    def new_rows(self) -> list[SwapRow]:
        return [row for part in self.parts for row in part.rows]


class CleanedSegment(NamedTuple):
    """The number of a segment written by log compaction, and its index rows in offset order. Offsets may be missing
    inside and between the rows."""

    segment: int
    rows: tuple[SwapRow, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Clean:
    """The log event that commits a log compaction. From here on, the partition's records from ``first_offset`` to
    ``last_offset`` are read from ``segments``, the last of which ends at ``last_offset``.

    The event is ignored if the leader has released the partition, or if the compaction's input has changed. The input
    is unchanged if the range still consists of whole runs, with ``size_bytes`` bytes and ``record_count`` records.
    """

    partition: TopicPartition
    first_offset: int
    last_offset: int
    size_bytes: int
    record_count: int
    segments: tuple[CleanedSegment, ...]

    @property
    def written(self) -> tuple[int, ...]:
        """The numbers of the segments that this log compaction wrote."""
        return tuple(cleaned.segment for cleaned in self.segments)

    @property
    def new_rows(self) -> list[SwapRow]:
        return [row for cleaned in self.segments for row in cleaned.rows]


class SealPart(NamedTuple):
    """The index rows of one partition, from ``first_offset`` to the end of ``root``, have been added to its pages."""

    partition: TopicPartition
    previous: PageRef | None
    """The root that ``root`` extends."""
    first_offset: int
    digest: int
    """A checksum of the rows' offsets and locations."""
    root: PageRef


@dataclass(frozen=True, slots=True, kw_only=True)
class Seal:
    """The log event that replaces index rows with index pages, which have been written to ``segments``.

    A part is ignored if the partition's root or rows have changed, or if this leader does not lead the partition.
    """

    segments: tuple[int, ...]
    parts: tuple[SealPart, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Unseal:
    """The log event that brings the oldest rows of a partition's index pages back into its state. It carries the rows,
    so that a replay reads no page. It is ignored unless the partition's root is still ``previous``."""

    partition: TopicPartition
    previous: PageRef
    rows: tuple[tuple[int, ...], ...]
    aborted: tuple[tuple[int, ...], ...]
    """The aborted transactions that overlap the rows."""
    root: PageRef | None
    """The root for the remaining rows, or None if there are none."""


class Marker(NamedTuple):
    """A producer's latest transaction marker in a partition."""

    producer_id: int
    producer_epoch: int
    coordinator_epoch: int
    offset: int
    timestamp_ms: int
    """The broker's time of the append."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TransactionsChanged:
    """The net effect of this slot's batches on the partition's transactions (KIP-98)."""

    partition: TopicPartition
    begun: tuple[tuple[int, int, int], ...] = ()
    """Transactions that have begun and are still open, as (producer id, producer epoch, first offset)."""
    markers: tuple[Marker, ...] = ()
    """Each producer's last commit or abort marker in this slot, in offset order."""
    aborted: tuple[tuple[int, int, int, int], ...] = ()
    """Aborted transactions, as (producer id, first offset, offset of the marker, last stable offset at the marker)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackfillChanged:
    """The effect of this slot's batches on the partition's Kafka segments with backfilled batches. Without this event,
    the batches extend the open segment, if there is one."""

    partition: TopicPartition
    segments: tuple[KafkaSegment, ...]
    """The segments that have batches in this slot, as of its end."""
    expired_before_ms: int


SlotEvent = (
    Adopt
    | Release
    | HandOver
    | TakeOver
    | Delete
    | LogStart
    | WalPosition
    | SegmentPut
    | Swap
    | Clean
    | Seal
    | Unseal
    | TransactionsChanged
    | BackfillChanged
)

_TYPES: dict[str, type[SlotEvent]] = {
    "adopt": Adopt,
    "release": Release,
    "hand_over": HandOver,
    "take_over": TakeOver,
    "delete": Delete,
    "log_start": LogStart,
    "wal_position": WalPosition,
    "segment_put": SegmentPut,
    "swap": Swap,
    "clean": Clean,
    "seal": Seal,
    "unseal": Unseal,
    "transactions_changed": TransactionsChanged,
    "backfill_changed": BackfillChanged,
}
_NAMES: dict[type[SlotEvent], str] = {cls: name for name, cls in _TYPES.items()}
_FIELDS: dict[type[SlotEvent], tuple[str, ...]] = {cls: tuple(f.name for f in fields(cls)) for cls in _TYPES.values()}


def event_to_json(event: SlotEvent) -> dict[str, object]:
    """Convert a leader log's event to a JSON object with a ``type`` field. A partition is encoded as ``[topic id,
    number]``. Each part of a ``Swap`` or ``Seal`` is a list of its fields."""
    values: dict[str, object] = {"type": _NAMES[type(event)]}
    for name in _FIELDS[type(event)]:
        value = getattr(event, name)
        values[name] = _partition_to_json(value) if isinstance(value, TopicPartition) else value
    if isinstance(event, Swap | Seal):
        values["parts"] = [[_partition_to_json(part.partition), *part[1:]] for part in event.parts]
    return values


def event_from_json(values: Mapping[str, Any]) -> SlotEvent:
    """Parse an event. Raises CorruptError for an unknown type, or an unknown or missing field."""
    name = values.get("type")
    event_type = _TYPES.get(str(name))
    if event_type is None:
        raise NewerFormatError(
            f"A slot holds an event of type '{name}', which this Raylog does not know: use a newer Raylog."
        )
    given = {key: value for key, value in values.items() if key != "type"}
    known = {f.name: f for f in fields(event_type)}
    unknown = given.keys() - known.keys()
    needed = {f.name for f in known.values() if f.default is MISSING and f.default_factory is MISSING}
    missing = needed - given.keys()
    if unknown or missing:
        names = ", ".join(sorted(unknown | missing))
        raise CorruptError(f"A slot's '{name}' event has unknown or missing fields: {names}.")
    if "partition" in given:
        given["partition"] = _partition_from_json(given["partition"])
    if event_type is Swap:
        given["parts"] = tuple(
            SwapPart(_partition_from_json(partition), _rows_from_json(rows)) for partition, rows in given["parts"]
        )
    elif event_type is Clean:
        given["segments"] = tuple(CleanedSegment(number, _rows_from_json(rows)) for number, rows in given["segments"])
    elif event_type is Seal:
        given["segments"] = tuple(given["segments"])
        given["parts"] = tuple(
            SealPart(_partition_from_json(partition), root_from_json(previous), first_offset, digest, PageRef(*root))
            for partition, previous, first_offset, digest, root in given["parts"]
        )
    elif event_type is Unseal:
        given |= {name: root_from_json(given[name]) for name in ("previous", "root")}
        given |= {name: tuple(map(tuple, given[name])) for name in ("rows", "aborted")}
    elif event_type is TransactionsChanged:
        given["begun"] = tuple((a, b, c) for a, b, c in given["begun"])
        given["markers"] = tuple(Marker(*marker) for marker in given["markers"])
        given["aborted"] = tuple((a, b, c, d) for a, b, c, d in given["aborted"])
    elif event_type is BackfillChanged:
        given["segments"] = segments_from_json(given["segments"])
    return event_type(**given)


def root_from_json(values: Sequence[int] | None) -> PageRef | None:
    return None if values is None else PageRef(*values)


def _rows_from_json(rows: Sequence[Sequence[int]]) -> tuple[SwapRow, ...]:
    return tuple(SwapRow(*row) for row in rows)


def _partition_to_json(partition: TopicPartition) -> list[object]:
    return [str(partition.topic_id), partition.partition]


def _partition_from_json(values: Sequence[Any]) -> TopicPartition:
    topic_id, number = values
    return TopicPartition(TopicId(UUID(topic_id)), number)
