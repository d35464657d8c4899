"""Decodes JSON objects of a known type with Arrow's parser, which does not recurse and so cannot overflow the stack."""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyarrow.json import ParseOptions, ReadOptions, read_json

from raylog.values.native.json_maps import MapsAsArrays, without_maps


def objects_of(texts: pa.Array, fields: pa.StructType) -> pa.StructArray | None:
    """Decode binary values, or return None unless each is one object that has only these fields and types.

    The parser takes a single buffer, in which a malformed value could run into the next. Wrapped as ``{"v": value}``,
    each value yields an error or at least one row, so the number of rows reveals any value with several objects.
    """
    lines = pc.binary_join_element_wise(b'{"v":', texts, b"}\n", b"")
    data, plain = lines.buffers()[2][: lines.total_values_length], without_maps(fields)
    if plain == fields:
        return _objects(data, fields, len(texts))
    try:
        maps = MapsAsArrays(data.to_pybytes(), pa.struct({"v": fields}))
        found = _objects(pa.py_buffer(maps.text), plain, len(texts))
        return None if found is None else maps.restored(found, fields)
    except ValueError:
        return None


def _objects(lines: pa.Buffer, fields: pa.StructType, count: int) -> pa.StructArray | None:
    table = _read(lines, pa.schema({"v": fields}), "error")
    if table is None or len(table) != count or table["v"].null_count:
        return None
    found = table["v"].chunk(0)
    return found if len(found) == count and _has_plain_numbers(found) else None


def is_json(text: bytes) -> bool:
    """Return whether ``text`` is one JSON value, however deeply nested."""
    # Text such as `1, "w": 2` or `1, 2` is valid in only one of the two lines.
    lines = b'{"v":%b}\n{"v":[%b]}\n' % (text, text)
    table = _read(pa.py_buffer(lines), pa.schema({"absent": pa.bool_()}), "ignore")
    return table is not None and len(table) == 2


def _read(lines: pa.Buffer, schema: pa.Schema, other_fields: str) -> pa.Table | None:
    if not np.frombuffer(lines, np.uint8).min():  # the parser takes a zero byte for the end of its input
        return None
    try:
        table = read_json(
            pa.BufferReader(lines),
            read_options=ReadOptions(use_threads=False, block_size=lines.size),
            parse_options=ParseOptions(explicit_schema=schema, unexpected_field_behavior=other_fields),
        )
        table.validate(full=True)  # the parser does not check UTF-8, and miscounts the items in lists of nulls
    except (pa.ArrowException, UnicodeError):
        return None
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
