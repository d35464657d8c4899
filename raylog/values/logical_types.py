"""Converts arrays of encoded scalars, such as days since 1970 or base64 decimals, to their column types.

A value that its column cannot hold stays in a second variant. Two kinds of values are in both variants, because the
column holds an approximation that still sorts correctly: PostgreSQL's ``infinity``, which becomes the first or last
instant that query engines support, and timestamps with nanoseconds.
"""

import binascii
from collections.abc import Callable
from contextlib import suppress
from decimal import Context, Decimal, Inexact, InvalidOperation
from functools import partial
from typing import Any, Final, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from raylog.values.shapes import Shape
from raylog.values.variants import as_numpy, only

DECIMAL: Final = "org.apache.kafka.connect.data.Decimal"
VARIABLE_DECIMAL: Final = "io.debezium.data.VariableScaleDecimal"
DIGITS_MAX: Final = 38
"""The highest precision of an Iceberg decimal."""
_PADDING_MAX: Final = 1_000
"""The largest exponent that is written out as zeros in a decimal's text."""
_UNSCALED_BYTES_MAX: Final = 1 << 16
"""Enough for PostgreSQL's longest numbers. Converting them to text takes quadratic time."""
_LOCAL: Final = pa.timestamp("us")
_ZONED: Final = pa.timestamp("us", tz="UTC")
_TIME: Final = pa.string()
"""Times of day are text, because Spark cannot read a table with a ``time`` column."""
TIME_TYPES: Final = (pa.date32(), _LOCAL, _ZONED)
_DAY_US: Final = 86_400_000_000
_DAYS: Final = (-719_162, 2_932_896)
"""The years 1 to 9999, which query engines and Python support, in days since 1970."""
_INSTANTS: Final = (_DAYS[0] * _DAY_US, (_DAYS[1] + 1) * _DAY_US - 1)
_RANGES: Final = {pa.date32(): _DAYS, _LOCAL: _INSTANTS, _ZONED: _INSTANTS}
_INFINITE: Final = 9_223_372_036_825_200_000
"""Debezium's infinite timestamps are at least this far from zero."""
_INFINITE_DAYS: Final = (-2_147_472_691, -2_147_472_692)
"""Debezium's dates for ``-infinity`` and ``infinity``. Both are negative because they overflow."""
_DATE: Final = r"\d{4}-(0[1-9]|1[0-2])-(0[1-9]|[12]\d|3[01])"
_CLOCK: Final = r"[T ]([01]\d|2[0-3])(:[0-5]\d(:[0-5]\d(\.\d+)?)?)?"
_PATTERNS: Final = {
    pa.date32(): f"^{_DATE}$",
    _LOCAL: f"^{_DATE}({_CLOCK})?$",
    _ZONED: rf"^{_DATE}{_CLOCK}(Z|[+-]([01]\d|2[0-3])(:?[0-5]\d)?)$",
}
NANOSECONDS: Final = r"\.\d{6}0*[1-9]"
_NO_SUCH_DAY: Final = r"^\d{4}-(02-3|(0[469]|11)-31)"
_LEAP_YEAR: Final = r"^(\d\d(0[48]|[2468][048]|[13579][26])|([02468][048]|[13579][26])00)"


class LogicalType(NamedTuple):
    column: pa.DataType
    factor: int = 1
    divisor: int = 1
    """An encoded integer times ``factor`` and divided by ``divisor`` is in the column's unit."""


LOGICAL_TYPES: Final = {
    "org.apache.kafka.connect.data.Date": LogicalType(pa.date32()),
    "org.apache.kafka.connect.data.Time": LogicalType(_TIME, factor=1_000),
    "org.apache.kafka.connect.data.Timestamp": LogicalType(_ZONED, factor=1_000),
    "io.debezium.time.Date": LogicalType(pa.date32()),
    "io.debezium.time.IsoDate": LogicalType(pa.date32()),
    "io.debezium.time.Time": LogicalType(_TIME, factor=1_000),
    "io.debezium.time.MicroTime": LogicalType(_TIME),
    "io.debezium.time.NanoTime": LogicalType(_TIME, divisor=1_000),
    "io.debezium.time.Timestamp": LogicalType(_LOCAL, factor=1_000),
    "io.debezium.time.MicroTimestamp": LogicalType(_LOCAL),
    "io.debezium.time.NanoTimestamp": LogicalType(_LOCAL, divisor=1_000),
    "io.debezium.time.IsoTimestamp": LogicalType(_LOCAL),
    "io.debezium.time.ZonedTimestamp": LogicalType(_ZONED),
    VARIABLE_DECIMAL: LogicalType(pa.string()),  # no decimal column holds every scale
}


def scalar_variants(values: pa.Array, shape: Shape) -> list[pa.Array]:
    """Convert ``values`` to the shape's scalar type where possible, and return the variants."""
    found, wanted = values.type, shape.scalar
    is_text = pa.types.is_string(found)
    if shape.encoding == DECIMAL and not pa.types.is_nested(found):
        return _decimals(values, shape)
    if shape.encoding == VARIABLE_DECIMAL and pa.types.is_struct(found):
        return (
            each_converted(values, _variable_decimal, pa.string())
            if sorted(found.names) == ["scale", "value"]
            else [values]
        )
    if wanted is None or found == wanted:
        return [values]
    if wanted in _RANGES and is_text:
        return _written_times(values, shape)
    if wanted in _RANGES and pa.types.is_integer(found) and shape.encoding:
        return _counted_times(values, LOGICAL_TYPES[shape.encoding])
    if pa.types.is_integer(found) and shape.encoding.endswith("Time"):
        return [_times_of_day(values, LOGICAL_TYPES[shape.encoding])]
    if is_text and shape.encoding == "bytes":
        return each_converted(values, _bytes, wanted)
    if is_text and shape.encoding in ("float", "double"):
        is_number = as_numpy(pc.is_in(values, pa.array(["NaN", "Infinity", "-Infinity"])))
        return _with_rest(only(values, is_number).cast(wanted), values)
    if found in (pa.int64(), pa.float64()) and (pa.types.is_integer(wanted) or pa.types.is_floating(wanted)):
        return _numbers(values, wanted)
    return [values]


def _with_rest(made: pa.Array, values: pa.Array) -> list[pa.Array]:
    """Return the converted values, and a variant with those that became null."""
    return [made] if made.null_count == values.null_count else [made, only(values, as_numpy(made.is_null()))]


def each_converted(values: pa.Array, convert: Callable[[Any], object], wanted: pa.DataType) -> list[pa.Array]:
    return _with_rest(pa.array(_converted(values, convert), wanted), values)


def _converted(values: pa.Array, convert: Callable[[Any], object]) -> list[Any]:
    made = []
    for value in values.to_pylist():
        try:
            made.append(None if value is None else convert(value))
        except ValueError, TypeError, ArithmeticError:
            made.append(None)
    return made


def _numbers(values: pa.Array, wanted: pa.DataType) -> list[pa.Array]:
    given = values.fill_null(0).to_numpy()
    with np.errstate(all="ignore"):
        made = given.astype(wanted.to_pandas_dtype())
        if pa.types.is_floating(values.type) and pa.types.is_floating(wanted):
            fits = (np.isinf(made) == np.isinf(given)) & ((made == 0) == (given == 0))  # JSON has no exact 0.1
        else:
            fits = (made.astype(given.dtype) == given) & (given >= -(2**53)) & (given <= 2**53)
    return _with_rest(pa.array(made, mask=~(fits & as_numpy(values.is_valid()))), values)


def _bytes(value: str | bytes) -> bytes:
    return value if isinstance(value, bytes) else binascii.a2b_base64(value, strict_mode=True)


def _decimal(value: str | bytes, scale: int) -> Decimal:
    data = _bytes(value)
    if not 0 < len(data) <= _UNSCALED_BYTES_MAX:
        raise ValueError("The bytes are not a decimal.")
    return Decimal(f"{Decimal(int.from_bytes(data, signed=True))}e{-scale}")


def _text(number: Decimal) -> str:
    return f"{number:f}" if abs(number.adjusted()) <= _PADDING_MAX else str(number)


def _variable_decimal(value: dict[str, Any]) -> str:
    return _text(_decimal(value["value"], value["scale"]))


def _decimals(values: pa.Array, shape: Shape) -> list[pa.Array]:
    """Convert Connect's decimals, which are bytes, base64 or JSON numbers. Those with too many digits become text."""
    wanted: Any = shape.scalar
    is_encoded = values.type in (pa.string(), pa.binary())
    read: Any = partial(_decimal, scale=shape.scale) if is_encoded else lambda value: Decimal(str(value))
    if pa.types.is_string(wanted):
        return each_converted(values, lambda value: _text(read(value)), wanted)
    if is_encoded and shape.scale == wanted.scale:
        limit = 10**wanted.precision

        def unscaled(value: str | bytes) -> bytes | None:
            number = int.from_bytes(_bytes(value), signed=True)
            return number.to_bytes(16, "little", signed=True) if value and -limit < number < limit else None

        made = pa.array(_converted(values, unscaled), pa.binary(16)).view(wanted)
    else:
        exact, unit = Context(wanted.precision, traps=[Inexact, InvalidOperation]), Decimal(1).scaleb(-wanted.scale)
        numbers = _converted(values, lambda value: exact.quantize(read(value), unit))
        made = pa.array(numbers, wanted, from_pandas=True)  # NaN becomes null
    _, *rest = _with_rest(made, values)
    return [
        made,
        *(one for each in rest for one in each_converted(each, lambda value: _text(read(value)), pa.string())),
    ]


def _counted_times(values: pa.Array, logical: LogicalType) -> list[pa.Array]:
    wanted = logical.column
    first, last = _RANGES[wanted]
    given = values.cast(pa.int64()).fill_null(0).to_numpy()
    whole, finer = np.divmod(given, logical.divisor)
    if wanted == pa.date32():
        is_first = (given == _INFINITE_DAYS[0]) | (given == -(2**31))
        is_last = (given == _INFINITE_DAYS[1]) | (given == 2**31 - 1)
    else:
        is_first, is_last = given <= -_INFINITE, given >= _INFINITE
    fits = (whole >= first // logical.factor) & (whole <= last // logical.factor)
    made = _times(whole * logical.factor, fits & as_numpy(values.is_valid()), wanted)
    is_kept = (~fits | (finer != 0)) & ~is_first & ~is_last
    return [*_with_infinity(made, is_first, is_last), *([only(values, is_kept)] if is_kept.any() else [])]


def _times_of_day(values: pa.Array, logical: LogicalType) -> pa.Array:
    """Format times as ``13:05:00.000000``. PostgreSQL also has 24:00, and MySQL anything within 839 hours of zero."""
    given = values.cast(pa.int64()).fill_null(0).to_numpy()
    seconds, fraction = np.divmod(np.abs(given).astype(np.uint64), 10**6 * logical.divisor // logical.factor)

    def padded(numbers: Any, width: int = 2) -> pa.Array:
        return pc.ascii_lpad(pa.array(numbers).cast(pa.string()), width, "0")

    clock = pc.binary_join_element_wise(padded(seconds // 3600), padded(seconds // 60 % 60), padded(seconds % 60), ":")
    digits = padded(fraction * logical.factor, 6 if logical.divisor == 1 else 9)
    return pc.binary_join_element_wise(pc.if_else(pc.less(values, 0), "-", ""), clock, ".", digits, "")


def _written_times(texts: pa.Array, shape: Shape) -> list[pa.Array]:
    wanted: Any = shape.scalar
    plain = pc.ascii_rtrim(texts, "Z") if shape.encoding and wanted != _ZONED else texts
    made = parsed_times(plain, wanted)
    rest = only(texts, as_numpy(made.is_null()) | as_numpy(pc.match_substring_regex(texts, NANOSECONDS)))
    if rest.null_count == len(rest):
        return [made]
    if shape.encoding:
        is_first, is_last = (as_numpy(pc.equal(texts, name)) for name in ("-infinity", "infinity"))
        made = _with_infinity(made, is_first, is_last)[0]
    return [made, rest]


def parsed_times(texts: pa.Array, wanted: pa.DataType) -> pa.Array:
    """Parse RFC 3339 times of the years 1 to 9999, truncated to microseconds. Any other text becomes null."""
    made = _parsed(texts, wanted)
    counts, (first, last) = _counts(made), _RANGES[wanted]
    return only(made, (counts >= first) & (counts <= last))


def _parsed(texts: pa.Array, wanted: pa.DataType) -> pa.Array:
    with suppress(pa.ArrowInvalid):
        texts[:8].cast(wanted)  # Arrow formats an error for every value that fails, so try a few first
        return texts.cast(wanted)
    texts = pc.ascii_upper(texts)

    def matches(pattern: str) -> Any:
        return as_numpy(pc.match_substring_regex(texts, pattern))

    is_time = matches(_PATTERNS[wanted]) & ~matches(_NO_SUCH_DAY) & (~matches(r"^\d{4}-02-29") | matches(_LEAP_YEAR))
    return pc.replace_substring_regex(only(texts, is_time), r"(\.\d{6})\d+", r"\1").cast(wanted)


def _with_infinity(times: pa.Array, is_first: Any, is_last: Any) -> list[pa.Array]:
    is_infinite = is_first | is_last
    if not is_infinite.any():
        return [times]
    counts = np.select([is_first, is_last], _RANGES[times.type], _counts(times))
    names = pa.array(["-infinity", "infinity"]).take(pa.array(is_last.astype(int), mask=~is_infinite))
    return [_times(counts, as_numpy(times.is_valid()) | is_infinite, times.type), names]


def _counts(times: pa.Array) -> Any:
    return times.view(pa.int32() if times.type == pa.date32() else pa.int64()).fill_null(0).to_numpy()


def _times(counts: Any, is_valid: Any, wanted: pa.DataType) -> pa.Array:
    return pa.array(counts.astype(f"int{wanted.bit_width}"), mask=~is_valid).view(wanted)
