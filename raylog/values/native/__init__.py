"""Decodes many Avro or Protobuf values at a time with native libraries.

The Python decoders define the results. A native decoder either returns exactly the same rows, or declines: it never
rejects a value itself. It declines a schema if its library is not installed or a shape is unsupported, and a value if
that is damaged or unusual.

- ``decoder`` runs a native decoder, and isolates the values that it declines.
- ``avro`` and ``protobuf`` adapt the two libraries, and keep from them the input that would crash or hang them.
- ``arrays`` converts their output to the columns' types.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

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
