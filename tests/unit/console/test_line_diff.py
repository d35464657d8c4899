"""Diffs are exact for ordinary changes, and bounded for difflib's worst case."""

import pytest

from raylog.console.line_diff import line_diff

LINES = [str(number) for number in range(50_000)]


def test_a_small_change_in_a_long_text_is_exact():
    lines = ["@@ -2 +2 @@", " 1", " 2", " 3", "-4", "+new", " 5", " 6", " 7"]
    assert line_diff(LINES, [*LINES[:4], "new", *LINES[5:]]) == (lines, False, False)


@pytest.mark.long
def test_work_and_output_are_bounded():
    diff = line_diff(LINES, [line + "x" * (number % 2) for number, line in enumerate(LINES)])
    assert (len(diff.lines), diff.is_coarse, diff.is_cut) == (5000, True, True)
