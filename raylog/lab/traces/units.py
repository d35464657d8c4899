"""Recognises the units of rates in cells, headings and options."""

import re
from typing import Final, NamedTuple

PER_INTERVAL: Final = 0
"""The period of a value that is the total of one time step."""

_PERIODS: Final = {
    **dict.fromkeys(("s", "sec", "second"), 1),
    **dict.fromkeys(("m", "min", "minute"), 60),
    **dict.fromkeys(("h", "hr", "hour"), 3600),
    **dict.fromkeys(("d", "day"), 86_400),
    "interval": PER_INTERVAL,
}
_PERIOD: Final = "|".join(sorted(_PERIODS, key=len, reverse=True))
_MULTIPLES: Final = {"": 1, "k": 1e3, "K": 1e3, "M": 1e6, "Mil": 1e6, "G": 1e9, "B": 1e9, "Bil": 1e9, "Tri": 1e12}
"""Grafana's suffixes for counts."""
_FRACTIONS: Final = {"m": 1e-3, "µ": 1e-6, "μ": 1e-6, "n": 1e-9, "p": 1e-12, "f": 1e-15}
"""Grafana shows a decaying average as 500 mB/s."""
_SIZE: Final = r"(?P<prefix>kilo|mega|giga|[kmgt]i?)?(?P<base>bytes?|bits?|b)"
_RECORDS: Final = r"records?|recs?|messages?|msgs?|events?|offset"
_PER: Final = rf"(?:(?: ?/ ?| ?per ?|p| )(?P<period>{_PERIOD}))?"
_SIZE_UNIT: Final = re.compile(_SIZE + _PER, re.IGNORECASE | re.ASCII)
_COUNT_UNIT: Final = re.compile(
    rf"(?P<multiple>[kKMB]?) ?(?ai:(?:{_RECORDS}|ops|req|wr|rd|io|c|[mrwoe](?=p[sm])){_PER})"
)
_WORD_START: Final = r"(?:\b|(?-i:(?<=[a-z]{3})(?=[A-Z])))"
"""Also within camel case, as in throughputMBps."""
_IN_HEADING: Final = re.compile(
    rf"{_WORD_START}(?:{_SIZE}|(?P<multiple>k ?)?(?:{_RECORDS}))(?: ?(?:in|out))?{_PER}\b", re.IGNORECASE | re.ASCII
)
_RATE_WORD: Final = re.compile(
    r"(?:\b|_|minute|mean|byte|bit|\bi|(?=(?-i:R)))rate(?![a-z])|throughput|bandwidth|per_second\(", re.I
)


class Unit(NamedTuple):
    factor: float = 1
    measure: str | None = None
    """``bytes``, ``records``, or None for a bare number."""
    period_s: int | None = None
    is_guess: bool = False
    """Whether the spelling fits both bits and bytes, as in the heading ``mb_per_s``."""

    def __str__(self) -> str:
        amount = self.measure if self.factor == 1 else f"units of {self.factor:,.15g} {self.measure}"
        periods = {PER_INTERVAL: "interval", 60: "minute", 3600: "hour", 86_400: "day"}
        period = "second" if self.period_s in (None, 1) else periods.get(self.period_s or 0, f"{self.period_s} s")
        return f"{amount} per {period}"


def unit_of(text: str) -> Unit | None:
    """Parse a unit such as ``MiB/s``, ``Mbps``, ``K msg/s`` or ``Mil``. Returns None if it is unknown or ambiguous."""
    if text[:1] in _FRACTIONS and text[1:] in ("B", "B/s"):
        return Unit(_FRACTIONS[text[0]], "bytes", 1 if text.endswith("s") else None)
    if found := _SIZE_UNIT.fullmatch(text):
        return None if re.match(r"(?:[mgt]i?|ki)b\b", text) else _unit(found, is_bits=found["base"] == "b")
    if text in _MULTIPLES:
        return Unit(_MULTIPLES[text])
    return _unit(found) if (found := _COUNT_UNIT.fullmatch(text)) else None


def unit_in(heading: str) -> Unit | None:
    """Find the unit in a heading such as ``bytes_per_s``, ``Bytes in (MB/s)`` or ``MessagesInPerSec``."""
    matches = [found for found in _IN_HEADING.finditer(heading.replace("_", " ")) if found[0] != "b"]
    if not matches:
        return None
    found = matches[-1]
    # Identifiers are often all lower case, so mb_per_s means megabytes.
    unit = _unit(found, is_bits=found["base"] == "b" and (not found[0].islower() or found[0].endswith("bps")))
    return unit._replace(is_guess=found["base"] == "b" and found[0].islower())


def with_period(unit: Unit | None, name: str) -> Unit | None:
    """Make an amount one per second if its name calls it a rate, as ``Incoming Byte Rate`` and ``rate(…)`` do."""
    return unit._replace(period_s=1) if unit and unit.period_s is None and _RATE_WORD.search(name) else unit


def without_unit(heading: str) -> str:
    return _IN_HEADING.sub("", heading.replace("_", " "))


def _unit(found: re.Match[str], *, is_bits: bool = False) -> Unit:
    parts = found.groupdict("")
    period_s = _PERIODS.get(parts["period"].lower())
    if not parts.get("base"):
        return Unit(_MULTIPLES[parts["multiple"].strip()], "records", period_s)
    prefix = parts["prefix"].lower()
    factor = (1024 if prefix.endswith("i") else 1000) ** ("kmgt".index(prefix[0]) + 1) if prefix else 1
    return Unit(factor / 8 if is_bits or parts["base"].lower().startswith("bit") else factor, "bytes", period_s)
