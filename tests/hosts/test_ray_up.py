"""``ray up`` creates a cluster from existing hosts, and ``ray down`` stops it."""

import pytest

from tests.harness.load import Load, create_topic, read_all, until
from tests.harness.s3_servers import S3Server
from tests.hosts import cluster, health, host, network, ray_up

_TOPIC = "orders"
_WHOLE_S_MAX = 300
"""The head starts the workers one at a time."""


@pytest.mark.timeout(900)
def test_ray_up_and_down(bucket: S3Server) -> None:
    cluster.stop()
    cluster.boot(bucket)
    config = ray_up.write_config(bucket)
    try:
        ray_up.run("up", config)
        assert health.wait_until_whole(_WHOLE_S_MAX) is not None
        _write_and_read(health.bootstrap(*network.NODES))
        workers = _raylets()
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


def _raylets() -> set[int]:
    """The raylets of the workers."""
    return {each.pid for name in cluster.OTHERS for each in host.processes(name) if each.name() == "raylet"}


def _write_and_read(bootstrap: str) -> None:
    create_topic(bootstrap, _TOPIC, "object")
    with Load(bootstrap, _TOPIC, idempotent=True, gap_s=0.01) as load:
        load.acknowledges(300)
    load.check(read_all(bootstrap, _TOPIC))
