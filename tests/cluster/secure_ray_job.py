"""Uses ``raylog ray start`` without any setting for Ray's token or TLS. test_plain_ray.py runs it with its own home,
network and processes."""

import os
import subprocess
import sys
from pathlib import Path

from raylog.actors.startup.ray_tls import Handshake, shake_hands
from raylog.model.config import HostPort
from tests.harness.load import until
from tests.harness.offline import ADDRESS

SMALL = ("--num-cpus=1", "--object-store-memory=80000000")
HEAD = f"--address={ADDRESS}:6379"
COUNT_NODES = "import ray; ray.init(); print('nodes:', ray.get(ray.remote(lambda: len(ray.nodes())).remote()))"
TUNNEL = ("-m", "raylog.actors.startup.dashboard_tls")


def run(program, *arguments, status=0, **variables):
    log = Path.home() / "command.log"  # Ray's daemons would hold a pipe open
    log.unlink(missing_ok=True)
    with log.open("w") as out:
        command = [Path(sys.executable).with_name(program), *arguments]
        done = subprocess.run(command, stdout=out, stderr=out, env=os.environ | variables, check=False)
    assert done.returncode == status, (command, log.read_text())
    return log.read_text()


def refusal(*arguments, **variables):
    (sentence,) = run("raylog", *arguments, status=1, **variables).splitlines()
    return sentence


def node():
    assert "copy ~/.ray/auth_token from the head" in refusal("ray", "start", HEAD)
    assert "Created Ray's authentication token" in run("raylog", "ray", "start", "--head", *SMALL)
    assert shake_hands(HostPort(host=ADDRESS, port=6379), None) is Handshake.OTHER_AUTHORITY
    assert "is not that of Ray's head" in refusal("ray", "start", HEAD, RAY_AUTH_TOKEN="another")
    assert "give it the cluster's token" in refusal("status", HEAD, RAY_AUTH_TOKEN="another")
    assert "is missing or wrong" in refusal("status", HEAD, HOME=str(Path.home() / "another"))
    assert "not running" in refusal("status", HEAD)
    run("python", "-c", "from raylog import cluster; assert cluster.find() is None")

    with Path("/etc/hosts").open("a") as hosts:
        hosts.write(f"{ADDRESS} alias.example\n")
    assert f"so this node uses {ADDRESS}" in run("raylog", "ray", "start", "--address=alias.example:6379", *SMALL)
    assert "nodes: 2" in run("python", "-c", COUNT_NODES)
    assert "Autoscaler status" in run("ray", "status")
    assert "nodes: 2" in run("ray", "job", "submit", "--", sys.executable, "-c", COUNT_NODES)
    run("ray", "stop", "--force")


def container():
    """KubeRay runs Ray's own commands, with the variables of Raylog's manifests."""
    os.environ.update(RAY_AUTH_TOKEN="from KubeRay", RAYLOG_RAY_TLS="1")
    os.environ["GRPC_DNS_RESOLVER"] = "native"  # the default one asks a name server even for names in /etc/hosts
    with Path("/etc/hosts").open("a") as hosts, Path("/etc/resolv.conf").open("a") as resolver:
        hosts.write(f"{ADDRESS} head-svc.space.svc.example\n")
        resolver.write("search space.svc.example svc.example\n")
    with subprocess.Popen([sys.executable, *TUNNEL, "serve", "8266", "8265"]) as tunnel:
        try:
            run("ray", "start", "--head", "--dashboard-host=0.0.0.0", *SMALL, RAYLOG_RAY_NAMES="head-svc")
            other_pod = {"HOME": str(Path.home() / "other")}
            run("ray", "health-check", "--address=head-svc.space.svc.example:6379", **other_pod)
            assert shake_hands(HostPort(host=ADDRESS, port=6379), None) is Handshake.OTHER_AUTHORITY
            until(lambda: shake_hands(HostPort(host=ADDRESS, port=8266), None) is Handshake.OTHER_AUTHORITY, "a tunnel")
            authority = run("python", *TUNNEL, "authority", **other_pod).strip()
            submit = ("job", "submit", f"--address=https://{ADDRESS}:8266", f"--verify={authority}")
            assert "nodes: 1" in run("ray", *submit, "--", sys.executable, "-c", COUNT_NODES, **other_pod)
        finally:
            tunnel.kill()


def plaintext():
    """An operator's own setting is respected, and certificates from an earlier start affect no later one."""
    run("raylog", "ray", "start", "--head", "--include-dashboard=false", *SMALL, RAY_USE_TLS="0")
    assert "does not encrypt its calls" in refusal("ray", "start", HEAD)
    assert list(Path.home().glob(".raylog-ray/tls/*/ca.pem"))
    assert "nodes: 1" in run("python", "-c", COUNT_NODES)


if __name__ == "__main__":
    assert "ray" not in sys.modules, "the commands would inherit this process's TLS settings"
    assert os.getppid() == 1, "this program edits /etc/hosts and stops every Ray, so it needs its own namespaces"
    {"node": node, "container": container, "plaintext": plaintext}[sys.argv[1]]()
