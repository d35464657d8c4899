"""Refuses the series that dashboards show beside the produced traffic: consumed traffic, and extremes."""

import re
from collections import Counter
from collections.abc import Collection
from typing import Final

from raylog.lab.traces.layout import bare_name, labels_in, without_labels
from raylog.lab.traces.trace import TraceError, quoted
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
_EXTREME: Final = re.compile(r"\b(min(imum)?|max(imum)?|peak|p\d{2,3})\b")
_MIDDLE: Final = re.compile(r"\b(avg|average|mean|median)\b")
_STATISTIC: Final = re.compile(rf"{_EXTREME.pattern}|{_MIDDLE.pattern}|\W")
_BETWEEN_BROKERS: Final = re.compile(r"\b(replicat(ion|ed)|reassignment)\b")
_REMEDY: Final = "export only the produced traffic, or choose its column with --set trace.column=NAME."
_IF_TOPICS: Final = " If every series is a topic, set trace.totals=keep."


def refuse_consumed(names: Collection[str], is_chosen: bool) -> None:
    """Raise TraceError if a heading, metric or series is named like consumed traffic or replication.

    Such a series cannot be left out instead, because a producer's outgoing bytes are the produced ones. ``is_chosen``
    says that ``trace.column`` is set, which confirms the names unless they mix both directions.
    """
    words = {name: _words(name) for name in names}
    produced = {_PRODUCED_OF_PAIR.sub("*", each) for each in words.values() if _PRODUCED_OF_PAIR.search(each)}
    consumed = [n for n, each in words.items() if _is_consumed(n) or _is_paired(n, each, produced)]
    if consumed and not (is_chosen and len(consumed) == len(words)):
        remedy = _REMEDY + (_IF_TOPICS if len(words) > 1 else "")
        raise TraceError(f"{quoted(*consumed)} may be consumed traffic or replication: {remedy}")


def refuse_extremes(names: Collection[str]) -> None:
    """Raise TraceError if a series is named like the minimum, maximum or percentile of another."""
    words = {name: _words(bare_name(name)) for name in names if "topic" not in labels_in(name)}
    subjects = {name: _STATISTIC.sub("", each) for name, each in words.items()}
    uses = Counter(subjects.values())
    extremes = [n for n, each in words.items() if _EXTREME.search(each) and (uses[subjects[n]] > 1 or not subjects[n])]
    extremes += [name for name, each in words.items() if _MIDDLE.fullmatch(each) and not extremes]
    if extremes and len(words) > 1:
        raise TraceError(f"{quoted(*extremes)} may be statistics of another series: {_REMEDY}{_IF_TOPICS}")


def _is_paired(name: str, words: str, produced: set[str]) -> bool:
    """Return whether a series is the outgoing one of a pair, such as ``eth0 tx`` beside ``eth0 rx``."""
    return "topic" not in labels_in(name) and _CONSUMED_OF_PAIR.sub("*", words) in produced


def _words(name: str) -> str:
    return re.sub(r"(?<=[a-z])(?=[A-Z])|_", " ", name).lower()


def _is_consumed(name: str) -> bool:
    measure = bare_name(without_labels(name))
    words = _words(measure)
    is_other = _CONSUMED.search(words) or _BETWEEN_BROKERS.search(words)
    return bool(is_other and (_MEASURE.search(words) or unit_in(measure)))
