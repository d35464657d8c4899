"""Keeps from fastavro the values that would crash or hang it.

Its compiled reader has no recursion limit, so a deeply nested value of a recursive type overflows the stack. It also
trusts an array's count, which the value's size does not limit if the items take no bytes. Nor does that size limit
the memory for many fields that take no bytes. Values of such schemas are therefore walked in Python first.
"""

from collections.abc import Callable, Mapping
from io import BytesIO
from typing import Any, Final

from raylog.values.allowance import FIELD_BYTES, spend

_RECORDS: Final = ("record", "error")
_ITEMS_MIN: Final = 10_000
_ITEMS_PER_BYTE: Final = 100
_EMPTY_FIELDS_MAX: Final = 8


class _UnboundedError(Exception):
    pass


def is_unbounded(schema: Any, named: Mapping[str, Any]) -> bool:
    """Return whether the values of a parsed schema need ``check_limits``."""
    empty_records: dict[str, bool | None] = {}

    def takes_no_bytes(schema: Any) -> bool:
        if isinstance(schema, list):
            for branch in schema:
                takes_no_bytes(branch)
            return False
        schema = _defined(schema, named)
        kind = schema["type"]
        if kind in _RECORDS:
            if (name := schema["name"]) not in empty_records:
                empty_records[name] = None
                are_empty = [takes_no_bytes(field["type"]) for field in schema["fields"]]
                if sum(are_empty) > _EMPTY_FIELDS_MAX:
                    raise _UnboundedError
                empty_records[name] = all(are_empty)
            if empty_records[name] is None or (empty_records[name] and len(schema["fields"]) > 1):
                raise _UnboundedError  # it contains itself, or can double the number of empty items
            return bool(empty_records[name])
        if kind == "array" and takes_no_bytes(schema["items"]):
            raise _UnboundedError
        if kind == "map":
            takes_no_bytes(schema["values"])
        return kind == "null" or (kind == "fixed" and not schema["size"])

    try:
        takes_no_bytes(schema)
    except _UnboundedError, RecursionError:
        return True
    return False


def check_limits(schema: Any, named: Mapping[str, Any], value: bytes, read: Callable[[BytesIO, str], Any]) -> None:
    """Raise RecursionError if a value is nested too deeply, and ValueError if it has too many items for its size.

    ``read`` is fastavro's reader. It reads the primitive types here too, so that both passes agree on damaged values.
    Raises TooLargeError if the items exceed the caller's allowance.
    """
    data = BytesIO(value)
    items_left = _ITEMS_MIN + _ITEMS_PER_BYTE * len(value)

    def skip(schema: Any) -> None:
        nonlocal items_left
        if (items_left := items_left - 1) < 0:
            raise ValueError("it has too many items for its size")
        spend(FIELD_BYTES)
        while isinstance(schema, list):
            schema = schema[read(data, "long")]
        schema = _defined(schema, named)
        kind = schema["type"]
        if kind in _RECORDS:
            spend(FIELD_BYTES)
            for field in schema["fields"]:
                skip(field["type"])
        elif kind in ("array", "map"):
            while count := read(data, "long"):
                if count < 0:
                    read(data, "long")  # the block's size in bytes
                for _ in range(abs(count)):
                    if kind == "map":
                        read(data, "string")
                    skip(schema["items" if kind == "array" else "values"])
        elif kind == "fixed":
            data.read(schema["size"])
        elif kind != "null":
            read(data, "long" if kind == "enum" else kind)

    skip(schema)


def _defined(schema: Any, named: Mapping[str, Any]) -> Any:
    return named.get(schema, {"type": schema}) if isinstance(schema, str) else schema
