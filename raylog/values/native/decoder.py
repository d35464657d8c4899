"""Runs a native decoder, and isolates the values that it declines.

The libraries fail a whole call without naming the value, so a piece that fails is divided and tried again. A bad value
thus takes only a few neighbours with it to the Python decoder.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
import pyarrow as pa

Convert = Callable[[pa.Array], pa.Array]
"""Returns one element for each element of its input. Raises ValueError to decline the whole input."""
Positions = Any
"""Row indices in ascending order, as a numpy array of int64."""

_PIECE_MAX: Final = 8192
_PARTS: Final = 8
_DECLINED_MAX: Final = 16
"""A failed piece of this size is not divided, because further calls would cost more than decoding it in Python."""


class UnsupportedError(Exception):
    """A schema cannot be decoded natively."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NativeDecoder:
    parse: Convert
    """Decodes binary values into the library's types."""
    convert: Convert
    """Converts the result of ``parse`` to the writer schema's column types."""

    def decode(self, payloads: pa.Array) -> Iterator[tuple[Positions, pa.StructArray]]:
        """Yield (row indices, decoded values) in order, leaving out the declined values."""
        for first in range(0, len(payloads), _PIECE_MAX):
            piece = payloads.slice(first, _PIECE_MAX)
            if parsed := list(_accepted(self.parse, first + np.arange(len(piece)), piece)):
                positions, parts = zip(*parsed, strict=True)
                joined = parts[0] if len(parts) == 1 else pa.concat_arrays(parts)
                yield from _accepted(self.convert, np.concatenate(positions), joined)


def _accepted(convert: Convert, positions: Positions, values: pa.Array) -> Iterator[tuple[Positions, pa.Array]]:
    try:
        found = convert(values)
    except BaseException as error:
        if not (isinstance(error, ValueError) or _is_panic(error)):
            raise
    else:
        yield positions, found
        return
    size = max(_DECLINED_MAX, -(-len(values) // _PARTS))
    for first in range(0, len(values), size) if len(values) > size else ():
        part = np.arange(first, min(first + size, len(values)))
        # A slice would keep the other rows' nested values.
        yield from _accepted(convert, positions[part], values.take(part))


def _is_panic(error: BaseException) -> bool:
    """Return whether Rust code has panicked. Each library has its own class for that, and none exports it."""
    return type(error).__name__ == "PanicException"
