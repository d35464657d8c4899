"""Records which bytes of each object are in use. Ranges may overlap, because a restored topic shares its objects."""

import errno
import os
import shutil
import tempfile
from array import array
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from heapq import merge
from itertools import chain, groupby
from operator import itemgetter
from struct import Struct
from typing import IO, Final

_POSITIONS: Final = 1 << 40
_HELD_MAX: Final = 250_000
"""The most ranges to hold in memory, at up to 150 bytes each."""
_RANGE: Final = Struct("QQQ")
"""An object's number, and the start and end of a range."""
_READ_BYTES: Final = 128 * _RANGE.size


class Coverage:
    """The used byte ranges of the objects in one folder. Most objects have a single range, stored as one integer."""

    def __init__(self) -> None:
        self._bounds: dict[int, int | array[int]] = {}

    def add(self, number: int, start: int, end: int) -> int:
        """Add a range, and return by how much the number of ranges has changed."""
        bounds = self.bounds(number)
        before = len(bounds)
        _insert(bounds, start, end)
        self._bounds[number] = bounds[0] * _POSITIONS + bounds[1] if len(bounds) == 2 else bounds
        return (len(bounds) - before) // 2

    def ranges(self) -> Iterator[tuple[int, int, int]]:
        """Yield the object number, start and end of each range, in ascending order."""
        for number in sorted(self._bounds):
            bounds = self.bounds(number)
            yield from ((number, start, end) for start, end in zip(bounds[::2], bounds[1::2], strict=True))

    def bounds(self, number: int) -> array[int]:
        """Return the start and exclusive end of each used range, in ascending order."""
        found = self._bounds.get(number)
        if found is None:
            return array("q")
        return array("q", divmod(found, _POSITIONS)) if isinstance(found, int) else found


class BucketCoverage:
    """The used byte ranges of any number of objects. Whenever too many are in memory, they are sorted and appended to a
    temporary file, whose parts are merged at the end. The methods raise OSError if that file is unusable."""

    def __init__(self) -> None:
        self._held: defaultdict[str, Coverage] = defaultdict(Coverage)
        self._held_ranges = 0
        self._file: IO[bytes] | None = None
        self._spilled: defaultdict[str, list[tuple[int, int]]] = defaultdict(list)
        """By folder, the start and end of each sorted part of the file."""

    def add(self, folder: str, number: int, start: int, end: int) -> None:
        self._held_ranges += self._held[folder].add(number, start, end)
        if self._held_ranges >= _HELD_MAX:
            self._spill()

    def include(self, folder: str, number: int) -> None:
        """List an object even if none of its bytes is used."""
        self.add(folder, number, 0, 0)

    def folders(self) -> list[str]:
        return sorted(self._held.keys() | self._spilled.keys())

    def objects(self, folder: str) -> Iterator[tuple[int, array[int]]]:
        """Yield each object's number and ``Coverage.bounds``, in ascending order."""
        parts = (self._read(start, end) for start, end in self._spilled[folder])
        for number, ranges in groupby(merge(self._held[folder].ranges(), *parts), key=itemgetter(0)):
            bounds = array("q")
            for _, start, end in ranges:
                _insert(bounds, start, end)
            yield number, bounds

    def close(self) -> None:
        if self._file is not None:
            self._file.close()

    def _spill(self) -> None:
        file = self._file = self._file or tempfile.TemporaryFile()  # noqa: SIM115
        if file.tell() + 2 * self._held_ranges * _RANGE.size > shutil.disk_usage(tempfile.gettempdir()).free:
            raise OSError(errno.ENOSPC, "The temporary file would take more than half of the free space")
        for folder, coverage in self._held.items():
            start = file.tell()
            file.write(array("Q", chain.from_iterable(coverage.ranges())))
            self._spilled[folder].append((start, file.tell()))
        file.flush()
        self._held.clear()
        self._held_ranges = 0

    def _read(self, start: int, end: int) -> Iterator[tuple[int, int, int]]:
        assert self._file is not None
        for position in range(start, end, _READ_BYTES):
            yield from _RANGE.iter_unpack(os.pread(self._file.fileno(), min(_READ_BYTES, end - position), position))


def _insert(bounds: array[int], start: int, end: int) -> None:
    low, high = bisect_left(bounds, start), bisect_right(bounds, end)
    bounds[low:high] = array("q", (start, end)[low % 2 : 2 - high % 2])  # an odd place lies in a range


def used_bytes(bounds: Sequence[int]) -> int:
    return sum(bounds[1::2]) - sum(bounds[::2])


def covers(bounds: Sequence[int], start: int, end: int) -> bool:
    place = bisect_right(bounds, start)
    return place % 2 == 1 and end <= bounds[place]
