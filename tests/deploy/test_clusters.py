"""cluster.yaml and its like in deploy/: clusters as ``ray up`` wants them, on each cloud."""

import itertools
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from raylog.model.config import ClusterConfig
from raylog.storage.stores.store_url import local_folder
from raylog.storage.wals.wal_class import parse_wal_class
from tests.deploy import commands
from tests.deploy.manifests import DEPLOY, REPOSITORY, load

pytestmark = pytest.mark.long

CLUSTERS = (REPOSITORY / "cluster.yaml", *sorted(DEPLOY.glob("*/cluster*.yaml")))


def name_of(path: Path) -> str:
    return str(path.relative_to(REPOSITORY))


@pytest.fixture(params=CLUSTERS, ids=name_of)
def cluster(request: pytest.FixtureRequest) -> dict[str, Any]:
    loaded: dict[str, Any] = load(request.param)
    return loaded


def start_commands(cluster: dict[str, Any]) -> list[list[str]]:
    return list(commands.commands_in_shell("\n".join(cluster["head_start_ray_commands"])))


def test_ray_takes_the_cluster(cluster: dict[str, Any]) -> None:
    """Validate the file as `ray up` does: fill in defaults, then apply Ray's schema, which rejects unknown fields."""
    from ray.autoscaler._private.util import prepare_config, validate_config

    prepared = prepare_config(cluster)
    validate_config(prepared)
    for key in ("head_setup_commands", "worker_setup_commands"):
        assert prepared[key] == cluster[key], "Ray's default commands would install other versions"


def test_rays_schema_refuses_what_is_not_its(cluster: dict[str, Any]) -> None:
    import jsonschema
    from ray.autoscaler._private.util import prepare_config, validate_config

    cluster["available_node_types"]["head"]["node_confg"] = {}
    with pytest.raises(jsonschema.ValidationError, match="node_confg"):
        validate_config(prepare_config(cluster))


def test_whoever_gives_ray_orders_has_its_token(cluster: dict[str, Any]) -> None:
    """The operator's token, which `ray up` creates if needed, is uploaded beside the cluster's, which workers get."""
    assert cluster["file_mounts"]["/home/ubuntu/.ray/uploaded_token"] == "~/.ray/auth_token"
    assert "/home/ubuntu/.ray/auth_token" in cluster["cluster_synced_files"]


def test_every_command_is_one_that_raylog_has(cluster: dict[str, Any]) -> None:
    found = start_commands(cluster)
    assert [words[0] for words in found if words[0] != "ray"] == ["start"]
    for words in found:
        commands.check(words)


def test_nodes_have_what_their_bucket_needs(cluster: dict[str, Any]) -> None:
    start = start_commands(cluster)[-1]
    url = start[start.index("--store") + 1]
    ClusterConfig().with_values({"store": url}, "the cluster")
    assert local_folder(url) is None
    extra = {"s3": "cluster", "gs": "cluster,gcp", "az": "cluster,azure"}[url.partition(":")[0]]
    for role in ("head", "worker"):
        assert cluster[f"{role}_setup_commands"][0].split()[2:4] == [role, f"{extra},registry,tables"]


def test_wal_classes_name_what_the_brokers_have(cluster: dict[str, Any]) -> None:
    setup = "\n".join(cluster["worker_setup_commands"] + cluster["worker_start_ray_commands"])
    for given in (words for option, words in itertools.pairwise(start_commands(cluster)[-1]) if option == "--wal"):
        name, _, url = given.partition("=")
        wal_class = parse_wal_class(name, url)
        assert str(wal_class.mount) in setup
        if wal_class.label:
            assert f"{wal_class.label}=" in cluster["worker_start_ray_commands"][-1]
        else:
            assert str(wal_class.mount) in "\n".join(cluster["head_start_ray_commands"]), "every node has the class"


def test_each_of_three_zones_has_a_node_that_says_so(cluster: dict[str, Any]) -> None:
    types = cluster["available_node_types"]
    zones = {name: node["labels"]["ray.io/availability-zone"] for name, node in types.items()}
    assert len(set(zones.values())) == 3
    assert all(name == "head" or name[-1] == zone[-1] for name, zone in zones.items())


def test_every_zone_can_grow_unless_its_disks_span_only_two(cluster: dict[str, Any]) -> None:
    brokers = [node for name, node in cluster["available_node_types"].items() if name != "head"]
    has_regional_disks = cluster == load(DEPLOY / "gcp" / "cluster-disk.yaml")
    assert len({node["labels"]["ray.io/availability-zone"] for node in brokers}) == (2 if has_regional_disks else 3)


def test_the_clusters_differ_in_their_cloud_and_their_wal_alone() -> None:
    def common(cluster: dict[str, Any]) -> dict[str, Any]:
        own = ("cluster_name", "max_workers", "idle_timeout_minutes", "auth", "file_mounts", "rsync_exclude")
        return {key: cluster[key] for key in own}

    first, *others = (common(load(path)) for path in CLUSTERS)
    assert len(others) >= 4
    assert others == [first] * len(others)


_SUDO = """#!/bin/sh
echo "$1" >> "$SAID"
[ "$1" != blkid ] || exit "$BLKID"
"""


@pytest.mark.parametrize(
    ("blkid", "steps"),
    [
        (0, "udevadm blkid mkdir mount chown"),
        (2, "udevadm blkid mkfs.ext4 mkdir mount chown"),
        (8, "udevadm blkid"),  # it has something on it that blkid cannot tell
    ],
)
def test_a_disk_gets_a_file_system_only_if_it_has_nothing(tmp_path: Path, blkid: int, steps: str) -> None:
    (tmp_path / "sudo").write_text(_SUDO, encoding="utf-8")
    (tmp_path / "sudo").chmod(0o755)
    said = tmp_path / "said"
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "SAID": str(said), "BLKID": str(blkid)}
    command = [sys.executable, DEPLOY / "mount_disk.py", "/dev/none", tmp_path / "wal"]
    done = subprocess.run(command, env=environment, timeout=60, capture_output=True, text=True, check=False)
    assert said.read_text(encoding="utf-8").split() == steps.split()
    assert (done.returncode, done.stdout) == (int(blkid == 8), "")


def test_no_file_of_deploy_has_a_credential() -> None:
    looks_secret = re.compile(
        r"AKIA[0-9A-Z]{16}|-----BEGIN|(secret_access_key|password|token)\s*[=:]\s*['\"]?(?!/dev/stdin|valueFrom)[\w/+-]{8,}",
        re.I,
    )
    files = [*DEPLOY.rglob("*"), REPOSITORY / "cluster.yaml"]
    for path in files:
        if path.is_file() and path.suffix != ".pyc":
            assert not looks_secret.search(path.read_text(encoding="utf-8")), path
