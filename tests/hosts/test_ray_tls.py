"""No secret crosses the network between two nodes in plain text. Without Ray's TLS, the same capture finds them."""

import json
import secrets
import shlex
import shutil
import sys
from pathlib import Path

import pytest
import trustme
from confluent_kafka.admin import AdminClient, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion

from raylog.model.security import salted_password, scram_credential
from tests.harness.load import create_topic, until
from tests.harness.plain_ray import quiet_head_environment
from tests.hosts import capture, cluster, health, host, network, ray_up

pytestmark = pytest.mark.timeout(900)

_NODES = _HEAD, _WORKER = network.NODES[:2]
_STORE = "file:///mnt/nfs/bucket"
_SMALL = "--object-store-memory=80000000"
_CONFIG = """
leaders = 1
spares = 0
metrics = "0.0.0.0:9404"
[broker]
"listeners" = "INSIDE://:9092,OUTSIDE://:9094"
"listener.security.protocol.map" = "INSIDE:PLAINTEXT,OUTSIDE:SASL_SSL"
"listener.name.outside.ssl.keystore.location" = "/home/ubuntu/server.pem"
"super.users" = "User:ANONYMOUS"
"""
_PRINT_SECRET = """
import ray
from raylog.actors.ray_internals import call_in_actor
ray.init()
controller = ray.get_actor("raylog-controller", namespace="raylog")
print("secret", ray.get(call_in_actor(controller, getattr, "_secret")).key.hex())
"""


@pytest.fixture
def hosts(bucket):
    """Two hosts without a token. The bucket is a folder, so only the nodes' own traffic is on their links."""
    cluster.stop()
    cluster.boot(_STORE, _NODES)
    certificate = trustme.CA().issue_cert(*(network.ADDRESSES[name] for name in _NODES))
    for name in _NODES:
        home = ray_up.home(name)
        certificate.private_key_and_cert_chain_pem.write_to_path(home / "server.pem")
        (home / "raylog.toml").write_text(_CONFIG)
        quiet = quiet_head_environment(home) | {"HOME": f"/home/{host.USER}"}
        cluster.export(name, PATH=f"{Path(sys.executable).parent}:$PATH", **quiet)
    yield
    cluster.stop()


@pytest.mark.parametrize("variables", ["", "RAY_USE_TLS=0"], ids=["defaults", "control"])
def test_a_capture_finds_secrets_only_if_rays_tls_is_disabled(hosts, variables):
    with capture.between(_WORKER, _HEAD) as traffic:
        # The dashboard accepts the workers' connections, as on Kubernetes.
        host.run(_HEAD, f"{variables} raylog ray start --head --dashboard-host=0.0.0.0 {_SMALL}")
        token = (ray_up.home(_HEAD) / ".ray/auth_token").read_bytes()
        shutil.copytree(ray_up.home(_HEAD) / ".ray", ray_up.home(_WORKER) / ".ray", copy_function=shutil.copyfile)
        (ray_up.home(_WORKER) / ".ray").chmod(0o755)
        host.run(_WORKER, f"{variables} raylog ray start --supervise --address={_HEAD}:6379 {_SMALL}")
        started = host.run(_HEAD, f"RAYLOG_ADMIN=admin:secret raylog start --store {_STORE} --config raylog.toml")
        server_key = _create_user()
        _restart_leaders()
        printed = host.run(_WORKER, f"python -c {shlex.quote(_PRINT_SECRET)}")
        _use_dashboard()
        report = json.loads(host.run(_HEAD, "raylog doctor --json --seconds=0.1 2>/dev/null", check=False))
    material = {
        "token": token,
        "secret": bytes.fromhex(printed.partition("secret ")[2].split()[0]),
        "SCRAM": server_key,
    }
    print(f"Captured {traffic.size_bytes:,} bytes")
    assert {name for name, value in material.items() if value in traffic} == (set(material) if variables else set())
    is_reported = "plaintext-ray-calls" in [finding["check"] for finding in report["findings"]]
    assert (is_reported, "in plain text" in started) == (bool(variables),) * 2


def _create_user() -> bytes:
    """Create a user, wait until the worker's gateway knows it, and return the user's key as the gateways get it."""
    salt, kind = secrets.token_bytes(16), ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096)
    admin = AdminClient({"bootstrap.servers": health.bootstrap(_WORKER)})
    admin.alter_user_scram_credentials([UserScramCredentialUpsertion("ann", kind, b"password", salt)])["ann"].result(60)
    login = {"security.protocol": "SASL_SSL", "enable.ssl.certificate.verification": False, "log_level": 0}
    login |= {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "ann", "sasl.password": "password"}
    AdminClient({"bootstrap.servers": f"{network.ADDRESSES[_WORKER]}:9094", **login}).list_topics(timeout=60)
    salted = salted_password("SCRAM-SHA-512", "password", salt, 4096)
    return scram_credential("SCRAM-SHA-512", salted, salt, 4096).server_key.encode()


def _use_dashboard() -> None:
    """Run the commands for which Ray itself would send the token between the nodes over HTTP."""
    host.run(_HEAD, "ray list runtime-envs")
    on_worker = shlex.quote(json.dumps({f"node:{network.ADDRESSES[_WORKER]}": 0.001}))
    host.run(_HEAD, f"ray job submit --submission-id=sum --entrypoint-resources={on_worker} -- expr 40000 + 2002")
    assert "42002" in host.run(_HEAD, "ray job logs sum").split()
    host.run(_WORKER, "ray list nodes", check=False)  # with TLS, only the head finds the dashboard


def _restart_leaders() -> None:
    """A worker's death is an event, which Ray would post to the dashboard with the token."""
    leaders = host.find([_WORKER], "ray::LeaderActor")
    for leader in leaders:
        leader.kill()
    until(lambda: not any(leader.is_running() for leader in leaders), "the leaders have exited")
    health.time_until(lambda: any("LeaderActor" in title for title in host.titles(_WORKER)), "a leader is back")
    create_topic(health.bootstrap(_WORKER), "later", "object")
