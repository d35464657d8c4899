"""The tuning guide and ``raylog doctor`` recommend the same settings."""

import re

import pytest

from raylog.doctor.producer_advice import batch_settings
from tests.ci.tree import ROOT


@pytest.mark.parametrize(
    ("title", "library"), [("Java", "apache-kafka-java"), ("kafka-python", "kafka-python"), ("aiokafka", "aiokafka")]
)
def test_the_guide_begins_with_the_doctors_batch_settings(title: str, library: str) -> None:
    first_section = (ROOT / "docs/guides/tuning.md").read_text("utf-8").split("\n## ")[1]
    (row,) = [line for line in first_section.splitlines() if line.startswith(f"| {title} |")]
    assert re.findall(r"`(.+?)`", row)[:2] == batch_settings(library).split(" and ")
