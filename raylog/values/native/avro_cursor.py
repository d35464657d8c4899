"""Reads Avro's primitive encodings from many values at a time."""

from dataclasses import dataclass
from typing import Any, Final

import numpy as np
import pyarrow as pa

from raylog.values.native.arrays import bytes_of

Column = Any
"""A numpy array with one element for each of a cursor's values."""

_LAST_SHIFT: Final = 63
_FEW_VALUES: Final = 64
"""A step costs about as much as reading the same item from this many values in Python."""
_SMALL_STEPS_MIN: Final = 64


@dataclass(slots=True)
class _Shared:
    data: Any
    small_steps_left: int


class Cursor:
    """A position in each of many values. Each read returns the next item of every value, and advances past it.

    Reads do not fail. They move the position of a damaged value beyond its end, where it yields arbitrary numbers and
    empty strings. Positions never move back, so a value was read correctly if and only if it finishes at its end.
    """

    def __init__(self, shared: _Shared, at: Column, ends: Column) -> None:
        self._shared = shared
        self._at = at
        self._ends = ends

    @classmethod
    def of(cls, values: pa.Array) -> Cursor:
        data, bounds = bytes_of(values)
        shared = _Shared(data if len(data) else np.zeros(1, np.uint8), _SMALL_STEPS_MIN + len(values) // _FEW_VALUES)
        return cls(shared, bounds[:-1].astype(np.int64), bounds[1:].astype(np.int64))

    def __len__(self) -> int:
        return len(self._at)

    @property
    def left_bytes(self) -> Column:
        """The unread size of each value, which is negative for a declined one."""
        return self._ends - self._at

    def fork(self, indices: Any) -> Cursor:
        """Return a cursor over the values at ascending ``indices``. Pass it to ``join`` afterwards."""
        return Cursor(self._shared, self._at[indices], self._ends[indices])

    def join(self, indices: Any, fork: Cursor) -> None:
        self._at[indices] = fork._at

    def decline(self, which: Any) -> None:
        """Leave values to the Python decoder. ``which`` holds their indices, or is a mask."""
        self._at[which] = self._ends[which] + 1

    def may_step(self, count: int) -> bool:
        """Return whether to read another array item from ``count`` values. This limits the time that a few long arrays
        can take."""
        if count >= _FEW_VALUES:
            return True
        self._shared.small_steps_left -= 1
        return self._shared.small_steps_left >= 0

    def byte(self) -> Column:
        found = self._shared.data.take(self._at, mode="clip")
        self._at += 1
        return found

    def long(self) -> Column:
        byte = self.byte()
        value = (byte & 0x7F).astype(np.uint64)
        for shift in range(7, _LAST_SHIFT + 1, 7):
            if not (has_more := byte >= 0x80).any():
                break
            byte = self._shared.data.take(self._at, mode="clip") * has_more
            value |= (byte & 0x7F).astype(np.uint64) << shift
            self._at += has_more
        else:
            self.decline(byte > 1)
        return (value >> 1).view(np.int64) ^ -(value & 1).view(np.int64)

    def within(self, numbers: Column, low: Any, high: Any) -> Column:
        """Decline the values whose number is outside the inclusive range, and return the numbers with 0 for those."""
        if not (is_outside := (numbers < low) | (numbers > high)).any():
            return numbers
        self.decline(is_outside)
        return np.where(is_outside, 0, numbers)

    def binary(self, sizes: Column) -> pa.Array:
        """Return a copy of the next ``sizes`` bytes of each value, or null if the value is shorter."""
        is_short = (sizes < 0) | (sizes > self.left_bytes)
        # In an array over the same data, the wanted ranges alternate with the gaps between them.
        bounds: Any = np.empty(2 * len(self), np.int32)
        bounds[0::2] = np.minimum(self._at, self._ends)
        self._at += sizes
        self.decline(is_short)
        bounds[1::2] = np.minimum(self._at, self._ends)
        buffers = [None, pa.py_buffer(bounds), pa.py_buffer(self._shared.data)]
        wanted = pa.array(np.arange(0, len(bounds), 2), mask=is_short if is_short.any() else None)
        return pa.Array.from_buffers(pa.binary(), len(bounds) - 1, buffers).take(wanted)
