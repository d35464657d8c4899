"""Decides which files a step's result depends on, so that an edit discards only the results that it can change.

Every file is an input of every step, except for pages, test files, benchmark results, the mutations' recorded seeds and
the code that belongs to one suite.
"""

import re
from collections.abc import Iterable, Mapping
from pathlib import Path

from tests.ci.steps import Step
from tests.ci.tree import hash_of

TARGETS_BY_FOLDER = {
    "bench/": {"test-hosts"},
    "deploy/helm/": {"test-containers", "test-kubernetes"},
    "tests/chaos/": {"chaos"},
    "tests/compiled/": {"test-compiled"},
    "tests/containers/": {"test-containers"},
    "tests/differential/": {"differential"},
    "tests/hosts/": {"test-hosts"},
    "tests/interop/": {"interop", "differential", "chaos", "test-hosts"},
    "tests/kubernetes/": {"test-kubernetes"},
    "tests/models/": {"model"},
    "tests/sim/": {"sim", "differential", "mutations", "model", "test-compiled", "test-hosts"},
}
"""Only these targets use the code in a folder, besides those that read the whole tree."""
_READ_BY_FEW = re.compile(
    r"docs/.*|bench/results/.*|.*\.md|mkdocs\.yml|tests/(.*/)?test_\w+\.py|tests/sim/detection/seeds\.json"
)
_TEST_NAME = re.compile(r"(?<!def )\btest_\w+")


def input_hashes(root: Path, files: Mapping[str, str], steps: Iterable[Step]) -> dict[str, str]:
    """Return the hash of each step's inputs, by the step's name."""
    named = _named_by_other_files(root, files)
    optional = {path for path in files if _READ_BY_FEW.fullmatch(path) and Path(path).stem not in named}

    def hash_for(step: Step) -> str:
        reads = step.reads
        foreign = tuple(folder for folder, targets in TARGETS_BY_FOLDER.items() if step.target not in targets)
        return hash_of(files, lambda path: path.startswith(reads) or not (path in optional or path.startswith(foreign)))

    return {step.name: hash_for(step) for step in steps}


def _named_by_other_files(root: Path, files: Iterable[str]) -> set[str]:
    """Return the test modules that other code may import or start. They count as shared code."""
    sources = (root / path for path in files if path.endswith(".py") and path.startswith(("tests/", "bench/")))
    return {name for source in sources for name in _TEST_NAME.findall(source.read_text())}
