"""Prepares decoded values for a table: a tree like that of its columns, with only the types that Iceberg has."""

import json
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from raylog.tables.rows.identities import Identity
from raylog.tables.rows.layout import JSON, LIST, MAP, SCALAR, STRUCT, UNION
from raylog.values import field_marks as marks
from raylog.values.allowance import FIELD_BYTES, spend
from raylog.values.column_types import is_list, normalised
from raylog.values.exact_casts import readable_times
from raylog.values.field_marks import mark
from raylog.values.json_text import json_text

VARIANTS: Final = "variants"
OTHER: Final = Identity(marks.OTHER.name, marks.REST)
_LEVELS_MAX: Final = 54
"""Deeper values become JSON text, because Arrow exchanges no type of over 64 levels. A list or map counts twice."""
_STORED_AS: Final = {
    **dict.fromkeys((pa.int8(), pa.int16(), pa.uint8(), pa.uint16()), pa.int32()),
    pa.uint32(): pa.int64(),
    pa.uint64(): pa.decimal128(20, 0),
}
_LABELS: Final = {pa.int32(): "int", pa.int64(): "long", pa.bool_(): "boolean", pa.date32(): "date"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Source:
    """The values of one field, or the items of a list or map."""

    kind: str
    """The kind of column for the values, or ``VARIANTS``."""
    values: pa.Array
    children: list[Source] = field(default_factory=list)
    identity: Identity = Identity("")  # noqa: RUF009  (a tuple)
    meaning: str = ""
    """See ``Column.meaning``."""
    type_name: str = ""
    is_inferred: bool = False
    """Whether the values' types come from JSON's syntax, rather than from a schema."""

    @property
    def is_void(self) -> bool:
        """Whether the type has no scalar, and so cannot be that of a column."""
        if self.kind == SCALAR:
            return bool(pa.types.is_null(self.values.type))
        return all(child.is_void for child in self.children)

    @property
    def label(self) -> str:
        """A word for the type, for use in a column's name."""
        if self.kind in (LIST, MAP):
            return f"{self.children[0].label}_{self.kind}"
        if self.meaning or self.kind != SCALAR:
            return self.meaning.replace("-", "_") or self.kind
        type_ = self.values.type
        return _LABELS.get(type_) or str(type_).partition("[")[0].partition("128")[0].partition("_")[0]

    def alternatives(self) -> list[Source]:
        """Return one source for each variant, also of the items of a list or map."""
        if self.kind == VARIANTS:
            return [one for child in self.children for one in child.alternatives()]
        if self.kind in (LIST, MAP):
            return [replace(self, children=[items]) for items in self.children[0].alternatives()]
        return [self]

    def as_number(self) -> Source | None:
        """Return a source without values that declares one numeric column for a union of numbers, which queries can
        sum. Return None for other types."""
        if self.kind in (LIST, MAP):
            items = self.children[0].as_number()
            return items and replace(self, children=[items])
        types = {branch.values.type for branch in self.children} if self.meaning == UNION else set()
        if not types or not types <= {pa.int32(), pa.int64(), pa.float32(), pa.float64()}:
            return None
        type_ = pa.int64() if all(map(pa.types.is_integer, types)) else pa.float64()
        return Source(kind=SCALAR, values=pa.array([], type_), identity=self.identity)

    def as_union(self) -> Source:
        """Return the values as a union that has only the branches of their types."""
        found: dict[str, list[Source]] = {}
        for one in self.children if self.kind == VARIANTS else [self]:
            found.setdefault(one.type_name or (one.label if one.kind == SCALAR else one.kind), []).append(one)
        branches = [replace(_variants(each), identity=Identity(name, marks.BRANCH)) for name, each in found.items()]
        return Source(kind=STRUCT, meaning=UNION, values=self.values, children=branches)

    def within(self, levels: int = _LEVELS_MAX) -> Source:
        """Return the source with JSON text in place of whatever is nested more than ``levels`` deep."""
        if self.kind == SCALAR:
            return self
        if levels > 0:
            left = levels - {VARIANTS: 0, STRUCT: 1}.get(self.kind, 2)
            return replace(self, children=[child.within(left) for child in self.children])
        texts = [None if one is None else json_text(one) for one in _python_values(self)]
        return replace(self, kind=SCALAR, meaning=JSON, values=pa.array(texts, pa.string()), children=[])


def source_of(of: pa.Field, values: pa.Array, *, is_inferred: bool = False) -> Source:
    """Return the source for ``values``, which have the type and the marks of the field ``of``."""
    type_ = of.type
    source = Source(kind=SCALAR, values=values, type_name=mark(of, marks.TYPE_NAME), is_inferred=is_inferred)
    if pa.types.is_struct(type_):
        children = [source_of(*each, is_inferred=is_inferred) for each in zip(type_, values.flatten(), strict=True)]
        role = marks.role_of(type_)
        if role == marks.VARIANT:
            return _variants([replace(child, type_name=source.type_name) for child in children])
        meaning = UNION if role == marks.BRANCH else ""
        return replace(source, kind=STRUCT, meaning=meaning, children=_identified(type_, children))
    if pa.types.is_map(type_) or is_list(type_):
        if values.offset or (len(values) and values.offsets[-1].as_py() != len(values.values)):
            values = pa.concat_arrays([values])  # a slice still has all items of the original array
        is_map = pa.types.is_map(type_)
        inner = (type_.item_field, values.items) if is_map else (type_.value_field, values.values)
        items = source_of(*inner, is_inferred=is_inferred)
        return replace(source, kind=MAP if is_map else LIST, values=values, children=[items])
    if isinstance(type_, pa.JsonType):
        return replace(source, values=values.storage, meaning=JSON)
    if pa.types.is_timestamp(type_) or pa.types.is_date32(type_):
        times, counts = readable_times(values)
        unit = f"epoch-{getattr(type_, 'unit', 'days')}"
        return _variants([replace(source, values=times), replace(source, values=counts, meaning=unit)])
    return replace(
        source, values=values.cast(_STORED_AS.get(type_, normalised(type_))), meaning=mark(of, marks.MEANING)
    )


def _variants(sources: list[Source]) -> Source:
    sources = [one for source in sources for one in (source.children if source.kind == VARIANTS else [source])]
    used = [sources[0], *(one for one in sources[1:] if one.values.null_count < len(one.values))]
    if len(used) == 1:
        return used[0]
    is_set = pc.coalesce(*(pc.true_unless_null(one.values) for one in used))
    return Source(kind=VARIANTS, values=is_set, children=used)


def _identified(fields: pa.StructType, sources: list[Source]) -> list[Source]:
    """Return a struct's fields with their identities. The fields of a repeated name become variants of one field."""
    found: dict[Identity, list[Source]] = {}
    for identity, source in zip(identities_of(fields), sources, strict=True):
        found.setdefault(identity, []).append(source)
    return [replace(_variants(each), identity=identity) for identity, each in found.items()]


def identities_of(fields: pa.StructType) -> list[Identity]:
    found = []
    for one in fields:
        aliases = tuple(alias for alias in json.loads(mark(one, marks.ALIASES) or "[]") if alias != one.name)
        number = int(mark(one, marks.NUMBER) or 0)
        found.append(Identity(one.name, mark(one, marks.ROLE), mark(one, marks.MESSAGE), number, aliases))
    former = {alias for identity in found for alias in identity.aliases}
    return [identity._replace(reuses_name=identity.name in former) for identity in found]


def python_objects(fields: Sequence[Source]) -> list[dict[str, Any]]:
    """Return each row's fields that are not null, by name."""
    objects: list[dict[str, Any]] = [{} for _ in range(len(fields[0].values))]
    for source in fields:
        spend((len(source.values) - source.values.null_count) * (FIELD_BYTES + len(source.identity.name)))
        for found, value in zip(objects, _python_values(source), strict=True):
            if value is not None:
                found.update(value if source.identity == OTHER else {source.identity.name: value})
    return objects


def _python_values(source: Source) -> list[Any]:
    values = source.values
    if values.null_count == len(values):
        return [None] * len(values)
    if source.kind == SCALAR:
        return [json.loads(one) if one and source.meaning == JSON else one for one in values.to_pylist()]
    if source.kind == VARIANTS:  # of two representations, the later one is the exact one
        rows = zip(*map(_python_values, reversed(source.children)), strict=True)
        return [next((one for one in row if one is not None), None) for row in rows]
    found: list[Any]
    if source.kind == STRUCT:
        found = python_objects(source.children) if source.children else [{}] * len(values)
    else:
        items = _python_values(source.children[0])
        if source.kind == MAP:
            items = list(zip(map(str, values.keys.to_pylist()), items, strict=True))
        found = [items[start:end] for start, end in pairwise(values.offsets.to_pylist())]
        found = list(map(dict, found)) if source.kind == MAP else found
    return [one if is_valid else None for one, is_valid in zip(found, values.is_valid().to_pylist(), strict=True)]
