"""The committed lists of Kafka's tests are consistent, and a run's tests are chosen from them."""

from collections import Counter

import pytest

from tests.kafka_suite.lists import (
    CLASSES_FILE,
    REASONS_FILE,
    Kind,
    Reason,
    SuiteClass,
    class_of,
    parse_classes,
    parse_reasons,
)
from tests.kafka_suite.selection import matching, select, share_of

CLASSES = [
    SuiteClass(java_name="kafka.Long", tests=4, expected_s=300),
    SuiteClass(java_name="org.apache.kafka.tools.Short", tests=1, expected_s=100),
]
METHODS = ["kafka.Long.a", "kafka.Long.b", "kafka.Long.c", "kafka.Long.d", "tools.Short.a"]


def test_each_listed_test_is_in_a_class_that_runs_and_no_excluded_class_runs():
    tests = {each.name: each.tests for each in parse_classes(CLASSES_FILE.read_text())}
    reasons = parse_reasons(REASONS_FILE.read_text(), "object")
    excluded = {name for name, reason in reasons.items() if reason.kind is Kind.EXCLUDED}
    assert excluded.isdisjoint(tests) and all(tests.values())
    listed = Counter(map(class_of, reasons.keys() - excluded))
    assert [name for name, count in listed.items() if count > tests.get(name, 0)] == []


def test_a_reason_can_span_lines_and_apply_to_one_wal():
    text = "# comment\n[fault] Two\n  lines.\na.B.c\n\n[difference, object WAL] Slow.\na.B.d#2\n"
    assert parse_reasons(text, "file") == {"a.B.c": Reason(Kind.FAULT, "Two lines.")}
    assert parse_reasons(text, "object")["a.B.d#2"] == Reason(Kind.DIFFERENCE, "Slow.")


@pytest.mark.parametrize("text", ["a.B.c", "[fault]\na.B.c", "[whim] Why.\na.B.c", "[fault] Why.\na.B.c\na.B.c"])
def test_a_test_needs_exactly_one_reason_of_a_known_kind(text):
    with pytest.raises(ValueError):
        parse_reasons(text, "file")


@pytest.mark.parametrize("shares", [1, 2, 3, 7])
def test_each_method_is_in_one_share(shares):
    parts = [share_of(CLASSES, METHODS, number, shares) for number in range(1, shares + 1)]
    assert sorted(method for part in parts for method in part) == METHODS


def test_a_long_class_is_divided_between_shares():
    assert [len(share_of(CLASSES, METHODS, number, 3)) for number in (1, 2, 3)] == [2, 2, 1]


def test_a_class_is_selected_as_a_whole_if_all_its_methods_match():
    names = matching(METHODS, ["kafka.Long.a", "tools.Short.a"])
    assert select(names, CLASSES) == {"kafka.Long": ["kafka.Long.a#*"], "tools.Short": None}


def test_a_test_of_an_unknown_class_is_refused():
    with pytest.raises(LookupError, match=r"kafka\.Other\.a"):
        select(["kafka.Other.a"], CLASSES)
