"""Rules that every script of the console follows."""

import re

from raylog.console.server import Assets


def test_text_is_set_only_by_the_module_that_escapes_it() -> None:
    bypass = re.compile(rb"\.(textContent|innerText|innerHTML|outerHTML) \+?= |createTextNode|insertAdjacent")
    assert [name for name, text in Assets().files.items() if bypass.search(text)] == []
