"""Parses the sizes, rates and durations in commands, experiment files and WAL URLs.

Each parser returns None for invalid text, so that its caller can name the option or key in the error. A spelling with
two common meanings is invalid: ``10M`` may be decimal or binary, and ``10Mb/s`` bits or bytes.
"""

import math
import re
from collections.abc import Collection
from decimal import Decimal
from typing import Final

from raylog.model.errors import InvalidError

_DAY_S: Final = 86_400
_MONTHS: Final = ("mo", "month", "months")
_YEARS: Final = ("y", "yr", "yrs", "year", "years")
_SECONDS: Final[dict[str, Decimal | int]] = {
    **dict.fromkeys(("ms", "msec", "millisecond", "milliseconds"), Decimal("0.001")),
    **dict.fromkeys(("", "s", "sec", "secs", "second", "seconds"), 1),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), 3600),
    **dict.fromkeys(("d", "day", "days"), _DAY_S),
    **dict.fromkeys(("w", "week", "weeks"), 7 * _DAY_S),
    **dict.fromkeys(_MONTHS, 30 * _DAY_S),
    **dict.fromkeys(_YEARS, 365 * _DAY_S),
}
NO_UNIT: Final = ("",)
UNCLEAR_IF_LONG: Final = ("", "m")
"""The units to refuse for a period such as a retention, where ``6m`` may mean months and ``72`` hours."""
CALENDAR_UNITS: Final = (*_MONTHS, *_YEARS)
"""The units whose true length depends on the date. The parser counts 30 and 365 days."""

_NUMBER: Final = r"(\d{1,20}(?:\.\d+)?|\.\d+)"
_DURATION_PART: Final = re.compile(rf"{_NUMBER}\s*([A-Za-z]+)\s*")
_AMOUNT: Final = re.compile(rf"{_NUMBER}\s*(?ai:([kmgtp]i?)?(b|bytes?|bits?)?)")
_RATE: Final = re.compile(r"(?P<amount>.*?)(?:(?:/|\bper )\s*(?P<period>[A-Za-z]+)|(?<=[bB])(?P<ps>ps))?")


def has_unit(text: str) -> bool:
    """Return whether a unit follows the text's first number, as in ``5MB/s`` but not in ``5`` or ``5/s``."""
    return re.match(rf"\s*{_NUMBER}\s*[A-Za-z]", text) is not None


def parse_size_bytes(text: str) -> int | None:
    """Parse a size such as ``4096``, ``64KiB`` or ``1.5 GB``, and round it to whole bytes."""
    size_bytes = _amount_bytes(text, is_rate=False)
    return None if size_bytes is None else round(size_bytes)


def parse_rate_bytes_s(text: str) -> float | None:
    """Parse a rate such as ``100MB/s``, ``1Gbit/s``, ``10Mbps`` or ``5TB/day``. A size alone is per second."""
    if (found := _RATE.fullmatch(text.strip())) is None:
        return None
    is_bps = found["ps"] and found["amount"].endswith("b")
    size_bytes = _amount_bytes(found["amount"] + ("it" if is_bps else ""), is_rate=True)
    period_s = _unit_s(found["period"] or "s", UNCLEAR_IF_LONG)
    return None if size_bytes is None or period_s is None else float(size_bytes / period_s)


def parse_duration_s(text: str, *, refusing: Collection[str] = ()) -> float | None:
    """Parse a duration such as ``90``, ``500ms``, ``1h30min`` or ``7 days``. A number alone is in seconds.

    ``refusing`` lists the units that would be ambiguous for the caller.
    """
    text = text.strip()
    parts = [(text, "")] if re.fullmatch(_NUMBER, text) else _DURATION_PART.findall(text)
    if not parts or (parts[0][1] and _DURATION_PART.sub("", text)):
        return None
    total_s = Decimal(0)
    for number, unit in parts:
        if (unit_s := _unit_s(unit, refusing)) is None:
            return None
        total_s += Decimal(number) * unit_s
    return float(total_s)


def plain_setting(name: str, value: str) -> str:
    """Convert the value of a Kafka setting such as ``retention.ms=7d`` into the plain number that Kafka's API requires.

    The end of the name gives the unit. Other settings, and values without a unit, are unchanged. Raises InvalidError.
    """
    if not name.endswith((".ms", ".bytes")) or not re.search(r"\d\s*[A-Za-z]", value):
        return value
    if name.endswith(".ms"):
        seconds = parse_duration_s(value, refusing=UNCLEAR_IF_LONG)
        number = None if seconds is None else round(seconds * 1000)
        problem = f"is not a duration for {name}: write whole milliseconds, or 30min, 7d or 6months."
    else:
        number = parse_size_bytes(value)
        problem = f"is not a size for {name}: write whole bytes, or 512MiB or 1GB."
    # A retention that is rounded to zero would expire every record.
    if number is None or (number == 0 and re.search(r"[1-9]", value)):
        raise InvalidError(f"'{value}' {problem}")
    return str(number)


def _unit_s(unit: str, refusing: Collection[str]) -> Decimal | int | None:
    is_refused = unit == "M" or unit.lower() in refusing  # M is a month in some tools, and a minute in others
    return None if is_refused else _SECONDS.get(unit.lower())


def _amount_bytes(text: str, *, is_rate: bool) -> Decimal | None:
    """Parse a number with a unit of data. Only rates are given in bits, so a size may be spelt ``10mb``."""
    if (found := _AMOUNT.fullmatch(text.strip())) is None:
        return None
    number, prefix, base = found[1], (found[2] or "").lower(), found[3] or ""
    is_bits, is_binary = base.lower().startswith("bit"), prefix.endswith("i")
    if (prefix and not base and not is_binary) or (base == "b" if is_rate else is_bits):
        return None
    factor: int = (1024 if is_binary else 1000) ** ("kmgtp".index(prefix[0]) + 1) if prefix else 1
    return Decimal(number) * factor / (8 if is_bits else 1)


def require_rate_unit(text: str | None, option: str, *, is_kafka_limit: bool = False) -> None:
    """Refuse a rate of bytes without a unit, such as 300, which may mean bytes or megabytes. Kafka's tools take limits
    in plain bytes, so such a limit needs a unit only below 1024."""
    if (
        text is not None
        and 0 < (parse_rate_bytes_s(text) or 0) < (1024 if is_kafka_limit else math.inf)
        and not has_unit(text)
    ):
        number, _, period = (part.strip() for part in text.partition("/"))
        per = f"/{period or 's'}"
        raise InvalidError(f"{option} {text} has no unit: write {number}MiB{per}, or {number}B{per} for bytes.")
