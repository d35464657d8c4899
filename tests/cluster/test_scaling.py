"""Both versions of Ray's autoscaler follow the load: nodes are added, lead partitions and are removed without affecting
clients. With version 2, each node has its own disk for the WAL."""

import json
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient, NewTopic

from raylog.lab.ray_cluster import AutoscalingRay, StartRaylog
from tests.harness.group_reader import group_reader
from tests.harness.load import assert_eventually, broker_ports, until
from tests.harness.steady_producer import PacedProducer, assert_exactly_what_was_acknowledged

pytestmark = pytest.mark.timeout(600)

TOPIC = "load"
PARTITIONS = range(6)
NODES = ("x", "y")
PATIENCE_S = 120
# Regardless of the machine's speed, the paced producer is far above the leader capacity configured here, and the final
# load, a consumer with long fetch waits, is far below it.
CONFIG = """
leaders = 1
spares = 0
[broker]
"leader.imbalance.check.interval.seconds" = 1
"leader.imbalance.per.broker.percentage" = 40
"offsets.topic.num.partitions" = 2
"raylog.scaling.nodes.max" = 3
[limits.balance]
report_s = 1.0
half_life_s = 3.0
leader_bytes_max = 400000
move_bytes_min = 2000
rest_s = 5.0
[limits.scaling]
look_s = 1.0
up_s = 3.0
down_s = 10.0
"""
EXAMPLE_POLICY = Path(__file__).parents[2] / "examples" / "daily_policy.py"
HANGING_POLICY = """
import ctypes
class Hangs:
    def decide(self, cluster):
        ctypes.PyDLL(None).sleep(1000)  # holds the GIL
"""
# As Ray Data does at the cluster's maximum size, this program keeps making a request that Ray cannot satisfy.
OTHER_PROGRAM = """
import select, sys, ray
from ray.autoscaler.sdk import request_resources
ray.init(address=sys.argv[1], log_to_driver=False)
while not select.select([sys.stdin], [], [], 0.05)[0]:
    request_resources(bundles=[{"GPU": 1}])
"""
REQUEST_TWO_NODES = """
import sys, ray
from ray.autoscaler.sdk import request_resources
ray.init(address=sys.argv[1], log_to_driver=False)
request_resources(num_cpus=2)
"""


@pytest.fixture
def cluster(tmp_path: Path):
    made = AutoscalingRay(tmp_path)
    yield made
    made.close()


@pytest.mark.parametrize("version", [pytest.param(1, marks=pytest.mark.variant), 2])
def test_nodes_are_added_and_removed_with_the_load_without_affecting_clients(
    cluster: AutoscalingRay, start_raylog: StartRaylog, tmp_path: Path, version: int
) -> None:
    def status():
        return json.loads(cluster.raylog("status", "--address", cluster.address, "--json").stdout)

    def leading():
        """Return the nodes that lead at least one partition."""
        return {row["node"] for row in status()["leaders"] if row["partitions"]}

    def nodes():
        return {node["node"] for node in status()["nodes"]}

    config = tmp_path / "raylog.toml"
    config.write_text(CONFIG)
    cluster.start("head", NODES, version=version, idle_s=6, own_disks=version == 2)
    (tmp_path / "disk").mkdir()
    disks = ("--wal", f"disk=file://{tmp_path}/disk?label=raylog.io/disk", "--default-wal", "disk")
    start_raylog("--config", str(config), *(disks if version == 2 else ()))
    bootstrap = f"127.0.0.1:{cluster.ports['head']}"
    admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
    admin.create_topics([NewTopic(TOPIC, len(PARTITIONS), 1)])[TOPIC].result(60)
    assert nodes() == {"head"}
    with group_reader(bootstrap, TOPIC, fetch_wait_max_ms=5000) as seen:
        producer = PacedProducer(bootstrap, TOPIC, PARTITIONS)
        other = [sys.executable, "-c", OTHER_PROGRAM, cluster.address]
        with subprocess.Popen(other, env=cluster.environment, stdin=subprocess.PIPE) as program:
            until(lambda: leading() == {"head", *NODES}, "new nodes have come, and lead partitions")
        assert program.returncode == 0
        assert cluster.raylog("status", "--address", cluster.address).stdout.count("3 nodes are serving") == 1
        producer.advance(100, PATIENCE_S)
        producer.every_s = 5.0
        # Avoid 'raylog status' here: Ray counts it as activity on whichever local node it connects to.
        until(
            lambda: [*broker_ports(bootstrap).values()] == [cluster.ports["head"]], "clients are sent to the head alone"
        )
        until(
            lambda: len(cluster.processes("raylet/raylet")) == 1, "Ray has taken the nodes that nobody needs any more"
        )
        until(lambda: nodes() == {"head"}, "and Raylog knows it")
        producer.every_s = PacedProducer.every_s
        producer.advance(100, PATIENCE_S)
        until(lambda: leading() > {"head"}, "a node has come again")
        acknowledged = producer.finish()
        assert_eventually(lambda: len(seen) == sum(map(len, acknowledged.values())), "the group has read every record")
    assert sorted(seen) == sorted(value for values in acknowledged.values() for value in values), "and each once"
    assert_exactly_what_was_acknowledged(bootstrap, TOPIC, acknowledged, PARTITIONS)


def test_another_programs_request_holds_while_raylog_needs_fewer_nodes(
    cluster: AutoscalingRay, start_raylog: StartRaylog, tmp_path: Path
) -> None:
    def size():
        bootstrap = f"127.0.0.1:{cluster.ports['head']}"
        return json.loads(cluster.raylog("balance", "--bootstrap-server", bootstrap, "--json").stdout)["size"] or {}

    config = tmp_path / "raylog.toml"
    config.write_text(CONFIG + "kept_s = 20.0\n")
    cluster.start("head", NODES, version=2, idle_s=6)
    start_raylog("--config", str(config))
    until(lambda: size().get("asked_for") == 1, "Raylog has made its request")
    subprocess.run([sys.executable, "-c", REQUEST_TWO_NODES, cluster.address], env=cluster.environment, check=True)
    until(lambda: "kept" in size()["staying"].values(), "Ray has kept the node, although Raylog drained it")


def test_the_example_policy_scales_ahead_of_the_load_and_the_default_replaces_a_hanging_one(
    cluster: AutoscalingRay, start_raylog: StartRaylog, tmp_path: Path
) -> None:
    def report(command):
        return json.loads(cluster.raylog(command, "--bootstrap-server", bootstrap, "--json", check=False).stdout)

    rush = datetime.now(UTC) + timedelta(minutes=30)
    schedule = f'{{"{rush:%H:%M}" = 2, "{rush + timedelta(hours=1):%H:%M}" = 0}}'
    config = tmp_path / "raylog.toml"
    # With this capacity, the clients never need a second node.
    roomy = CONFIG.replace("leader_bytes_max = 400000", "") + "use = 1.0\n"
    config.write_text(f"{roomy}[scaling_policy_options]\nlead_minutes = 40\nschedule = {schedule}\n")
    cluster.start("head", NODES, version=2, idle_s=6)
    start_raylog("--config", str(config), "--scaling-policy", str(EXAMPLE_POLICY))
    bootstrap = f"127.0.0.1:{cluster.ports['head']}"
    admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
    admin.create_topics([NewTopic(TOPIC, len(PARTITIONS), 1)])[TOPIC].result(60)
    with group_reader(bootstrap, TOPIC) as seen:
        producer = PacedProducer(bootstrap, TOPIC, PARTITIONS)
        producer.every_s = 0.2
        until(lambda: len(broker_ports(bootstrap)) == 2, "a node has come before the rush")
        size = report("balance")["size"]
        assert (size["needed"], size["policy"]["proposed"], size["policy"]["failures"]) == (1, 2, 0)

        (hanging := tmp_path / "hangs.py").write_text(HANGING_POLICY)
        cluster.raylog("start", "--address", cluster.address, "--scaling-policy", str(hanging))
        hanging.unlink()
        until(lambda: len(broker_ports(bootstrap)) == 1, "the default policy has drained the node")
        until(lambda: report("balance")["size"]["policy"]["failures"] > 1, "the policy has been retried")
        (finding,) = (each for each in report("doctor")["findings"] if each["check"] == "failing-scaling-policy")
        assert "'hangs.py' is failing" in finding["what"]
        assert "did not decide within 5 s" in finding["evidence"]
        assert len(cluster.processes("raylog.scaling.child")) <= 1
        producer.advance(5, PATIENCE_S)
        acknowledged = producer.finish()
        assert_eventually(lambda: len(seen) == sum(map(len, acknowledged.values())), "the group has read every record")
    assert_exactly_what_was_acknowledged(bootstrap, TOPIC, acknowledged, PARTITIONS)
