"""Nodes and commands of another release neither join a deployment nor disturb it, and can still stop it."""

import json

import pytest

from raylog.version import RELEASE
from tests.harness.load import Load, create_topic, read_all, until

pytestmark = pytest.mark.timeout(480)

OTHER = "0.99.0"


@pytest.fixture
def other_release(tmp_path):
    """A folder for ``run_version`` that changes only the release number."""
    (folder := tmp_path / "other").mkdir()
    (folder / "sitecustomize.py").write_text(f"import raylog.version\nraylog.version.RELEASE = '{OTHER}'\n")
    return folder


def test_another_release_is_kept_out(cluster, other_release, tmp_path):
    where = ("--address", cluster.address)
    start = ("start", *where, "--store", str(tmp_path / "bucket"), "--listen", "127.0.0.1:9092", "--metrics", "")
    (config := tmp_path / "raylog.toml").write_text(f'run_dir = "{tmp_path}/run"\nspares = 0\n')
    start += ("--config", str(config))
    a, b = cluster.add_node("a", is_head=True), cluster.add_node("b")
    cluster.raylog(*start)
    create_topic(a.bootstrap, "load", "file")
    with Load(a.bootstrap, "load", idempotent=True, gap_s=0.01) as load:
        load.acknowledges(200)
    leaders = json.loads(cluster.raylog("status", *where, "--json").stdout)["leaders"]
    assert any(leader["node"] == "b" and leader["partitions"] for leader in leaders)

    cluster.run_version(other_release)
    for command in (start, ("drain", "b", *where)):
        refused = cluster.raylog(*command, check=False)
        assert refused.returncode == 1
        assert f"deployment of Raylog {RELEASE}, but this is Raylog {OTHER}" in refused.stderr
    cluster.raylog("stop", *where)
    until(lambda: not cluster.processes("Actor"), "the roles have exited")
    assert f"head node has Raylog {RELEASE}, but this is Raylog {OTHER}" in cluster.raylog(*start, check=False).stderr

    b.shut_down()
    b = cluster.add_node("b", port=b.port)
    cluster.run_version(None)
    warning = f"Node 'b' has Raylog {OTHER}, but the deployment runs {RELEASE}"
    assert warning in cluster.raylog(*start).stderr
    load.check(read_all(a.bootstrap, "load"))
    assert warning in cluster.raylog("status", *where).stdout
    assert warning in cluster.raylog("doctor", "-b", a.bootstrap, "--metrics", "", "--seconds", "1", check=False).stdout
    logged = (tmp_path / "run/logs/gateway-0.log").read_text()
    assert f"This node has Raylog {OTHER}, but the deployment runs {RELEASE}" in logged
    until(lambda: not b.roles(), "nothing restarts on that node")
