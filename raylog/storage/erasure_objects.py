"""The three JSON objects in which the garbage collector records a survey of deleted records (docs/design/erasure.md).

They only schedule work. If one is lost, stale or wrong, erasure is late or copies too much, but no record is at risk.
"""

import json
from array import array
from base64 import b64decode, b64encode
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from typing import Any, Final, NamedTuple
from uuid import UUID

from raylog.model.errors import CorruptError, NewerFormatError, NotFoundError
from raylog.model.ids import LeaderId, TopicId, TopicPartition
from raylog.storage.key_set import KeySet
from raylog.storage.keys import ERASURE_STATUS_KEY
from raylog.storage.stores.object_store import ObjectStore, Priority

_VERSION: Final = 1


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
    def decode(cls, data: bytes) -> "ErasureStatus":
        with _decoding(data) as values:
            leaders = tuple(LeaderId(int(each)) for each in values.pop("leaders"))
            return cls(leaders=leaders, **{name: int(value) for name, value in values.items()})


@dataclass(frozen=True, slots=True, kw_only=True)
class ErasureOrder:
    """Asks the leaders to stop using objects that hold deleted records."""

    objects: KeySet = field(default_factory=lambda: KeySet({}))
    ranges: Mapping[TopicPartition, tuple[int, int]] = field(default_factory=dict)
    """Each partition's first and last offset in those objects."""

    def encode(self) -> bytes:
        objects = {folder: _packed(numbers) for folder, numbers in self.objects.folders.items()}
        return _encode(objects=objects, ranges=_rows(self.ranges.items()))

    @classmethod
    def decode(cls, data: bytes) -> "ErasureOrder":
        with _decoding(data) as values:
            objects = KeySet({folder: _unpacked(text) for folder, text in values["objects"].items()})
            return cls(objects=objects, ranges=_pairs(values["ranges"]))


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

    bodies: dict[str, tuple["array[int]", "array[int]"]] = field(default_factory=dict)
    """By folder, the ascending numbers of the objects in use, and the total size of each one's batches. If only
    batches of coordinators' logs are unused, those are not counted."""
    partly_used: dict[str, PartlyUsed] = field(default_factory=dict)
    heads: dict[TopicPartition, tuple[int, int]] = field(default_factory=dict)
    """For each partition whose first row begins with deleted records: the log start offset and time when first seen."""

    def encode(self) -> bytes:
        return _encode(
            bodies={folder: list(map(_packed, columns)) for folder, columns in self.bodies.items()},
            partly_used={
                key: [each.unused_bytes, each.since_ms, _rows((place, (offset,)) for place, offset in each.copies)]
                for key, each in self.partly_used.items()
            },
            heads=_rows(self.heads.items()),
        )

    @classmethod
    def decode(cls, data: bytes) -> "ErasureLedger":
        with _decoding(data) as values:
            return cls(
                bodies={folder: (_unpacked(a), _unpacked(b)) for folder, (a, b) in values["bodies"].items()},
                partly_used={
                    key: PartlyUsed(unused_bytes, since_ms, tuple((_partition(*at), offset) for *at, offset in copies))
                    for key, (unused_bytes, since_ms, copies) in values["partly_used"].items()
                },
                heads=_pairs(values["heads"]),
            )


async def read_status(store: ObjectStore) -> ErasureStatus | None:
    """Return the latest survey's summary, or None if it is missing or unreadable. Raises RetryError."""
    try:
        return ErasureStatus.decode(await store.get(ERASURE_STATUS_KEY, priority=Priority.BACKGROUND))
    except (NotFoundError, CorruptError):
        return None


def _encode(**values: object) -> bytes:
    return json.dumps({"version": _VERSION, **values}, separators=(",", ":")).encode()


@contextmanager
def _decoding(data: bytes) -> Iterator[dict[str, Any]]:
    try:
        values = json.loads(data)
        if (version := values.pop("version")) > _VERSION:
            raise NewerFormatError(f"An object under 'erasure/' has version {version}: use a newer Raylog.")
        yield values
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise CorruptError(f"An object under 'erasure/' is damaged, until the next survey: {error}") from error


def _packed(numbers: "array[int]") -> str:
    return b64encode(numbers.tobytes()).decode()


def _unpacked(text: str) -> "array[int]":
    return array("Q", b64decode(text))


def _rows(items: Iterable[tuple[TopicPartition, tuple[int, ...]]]) -> list[list[object]]:
    return [[str(partition.topic_id), partition.partition, *numbers] for partition, numbers in items]


def _pairs(rows: Iterable[Any]) -> dict[TopicPartition, tuple[int, int]]:
    return {_partition(topic_id, number): (int(a), int(b)) for topic_id, number, a, b in rows}


def _partition(topic_id: str, number: int) -> TopicPartition:
    return TopicPartition(TopicId(UUID(topic_id)), number)
