"""Decodes record values for a dataset: as bytes, text or Python objects, or into the columns of an Arrow or Avro
schema.

With an Arrow schema, Arrow's JSON parser reads the values. Missing fields become null, and fields outside the schema
are ignored. A value that cannot be decoded as requested is called a misfit.
"""

import logging
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Any, Final, Literal

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyarrow.json import ParseOptions, ReadOptions, read_json

from raylog.data.evolution import RegisteredDecoder
from raylog.data.json_type import JsonType, json_array
from raylog.data.registered import Registered
from raylog.model.errors import InvalidError
from raylog.model.settings.topic_config import BYTE_ORDER_MARK
from raylog.values.avro_schema import AvroSchema
from raylog.values.casts import cast, converted
from raylog.values.column_types import is_list
from raylog.values.exact_casts import readable_times
from raylog.values.native.arrays import as_array
from raylog.values.registered_columns import registered_struct_of
from raylog.values.schema_registry import with_ids
from raylog.values.typed_columns import typed_struct_of

_UTC: Final = "UTC"


def fields_of(fields: pa.StructType, values: pa.Array) -> pa.Array:
    """Parse JSON values into a struct array of ``fields``. Raises ValueError if any value does not match.

    Arrow's parser cannot read dates or Unix milliseconds. It also rejects a timestamp that is more precise than its
    column. So if parsing fails, date and time fields are read again as strings or integers, and then cast.
    """
    try:
        return _read(fields, values)
    except ValueError:
        written = _written_type(fields, partial(_is_readable, values))
        if written == fields:
            raise
        # Like Arrow's parser, store UTC in timestamp columns that have no time zone.
        zoned = _map_leaf_types(fields, lambda one: pa.timestamp(one.unit, _UTC) if pa.types.is_timestamp(one) else one)
        found = cast(_read(written, values), zoned).cast(fields)
        _check_ranges(found)
        return found


def _written_type(type_: pa.DataType, is_readable: Callable[[pa.DataType], bool]) -> pa.DataType:
    """Return ``type_`` with the JSON types of its dates and times. ``is_readable`` tries a type in its place."""

    def inner(field: pa.Field, around: Callable[[pa.Field], pa.DataType]) -> pa.Field:
        return field.with_type(_written_type(field.type, lambda tried: is_readable(around(field.with_type(tried)))))

    if pa.types.is_struct(type_):
        return pa.struct([inner(field, lambda only: pa.struct([only])) for field in type_])
    if is_list(type_):
        return pa.list_(inner(type_.value_field, pa.list_))
    if _is_milliseconds(type_) and is_readable(pa.int64()):
        return pa.int64()
    return pa.string() if pa.types.is_temporal(type_) else type_


def _is_milliseconds(type_: pa.DataType) -> bool:
    return bool(pa.types.is_timestamp(type_) and type_.unit == "ms")


def _is_readable(values: pa.Array, fields: pa.StructType) -> bool:
    try:
        _read(fields, values)
    except ValueError:
        return False
    return True


def _read(fields: pa.StructType, values: pa.Array) -> pa.Array:
    """Parse all JSON values in one call to Arrow's parser, and return one row per value.

    The parser takes a single buffer, in which a malformed value could run into the next. To prevent that, each value is
    wrapped as ``{"v": value}`` and so yields at least one row. Extra rows mean that a value held several objects, which
    raises ValueError.
    """
    lines = pc.binary_join_element_wise(b'{"v":', pc.fill_null(values, b"null"), b"}\n", b"")
    data = lines.buffers()[2]
    if not len(values):
        return pa.array([], fields)
    table = read_json(
        pa.BufferReader(data),
        read_options=ReadOptions(use_threads=False, block_size=data.size),
        parse_options=ParseOptions(
            explicit_schema=pa.schema([("v", fields)]), newlines_in_values=True, unexpected_field_behavior="ignore"
        ),
    )
    if table.num_rows != len(values):
        raise ValueError("it contains several objects")
    found = pa.concat_arrays(table["v"].chunks)
    _check_ranges(found)
    return found


def _map_leaf_types(type_: pa.DataType, replace: Callable[[pa.DataType], pa.DataType]) -> pa.DataType:
    """Return ``type_`` with ``replace`` applied to each leaf type of its structs and lists."""
    if pa.types.is_struct(type_):
        return pa.struct([field.with_type(_map_leaf_types(field.type, replace)) for field in type_])
    if is_list(type_):
        return pa.list_(type_.value_field.with_type(_map_leaf_types(type_.value_type, replace)))
    return replace(type_)


def _check_ranges(values: pa.Array) -> None:
    """Raise ValueError if a number overflowed a float32 column, or is too large for Unix milliseconds."""
    if pa.types.is_struct(values.type):
        for column in values.flatten():
            _check_ranges(column)
    elif is_list(values.type):
        _check_ranges(values.flatten())
    elif pa.types.is_float32(values.type) and pc.any(pc.is_inf(values)).as_py():
        raise ValueError("a number is too large for a float")
    elif _is_milliseconds(values.type) and readable_times(values)[0].null_count > values.null_count:
        raise ValueError("a time is not in the years 1 to 9999")


type Form = Literal["bytes", "text", "json"] | str | pa.Schema | Mapping[str, Any] | Registered
"""The format of record values. An Arrow schema describes JSON objects, and an Avro schema (JSON or a ``dict``)
describes Avro values. A schema's fields become columns."""
Misfits = Literal["raise", "drop", "column"]
"""How to handle an undecodable value: raise an error, drop the record, or keep the value in the ``misfit`` column."""

Decode = Callable[[pa.Array], tuple[pa.Array, dict[int, str]]]
"""Returns the decoded values, and the reason for each failure by row index. Failures and tombstones decode to null."""

_MISFIT: Final = "misfit"


class Values:
    """Decodes record values into a dataset's columns. ``misfits`` says how to handle values that cannot be decoded."""

    def __init__(
        self, form: Form, misfits: Misfits, others: Collection[str], tombstone_column: str | None = None
    ) -> None:
        """Create a decoder for record values in the format ``form``.

        ``misfits`` is the policy for values that cannot be decoded. ``others`` names the record columns to keep beside
        the value. ``tombstone_column`` names a column to add, which is true for tombstones. Raises InvalidError for an
        unknown format or policy, or if column names collide.
        """
        self._others = frozenset(others)
        if misfits not in ("raise", "drop", "column"):
            raise InvalidError(f"Invalid misfits={misfits!r}: use 'raise', 'drop' or 'column'.")
        self._misfits = misfits
        self._has_ids = isinstance(form, Registered)
        self._needs_topics = isinstance(form, Registered) and form.follow_renames and len(form.latest) != 1
        self._decode, fields = _decoder(form)
        if self._decode is not None and misfits == "column":
            fields.append(pa.field(_MISFIT, pa.binary()))
        if taken := {field.name for field in fields}.intersection(others):
            raise InvalidError(
                f"Records already have a column '{min(taken)}': exclude it with columns=, or remove the field from "
                "the schema."
            )
        if tombstone_column in {*others, *(field.name for field in fields)}:
            raise InvalidError(f"The rows already have a column '{tombstone_column}': choose another tombstone_column.")
        self._tombstone_column = tombstone_column
        self.fields: Final = tuple(fields)
        """The columns that replace ``value``."""

    @property
    def required_columns(self) -> Collection[str]:
        """The record columns required to decode or validate a value."""
        if self._decode is None:
            return () if self._tombstone_column is None else ("value",)
        if self._needs_topics:
            return ("topic", "value", "headers")
        return ("value", "headers") if self._has_ids else ("value",)

    def decode(self, table: pa.Table) -> tuple[pa.Table, int]:
        """Return (table, number of undecodable values). The table has the decoded columns last, instead of ``value``.

        With the ``"raise"`` policy, raises InvalidError for the first undecodable value.
        """
        if "value" not in table.column_names:
            return table, 0
        if self._decode is None:
            return self._with_tombstones(table, table["value"]), 0
        values = as_array(table["value"])
        named = with_ids(values, table["headers"].combine_chunks()) if self._has_ids else values
        topics = table["topic"] if "topic" in table.column_names else None
        decode = self._decode
        decoded, reasons = decode(named, topics) if isinstance(decode, RegisteredDecoder) else decode(named)
        misfits = sorted(reasons)
        if misfits and self._misfits == "raise":
            raise _misfit(table.slice(misfits[0], 1), reasons[misfits[0]])
        made = decoded.flatten() if pa.types.is_struct(decoded.type) else [decoded]
        fits: Any = np.ones(len(values), bool)
        fits[misfits] = False
        if self._misfits == "column":
            made.append(pc.if_else(pa.array(fits), None, values))
        record = table.select([name for name in table.column_names if name in self._others])
        table = pa.Table.from_arrays([*record.columns, *made], schema=pa.schema([*record.schema, *self.fields]))
        table = self._with_tombstones(table, values)
        return table.filter(pa.array(fits)) if misfits and self._misfits == "drop" else table, len(misfits)

    def _with_tombstones(self, table: pa.Table, values: pa.Array) -> pa.Table:
        name = self._tombstone_column
        return table if name is None else table.append_column(name, values.is_null())


def count_misfits(count: int) -> None:
    """Add undecodable records to the Ray metric, and log a warning in the job's output."""
    from ray.util.metrics import Counter

    Counter("raylog_data_misfits", "Records whose values could not be decoded in the requested format.").inc(count)
    logging.getLogger(__name__).warning("%d records could not be decoded in the requested format", count)


def _decoder(form: Form) -> tuple[Decode | None, list[pa.Field]]:
    if isinstance(form, pa.Schema):
        convert = partial(fields_of, pa.struct(list(form)))
        try:
            convert(pa.array([b"{}"]))
        except (pa.ArrowNotImplementedError, ValueError) as error:
            raise InvalidError(f"Arrow cannot read JSON with this schema: {error}.") from error
        return partial(_decoded, convert), list(form)
    if isinstance(form, Registered):
        if form.follow_renames:
            return RegisteredDecoder(form), list(form.fields)
        decode = partial(registered_struct_of, known=form.fields, schema_of=form.registry.schema_of)
        return decode, list(form.fields)
    form = form.removeprefix(BYTE_ORDER_MARK) if isinstance(form, str) else form
    if callable(form):
        raise InvalidError(
            "values= does not take a function: read the values as 'bytes', and decode them with map_batches."
        )
    if isinstance(form, Mapping) or (isinstance(form, str) and form.lstrip().startswith(("{", "//", "/*"))):
        schema = AvroSchema(form)
        return partial(typed_struct_of, known=schema.fields, schema_of=schema.of_all), list(schema.fields)
    if form == "json":
        return partial(_decoded, json_array), [pa.field("value", JsonType())]
    if form == "text":
        return partial(_decoded, _texts), [pa.field("value", pa.string())]
    if form == "bytes":
        return None, [pa.field("value", pa.binary())]
    raise InvalidError(
        f"Unknown value format {form!r}: use 'bytes', 'text', 'json', 'registry', an Arrow schema or an Avro schema."
    )


def _decoded(convert: Callable[[pa.Array], pa.Array], values: pa.Array) -> tuple[pa.Array, dict[int, str]]:
    misfits: dict[int, str] = {}
    return pa.concat_arrays(converted(values, convert, pa.nulls(1, pa.binary()), misfits)), misfits


def _texts(values: pa.Array) -> pa.Array:
    return values.cast(pa.string())


def _misfit(record: pa.Table, reason: str) -> InvalidError:
    """Build the error for an undecodable value. ``record`` is a one-row table."""
    place = ", ".join(
        f"{name} {record[name][0]}" for name in ("topic", "partition", "offset") if name in record.schema.names
    )
    return InvalidError(
        f"The value of the record at {place} cannot be read ({reason}): skip such records with misfits='drop', or "
        "keep them with misfits='column'."
    )
