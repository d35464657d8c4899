"""``raylog start`` with settings that differ from those of the running cluster."""

from pathlib import Path

import pytest

from raylog.lab.ray_cluster import RayCluster, StartRaylog
from tests.harness.load import Load, create_topic, read_all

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
