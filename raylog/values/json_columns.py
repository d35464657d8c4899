"""Decodes JSON objects into a dataset's fixed columns, ignoring other fields.

A value that does not match the columns is a misfit. JSON types are never coerced into each other: the string "1" is not
a number. ``json_reader`` decodes the values that plainly match. The rest become Python objects, whose types Arrow
infers many at a time. If a chunk fails, it is split repeatedly to isolate the misfits.
"""

import json
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

import numpy as np
import pyarrow as pa

from raylog.values import native
from raylog.values.casts import cast
from raylog.values.column_types import MisfitError, as_found, check_types, is_list
from raylog.values.json_reader import PIECE_SIZE, WHOLE, JsonReader
from raylog.values.shapes import ANY, with_column
from raylog.values.variants import as_numpy, collections_of, struct_of_variants
from raylog.values.writer_groups import Decoded, in_rows

Objects = Sequence[dict[str, Any] | None]

_PIECE_MAX: Final = 1 << 16
"""The number of values parsed at a time. As Python objects they take ten times as much memory."""
_PARTS: Final = 4
"""The number of parts into which a failing chunk is split."""
_CHECK_SINGLY_MAX: Final = 256
"""A failing chunk of at most this many objects is checked one object at a time."""
_MISFITS: Final = (MisfitError, pa.ArrowException, ValueError, TypeError, OverflowError, RecursionError)


def struct_of(values: pa.Array, known: pa.StructType) -> tuple[pa.StructArray, dict[int, str]]:
    """Decode JSON objects. Return a struct array with null for each failure, and the failure reasons by row index."""
    is_left, parts = as_numpy(values.is_valid()).copy(), []
    if native.is_enabled():
        found = JsonReader(with_column(ANY, known)).read(values.drop_null(), np.flatnonzero(is_left))
        parts = [part for one in found if WHOLE not in one.values.type for part in _matching(one, known)]
    for part in parts:
        is_left[part.positions] = False
    reader, left = _Reader(known), np.flatnonzero(is_left)
    if len(left):
        parts.append(Decoded(left, pa.concat_arrays(reader.read(values.take(left)))))
    return in_rows(parts, known, len(values)), {int(left[at]): reason for at, reason in reader.misfits.items()}


def _matching(part: Decoded, known: pa.StructType) -> Iterator[Decoded]:
    """Yield the part in the columns' types, without the pieces that may have a misfit."""
    try:
        yield Decoded(part.positions, _selected(part.values, known))
    except _MISFITS:
        count = len(part.values)
        for rows in np.array_split(np.arange(count), _PARTS) if count > PIECE_SIZE else ():
            yield from _matching(Decoded(part.positions[rows], part.values.take(rows)), known)


def _selected(values: pa.Array, wanted: pa.DataType) -> pa.Array:
    """Select and cast the fields of ``wanted``. Raises one of ``_MISFITS`` unless all values plainly match."""
    found = values.type
    if values.null_count == len(values):
        return pa.nulls(len(values), wanted)
    if pa.types.is_struct(found) and pa.types.is_struct(wanted):
        columns, fields = values.flatten(), []
        for field in wanted:
            variants = [columns[at] for at in found.get_all_field_indices(field.name)]
            (column,) = variants or [pa.nulls(len(values))]
            fields.append((field, [_selected(column, field.type)]))
        return struct_of_variants(fields, values.is_null()).cast(wanted)
    if is_list(found) and is_list(wanted):
        items = _selected(values.values, wanted.value_type)
        (lists,), _ = collections_of(values.offsets.to_numpy(), as_numpy(values.is_valid()), [items], None)
        return lists.cast(wanted)
    if found not in (pa.bool_(), pa.int64(), pa.float64(), pa.string()):
        raise MisfitError(f"The values are {found}.")
    check_types(wanted, found)
    return cast(values, wanted, may_round=True)


def _parse(value: bytes, known: pa.StructType) -> Any:
    try:
        found = json.loads(value)
    except (ValueError, RecursionError) as error:
        raise MisfitError(f"The value is not JSON: {error}") from error
    if not isinstance(found, dict):
        raise MisfitError("The value is not a JSON object.")
    return _kept(found, known)


def _kept(value: Any, type_: pa.DataType) -> Any:
    """Return a parsed value with only the fields, at any depth, that occur in ``type_``."""
    if isinstance(value, dict) and pa.types.is_struct(type_):
        return {field.name: _kept(value.get(field.name), field.type) for field in type_}
    return [_kept(each, type_.value_type) for each in value] if isinstance(value, list) and is_list(type_) else value


class _Reader:
    """Decodes JSON objects in Python, and collects the reason for each failure in ``misfits``."""

    def __init__(self, known: pa.StructType) -> None:
        self.known = known
        self.misfits: dict[int, str] = {}

    def read(self, values: pa.Array) -> list[pa.StructArray]:
        pieces: list[pa.StructArray] = []
        for first in range(0, len(values), _PIECE_MAX):
            objects = []
            for position, value in enumerate(values[first : first + _PIECE_MAX].to_pylist(), first):
                try:
                    objects.append(_parse(value, self.known))
                except MisfitError as error:
                    self.misfits[position] = str(error)
                    objects.append(None)
            pieces += self._parts(objects, first)
        return pieces

    def _without_misfits(self, objects: Objects, first: int) -> Objects:
        """Return the objects, with None in place of each one whose types do not match the columns.

        The reasons go into ``misfits``, by row index counted from ``first``.
        """
        fitting: list[dict[str, Any] | None] = []
        for position, one in enumerate(objects, first):
            try:
                check_types(self.known, pa.infer_type([one]))
                fitting.append(one)
            except _MISFITS as error:
                self.misfits[position] = str(error)
                fitting.append(None)
        return fitting

    def _parts(self, objects: Objects, first: int, *, have_types: bool = False) -> list[pa.StructArray]:
        """Convert parsed JSON objects to consecutive Arrow arrays, with null for each object that fails. The reasons go
        into ``misfits``.

        A failing chunk is split recursively to find those objects. ``first`` is the row index of the first object.
        ``have_types`` means that each object's types have already been checked against the columns.
        """
        try:
            return [self._convert(objects)]
        except _MISFITS as error:
            if len(objects) == 1:
                self.misfits[first] = str(error)
                return [pa.nulls(1, self.known)]
        if len(objects) <= _CHECK_SINGLY_MAX and not have_types:
            return self._parts(self._without_misfits(objects, first), first, have_types=True)
        step = -(-len(objects) // _PARTS)
        starts = range(0, len(objects), step)
        return [
            part for at in starts for part in self._parts(objects[at : at + step], first + at, have_types=have_types)
        ]

    def _convert(self, objects: Objects) -> pa.StructArray:
        """Convert parsed JSON objects to one Arrow struct array. Raises one of ``_MISFITS`` if any does not fit."""
        found = pa.infer_type(objects)
        if pa.types.is_null(found):
            return pa.nulls(len(objects), self.known)
        _check_numbers(objects, found)
        check_types(self.known, found)
        return cast(pa.array(objects, as_found(self.known, found)), self.known, may_round=True)


def _check_numbers(values: Iterable[Any], found: pa.DataType) -> None:
    """Raise MisfitError if booleans are mixed with numbers, because Arrow would convert them to 1.0 and 0.0."""
    if pa.types.is_floating(found):
        if any(isinstance(value, bool) for value in values):
            raise MisfitError("There are numbers beside true or false.")
    elif pa.types.is_struct(found):
        objects = [value for value in values if value is not None]
        for field in found:
            if pa.types.is_nested(field.type) or pa.types.is_floating(field.type):
                _check_numbers([value.get(field.name) for value in objects], field.type)
    elif is_list(found):
        _check_numbers([one for value in values if value is not None for one in value], found.value_type)
