"""The setup commands of cluster.yaml, with the real pip and compiler. Only sudo is a stand-in."""

import os
import sys
from pathlib import Path

import pytest
import yaml

from tests.harness.node_setup import Node
from tests.package.wheels import ROOT


@pytest.mark.variant
@pytest.mark.timeout(1800)
def test_a_worker_without_a_compiler_runs_compiled_modules(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)  # for python3
    monkeypatch.setenv("PIP_COMPILE", "false")  # the dependencies' bytecode only costs time
    cluster = yaml.safe_load((ROOT / "cluster.yaml").read_text())
    head, worker = (Node(cluster, tmp_path / name, real_pip=True) for name in ("head", "worker"))
    head.set_up_as_head(ROOT)
    monkeypatch.setenv("CC", "false")
    worker.set_up_as_worker(head)
    assert worker.run("raylog --version") == head.run("raylog --version")
    module = Path(worker.run("python -c 'from raylog.gateway import context; print(context.__file__)'").strip())
    assert module.is_relative_to(worker.home / "venv")
    assert module.suffix == ".so"
