"""``raylog console``: starts the web console, which is implemented in ``raylog/console/``."""

import asyncio
import re
import signal
import ssl
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from raylog.cli.cluster_options import TlsKey
from raylog.cli.options import on_cluster, seconds_option
from raylog.cli.output import note
from raylog.client.cluster import Cluster
from raylog.client.node_metrics import METRICS
from raylog.model.config import ClusterConfig, HostPort
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import Clock
from raylog.model.settings.listener_settings import listeners_of
from raylog.model.text.hosts import is_loopback
from raylog.model.text.paths import expand_home

if TYPE_CHECKING:
    from socket import socket

    from raylog.console.door import ConsoleLauncher

ConsoleTimeout = Annotated[
    float,
    seconds_option(
        help="How many seconds to wait for each response from the cluster. After that, the console shows an error "
        "in the browser and keeps running."
    ),
]
_TIMEOUT_S = 15
_CERTIFICATE = re.compile("-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")


@on_cluster(_TIMEOUT_S, timeout_option=ConsoleTimeout, any_kafka=True)
def console(
    cluster: Cluster,
    listen: Annotated[
        str | None,
        typer.Option(
            metavar="HOST:PORT",
            help="The address on which to serve the console.",
            show_default="127.0.0.1:8080, or the next free port",
        ),
    ] = None,
    metrics: Annotated[
        list[str] | None,
        typer.Option(
            metavar="URL",
            help="The URL of a Raylog node's /metrics endpoint, which supplies the console's charts. Repeat for each "
            "node.",
            show_default=METRICS,
        ),
    ] = None,
    without_login: Annotated[
        bool,
        typer.Option(
            "--without-login",
            help="Allow a --listen address that other machines can reach, even if visitors do not have to log in. "
            "Anyone who can reach the console can then change the cluster. By default, such an address is "
            "accepted only if visitors must log in.",
        ),
    ] = False,
    tls_certificate: Annotated[
        str | None,
        typer.Option(
            metavar="FILE",
            help="Serve the console over HTTPS, with this PEM certificate. By default, it uses plain HTTP. This does "
            "not affect the console's connection to the cluster.",
        ),
    ] = None,
    tls_key: TlsKey = None,
) -> None:
    """Serve the web console for a cluster, until Ctrl-C.

    If the client properties (--property) enable SASL (security.protocol=sasl_…) but contain no credentials, visitors
    must log in as users of the cluster.
    """
    from raylog.console.door import AUTO, reserve
    from raylog.console.registry import ConsoleConfig
    from raylog.console.serving import run_and_exit, serve

    needs_login = _needs_login(cluster)
    if listen is not None:
        _check_exposure(listen, needs_login=needs_login or without_login, remedy="add --without-login")
    bound = reserve(AUTO if listen is None else listen)
    if bound is None:
        raise InvalidError("The console needs an address: specify --listen HOST:PORT.")
    served = ConsoleConfig(
        cluster=cluster,
        needs_login=needs_login,
        metrics=metrics or [METRICS],
        certificate=expand_home(tls_certificate or ""),
        key=expand_home(tls_key or ""),
    )
    scheme = "https" if tls_certificate else "http"
    note(f"console  {scheme}://{HostPort(host=bound.getsockname()[0], port=bound.getsockname()[1])}  (Ctrl-C stops it)")
    run_and_exit(serve(served, bound, _interrupted))


def reserve_address(config: ClusterConfig) -> socket | None:
    """Bind and return the socket for the web console of ``raylog serve``, before the cluster starts.

    Returns None if the console is disabled, or if the cluster requires a client certificate, which the console lacks.
    Raises InvalidError if the address is unusable, or would expose the console to other machines without a login.
    """
    from raylog.console.door import AUTO, reserve

    security = listeners_of(config)[0].security
    is_requested = config.console not in ("", AUTO)
    if security.requires_certificate:
        if is_requested:
            note("The console is off, because the first listener requires a client certificate: run 'raylog console'.")
        return None
    if is_requested:
        _check_exposure(config.console, needs_login=security.sasl, remedy="enable SASL on the first listener (--sasl)")
    return reserve(config.console)


def open_console(
    bound: socket, config: ClusterConfig, bootstrap: str, clock: Clock, *, is_alone: bool
) -> ConsoleLauncher:
    """Make the web console available on the socket ``bound``. Call this once the cluster is serving.

    The returned launcher starts the console's process when a browser first connects. ``is_alone`` means that the whole
    cluster runs on this machine, so the console can use the local metrics.
    """
    from raylog.actors.this_node import ray_address
    from raylog.console.door import ConsoleLauncher
    from raylog.console.registry import Bucket, ConsoleConfig

    security = listeners_of(config)[0].security
    is_encrypted = bool(security.certificate) and not is_loopback(bound.getsockname()[0])
    properties = {"security.protocol": security.protocol.lower()}
    if security.certificate:
        properties["ssl.ca.location"] = str(write_ca_bundle(config))
    served = ConsoleConfig(
        cluster=Cluster(bootstrap=bootstrap, timeout_s=_TIMEOUT_S, properties=properties),
        needs_login=security.sasl,
        metrics_folder=f"{config.run_dir}/metrics" if is_alone else "",
        metrics=[f"http://{HostPort.parse(config.metrics)}/metrics"] if is_alone and config.metrics else [],
        bucket=Bucket(store=config.store, ray=ray_address()),
        certificate=security.certificate if is_encrypted else "",
        key=security.key if is_encrypted else "",
    )
    door = ConsoleLauncher(bound, served, f"{config.run_dir}/logs", clock)
    door.open()
    return door


def write_ca_bundle(config: ClusterConfig) -> Path:
    """Write the CA file with which the console verifies the broker's TLS certificate, and return its path.

    The file holds the system's CAs plus the broker's own certificate, which may be self-signed. If the file cannot be
    written, return the path of the broker's certificate instead.
    """
    own = Path(listeners_of(config)[0].security.certificate)
    of_machine = ssl.get_default_verify_paths().cafile
    both = Path(config.run_dir) / "console-ca.pem"
    try:
        texts = [path.read_text(encoding="utf-8", errors="replace") for path in (Path(of_machine or own), own)]
        both.parent.mkdir(parents=True, exist_ok=True)
        both.write_text("\n".join(_CERTIFICATE.findall("\n".join(texts))) + "\n", encoding="ascii")
    except OSError:
        return own
    return both


def _needs_login(cluster: Cluster) -> bool:
    """Return whether the client properties enable SASL but contain no credentials."""
    named = any(name.startswith(("sasl.username", "sasl.oauthbearer")) for name in cluster.properties)
    return cluster.client.uses_sasl and not named


def _check_exposure(listen: str, *, needs_login: bool, remedy: str) -> None:
    """Raise InvalidError if the console would be reachable from other machines without authentication."""
    if not needs_login and not is_loopback(HostPort.parse(listen).host):
        raise InvalidError(
            f"Anyone who can reach {listen} could change the cluster without authenticating: listen on 127.0.0.1, or "
            f"{remedy}."
        )


async def _interrupted() -> None:
    stopped = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, stopped.set)
    await stopped.wait()
