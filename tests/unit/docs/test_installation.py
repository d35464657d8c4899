"""Users are told a supported Python and installation commands that work, and ``make`` finds such a Python."""

import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
PYTHONS = re.search(r"^PYTHONS := (.+)", (ROOT / "Makefile").read_text(), re.MULTILINE)[1].split()
RANGE = f"Python {PYTHONS[0]} to {PYTHONS[-1]}"

_FROM_PYPI = re.compile(r"""\b(pipx?3? install|uv add|uv tool install|uvx)\b[^\n#`]*? ['"]?raylog(?![\w./-])""")


def test_the_package_declares_the_versions_that_make_accepts():
    declared = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["requires-python"]
    oldest, too_new = map(int, re.fullmatch(r">=3\.(\d+),<3\.(\d+)", declared).groups())
    assert [f"3.{minor}" for minor in range(oldest, too_new)] == PYTHONS
    assert RANGE in (ROOT / "CONTRIBUTING.md").read_text()


@pytest.mark.parametrize("page", ["getting-started/installation", "guides/own-ray-cluster", "guides/anyscale"])
def test_the_manual_states_the_declared_range_of_ray(page):
    oldest, too_new = re.search(r'"ray>=2\.(\d+)\.\d+,<2\.(\d+)"', (ROOT / "pyproject.toml").read_text()).groups()
    assert f"Ray 2.{oldest} to 2.{int(too_new) - 1}" in (ROOT / "docs" / f"{page}.md").read_text()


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


class Machine:
    """A PATH with only make's own tools, and with Pythons that claim a version and create empty environments."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.venv = folder / "venv"
        (folder / "bin").mkdir()
        for tool in ("make", "sh", "uname"):
            (folder / "bin" / tool).symlink_to(shutil.which(tool))

    def install(self, path: str, version: str, *, has_venv: bool = True) -> str:
        program = self.folder / path
        program.parent.mkdir(parents=True, exist_ok=True)
        program.write_text(f"""#!{sys.executable} -S
import pathlib, sys, sysconfig
sysconfig.get_config_vars()
if sys.argv[1] == "-m":
    venv = pathlib.Path(sys.argv[-1])
    (venv / "bin").mkdir(parents=True, exist_ok=True)
    for name in ("python", "pip"):
        (venv / "bin" / name).unlink(missing_ok=True)
        (venv / "bin" / name).symlink_to({str(program)!r})
    (venv / "pyvenv.cfg").write_text({version!r})
else:
    import platform
    code, sys.argv = sys.argv[2], sys.argv[2:]
    sys.version_info, sys.base_prefix = {tuple(map(int, version.split(".")))}, {str(program)!r}
    sys._base_executable = sys.base_prefix
    sys.modules["ensurepip"] = sys.modules["venv"] = sys if {has_venv} else None
    exec(code)
""")
        program.chmod(0o755)
        return str(program)

    def make(self, target: object, *variables: str) -> subprocess.CompletedProcess:
        environment = {"PATH": str(self.folder / "bin"), "HOME": str(self.folder)}
        command = ["make", str(target), f"VENV={self.venv}", *variables]
        return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)

    def chosen_version(self, *variables: str) -> str:
        done = self.make(self.venv / "pyvenv.cfg", *variables)
        assert done.returncode == 0, done.stderr
        return (self.venv / "pyvenv.cfg").read_text()

    def refusal(self, target: str, *variables: str) -> str:
        done = self.make(target, *variables)
        assert done.returncode != 0
        (sentence,) = [line for line in done.stderr.splitlines() if not line.startswith("make: ")]
        return sentence


@pytest.fixture
def machine(tmp_path):
    return Machine(tmp_path)


@pytest.mark.parametrize("path", ["bin/python3", "bin/python3.12", ".pyenv/versions/3.12.1/bin/python3"])
def test_make_finds_a_supported_python(machine, path):
    machine.install("bin/python3", "3.99")
    machine.install(path, "3.12")
    assert machine.chosen_version() == "3.12"


@pytest.mark.parametrize(("target", "version"), [("serve", "3.99"), ("test", "3.9")])
def test_without_a_supported_python_make_says_what_to_install(machine, target, version):
    machine.install("bin/python3", version)
    assert f"needs {RANGE} and found none: install Python {PYTHONS[-1]}" in machine.refusal(target)
    assert not machine.venv.exists()


@pytest.mark.long
def test_a_python_without_venv_is_the_last_choice(machine):
    machine.install("bin/python3", "3.12", has_venv=False)
    assert "python3-venv" in machine.refusal("serve")
    machine.install("bin/python3.11", "3.11")
    assert machine.chosen_version() == "3.11"


@pytest.mark.long
def test_an_environment_is_kept_until_another_supported_python_is_named(machine):
    machine.install("bin/python3", "3.12")
    assert machine.chosen_version() == "3.12"
    assert f"is not a standard build of {RANGE}" in machine.refusal("serve", f"PYTHON={machine.install('new', '3.99')}")
    assert machine.chosen_version(f"PYTHON={machine.install('other', '3.13')}") == "3.13"
    assert machine.chosen_version() == "3.13"


def test_an_environment_of_an_unsupported_python_is_replaced(machine):
    subprocess.run([machine.install("bin/python3", "3.99"), "-m", "venv", machine.venv], check=True)
    machine.install("bin/python3.12", "3.12")
    assert machine.chosen_version() == "3.12"
