"""The wheel, installed into an empty virtual environment, serves from there. ``make test-package`` runs this."""

import contextlib
import os
import shlex
import signal
import subprocess
import urllib.request
import venv
from pathlib import Path

import pytest

from raylog.lab.ports import free_port
from raylog.version import source_version
from tests.package.wheels import PIP, ROOT, build, run
from tests.wire.test_testing import example_of

pytestmark = pytest.mark.timeout(900)


def _have_modules_of_ones_own(*folders: Path) -> None:
    """With names that Raylog's folders have, where its processes would look first."""
    for folder in folders:
        (site,) = folder.glob("lib/python*/site-packages") if (folder / "lib").exists() else (folder,)
        for name in ("actors", "console", "gateway", "controller", "lab"):
            (site / f"{name}.py").write_text("raise ImportError('This is not Raylog.')")


def _run_the_readmes_test(python: Path, folder: Path) -> None:
    """``raylog.testing`` works without pytest. With it, the fixture is found, and the engine is not recompiled."""
    run(python, "-c", "from raylog.testing import kafka_cluster\nwith kafka_cluster(topics=['a']): pass", cwd=folder)
    run(python, *PIP, "install", "--constraint", ROOT / "constraints.txt", "pytest", cwd=folder)
    (folder / "test_orders.py").write_text("import raylog.leader.leader\n" + example_of("README.md"))
    run(python, "-m", "pytest", "-Werror", "test_orders.py", cwd=folder, PYTHONDONTWRITEBYTECODE="")
    assert not list(folder.glob("venv/lib/*/site-packages/raylog/leader/__pycache__/*pytest*"))


def test_the_wheel_serves_from_an_empty_environment(tmp_path: Path) -> None:
    wheel = build(tmp_path)
    venv.create(tmp_path / "venv", with_pip=True)
    binaries = tmp_path / "venv" / "bin"
    run(binaries / "python", *PIP, "install", "--constraint", ROOT / "constraints.txt", wheel, cwd=tmp_path)
    assert run(binaries / "raylog", "--version", cwd=tmp_path) == f"raylog {source_version()}\n"
    assert "export RAY_" in run(binaries / "python", *shlex.split("-m actors.settings"), cwd=tmp_path)
    run(binaries / "python", "-c", "import actors.controller_actor", cwd=tmp_path)  # as nodes of Raylog 0.1 name it
    _have_modules_of_ones_own(tmp_path / "venv", tmp_path)
    _run_the_readmes_test(binaries / "python", tmp_path)

    address = f"127.0.0.1:{free_port()}"
    with subprocess.Popen(
        [binaries / "raylog", "serve", "--store", tmp_path / "bucket", "--listen", address, "--metrics", ""],
        cwd=tmp_path,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as server:
        try:
            assert server.stderr is not None
            assert any("serves Kafka on" in line for line in server.stderr), "raylog serve ended before it served"
            console = next(server.stderr).split()[1]
            with urllib.request.urlopen(console, timeout=60) as page:
                script = page.read().decode().split('type="module" src="')[1].split('"')[0]
            with urllib.request.urlopen(console + script, timeout=60) as file:
                assert file.headers["Content-Type"].startswith("text/javascript")
            run(binaries / "raylog", "topics", "create", "packed", "-b", address, cwd=tmp_path)
            assert "packed" in run(binaries / "raylog", "topics", "list", "-b", address, cwd=tmp_path)
            assert "kill-a-node" in run(binaries / "raylog", "lab", "list", cwd=tmp_path)
            server.send_signal(signal.SIGINT)
            assert server.wait(60) == 0
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(server.pid, signal.SIGKILL)
