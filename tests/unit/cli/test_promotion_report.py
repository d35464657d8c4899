"""A promotion's report is stored, so an earlier release may have written it."""

from dataclasses import replace

import pytest

from raylog.cli.copies.standby_text import promotion_report_lines
from tests.golden.standby import REPORT


@pytest.mark.parametrize("has_all", [True, False])
def test_a_report_says_if_some_coordinators_did_not_confirm_the_offsets(has_all: bool) -> None:
    text = "\n".join(promotion_report_lines(replace(REPORT, has_all_coordinators=has_all)))
    assert ("Not all coordinators confirmed" in text) != has_all
