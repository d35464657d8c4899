"""A plain ``pip install`` compiles the modules if it can (``hatch_build.py``).

The checkout lists only one module, which takes seconds. test_compiled_modules.py compiles them all.
"""

import ast
import re
import subprocess
import sys

import pytest

from raylog.version import RELEASE
from tests.package.wheels import PIP, ROOT, UV, environment, run, tagged_copy

_REPORT = "import raylog.protocol.varints as module, raylog; print(raylog.FINDER.describe(), module.__file__)"


@pytest.fixture(scope="module")
def checkout(tmp_path_factory):
    folder = tagged_copy(tmp_path_factory.mktemp("checkout"))
    project = folder / "pyproject.toml"
    one = 'modules = ["raylog/protocol/varints.py"]'
    project.write_text(re.sub(r"^modules = \[.*?\]", one, project.read_text(), flags=re.MULTILINE | re.DOTALL))
    run("git", "-c", "user.name=a", "-c", "user.email=a@example.com", "commit", "--all", "--message=b", cwd=folder)
    return folder


@pytest.fixture
def python(tmp_path):
    run(sys.executable, "-m", "venv", "--without-pip", "venv", cwd=tmp_path)
    return tmp_path / "venv/bin/python"


def pip_install(python, *arguments, **variables):
    """Run pip without dependencies, and with no setting of Raylog's unless it is given."""
    command = [sys.executable, *PIP[:-1], "--python", python, "install", "-v", "--no-deps", "--no-compile", *arguments]
    env = environment(**{"RAYLOG_COMPILED": ""} | variables)
    return subprocess.run(command, env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)


def report(python):
    run(*UV, "pip", "install", "--python", python, "--constraint", ROOT / "constraints.txt", "kio", cwd=python.parent)
    return run(python, "-c", _REPORT, cwd=python.parent, RAYLOG_COMPILED="").strip()


@pytest.mark.parametrize("way", ["checkout", "git-url", "source-archive"])
def test_the_modules_are_compiled(way, checkout, python, tmp_path):
    source = f"git+{checkout.as_uri()}" if way == "git-url" else checkout
    if way == "source-archive":
        run(*UV, "build", "--sdist", "--python", python, "--out-dir", tmp_path, cwd=checkout)
        (source,) = tmp_path.glob(f"raylog-{RELEASE}*.tar.gz")
    done = pip_install(python, source)
    assert done.returncode == 0, done.stdout
    assert re.fullmatch(rf"compiled \(1 modules\) {re.escape(str(python.parents[1]))}/.*\.so", report(python))


def test_without_a_compiler_raylog_installs_and_names_the_remedy(checkout, python):
    done = pip_install(python, checkout, CC="absent-cc")
    assert done.returncode == 0, done.stdout
    assert re.match(r"interpreted: the C compiler 'absent-cc' was not found .* run 'pip install ", report(python))


def test_a_required_build_fails_without_a_compiler_but_only_after_pips_checks(checkout, python):
    variables = {"CC": "absent-cc", "RAYLOG_COMPILED": "required"}
    assert pip_install(python, "--dry-run", checkout, **variables).returncode == 0
    done = pip_install(python, checkout, **variables)
    assert done.returncode != 0 and "'absent-cc' was not found" in done.stdout


@pytest.mark.parametrize(("options", "mode"), [(["--editable"], ""), ([], "0")], ids=["editable", "disabled"])
def test_some_installations_neither_compile_nor_download_mypy(options, mode, checkout, python):
    done = pip_install(python, *options, checkout, RAYLOG_COMPILED=mode)
    assert done.returncode == 0 and "mypy" not in done.stdout, done.stdout
    assert report(python).startswith("interpreted: no modules were compiled")


@pytest.mark.parametrize("file", ["hatch_build.py", "raylog/version.py"])
def test_an_older_python_can_read_the_metadata_and_so_report_that_it_is_too_old(file):
    ast.parse((ROOT / file).read_text(), feature_version=(3, 10))
