"""Bounds the memory into which a set of values is decoded.

The size of encoded values says little about that memory: a null takes space in every column, also within the items of
a list, and a schema can add names and defaults. Code that may allocate much more than it reads therefore calls
``spend`` first. The caller that set the limit then gets TooLargeError, and tries again with fewer values.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final

import pyarrow as pa

from raylog.values.column_types import is_list

FIELD_BYTES: Final = 32
"""The approximate size of a field in a parsed value, such as an entry of a dictionary."""
_CELL_BYTES_MIN: Final = 4
"""The size of an offset. Narrower cells take as much while they are converted or written."""


class TooLargeError(Exception):
    """The values need more memory than is allowed."""


@dataclass(slots=True)
class Allowance:
    limit_bytes: int
    spent_bytes: int = 0


_CURRENT: Final[ContextVar[Allowance | None]] = ContextVar("allowance", default=None)


@contextmanager
def within(allowance: Allowance) -> Iterator[None]:
    """Limit what is spent in this context. Outside such a context, there is no limit."""
    token = _CURRENT.set(allowance)
    try:
        yield
    finally:
        _CURRENT.reset(token)


def spend(size_bytes: int) -> None:
    """Account for memory before it is allocated. Raises TooLargeError if that exceeds the limit."""
    if (allowance := _CURRENT.get()) is not None:
        allowance.spent_bytes += size_bytes
        if allowance.spent_bytes > allowance.limit_bytes:
            raise TooLargeError


def left_bytes() -> int | None:
    """Return how much can still be spent, or None if there is no limit."""
    allowance = _CURRENT.get()
    return None if allowance is None else allowance.limit_bytes - allowance.spent_bytes


def null_bytes(type_: pa.DataType) -> int:
    """Return the memory that every value of a type takes, even a null. Text and the items of lists come on top."""
    if pa.types.is_struct(type_):
        return 1 + sum(null_bytes(field.type) for field in type_)
    return max(_CELL_BYTES_MIN, type_.bit_width // 8 if _has_width(type_) else 0)


def _has_width(type_: pa.DataType) -> bool:
    is_fixed = pa.types.is_primitive(type_) or pa.types.is_decimal(type_) or pa.types.is_fixed_size_binary(type_)
    return bool(is_fixed and not pa.types.is_null(type_))


def widest_item_bytes(type_: pa.DataType) -> int:
    """Return the greatest ``null_bytes`` of the items of any list or map within a type, or 0 if it has none."""
    if pa.types.is_struct(type_):
        return max((widest_item_bytes(field.type) for field in type_), default=0)
    if pa.types.is_map(type_) or is_list(type_):
        item = type_.item_type if pa.types.is_map(type_) else type_.value_type
        return max(null_bytes(item), widest_item_bytes(item))
    return 0
