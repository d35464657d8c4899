"""Casts Arrow arrays without changing their values. Arrow's own casts round numbers and accept fewer time formats.

Precision is lost in only two cases: JSON numbers are rounded to fit a floating-point column, and timestamps are
truncated to microseconds.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from raylog.values.column_types import is_list

_FINER: Final = r"(\.\d{6})\d+"
"""Matches fractional seconds with more than six digits, as Go, Java and .NET write them."""
_YEARS: Final = (1, 9999)
"""The range of years that query engines and Python support."""


def cast(values: pa.Array, wanted: pa.DataType, path: str = "", *, may_round: bool = False) -> pa.Array:
    """Cast an Arrow array to the type ``wanted``, which must have the same nested fields.

    ``may_round`` allows rounding from float64 to float32. If a value does not fit, raises ValueError with the field's
    dotted ``path`` in the message.
    """
    if values.type == wanted:
        return values
    inner = partial(cast, may_round=may_round)
    if pa.types.is_struct(wanted) and pa.types.is_struct(values.type):
        places = [f"{path}.{field.name}".removeprefix(".") for field in wanted]
        columns = [inner(*one) for one in zip(values.flatten(), [field.type for field in wanted], places, strict=True)]
        return pa.StructArray.from_arrays(columns, fields=list(wanted), mask=values.is_null())
    if is_list(wanted) and is_list(values.type):
        items = inner(values.values, wanted.value_type, f"{path}[]")
        type_ = pa.list_(wanted.value_field)
        return pa.ListArray.from_arrays(values.offsets, items, type=type_, mask=values.is_null()).cast(wanted)
    if pa.types.is_map(wanted) and pa.types.is_map(values.type):
        items = inner(values.items, wanted.item_type, f"{path}[]")
        return pa.MapArray.from_arrays(values.offsets, values.keys, items, mask=values.is_null()).cast(wanted)
    try:
        if pa.types.is_string(values.type) and pa.types.is_temporal(wanted):
            return _times(values, wanted)
        made = values.cast(wanted)
        if pa.types.is_float64(values.type) and pa.types.is_float32(wanted):
            _check_rounded(values, made, may_round=may_round)
        return made
    except ValueError as error:
        raise ValueError(f"The field '{path}' takes {wanted}, and no such value: {error}") from error


def _times(texts: pa.Array, wanted: pa.DataType) -> pa.Array:
    """Parse RFC 3339 timestamps or dates."""
    texts = pc.ascii_upper(texts)
    if pa.types.is_timestamp(wanted) and wanted.unit == "us":
        texts = pc.replace_substring_regex(texts, _FINER, r"\1")
    made = texts.cast(wanted)
    years = pc.min_max(pc.year(made)).as_py()
    if years["min"] is not None and not _YEARS[0] <= years["min"] <= years["max"] <= _YEARS[1]:
        raise ValueError("A time is not in the years 1 to 9999.")
    return made


def _check_rounded(values: pa.Array, made: pa.Array, *, may_round: bool) -> None:
    """Check the result ``made`` of casting the float64 ``values`` to float32.

    Raises ValueError if a number overflowed to infinity, or if it was rounded and ``may_round`` is False.
    """
    changed = pc.not_equal(made.cast(values.type), values)
    wrong = pc.and_(changed, pc.is_inf(made) if may_round else pc.invert(pc.is_nan(values)))
    if pc.any(wrong).as_py():
        raise ValueError(f"The number {values.filter(wrong)[0]} has more digits than fit, or is too large.")


def converted[ValuesT: Any](
    values: ValuesT, convert: Callable[[ValuesT], pa.Array], null: ValuesT, misfits: dict[int, str], first: int = 0
) -> Iterator[pa.Array]:
    """Apply ``convert`` to ``values``, and yield the results as Arrow arrays, with null for each value that fails.

    Arrow does not report which value of an array failed, so failing input is bisected. Each error message is stored in
    ``misfits`` under the value's row index, counted from ``first``. ``null`` is a one-element input holding a null,
    which is converted in place of a failed value.
    """
    try:
        found = convert(values)
    except (ValueError, TypeError, OverflowError) as error:
        if len(values) > 1:
            half = len(values) // 2
            yield from converted(values[:half], convert, null, misfits, first)
            yield from converted(values[half:], convert, null, misfits, first + half)
            return
        misfits[first] = str(error)
        found = convert(null)
    yield found
