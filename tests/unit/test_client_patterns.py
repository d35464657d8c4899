"""A client's regular expression may be long, but may not compile to a huge program."""

import pytest

from raylog.model.errors import InvalidError
from raylog.model.text.patterns import client_pattern


@pytest.mark.parametrize(
    "pattern",
    [
        ".{1,249}",
        r"[\w.-]{1,249}\.events",
        r"\p{L}+-\d{4}",
        "|".join(f"shop.eu{at}.orders.v{at}" for at in range(1_200)),
    ],
    ids=range(4),
)
def test_usual_patterns_are_accepted(pattern):
    assert not client_pattern(pattern).fullmatch("")


@pytest.mark.parametrize("pattern", ["[a-z]{0,1000}" * 20, "a" * 40_000], ids=["repetitions", "length"])
def test_huge_patterns_are_rejected(pattern):
    with pytest.raises(InvalidError):
        client_pattern(pattern)
