"""Helpers for working on Arrow arrays with NumPy."""

from datetime import date
from typing import Any, Final

import numpy as np
import pyarrow as pa

_EPOCH: Final = date(1970, 1, 1)
SECONDS_PER_DAY: Final = 86_400


def as_array(column: pa.ChunkedArray) -> pa.Array:
    """Return a column as one array without an offset. Unlike ``combine_chunks``, this copies only if it must."""
    return column.chunk(0) if column.num_chunks == 1 and not column.chunk(0).offset else column.combine_chunks()


def bytes_of(values: pa.Array) -> tuple[Any, Any]:
    """Return the data of a ``pa.binary()`` array and the bounds of its values, as numpy arrays without a copy."""
    _, bounds, data = values.buffers()
    return np.frombuffer(data or b"", np.uint8), np.frombuffer(bounds, np.int32, len(values) + 1, 4 * values.offset)


def owners(values: pa.Array) -> Any:
    """Return the row index of each item of a list array."""
    return np.repeat(np.arange(len(values)), np.diff(values.offsets.to_numpy()))


def python_years(per_day: int) -> tuple[int, int]:
    """Return the first and last Unix time of the years 1 to 9999, in a unit of which ``per_day`` make a day."""
    return (date.min - _EPOCH).days * per_day, ((date.max - _EPOCH).days + 1) * per_day - 1
