"""The wheel from the source archive works with the newest allowed dependencies, as after a plain ``pip install``."""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from typer.main import get_command

from raylog.cli.main import app
from raylog.lab.guardian import guarded
from raylog.lab.ports import free_port
from raylog.model.runtime.extras import MODULES
from raylog.version import RELEASE
from tests.package.commands import SMALL, use_every_command
from tests.package.terminal import Terminal
from tests.package.wheels import ROOT, UV, environment, install, run
from tests.unit.cli.test_help import subcommands
from tests.wire.test_testing import example_of

pytestmark = pytest.mark.timeout(900)

_RAYLOG = "-m raylog.cli.main"
_REQUIRE = "-c 'import sys, raylog.model.runtime.extras as extras; extras.require_extra(sys.argv[1], sys.argv[1])'"
"""Replaces the uses that would contact a cloud if their check were broken."""
_USES_OF_EXTRAS = {
    "azure": f"{_REQUIRE} azure",
    "data": "-c 'from raylog.data import read_topic'",
    "gcp": f"{_REQUIRE} gcp",
    "registry": f"{_RAYLOG} serve --registry --registry-port 9092",
    "serve": """-c 'from raylog.data.serve import topic_deployment; topic_deployment("a", group="b")(print)'""",
    "tables": "-c 'from raylog.tables.catalog import open_catalog; open_catalog(None, {})'",
}
_MODULES_OF_EXTRAS = (
    "raylog.bucket.record_table",
    "raylog.data.",
    "raylog.registry.formats.",
    "raylog.storage.stores.clouds.",
    "raylog.tables.",
    "raylog.values.avro_encoder",
)
_IMPORT_ALL_EXCEPT = """
import importlib, pkgutil, raylog, sys
# Only Ray's workers, Ray's launcher for Google Cloud, and pytest load these.
skipped = ("raylog.actors.warm", "raylog.actors.google_nodes", "raylog.testing.plugin", *sys.argv[1:])
for module in pkgutil.walk_packages(raylog.__path__, "raylog."):
    if not module.name.startswith(skipped):
        importlib.import_module(module.name)
"""


@pytest.fixture(scope="module")
def plain(wheel, tmp_path_factory):
    """The Python of an installation without extras."""
    return install(tmp_path_factory.mktemp("plain"), wheel)


@pytest.fixture(scope="module")
def with_extras(wheel, tmp_path_factory):
    """The Python of an installation that got every extra by following Raylog's advice."""
    folder = tmp_path_factory.mktemp("extras")
    python = install(folder, wheel)
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    for command in [advice(python, extra, _USES_OF_EXTRAS[extra]) for extra in MODULES]:
        run("sh", "-c", command, cwd=folder, PATH=path)
    return python


def advice(python, extra, arguments):
    command = [python, *shlex.split(arguments)]
    done = subprocess.run(
        command, cwd=python.parents[1], env=environment(), capture_output=True, text=True, check=False
    )
    found = re.search(f"needs Raylog's '{extra}' extra: on every node, run (.+) in a shell", done.stderr)
    assert done.returncode == 1 and found, done.stderr
    return found[1]


def users_folder(folder):
    """Create a folder with modules that are named like Raylog's folders."""
    folder.mkdir()
    for name in ("actors", "console", "gateway", "controller", "lab"):
        (folder / f"{name}.py").write_text("raise ImportError('This is not Raylog.')")
    return folder


def test_every_command_works(plain, with_extras, tmp_path):
    address, source, port = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}", free_port()
    # Ray's sockets need a short path.
    with TemporaryDirectory(dir="/tmp") as home, guarded("wheel") as mark:
        folder = users_folder(tmp_path / "plain")
        shared = {"HOME": home, "RAY_TMPDIR": home, "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0", **mark}
        raylog = Terminal(plain, folder, RAYLOG_BOOTSTRAP_SERVER=address, PYTHONPATH=str(folder), **shared)
        raylog("--version", f"^raylog {RELEASE}$")
        serve = f"serve --listen {source} --registry --registry-port {port} --console '' {SMALL}"
        with Terminal(with_extras, tmp_path, **shared).running(serve, "serves Kafka"):
            use_every_command(raylog, address, source, f"http://127.0.0.1:{port}")
    commands = [name for name, command in subcommands(get_command(app)) if not hasattr(command, "commands")]
    unused = [name for name in commands if not any(f"raylog {line} ".startswith(f"{name} ") for line in raylog.lines)]
    assert not unused, "Add these to tests/package/commands.py."


def test_following_the_advice_about_extras_makes_every_module_importable(with_extras, tmp_path):
    for extra in MODULES:
        run(with_extras, *shlex.split(_REQUIRE), extra, cwd=tmp_path)
    run(with_extras, "-c", f"import ray.serve{_IMPORT_ALL_EXCEPT}", cwd=tmp_path)


def test_other_modules_need_no_extra(plain, tmp_path):
    run(plain, "-c", _IMPORT_ALL_EXCEPT, *_MODULES_OF_EXTRAS, cwd=tmp_path)


def test_the_lab_names_a_missing_extra_before_it_starts(plain):
    assert "ray[data]" in advice(plain, "data", f"{_RAYLOG} lab run share-with-a-job")


def test_a_trace_and_a_policy_are_simulated_without_ray(plain, tmp_path):
    (tmp_path / "ray.py").write_text("raise SystemExit('Ray was imported.')")
    raylog = Terminal(plain, tmp_path, PYTHONPATH=str(tmp_path))
    own = f"--trace {ROOT}/examples/traffic.csv --policy {ROOT}/examples/daily_policy.py"
    raylog(f"lab simulate flash-sale {own} --set seconds=5min --json", r'"policy_faults": \[\]')
    raylog("lab compare flash-sale-simulated.html flash-sale-simulated.html", "A to B")


def test_the_readmes_test_passes(plain, tmp_path):
    """``raylog.testing`` works without pytest. With it, the fixture is found, and the engine is not recompiled."""
    folder = users_folder(tmp_path / "project")
    run(plain, "-c", "from raylog.testing import kafka_cluster\nwith kafka_cluster(topics=['a']): pass", cwd=folder)
    run(*UV, "pip", "install", "--python", plain, "--target", tmp_path / "tools", "pytest", cwd=tmp_path)
    (folder / "test_orders.py").write_text("import raylog.leader.leader\n" + example_of("README.md"))
    run(plain, "-m", "pytest", "-Werror", "test_orders.py", cwd=folder, PYTHONPATH=str(tmp_path / "tools"))
    (cache,) = plain.parents[1].glob("lib/*/site-packages/raylog/leader/__pycache__")
    assert not list(cache.glob("*pytest*"))
