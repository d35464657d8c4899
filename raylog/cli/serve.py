"""``raylog serve``: runs Raylog in the foreground, on an embedded single-node Ray or on an existing Ray cluster."""

import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any

import typer
from rich.console import Console
from rich.markup import escape

from raylog.cli.cluster_options import cluster_config, joined, with_admin, with_settings
from raylog.cli.console import open_console, reserve_address
from raylog.cli.interrupts import InterruptedStartError, Interrupts
from raylog.compiled import FINDER
from raylog.model.config import ClusterConfig, HostPort
from raylog.model.errors import UnflushedError
from raylog.model.runtime.clock import SystemClock
from raylog.model.security import OPEN, CredentialAlteration, ListenerSecurity
from raylog.model.settings.listener_keys import LISTENERS
from raylog.model.settings.listener_settings import listeners_of
from raylog.model.settings.listeners import Listener
from raylog.model.settings.registry_settings import registry_address, registry_listener

if TYPE_CHECKING:
    from raylog.actors.startup.joined_cluster import JoinedCluster
    from raylog.actors.startup.local_cluster import LocalCluster

_POLL_INTERVAL_S = 0.5
"""How often to check whether Ray's own processes have exited."""

Step = Callable[[str], None]
"""A callback that reports a startup or shutdown step."""
Check = Callable[[], None]
"""A callback that raises InterruptedStartError if the command has been interrupted."""
Served = tuple[ClusterConfig, dict[str, HostPort]]
"""The result of starting a cluster: the configuration in use, and each node's broker address by node name."""


@with_settings
def serve(
    settings: dict[str, Any],
    console: Annotated[
        str | None,
        typer.Option(
            metavar="HOST:PORT",
            help="The address on which to serve the web console. An empty value disables the console.",
            show_default="127.0.0.1:8080, or the next free port",
        ),
    ] = None,
    address: Annotated[
        str | None,
        typer.Option(
            metavar="ADDRESS",
            help="Run on an existing Ray cluster: give its head node's host:port, or 'auto' for the cluster that this "
            "machine belongs to. By default, Raylog starts a private single-node Ray.",
        ),
    ] = None,
) -> int:
    """Run Raylog in the foreground until Ctrl-C, on this machine or on a Ray cluster (--address).

    All state is stored in the bucket, except that a file WAL holds the last few seconds of writes in its own directory.
    Restart with the same bucket and WAL to recover every acknowledged record, offset and topic. The command
    exits with status 1 if it cannot flush the WALs to the bucket when it stops.
    """
    config, users = with_admin(cluster_config(**settings, console=console, joins=address is not None), os.environ)
    if address is None:
        return _serve_here(config, users)
    with joined(address, outlives_head=True) as cluster:
        cluster.require_absent()
        start = partial(cluster.start, config, users)
        return _until_interrupted(cluster, config, start, is_alone=False, needing_head=cluster.exiting_without_head)


def _serve_here(config: ClusterConfig, users: list[CredentialAlteration]) -> int:
    """Run Raylog on a private single-node Ray until a signal arrives, and return the exit code."""
    from raylog.actors.startup.local_cluster import LocalCluster

    cluster = LocalCluster(config, SystemClock())
    return _until_interrupted(cluster, config, partial(cluster.start, users), is_alone=True)


def _until_interrupted(
    cluster: LocalCluster | JoinedCluster,
    wanted: ClusterConfig,
    start: Callable[[Step, Check], Served],
    *,
    is_alone: bool,
    needing_head: Callable[[], AbstractContextManager[None]] = nullcontext,
) -> int:
    """Start the cluster with the configuration ``wanted``, serve until a signal arrives, then stop the cluster and
    return the exit code.

    ``is_alone`` means that the cluster has a single node. ``needing_head`` surrounds the start and the stop.
    """
    bound = reserve_address(wanted)
    door = None
    interrupts = Interrupts()
    interrupts.install()
    console = Console(stderr=True, highlight=False)
    clock = SystemClock()
    begun = clock.monotonic()

    def step(text: str) -> None:
        console.print(f"[dim]{clock.monotonic() - begun:5.1f} s[/dim]  {text}")

    exit_code, has_started, is_asked_to_stop = 0, False, False
    try:
        with needing_head():
            config, nodes = start(step, interrupts.check)
        has_started = True
        interrupts.install()
        if bound is not None:
            bootstrap = ",".join(_addresses(listeners_of(config)[0], nodes))
            door = open_console(bound, config, bootstrap, clock, is_alone=is_alone)
        announce(console, config, nodes, "  (Ctrl-C stops it)", page="" if door is None else door.url)
        while not interrupts.wait(_POLL_INTERVAL_S):
            cluster.check()
        is_asked_to_stop = True
    except InterruptedStartError, SystemExit:
        # During its startup, Ray turns SIGTERM into SystemExit.
        exit_code = interrupts.exit_code
    finally:
        interrupts.install()
        step("stopping")
        if door is not None:
            door.close()
        try:
            with needing_head():
                cluster.stop(step)
        except UnflushedError as error:
            if is_asked_to_stop:
                raise
            if has_started:  # the command fails anyway, and this must not hide why
                step(escape(str(error)))
    step("stopped during startup" if exit_code else "stopped")
    return exit_code


def announce(
    console: Console, config: ClusterConfig, nodes: Mapping[str, HostPort], how_to_stop: str, *, page: str = ""
) -> None:
    """Print the startup banner, with the cluster's addresses, bucket and WAL classes.

    ``nodes`` has each node's broker address by node name. ``page`` is the web console's URL, or empty if there is none.
    """
    addresses = [escape(address) for address in _addresses(listeners_of(config)[0], nodes)]
    console.print(f"[bold green]Raylog serves Kafka on {', '.join(addresses)}[/bold green]{how_to_stop}")
    if page:
        console.print(f"  console  {page}")
    if config.registry:
        console.print(f"  schemas  {escape(', '.join(_registry_urls(config, nodes)))}")
    console.print(f"  bucket   {config.store}")
    if config.follow:
        console.print(f"  follows  {config.follow}  (read-only until 'raylog standby promote')")
    for name, url in config.wal.items():
        console.print(f"  wal      {name}: {url}{'  (default)' if name == config.default_wal else ''}")
    if config.relay:
        console.print(f"  relay    {escape(config.relay)}")
    for line in _listener_lines(config, nodes):
        console.print(f"  clients  {line}")
    if config.metrics:
        console.print(f"  metrics  http://{config.metrics}/metrics")
    console.print(f"  logs     {config.run_dir}/logs")
    console.print(f"  code     {FINDER.describe()}", markup=False, soft_wrap=True)
    command = "standby status" if config.follow else "topics create events"
    console.print(f"  try      raylog {command} --bootstrap-server {addresses[0]}")


def _addresses(listener: Listener, nodes: Mapping[str, HostPort]) -> list[str]:
    """Return the distinct addresses that a listener advertises."""
    return list(dict.fromkeys(str(listener.advertised_on(node, address)) for node, address in nodes.items()))


def _registry_urls(config: ClusterConfig, nodes: Mapping[str, HostPort]) -> list[str]:
    listener, urls = registry_listener(config), []
    for node, address in nodes.items():
        port = config.registry_port if config.advertise else registry_address(config, address.port).port
        place = HostPort(host=listener.advertised_on(node, address).host, port=port)
        urls.append(f"{'https' if listener.security.certificate else 'http'}://{place}")
    return list(dict.fromkeys(urls))


def _listener_lines(config: ClusterConfig, nodes: Mapping[str, HostPort]) -> Iterator[str]:
    """Yield the startup banner's line for each Kafka listener, with its security protocol and any security warning.

    If ``listeners`` is not configured, the single default listener gets a line only if it uses TLS or SASL.
    """
    listeners = listeners_of(config)
    has_acls = any(listener.security.knows_clients for listener in listeners)
    for listener in listeners:
        security = f"security.protocol={listener.security.protocol}{_warning(listener.security, has_acls=has_acls)}"
        if LISTENERS in config.broker:
            yield f"{listener.name}: {escape(', '.join(_addresses(listener, nodes)))}  {security}"
        elif listener.security != OPEN:
            yield security


def _warning(security: ListenerSecurity, *, has_acls: bool) -> str:
    if security.plain_without_tls and not security.certificate:
        return "  ([bold red]PLAIN passwords are sent unencrypted[/bold red])"
    if has_acls and not (security.sasl or security.requires_certificate):
        return "  ([yellow]no authentication required: the ACLs of User:ANONYMOUS apply[/yellow])"
    return ""
