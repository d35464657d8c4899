"""Holds the listing of a bucket compactly, for copies, which must work from a single listing."""

from array import array
from bisect import bisect_left
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial

from raylog.storage.keys import numbered
from raylog.storage.stores.object_store import ObjectMeta


@dataclass(slots=True)
class _Columns:
    """Objects of one folder that were listed in ascending order."""

    folder: str
    base: int
    """The part of the objects' numbers that exceeds 64 bits, as a key's 20 digits may."""
    numbers: array[int] = field(default_factory=partial(array, "Q"))
    sizes: array[int] = field(default_factory=partial(array, "q"))
    modified_ms: array[int] = field(default_factory=partial(array, "q"))


class Listing:
    """The metadata of objects whose keys consist of a folder and a number, at 24 bytes per object. Iteration is in the
    order in which the keys were first added."""

    def __init__(self) -> None:
        self._parts: list[_Columns] = []
        self._by_folder: dict[tuple[str, int], list[_Columns]] = {}
        self._count = 0

    def add(self, found: ObjectMeta) -> None:
        """Add an object, or replace the one with the same key. Keys should arrive in a few ascending sequences."""
        place, number = _split(found.key)
        if (known := self._find(place, number)) is not None:
            part, position = known
            part.sizes[position], part.modified_ms[position] = found.size, found.modified_ms
            return
        last = self._parts[-1] if self._parts else None
        if last is None or (last.folder, last.base) != place or number < last.numbers[-1]:
            last = _Columns(*place)
            self._parts.append(last)
            self._by_folder.setdefault(place, []).append(last)
        last.numbers.append(number)
        last.sizes.append(found.size)
        last.modified_ms.append(found.modified_ms)
        self._count += 1

    def get(self, key: str) -> ObjectMeta | None:
        if (known := self._find(*_split(key))) is None:
            return None
        part, position = known
        return ObjectMeta(key=key, size=part.sizes[position], modified_ms=part.modified_ms[position])

    def all_keys(self) -> Iterator[str]:
        return (numbered(part.folder, part.base + number) for part in self._parts for number in part.numbers)

    def __contains__(self, key: str) -> bool:
        return self._find(*_split(key)) is not None

    def __iter__(self) -> Iterator[ObjectMeta]:
        for part in self._parts:
            for number, size, modified_ms in zip(part.numbers, part.sizes, part.modified_ms, strict=True):
                yield ObjectMeta(key=numbered(part.folder, part.base + number), size=size, modified_ms=modified_ms)

    def __len__(self) -> int:
        return self._count

    def _find(self, place: tuple[str, int], number: int) -> tuple[_Columns, int] | None:
        for part in self._by_folder.get(place, ()):
            if number <= part.numbers[-1] and part.numbers[position := bisect_left(part.numbers, number)] == number:
                return part, position
        return None


def _split(key: str) -> tuple[tuple[str, int], int]:
    """Return the ``folder`` and ``base`` of a key's columns, and its number in them."""
    folder, slash, digits = key.rpartition("/")
    high, low = divmod(int(digits), 1 << 64)
    return (folder + slash, high << 64), low
