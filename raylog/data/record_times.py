"""Chooses the timestamps of the records that a dataset is written as.

Retention counts from a record's timestamp, so a column in the wrong unit could make a topic delete new records. A value
that is not clearly a time is therefore refused. Null stands for the time of the write.
"""

from contextlib import suppress
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from raylog.model.errors import InvalidError

PLAUSIBLE_MS: Final = (315_532_800_000, 4_102_444_800_000)
"""The years 1980 to 2099. Seconds, microseconds and digits such as 202612010800 all lie outside this range."""
_TIME_MS_MAX: Final = 2**63 - 1


def times_ms(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Convert a ``timestamp`` column into Unix milliseconds. Raises InvalidError for a value that is not a time.

    A time without a zone is in UTC. Each value is checked on its own, so the result does not depend on Ray's blocks.
    """
    if pa.types.is_float64(column.type):  # Ray's NumPy batches have floats for integers with nulls
        with suppress(pa.ArrowInvalid):
            column = pc.if_else(pc.is_nan(column), None, column).cast(pa.int64())
    if pa.types.is_timestamp(column.type) or pa.types.is_date(column.type):
        times, (first_ms, last_ms) = column.cast(pa.timestamp("ms"), safe=False).cast(pa.int64()), (0, _TIME_MS_MAX)
    elif pa.types.is_integer(column.type):
        times, (first_ms, last_ms) = column.cast(pa.int64(), safe=False), PLAUSIBLE_MS
    else:
        _refuse_any(column.filter(pc.invert(column.is_null(nan_is_null=True))))
        return pa.chunked_array([pa.nulls(len(column), pa.int64())])
    times = pc.if_else(pc.equal(times, 0), None, times)  # 0 asks for the time of the write
    _refuse_any(column.filter(pc.or_(pc.less(times, first_ms), pc.greater(times, last_ms))))
    return times


def _refuse_any(invalid: pa.ChunkedArray) -> None:
    if len(invalid):
        raise InvalidError(
            f"Column 'timestamp' has the {invalid.type} value {invalid[0]}, which is neither a time since 1970 nor "
            "whole Unix milliseconds: cast the column to a timestamp type, or drop it."
        )
