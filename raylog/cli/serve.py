"""``raylog serve``: serves Kafka for as long as the command runs, from an embedded one-node Ray or from all nodes of another Ray
cluster."""

import os
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any

import typer
from rich.console import Console

from raylog.cli.cluster_options import cluster_config, joined, with_admin, with_settings
from raylog.cli.console import open_door, reserve_address
from raylog.cli.interrupts import InterruptedStartError, Interrupts
from raylog.model.clock import SystemClock
from raylog.model.config import ClusterConfig
from raylog.model.security import OPEN, CredentialAlteration, unverified_claims

if TYPE_CHECKING:
    from raylog.actors.joined_cluster import JoinedCluster
    from raylog.actors.local_cluster import LocalCluster

_LOOK_EVERY_S = 0.5
"""How often the command looks whether Ray's own processes have ended."""

Step = Callable[[str], None]
"""It is told what is being done."""
Check = Callable[[], None]
"""Raises InterruptedStartError if the command is to stop."""
Served = tuple[ClusterConfig, list[str]]
"""The configuration in use, and the addresses that are served."""


@with_settings
def serve(
    settings: dict[str, Any],
    console: Annotated[
        str | None,
        typer.Option(
            help="Address of the console in the browser; '' for none.",
            show_default="127.0.0.1:8080, or the next free port",
        ),
    ] = None,
    address: Annotated[
        str | None, typer.Option(help="Use a running Ray cluster ('auto': this node's) instead of an embedded one.")
    ] = None,
) -> int:
    """Serve Kafka until Ctrl-C, on this machine or (with --address) on every node of a Ray cluster.

    All state is in the bucket; with a file WAL, the latest seconds are in the WAL's folder. Start again with the same ones, and
    every acknowledged record, offset and topic is there.
    """
    config, users = with_admin(cluster_config(**settings, console=console, joins=address is not None), os.environ)
    if address is None:
        return _serve_here(config, users)
    with joined(address) as cluster:
        cluster.require_absent()
        return _until_interrupted(cluster, config, partial(cluster.start, config, users), is_alone=False)


def _serve_here(config: ClusterConfig, users: list[CredentialAlteration]) -> int:
    """Serve from an embedded Ray, and return the exit code."""
    from raylog.actors.local_cluster import LocalCluster

    cluster = LocalCluster(config, SystemClock())

    def start(step: Step, check: Check) -> Served:
        from raylog.actors.this_node import advertised_address

        cluster.start(users, step, check)
        return cluster.config, [str(advertised_address(cluster.config))]

    return _until_interrupted(cluster, config, start, is_alone=True)


def _until_interrupted(
    cluster: "LocalCluster | JoinedCluster",
    wanted: ClusterConfig,
    start: Callable[[Step, Check], Served],
    *,
    is_alone: bool,
) -> int:
    """``wanted`` is the configuration to start with. ``is_alone``: the cluster has no other node."""
    bound = reserve_address(wanted)
    door = None
    interrupts = Interrupts()
    interrupts.install()
    console = Console(stderr=True, highlight=False)
    clock = SystemClock()
    begun = clock.monotonic()

    def step(text: str) -> None:
        console.print(f"[dim]{clock.monotonic() - begun:5.1f} s[/dim]  {text}")

    exit_code = 0
    try:
        config, addresses = start(step, interrupts.check)
        interrupts.install()
        if bound is not None:
            door = open_door(bound, config, ",".join(addresses), clock, is_alone=is_alone)
        announce(console, config, addresses, "  (Ctrl-C stops it)", page="" if door is None else door.url)
        while not interrupts.wait(_LOOK_EVERY_S):
            cluster.check()
    except (InterruptedStartError, SystemExit):
        # While Ray starts, it answers SIGTERM with SystemExit.
        exit_code = interrupts.exit_code
    finally:
        interrupts.install()
        step("stopping")
        if door is not None:
            door.close()
        cluster.stop(step)
    step("stopped before it served" if exit_code else "stopped")
    return exit_code


def announce(
    console: Console, config: ClusterConfig, addresses: list[str], how_to_stop: str, *, page: str = ""
) -> None:
    """Tell a person where everything is. Clients connect to ``addresses``, one of each node, and browsers to ``page``."""
    console.print(f"[bold green]Raylog serves Kafka on {', '.join(addresses)}[/bold green]{how_to_stop}")
    if page:
        console.print(f"  console  {page}")
    console.print(f"  bucket   {config.store}")
    if config.follow:
        console.print(f"  follows  {config.follow}  (read-only until 'raylog branch detach')")
    for name, url in config.wal.items():
        console.print(f"  wal      {name}: {url}{'  (default)' if name == config.default_wal else ''}")
    if config.security != OPEN:
        exposed = config.sasl_plain_without_tls and not config.tls_certificate
        warning = "  ([bold red]PLAIN passwords are sent unencrypted[/bold red])" if exposed else ""
        console.print(f"  clients  security.protocol={config.security.protocol}{warning}")
    for complaint in unverified_claims(config.broker):
        console.print(f"  [bold red]tokens[/bold red]   {complaint}")
    if config.metrics:
        console.print(f"  metrics  http://{config.metrics}/metrics")
    console.print(f"  logs     {config.run_dir}/logs")
    command = "link status" if config.follow else "topics create events"
    console.print(f"  try      raylog {command} --bootstrap-server {addresses[0]}")
