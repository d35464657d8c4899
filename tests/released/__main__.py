"""``make test-released``: run the last release's tests of the Python API and the commands against this tree.

The tests, and the pages whose examples they run, come from the Git history. The product and the harness come from this
tree. Arguments are passed to pytest.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.ci.steps import RELEASES
from tests.harness.plain_ray import quiet_head_environment
from tests.released.internals import with_current_imports
from tests.released.selection import FILES, LEFT_OUT
from tests.released.sources import ROOT, extract

_SUITES = ("tests/cluster", "tests/package", "tests/unit", "tests/wire")
"""``tests`` is a namespace package, so its other folders are imported from this tree."""


def main() -> int:
    with tempfile.TemporaryDirectory(prefix="raylog-released-") as name:
        folder = Path(name).resolve()
        extract(RELEASES[-1], folder, *_SUITES, "docs", "README.md", "pyproject.toml")
        shutil.copy(ROOT / "tests/conftest.py", folder / "tests")
        for file in folder.glob("tests/*/**/*.py"):
            file.write_text(with_current_imports(file.read_text("utf-8")), "utf-8")
        command = [sys.executable, "-m", "pytest", "-p", "tests.released.plugin", *_files(folder), *sys.argv[1:]]
        return subprocess.run(command, cwd=folder, env=_environment(folder / "home"), check=False).returncode


def _files(folder: Path) -> list[Path]:
    files = []
    for pattern in FILES:
        if not (found := sorted(folder.glob(pattern))):
            raise SystemExit(f"The last release has no {pattern}: update FILES in tests/released/selection.py.")
        files += [file for file in found if not any(map(file.match, LEFT_OUT))]
    return files


def _environment(home: Path) -> dict[str, str]:
    """Return an environment in which every process imports this tree, and none asks a cloud's metadata service."""
    home.mkdir()
    return os.environ | quiet_head_environment(home) | {"PYTHONPATH": str(ROOT), "AWS_EC2_METADATA_DISABLED": "true"}


if __name__ == "__main__":
    sys.exit(main())
