"""In three zones, the standby controller replaces a lost head under load, and leaves a working one alone."""

import os
import signal
import subprocess
import sys
from contextlib import chdir, closing
from pathlib import Path

import psutil
import pytest
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from raylog.lab.faults import paused
from raylog.lab.ray_cluster import RayCluster, RayNode
from raylog.storage.keys import TAKEOVER_KEY
from tests.harness.busy import TOPIC, busy
from tests.harness.load import Load, broker_ports, create_topic, read_all, until
from tests.harness.standby_controller import LOOKS, report_of, wait_for_no_standby, wait_for_standby, wait_for_takeover

pytestmark = pytest.mark.timeout(900)

_SETTING = "raylog.controller.standby.enable"
_TEN_SECONDS = 5000
"""``busy`` needs at least that long for so many records, which is longer than a takeover does."""


def _start(cluster: RayCluster, folder: Path, run_dir: str, settings: str = "", store_options: str = "") -> None:
    config = folder / "raylog.toml"
    config.write_text(f"run_dir = '{folder / run_dir}'\n{settings}\n")
    store = f"{(folder / 'bucket').as_uri()}{store_options}"
    where = ("--address", cluster.address, "--store", store, "--listen", "127.0.0.1:9092")
    cluster.raylog("start", *where, "--metrics", "", "--spares", "0", "--config", str(config))


def _three_zones(cluster: RayCluster, folder: Path, settings: str = "") -> list[RayNode]:
    """Return the nodes, head first, once the standby is ready."""
    nodes = [cluster.add_node(zone, is_head=zone == "a", zone=zone) for zone in "abc"]
    _start(cluster, folder, "run", settings)
    wait_for_standby(nodes[1].bootstrap, state="ready", node="b")
    return nodes


def _lose_head(cluster: RayCluster, head: RayNode, *others: RayNode) -> None:
    """Kill the head, and wait until the other nodes have the standby's routes."""
    head.kill()
    cluster.kill_gcs()
    for node in others:
        wait_for_takeover(node.bootstrap, head.port)


def _pids(title: str, *nodes: RayNode) -> set[int]:
    return {pid for node in nodes for pid in node.roles(title)}


def _busy_leaders(node: RayNode, asked: RayNode) -> set[int]:
    """Wait until the node has leaders with partitions, and return their ids."""

    def leaders() -> set[int]:
        rows = report_of(asked.bootstrap).get("leaders", ())
        return {row["leader"] for row in rows if row["node"] == node.name and row["partitions"]}

    return until(leaders, f"node {node.name} leads partitions", LOOKS)


def _wait_for_guests(leaders: set[int], asked: RayNode) -> None:
    until(lambda: leaders <= {*wait_for_standby(asked.bootstrap, state="active")["guests"]}, "guests start", LOOKS)


def _fill(node: RayNode, topic: str, wal: str) -> Load:
    """Create a topic, and write to it."""
    create_topic(node.bootstrap, topic, wal)
    with Load(node.bootstrap, topic, idempotent=True, gap_s=0.002) as load:
        load.acknowledges(200)
    return load


def _enable_standby(node: RayNode, value: str) -> None:
    entry = ConfigEntry(_SETTING, value, incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ResourceType.BROKER, str(min(broker_ports(node.bootstrap))), incremental_configs=[entry])
    admin = AdminClient({"bootstrap.servers": node.bootstrap, "log_level": 0})
    admin.incremental_alter_configs([resource])[resource].result(60)


def test_the_standby_serves_until_the_head_returns_or_is_replaced(cluster: RayCluster, tmp_path: Path) -> None:
    a, b, c = _three_zones(cluster, tmp_path, "leaders = 1")
    marker = tmp_path / "bucket" / TAKEOVER_KEY
    with busy(b.bootstrap, c.bootstrap, a.bootstrap) as work:
        on_head, on_c = _busy_leaders(a, b), _busy_leaders(c, b)
        posts = _pids("StandbyActor", b) | _pids("ReserveActor", b, c)
        assert len(posts) == 3

        _lose_head(cluster, a, b, c)
        _wait_for_guests(on_head, b)
        work.goes_on(500)
        loads = {"without-head": _fill(c, "without-head", "object")}
        os.kill(min(c.roles("LeaderActor")), signal.SIGKILL)
        _wait_for_guests(on_c, b)
        loads["after-crash"] = _fill(b, "after-crash", "file")
        work.goes_on(500)

        a = cluster.add_node("a", is_head=True, port=a.port, zone="a")
        wait_for_standby(b.bootstrap, state="ready")
        until(lambda: a.port in broker_ports(b.bootstrap).values(), "the head's broker is back", LOOKS)
        loads["with-head"] = _fill(a, "with-head", "file")
        work.goes_on(500)
        wait_for_standby(b.bootstrap, state="ready", guests=[])  # a new controller does not know its guests at first
        assert not marker.exists()
        assert _pids("StandbyActor", b) | _pids("ReserveActor", b, c) == posts

        on_head = _busy_leaders(a, b)
        _lose_head(cluster, a, b, c)
        _wait_for_guests(on_head, b)
        loads["second-loss"] = _fill(c, "second-loss", "file")
        work.goes_on(500)

    # The old standby renews its marker until it is fenced, so a head that waited for it would never start.
    assert marker.exists()
    (tmp_path / "new").mkdir()
    with closing(RayCluster(tmp_path / "new")) as new:
        head = new.add_node("a", is_head=True, zone="a")
        _start(new, tmp_path, "new-run")
        loads["new-head"] = _fill(head, "new-head", "file")
        until(lambda: not marker.exists(), "the old standby stands aside")
        for topic, load in {TOPIC: work.load, **loads}.items():
            load.check(read_all(head.bootstrap, topic))


def test_the_standby_serves_while_the_head_lacks_the_bucket(cluster: RayCluster, tmp_path: Path) -> None:
    """Only the head's processes find the brake's file, because its path is relative to their working directory."""
    (tmp_path / "head").mkdir()
    with chdir(tmp_path / "head"):
        a = cluster.add_node("a", is_head=True, zone="a")
    b, c = (cluster.add_node(zone, zone=zone) for zone in "bc")
    _start(cluster, tmp_path, "run", "leaders = 1", "?brake=bucket-brake")
    wait_for_standby(b.bootstrap, state="ready")
    brake = tmp_path / "head" / "bucket-brake"
    with busy(b.bootstrap, c.bootstrap, a.bootstrap) as work:
        on_head, controller = _busy_leaders(a, b), set(a.roles("ControllerActor"))
        gateways = _pids("GatewayActor", a, b, c)

        brake.write_text("600000")
        wait_for_takeover(b.bootstrap, a.port)
        _wait_for_guests(on_head, b)
        work.goes_on(500)
        until(lambda: not controller & _pids("ControllerActor", a), "the fenced controller has exited", LOOKS)

        brake.unlink()
        wait_for_standby(b.bootstrap, state="ready")
        until(lambda: a.port in broker_ports(b.bootstrap).values(), "the head's broker is back", LOOKS)
        work.goes_on(500)
        assert _pids("GatewayActor", a, b, c) == gateways
    work.load.check(read_all(b.bootstrap, TOPIC))


def test_the_standby_disturbs_no_leader_and_can_be_removed(cluster: RayCluster, tmp_path: Path) -> None:
    a, b, c = _three_zones(cluster, tmp_path)
    marker = tmp_path / "bucket" / TAKEOVER_KEY
    with busy(c.bootstrap, b.bootstrap) as work:
        assert not a.roles("LeaderActor")
        serving, controller = _pids("LeaderActor", b, c) | _pids("GatewayActor", b, c), a.roles("ControllerActor")

        def assert_undisturbed() -> None:
            wait_for_standby(b.bootstrap, state="ready", guests=[])
            work.goes_on(500)
            assert _pids("LeaderActor", b, c) | _pids("GatewayActor", b, c) == serving

        start_gcs = cluster.kill_gcs()
        work.goes_on(_TEN_SECONDS)
        assert not marker.exists()
        start_gcs()
        assert_undisturbed()
        assert a.roles("ControllerActor") == controller, "a takeover would have fenced it"

        with paused([*a.family(), *cluster.processes("gcs/gcs_server")]):
            work.goes_on(500)
            assert wait_for_standby(b.bootstrap, state="active")["guests"] == []
            work.goes_on(500)
        assert_undisturbed()

        _lose_head(cluster, a)
        work.goes_on(500)
        assert wait_for_standby(b.bootstrap, state="active")["guests"] == []
        a = cluster.add_node("a", is_head=True, port=a.port, zone="a")
        assert_undisturbed()

        _enable_standby(b, "false")
        wait_for_no_standby(b.bootstrap, f"{_SETTING} is false")
        until(lambda: not _pids("StandbyActor", b, c) | _pids("ReserveActor", b, c), "their processes have exited")
        _enable_standby(b, "true")
        assert_undisturbed()

        assert b.roles("StandbyActor") and b.roles("ReserveActor")
        cluster.add_node("b2", zone="b")
        cluster.raylog("drain", "b", "--address", cluster.address)
        until(lambda: not b.roles(), "no actor keeps Ray from removing the node")
        assert wait_for_standby(c.bootstrap, state="ready")["node"] != "b"
        _lose_head(cluster, a, c)
        _fill(c, "moved-standby", "file").check(read_all(c.bootstrap, "moved-standby"))


def test_without_a_standby_the_gcs_is_suspended_while_the_other_zones_write_beacons(
    cluster: RayCluster, tmp_path: Path
) -> None:
    """Pausing the head's processes and the other raylets makes each side silent for the other, as a cut does."""
    a, b, c = (cluster.add_node(zone, is_head=zone == "a", zone=zone) for zone in "abc")
    _start(cluster, tmp_path, "run", f"[broker]\n'{_SETTING}' = 'false'")
    until(lambda: len(broker_ports(a.bootstrap)) == 3, "all brokers are advertised", LOOKS)
    (gcs,) = cluster.processes("gcs/gcs_server")
    command = (sys.executable, "-m", "raylog.actors.startup.ray_guard", cluster.address)
    with subprocess.Popen(command, env=cluster.environment) as guard:
        try:
            with paused([*a.family(), b.raylet, c.raylet]):
                until(lambda: gcs.status() == psutil.STATUS_STOPPED, "the GCS is suspended", LOOKS)
                with paused(c.family()):
                    until(lambda: gcs.status() != psutil.STATUS_STOPPED, "one beacon does not suffice", LOOKS)
        finally:
            guard.kill()
