"""Decodes JSON objects of a known type with Arrow's parser, which does not recurse and so cannot overflow the stack."""

import re
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyarrow.json import ParseOptions, ReadOptions, read_json

from raylog.values.allowance import null_bytes, spend, widest_item_bytes
from raylog.values.native import Positions
from raylog.values.native.arrays import bytes_of
from raylog.values.native.json_maps import MapsAsArrays, without_maps

_ODD_VALUES_MAX: Final = 4
"""Each value that is left out costs another pass."""
_FAILED_ROW: Final = re.compile(r" in row (\d+)$")


def objects_of(texts: pa.Array, fields: pa.StructType) -> tuple[Positions, pa.StructArray] | None:
    """Decode the binary values that are objects with only these fields and types. Return their indices and rows.

    Return None if more than a few values are different, or if the parser does not say which.
    """
    spend(len(texts) * null_bytes(fields) + _items_bytes(texts, fields))
    kept = np.arange(len(texts))
    for left_out in range(min(_ODD_VALUES_MAX + 1, len(texts))):
        try:
            return kept, _all_objects(texts.take(kept) if left_out else texts, fields)
        except (ValueError, pa.ArrowException) as error:
            row = _FAILED_ROW.search(str(error))
            if row is None or int(row[1]) >= len(kept):
                break
            kept = np.delete(kept, int(row[1]))
    return None


def _items_bytes(texts: pa.Array, fields: pa.StructType) -> int:
    """Return an upper bound of the memory for the objects and nulls in lists, which take space in every column."""
    if not (item_bytes := widest_item_bytes(fields)):
        return 0
    data, bounds = bytes_of(texts)
    text: bytes = data[bounds[0] : bounds[-1]].tobytes()
    return (text.count(b"{") + text.count(b"null")) * item_bytes


def _all_objects(texts: pa.Array, fields: pa.StructType) -> pa.StructArray:
    """Decode all values, or raise ValueError.

    The parser takes a single buffer, in which a malformed value could run into the next. Wrapped as ``{"v": value}``,
    each value yields an error or at least one row, so the number of rows reveals any value with several objects.
    """
    lines = pc.binary_join_element_wise(b'{"v":', texts, b"}\n", b"")
    data, plain = lines.buffers()[2][: lines.total_values_length], without_maps(fields)
    maps = None if plain == fields else MapsAsArrays(data.to_pybytes(), pa.struct({"v": fields}))
    (found,) = _read(pa.py_buffer(maps.text) if maps else data, pa.schema({"v": plain}))["v"].chunks
    if len(found) != len(texts) or found.null_count or not _has_plain_numbers(found):
        raise ValueError("Python would read a value differently.")
    return maps.restored(found, fields) if maps else found


def _read(lines: pa.Buffer, schema: pa.Schema) -> pa.Table:
    if not np.frombuffer(lines, np.uint8).min():
        raise ValueError("The parser would take a zero byte for the end of its input.")
    table = read_json(
        pa.BufferReader(lines),
        read_options=ReadOptions(use_threads=False, block_size=lines.size),
        parse_options=ParseOptions(explicit_schema=schema, unexpected_field_behavior="error"),
    )
    table.validate(full=True)  # the parser does not check UTF-8, and miscounts the items in lists of nulls
    return table


def _has_plain_numbers(values: pa.Array) -> bool:
    """Return False if a float may have been a long integer, ``-0`` or ``Inf``, which Python reads differently."""
    if pa.types.is_struct(values.type):
        return all(_has_plain_numbers(values.field(at)) for at in range(values.type.num_fields))
    if pa.types.is_list(values.type):
        return _has_plain_numbers(values.values)
    if not pa.types.is_floating(values.type):
        return True
    numbers = (values.drop_null() if values.null_count else values).to_numpy()
    return bool((np.abs(numbers) < 2**53).all() and not np.signbit(numbers[numbers == 0]).any())
