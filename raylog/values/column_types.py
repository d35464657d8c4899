"""Schema evolution rules: merges a table's column types with the types of new values.

A column keeps its type, or is widened where Iceberg allows that. A value that would need any other change is rejected.
"""

import re
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final, NamedTuple, Protocol

import pyarrow as pa

FIELDS_MAX: Final = 1_000
"""The maximum number of fields, including nested ones. Objects keyed by ids would otherwise add millions of columns."""
NESTING_MAX: Final = 50
"""The maximum depth of nested columns."""
_EXPANDED_TYPES_MAX: Final = 100_000
"""The maximum number of types in an expanded schema. Far above ``FIELDS_MAX``, as a dataset may have more columns."""
_ESCAPED_CHARACTER: Final = re.compile(r"(^|(?<=\.))\d|[^\w.]")
"""Matches the characters that Iceberg escapes in a data file's column names: leading digits and special characters."""
_WIDER: Final = {(pa.int32(), pa.int64()), (pa.float32(), pa.float64())}


class MisfitError(Exception):
    """A value cannot be decoded or does not match the column types. The message gives the reason."""


class ExpansionBudget:
    """Bounds the work of converting one Avro or JSON schema to columns.

    A shared type is expanded at every use, so 30 definitions that each use the next twice would yield a billion fields.
    """

    def __init__(self) -> None:
        self._types = 0

    def count_type(self) -> None:
        """Count one use of a type while a schema is converted to columns. Raises MisfitError once the count exceeds the
        limit for one schema."""
        self._types += 1
        if self._types > _EXPANDED_TYPES_MAX:
            raise MisfitError(f"it has more than {_EXPANDED_TYPES_MAX:,} types, counting each use of a shared type.")


class WriterSchema(Protocol):
    """The schema with which a value was written."""

    @property
    def fields(self) -> pa.StructType: ...

    def read(self, value: bytes, start: int) -> Any:
        """Decode the record that begins at byte ``start`` of the value. Raises MisfitError if the bytes do not match
        the schema."""
        ...


SchemaOf = Callable[[bytes], tuple[WriterSchema, int]]
"""Returns a value's schema and the byte position of its record. Raises MisfitError or RetryError. The result must
depend only on the bytes before that position."""


def widened(present: pa.DataType, declared: pa.DataType, *, is_new: bool = False) -> pa.DataType:
    """Evolve the existing column type ``present`` to accommodate a schema's type ``declared``, and return the result.

    New fields are added, and types are widened where Iceberg allows it, such as int32 to int64. ``is_new`` means that
    no table stores the type yet, so integers may also become floats.
    """
    wider = partial(widened, is_new=is_new)
    if pa.types.is_struct(present) and pa.types.is_struct(declared):
        fields = {field.name: field for field in present}
        for field in declared:
            there = fields.get(field.name)
            fields[field.name] = field if there is None else there.with_type(wider(there.type, field.type))
        return pa.struct(fields.values())
    if is_list(present) and is_list(declared):
        return pa.list_(present.value_field.with_type(wider(present.value_type, declared.value_type)))
    if pa.types.is_map(present) and pa.types.is_map(declared):
        return pa.map_(present.key_type, wider(present.item_type, declared.item_type))
    if is_new and _is_number(present) and _is_number(declared) and present != declared:
        return pa.int64() if pa.types.is_integer(present) and pa.types.is_integer(declared) else pa.float64()
    return declared if (present, declared) in _WIDER or _has_more_digits(declared, present) else present


def _has_more_digits(one: pa.DataType, other: pa.DataType) -> bool:
    """Return whether both types are decimals with the same scale, and ``one`` has the higher precision."""
    are_decimals = pa.types.is_decimal(one) and pa.types.is_decimal(other)
    return bool(are_decimals and one.scale == other.scale and one.precision > other.precision)


def validate_names(fields: pa.StructType) -> pa.StructType:
    """Return ``fields`` unchanged if they can be a table's columns.

    Raises MisfitError if there are too many, if a name is empty, or if query engines cannot tell two names apart.
    """
    found = list(_names(fields))
    names = [_plain(one.full) for one in found]
    if sum(not one.is_items for one in found) > FIELDS_MAX:
        raise MisfitError(f"There are more than {FIELDS_MAX} fields: a schema can say which ones become columns.")
    short = {_plain(one.short) for one in found if one.short != one.full}
    with_dots = {name for name, one in zip(names, found, strict=True) if one.has_dot}
    if len(set(names)) < len(names) or not short.isdisjoint(with_dots):
        raise MisfitError("Two fields have the same name to engines, which ignore capitals and escape signs.")
    return fields


def _plain(name: str) -> str:
    return _ESCAPED_CHARACTER.sub(_escaped, name.lower())


def _escaped(sign: re.Match[str]) -> str:
    return f"_{sign[0]}" if sign[0].isdigit() else f"_x{ord(sign[0]):x}"


def merge_types(
    known: pa.DataType, found: pa.DataType, path: str, is_closed: bool, is_fixed: bool = True
) -> pa.DataType:
    """Return the column type ``known``, extended to hold values of the type ``found``. Raises MisfitError if it cannot.

    New struct fields are added, or rejected if ``is_closed``. An int64 column may become float64 unless ``is_fixed``.
    ``path`` names the field in error messages.
    """
    if is_empty(found):
        return known
    if pa.types.is_struct(known) and pa.types.is_struct(found):
        return _merge_fields(known, found, path, is_closed)
    if is_list(known) and is_list(found):
        element = known.value_field
        of_items = merge_types(element.type, found.value_type, f"{path}[]", is_closed, _is_fixed(element, is_closed))
        return known if of_items == element.type else pa.list_(element.with_type(of_items))
    if pa.types.is_map(known) and pa.types.is_map(found):
        of_items = merge_types(known.item_type, found.item_type, f"{path}[]", is_closed)
        return known if of_items == known.item_type else pa.map_(known.key_type, of_items)
    if not is_fixed and {known, found} == {pa.int64(), pa.float64()}:
        return pa.float64()
    if not _accepts(known, found):
        raise MisfitError(f"The field '{path}' takes {normalised(known)}, and not {found}.")
    return known


def _merge_fields(known: pa.StructType, found: pa.StructType, path: str, is_closed: bool) -> pa.StructType:
    fields = {field.name: field for field in known}
    for field in found:
        name = f"{path}.{field.name}".removeprefix(".")
        present = fields.get(field.name)
        if present is not None:
            is_fixed = _is_fixed(present, is_closed)
            fields[field.name] = present.with_type(merge_types(present.type, field.type, name, is_closed, is_fixed))
        elif not is_empty(field.type):
            if is_closed:
                raise MisfitError(f"There is no field '{name}'.")
            fields[field.name] = pa.field(field.name, without_nulls(field.type))
    return pa.struct(fields.values())


def _is_fixed(field: pa.Field, is_closed: bool) -> bool:
    return is_closed or field.metadata is not None


def _accepts(known: pa.DataType, found: pa.DataType) -> bool:
    """Return whether values of type ``found`` may be cast to a column of type ``known``.

    This compares only the types. An individual value can still fail in the cast, for example by overflowing.
    """
    known, found = normalised(known), normalised(found)
    if known == found or {known, found} == {pa.string(), pa.binary()}:
        return True
    if pa.types.is_string(found):
        return bool(pa.types.is_timestamp(known) or pa.types.is_date(known))
    are_decimals = pa.types.is_decimal(known) and pa.types.is_decimal(found)
    return are_decimals or (_is_number(known) and _is_number(found))


def _is_number(type_: pa.DataType) -> bool:
    return bool(pa.types.is_integer(type_) or pa.types.is_floating(type_))


def normalised(type_: pa.DataType) -> pa.DataType:
    """Map Arrow's large string and binary types, which Iceberg tables report, to their ordinary equivalents."""
    if pa.types.is_large_string(type_):
        return pa.string()
    if pa.types.is_large_binary(type_):
        return pa.binary()
    return type_


def as_found(wanted: pa.DataType, found: pa.DataType) -> pa.DataType:
    """Return the intermediate Arrow type for converting input values to a column. It has the fields of the column type
    ``wanted``, but the scalar types of the input type ``found``.

    Values are first loaded into this type unchanged, so that the later cast to ``wanted`` can detect any that do not
    fit. Fields that are absent from the input keep their type from ``wanted``.
    """
    if pa.types.is_struct(wanted) and pa.types.is_struct(found):
        there = {field.name: field.type for field in found}
        return pa.struct([field.with_type(as_found(field.type, there.get(field.name, pa.null()))) for field in wanted])
    if is_list(wanted) and is_list(found):
        return pa.list_(wanted.value_field.with_type(as_found(wanted.value_type, found.value_type)))
    if pa.types.is_map(wanted) and pa.types.is_map(found):
        return pa.map_(wanted.key_type, as_found(wanted.item_type, found.item_type))
    return wanted if is_empty(found) else found


def without_nulls(found: pa.DataType) -> pa.DataType:
    """Return the type for a new column: the inferred type ``found``, without fields that held only nulls."""
    if pa.types.is_struct(found):
        return _merge_fields(pa.struct([]), found, "", False)
    return pa.list_(pa.field("element", without_nulls(found.value_type))) if is_list(found) else found


def is_empty(found: pa.DataType) -> bool:
    """Return whether a type carries no data: it is null, or a struct, list or map of only such types."""
    if pa.types.is_struct(found):
        return all(is_empty(field.type) for field in found)
    if pa.types.is_map(found):
        return is_empty(found.item_type)
    return bool(pa.types.is_null(found) or (is_list(found) and is_empty(found.value_type)))


class _Name(NamedTuple):
    """A nested field's dotted path in an Iceberg schema, used to detect name collisions.

    A field inside a list or map has two paths: a full one such as ``items.element.id``, and a short one such as
    ``items.id``.
    """

    full: str = ""
    short: str = ""
    has_dot: bool = False
    """Whether a dot is part of a field's own name."""
    is_items: bool = False
    """Whether the path refers to a list's elements or a map's keys or values, rather than to a field."""

    def of_field(self, name: str) -> "_Name":
        return _Name(
            f"{self.full}.{name}".removeprefix("."),
            f"{self.short}.{name}".removeprefix("."),
            self.has_dot or "." in name,
        )

    def of_items(self, name: str, type_: pa.DataType) -> "_Name":
        short = self.short if pa.types.is_struct(type_) else f"{self.short}.{name}"
        return _Name(f"{self.full}.{name}", short, self.has_dot, True)


def _names(type_: pa.DataType, within: _Name = _Name()) -> Iterator[_Name]:  # noqa: B008  (it never changes)
    """Yield the paths of all fields, including nested ones. Raises MisfitError if a field's name is empty."""
    if pa.types.is_struct(type_):
        for field in type_:
            if not field.name:
                raise MisfitError("A field has no name.")
            name = within.of_field(field.name)
            yield name
            yield from _names(field.type, name)
    elif is_list(type_):
        items = within.of_items("element", type_.value_type)
        yield items
        yield from _names(type_.value_type, items)
    elif pa.types.is_map(type_):
        items = within.of_items("value", type_.item_type)
        yield from (within.of_items("key", type_.key_type), items)
        yield from _names(type_.item_type, items)


def is_list(type_: pa.DataType) -> bool:
    return bool(pa.types.is_list(type_) or pa.types.is_large_list(type_))
