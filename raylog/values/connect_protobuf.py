"""Converts the messages in which Confluent's Protobuf converter writes Kafka Connect's decimals, dates and times."""

from collections.abc import Callable
from datetime import date
from typing import Any, Final

import pyarrow as pa

from raylog.values import field_marks as marks
from raylog.values.column_types import is_list
from raylog.values.logical_types import DECIMAL, DIGITS_MAX, VARIABLE_DECIMAL, each_converted, scalar_variants
from raylog.values.shapes import Shape
from raylog.values.variants import as_numpy, collections_of, only


def _time(value: dict[str, int]) -> str:
    return "{hours:02}:{minutes:02}:{seconds:02}.{nanos:09}".format(**value).removesuffix("000")


_TIMES: Final[dict[str, tuple[Callable[[Any], object], pa.DataType]]] = {
    "google.type.Date": (lambda value: date(**value), pa.date32()),
    "google.type.TimeOfDay": (_time, pa.string()),
}


def with_connect_types(values: pa.Array) -> list[pa.Array]:
    """Return the variants of a decoded Protobuf field. A decimal's scale is unknown until it has a value."""
    if is_list(values.type):
        items = with_connect_types(values.values) or [pa.nulls(len(values.values))]
        made, is_mixed = collections_of(values.offsets.to_numpy(), as_numpy(values.is_valid()), items, None)
        return [*made, only(values, is_mixed)] if is_mixed.any() else made
    message = marks.mark(values.type[0], marks.MESSAGE) if pa.types.is_struct(values.type) else ""
    if message in _TIMES:
        return each_converted(values, *_TIMES[message])
    if message.rpartition(".")[2] == "VariableScaleDecimal":
        return scalar_variants(values, Shape(encoding=VARIABLE_DECIMAL))
    return _decimals(values) if message == "confluent.type.Decimal" else [values]


def _decimals(values: pa.StructArray) -> list[pa.Array]:
    """A Connect schema fixes the scale. A value with a different one than the first becomes text."""
    unscaled, _, scales = values.flatten()
    if values.null_count == len(values):
        return []
    scale = min(max(scales.drop_null()[0].as_py(), 0), DIGITS_MAX)
    is_other = scales.fill_null(scale).to_numpy() != scale
    shape = Shape(scalar=pa.decimal128(DIGITS_MAX, scale), encoding=DECIMAL, scale=scale)
    others = only(pa.StructArray.from_arrays([unscaled, scales], ["value", "scale"]), is_other)
    texts = scalar_variants(others, Shape(encoding=VARIABLE_DECIMAL)) if is_other.any() else []
    return [*scalar_variants(only(unscaled, ~is_other), shape), *texts]
