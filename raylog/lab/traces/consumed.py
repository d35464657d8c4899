"""Recognises the names of consumed traffic, which dashboards often show beside the produced traffic."""

import re
from collections.abc import Iterable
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


def warn_of_consumed(names: Iterable[str], notes: Notes) -> None:
    """Warn if any of the headings, metrics or series that were read is named like consumed traffic."""
    if consumed := [name for name in dict.fromkeys(names) if _is_consumed(name)]:
        notes.warn(
            f"What looks like consumed traffic was counted as produced: {quoted(*consumed)}. Choose the produced "
            "traffic with trace.column, or export only that."
        )


def _is_consumed(name: str) -> bool:
    measure = bare_name(without_labels(name))
    words = re.sub(r"(?<=[a-z])(?=[A-Z])|_", " ", measure).lower()
    return bool(_CONSUMED.search(words) and (_MEASURE.search(words) or unit_in(measure)))
