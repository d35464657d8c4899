"""Arrow field metadata with which a decoder tells a table what Arrow's types cannot express."""

from collections.abc import Iterable, Mapping
from typing import Final

import pyarrow as pa

MESSAGE: Final = b"raylog.message"
"""The full name of the Protobuf message that declares the field."""
NUMBER: Final = b"raylog.number"
"""The field's number in that message."""
DEFAULT: Final = b"raylog.default"
"""The JSON of an unset Protobuf field's value, unless that is null."""
ALIASES: Final = b"raylog.aliases"
"""The field's former names, as a JSON array."""
TYPE_NAME: Final = b"raylog.type"
"""The name that the field's type would have as the branch of a union."""
MEANING: Final = b"raylog.meaning"
"""``json`` for JSON text, or an integer's unit, such as ``time-millis``. Different meanings never share a column."""
UNITS: Final = ("time-millis", "time-micros", "timestamp-nanos", "local-timestamp-nanos")
"""The logical types that stay integers, because not every query engine has a type for them."""
ROLE: Final = b"raylog.role"
"""Marks a field that the record's schema does not declare as such."""

BRANCH: Final = "branch"
"""The role of each field of a struct that stands for a union."""
VARIANT: Final = "variant"
REST: Final = "rest"

JSON_TEXT: Final = pa.field("", pa.string(), metadata={MEANING: "json"})
"""Equivalent to ``pa.json_()``, which Arrow cannot build from nested Python objects."""
OTHER: Final = pa.field("_other", pa.json_(), metadata={ROLE: REST})
"""A JSON object with those fields of a struct that have no column."""


def variants(*types: pa.DataType) -> pa.StructType:
    """Return the type for a value that has several representations. Its fields are named "0", "1" and so on.

    A table stores them in sibling columns, and adds a column for any but the first only when a value needs it.
    """
    return pa.struct([pa.field(str(at), type_, metadata={ROLE: VARIANT}) for at, type_ in enumerate(types)])


def marked(field: pa.Field, marks: Mapping[bytes, str]) -> pa.Field:
    return field.with_metadata((field.metadata or {}) | {name: value for name, value in marks.items() if value})


def mark(field: pa.Field, name: bytes) -> str:
    return str((field.metadata or {}).get(name, b"").decode())


def role_of(fields: Iterable[pa.Field]) -> str:
    """Return the role of a struct's first field, which tells unions and variants from records."""
    return next((mark(field, ROLE) for field in fields), "")
