"""A wheel with compiled modules (``hatch_build.py``) does the same as the sources."""

import sys
import tomllib
import zipfile
from pathlib import Path
from typing import Any

import pytest

from tests.package.wheels import ROOT, build, run

pytestmark = pytest.mark.timeout(1800)

_TESTS = (
    "tests/unit/leader/flush",
    "tests/unit/leader/partitions",
    "tests/unit/leader/write",
    "tests/unit/partition",
    "tests/unit/protocol",
    "tests/unit/storage/wals",
)
"""The modules' unit tests. ``make test-compiled`` has those with clients."""
_FIND = (
    "import sys; from importlib import import_module; print(*(import_module(name).__file__ for name in sys.argv[1:]))"
)


@pytest.fixture
def hook() -> dict[str, Any]:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    settings: dict[str, Any] = project["tool"]["hatch"]["build"]["targets"]["wheel"]["hooks"]["custom"]
    return settings


@pytest.mark.variant
def test_their_tests_pass(hook: dict[str, Any], tmp_path: Path) -> None:
    wheel = build(tmp_path, RAYLOG_COMPILED="required")
    unpacked = {"PYTHONPATH": str(tmp_path / "wheel"), "RAYLOG_COMPILED": "required"}
    zipfile.ZipFile(wheel).extractall(tmp_path / "wheel")
    place = tmp_path / "place"  # without the sources, which would go first
    place.mkdir()
    for name in ("tests", "pyproject.toml"):
        (place / name).symlink_to(ROOT / name)
    names = [module.removesuffix(".py").replace("/", ".") for module in hook["modules"]]
    found = run(sys.executable, "-c", _FIND, *names, cwd=place, **unpacked).split()
    assert len(found) == len(names) and all(file.endswith(".so") for file in found), found
    run(sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", *_TESTS, cwd=place, **unpacked)
