"""Parses a trace's times. One interpretation must fit the whole column, so that 01/02 and 13/02 are in one month."""

import re
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from functools import lru_cache
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo

import numpy as np
from numpy.typing import NDArray

from raylog.lab.traces.notes import Notes
from raylog.lab.traces.trace import TraceError, TraceOptions, quoted

_HEADING: Final = re.compile(
    r"[_@]?(?:(?:event|start|unix|local|elapsed)[ _]?)?"
    r"(?:time(?:[ _]?stamp)?|date(?:[ _/]?time)?|ts|t|at|epoch|elapsed|(?P<unit>second|minute|hour|day)s?)"
    r"(?:[ _](?P<suffix>utc|ms|s|sec|seconds|min|minutes|h|hours)| ?[(\[](?P<remark>.*)[)\]])?",
    re.IGNORECASE,
)
_SECONDS: Final = {"ms": 0.001, "mil": 0.001, "s": 1, "sec": 1, "min": 60, "h": 3600, "hou": 3600, "day": 86_400}
"""By the first three letters of a unit."""
_NUMBER: Final = re.compile(r"\d{1,19}(?:[.,]\d+)?(?:[eE]\+?[01]?\d)?")
_GROUPED: Final = re.compile(r"\d{1,3}(?:[,.'\s]\d{3}){3,6}")
_COMPACT: Final = re.compile(r"(20\d\d)(\d\d)(\d\d)(?:T?(\d\d)(\d\d)(\d\d)?(Z|[+-]\d{4})?)?")
_CLOCK: Final = re.compile(
    r"(?:^|[\sT_])(\d\d?):([0-5]\d)(?::([0-5]\d(?:[.,]\d+)?))?\s*(?:([ap])\.?m\b\.?)?\s*(.*)", re.IGNORECASE
)
_OFFSET: Final = re.compile(r"(?:Z|UTC|GMT)?\s?(?:([+-])(0?\d|1[0-4])(?::?([0-5]\d))?(?: \(.*\)| [A-Z]+)?)?", re.I)
_WEEKDAY: Final = re.compile(r"^(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*")
_MONTHS: Final = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_EPOCH: Final = datetime(1970, 1, 1)
_SERIAL_EPOCH: Final = datetime(1899, 12, 30)
_UNIX_S_MIN, _UNIX_S_MAX = 5e8, 5e9
_TEXT_MAX: Final = 100


class Times(NamedTuple):
    ms: NDArray[np.int64]
    """Unix times."""
    later_ms: NDArray[np.int64]
    """The second meaning of a local time that repeats when the clocks go back. Otherwise the same as ``ms``."""
    zone: tzinfo
    """The zone that was named, or else that of the first time."""
    lacks_seconds: bool = False
    dates: str | None = None
    """The order of day and month."""


def is_time_heading(heading: str) -> bool:
    return _HEADING.fullmatch(heading) is not None


def looks_like_time(text: str) -> bool:
    if _NUMBER.fullmatch(text):
        return text.isdecimal() and text[0] == "1" and len(text) in (10, 13)
    for is_day_first in (True, False):
        with suppress(ValueError):
            return bool(_parse(text, is_day_first))
    return False


def parse_times(rows: Mapping[str, int], heading: str, options: TraceOptions, notes: Notes) -> Times:
    """Parse the keys of ``rows``, which gives the first row of each distinct time. Raises TraceError."""
    named = _HEADING.fullmatch(heading)
    remark = (named["remark"] or named["suffix"] or named["unit"] or "") if named else ""
    zone = _zone_of(options.time_zone or remark)
    if options.time_zone and zone is None:
        raise TraceError(
            f"{quoted(options.time_zone)} is not a time zone: set trace.time_zone to one such as Europe/Berlin or "
            "UTC+02:00."
        )
    first = next(iter(rows))
    if _COMPACT.fullmatch(first) or not (_NUMBER.fullmatch(first) or _GROUPED.fullmatch(first)):
        order, parsed = _parse_all(rows, options.dates, notes)
        lacks_seconds = (clock := _CLOCK.search(first)) is not None and clock[3] is None
        return _localise(parsed, rows, zone, notes)._replace(lacks_seconds=lacks_seconds, dates=order)
    numbers = np.array([_number(text, row) for text, row in rows.items()])
    unit_s = _SECONDS.get(remark.lower()[:3])
    if unit_s is None and 30_000 < numbers.min() <= numbers.max() < min(70_000, numbers.min() + 366):
        notes.add("The times were read as a spreadsheet's serial dates.")
        return _localise([_SERIAL_EPOCH + timedelta(seconds=round(n * 86_400)) for n in numbers], rows, zone, notes)
    if numbers.min() < _UNIX_S_MIN:
        remedy = "" if unit_s else " To state their unit, name the column 'seconds', 'minutes' or 'hours'."
        notes.add(
            f"The times were read as the time since midnight UTC, in units of {unit_s or 1:g} s.{remedy}",
            is_warning=not unit_s,
        )
        seconds = numbers * (unit_s or 1)
    else:
        seconds = numbers / 1000 ** int(np.log10(numbers.min() / _UNIX_S_MIN) / 3)
    if seconds.max() > _UNIX_S_MAX:
        raise _not_a_time(*list(rows.items())[seconds.argmax()])
    ms = np.rint(seconds * 1000).astype(np.int64)
    return Times(ms, ms, zone or UTC)


def _number(text: str, row: int) -> float:
    if _GROUPED.fullmatch(text):
        return float(re.sub(r"\D", "", text))
    if not _NUMBER.fullmatch(text):
        raise _not_a_time(text, row)
    if re.fullmatch(r"[1-9]\d{0,2},\d{3}", text):
        raise TraceError(f"the comma in the time {text} is ambiguous: remove it, or use a decimal point.", row)
    if re.fullmatch(r"\d[.,]\d{1,5}E\+(09|1\d)", text):
        raise TraceError(
            f"a spreadsheet has rounded the time to {text}: format the original column as whole numbers.", row
        )
    return float(text.replace(",", "."))


def _not_a_time(text: str, row: int) -> TraceError:
    return TraceError(
        f"{quoted(text)} is not a time, or differs in format from the others: remove the row, or write times as "
        "2026-11-26T04:00:00Z.",
        row,
    )


def _parse_all(rows: Mapping[str, int], order: str | None, notes: Notes) -> tuple[str, list[datetime]]:
    """Parse dates in the given order of day and month, or else in the only one that gives the shortest trace."""
    if order is not None:
        orders = [order]
    elif all(text[:4].isdecimal() for text in rows) or re.match(r"\d+\.", next(iter(rows))):
        orders = ["day-first"]
    else:
        orders = ["month-first", "day-first"]
    readings: dict[str, list[datetime]] = {}
    failures = []
    for each in orders:
        times = []
        for text, row in rows.items():
            try:
                times.append(_parse(text, each == "day-first"))
            except ValueError:
                failures.append((text, row))
                break
        else:
            readings[each] = times
    if not readings:
        raise _not_a_time(*max(failures, key=lambda failure: failure[1]))
    days = {each: int(np.ptp([time.toordinal() for time in reading])) for each, reading in readings.items()}
    best = min(days, key=days.__getitem__)
    times = readings.pop(best)
    for other, reading in readings.items():
        if reading == times:
            continue
        if days[other] == days[best]:
            text, row = next(each for each, one, two in zip(rows.items(), times, reading, strict=True) if one != two)
            raise TraceError(
                f"{quoted(text)} may begin with the day or the month: add --set trace.dates=day-first or "
                "trace.dates=month-first.",
                row,
            )
        notes.add(
            f"The dates were read as {best}, from {times[0]:%Y-%m-%d}, which makes them consecutive (trace.dates)."
        )
    if times[0].date() == _EPOCH.date():
        notes.add("The times have no dates, and were read as times of one day.")
    return best, times


def _parse(text: str, is_day_first: bool) -> datetime:
    """Parse a date, a time of day or both. Raises ValueError."""
    if not 0 < len(text) <= _TEXT_MAX:
        raise ValueError(text)
    if compact := _COMPACT.fullmatch(text):
        text = "{}-{}-{} {}:{}:{}".format(*compact.groups("00")) + (compact[7] or "")
    if (clock := _CLOCK.search(text)) is None:
        return _midnight(text, is_day_first)
    hour = int(clock[1]) % 12 + 12 * (clock[4] in "pP") if clock[4] else int(clock[1])
    zone = _offset_of(clock[5])
    day = text[: clock.start()]
    if (clock[5] and zone is None) or (day and hour > 24):
        raise ValueError(text)
    seconds = hour * 3600 + int(clock[2]) * 60 + float((clock[3] or "0").replace(",", "."))
    return ((_midnight(day, is_day_first) if day else _EPOCH) + timedelta(seconds=seconds)).replace(tzinfo=zone)


@lru_cache(maxsize=256)
def _midnight(text: str, is_day_first: bool) -> datetime:
    first, second, third = re.findall(r"[^\s,./@年月日-]+", _WEEKDAY.sub("", text.lower()))
    if len(first) == 4 and first.isdecimal():
        year, month, day = first, second, third
    elif second.isalpha() or (is_day_first and not first.isalpha()):
        day, month, year = first, second, third
    else:
        month, day, year = first, second, third
    if not re.fullmatch(r"(19|20)?\d\d", year) or len(day) > 2 or len(month) > 9:
        raise ValueError(text)
    number = _MONTHS.index(month[:3]) + 1 if month.isalpha() else int(month)
    return datetime(int(year) + (2000 if len(year) == 2 else 0), number, int(day))


@lru_cache(maxsize=256)
def _offset_of(text: str) -> tzinfo | None:
    if not text or (found := _OFFSET.fullmatch(text)) is None:
        return None
    offset = timedelta(hours=int(found[2] or 0), minutes=int(found[3] or 0))
    return timezone(-offset if found[1] == "-" else offset)


def _zone_of(name: str) -> tzinfo | None:
    try:
        return _offset_of(name) or ZoneInfo(name)
    except KeyError, ValueError, OSError:
        return None


def _localise(times: list[datetime], rows: Mapping[str, int], zone: tzinfo | None, notes: Notes) -> Times:
    if zone is None and any(time.tzinfo is None for time in times):
        notes.add("Times without a zone were read as UTC: for local times, set trace.time_zone.")
    earlier, later = (
        np.array(
            [round(time.replace(tzinfo=time.tzinfo or zone or UTC, fold=fold).timestamp() * 1000) for time in times]
        )
        for fold in (0, 1)
    )
    if (skipped := later < earlier).any():
        text, row = list(rows.items())[skipped.argmax()]
        raise TraceError(f"the clocks in {zone} skipped {quoted(text)}: set trace.time_zone to the file's zone.", row)
    return Times(earlier, later, zone or times[0].tzinfo or UTC)
