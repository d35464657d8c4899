"""A compact set of object keys, at eight bytes per key. It supports only keys that consist of a folder and a number, as
those of slots, segments and uploads do."""

from array import array
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from heapq import merge
from itertools import groupby

from raylog.storage.keys import numbered


class KeySet:
    """An immutable set of keys. ``folders`` maps each folder, with its trailing slash, to its object numbers in
    ascending order."""

    def __init__(self, folders: Mapping[str, array[int]]) -> None:
        self.folders = folders

    @classmethod
    def of(cls, keys: Iterable[str]) -> KeySet:
        builder = KeySetBuilder()
        for key in keys:
            builder.add(key)
        return builder.build()

    @classmethod
    def union(cls, sets: Iterable[KeySet]) -> KeySet:
        found: dict[str, list[array[int]]] = defaultdict(list)
        for each in sets:
            for folder, numbers in each.folders.items():
                found[folder].append(numbers)
        return cls({folder: _merged(found[folder]) for folder in sorted(found)})

    def __contains__(self, key: str) -> bool:
        folder, slash, digits = key.rpartition("/")
        numbers = self.folders.get(folder + slash)
        if numbers is None or not (digits.isascii() and digits.isdigit()):
            return False
        number = int(digits)
        position = bisect_left(numbers, number)
        return position < len(numbers) and numbers[position] == number

    def __iter__(self) -> Iterator[str]:
        """Iterate in key order."""
        return (numbered(folder, number) for folder, numbers in self.folders.items() for number in numbers)

    def __len__(self) -> int:
        return sum(map(len, self.folders.values()))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, KeySet) and self.folders == other.folders

    def __hash__(self) -> int:
        return hash(tuple((folder, numbers.tobytes()) for folder, numbers in self.folders.items()))


class KeySetBuilder:
    """Gathers keys for a ``KeySet``. If each folder's keys arrive in ascending order, as in a listing, they are never
    held as Python objects."""

    def __init__(self) -> None:
        self._folders: dict[str, array[int]] = {}
        self._unsorted: set[str] = set()

    def add(self, key: str) -> None:
        start = key.rfind("/") + 1
        folder, number = key[:start], int(key[start:])
        if (numbers := self._folders.get(folder)) is None:
            numbers = self._folders[folder] = array("Q")
        elif number <= numbers[-1]:
            self._unsorted.add(folder)
        numbers.append(number)

    def build(self) -> KeySet:
        """Return the set. The builder must not be used afterwards."""
        for folder in self._unsorted:
            self._folders[folder] = array("Q", sorted(set(self._folders[folder])))
        return KeySet(dict(sorted(self._folders.items())))


def _merged(parts: Sequence[array[int]]) -> array[int]:
    """Merge ascending numbers without holding them as Python objects."""
    return parts[0] if len(parts) == 1 else array("Q", (number for number, _ in groupby(merge(*parts))))
