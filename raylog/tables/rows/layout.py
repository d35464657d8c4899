"""A table's layout: its columns, and which field of the records each one holds.

A field has one column at first. If its type changes in a way that Iceberg forbids, it gains *sibling* columns. Rows
that fit a layout also fit every later one, until the committer rewrites the table (``raylog.tables.rewriting``).
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

import pyarrow as pa

from raylog.tables.rows.column_names import OWN_PREFIX, STANDARD, field_name
from raylog.tables.rows.identities import Identity
from raylog.values.column_types import is_list, normalised

STRUCT: Final = "struct"
LIST: Final = "list"
MAP: Final = "map"
SCALAR: Final = "scalar"

UNION: Final = "union"
JSON: Final = "json"

KeyFields = dict[str, dict[str, tuple[Identity, ...]]]
"""The identities that each field of the keys has had, by its record's path and its name in canonical keys."""


@dataclass(slots=True, kw_only=True)
class Column:
    """A column at any depth, or the elements of a list, or the values of a map."""

    name: str
    kind: str
    scalar: pa.DataType = None
    """The type of a scalar, or of a map's keys."""
    children: list[Column] = field(default_factory=list)
    """A struct's fields. A list or a map has one child."""
    meaning: str = ""
    """``UNION`` for a struct, ``JSON`` for a string or a unit for an integer, if one of them applies."""
    identities: tuple[Identity, ...] = ()
    """The identities that the column's field has had, oldest first. Siblings have none, nor do columns that a user or
    an earlier version of Raylog added, until a field claims them by name."""
    sibling_of: str = ""
    """The name of the field's first column, if this is a later one."""
    is_new: bool = field(default=False, compare=False)
    """Whether the running ``fit`` added the column, so that its type can still change freely."""
    is_inferred: bool = field(default=False, compare=False)
    """Whether a new column's type comes from JSON's syntax."""
    is_whole: bool = field(default=False, compare=False)
    """Whether a schema in the running ``fit`` declares the column's values as integers."""

    @classmethod
    def of(cls, name: str, type_: pa.DataType) -> Column:
        if pa.types.is_struct(type_):
            return cls(name=name, kind=STRUCT, children=[cls.of(one.name, one.type) for one in type_])
        if pa.types.is_map(type_):
            return cls(name=name, kind=MAP, scalar=normalised(type_.key_type), children=[cls.of("", type_.item_type)])
        if is_list(type_):
            return cls(name=name, kind=LIST, children=[cls.of("", type_.value_type)])
        return cls(name=name, kind=SCALAR, scalar=normalised(type_))

    @property
    def type(self) -> pa.DataType:
        if self.kind == STRUCT:
            return pa.struct([(child.name, child.type) for child in self.children])
        return self.scalar if self.kind == SCALAR else self.around(self.children[0].type)

    def around(self, items: pa.DataType) -> pa.DataType:
        """Return the type of this list or map, given the type of its items."""
        return pa.map_(self.scalar, items) if self.kind == MAP else pa.list_(pa.field("element", items))

    def families(self) -> list[list[Column]]:
        """Return the columns of each field of this struct: the first one, followed by its siblings."""
        found = {child.name: [child] for child in self.children if not child.sibling_of}
        for child in self.children:
            if child.sibling_of:
                found[child.sibling_of].append(child)
        return list(found.values())

    def walk(self) -> Iterator[Column]:
        yield self
        for child in self.children:
            yield from child.walk()


@dataclass(frozen=True)
class Layout:
    root: Column
    """The struct of all columns. Only ``fit`` changes columns, in its own copy."""
    record_type: str = ""
    """The first ``Part.record_type`` that the table received."""
    partition_names: frozenset[str] = field(default=frozenset(), compare=False)
    """The names of the table's partition fields, which Iceberg denies to new columns."""
    has_raw_keys: bool = False
    """Whether an upsert table's first keys only resembled schema ids. Its keys are then never looked up, so that a
    schema that is registered later cannot change their identity."""
    key_fields: KeyFields = field(default_factory=dict)

    @classmethod
    def of(cls, schema: pa.Schema) -> Layout:
        """Return the layout of a table without stored identities."""
        return cls(Column.of("", pa.struct(schema)))

    @cached_property
    def schema(self) -> pa.Schema:
        return pa.schema(self.root.type)

    @cached_property
    def fields(self) -> pa.StructType:
        """The fields of the records' values, under their names in the records, each with its first column's type."""
        return _source_type(self.root, is_top=True)

    def names_of(self, name: str) -> list[str]:
        """Return the top-level columns that hold the values' field ``name``."""
        found = [family for family in self.root.families() if name in _source_names(family[0], is_top=True)]
        return [column.name for column in found[-1]] if found else []


def _source_names(column: Column, *, is_top: bool) -> list[str]:
    if column.identities:
        return [identity.name for identity in column.identities if not identity.role]
    if column.sibling_of or (is_top and (column.name in STANDARD or column.name.startswith(OWN_PREFIX))):
        return []
    return [field_name(column.name) if is_top else column.name]


def _source_type(column: Column, *, is_top: bool = False) -> pa.DataType:
    if column.kind == STRUCT:
        types = [(_source_names(child, is_top=is_top), _source_type(child)) for child in column.children]
        return pa.struct({name: type_ for names, type_ in types for name in names})
    if column.kind == SCALAR:
        return pa.json_() if column.meaning == JSON else column.scalar
    return column.around(_source_type(column.children[0]))
