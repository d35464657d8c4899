"""Each of Kafka's rules in ``tests/kafka_rules`` names a test that exists, or says why Raylog differs."""

import functools
import re
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
COMPONENTS = (
    "log",
    "log_validator",
    "cleaner",
    "producer_state",
    "transaction_coordinator",
    "offset_manager",
    "fetch_session",
)


@functools.cache
def names_in(file):
    return set(re.findall(r"def (test_\w+)\(", (ROOT / file).read_text("utf-8")))


@pytest.mark.parametrize("component", COMPONENTS)
def test_each_rule_has_a_test_or_a_reason(component):
    listed = tomllib.loads((ROOT / "tests" / "kafka_rules" / f"{component}.toml").read_text("utf-8"))
    assert listed["sources"] and listed["rule"]
    assert [rule["says"] for rule in listed["rule"] if not (rule.get("test") or rule.get("differs"))] == []
    named = [rule["test"].partition("[")[0].split("::") for rule in listed["rule"] if "test" in rule]
    assert [(file, name) for file, *_, name in named if name not in names_in(file)] == []
