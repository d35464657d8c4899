"""Users are told the supported Python and Ray, and installation commands that work."""

import re
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
PYTHON = (ROOT / ".python-version").read_text().strip()

_FROM_PYPI = re.compile(r"""\b(pipx?3? install|uv add|uv tool install|uvx)\b[^\n#`]*? ['"]?raylog(?![\w./-])""")


def test_the_package_and_the_manual_require_the_python_that_make_uses():
    assert tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["requires-python"] == f"=={PYTHON}.*"
    assert f"Python {PYTHON}" in (ROOT / "docs/getting-started/installation.md").read_text()


@pytest.mark.parametrize("page", ["getting-started/installation", "guides/own-ray-cluster", "guides/anyscale"])
def test_the_manual_states_the_required_release_of_ray(page):
    (release,) = re.findall(r'"ray>=(2\.\d+)\.', (ROOT / "pyproject.toml").read_text())
    text = (ROOT / "docs" / f"{page}.md").read_text()
    assert f"Ray {release}" in text and not re.search(r"Ray 2\.\d+\s+to\s+2\.", text)


@pytest.mark.parametrize(
    ("command", "is_from_pypi"),
    [
        ("pip install raylog", True),
        ("run pip install -U 'raylog[data]' on every node", True),
        ("pip install '.[data]'  # raylog needs it", False),
        ("pip install '/home/ray/raylog[gcp]'", False),
    ],
)
def test_an_installation_from_pypi_is_recognised(command, is_from_pypi):
    assert bool(_FROM_PYPI.search(command)) == is_from_pypi


def test_nothing_tells_users_to_install_raylog_from_pypi():
    """Raylog is not there, so the name could belong to anybody."""
    folders = [ROOT / "docs", ROOT / "deploy", ROOT / "bench", *(ROOT / "raylog").iterdir()]
    paths = [*ROOT.glob("*.*"), *(path for folder in folders for path in folder.rglob("*"))]
    texts = {path: path.read_text(errors="replace") for path in paths if path.is_file() and path.suffix != ".pyc"}
    assert ROOT / "raylog/model/runtime/extras.py" in texts
    found = {str(path): match[0] for path, text in texts.items() if (match := _FROM_PYPI.search(text))}
    assert found == {}, "Install from the checkout instead: pip install '.[EXTRA]'."
