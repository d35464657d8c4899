"""Finds the *displaced* values of rows: those that their field's first column lacks, because only a sibling column or
the JSON text in ``_other`` holds them. An approximation in the first column, such as a truncated time, is no lack."""

import json
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from raylog.tables.rows.layout import STRUCT, Column
from raylog.tables.rows.sources import OTHER
from raylog.values.column_types import is_list
from raylog.values.variants import as_numpy

Path = tuple[str, ...]
"""The names from the top of a row to a column. The items of a list or map have an empty name."""

_EMPTY: Final = r"(\[|null)\]|(\{|null)\}"
"""Matches the end of an array or object without values. A field that has a column is in ``_other`` only as such."""


class Holder(NamedTuple):
    """A column that may have values of other columns."""

    place: Path
    """The struct that has all these columns."""
    column: Column
    firsts: list[Column]
    """A sibling's first column. For ``_other``, the first columns of all fields."""

    @property
    def path(self) -> Path:
        return (*self.place, self.column.name)

    def displaced(self, rows: pa.Table | pa.RecordBatch) -> Iterator[tuple[Path, Any]]:
        """Yield each first column that lacks values which this column has, and the indexes of those rows. A sibling
        needs both columns in ``rows``, and ``_other`` only itself."""
        held, positions = values_at(rows, self.path)
        if held.null_count == len(held):
            return
        if self.column.sibling_of:
            found = {self.column.sibling_of: _lacking(values_at(rows, (*self.place, self.column.sibling_of))[0], held)}
        else:
            found = _in_other(self.firsts, held)
        for name, lacking in found.items():
            if len(lacking):
                yield (*self.place, name), np.unique(positions[lacking])


def holders(parent: Column, place: Path = ()) -> Iterator[Holder]:
    """Yield the siblings and the ``_other`` columns at any depth."""
    families = parent.families() if parent.kind == STRUCT else []
    for first, *siblings in families:
        yield from (Holder(place, sibling, [first]) for sibling in siblings)
        if OTHER in first.identities:
            yield Holder(place, first, [one for one, *_ in families if one.identities and one is not first])
    for child in parent.children:
        if child.children:
            yield from holders(child, (*place, child.name))


def dotted(path: Path) -> str:
    return ".".join(name or "[]" for name in path).replace(".[]", "[]")


def values_at(rows: pa.Table | pa.RecordBatch, path: Path) -> tuple[pa.Array, Any]:
    """Return all values of a column at any depth, and the row index of each."""
    values, positions = rows[path[0]], np.arange(len(rows))
    values = values.combine_chunks() if isinstance(values, pa.ChunkedArray) else values
    for name in path[1:]:
        if name:
            values = pc.struct_field(values, [values.type.get_field_index(name)])
        else:
            values, parents = _items(values)
            positions = positions[parents]
    return values, positions


def _items(collections: pa.Array) -> tuple[pa.Array, Any]:
    """Return the items of lists or the values of maps, and the index of each one's collection."""
    offsets = collections.offsets.to_numpy()
    parents: Any = np.repeat(np.arange(len(collections)), np.diff(offsets))
    items = collections.items if pa.types.is_map(collections.type) else collections.values
    is_used = as_numpy(collections.is_valid())[parents]
    return items[offsets[0] : offsets[-1]].filter(is_used), parents[is_used]


def _lacking(first: pa.Array, sibling: pa.Array) -> Any:
    """Return the indexes at which only ``sibling`` has a value, or an item of a list or map."""
    is_held, is_present = as_numpy(sibling.is_valid()), as_numpy(first.is_valid())
    found = np.flatnonzero(is_held & ~is_present)
    if all(is_list(one.type) or pa.types.is_map(one.type) for one in (first, sibling)):
        lengths, others = (np.diff(one.offsets.to_numpy()) for one in (first, sibling))
        both = np.flatnonzero(is_held & is_present & (lengths == others))
        items, parents = _items(first.take(both))
        return np.union1d(found, both[parents[_lacking(items, _items(sibling.take(both))[0])]])
    return found


def texts_with_empties(texts: pa.Array) -> list[str]:
    """Return the distinct values of ``_other`` that may have an empty array or object."""
    return list(pc.unique(texts.filter(pc.match_substring_regex(texts, _EMPTY))).to_pylist())


def _in_other(columns: list[Column], texts: pa.Array) -> dict[str, Any]:
    """Return, by column name, the indexes of the JSON objects that have an empty value of the column's field."""
    by_field = {one.name: column.name for column in columns for one in column.identities if not one.role}
    found: dict[str, list[str]] = {}
    for text in texts_with_empties(texts):
        try:
            fields = json.loads(text)
        except ValueError, RecursionError:  # another engine may have written anything
            continue
        for name in by_field.keys() & fields.keys() if isinstance(fields, dict) else ():
            if fields[name] is not None:
                found.setdefault(by_field[name], []).append(text)
    return {name: np.flatnonzero(as_numpy(pc.is_in(texts, pa.array(each, texts.type)))) for name, each in found.items()}
