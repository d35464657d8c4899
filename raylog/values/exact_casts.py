"""Converts Arrow arrays of scalars to a table's column types, and reports the values that do not survive that."""

from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from raylog.values.logical_types import NANOSECONDS, TIME_TYPES, parsed_times

_FIRST_DAY: Final = -719_162
_END_DAY: Final = 2_932_897
"""The years 1 to 9999, which query engines and Python support, in days since 1970."""
_PER_DAY: Final = {"s": 86_400, "ms": 86_400_000, "us": 86_400_000_000}


def only(values: pa.Array, is_kept: pa.Array) -> pa.Array:
    """Return the values with null wherever ``is_kept`` is not true."""
    return pc.if_else(is_kept, values, pa.scalar(None, values.type))


def readable_times(values: pa.Array) -> tuple[pa.Array, pa.Array]:
    """Return dates or timestamps as a column stores them, and the underlying integers of those that it cannot.

    A time outside the years 1 to 9999 becomes null, and nanoseconds are truncated.
    """
    is_date = pa.types.is_date32(values.type)
    wanted = values.type if is_date else pa.timestamp("us", tz="UTC" if values.type.tz else None)
    counts = values.cast(pa.int32() if is_date else pa.int64())
    if not is_date and values.type.unit == "ns":
        micros = pc.divide(counts, 1000)
        rest = pc.subtract(counts, pc.multiply(micros, 1000))
        return pc.subtract(micros, pc.less(rest, 0).cast(pa.int64())).cast(wanted), only(counts, pc.not_equal(rest, 0))
    per_day = 1 if is_date else _PER_DAY[values.type.unit]
    is_readable = pc.and_(pc.greater_equal(counts, _FIRST_DAY * per_day), pc.less(counts, _END_DAY * per_day))
    return only(values, is_readable).cast(wanted), only(counts, pc.invert(is_readable))


def is_convertible(found: pa.DataType, wanted: pa.DataType) -> bool:
    """Return whether a column of the type ``wanted`` can hold at least some values of the type ``found``."""
    if found == wanted or (pa.types.is_string(found) and wanted in TIME_TYPES):
        return True
    if pa.types.is_fixed_size_binary(found):
        return bool(pa.types.is_binary(wanted))
    return any(
        is_kind(found) and is_kind(wanted) for is_kind in (_is_number, _is_whole, _is_bytes, pa.types.is_decimal)
    )


def exact_cast(values: pa.Array, wanted: pa.DataType, *, is_json: bool = False) -> tuple[pa.Array, pa.Array]:
    """Return the values in a convertible type, and whether each one is null or has been preserved exactly.

    Other values become null, with two exceptions. Timestamps in text are truncated to microseconds, and JSON numbers
    are rounded to float32, which preserves them if it has the same decimal digits.
    """
    if values.type == wanted:
        return values, pa.repeat(True, len(values))
    if pa.types.is_decimal(values.type) and pa.types.is_integer(wanted):
        made = _integers(values, wanted)
        is_exact = made.is_valid()
    elif _is_number(wanted):
        made, is_exact = _numbers(values, wanted, is_json=is_json)
    elif pa.types.is_decimal(wanted):
        made = _decimals(values, wanted)
        is_exact = made.is_valid()
    elif pa.types.is_temporal(wanted):
        made = parsed_times(values, wanted)
        is_exact = pc.and_not(made.is_valid(), pc.match_substring_regex(values, NANOSECONDS))
    else:
        made = _bytes(values, wanted)
        is_exact = made.is_valid()
    return made, pc.or_(values.is_null(), is_exact.fill_null(False))


def _numbers(values: pa.Array, wanted: pa.DataType, *, is_json: bool) -> tuple[pa.Array, pa.Array]:
    made = _nearest(values, wanted)
    is_exact = pc.equal(_nearest(made, values.type), values)
    if pa.types.is_floating(wanted) and pa.types.is_floating(values.type):
        is_exact = pc.or_(is_exact, pc.is_nan(values))
        if is_json:
            is_exact = pc.or_(is_exact, pc.equal(made.cast(pa.string()).cast(values.type), values))
            return only(made, pc.or_(is_exact, pc.is_finite(made))), is_exact
    return only(made, is_exact), is_exact


def _nearest(values: pa.Array, wanted: pa.DataType) -> pa.Array:
    if pa.types.is_floating(values.type) and pa.types.is_integer(wanted):
        end = 2.0 ** (wanted.bit_width - 1)  # beyond this, the result of a cast depends on the processor
        values = only(values, pc.and_(pc.greater_equal(values, -end), pc.less(values, end)))
    return values.cast(wanted, safe=False)


def _decimals(values: pa.Array, wanted: pa.DataType) -> pa.Array:
    wide = values.cast(pa.decimal256(76, 38))
    end = pa.scalar(10 ** (wanted.precision - wanted.scale) - 1, wide.type)
    whole = wide.cast(pa.decimal256(38, 0), safe=False).cast(wide.type)
    made = only(wide, pc.less_equal(pc.abs(whole), end)).cast(wanted, safe=False)
    return only(made, pc.equal(made.cast(wide.type), wide))


def _bytes(values: pa.Array, wanted: pa.DataType) -> pa.Array:
    try:
        return values.cast(wanted)
    except pa.ArrowInvalid:
        is_text = [one is not None and one.decode(errors="ignore").encode() == one for one in values.to_pylist()]
        return only(values, pa.array(is_text)).cast(wanted)


def _integers(decimals: pa.Array, wanted: pa.DataType) -> pa.Array:
    made = decimals.cast(wanted, safe=False)
    return only(made, pc.equal(made.cast(pa.decimal128(38, 0)), decimals))


def _is_whole(type_: pa.DataType) -> bool:
    return bool(pa.types.is_integer(type_) or (pa.types.is_decimal(type_) and type_.scale == 0))


def _is_number(type_: pa.DataType) -> bool:
    return bool(pa.types.is_integer(type_) or pa.types.is_floating(type_))


def _is_bytes(type_: pa.DataType) -> bool:
    return type_ in (pa.string(), pa.binary())
