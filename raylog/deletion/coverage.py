"""Records which bytes of each object are in use. Ranges may overlap, because a restored topic shares its objects."""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Final

_POSITIONS: Final = 1 << 40


class Coverage:
    """The used byte ranges of the objects in one folder. Most objects have a single range, stored as one integer."""

    def __init__(self) -> None:
        self._bounds: dict[int, int | array[int]] = {}

    def numbers(self) -> list[int]:
        return sorted(self._bounds)

    def include(self, number: int) -> None:
        """List an object even if none of its bytes is used."""
        self._bounds.setdefault(number, array("q"))

    def add(self, number: int, start: int, end: int) -> None:
        bounds = self.bounds(number)
        low, high = bisect_left(bounds, start), bisect_right(bounds, end)
        bounds[low:high] = array("q", (start, end)[low % 2 : 2 - high % 2])  # an odd place lies in a range
        self._bounds[number] = bounds[0] * _POSITIONS + bounds[1] if bounds[1] == bounds[-1] else bounds

    def bounds(self, number: int) -> "array[int]":
        """Return the start and exclusive end of each used range, in ascending order."""
        found = self._bounds.get(number)
        if found is None:
            return array("q")
        return array("q", divmod(found, _POSITIONS)) if isinstance(found, int) else found


def used_bytes(bounds: Sequence[int]) -> int:
    return sum(bounds[1::2]) - sum(bounds[::2])


def covers(bounds: Sequence[int], start: int, end: int) -> bool:
    place = bisect_right(bounds, start)
    return place % 2 == 1 and end <= bounds[place]
