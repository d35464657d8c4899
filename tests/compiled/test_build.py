"""Builds a miniature checkout with compile_modules.py, and checks when its binaries run."""

import fcntl
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raylog.compiled import CHECKOUT_FOLDER, ROOT

_FILES = {
    "pyproject.toml": '[tool.hatch.build.targets.wheel.hooks.custom]\nmodules = ["raylog/gateway/hot.py"]\n',
    "gateway/__init__.py": "",
    "gateway/hot.py": "from raylog.between import LIMIT\ndef value() -> int:\n    return LIMIT + 10\n",
    "raylog/between.py": "from raylog.limits import LIMIT\n",
    "raylog/limits.py": "from typing import Final\nLIMIT: Final = 1\n",
    "raylog/unrelated.py": "UNUSED = 1\n",
}
_REPORT = "from raylog import FINDER; from raylog.gateway.hot import value; print(value(), FINDER.describe())"
_GATED_COMPILER = (
    "import fcntl, os, sys; fcntl.flock(open(sys.argv[1]), fcntl.LOCK_SH); os.execvp('cc', ['cc', *sys.argv[2:]])"
)


def python(checkout: Path, *arguments: str, mode: str = "", **variables: str) -> tuple[int, str]:
    environment = os.environ | {"RAYLOG_COMPILED": mode, "PYTHONDONTWRITEBYTECODE": "1"} | variables
    command = [sys.executable, *arguments]
    done = subprocess.run(command, cwd=checkout, env=environment, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr


def build(checkout: Path, *flags: str, **variables: str) -> tuple[int, str]:
    return python(checkout, "compile_modules.py", *flags, mode="0", **variables)


def report(checkout: Path, mode: str = "") -> str:
    return python(checkout, "-c", _REPORT, mode=mode)[1]


def edit(file: Path) -> None:
    """Change a number, but keep the file's size and modification time."""
    before = file.stat()
    file.write_text(file.read_text().replace("1", "2"))
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("built")
    for name, text in _FILES.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)
    (folder / "raylog/gateway").symlink_to("../gateway")
    for name in ("compile_modules.py", "raylog/__init__.py", "raylog/compiled.py", "raylog/version.py"):
        shutil.copy(ROOT / name, folder / name)
    assert report(folder).startswith("11 interpreted: no modules were compiled")
    status, output = build(folder)
    assert status == 0, output
    return folder


@pytest.fixture
def checkout(built: Path, tmp_path: Path) -> Path:
    return shutil.copytree(built, tmp_path / "checkout", symlinks=True)


def test_an_unrelated_edit_needs_no_build(checkout):
    edit(checkout / "raylog/unrelated.py")
    assert report(checkout).startswith("11 compiled")
    assert build(checkout) == (0, "")


@pytest.mark.parametrize(("file", "value"), [("gateway/hot.py", 21), ("raylog/limits.py", 12)])
def test_an_edited_module_or_inlined_constant_never_runs_stale(checkout, file, value):
    edit(checkout / file)
    assert report(checkout).startswith(f"{value} interpreted")
    status, output = python(checkout, "-c", _REPORT, mode="required")
    assert status == 1 and f"{file} has changed" in output and output.count("\n") == 1


def test_a_background_build_returns_first_and_serves_the_next_start(checkout, tmp_path):
    edit(checkout / "raylog/limits.py")
    with (tmp_path / "gate").open("w") as gate:
        fcntl.flock(gate, fcntl.LOCK_EX)
        compiler = shlex.join([sys.executable, "-c", _GATED_COMPILER, gate.name])
        assert "in the background" in build(checkout, "--background", CC=compiler)[1]
        assert report(checkout).startswith("12 interpreted: the modules are not compiled yet")
        assert build(checkout, "--background") == (0, "")
    assert build(checkout) == (0, "")  # it waits for the lock, and finds nothing to do
    assert report(checkout).startswith("12 compiled")


def test_the_next_start_reports_a_failed_background_build(checkout):
    edit(checkout / "raylog/limits.py")
    outputs = []
    for _ in range(2):
        outputs.append(build(checkout, "--background", CC="false")[1])
        folder = os.open(checkout / CHECKOUT_FOLDER, os.O_RDONLY)
        fcntl.flock(folder, fcntl.LOCK_EX)
        os.close(folder)
    assert ["The last build failed: the C compiler failed" in output for output in outputs] == [False, True]


def test_a_running_process_keeps_its_build_and_a_new_one_gets_the_next(checkout):
    command = [sys.executable, "-Buc", f"import raylog; print(); input(); {_REPORT}"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, cwd=checkout, env=os.environ | {"RAYLOG_COMPILED": "1"}, **pipes) as running:
        running.stdout.readline()
        edit(checkout / "raylog/limits.py")
        assert build(checkout)[0] == 0
        assert running.communicate("\n")[0].startswith("11 compiled")
    assert report(checkout).startswith("12 compiled")
    assert len(list((checkout / CHECKOUT_FOLDER).glob("library-*"))) == 1


@pytest.mark.parametrize(("compiler", "reason"), [("absent-cc", "'absent-cc' was not found"), ("false", "failed")])
def test_without_a_working_compiler_the_sources_run(checkout, compiler, reason):
    edit(checkout / "raylog/limits.py")
    assert build(checkout, CC=compiler)[0] == 1
    assert report(checkout).startswith(f"12 interpreted: the C compiler {reason}")


def test_sources_with_a_type_error_run_interpreted(checkout):
    (checkout / "gateway/hot.py").write_text("def value() -> int:\n    return 'text'\n")
    status, output = build(checkout)
    assert status == 1 and "hot.py:2: error" in output
    assert report(checkout).startswith("text interpreted: mypyc rejected")


@pytest.mark.parametrize("pattern", ["manifest.json", "library-*"])
def test_a_damaged_build_is_not_used(checkout, pattern):
    next((checkout / CHECKOUT_FOLDER).glob(pattern)).write_text("damaged")
    assert report(checkout).startswith("11 interpreted: the build cannot be loaded")


def test_the_variable_disables_the_binaries_and_is_validated(built):
    assert report(built, "0") == "11 interpreted: RAYLOG_COMPILED is 0\n"
    assert python(built, "-c", _REPORT, mode="no") == (1, "RAYLOG_COMPILED is 'no': set it to 0, 1 or required.\n")
