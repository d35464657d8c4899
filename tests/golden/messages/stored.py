"""The releases' layouts. Each file holds only those that differ from the release before, and null for removed ones."""

import json
from pathlib import Path

from tests.ci.steps import RELEASES
from tests.golden.messages.layout import Layout


def path_of(release: str) -> Path:
    return Path(__file__).with_name(f"{release}.json")


def read(release: str) -> dict[str, Layout]:
    assert path_of(release).exists(), f"Release {release} has no layouts yet: run python -m tests.golden.messages."
    merged = _before(release) | json.loads(path_of(release).read_text("utf-8"))
    return {name: layout for name, layout in merged.items() if layout is not None}


def write(release: str, layouts: dict[str, Layout]) -> None:
    before = _before(release)
    changed = sorted(name for name in before | layouts if before.get(name) != layouts.get(name))
    lines = ",\n".join(f'"{name}": {json.dumps(layouts.get(name))}' for name in changed)
    path_of(release).write_text(f"{{\n{lines}\n}}\n", "utf-8")


def _before(release: str) -> dict[str, Layout]:
    index = RELEASES.index(release)
    return read(RELEASES[index - 1]) if index else {}
