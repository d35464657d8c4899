"""Java's properties syntax."""

import pytest

from raylog.model.text.properties import parse_properties


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("a=1\r\n  b : 2\rc\t3\nd\na = 4 ", {"a": "4 ", "b": "2", "c": "3", "d": ""}),
        ("# a=1\\\n ! b=2\n\nc=3 # kept", {"c": "3 # kept"}),
        ("a=1,\\\n   #2\\\n\nb=3\\", {"a": "1,#2", "b": "3"}),
        ("a=C:\\\\\nb==:x", {"a": "C:\\", "b": "=:x"}),
        (r"a\ b\=c=\ \t\q\u00e9\ud83d\ude00", {"a b=c": " \tqé😀"}),
    ],
)
def test_a_text_is_parsed_as_java_parses_it(text: str, expected: dict[str, str]) -> None:
    assert parse_properties(text) == expected
