"""What Ray's TLS does not cover carries no secret: the dashboard's requests to other nodes, and the state in Redis."""

import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
import valkey

from raylog.actors.startup.ray_tls import issue_certificate
from raylog.lab.command import start_raylog
from raylog.lab.ports import free_port
from raylog.lab.ray_cluster import RayCluster
from tests.harness.plain_ray import quiet_head_environment
from tests.harness.redis_server import RedisServer

pytestmark = pytest.mark.timeout(600)

_WORKER = "127.0.0.2"
"""No interface has this address, so the dashboard takes it for another machine's."""
_PRINT_SECRETS = """
import ray
from raylog.actors.ray_internals import call_in_actor
ray.init()
controller = ray.get_actor("raylog-controller", namespace="raylog")
print("found", ray.get(call_in_actor(controller, getattr, "_secret")).key.hex())
for user in ray.get(call_in_actor(controller, getattr, "_users")):
    print("found", user.credential.server_key.encode().hex())
"""
_JOB = "import time; print('first', flush=True); time.sleep(2); print('é' * 50_000 + ' last')"


@pytest.fixture
def ray_folder(tmp_path, monkeypatch):
    """Give every program a token and its certificate, and return the folder of Ray's files."""
    with tempfile.TemporaryDirectory(prefix="ray") as short:  # Ray's sockets need a short path
        variables = {"RAY_AUTH_MODE": "token", "RAY_AUTH_TOKEN": "a" * 64, "RAY_TMPDIR": short}
        for name, value in (quiet_head_environment(tmp_path) | variables | {"RAYLOG_RAY_NAMES": _WORKER}).items():
            monkeypatch.setenv(name, value)
        for name, value in issue_certificate(os.environ).variables.items():
            monkeypatch.setenv(name, value)
        yield Path(short)


def python(cluster, *arguments):
    environment = {**cluster.environment, "RAY_ADDRESS": cluster.address}
    done = subprocess.run([sys.executable, *arguments], env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done


def ray(cluster, *arguments):
    return python(cluster, "-m", "ray.scripts.scripts", *arguments)


def test_the_dashboard_sends_no_http_request_to_another_node(ray_folder, cluster, tmp_path):
    def start(*options):
        ports = (f"--dashboard-agent-listen-port={free_port()}", "--min-worker-port=0", "--max-worker-port=0")
        command = ["ray", "start", *options, *ports, "--object-store-memory=80000000"]
        output = tmp_path / "ray.log"
        assert start_raylog(*command, output=output, env=cluster.environment).wait() == 0, output.read_text()

    own = (f"--port={cluster.gcs_port}", f"--dashboard-port={free_port()}", f"--ray-client-server-port={free_port()}")
    start("--head", *own, "--node-ip-address=127.0.0.1", "--num-cpus=0")
    start(f"--address={cluster.address}", f"--node-ip-address={_WORKER}", "--num-cpus=1")
    for cpus in (0, 0.5):  # Ray lists only the environments in use, so keep one on each node
        ray(cluster, "job", "submit", f"--entrypoint-num-cpus={cpus}", "--no-wait", "--", "tail", "-f", "/dev/null")
    ray(cluster, "job", "submit", "--submission-id=here", "--no-wait", "--", "true")
    there = ("--submission-id=there", "--entrypoint-num-cpus=0.5")
    followed = ray(cluster, "job", "submit", *there, "--", sys.executable, "-c", _JOB)
    for log in (followed, ray(cluster, "job", "logs", "there")):
        assert log.stdout.count(f"first\n{'é' * 50_000} last\n") == 1
    ray(cluster, "job", "logs", "--follow", "here")
    requests = "".join(log.read_text() for log in ray_folder.glob("ray/session_latest/logs/dashboard_agent*.log"))
    assert set(re.findall(r"GET /api/job_agent/jobs/(\w+)/logs", requests)) == {"here"}
    listed = ray(cluster, "list", "runtime-envs", "--format=json")
    assert len({each["node_id"] for each in json.loads(listed.stdout)}) == 1
    assert "only the head's runtime environments" in ray(cluster, "list", "runtime-envs").stderr


def test_redis_holds_neither_the_roles_secret_nor_the_first_users_credentials(ray_folder, tmp_path, monkeypatch):
    monkeypatch.setenv("RAYLOG_ADMIN", "admin:secret")
    with RedisServer(tmp_path) as redis:
        store = redis.gcs_store
        cluster = RayCluster(tmp_path, store)
        try:
            cluster.add_node("head", is_head=True)
            cluster.raylog("start", f"--address={cluster.address}", f"--store={tmp_path / 'bucket'}", "--sasl")
            found = re.findall(r"found (\w+)", python(cluster, "-c", _PRINT_SECRETS).stdout)
        finally:
            cluster.close()
        password = store.head_options[0].removeprefix("--redis-password=")
        with valkey.from_url(f"redis://:{password}@{store.environment['RAY_REDIS_ADDRESS']}") as client:
            state = b"".join(value for key in client.scan_iter(_type="hash") for value in client.hvals(key))
    assert len(found) == 3
    assert str(tmp_path / "bucket").encode() in state
    assert b"_derive_secret" in state
    assert [each for each in found if bytes.fromhex(each) in state] == []
