"""``ray up`` creates a cluster from existing hosts, its supervisors keep Ray running, and ``ray down`` stops it.
It also replaces a lost head."""

import json
import secrets
import shutil
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from raylog.client.cluster import Cluster
from raylog.client.controller import balance_of
from tests.harness import offline_node
from tests.harness.load import Load, create_topic, read_all, until
from tests.harness.s3_servers import S3Server
from tests.hosts import cluster, health, host, network, ray_up
from tests.hosts.enclosure import folder

_TOPIC = "orders"
_WHOLE_S_MAX = 300
_LOOKS = 6000
_AUTOSCALER_LOG = "/var/tmp/ray/session_latest/logs/monitor.log"
_SHORT_TIMEOUTS = {"socket.timeout.ms": 3_000, "socket.connection.setup.timeout.ms": 3_000}
"""As docs/guides/failures.md recommends."""


@pytest.mark.timeout(1800)
def test_ray_up_and_down(bucket: S3Server) -> None:
    cluster.stop()
    cluster.boot(bucket)
    ray_up.prepare_hosts()
    config = ray_up.write_config(bucket)
    (Path.home() / ".ray/auth_token").unlink()  # `ray up` creates one
    try:
        ray_up.run("up", config)
        assert health.wait_until_whole(_WHOLE_S_MAX) is not None
        _write_and_read(health.bootstrap(*network.NODES))
        homes = [ray_up.home(name) for name in network.NODES]
        assert [offline_node.builds(home) for home in homes] == [1, 0, 0]
        assert all("raylog/version.py" in offline_node.installed(home) for home in homes)
        workers = _raylets()
        _end_raylet_of_head()
        _kill_autoscaler()
        _reboot_head()
        ray_up.run("up", config, "--restart-only")
        assert health.wait_until_whole(_WHOLE_S_MAX) is not None
        until(lambda: not host.runs(cluster.HEAD, "raylog-ray-down"), "nobody waits for the head any more")
        assert _raylets() == workers, "a head that starts again ends no worker"
        assert [len(_having(name, "raylog-stop-marker")) for name in network.NODES] == [1, 1, 1], "one supervisor each"
        ray_up.run("down", config)
        until(
            lambda: not any(host.runs(name, "raylet") for name in network.NODES),
            "Ray has ended on all hosts",
            looks=_LOOKS,
        )
        for name in network.NODES:
            host.run(name, ray_up.boot_command(name))  # it returns only if it has nothing to supervise
    finally:
        ray_up.forget()


@pytest.mark.timeout(1800)
def test_a_lost_head_is_replaced_while_the_workers_serve(bucket: S3Server) -> None:
    """Follows "Replace a lost head" in docs/guides/cloud-vms.md, as an operator with another token."""
    new_head, workers, token = "n5", cluster.OTHERS, Path.home() / ".ray/auth_token"
    hosts, first_token = (*network.NODES, new_head), token.read_bytes()
    cluster.stop()
    cluster.boot(bucket, hosts)
    ray_up.prepare_hosts(hosts)
    for name in hosts:
        cluster.export(name, RAY_NODE_ZONE=network.ZONES[name])  # on a cloud, the node types have these labels
    bootstrap = health.bootstrap(*workers)
    try:
        ray_up.run("up", ray_up.write_config(bucket, prefix="lost-head"))
        assert health.wait_until_whole(_WHOLE_S_MAX) is not None
        create_topic(bootstrap, _TOPIC, "object")
        until(lambda: _has_ready_standby(bootstrap), "a standby controller is ready", looks=_LOOKS)
        with Load(bootstrap, _TOPIC, idempotent=True, gap_s=0.02, settings=_SHORT_TIMEOUTS) as load:
            load.acknowledges(200)
            old_raylets = _raylets()
            host.power_off(cluster.HEAD)
            assert health.wait_until_whole(_WHOLE_S_MAX, workers) is not None
            load.acknowledges(1000)
            create_topic(bootstrap, "without-a-head", "object")  # needs the standby controller
            assert _raylets() == old_raylets
            token.write_text(secrets.token_hex(32), encoding="utf-8")
            ray_up.run("up", ray_up.write_config(bucket, new_head, prefix="lost-head"))
            assert health.wait_until_whole(_WHOLE_S_MAX, (new_head, *workers)) is not None
            assert _raylets().isdisjoint(old_raylets)
            create_topic(bootstrap, "later", "object")
            load.acknowledges(200)
        load.check(read_all(bootstrap, _TOPIC))
        assert [len(_having(name, "raylog-stop-marker")) for name in workers] == [1, 1], "one supervisor each"
    finally:
        token.write_bytes(first_token)
        cluster.stop()
        ray_up.forget()


def _has_ready_standby(bootstrap: str) -> bool:
    standby = balance_of(Cluster(bootstrap=bootstrap, timeout_s=60))["standby_controller"]
    return standby is not None and standby["state"] == "ready"


def _end_raylet_of_head() -> None:
    """The raylet exits with 0, and returns. The autoscaler must keep the head's machine."""
    (raylet,) = (each for each in host.processes(cluster.HEAD) if each.name() == "raylet")
    raylet.terminate()
    until(lambda: not raylet.is_running(), "the raylet has exited", looks=_LOOKS)
    _wait_for_head()
    machines = json.loads(host.run(cluster.HEAD, "cat /var/tmp/ray/cluster-*.state"))
    assert machines[network.ADDRESSES[cluster.HEAD]]["state"] == "running"


def _kill_autoscaler() -> None:
    """Only the autoscaler restarts."""
    (autoscaler,), gcs = _having(cluster.HEAD, "v2/monitor.py"), _having(cluster.HEAD, "gcs_server")
    autoscaler.kill()
    until(lambda: _having(cluster.HEAD, "v2/monitor.py") - {autoscaler}, "another autoscaler runs", looks=_LOOKS)
    assert _having(cluster.HEAD, "gcs_server") == gcs


def _reboot_head() -> None:
    """The head loses power, and boots with an empty /tmp, as Ubuntu does."""
    host.power_off(cluster.HEAD)
    shutil.rmtree(folder() / cluster.HEAD / "tmp")
    host.start(cluster.HEAD)
    host.run(cluster.HEAD, f"rm {_AUTOSCALER_LOG}")  # it has the first start's launches
    host.run(cluster.HEAD, f"setsid --fork {ray_up.boot_command(cluster.HEAD)} >/tmp/boot.log 2>&1")
    _wait_for_head()
    host.run(cluster.HEAD, f"until grep -q RAY_RUNNING {_AUTOSCALER_LOG}; do sleep 1; done")
    launches = host.run(cluster.HEAD, f"grep QUEUED {_AUTOSCALER_LOG}", check=False)
    assert not launches, "the autoscaler leaves the running workers alone"


def _wait_for_head() -> None:
    host.run(cluster.HEAD, "until raylog status --address auto; do sleep 1; done")
    assert health.wait_until_whole(_WHOLE_S_MAX) is not None


def _having(name: str, ending: str) -> set[psutil.Process]:
    """Return a host's processes that have an argument with this ending."""
    found = set()
    for process in host.processes(name):
        with suppress(psutil.Error):
            if any(word.endswith(ending) for word in process.cmdline()):
                found.add(process)
    return found


def _raylets() -> set[int]:
    """The raylets of the workers."""
    return {each.pid for name in cluster.OTHERS for each in host.processes(name) if each.name() == "raylet"}


def _write_and_read(bootstrap: str) -> None:
    create_topic(bootstrap, _TOPIC, "object")
    with Load(bootstrap, _TOPIC, idempotent=True, gap_s=0.01) as load:
        load.acknowledges(300)
    load.check(read_all(bootstrap, _TOPIC))
