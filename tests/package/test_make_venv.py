"""``make`` sets up a supported Python on a machine that has only the next one (``make_venv.sh``).

uv, pip and both Pythons are real. The machine's index and its mirror of Python are local folders, and only pip knows
the index.
"""

import shlex
import shutil
import subprocess
import sys
import sysconfig
from importlib.metadata import version
from pathlib import Path
from zipfile import ZipFile

import pytest
from uv import find_uv_bin

from tests.package.python_mirror import write_mirror
from tests.package.wheels import ROOT, UV, run

_SUPPORTED = sysconfig.get_python_version()
_NEXT = f"3.{sys.version_info.minor + 1}"
_TOOLS = ("make", "sh", "cat", "grep", "rm", "uname")


class Machine:
    """A home folder, and a PATH with only a few tools and the given Python."""

    def __init__(self, folder: Path, python: str, index: Path, downloads: Path) -> None:
        self.bin, self.venv, self.fetched = folder / "bin", folder / "venv", folder / "fetched"
        self.bin.mkdir()
        for tool in _TOOLS:
            (self.bin / tool).symlink_to(shutil.which(tool))
        (self.bin / "python3").symlink_to(python)
        self.variables = {
            "HOME": str(folder),
            "PATH": str(self.bin),
            "PIP_NO_INDEX": "1",
            "PIP_FIND_LINKS": str(index),
            "UV_DEFAULT_INDEX": (folder / "no-index").as_uri(),
            "UV_PYTHON_DOWNLOADS_JSON_URL": str(downloads),
            "UV_PYTHON_INSTALL_DIR": str(self.fetched),
        }

    def add_script(self, name: str, script: str) -> None:
        (self.bin / name).unlink(missing_ok=True)
        (self.bin / name).write_text(f"#!/bin/sh\n{script}\n")
        (self.bin / name).chmod(0o755)

    def set_up(self, *variables: str) -> Path:
        """Let make create the environment, and return the installation of Python that it uses."""
        done = self._make(self.venv / "pyvenv.cfg", *variables)
        assert done.returncode == 0, done.stderr
        assert run(self.venv / "bin/pip", "--version", cwd=self.venv).endswith(f"(python {_SUPPORTED})\n")
        prefix = run(self.venv / "bin/python", "-c", "import ssl, sys; print(sys.base_prefix)", cwd=self.venv)
        return Path(prefix.strip()).resolve()

    def refusal(self, target: str, *variables: str) -> str:
        """Return the last sentence before make's own report of the failure."""
        done = self._make(target, *variables)
        assert done.returncode != 0
        return done.stderr.splitlines()[-2]

    def _make(self, target: object, *variables: str) -> subprocess.CompletedProcess[str]:
        command = ["make", str(target), f"VENV={self.venv}", *variables]
        return subprocess.run(command, cwd=ROOT, env=self.variables, capture_output=True, text=True, check=False)


@pytest.fixture(scope="module")
def next_python():
    """These tests need that Python on the PATH."""
    return run(*UV[:-1], "python", "find", "--system", "--resolve-links", _NEXT, cwd=Path("/")).strip()


@pytest.fixture(scope="module")
def index(tmp_path_factory):
    """A folder with a wheel of the installed uv, which has the locked version."""
    folder, name = tmp_path_factory.mktemp("index"), f"uv-{version('uv')}"
    with ZipFile(folder / f"{name}-py3-none-any.whl", "w") as wheel:
        wheel.write(find_uv_bin(), f"{name}.data/scripts/uv")
        wheel.writestr(f"{name}.dist-info/METADATA", f"Metadata-Version: 2.1\nName: uv\nVersion: {version('uv')}\n")
        wheel.writestr(f"{name}.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        wheel.writestr(f"{name}.dist-info/RECORD", "")
    return folder


@pytest.fixture(scope="module")
def downloads(tmp_path_factory):
    return write_mirror(tmp_path_factory.mktemp("mirror"))


@pytest.fixture
def machine(tmp_path, next_python, index, downloads):
    return Machine(tmp_path, next_python, index, downloads)


@pytest.fixture
def machine_with_uv(machine):
    """It has no Python, so it skips the installation of uv, which takes most of a test's time."""
    (machine.bin / "python3").unlink()
    (machine.bin / "uv").symlink_to(find_uv_bin())
    return machine


def test_python_is_downloaded_and_replaces_an_activated_environment_of_another(machine, next_python):
    run(next_python, "-m", "venv", "--without-pip", machine.venv, cwd=machine.bin)
    for name in ("bin/pip", ".serve-ready"):
        (machine.venv / name).touch(0o755)
    machine.variables["PATH"] = f"{machine.venv}/bin:{machine.bin}"
    assert machine.set_up().is_relative_to(machine.fetched)
    assert not (machine.venv / ".serve-ready").exists()


def test_pyenvs_shims_may_fail_in_the_checkout(machine, next_python):
    machine.add_script("python3", f'[ ! -e .python-version ] && exec {shlex.quote(next_python)} "$@"')
    machine.add_script(f"python{_SUPPORTED}", "exit 127")
    assert machine.set_up().is_relative_to(machine.fetched)


def test_a_python_with_pip_needs_no_ensurepip(machine, tmp_path):
    (tmp_path / "ensurepip.py").write_text("raise SystemExit(1)")
    (tmp_path / "venv.py").write_text("raise SystemExit(1)")
    machine.variables |= {
        "PYTHONPATH": str(tmp_path),
        "UV_FIND_LINKS": f"{sysconfig.get_path('stdlib')}/ensurepip/_bundled",
    }
    assert machine.set_up().is_relative_to(machine.fetched)


def test_an_installed_python_is_preferred_to_a_download(machine_with_uv):
    (machine_with_uv.bin / f"python{_SUPPORTED}").symlink_to(sys._base_executable)
    assert machine_with_uv.set_up() == Path(sys.base_prefix).resolve()


def test_an_environment_is_kept_until_another_supported_python_is_named(machine_with_uv, next_python):
    machine, stamp = machine_with_uv, machine_with_uv.venv / ".serve-ready"
    fetched = machine.set_up()
    stamp.touch()
    assert machine.set_up() == machine.set_up(f"PYTHON={machine.venv}/bin/python") == fetched
    assert f"is not a standard build of Python {_SUPPORTED}" in machine.refusal("serve", f"PYTHON={next_python}")
    assert stamp.exists()
    assert machine.set_up(f"PYTHON={sys.executable}") == machine.set_up() == Path(sys.base_prefix).resolve()
    assert not stamp.exists()


@pytest.mark.parametrize("target", ["serve", "test"])
def test_a_failed_download_names_the_remedy(machine_with_uv, downloads, tmp_path, target):
    (tmp_path / "broken.json").write_text(downloads.read_text().replace("python.tar.gz", "absent.tar.gz"))
    machine_with_uv.variables["UV_PYTHON_DOWNLOADS_JSON_URL"] = str(tmp_path / "broken.json")
    assert machine_with_uv.refusal(target).startswith(f"uv could not download Python {_SUPPORTED}: install it")
    assert not machine_with_uv.venv.exists()


def test_a_failed_installation_of_uv_names_the_remedy(machine):
    del machine.variables["PIP_FIND_LINKS"]
    assert machine.refusal("serve").startswith("pip could not install uv")
