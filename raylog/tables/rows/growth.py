"""Adds to a layout whatever it needs to hold decoded values exactly.

A new field gets a column, and a column is widened where Iceberg allows it. If none of a field's columns can hold a
value, the field gets a sibling column of the value's own type. Beyond ``FIELDS_MAX`` columns, the new fields of a
struct share one column of JSON text.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import reduce

import pyarrow as pa
import pyarrow.compute as pc

from raylog.tables.rows.column_names import OWN_PREFIX, STANDARD, Names, column_name, field_name
from raylog.tables.rows.filling import resembles, suits
from raylog.tables.rows.identities import Identity, matched
from raylog.tables.rows.layout import JSON, LIST, MAP, SCALAR, STRUCT, UNION, Column, Layout
from raylog.tables.rows.sources import OTHER, Source
from raylog.values import column_types
from raylog.values.column_types import normalised, widened
from raylog.values.exact_casts import exact_cast
from raylog.values.field_marks import BRANCH


class Growth:
    """A copy of a layout's columns, which grows to hold the values that it is shown."""

    def __init__(self, layout: Layout, own: pa.Schema, *, lowers_names: bool) -> None:
        """``own`` has the columns that are no fields of the values. Those that the layout lacks are added."""
        self.root = _copy(layout.root)
        self.root.children += [Column.of(one.name, one.type) for one in own if one.name not in layout.schema.names]
        self._own = {*STANDARD, *own.names, *(name for name in layout.schema.names if name.startswith(OWN_PREFIX))}
        self.changes = 0
        """Increases whenever a column is added or learns an identity."""
        self._lowers_names = lowers_names
        self._partition_names = layout.partition_names
        self._names: dict[int, Names] = {}
        of_values = (column for column in self.root.children if column.name not in self._own)
        self._field_count = sum(bool(one.name) for column in of_values for one in column.walk())

    def hold(self, struct: Column, source: Source) -> None:
        """Make a struct column hold all fields of ``source``."""
        families = struct.families()
        known = [family[0].identities for family in families]
        unclaimed = {
            Identity(field_name(first.name) if struct is self.root else first.name): at
            for at, (first, *_) in enumerate(families)
            if not first.identities and not (struct is self.root and first.name in self._own)
        }
        places = matched([field.identity for field in source.children], known, unclaimed)
        has_other = False
        for at, field in enumerate(source.children):
            if at in places:
                self._hold_field(struct, families[places[at]], field)
            elif self._field_count < column_types.FIELDS_MAX or field.identity.role not in ("", BRANCH):
                self._hold_field(struct, [], field)
            else:
                has_other |= not field.is_void
        if has_other and not any(OTHER in column.identities for column in struct.children):
            texts = Source(kind=SCALAR, values=pa.array([], pa.string()), identity=OTHER, meaning=JSON)
            self._hold_field(struct, [], texts)

    def _hold_field(self, struct: Column, family: list[Column], field: Source) -> None:
        if not family and (number := field.as_number()):
            self._hold_field(struct, family, number)
        for at, source in enumerate(field.alternatives()):
            if at == 0 and family and not family[0].identities:
                _adopt_meaning(family[0], source)
            if source.is_void or self._holds(family, source):
                continue
            self.changes += 1
            self._field_count += 1
            column = self._column(self._name(struct, family, field.identity, source), source)
            column.sibling_of = family[0].name if family else ""
            struct.children.append(column)
            family.append(column)
        if family and field.identity not in family[0].identities:
            self.changes += 1
            family[0].identities += (field.identity,)

    def _holds(self, columns: Sequence[Column], source: Source) -> bool:
        """Make the columns of one field hold all values between them. Return False if that needs another column."""
        if source.meaning == UNION:
            self._continue([column for column in columns if column.meaning != UNION], source.children)
        suited = [column for column in columns if suits(column, source)]
        if source.kind == STRUCT:
            for column in suited:
                self.hold(column, source)
            is_held = bool(suited)
        elif source.kind == SCALAR:
            is_held = _hold_scalars(suited, source)
        else:
            is_held = self._holds([column.children[0] for column in suited], source.children[0])
        unions = [column for column in columns if column.meaning == UNION and source.meaning != UNION]
        for union in unions:
            self.hold(union, source.as_union())
        return is_held or bool(unions)

    def _continue(self, columns: Sequence[Column], branches: Iterable[Source]) -> None:
        """Prepare the columns from before a field became a union for the branches that continue to fill them."""
        for branch in branches:
            source = branch.alternatives()[0]
            self._holds([column for column in columns if resembles(column, source)], source)

    def _column(self, name: str, source: Source) -> Column:
        column = Column(
            name=name, kind=source.kind, meaning=source.meaning, is_new=True, is_inferred=source.is_inferred
        )
        if source.kind == STRUCT:
            self.hold(column, source)
        elif source.kind == SCALAR:
            column.scalar = source.values.type
        else:
            column.children = [self._column("", source.children[0])]
            column.scalar = normalised(source.values.type.key_type) if source.kind == MAP else None
        return column

    def _name(self, struct: Column, family: Sequence[Column], identity: Identity, source: Source) -> str:
        is_top = struct is self.root
        if id(struct) not in self._names:
            self._names[id(struct)] = Names(
                [*(column.name for column in struct.children), *(self._partition_names if is_top else ())]
            )
        name = identity.name.rpartition(".")[2] if identity.role == BRANCH else identity.name
        if family and (not family[0].identities or any(one.name == identity.name for one in family[0].identities)):
            name = f"{family[0].name}_{source.label}"
        name = name.lower() if self._lowers_names else name
        return self._names[id(struct)].take(column_name(name) if is_top else name)


def _hold_scalars(columns: Sequence[Column], source: Source) -> bool:
    values = source.values
    for column in columns:
        column.meaning = column.meaning or source.meaning  # an integer's first unit excludes the others
        column.is_whole |= not source.is_inferred and pa.types.is_integer(values.type)
    if not columns or any(column.scalar == values.type for column in columns):
        return bool(columns)
    for column in columns:
        if not source.is_inferred and widened(column.scalar, values.type, is_new=column.is_new) == values.type:
            column.scalar = values.type
            return True
    exact = (exact_cast(values, column.scalar, is_json=source.is_inferred)[1] for column in columns)
    return not reduce(pc.or_, exact).false_count


def _adopt_meaning(column: Column, source: Source) -> None:
    """Assume that a column without identities has held JSON text if the field that claims it does."""
    if column.kind == source.kind and column.kind in (LIST, MAP):
        _adopt_meaning(column.children[0], source.children[0])
    elif column.type == pa.string() and source.meaning == JSON and not source.is_inferred:
        column.meaning = JSON


def _copy(column: Column) -> Column:
    return replace(column, children=list(map(_copy, column.children)), is_new=False, is_whole=False)
