"""Presents a verdict, on the terminal and in the manual."""

import re
from collections import Counter

from tests.ci.tree import ROOT
from tests.kafka_suite.lists import MODULES, Kind
from tests.kafka_suite.verdict import PASSED, UNEXPLAINED, Verdict

PAGE = ROOT / "docs" / "compatibility.md"
_FAILING = (Kind.DIFFERENCE.value, Kind.FAULT.value, Kind.UNRELIABLE.value, UNEXPLAINED)
_LINE_CHARS_MAX = 400


def table(verdict: Verdict) -> str:
    """Return the counts by module, in Markdown. A kind of failure that did not occur has no column."""
    total = verdict.counts()
    failing = [kind for kind in _FAILING if total[kind]]
    header = ["module", "apply", PASSED, *failing, Kind.NOT_APPLICABLE.value]
    rows = [_row(module, counts, failing) for module in MODULES if (counts := verdict.counts(module))]
    rows = [header, ["---", *["---:"] * (len(header) - 1)], *rows, _row("all", total, failing)]
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def _row(title: str, counts: Counter[str], failing: list[str]) -> list[str]:
    not_applicable = counts[Kind.NOT_APPLICABLE.value]
    numbers = (counts.total() - not_applicable, counts[PASSED], *(counts[kind] for kind in failing), not_applicable)
    return [title, *(f"{number:,}" for number in numbers)]


def summary(verdict: Verdict) -> str:
    lines = [*(f"NOTE: {each}" for each in verdict.remarks), *(f"FAILED: {each}" for each in verdict.problems)]
    return "\n".join(["", table(verdict), "", *(line[:_LINE_CHARS_MAX] for line in lines)])


def with_table(page: str, wal: str, verdict: Verdict) -> str:
    """Return the text of the manual's page with a new table for this type of WAL."""
    begin, end = f"<!-- kafka-suite-{wal}:begin -->", f"<!-- kafka-suite-{wal}:end -->"
    changed, found = re.subn(f"{begin}.*{end}", f"{begin}\n\n{table(verdict)}\n\n{end}", page, flags=re.DOTALL)
    assert found, f"{PAGE} lacks {begin}"
    return changed
