"""The three JSON objects in which the garbage collector records a survey of deleted records
(docs/internals/deletion.md).

They only schedule work. If one is lost, stale or wrong, erasure is late or copies too much, but no record is at risk.
"""

import json
from array import array
from base64 import b64decode, b64encode
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from io import BytesIO
from typing import Any, Final, NamedTuple
from uuid import UUID

from raylog.model.errors import CorruptError, NewerFormatError, NotFoundError
from raylog.model.ids import LeaderId, TopicId, TopicPartition
from raylog.storage.key_set import KeySet
from raylog.storage.keys import ERASURE_STATUS_KEY, numbered
from raylog.storage.stores.object_store import ObjectStore, Priority

_VERSION: Final = 1
_PARTLY_USED_MAX: Final = 50_000
"""Once ``ErasureLedger.partly_used`` has this many objects, those with deleted records go to ``overflow``."""
_WASTED_PART: Final = 16
"""An object is worth copying for its space if one part in this many is unused."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ErasureStatus:
    """The summary of the latest survey. Times are by the store's clock."""

    surveyed_ms: int
    oldest_ms: int
    """When the oldest of the pending bytes were found, or ``surveyed_ms`` if there are none."""
    pending_objects: int = 0
    pending_bytes: int = 0
    """The unused bytes of the objects that hold deleted records and are still in use."""
    pinned_bytes: int = 0
    """The same for objects that a branch has pinned. They do not count as pending."""
    leaders: tuple[LeaderId, ...] = ()
    """The leaders that have work in the ``ErasureOrder``."""

    def encode(self) -> bytes:
        return _encode(**asdict(self))

    @classmethod
    def decode(cls, data: bytes) -> ErasureStatus:
        with _decoding(data) as values:
            leaders = tuple(LeaderId(int(each)) for each in values.pop("leaders"))
            return cls(leaders=leaders, **{name: int(value) for name, value in values.items()})


@dataclass(frozen=True, slots=True, kw_only=True)
class ErasureOrder:
    """Asks the leaders to stop using objects that hold deleted records."""

    objects: KeySet = field(default_factory=lambda: KeySet({}))
    ranges: Mapping[TopicPartition, tuple[int, int]] = field(default_factory=dict)
    """Each partition's first and last offset in those objects."""
    is_urgent: bool = False
    """Whether the order frees a nearly full disk, so that its copies may use a part of the disk's reserve."""

    def encode(self) -> bytes:
        urgency = {"urgent": True} if self.is_urgent else {}
        return _encode(objects=dict(self.objects.folders), ranges=_rows(self.ranges.items()), **urgency)

    @classmethod
    def decode(cls, data: bytes) -> ErasureOrder:
        with _decoding(data) as values:
            objects = KeySet({folder: _unpacked(text) for folder, text in values["objects"].items()})
            return cls(objects=objects, ranges=_pairs(values["ranges"]), is_urgent=bool(values.get("urgent")))


class PartlyUsed(NamedTuple):
    """An object with batches that no index row refers to."""

    unused_bytes: int
    since_ms: int | None
    """When a survey first found deleted records in it, or None if it has none."""
    copies: tuple[tuple[TopicPartition, int], ...] = ()
    """Until then, each partition's lowest offset in the unused batches. Those records are live in another object."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ErasureLedger:
    """What one survey passes to the next, so that no object is read again while its use is unchanged."""

    bodies: dict[str, tuple[array[int], array[int]]] = field(default_factory=dict)
    """By folder, the ascending numbers of the objects in use, and the total size of each one's batches. If only
    batches of coordinators' logs are unused, those are not counted."""
    partly_used: dict[str, PartlyUsed] = field(default_factory=dict)
    heads: dict[TopicPartition, tuple[int, int]] = field(default_factory=dict)
    """For each partition whose first row begins with deleted records: the log start offset and time when first seen."""
    overflow: dict[str, tuple[array[int], array[int], array[int]]] = field(default_factory=dict)
    """By folder, the ascending numbers, unused bytes and times of discovery of further objects with deleted records. A
    deleted topic may have shared every object, and an entry of ``partly_used`` takes 20 times as much memory."""

    def add(self, folder: str, number: int, body_bytes: int, use: PartlyUsed | None) -> None:
        """Record an object. Each folder's objects must be added in ascending order."""
        if folder not in self.bodies:
            self.bodies[folder] = array("Q"), array("Q")
        _append(self.bodies[folder], number, body_bytes)
        if use is None:
            return
        if use.since_ms is None or len(self.partly_used) < _PARTLY_USED_MAX:
            self.partly_used[numbered(folder, number)] = use
        else:
            columns = self.overflow.setdefault(folder, (array("Q"), array("Q"), array("Q")))
            _append(columns, number, max(0, use.unused_bytes), use.since_ms)

    def body_bytes(self, folder: str, number: int) -> int | None:
        row = _find(self.bodies.get(folder), number)
        return row[0] if row else None

    def use_of(self, folder: str, number: int) -> PartlyUsed | None:
        row = _find(self.overflow.get(folder), number)
        return PartlyUsed(row[0], row[1]) if row else self.partly_used.get(numbered(folder, number))

    def pending(self) -> Iterator[tuple[str, int, int]]:
        """Yield the key, unused bytes and time of discovery of each object with deleted records in unused batches."""
        for key, each in self.partly_used.items():
            if each.since_ms is not None:
                yield key, each.unused_bytes, each.since_ms
        for folder, columns in self.overflow.items():
            for number, unused_bytes, since_ms in zip(*columns, strict=True):
                yield numbered(folder, number), unused_bytes, since_ms

    def most_wasteful(self, live_bytes_max: int, pinned: KeySet, due_ms: float) -> Iterator[str]:
        """Yield the pending objects that free the most space for each copied byte, up to a total of live bytes. Omit
        those that free little, unless they were found by ``due_ms``."""
        found = []
        for key, unused_bytes, since_ms in self.pending():
            folder, slash, number = key.rpartition("/")
            body_bytes = self.body_bytes(folder + slash, int(number))
            if body_bytes and key not in pinned and (unused_bytes * _WASTED_PART >= body_bytes or since_ms <= due_ms):
                found.append((-unused_bytes / body_bytes, body_bytes - unused_bytes, key))
        for _, live_bytes, key in sorted(found):
            if live_bytes <= live_bytes_max:
                live_bytes_max -= live_bytes
                yield key

    def encode(self) -> bytes:
        return _encode(
            bodies=self.bodies,
            partly_used={
                key: [each.unused_bytes, each.since_ms, _rows((place, (offset,)) for place, offset in each.copies)]
                for key, each in self.partly_used.items()
            },
            heads=_rows(self.heads.items()),
            **({"overflow": self.overflow} if self.overflow else {}),
        )

    @classmethod
    def decode(cls, data: bytes) -> ErasureLedger:
        with _decoding(data) as values:
            return cls(
                bodies={folder: (_unpacked(a), _unpacked(b)) for folder, (a, b) in values["bodies"].items()},
                partly_used={
                    key: PartlyUsed(unused_bytes, since_ms, tuple((_partition(*at), offset) for *at, offset in copies))
                    for key, (unused_bytes, since_ms, copies) in values["partly_used"].items()
                },
                heads=_pairs(values["heads"]),
                overflow={
                    folder: (_unpacked(a), _unpacked(b), _unpacked(c))
                    for folder, (a, b, c) in values.get("overflow", {}).items()
                },
            )


async def read_status(store: ObjectStore) -> ErasureStatus | None:
    """Return the latest survey's summary, or None if it is missing or unreadable. Raises RetryError."""
    try:
        return ErasureStatus.decode(await store.get(ERASURE_STATUS_KEY, priority=Priority.BACKGROUND))
    except NotFoundError, CorruptError:
        return None


def _append(columns: Sequence[array[int]], *row: int) -> None:
    for column, value in zip(columns, row, strict=True):
        column.append(value)


def _find(columns: Sequence[array[int]] | None, number: int) -> list[int]:
    """Return the other values of the row that begins with ``number``, or an empty list."""
    if columns and (place := bisect_left(columns[0], number)) < len(columns[0]) and columns[0][place] == number:
        return [column[place] for column in columns[1:]]
    return []


def _encode(**values: object) -> bytes:
    """Encode the values piece by piece, so that only one array at a time exists as text."""
    encoded = BytesIO()
    for piece in json.JSONEncoder(separators=(",", ":"), default=_packed).iterencode({"version": _VERSION, **values}):
        encoded.write(piece.encode())
    return encoded.getvalue()


@contextmanager
def _decoding(data: bytes) -> Iterator[dict[str, Any]]:
    try:
        values = json.loads(data)
        if (version := values.pop("version")) > _VERSION:
            raise NewerFormatError(f"An object under 'erasure/' has version {version}: use a newer Raylog.")
        yield values
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise CorruptError(f"An object under 'erasure/' is damaged, until the next survey: {error}") from error


def _packed(numbers: array[int]) -> str:
    return b64encode(numbers).decode()


def _unpacked(text: str) -> array[int]:
    return array("Q", b64decode(text))


def _rows(items: Iterable[tuple[TopicPartition, tuple[int, ...]]]) -> list[list[object]]:
    return [[str(partition.topic_id), partition.partition, *numbers] for partition, numbers in items]


def _pairs(rows: Iterable[Any]) -> dict[TopicPartition, tuple[int, int]]:
    return {_partition(topic_id, number): (int(a), int(b)) for topic_id, number, a, b in rows}


def _partition(topic_id: str, number: int) -> TopicPartition:
    return TopicPartition(TopicId(UUID(topic_id)), number)
