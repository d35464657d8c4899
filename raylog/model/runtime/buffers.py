"""The ``Buffer`` type for data in transit, which is never copied just to convert between bytes-like types."""

from collections.abc import Iterable

Buffer = bytes | bytearray | memoryview


def total_bytes(buffers: Iterable[Buffer]) -> int:
    """Return the total size in bytes, regardless of a memoryview's item size."""
    return sum(buffer.nbytes if isinstance(buffer, memoryview) else len(buffer) for buffer in buffers)
