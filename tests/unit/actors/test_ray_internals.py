"""Ray's private API is used in one package, and the installed Ray has every name that this package uses."""

import re
import tomllib
from pathlib import Path
from pkgutil import resolve_name

import pytest
import ray
from packaging.requirements import Requirement
from packaging.version import Version

from raylog.actors import ray_internals

ROOT = Path(__file__).parents[3]
SOURCE = "".join(path.read_text() for path in Path(ray_internals.__file__).parent.glob("*.py"))
NAMES = sorted(set(re.findall(r'"(ray\.[\w.]+:[\w.]*)"', SOURCE)))
OVERRIDDEN = [
    *(f"ray._private.node:Node.{name}" for name in ("start_monitor", "start_log_monitor", "start_api_server")),
    "ray.autoscaler._private.gcp.node_provider:GCPNodeProvider._construct_clients",
    "ray.autoscaler._private.gcp.node_provider:GCPNodeProvider._get_resource_depending_on_node_name",
]
PRIVATE = re.compile(r"\bray(\.\w+)*(\.| import )_[a-z]|\bray\.(core|experimental)\b|\.__ray_\w+__|\._actor_id")


@pytest.mark.filterwarnings("ignore")  # Google's client libraries warn when they are imported
def test_ray_has_every_private_name():
    assert len(NAMES) > 20
    for name in [*NAMES, *OVERRIDDEN]:
        resolve_name(name)


@pytest.mark.long
def test_no_other_module_uses_private_names():
    sources = {
        path.resolve() for top in ("raylog", "actors", "gateway", "controller") for path in (ROOT / top).rglob("*.py")
    }
    users = {str(path.relative_to(ROOT)) for path in sources if PRIVATE.search(path.read_text())}
    # The lab imports nothing from Ray. Its cluster file names the provider that Ray documents for local tests.
    assert {user for user in users if not user.startswith("actors/ray_internals/")} == {"raylog/lab/ray_cluster.py"}


def test_only_the_tested_range_of_ray_is_accepted():
    dependencies = map(Requirement, tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"])
    (accepted,) = [dependency.specifier for dependency in dependencies if dependency.name == "ray"]
    (locked,) = re.findall(r"^ray==(.+)", (ROOT / "constraints.txt").read_text(), re.MULTILINE)
    assert locked in accepted
    assert ray.__version__ in accepted
    assert accepted == f">={locked},<{Version(locked).major}.{Version(locked).minor + 1}"
