"""``raylog start`` with settings that differ from those of the running cluster."""

import json
from pathlib import Path

import pytest

from raylog.lab.ray_cluster import RayCluster, StartRaylog
from tests.harness.load import Load, create_topic, read_all, until

pytestmark = pytest.mark.timeout(480)


def test_a_wal_class_can_be_added_to_a_running_cluster(
    cluster: RayCluster, start_raylog: StartRaylog, tmp_path: Path
) -> None:
    (tmp_path / "volume").mkdir()
    a = cluster.add_node("a", is_head=True, disk="vol-1")
    start_raylog()
    create_topic(a.bootstrap, "before", "file")
    serving = {*a.roles("GatewayActor"), *a.roles("LeaderActor")}
    where = ("--address", cluster.address)
    disk = f"disk=file://{tmp_path}/volume?label=raylog.io/disk"
    with Load(a.bootstrap, "before", idempotent=True) as before:
        before.acknowledges(200)
        given = cluster.raylog("start", "--if-not-running", *where, "--wal", disk)
        assert "Applied new settings: wal" in given.stderr
        create_topic(a.bootstrap, "after", "disk")
        with Load(a.bootstrap, "after", idempotent=True) as after:
            after.acknowledges(200)
        before.acknowledges(200)
    assert serving <= {*a.roles()}, "only the controller has started anew"
    assert list((tmp_path / "volume").iterdir()), "its WAL is on the volume"
    before.check(read_all(a.bootstrap, "before"))
    after.check(read_all(a.bootstrap, "after"))

    refused = cluster.raylog("start", *where, "--wal", "object=object:", check=False)
    assert (refused.returncode, "in the WAL class 'disk'" in refused.stderr) == (1, True)


def test_the_relay_is_turned_on_and_off_node_by_node(
    cluster: RayCluster, start_raylog: StartRaylog, tmp_path: Path
) -> None:
    a = cluster.add_node("a", is_head=True, zone="za")
    cluster.add_node("b", zone="zb")
    start_raylog()
    create_topic(a.bootstrap, "events", "file")
    where, folder = ("--address", cluster.address), tmp_path / "relay"

    def change_relay(value: str) -> str:
        given = cluster.raylog("start", *where, "--relay", value)
        for node in "ab":
            cluster.raylog("drain", node, *where)
            cluster.raylog("drain", node, "--undo", *where)
        return given.stderr

    with Load(a.bootstrap, "events", idempotent=True) as load:
        load.acknowledges(200)
        output = change_relay(str(folder))
        assert "is missing" in output and "Running nodes keep their relay setting" in output
        load.acknowledges(200)
        folder.mkdir()
        until(lambda: len([*folder.glob("gateway-*")]) == 2 and any(folder.glob("leader-*")), "the rings")
        options = ("--probe", "--json", "--metrics", "", "--seconds", "0.1", "-b", a.bootstrap)
        nodes = json.loads(cluster.raylog("doctor", *options, check=False).stdout)["relay"]
        assert {node["zone"]: node["seen_zones"] for node in nodes} == {"za": ["zb"], "zb": ["za"]}
        change_relay("")
        load.acknowledges(200)
        assert list(folder.iterdir()) == []
    load.check(read_all(a.bootstrap, "events"))
