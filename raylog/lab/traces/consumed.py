"""Recognises the names of series that dashboards show beside the produced traffic: consumed traffic, and extremes."""

import re
from collections.abc import Collection, Iterable
from typing import Final

from raylog.lab.traces.layout import bare_name, without_labels
from raylog.lab.traces.notes import Notes
from raylog.lab.traces.trace import quoted
from raylog.lab.traces.units import unit_in

_OUT: Final = r"out(going|bound|put)?|egress|sent|send|tx|transmit(ted)?|consum(e[dr]?s?|ption)|fetch(ed)?|reads?"
_TRAFFIC: Final = r"bytes?|bits?|rate|throughput|traffic|bandwidth|network|data"
_CONSUMED: Final = re.compile(rf"\b(bytes|messages|records)?({_OUT})(bytes|persec)?\b")
_MEASURE: Final = re.compile(rf"\b({_TRAFFIC})|^\W*(total )?({_OUT})\W*$")
"""Tells a measure from a topic such as ``emails-sent``."""
_CONSUMED_OF_PAIR: Final = re.compile(rf"\b({_OUT}|responses?)\b")
_PRODUCED_OF_PAIR: Final = re.compile(
    r"\b(in(coming|bound|put)?|ingress|receive[d]?|rx|produc(e[dr]?s?|tion)|writ(es?|ten)|requests?)\b"
)
_EXTREME: Final = re.compile(r"min(imum)?|max(imum)?|peak|p\d{2,3}", re.IGNORECASE)


def warn_of_consumed(names: Iterable[str], notes: Notes) -> None:
    """Warn if any of the headings, metrics or series that were read is named like consumed traffic."""
    words = {name: _words(name) for name in names}
    produced = {_PRODUCED_OF_PAIR.sub("*", each) for each in words.values() if _PRODUCED_OF_PAIR.search(each)}
    if consumed := [n for n, each in words.items() if _is_consumed(n) or _CONSUMED_OF_PAIR.sub("*", each) in produced]:
        notes.warn(
            f"What looks like consumed traffic was counted as produced: {quoted(*consumed)}. Choose the produced "
            "traffic with trace.column, or export only that."
        )


def warn_of_extremes(names: Collection[str], notes: Notes) -> None:
    """Warn if a series that was added to others is named like their minimum, maximum or percentile."""
    if len(names) > 1 and (extremes := [name for name in names if _EXTREME.fullmatch(bare_name(name))]):
        notes.warn(
            f"What look like statistics of one series were added up as topics: {quoted(*extremes)}. Choose one with "
            "trace.column."
        )


def _words(name: str) -> str:
    return re.sub(r"(?<=[a-z])(?=[A-Z])|_", " ", name).lower()


def _is_consumed(name: str) -> bool:
    measure = bare_name(without_labels(name))
    words = _words(measure)
    return bool(_CONSUMED.search(words) and (_MEASURE.search(words) or unit_in(measure)))
