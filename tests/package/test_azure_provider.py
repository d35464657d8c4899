"""Ray's Azure provider works with the locked versions of the packages that the cluster file installs for it."""

import sys
import tomllib
from pathlib import Path

import yaml

from tests.package.wheels import ROOT, UV, run

_CLUSTER = ROOT / "deploy/azure/cluster.yaml"


def test_ray_creates_finds_and_deletes_a_node(tmp_path):
    (on_head,) = yaml.safe_load(_CLUSTER.read_text())["head_setup_commands"]
    packages = on_head.split()[4:]
    locked = {line.partition("==")[0] for line in (ROOT / "constraints.txt").read_text().split()}
    assert set(packages) <= locked
    install = ("pip", "install", "--python", sys.executable, "--target", tmp_path, "--constraint", "constraints.txt")
    extra = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]["azure"]
    run(*UV, *install, *packages, *extra, cwd=ROOT)
    program = Path(__file__).with_name("azure_provider.py")
    run(sys.executable, "-P", program, _CLUSTER, cwd=tmp_path, PYTHONPATH=str(tmp_path))
