"""A compact set of object keys, at eight bytes per key. It supports only keys that consist of a folder and a number, as
those of slots, segments and uploads do."""

from array import array
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping

from raylog.storage.keys import numbered


class KeySet:
    """An immutable set of keys. ``folders`` maps each folder, with its trailing slash, to its object numbers in
    ascending order."""

    def __init__(self, folders: Mapping[str, "array[int]"]) -> None:
        self.folders = folders

    @classmethod
    def of(cls, keys: Iterable[str]) -> "KeySet":
        found: dict[str, list[int]] = defaultdict(list)
        for key in keys:
            folder, slash, digits = key.rpartition("/")
            found[folder + slash].append(int(digits))
        return cls({folder: array("Q", sorted(set(found[folder]))) for folder in sorted(found)})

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
