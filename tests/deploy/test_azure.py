"""deploy/azure: nodes as the template wants them by which Ray makes them."""

import json
from pathlib import Path
from typing import Any

import pytest

from tests.deploy.manifests import DEPLOY, load

pytestmark = pytest.mark.long

_TYPES = {"string": str, "int": int, "bool": bool, "object": dict, "array": list}
_OF_RAY = {"availability_zone"}
"""Ray makes the template's ``zones`` of it."""
_BY_RAY = {"adminUsername", "publicKey", "vmName", "vmTags", "vmCount", "msi", "nsg", "subnet"}


@pytest.fixture
def cluster() -> dict[str, Any]:
    loaded: dict[str, Any] = load(DEPLOY / "azure" / "cluster.yaml")
    return loaded


def test_rays_template_takes_every_node(cluster: dict[str, Any]) -> None:
    import ray.autoscaler._private as ray_private

    template = (Path(ray_private.__file__).parent / "_azure" / "azure-vm-template.json").read_text(encoding="utf-8")
    parameters = json.loads(template)["parameters"]
    needed = {name for name, parameter in parameters.items() if "defaultValue" not in parameter}
    for name, node_type in cluster["available_node_types"].items():
        given = node_type["node_config"]["azure_arm_parameters"]
        assert given.keys() <= parameters.keys() | _OF_RAY, name
        assert needed <= given.keys() | _BY_RAY, name
        assert all(type(given[key]) is _TYPES[parameters[key]["type"]] for key in given.keys() - _OF_RAY)
        zone = node_type["labels"]["ray.io/availability-zone"]
        assert zone == f"{cluster['provider']['location']}-{given['availability_zone']}"


def test_the_bucket_is_not_where_rays_identity_may_do_all(cluster: dict[str, Any]) -> None:
    """Ray makes the identity a contributor to the nodes' group, whose accounts' keys it could then read."""
    provider = cluster["provider"]
    assert provider["msi_resource_group"] != provider["resource_group"]


def test_the_role_is_for_objects_alone() -> None:
    role = json.loads((DEPLOY / "azure" / "bucket-role.json").read_text(encoding="utf-8"))
    containers = "Microsoft.Storage/storageAccounts/blobServices/containers"
    # The client of tables checks that the container exists, and a Blob Batch of deletes counts as a write to it.
    assert role["Actions"] == [f"{containers}/read", f"{containers}/write"]
    assert {action.removeprefix(f"{containers}/blobs/") for action in role["DataActions"]} == {
        "read",
        "write",
        "delete",
    }
    assert role["NotActions"] == role["NotDataActions"] == []


def test_the_operator_is_told_to_install_the_heads_packages_at_their_locked_versions(cluster: dict[str, Any]) -> None:
    text = (DEPLOY / "azure" / "cluster.yaml").read_text(encoding="utf-8")
    (told,) = (line for line in text.splitlines() if line.startswith("#   pip install "))
    (on_head,) = cluster["head_setup_commands"]
    assert on_head.split()[4:] == told.rpartition("'")[2].split()
    assert "--constraint constraints.txt" in told
