"""Compares and widens the types of columns, and limits their number."""

from collections.abc import Callable
from functools import partial
from typing import Any, Final, Protocol

import pyarrow as pa

FIELDS_MAX: Final = 1_000
"""The maximum number of fields, including nested ones. Objects keyed by ids would otherwise add millions of columns."""
NESTING_MAX: Final = 50
"""The maximum depth of nested columns."""
_EXPANDED_TYPES_MAX: Final = 100_000
"""The maximum number of types in an expanded schema. Far above ``FIELDS_MAX``, as a dataset may have more columns."""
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


def check_types(known: pa.DataType, found: pa.DataType, path: str = "") -> None:
    """Raise MisfitError unless a dataset's column of the type ``known`` takes values of the type ``found``, which has
    no further fields. ``path`` names the field in the message."""
    if is_empty(found):
        return
    if pa.types.is_struct(known) and pa.types.is_struct(found):
        for field in found:
            check_types(known.field(field.name).type, field.type, f"{path}.{field.name}".removeprefix("."))
    elif is_list(known) and is_list(found):
        check_types(known.value_type, found.value_type, f"{path}[]")
    elif pa.types.is_map(known) and pa.types.is_map(found):
        check_types(known.item_type, found.item_type, f"{path}[]")
    elif not _accepts(known, found):
        raise MisfitError(f"The field '{path}' takes {normalised(known)}, and not {found}.")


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


def is_empty(found: pa.DataType) -> bool:
    """Return whether a type carries no data: it is null, or a struct, list or map of only such types."""
    if pa.types.is_struct(found):
        return all(is_empty(field.type) for field in found)
    if pa.types.is_map(found):
        return is_empty(found.item_type)
    return bool(pa.types.is_null(found) or (is_list(found) and is_empty(found.value_type)))


def is_list(type_: pa.DataType) -> bool:
    return bool(pa.types.is_list(type_) or pa.types.is_large_list(type_))
