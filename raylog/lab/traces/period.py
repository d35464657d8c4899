"""Finds the period that ``trace.from`` and ``trace.to`` select."""

import re
from dataclasses import replace
from datetime import datetime, timedelta
from typing import NamedTuple

from raylog.lab.traces.notes import Notes
from raylog.lab.traces.times import Times, parse_times
from raylog.lab.traces.trace import TraceError, TraceOptions, quoted
from raylog.lab.yaml_table import seconds_in


class Period(NamedTuple):
    from_ms: int
    to_ms: int
    """Exclusive."""


def period_of(times: Times, heading: str, options: TraceOptions) -> Period | None:
    """Return the selected period, or None for the whole file. ``heading`` is that of the times. Raises TraceError."""
    if options.from_ is None and options.to is None:
        return None
    first_ms, last_ms = int(times.ms.min()), int(times.later_ms.max())

    def local(ms: int) -> datetime:
        return datetime.fromtimestamp(ms / 1000, times.zone)

    def parsed_ms(text: str) -> int | None:
        like_file = replace(options, dates=times.dates, time_zone=str(times.zone))
        try:
            return int(parse_times({text: 0}, heading, like_file, Notes()).ms[0])
        except TraceError:
            return None

    def bound_ms(key: str, text: str, after_ms: int) -> int:
        if (offset_s := seconds_in(text)) is not None:
            return first_ms + round(offset_s * 1000)
        has_dates = local(first_ms).year > 1970
        if has_dates and re.match(r"\d\d?:\d\d", text):
            # The time may have its own zone, in which the date differs.
            each_ms = (parsed_ms(f"{local(after_ms).date() + timedelta(days)} {text}") for days in range(-1, 3))
            ms = next((one for one in each_ms if one is not None and one >= after_ms), None)
        else:
            ms = parsed_ms(text)
        if ms is None:
            raise TraceError(
                f"trace.{key} cannot be {quoted(text)}: set it to a time such as '{local(first_ms):%Y-%m-%d %H:%M}', "
                "or to an offset from the first row such as 3d."
            )
        if has_dates and re.fullmatch(r"\d{1,7}", text) and not first_ms <= ms <= last_ms:
            return first_ms + int(text) * 1000  # as elsewhere in an experiment, a bare number is in seconds
        return ms

    from_ms = first_ms if options.from_ is None else bound_ms("from", options.from_, first_ms)
    to_ms = last_ms + 1 if options.to is None else bound_ms("to", options.to, min(from_ms, last_ms) + 1)
    if not ((times.ms >= from_ms) & (times.ms < to_ms)).any():
        raise TraceError(
            f"no row lies between trace.from and trace.to: choose a period from {local(first_ms):%Y-%m-%d %H:%M} to "
            f"{local(last_ms):%Y-%m-%d %H:%M} ({times.zone}), and count both offsets from the first row."
        )
    return Period(from_ms, to_ms)
