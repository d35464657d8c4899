"""Converts parsed JSON values to Arrow arrays of their own types, one column at a time. No value is rejected.

Values of different types become ``variants``. Object keys that are data, such as user ids, do not become fields: such
objects become maps, or keep those keys in the JSON text field ``_other``.
"""

import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from decimal import Decimal
from functools import partial
from itertools import chain, repeat
from types import NoneType
from typing import Any, Final

import numpy as np
import pyarrow as pa

from raylog.values import column_types
from raylog.values.field_marks import OTHER
from raylog.values.json_objects import Fraction, Verbatim, written
from raylog.values.logical_types import DECIMAL, DIGITS_MAX
from raylog.values.shapes import ANY, Shape
from raylog.values.variants import JSON_TEXT, collections_of, spread, struct_of_variants

_INFERRED_DEPTH_MAX: Final = 20
"""Deeper undeclared values become JSON text. DuckDB needs most of a minute for one list that is nested 32 deep."""
_SCALARS: Final[dict[type, pa.DataType]] = {
    bool: pa.bool_(),
    int: pa.int64(),
    float: pa.float64(),
    str: pa.string(),
    Decimal: pa.decimal128(DIGITS_MAX, 0),
}
_SPARSE: Final = 4
"""Objects are sparse if they have more than this many times as many distinct keys as the average one has."""
_NAMES_MAX: Final = 500
_NUMBERED_NAMES_MAX: Final = 100
"""Beyond this many distinct keys, or keys with a digit, the rare new keys of sparse objects count as ids."""
_USES_MIN: Final = 8
"""A key is rare unless at least this many objects have it, and half of all."""
_DIGIT: Final = re.compile(r"\d")
_UNUSABLE: Final = re.compile("[\0\ud800-\udfff]")
_SURROGATE: Final = re.compile("[\ud800-\udfff]")


class Shredder:
    """Converts the values at one position of many JSON documents, and remembers the types that they had."""

    def __init__(self, shape: Shape, parent: Shredder | None = None) -> None:
        self._shape = shape
        self._root: Shredder = parent._root if parent else self
        self._depth: int = parent._depth + 1 if parent else 0
        self._may_nest = self._depth < _INFERRED_DEPTH_MAX or bool(shape.fields or shape.items)
        self._new_fields = 0
        """At the root, the number of fields at any depth that the shape lacks."""
        self._ids_seen: set[str] = set()
        """The first ids, which help to recognise those of a later, smaller piece."""
        self._kinds: Counter[type] = Counter()
        self._fields: dict[str, Shredder] = {}
        self._items: Shredder | None = None
        self._map_values = Shredder(shape.values, self) if parent and shape.values and not shape.fields else None

    def usual_type(self, *, allows_any_map: bool) -> pa.DataType:
        """Return the type that most values have had so far, with null in place of what Arrow's parser cannot read.

        Unless ``allows_any_map``, that includes the maps that no schema declares.
        """
        inner = partial(Shredder.usual_type, allows_any_map=allows_any_map)
        kind = max(self._kinds, key=self._kinds.__getitem__, default=NoneType)
        if kind is dict and not self._map_values:
            return pa.struct({name: inner(field) for name, field in self._fields.items()})
        if kind is dict and self._map_values and (allows_any_map or self._map_values._shape.is_declared):
            return pa.map_(pa.string(), inner(self._map_values))
        if kind is list and self._items:
            return pa.list_(inner(self._items))
        if kind is int and float in self._kinds:
            return pa.float64()
        return _SCALARS[kind] if kind in (bool, int, float, str) else pa.null()

    @property
    def shape(self) -> Shape:
        """The given shape, in which untyped numbers are floats if any of them has had a fraction."""
        shape = self._shape
        if shape.scalar is None and float in self._kinds:
            shape = replace(shape, scalar=pa.float64(), is_declared=False)
        fields = {name: field.shape for name, field in self._fields.items()}
        return replace(
            shape,
            fields={**(shape.fields or {}), **fields} if fields else shape.fields,
            items=self._items.shape if self._items else shape.items,
            values=self._map_values.shape if self._map_values else shape.values,
        )

    def variants(self, values: list[Any]) -> list[pa.Array]:
        """Return one array for each type that occurs in ``values``, in the order of first occurrence."""
        if self._shape.is_pair:
            values = [
                {"key": one[0], "value": one[1]} if type(one) is list and len(one) == 2 else one for one in values
            ]
        kinds = set(map(type, values))
        if kinds in ({dict}, {list}) and self._may_nest:
            return self._of_kind(kinds.pop(), values)
        kinds.discard(NoneType)
        if not kinds:
            return [pa.nulls(len(values))]
        has_floats = float in kinds or Fraction in kinds
        if kinds == {int, float} or (len(kinds) == 1 and kinds <= _SCALARS.keys()):
            with suppress(ValueError, OverflowError):  # a long integer or a lone surrogate
                return self._of_kind(float if has_floats else next(iter(kinds)), values)
        places: defaultdict[type, list[int]] = defaultdict(list)
        for at, value in enumerate(values):
            if value is not None:
                places[self._kind(value, has_floats)].append(at)
        made = []
        for kind, positions in places.items():
            chosen = [values[at] for at in positions]
            if kind is float and Fraction in kinds:
                chosen = [float(one.text) if type(one) is Fraction else one for one in chosen]
            made += [spread(one, positions, len(values)) for one in self._of_kind(kind, chosen)]
        return made

    def _kind(self, value: Any, has_floats: bool) -> type:
        """Return the Python type that stands for the value's column type. ``Verbatim`` stands for JSON text."""
        kind: type = type(value)
        if kind is dict or kind is list:
            return kind if self._may_nest else Verbatim
        if kind is str:
            return str if value.isascii() or not _SURROGATE.search(value) else Verbatim
        if kind is int:
            if has_floats and abs(value) <= 2**53:
                return float
            return int if -(2**63) <= value < 2**63 else Decimal if abs(value) < 10**DIGITS_MAX else Verbatim
        if kind is Fraction:
            overflows = math.isinf(float(value.text)) and value.text[-1].isdigit()
            return Verbatim if overflows or self._shape.encoding == DECIMAL else float
        return kind

    def _of_kind(self, kind: type, values: list[Any]) -> list[pa.Array]:
        if kind is dict:
            made = self._objects(values)
        elif kind is list:
            self._items = self._items or Shredder(self._shape.items or ANY, self)
            made = _collections(values, self._items.variants(list(chain.from_iterable(values))), None)
        else:
            made = [json_texts(values) if kind is Verbatim else pa.array(values, _SCALARS[kind])]
        self._kinds[kind] += sum(len(one) - one.null_count for one in made)
        return made

    def _objects(self, objects: list[dict[str, Any]]) -> list[pa.Array]:
        if self._map_values:
            return _maps(objects, self._map_values)
        names = set(chain.from_iterable(objects))
        if not names <= self._fields.keys():
            uses = Counter(chain.from_iterable(objects))
            ids = self._ids(uses, len(objects))
            self._ids_seen = self._ids_seen or ids
            if names and ids >= names and self._depth and not self._fields and not self._shape.fields:
                self._map_values = Shredder(ANY, self)
                return _maps(objects, self._map_values)
            self._add_fields([name for name in uses if name not in ids and name not in self._fields])
        return [struct_of_variants(self._columns(objects, names), pa.repeat(False, len(objects)))]

    def _ids(self, uses: Counter[str], object_count: int) -> set[str]:
        """Return the new keys that seem to be data. ``uses`` counts the objects that have each key."""
        known = {*self._fields, *(self._shape.fields or ())}
        names = known.union(uses, self._ids_seen)
        if len(names) * object_count <= _SPARSE * uses.total():
            return set()
        numbered = set(filter(_DIGIT.search, names))
        if len(names) - len(numbered) <= _NAMES_MAX:
            names = numbered if len(numbered) > _NUMBERED_NAMES_MAX else set()
        usual = max(_USES_MIN, object_count / 2)
        return {name for name in names - known if uses[name] < usual}

    def _add_fields(self, names: list[str]) -> None:
        for name in names:
            is_new = name not in (self._shape.fields or ())
            if not is_new or (self._root._new_fields < column_types.FIELDS_MAX and not _UNUSABLE.search(name)):
                self._root._new_fields += is_new
                self._fields[name] = Shredder(self._shape.field(name), self)

    def _columns(self, objects: list[dict[str, Any]], names: set[str]) -> Iterator[tuple[pa.Field, list[pa.Array]]]:
        fields = {name: field for name, field in self._fields.items() if name in names}
        if len(fields) * len(objects) <= _SPARSE * sum(map(len, objects)):
            for name, field in fields.items():
                yield pa.field(name, pa.null()), field.variants(list(map(dict.get, objects, repeat(name))))
        else:
            places = defaultdict(list)
            for at, one in enumerate(objects):
                for name in one:
                    places[name].append(at)
            for name, field in fields.items():
                found = field.variants([objects[at][name] for at in places[name]])
                yield pa.field(name, pa.null()), [spread(one, places[name], len(objects)) for one in found]
        if len(fields) < len(names):
            others = [{name: each for name, each in one.items() if name not in fields} or None for one in objects]
            yield OTHER, [json_texts(others)]


def _maps(objects: list[dict[str, Any]], values: Shredder) -> list[pa.Array]:
    try:
        keys = pa.array(list(chain.from_iterable(objects)), pa.string())
    except UnicodeError:
        odd = [one if any(map(_SURROGATE.search, one)) else None for one in objects]
        plain = [at for at, one in enumerate(odd) if one is None]
        made = _maps([objects[at] for at in plain], values)
        return [*(spread(one, plain, len(objects)) for one in made), json_texts(odd)]
    return _collections(objects, values.variants(list(chain.from_iterable(map(dict.values, objects)))), keys)


def _collections(values: list[Any], items: list[pa.Array], keys: pa.Array | None) -> list[pa.Array]:
    offsets = np.fromiter(chain([0], map(len, values)), np.int32).cumsum()
    made, is_mixed = collections_of(offsets, np.ones(len(values), bool), items, keys)
    if is_mixed.any():
        made.append(json_texts([one if mixed else None for one, mixed in zip(values, is_mixed, strict=True)]))
    return made


def json_texts(values: list[Any]) -> pa.Array:
    return JSON_TEXT.wrap_array(pa.array([None if one is None else written(one) for one in values], pa.string()))
