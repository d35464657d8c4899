"""What the guard of the GCS learns from Ray and the bucket, and how it suspends a process. tests/hosts runs it."""

import os
import pickle
import signal
import socket
import subprocess
import sys
from types import SimpleNamespace
from unittest.mock import AsyncMock

import psutil
import pytest

from raylog.actors import ray_internals
from raylog.actors.launcher import stored_settings
from raylog.actors.settings import NAMESPACE, RELEASE_KEY, SETTINGS_KEY
from raylog.actors.startup import ray_guard
from raylog.actors.startup.gcs_guard import NoMarker
from raylog.actors.startup.ray_guard import BucketReader, read_cluster, suspended
from raylog.model.config import ClusterConfig
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import SystemClock
from raylog.storage.keys import TAKEOVER_KEY, beacon_key
from raylog.storage.takeover_marker import TakeoverMarker
from raylog.version import RELEASE
from tests.harness.load import until

MARKER = TakeoverMarker(deployment_id="ours", node="b", since_ms=1)
SETTINGS = pickle.dumps(("ours", ClusterConfig()))
GUARD = """
import sys
from raylog.actors.startup.ray_guard import suspended
with suspended(int(sys.argv[1])):
    print(flush=True)
    input()
"""
LOG_MONITOR = """
import os, sys, threading
assert hasattr(sys.modules.get("ray"), "init"), "the guard's thread may be importing Ray"
print(*sys.argv[1:], *(thread.name for thread in threading.enumerate()), flush=True)
os._exit(0)
"""


def node(name, zone, *, is_head=False, start_ms=0):
    return SimpleNamespace(
        node_id=name.encode(),
        labels={"raylog.io/zone": zone},
        is_head_node=is_head,
        start_time_ms=start_ms,
        node_name=name,
        node_manager_address=name,
        node_manager_port=1,
    )


def cluster_of(nodes, settings):
    keys = {SETTINGS_KEY: settings, RELEASE_KEY: RELEASE.encode()}
    return read_cluster(SimpleNamespace(live_nodes=lambda: nodes, kv_get=lambda key, _: keys[key]))


def cluster_on(bucket, deployment_id="ours", workers=("b", "c")):
    """Each worker's zone is the first letter of its name."""
    nodes = [node("head", "a", is_head=True), *(node(name, name[0]) for name in workers)]
    return cluster_of(nodes, pickle.dumps((deployment_id, ClusterConfig(store=str(bucket)))))


def guarded_hosts(nodes, settings=SETTINGS):
    cluster = cluster_of(nodes, settings)
    return cluster and {raylet.host for raylet in cluster.raylets.values()}


def test_only_a_running_raylog_in_three_zones_is_guarded():
    nodes = [node("head", "a", is_head=True), node("a", "a"), node("b", "b"), node("c", "c")]
    assert guarded_hosts(nodes) == {"b", "c"}
    assert guarded_hosts(nodes, settings=None) is None
    assert [guarded_hosts(nodes[:count]) for count in range(4)] == [None] * 4


@pytest.mark.parametrize(("zone", "guarded"), [("a", {"b", "c"}), ("d", {"a", "b", "c"}), ("", {"a", "b", "c"})])
def test_a_kubernetes_head_guards_all_brokers_that_are_not_known_to_share_its_zone(zone, guarded):
    head = node("head", "", is_head=True)
    head.labels = {"raylog.io/head-zone": zone}
    assert guarded_hosts([head, node("a", "a"), node("b", "b"), node("c", "c")]) == guarded


def test_the_guard_reads_the_settings_that_the_launcher_stores(monkeypatch):
    stored = {(SETTINGS_KEY, NAMESPACE): SETTINGS}
    monkeypatch.setattr(ray_internals, "kv_get", lambda key, namespace: stored.get((key, namespace)))
    assert stored_settings() == ("ours", ClusterConfig())


def test_the_zone_of_the_newest_head_counts():
    heads = [node("old", "a", is_head=True), node("new", "b", is_head=True, start_ms=1)]
    assert guarded_hosts([*heads, node("a", "a"), node("b", "b"), node("c", "c")]) == {"old", "a", "c"}


async def test_only_a_marker_of_this_deployment_counts(tmp_path):
    reader, file = BucketReader(SystemClock()), tmp_path / TAKEOVER_KEY
    assert await reader.read(cluster_on(tmp_path)) is NoMarker.ABSENT
    file.parent.mkdir()
    file.write_bytes(MARKER.encode())
    assert await reader.read(cluster_on(tmp_path)) == MARKER
    assert await reader.read(cluster_on(tmp_path, "another")) is NoMarker.ABSENT


@pytest.mark.parametrize(
    ("workers", "fresh", "reading"),
    [
        ("b c", "b c", NoMarker.BEACONS),
        ("a b c", "b c", NoMarker.BEACONS),
        ("b c", "b", NoMarker.ABSENT),
        ("a b c", "a b gone", NoMarker.ABSENT),
        ("a1 a2 b c", "b c", NoMarker.ABSENT),
    ],
)
async def test_only_fresh_beacons_of_most_workers_count(tmp_path, workers, fresh, reading):
    for name in {*workers.split(), *fresh.split()}:
        (file := tmp_path / beacon_key(name)).parent.mkdir(parents=True, exist_ok=True)
        file.touch()
        os.utime(file, (2**32, 2**32) if name in fresh.split() else (0, 0))
    assert await BucketReader(SystemClock()).read(cluster_on(tmp_path, workers=workers.split())) is reading


async def test_a_bucket_that_refuses_to_show_the_beacons_is_not_unreadable(tmp_path, monkeypatch):
    monkeypatch.setattr(ray_guard, "count_fresh_beacons", AsyncMock(side_effect=InvalidError("Access denied.")))
    assert await BucketReader(SystemClock()).read(cluster_on(tmp_path)) is NoMarker.ABSENT


async def test_a_folder_that_is_not_mounted_is_unreadable_and_is_not_created(tmp_path):
    assert await BucketReader(SystemClock()).read(cluster_on(tmp_path / "bucket")) is NoMarker.UNREADABLE
    assert not (tmp_path / "bucket").exists()


@pytest.mark.long
async def test_a_folder_that_hangs_is_unreadable(tmp_path):
    reader, file = BucketReader(SystemClock(), timeout_s=0.2), tmp_path / TAKEOVER_KEY
    file.parent.mkdir()
    os.mkfifo(file)  # opening it blocks until it has a writer
    try:
        for _ in range(2):
            assert await reader.read(cluster_on(tmp_path)) is NoMarker.UNREADABLE
    finally:
        writer = os.open(file, os.O_RDWR)
        file.unlink()
        os.close(writer)
    while (reading := await reader.read(cluster_on(tmp_path))) is NoMarker.UNREADABLE:
        pass
    assert reading is NoMarker.ABSENT


@pytest.fixture
def gcs():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        yield psutil.Process(process.pid)
        process.kill()


def is_stopped(process):
    return process.status() == psutil.STATUS_STOPPED


def test_a_process_is_suspended_only_within_the_context(gcs):
    with suspended(gcs.pid):
        until(lambda: is_stopped(gcs), "the process is suspended")
    assert not is_stopped(gcs)


@pytest.mark.long
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_a_process_resumes_when_the_guards_process_group_is_killed(gcs, number):
    command = [sys.executable, "-c", GUARD, str(gcs.pid)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as guard:
        guard.stdout.readline()
        until(lambda: is_stopped(gcs), "the process is suspended")
        os.killpg(guard.pid, number)
        until(lambda: not is_stopped(gcs), "the process has resumed")


@pytest.mark.long
def test_rays_log_monitor_starts_beside_the_guard(tmp_path):
    (script := tmp_path / "log_monitor.py").write_text(LOG_MONITOR)
    with socket.create_server(("127.0.0.1", 0)) as silent_gcs:
        option = f"--gcs-address=127.0.0.1:{silent_gcs.getsockname()[1]}"
        command = [sys.executable, "-m", "raylog.actors.startup.ray_log_monitor", script, option]
        done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True)
    expected = [option, "MainThread", "gcs-guard"]
    assert done.stdout.split() in (expected, [*expected, "stranded-roles"])  # the guard's thread starts the last one
