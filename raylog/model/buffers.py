"""The type of bytes in transit. They are never copied to change their type."""

from collections.abc import Iterable

Buffer = bytes | bytearray | memoryview


def total_bytes(buffers: Iterable[Buffer]) -> int:
    """The total size in bytes, whatever the items of a memoryview are."""
    return sum(buffer.nbytes if isinstance(buffer, memoryview) else len(buffer) for buffer in buffers)
