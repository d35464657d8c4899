"""``ray up`` creates a cluster from existing hosts, and ``ray down`` stops it."""

import json

import pytest

from tests.harness import offline_node
from tests.harness.load import Load, create_topic, read_all, until
from tests.harness.s3_servers import S3Server
from tests.hosts import cluster, health, host, network, ray_up

_TOPIC = "orders"
_WHOLE_S_MAX = 300


@pytest.mark.timeout(900)
def test_ray_up_and_down(bucket: S3Server) -> None:
    cluster.stop()
    cluster.boot(bucket)
    ray_up.prepare_hosts()
    config = ray_up.write_config(bucket)
    try:
        ray_up.run("up", config)
        assert health.wait_until_whole(_WHOLE_S_MAX) is not None
        _write_and_read(health.bootstrap(*network.NODES))
        homes = [ray_up.home(name) for name in network.NODES]
        assert [offline_node.builds(home) for home in homes] == [1, 0, 0]
        assert all("raylog/version.py" in offline_node.installed(home) for home in homes)
        workers = _raylets()
        _end_raylet_of_head()
        ray_up.run("up", config, "--restart-only")
        assert health.wait_until_whole(_WHOLE_S_MAX) is not None
        until(lambda: not host.runs(cluster.HEAD, "raylog-ray-down"), "nobody waits for the head any more")
        assert _raylets() == workers, "a head that starts again ends no worker"
        ray_up.run("down", config)
        until(
            lambda: not any(host.runs(name, "raylet") for name in network.NODES),
            "Ray has ended on all hosts",
            looks=6000,
        )
    finally:
        ray_up.forget()


def _end_raylet_of_head() -> None:
    """Wait until version 2 of the autoscaler has noticed the exit, and check that it has kept the head's machine."""
    (raylet,) = (each for each in host.processes(cluster.HEAD) if each.name() == "raylet")
    raylet.terminate()
    has_decided = "grep -q 'terminating instance from RAY_STOPPED' /tmp/ray/session_latest/logs/monitor.log"
    host.run(cluster.HEAD, f"until {has_decided}; do sleep 1; done")
    machines = json.loads(host.run(cluster.HEAD, "cat /tmp/ray/cluster-*.state"))
    assert machines[network.ADDRESSES[cluster.HEAD]]["state"] == "running"


def _raylets() -> set[int]:
    """The raylets of the workers."""
    return {each.pid for name in cluster.OTHERS for each in host.processes(name) if each.name() == "raylet"}


def _write_and_read(bootstrap: str) -> None:
    create_topic(bootstrap, _TOPIC, "object")
    with Load(bootstrap, _TOPIC, idempotent=True, gap_s=0.01) as load:
        load.acknowledges(300)
    load.check(read_all(bootstrap, _TOPIC))
