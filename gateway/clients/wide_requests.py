"""Estimates the memory of *wide* requests: those with thousands of entries, such as partitions or names.

An entry takes a few bytes in a request, but hundreds while it is served. Wide requests therefore share a memory budget
of their own (``gateway.wide_bytes_max``), and take turns when it is exhausted. Other requests never wait for it.
"""

from collections.abc import Sequence
from functools import cache
from typing import Any, Final

from raylog.gateway.fetch.sessions import FetchSessions
from raylog.protocol.fetch_codec import RawFetch, fetch_codec
from raylog.protocol.list_offsets_codec import OffsetQueries
from raylog.protocol.schema import FieldShape, shapes

WIDE_ENTRIES: Final = 4096
"""The number of entries from which a request is wide. Its frame has at least as many bytes."""
_ENTRY_BYTES: Final = 850
"""The memory of one partition of a Fetch, which is about the most that an entry takes."""


def wide_bytes(request: Any, api_version: int, sessions: FetchSessions) -> int:
    """Return the memory to charge for a request, or 0 if it is not wide.

    The partitions that the connection's fetch ``sessions`` keep are free, so a consumer pays for its first fetch only.
    """
    if isinstance(request, RawFetch):
        size_bytes = fetch_codec(api_version).position_bytes
        partitions = sum([max(1, len(topic) // size_bytes) for topic in request.topics])
        entries = partitions + len(request.forgotten) - sessions.kept_partitions
    elif isinstance(request, OffsetQueries):
        entries = sum([max(1, len(topic.entries) // request.codec.query_bytes) for topic in request.topics])
    else:
        entries = _entries(request.__class__, (request,))
    return entries * _ENTRY_BYTES if entries >= WIDE_ENTRIES else 0


def _entries(schema: Any, structures: Sequence[Any]) -> int:
    """Count the array elements in structures of the class ``schema``, at all nesting levels."""
    count = 0
    for shape in _nested(schema):
        values = [value for each in structures if (value := getattr(each, shape.name))]
        if shape.is_array:
            values = [element for array in values for element in array]
            count += len(values)
        if shape.entity and values:
            count += _entries(shape.entity, values)
    return count


@cache
def _nested(schema: Any) -> tuple[FieldShape, ...]:
    """Return the fields that hold entries. The acknowledge types of a share consumer's records are not entries."""
    return tuple(shape for shape in shapes(schema) if shape.entity or (shape.is_array and shape.kind != "int8"))
