"""Parses the points in time that commands, the console and ``raylog.data`` accept."""

import re
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Final

from raylog.model.settings.group_config import duration_of

LOCAL: Final = None
"""The ``default_zone`` that stands for this machine's time zone."""
EXAMPLES: Final = "2026-11-26T04:00:00Z, '10 minutes ago' or PT10M"
"""One example of each accepted form, for help texts and error messages."""

_AGO: Final = re.compile(r"(\d{1,12}) ?(s|seconds?|min|minutes?|h|hours?|d|days?|weeks?) ago", re.ASCII)
_SECONDS_BY_INITIAL: Final = {"s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 604_800}
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)


def parse_time_ms(text: str, *, now_ms: int, default_zone: tzinfo | None) -> int | None:
    """Parse a point in time into Unix milliseconds. Returns None if the text is not one.

    The text is an ISO 8601 date or time, a phrase such as ``10 minutes ago``, or an ISO 8601 duration before
    ``now_ms``, such as ``PT2H``. A time without a zone is in ``default_zone``. A time before 1970 becomes 0, because
    negative timestamps have special meanings in Kafka's requests.
    """
    if (ago := _AGO.fullmatch(text)) is not None:
        return max(0, now_ms - 1000 * int(ago[1]) * _SECONDS_BY_INITIAL[ago[2][0]])
    if (duration := duration_of(text)) is not None:
        return max(0, now_ms - duration // _MILLISECOND)
    try:
        return unix_ms(datetime.fromisoformat(text), default_zone=default_zone)
    except (ValueError, OverflowError):
        return None


def unix_ms(time: datetime, *, default_zone: tzinfo | None) -> int:
    """Convert a time into Unix milliseconds, or into 0 if it is before 1970. A time without a zone is in
    ``default_zone``."""
    if time.tzinfo is None:
        time = time.astimezone() if default_zone is LOCAL else time.replace(tzinfo=default_zone)
    return max(0, (time - _EPOCH) // _MILLISECOND)
