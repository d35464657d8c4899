"""Without Ray's head, ``raylog status``, the doctor and the metrics say so, and commands that need it fail."""

import json
import subprocess
from pathlib import Path

import pytest

from raylog.client.node_metrics import read_samples
from raylog.lab.command import RAYLOG
from raylog.lab.ports import free_port
from raylog.lab.ray_cluster import RayCluster, RayNode, StartRaylog
from tests.harness.load import create_topic, until
from tests.harness.standby_controller import wait_for_no_standby

pytestmark = pytest.mark.timeout(600)

_REMEDY = "or replace it: terminate its machine"


def _ask(cluster: RayCluster, node: RayNode, *command: str) -> subprocess.CompletedProcess[str]:
    done = cluster.raylog(*command, "--bootstrap-server", node.bootstrap, check=False)
    print(command, done.returncode, done.stdout, done.stderr)
    return done


def _findings(cluster: RayCluster, node: RayNode) -> dict[str, dict[str, str]]:
    done = _ask(cluster, node, "doctor", "--json", "--metrics", "")
    assert "being restarted" not in done.stdout
    return {finding["check"]: finding for finding in json.loads(done.stdout)["findings"]}


def _gcs_up(port: int) -> list[float]:
    return [one.value for one in read_samples(f"http://127.0.0.1:{port}/metrics") if one.name == "raylog_node_gcs_up"]


def _assert_no_standby(cluster: RayCluster, node: RayNode) -> None:
    wait_for_no_standby(node.bootstrap, "the nodes are in fewer than three zones")
    assert not cluster.processes("StandbyActor") + cluster.processes("ReserveActor")


def _assert_one_line(code: int, said: str) -> None:
    assert (code, len(said.splitlines())) == (1, 1), said
    assert _REMEDY in said


def test_a_suspended_gcs_is_reported_and_blocks_no_command(
    cluster: RayCluster, start_raylog: StartRaylog, tmp_path: Path
) -> None:
    head, metrics = cluster.add_node("head", is_head=True), free_port()
    start_raylog("--metrics", f"127.0.0.1:{metrics}")
    assert json.loads(_ask(cluster, head, "status", "--json").stdout)["head_responds"] is True
    until(lambda: _gcs_up(metrics) == [1], "the metrics show the head")
    _assert_no_standby(cluster, head)
    [gcs] = [process for process in cluster.processes("gcs/gcs_server") if process.name() == "gcs_server"]
    change = [*RAYLOG, "start", "--address", cluster.address, "--wal", f"new=file://{tmp_path}/new"]
    (tmp_path / "new").mkdir()
    with subprocess.Popen(change, env=cluster.environment, stderr=subprocess.PIPE, text=True) as running:
        assert "restarting the controller" in running.stderr.readline()
        gcs.suspend()
        _assert_one_line(running.wait(), running.stderr.read())

    for command in ("status",), ("drain", "head"), ("stop",):
        done = cluster.raylog(*command, "--address", cluster.address, check=False)
        _assert_one_line(done.returncode, done.stderr)
    until(lambda: _gcs_up(metrics) == [0], "the metrics show the loss")  # a scrape has the previous probe's result
    assert _REMEDY in _ask(cluster, head, "status").stderr
    # The advice depends on whether the controller had restarted before the suspension.
    assert "leave the other nodes running" in _findings(cluster, head)["lost-head"]["advice"].lower()

    gcs.resume()
    until(lambda: _gcs_up(metrics) == [1], "the metrics show the head again")
    assert "lost-head" not in _findings(cluster, head)


def test_two_zones_report_that_nothing_has_taken_over(cluster: RayCluster, start_raylog: StartRaylog) -> None:
    head, other = cluster.add_node("head", is_head=True, zone="a"), cluster.add_node("b", zone="b")
    start_raylog("--spares", "0")
    create_topic(other.bootstrap, "events", "object")
    assert not {"lost-head", "unready-standby-controller"} & _findings(cluster, other).keys()
    _assert_no_standby(cluster, other)
    head.kill()
    cluster.kill_gcs()

    shown = _ask(cluster, other, "status", "--json")
    assert "Ray's head is lost, and no standby controller has taken over" in shown.stderr
    report = json.loads(shown.stdout)
    assert (shown.returncode, report["head_responds"], report["standby_controller"]) == (1, False, None)
    findings = _findings(cluster, other)
    assert "no standby controller has taken over" in findings["lost-head"]["what"]
    assert "silent-controller" not in findings
