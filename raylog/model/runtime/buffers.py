"""The ``Buffer`` type for data in transit, which is never copied just to convert between bytes-like types."""

from collections.abc import Iterable

Buffer = bytes | bytearray | memoryview


def total_bytes(buffers: Iterable[Buffer]) -> int:
    """Return the total size in bytes, regardless of a memoryview's item size."""
    return sum(buffer.nbytes if isinstance(buffer, memoryview) else len(buffer) for buffer in buffers)


def part_to_keep(buffer: Buffer, start: int, end: int) -> Buffer:
    """Return a part of a buffer. It is a copy if a view would keep over twice as much memory from being freed."""
    view = memoryview(buffer)
    part = view[start:end]
    return part if 2 * len(part) >= memoryview(view.obj).nbytes else bytes(part)
