"""The manual covers the built-in experiments and the keys of their files."""

import re
from pathlib import Path

import yaml

from raylog.lab.experiment import Kind
from raylog.lab.experiment_file import parse
from raylog.lab.shipped import all_shipped

DOCS = Path(__file__).parents[3] / "docs"
PAGE = (DOCS / "guides" / "lab.md").read_text(encoding="utf-8")
RESULTS = (DOCS / "elasticity.md").read_text(encoding="utf-8")


def test_the_page_has_every_shipped_experiment() -> None:
    assert all(f"`{one.name}`" in PAGE + RESULTS for one in all_shipped())


def test_the_pages_example_is_one_that_can_be_run() -> None:
    small, full_size = (parse(text, "example", "lab.md") for text in re.findall(r"```yaml\n(.*?)```", PAGE, re.DOTALL))
    assert (len(small.events), small.only_simulated) == (2, "")
    assert len(full_size.events) == 2 and full_size.is_full_size


def test_the_page_has_every_event_and_shape() -> None:
    assert all(f"| `{kind.value}` |" in PAGE for kind in Kind)
    shapes = {load.get("shape", "steady") for one in all_shipped() for load in yaml.safe_load(one.source)["load"]}
    assert all(f"| `{shape}` |" in PAGE for shape in shapes)
