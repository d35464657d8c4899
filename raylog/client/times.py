"""Parses the points in time that commands, the console and ``raylog.data`` accept."""

import re
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta, tzinfo
from typing import Final

from raylog.model.settings.group_config import duration_of
from raylog.model.text.quantities import CALENDAR_UNITS, NO_UNIT, parse_duration_s

LOCAL: Final = None
"""The ``default_zone`` that stands for this machine's time zone."""
EXAMPLES: Final = "2026-11-26T04:00:00Z, '10 minutes ago' or PT10M"
"""One example of each accepted form, for help texts and error messages."""

_UNIX_MS: Final = re.compile(r"[1-9][0-9]{12}")
"""The times from 2001 to 2286. A shorter number may be in seconds, or a date such as 20261126."""
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)


def parse_time_ms(text: str, *, now_ms: int, default_zone: tzinfo | None) -> int | None:
    """Parse a point in time into Unix milliseconds. Returns None if the text is not one.

    The text is an absolute time, a phrase such as ``10 minutes ago``, or an ISO 8601 duration before ``now_ms``, such
    as ``PT2H``. A time without a zone is in ``default_zone``. A time before 1970 becomes 0, because negative timestamps
    have special meanings in Kafka's requests.
    """
    if text.endswith(" ago"):
        ago_s = parse_duration_s(text.removesuffix(" ago"), refusing=(*NO_UNIT, *CALENDAR_UNITS))
        return None if ago_s is None else max(0, now_ms - round(1000 * ago_s))
    if (duration := duration_of(text)) is not None:
        return max(0, now_ms - duration // _MILLISECOND)
    return parse_absolute_time_ms(text, default_zone=default_zone)


def parse_absolute_time_ms(text: str, *, default_zone: tzinfo | None) -> int | None:
    """Parse an ISO 8601 date or time, or Unix milliseconds. Returns None for any other text."""
    if _UNIX_MS.fullmatch(text):
        return int(text)
    try:
        return unix_ms(datetime.fromisoformat(text), default_zone=default_zone)
    except ValueError, OverflowError:
        return None


def time_resembling(offset: int) -> str | None:
    """Return the ISO 8601 time that a supposed offset may stand for: as Unix milliseconds or seconds, or as a date
    such as 20261126."""
    if 2000_01_01 <= offset <= 2099_12_31:
        with suppress(ValueError):
            return date.fromisoformat(str(offset)).isoformat()
    for ms in (offset, offset * 1000):
        if 10**12 <= ms < 10**13:
            time = _EPOCH + ms * _MILLISECOND
            return time.isoformat(timespec="milliseconds" if ms % 1000 else "seconds").replace("+00:00", "Z")
    return None


def unix_ms(time: datetime, *, default_zone: tzinfo | None) -> int:
    """Convert a time into Unix milliseconds, or into 0 if it is before 1970. A time without a zone is in
    ``default_zone``."""
    if time.tzinfo is None:
        time = time.astimezone() if default_zone is LOCAL else time.replace(tzinfo=default_zone)
    return max(0, (time - _EPOCH) // _MILLISECOND)
