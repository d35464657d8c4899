"""Casts plain numbers and strings to kio's field types, purely for the type checker.

kio's own ``i32(5)`` checks the range at run time, which costs more than writing the field. These replacements return
their argument unchanged, and an out-of-range number is detected when it is written. The module also converts durations
and timestamps to and from milliseconds.
"""

from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta
from typing import cast

from kio.schema import types as schema_types
from kio.static import primitive

from raylog.model.runtime.buffers import Buffer
from raylog.protocol.gather import RecordsParts

DURATION_MS_MAX = 10**15
"""The longest 64-bit duration, about 30,000 years. A ``timedelta`` cannot hold Java's maximum, which means "never"."""
_MILLISECOND = timedelta(milliseconds=1)
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def _same(value: object) -> object:
    return value


i8 = cast(Callable[[int], primitive.i8], _same)
i16 = cast(Callable[[int], primitive.i16], _same)
i32 = cast(Callable[[int], primitive.i32], _same)
i64 = cast(Callable[[int], primitive.i64], _same)
u16 = cast(Callable[[int], primitive.u16], _same)
broker_id = cast(Callable[[int], schema_types.BrokerId], _same)
broker_ids = cast(Callable[[Sequence[int]], tuple[schema_types.BrokerId, ...]], _same)
"""Casts broker ids, which must already be a tuple."""
producer_id = cast(Callable[[int], schema_types.ProducerId], _same)
topic_name = cast(Callable[[str], schema_types.TopicName], _same)
group_id = cast(Callable[[str], schema_types.GroupId], _same)
transactional_id = cast(Callable[[str], schema_types.TransactionalId], _same)
records = cast(Callable[[Buffer | RecordsParts], primitive.Records], _same)
"""The value of a records field: one buffer, or many that are written without a copy."""


def ms(value: int) -> primitive.i32Timedelta:
    """Convert milliseconds to a duration field, such as a throttle time or timeout. A value of -1 is preserved."""
    return cast(primitive.i32Timedelta, timedelta(milliseconds=value))


def ms64(value: int) -> primitive.i64Timedelta:
    """Convert milliseconds to a 64-bit duration field, of at most ``DURATION_MS_MAX``."""
    return cast(primitive.i64Timedelta, timedelta(milliseconds=min(value, DURATION_MS_MAX)))


def to_ms(value: timedelta) -> int:
    """Convert a duration field to milliseconds."""
    return value // _MILLISECOND


def timestamp(value_ms: int) -> primitive.TZAware | None:
    """Convert milliseconds since 1970 to a timestamp field. A negative number gives None, which is written as -1."""
    return None if value_ms < 0 else cast(primitive.TZAware, _EPOCH + timedelta(milliseconds=value_ms))


def to_timestamp_ms(value: datetime | None) -> int:
    """Convert a timestamp field to milliseconds since 1970, or -1 for None."""
    return -1 if value is None else (value - _EPOCH) // _MILLISECOND


NO_THROTTLE = ms(0)
"""The throttle time of a response that is not throttled."""
