"""Decodes many Avro, Protobuf or JSON values at a time in native code, without a Python object for each.

The Python decoders define the results. A native decoder returns exactly the same row for a value, or *declines* it
because it is damaged or unusual. The Python decoder then accepts or rejects that value.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final

Positions = Any
"""Row indices in ascending order, as a numpy array of int64."""
NativeDecoder = Callable[[Any], Iterator[tuple[Positions, Any]]]
"""Takes a binary Arrow array without nulls, and yields (row indices, struct array) for the values that it accepts. A
writer schema that has one provides it as the attribute ``native``."""

_IS_ENABLED: Final = ContextVar("native_decoders", default=True)


def is_enabled() -> bool:
    return _IS_ENABLED.get()


@contextmanager
def python_only() -> Iterator[None]:
    """Use only the Python decoders in this context, for example to repeat a task whose process has crashed."""
    token = _IS_ENABLED.set(False)
    try:
        yield
    finally:
        _IS_ENABLED.reset(token)
