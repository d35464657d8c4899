"""Stores a layout in its Iceberg table: the columns in the schema, and the rest in the property ``raylog.layout``.

The property refers to columns by field id, so a column that a user renames keeps its field. If a user drops a column,
the next record with that field adds a new one.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from itertools import count, zip_longest
from typing import TYPE_CHECKING, Any, Final

from pyiceberg.io.pyarrow import _ConvertToIcebergWithoutIDs, schema_to_pyarrow, visit_pyarrow
from pyiceberg.schema import Schema
from pyiceberg.table.update import (
    AddSchemaUpdate,
    AssertCurrentSchemaId,
    AssertLastAssignedFieldId,
    SetCurrentSchemaUpdate,
)
from pyiceberg.types import IcebergType, ListType, MapType, NestedField, StructType

from raylog.tables.rows.displaced import Path
from raylog.tables.rows.identities import Identity
from raylog.tables.rows.layout import LIST, SCALAR, STRUCT, Column, Layout
from raylog.tables.rows.widening import is_widening
from raylog.values.column_types import normalised

if TYPE_CHECKING:
    from pyiceberg.table import Transaction
    from pyiceberg.table.metadata import TableMetadata

_PROPERTY: Final = "raylog.layout"


def layout_of(metadata: TableMetadata) -> Layout:
    stored = json.loads(metadata.properties.get(_PROPERTY, "{}"))
    schema = metadata.schema()
    root = Layout.of(schema.as_arrow()).root
    _restore(root, schema.as_struct(), stored.get("columns", {}))
    partition_names = frozenset(field.name for spec in metadata.partition_specs for field in spec.fields)
    key_fields = {
        path: {name: tuple(map(_identity, each)) for name, each in fields.items()}
        for path, fields in stored.get("key_fields", {}).items()
    }
    return Layout(root, stored.get("record_type", ""), partition_names, stored.get("has_raw_keys", False), key_fields)


def field_at(metadata: TableMetadata, path: Path) -> NestedField | None:
    field: NestedField | None = None
    type_ = metadata.schema().as_struct()
    for name in path:
        if (field := next((one for one in _children(type_) if not name or one.name == name), None)) is None:
            break
        type_ = field.field_type
    return field


def evolve(change: Transaction, layout: Layout) -> None:
    """Give a table the ``layout``, which ``fit`` must have derived from its current one. A column that has been
    ``widened`` gets a new field id, so the caller must rewrite its files."""
    present = layout_of(change.table_metadata)
    if present == layout:
        return
    if present.schema != layout.schema:
        _set_schema(change, layout)
    columns = dict(_entries(layout.root, change.table_metadata.schema().as_struct()))
    stored = {"record_type": layout.record_type, "has_raw_keys": layout.has_raw_keys, "columns": columns}
    stored["key_fields"] = {
        path: {name: [_without_defaults(one._asdict()) for one in each] for name, each in fields.items()}
        for path, fields in layout.key_fields.items()
    }
    change.set_properties({_PROPERTY: json.dumps(stored, separators=(",", ":"))})


def _set_schema(change: Transaction, layout: Layout) -> None:
    """pyiceberg's ``update_schema`` is unsuitable: it finds columns by dotted names, which are ambiguous in a map of
    structs that have a field ``value``."""
    metadata = change.table_metadata
    old = metadata.schema()
    new = Schema(
        *_iceberg_type(layout.root, old.as_struct(), count(metadata.last_column_id + 1)).fields,
        schema_id=1 + max(schema.schema_id for schema in metadata.schemas),
        identifier_field_ids=old.identifier_field_ids,
    )
    change._apply(
        (AddSchemaUpdate(schema=new), SetCurrentSchemaUpdate(schema_id=-1)),
        (
            AssertCurrentSchemaId(current_schema_id=old.schema_id),
            AssertLastAssignedFieldId(last_assigned_field_id=metadata.last_column_id),
        ),
    )


def _iceberg_type(column: Column, old: Any, ids: Iterator[int]) -> Any:
    """Return a column's type, with the field ids of its ``old`` type, if it has one, and ``ids`` for new fields."""
    if column.kind == SCALAR:
        is_same = old is not None and normalised(schema_to_pyarrow(old)) == column.scalar
        return old if is_same else _scalar_type(column)
    fields = []
    for child, field in zip_longest(column.children, _children(old)):
        if field is None:
            fields.append(NestedField(next(ids), child.name, _iceberg_type(child, None, ids), required=False))
        elif column.kind == STRUCT and _is_replaced(field, child):
            fields.append(NestedField(next(ids), child.name, _iceberg_type(child, None, ids), False, field.doc))
        else:
            assert column.kind != STRUCT or child.name == field.name, "the layout stems from another schema"
            fields.append(field.model_copy(update={"field_type": _iceberg_type(child, field.field_type, ids)}))
    if column.kind == STRUCT:
        return StructType(*fields)
    items = fields[0].field_id, fields[0].field_type, fields[0].required
    if column.kind == LIST:
        return ListType(*items)
    keys = (next(ids), _scalar_type(column)) if old is None else (old.key_id, old.key_type)
    return MapType(*keys, *items)


def _is_replaced(field: NestedField, column: Column) -> bool:
    return column.kind != STRUCT and is_widening(Column.of("", schema_to_pyarrow(field.field_type)), column)


def _scalar_type(column: Column) -> Any:
    return visit_pyarrow(column.scalar, _ConvertToIcebergWithoutIDs())


def _children(type_: IcebergType) -> Sequence[NestedField]:
    if isinstance(type_, ListType):
        return [type_.element_field]
    if isinstance(type_, MapType):
        return [type_.value_field]
    return type_.fields if isinstance(type_, StructType) else []


def _entries(parent: Column, type_: IcebergType) -> Iterator[tuple[int, dict[str, Any]]]:
    ids = {field.name: field.field_id for field in _children(type_)}
    for column, field in zip(parent.children, _children(type_), strict=True):
        identities = [_without_defaults(identity._asdict()) for identity in column.identities]
        entry = {"fields": identities, "sibling_of": ids.get(column.sibling_of), "meaning": column.meaning}
        if entry := _without_defaults(entry):
            yield field.field_id, entry
        yield from _entries(column, field.field_type)


def _without_defaults(entry: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in entry.items() if value}


def _restore(parent: Column, type_: IcebergType, entries: Mapping[str, Any]) -> None:
    names = {field.field_id: field.name for field in _children(type_)}
    for column, field in zip(parent.children, _children(type_), strict=True):
        entry = entries.get(str(field.field_id), {})
        column.meaning = entry.get("meaning", "")
        first = entry.get("sibling_of", field.field_id)
        # If a user has dropped a field's first column, its next sibling takes over.
        if parent.kind == STRUCT and names.setdefault(first, column.name) != column.name:
            column.sibling_of = names[first]
        else:
            column.identities = tuple(map(_identity, entries.get(str(first), {}).get("fields", ())))
        _restore(column, field.field_type, entries)


def _identity(stored: Mapping[str, Any]) -> Identity:
    return Identity(**{"name": "", **stored, "aliases": tuple(stored.get("aliases", ()))})
