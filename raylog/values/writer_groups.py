"""Groups record values by their writer schema, and decodes each group into that schema's own Arrow types."""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

import numpy as np
import pyarrow as pa

from raylog.values import native
from raylog.values.allowance import null_bytes, spend
from raylog.values.casts import converted
from raylog.values.column_types import MisfitError, SchemaOf, WriterSchema
from raylog.values.native import Positions
from raylog.values.native.arrays import bytes_of

_PIECE_MAX: Final = 1 << 14
"""The number of values decoded at a time. As Python objects they take ten times as much memory."""
_PYTHON_PIECE_BYTES: Final = 4 << 20
"""Wide values are decoded in smaller pieces in Python, whose columns take about this much memory."""
_NATIVE_MIN: Final = 32
"""Fewer values are decoded faster in Python."""
_NO_BYTE: Final = -1


class Encoded(NamedTuple):
    """The values that were written with one schema."""

    writer: WriterSchema
    positions: Positions
    payloads: pa.Array
    """The values without their schema ids and message indexes."""


class Decoded(NamedTuple):
    positions: Positions
    values: pa.StructArray


def by_writer(values: pa.Array, schema_of: SchemaOf) -> tuple[list[Encoded], dict[int, str]]:
    """Group binary values by writer schema, in the order of each schema's first value. Nulls belong to no group.

    Also return the reason, by row index, for each value without a usable schema. ``schema_of`` is called for each of
    those, but only once for all values that share a valid prefix.
    """
    if not len(values):
        return [], {}
    values = values.cast(pa.binary())
    misfits: dict[int, str] = {}
    found: dict[WriterSchema, list[Positions]] = {}
    # Prefixes and payloads alternate in an array over the same data.
    bounds: Any = np.repeat(bytes_of(values)[1], 2)[:-1]
    for writer, start, positions in _by_prefix(values, schema_of, misfits):
        found.setdefault(writer, []).append(positions)
        bounds[2 * positions + 1] += start
    halves = pa.Array.from_buffers(pa.binary(), 2 * len(values), [None, pa.py_buffer(bounds), values.buffers()[2]])
    places = {writer: np.sort(np.concatenate(parts)) for writer, parts in found.items()}
    groups = [Encoded(writer, positions, halves.take(2 * positions + 1)) for writer, positions in places.items()]
    return sorted(groups, key=lambda group: group.positions[0]), misfits


def _by_prefix(
    values: pa.Array, schema_of: SchemaOf, misfits: dict[int, str]
) -> Iterator[tuple[WriterSchema, int, Positions]]:
    """Yield (writer schema, prefix length, row indices) for each distinct prefix, and add failures to ``misfits``.

    The values that lack the first value's prefix are divided at the first byte that differs, as in a radix sort, so the
    number of passes does not grow with the number of schemas.
    """
    data, bounds = bytes_of(values)
    waiting = [np.flatnonzero(values.is_valid().to_numpy(zero_copy_only=False))]
    while waiting:
        positions = waiting.pop()
        if not len(positions):
            continue
        value = values[positions[0]].as_py()
        try:
            writer, start = schema_of(value)
        except MisfitError as error:
            misfits[int(positions[0])] = str(error)
            waiting.append(positions[1:])
            continue
        for index, expected in enumerate(value[:start]):
            at = bounds[positions] + index
            found = np.where(at < bounds[positions + 1], data.take(at, mode="clip").astype(np.int16), _NO_BYTE)
            if (differs := found != expected).any():
                waiting += _divided(positions[differs], found[differs])
                positions = positions[~differs]
        yield writer, start, positions


def _divided(positions: Positions, keys: Any) -> list[Positions]:
    order = np.argsort(keys, kind="stable")
    return list(np.split(positions[order], np.flatnonzero(np.diff(keys[order])) + 1))


def decoded(group: Encoded) -> tuple[Decoded, dict[int, str]]:
    """Decode a group into its writer's fields. Failures are left out, and their reasons returned by row index.

    Raises TooLargeError if the values exceed the caller's allowance.
    """
    fields = group.writer.fields
    spend(len(group.positions) * null_bytes(fields))
    if sizes := getattr(group.writer, "sizes", None):
        sizes.spend(group.payloads)
    misfits: dict[int, str] = {}
    parts, declined = decoded_natively(group)
    parts += decoded_in_python(declined, partial(pa.array, type=fields), misfits)
    positions, values = joined(parts, fields)
    # Arrow's builders drop the metadata of a map's values.
    return Decoded(positions, values.view(fields)), misfits


def decoded_natively(group: Encoded) -> tuple[list[Decoded], Encoded]:
    """Return the values that the writer's native decoder accepts, and the rest of the group."""
    count = len(group.positions)
    decode = getattr(group.writer, "native", None) if native.is_enabled() and count >= _NATIVE_MIN else None
    if decode is None:
        return [], group
    parts = []
    is_left: Any = np.ones(count, bool)
    for first in range(0, count, _PIECE_MAX):
        for indices, values in decode(group.payloads.slice(first, _PIECE_MAX)):
            parts.append(Decoded(group.positions[first + indices], values))
            is_left[first + indices] = False
    return parts, Encoded(group.writer, group.positions[is_left], group.payloads.filter(is_left))


def decoded_in_python(
    group: Encoded, to_array: Callable[[list[Any]], pa.Array], misfits: dict[int, str]
) -> Iterator[Decoded]:
    """Decode values into Python objects, and those with ``to_array``. Add failures to ``misfits``."""
    count = min(_PIECE_MAX, 1 + _PYTHON_PIECE_BYTES // null_bytes(group.writer.fields))
    for first in range(0, len(group.positions), count):
        piece = slice(first, first + count)
        objects: dict[int, Any] = {}
        for position, payload in zip(group.positions[piece].tolist(), group.payloads[piece].to_pylist(), strict=True):
            try:
                objects[position] = group.writer.read(payload, 0)
            except MisfitError as error:
                misfits[position] = str(error)
        reasons: dict[int, str] = {}
        values = pa.concat_arrays(converted(list(objects.values()), to_array, [None], reasons))
        positions = np.fromiter(objects, np.int64)
        misfits.update({int(positions[index]): reason for index, reason in reasons.items()})
        kept: Positions = np.delete(np.arange(len(positions)), list(reasons))
        yield Decoded(positions[kept], values.take(kept) if reasons else values)


def joined(parts: Sequence[Decoded], fields: pa.StructType) -> Decoded:
    if len(parts) <= 1:
        return parts[0] if parts else Decoded(np.empty(0, np.int64), pa.array([], fields))
    positions = np.concatenate([part.positions for part in parts])
    values = pa.concat_arrays([part.values for part in parts])
    if (np.diff(positions) > 0).all():
        return Decoded(positions, values)
    order = np.argsort(positions)
    return Decoded(positions[order], values.take(order))


def in_rows(parts: Sequence[Decoded], fields: pa.StructType, count: int) -> pa.StructArray:
    """Return ``count`` rows with the parts' values at their positions, and nulls elsewhere."""
    positions, values = joined(parts, fields)
    if len(positions) == count:
        return values
    places = np.full(count, -1)
    places[positions] = np.arange(len(positions))
    return values.take(pa.array(places, mask=places < 0))
