"""Converts the native libraries' arrays to column types. Each function raises ValueError to decline its input."""

from collections.abc import Sequence
from datetime import date
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from raylog.values.native.decoder import Convert

_EPOCH: Final = date(1970, 1, 1)
SECONDS_PER_DAY: Final = 86_400


def bytes_of(values: pa.Array) -> tuple[Any, Any]:
    """Return the data of a ``pa.binary()`` array and the bounds of its values, as numpy arrays without a copy."""
    _, bounds, data = values.buffers()
    return np.frombuffer(data or b"", np.uint8), np.frombuffer(bounds, np.int32, len(values) + 1, 4 * values.offset)


def concatenated(values: pa.Array) -> memoryview:
    data, bounds = bytes_of(values)
    return memoryview(data[bounds[0] : bounds[-1]])


def check_range(numbers: pa.Array, start: int, end: int) -> None:
    found = pc.min_max(numbers).as_py()
    if found["min"] is not None and not start <= found["min"] <= found["max"] < end:
        raise ValueError("A number is out of range.")


def check_years(times: pa.Array, per_day: int) -> None:
    """Check that integers, of which ``per_day`` make a day, are times in Python's years 1 to 9999."""
    check_range(times, (date.min - _EPOCH).days * per_day, ((date.max - _EPOCH).days + 1) * per_day)


def null_mask(values: pa.Array) -> pa.Array | None:
    return values.is_null() if values.null_count else None


def structs(wanted: pa.StructType, columns: Sequence[tuple[int, Convert]], values: pa.Array) -> pa.Array:
    """Convert structs. For each field of ``wanted``, ``columns`` has the index of its source and the conversion."""
    children = values.flatten()
    made = [convert(children[index]) for index, convert in columns]
    return pa.StructArray.from_arrays(made, fields=list(wanted), mask=null_mask(values))


def lists(wanted: pa.ListType, convert: Convert, values: pa.Array) -> pa.Array:
    return pa.ListArray.from_arrays(values.offsets, convert(values.values), type=wanted, mask=null_mask(values))


def owners(values: pa.Array) -> Any:
    """Return the row index of each item of a list array."""
    return np.repeat(np.arange(len(values)), np.diff(values.offsets.to_numpy()))
