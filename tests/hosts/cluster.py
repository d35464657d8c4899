"""Raylog on the hosts of three zones, started by hand as docs/guides/own-ray-cluster.md says."""

import secrets
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from pathlib import Path

from raylog.compiled import FINDER
from tests.harness.s3_servers import MinioServer, S3Server
from tests.hosts import health, host, network
from tests.hosts.enclosure import folder

HEAD, *OTHERS = network.NODES
FILE_WAL = "file:///mnt/nfs"
_RELAY = "/mnt/nfs/relay"
_PROGRAMS = Path(sys.executable).parent
_SERVICE = host.PROJECT / "deploy" / "systemd"
_LOGS = (*(f"{tmp}/{run}/logs" for tmp in ("tmp", "var/tmp") for run in ("raylog-*", "ray/session_[0-9]*")), "var/log")
"""Where Raylog, Ray and its service write their logs on a host's disk."""
_START_S_MAX = 300
_ZONES_INTERVAL_MS = 100
"""All hosts share this machine's processors, and so do the buckets."""

Bucket = S3Server | str
"""A server, or the URL of a folder below ``/mnt/nfs``."""


def prepare(sources: Path = host.PROJECT) -> None:
    """Create the network of the hosts, which will run the checkout ``sources``."""
    network.make()
    host.prepare(sources)
    # The operator's token for Ray, which the nodes need too.
    subprocess.run([_PROGRAMS / "ray", "get-auth-token", "--generate"], stdout=subprocess.DEVNULL, check=True)


@contextmanager
def bucket(sources: Path = host.PROJECT) -> Iterator[S3Server]:
    """The network of the hosts, which run the checkout ``sources``, and the bucket on a host of its own."""
    prepare(sources)
    with _store_on(network.BUCKET) as server:
        yield server


@contextmanager
def with_zones_wal(server: S3Server) -> Iterator[None]:
    """A cluster of its own, whose fast WAL is in a bucket in each zone."""
    with ExitStack() as stack:
        stop()
        urls = [stack.enter_context(_store_on(name)).store_url("wal") for name in network.WAL_BUCKETS]
        start(server, f"zones:{','.join(urls)}&interval_ms={_ZONES_INTERVAL_MS}")
        yield
        stop()


@contextmanager
def with_relay(server: S3Server) -> Iterator[None]:
    """A cluster of its own, whose relay shares a file system with the fast WAL."""
    stop()
    start(server, has_relay=True)
    yield
    stop()


class _LightMinio(MinioServer):
    """Computes no MD5 for ETags, which Raylog does not compare. The nodes need the CPU time."""

    def command(self) -> Sequence[str]:
        return [*super().command(), "--no-compat"]


def _store_on(name: str) -> S3Server:
    """Linux shares the CPUs among sessions, so a store gets its own session, like any other host."""
    address, inside = network.ADDRESSES[name], network.inside(name)
    return _LightMinio(folder() / name, has_own_session=True, address=address, inside=inside)


def boot(server: Bucket, nodes: Sequence[str] = network.NODES) -> None:
    """Start the hosts. Their shells have the bucket's credentials, as a cloud's role would give them."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(host.start, nodes))
    for name in nodes:
        export(name, **_environment(server))


def add_nodes(server: Bucket, nodes: Sequence[str]) -> None:
    """Start the hosts with Ray. If Raylog is running, it starts on them too."""
    for name in nodes:
        _install_service(name, server)
    boot(server, nodes)
    for name in nodes:
        export(name, PATH=f"{_PROGRAMS}:$PATH", RAY_AUTH_MODE="token")


def start(
    server: Bucket,
    fast_wal: str | None = FILE_WAL,
    nodes: Sequence[str] = network.NODES,
    *,
    has_relay: bool = False,
    config: str = "",
) -> None:
    """Start the hosts with Ray, and Raylog on them. ``fast_wal`` is the URL of the WAL class ``fast``, if there is to
    be one. ``config`` is the text of a configuration file."""
    add_nodes(server, nodes)
    # Bodies are not signed, as over TLS. Each cluster has its own prefix.
    url = server if isinstance(server, str) else server.store_url(secrets.token_hex(4)) + "&sign_bodies=false"
    command = f"raylog start --store '{url}' --metrics 0.0.0.0:9404 --log-level INFO"
    if fast_wal is not None:
        command += f" --wal fast='{fast_wal}'"
    if has_relay:
        host.run(HEAD, f"mkdir {_RELAY}")
        command += f" --relay {_RELAY}"
    if config:
        (folder() / HEAD / "etc/raylog/raylog.toml").write_text(config, encoding="utf-8")
        command += " --config /etc/raylog/raylog.toml"
    host.run(HEAD, f"until raylog ray status; do sleep 1; done; {command}")
    if health.wait_until_whole(_START_S_MAX, nodes) is None:
        raise TimeoutError(f"Not all nodes have joined; their logs are below {folder()}.")


def _install_service(name: str, server: Bucket) -> None:
    """Put deploy/systemd on a host's disk, as docs/guides/own-ray-cluster.md says. Ray then starts whenever the host
    does."""
    disk = folder() / name
    units, settings = disk / "etc/systemd/system", disk / "etc/raylog"
    for made in (units, settings, disk / "opt"):
        made.mkdir(parents=True)
    (disk / "opt/raylog").symlink_to(sys.prefix)
    shutil.copytree(Path.home() / ".ray", disk / "home" / host.USER / ".ray")
    unit = (_SERVICE / "raylog-ray.service").read_text(encoding="utf-8")
    (units / "raylog-ray.service").write_text(unit.replace("User=raylog", f"User={host.USER}"), encoding="utf-8")
    place = "--head --include-dashboard=false" if name == HEAD else f"--address {network.ADDRESSES[HEAD]}:6379"
    options = f"{place} --object-store-memory=80000000 --labels=raylog.io/zone={network.ZONES[name]}"
    variables = {"RAY_AUTH_MODE": "token", "RAY_OPTIONS": options, **_environment(server)}
    text = "".join(f"{key}={value}\n" for key, value in variables.items())
    (settings / "ray.env").write_text(text, encoding="utf-8")


def _environment(server: Bucket) -> dict[str, str]:
    return {
        "PYTHONPATH": str(host.PROJECT),  # this tree's sources, even if the environment was installed from another one
        "PYTHONPYCACHEPREFIX": "/mnt/pycache",  # the programs are read-only there
        **({"RAYLOG_COMPILED": "required"} if FINDER.binaries else {}),
        **({} if isinstance(server, str) else server.environment),
    }


def export(name: str, **variables: str) -> None:
    """Add to the environment of a host's shells."""
    shell = folder() / name / "home" / host.USER / ".bashrc"
    lines = "".join(f"export {key}={value}\n" for key, value in variables.items())
    shell.write_text(lines + shell.read_text(encoding="utf-8"), encoding="utf-8")  # before it ends for scripts


def stop() -> None:
    """End all nodes, and forget their disks. Their logs move to ``stopped/TIME``, where they explain a failed test."""
    network.heal()
    kept = folder() / "stopped" / datetime.now(UTC).strftime("%H-%M-%S.%f")
    for name in (*network.NODES, *network.MORE_NODES):
        host.kill(name)
        _move_logs(name, kept)
        shutil.rmtree(folder() / name, ignore_errors=True)
    for wal in (folder() / "nfs").iterdir():
        shutil.rmtree(wal)


def _move_logs(name: str, target: Path) -> None:
    for logs in [found for pattern in _LOGS for found in (folder() / name).glob(pattern)]:
        moved = target / logs.relative_to(folder())
        moved.parent.mkdir(parents=True, exist_ok=True)
        logs.rename(moved)
