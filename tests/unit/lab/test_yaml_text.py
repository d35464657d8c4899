"""An experiment's values keep their meaning, also when settings are applied and the file is written again."""

from datetime import date

import pytest

from raylog.lab.overrides import value_of
from raylog.lab.yaml_text import read_yaml, yaml_of


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("[yes, On, true, no, OFF, false]", [True] * 3 + [False] * 3),
        ("['no', y, n]", ["no", "y", "n"]),
        ("[1_000, 1e3, '1e3']", [1000, 1000.0, "1e3"]),
        ("{to: 14:30, from: 2026-11-27}", {"to": "14:30", "from": date(2026, 11, 27)}),
        ("[&a {x: 1}, &b {<<: *a, x: 2}, {<<: *b, y: 3}]", [{"x": 1}, {"x": 2}, {"x": 2, "y": 3}]),
        (f'{{file: "{"a  é: " * 50}"}}', {"file": "a  é: " * 50}),
    ],
    ids=["booleans", "text", "numbers", "times", "merged keys", "long text"],
)
def test_values(text, value):
    assert repr(read_yaml(text, "It")) == repr(read_yaml(yaml_of(value), "It")) == repr(value)


def test_a_date_on_the_command_line_stays_text():
    assert list(map(value_of, ["2026-11-27", "14:30", "-05:00", "off"])) == ["2026-11-27", "14:30", "-05:00", False]
