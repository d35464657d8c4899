"""Gives a model a batch in NumPy's types, and restores the columns that the model passes through.

NumPy cannot represent all of Arrow's values. An integer column with a null becomes floats, which round 64-bit ids, and
dates, time zones and nested values change too. Models rely on those types, so they get Ray's usual conversion. Only a
column whose integers it would round has Python objects instead. Each inexact array also remembers its rows, even if
the model renames, filters or reorders it. If its elements are unchanged in the model's output, the original Arrow
values replace it.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from ray.data.block import BlockAccessor

from raylog.data.json_type import JsonType, json_objects
from raylog.data.write_rows import EXACT_FLOAT_MAX
from raylog.values.column_types import is_list


@dataclass(slots=True)
class _Source:
    """An input column that NumPy cannot represent exactly."""

    values: pa.ChunkedArray

    def to_numpy(self) -> Any:
        if any(map(_has_large_integers, self.values.chunks)) and any(map(_has_null_integers, self.values.chunks)):
            return np.fromiter(self.values.to_pylist(), object, len(self.values))
        return BlockAccessor.for_block(pa.table({"values": self.values})).to_numpy("values")


def _integers_in(values: pa.Array) -> Iterator[pa.Array]:
    """Yield the integer arrays within ``values``, at any depth."""
    if pa.types.is_integer(values.type):
        yield values
    elif pa.types.is_struct(values.type):
        for field in values.flatten():
            yield from _integers_in(field)
    elif pa.types.is_map(values.type):
        yield from _integers_in(values.values)
    elif is_list(values.type) or pa.types.is_fixed_size_list(values.type):
        yield from _integers_in(values.flatten())


def _has_large_integers(values: pa.Array) -> bool:
    extremes = (extreme for each in _integers_in(values) for extreme in pc.min_max(each).as_py().values())
    return any(abs(extreme or 0) >= EXACT_FLOAT_MAX for extreme in extremes)


def _has_null_integers(values: pa.Array) -> bool:
    return any(each.null_count for each in _integers_in(values))


class _TracedArray(np.ndarray):
    """An array that knows the row of ``source`` from which each element came. Calculations return plain arrays."""

    source: _Source | None = None
    rows: Any = None

    @classmethod
    def of(cls, array: Any, source: _Source | None, rows: Any) -> "_TracedArray":
        traced: _TracedArray = array.view(cls)
        traced.source, traced.rows = source, rows
        return traced

    def __getitem__(self, index: Any) -> Any:
        found = self.view(np.ndarray)[index]
        if self.source is None or not isinstance(rows := self.rows[index], np.ndarray) or rows.ndim != 1:
            return found
        return self.of(found, self.source, rows)

    def copy(self, order: Any = "C") -> "_TracedArray":
        return self.of(super().copy(order), self.source, self.rows)

    def __array_wrap__(self, array: Any, context: Any = None, return_scalar: bool = False, /) -> Any:
        plain = array.view(np.ndarray)
        return plain[()] if return_scalar else plain

    def __reduce_ex__(self, protocol: Any, /) -> Any:
        return self.view(np.ndarray).__reduce_ex__(protocol)


class NumpyBatch:
    def __init__(self, rows: pa.Table, *, is_traced: bool = True) -> None:
        """Unless ``is_traced``, the arrays are plain ones, and only integers are restored."""
        self.arrays: Any = BlockAccessor.for_block(rows).to_numpy()
        """The batch to pass to the model."""
        self._sources = {name: _Source(rows[name]) for name in rows.column_names if not _is_exact(rows[name])}
        for name, source in self._sources.items():
            array = source.to_numpy()
            self.arrays[name] = _TracedArray.of(array, source, np.arange(len(rows))) if is_traced else array

    def to_arrow(self, output: Any) -> pa.Table:
        """Convert a batch that the model returned into a table."""
        if not isinstance(output, Mapping):
            return pa.table(self._with_integers(table_of(output)))
        originals = {name: found for name, column in output.items() if (found := _original(column)) is not None}
        for name, source in self._sources.items():
            is_changed_json = name in output and name not in originals and isinstance(source.values.type, JsonType)
            if is_changed_json and (objects := json_objects(output[name])) is not None:
                originals[name] = pa.chunked_array([objects])
        others = {
            name: np.asarray(column) if isinstance(column, _TracedArray) else column
            for name, column in output.items()
            if name not in originals
        }
        columns = originals | self._with_integers(table_of(others))
        return pa.table({name: columns[name] for name in output})

    def _with_integers(self, table: pa.Table) -> dict[str, pa.ChunkedArray]:
        """Return the table's columns, with integers in place of the floats of an integer column of the same name."""
        columns = dict(zip(table.column_names, table.columns, strict=True))
        sources = {name: each for name, each in self._sources.items() if pa.types.is_integer(each.values.type)}
        for name, source in sources.items():
            if name in columns and pa.types.is_float64(columns[name].type):
                columns[name] = _integers_by_value(source, columns[name])
        return columns


def _original(column: Any) -> pa.ChunkedArray | None:
    """Return the input values that an output column stands for, or None if it has changed or has lost its rows."""
    if not isinstance(column, _TracedArray) or column.source is None:
        return None
    # Convert again, because the model may have changed its array in place.
    is_unchanged = _is_same(np.asarray(column), column.source.to_numpy()[column.rows])
    return column.source.values.take(column.rows) if is_unchanged else None


def table_of(output: Any) -> pa.Table:
    """Convert a batch in any of Ray's formats into a table, as Ray does."""
    return BlockAccessor.for_block(BlockAccessor.batch_to_block(output)).to_arrow()


def _is_exact(column: pa.ChunkedArray) -> bool:
    """Return whether a column's values survive the conversion to NumPy and back."""
    type_ = column.type
    if pa.types.is_integer(type_) or pa.types.is_floating(type_):
        return not column.null_count
    if is_list(type_) and pa.types.is_float32(type_.value_type):  # as Python floats, they would gain digits in JSON
        return not (column.null_count or pc.list_flatten(column).null_count)
    return type_ in (pa.string(), pa.binary(), pa.bool_())


def _integers_by_value(source: _Source, column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Find the integers behind floats that have lost their rows, as in a model's loop. Returns the floats unless each
    of them is exactly one of the source's integers."""
    integers = {each for each in source.values.drop_null().to_pylist() if abs(each) < EXACT_FLOAT_MAX}
    floats = [None if np.isnan(number) else number for number in column.to_numpy().tolist()]
    if not integers.issuperset(number for number in floats if number is not None):
        return column
    return pa.chunked_array([[None if number is None else int(number) for number in floats]], source.values.type)


def _is_same(one: Any, other: Any) -> bool:
    """Compare converted values at any depth. NaN equals itself."""
    if type(one) is not type(other):
        return False
    if isinstance(one, np.ndarray) and one.dtype != object:
        return bool(one.dtype == other.dtype and one.tobytes() == other.tobytes())
    if isinstance(one, np.ndarray | list | tuple):
        return len(one) == len(other) and all(map(_is_same, one, other))
    if isinstance(one, dict):
        return one.keys() == other.keys() and all(_is_same(value, other[name]) for name, value in one.items())
    return bool(one == other or (one != one and other != other))
