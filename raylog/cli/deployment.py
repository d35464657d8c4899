"""Raylog on every node of a running Ray cluster: ``raylog start`` and ``raylog stop``; ``raylog upgrade``, which shows versions
and ends an upgrade; ``raylog drain``, which empties a node before it is taken away; and ``raylog ray``, which is Ray's own
command line in Raylog's environment.
"""

import os
import sys
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer
from rich.console import Console

from raylog.cli.cluster_options import RayAddress, cluster_config, joined, with_admin, with_settings
from raylog.cli.interrupts import InterruptedStartError, Interrupts
from raylog.cli.options import Json, Timeout, Yes, confirm, on_cluster
from raylog.cli.output import note, note_until_done, print_json, print_table
from raylog.cli.serve import announce
from raylog.client.cluster import Cluster
from raylog.client.controller import finish_upgrade, versions_of, what_is_left
from raylog.model.config import Change, ClusterConfig, change
from raylog.model.errors import AlreadyExistsError, InvalidError, RetryError
from raylog.model.features import METADATA_VERSION
from raylog.model.security import CredentialAlteration

if TYPE_CHECKING:
    from raylog.actors.joined_cluster import JoinedCluster


PASSES_ALL_ON: Final = {"ignore_unknown_options": True, "allow_extra_args": True, "help_option_names": []}
"""Every argument is Ray's, ``--help`` too."""
upgrade = typer.Typer(no_args_is_help=True, help="See which versions a cluster runs, and finish an upgrade.")

_STATES: Final = {0: "does not answer", METADATA_VERSION: "upgraded"}


@with_settings
def start(
    settings: dict[str, Any],
    address: RayAddress = "auto",
    if_not_running: Annotated[
        bool,
        typer.Option(
            "--if-not-running", help="Succeed if Raylog runs already, and give it what it takes of new settings."
        ),
    ] = False,
) -> int:
    """Start Raylog on every node of a running Ray cluster, and return once clients are served.

    Raylog keeps running after this command, and starts on nodes that join later. 'raylog stop' ends it. If it runs already, it
    takes new settings of this command while clients go on, such as another WAL class.
    """

    def wanted(running: ClusterConfig | None = None) -> tuple[ClusterConfig, list[CredentialAlteration]]:
        return with_admin(cluster_config(**settings, joins=True, running=running), os.environ)

    interrupts = Interrupts()
    with joined(address) as cluster:
        if cluster.is_deployed:
            running = cluster.settings()
            chosen, _ = wanted(running)
            changed = change(running or chosen, chosen)
            try:
                _give_settings(cluster, changed, all_or_none=not if_not_running)
            except (AlreadyExistsError, InvalidError) as error:
                if not if_not_running:
                    raise
                note(str(error))
            return 0
        chosen, users = wanted()
        interrupts.install()
        try:
            resolved, addresses = cluster.start(chosen, users, note, interrupts.check)
        except InterruptedStartError:
            note("Raylog may be starting on Ray all the same: 'raylog stop' ends it.")
            return interrupts.exit_code
    announce(Console(stderr=True, highlight=False), resolved, addresses, "  ('raylog stop' stops it)")
    return 0


def _give_settings(cluster: "JoinedCluster", changed: Change, *, all_or_none: bool) -> None:
    """Give a running cluster new settings. Raises AlreadyExistsError if there are none, and InvalidError for those that it does
    not take."""
    if changed.left:
        refused = InvalidError(
            f"Raylog runs on this Ray already, and takes these settings only when it starts: "
            f"{', '.join(changed.left)}. Run 'raylog stop' first, or leave them out."
        )
        if all_or_none:
            raise refused
        note(str(refused))
    if not changed.taken:
        cluster.require_absent()
    cluster.change_settings(changed.config, note)
    note(f"Raylog runs on this Ray already, and has new settings now: {', '.join(changed.taken)}.")


def stop(address: RayAddress = "auto") -> None:
    """Stop Raylog on a Ray cluster. The records in file WALs are written to the bucket first."""
    with joined(address) as cluster:
        cluster.check()
        cluster.stop(note)
    note("stopped")


def drain(
    node: Annotated[str, typer.Argument(metavar="NODE", help="As 'raylog status --address' names it.")],
    address: RayAddress = "auto",
    undo: Annotated[
        bool, typer.Option("--undo", help="Cancel the drain, so that the node gets its share again.")
    ] = False,
    timeout: Timeout = 300,
    json: Json = False,
) -> None:
    """Move all that a node leads to other nodes, send clients there, and wait until nothing of Raylog runs on it.

    Clients go on meanwhile. The node gets nothing new until it has left and come back, or until --undo. Nodes that Ray drains by
    itself, or that a provider announces to take away, are emptied without this command.
    """
    is_ordered = False

    def left() -> list[str]:
        nonlocal is_ordered
        if not is_ordered:
            cluster.drain(node, drain=not undo)  # it may be ordered twice
            is_ordered = True
        found = [] if undo else [each for each in cluster.status()["nodes"] if each["node"] == node]
        return [f"{node}: {text}" for each in found if (text := what_is_left(each))]

    with joined(address) as cluster:
        if note_until_done(left, timeout, sentences_max=sys.maxsize):
            raise RetryError(
                f"The drain of {node} is not over yet and goes on without this command: wait for it by the same command again, "
                f"or take it back by 'raylog drain {node} --undo'."
                if is_ordered
                else "Raylog's controller does not answer: it is being restarted, so try again."
            )
    if json:
        return print_json({"node": node, "drained": not undo})
    note(f"{node} gets its share again" if undo else f"{node} is drained: it can be taken away")


def ray(context: typer.Context) -> None:
    """Run Ray's own command line with Raylog's settings, such as 'raylog ray start --head'.

    A head that is started by it keeps its state in ~/ray-gcs, so it can start again while the other nodes go on.
    """
    from raylog.actors.ray_start import run_ray

    run_ray(context.args)


@upgrade.command()
@on_cluster(30)
def status(cluster: Cluster, json: Json = False) -> None:
    """Show what each process of the cluster runs, and what the end of the upgrade would change."""
    seen = versions_of(cluster)
    if json:
        return print_json(seen)
    print_table(
        ("node", "role", "state"),
        [
            (role["node"], role["role"], _STATES.get(role["metadata_version"], "earlier version"))
            for role in sorted(seen["roles"], key=lambda role: (role["node"], role["role"]))
        ],
        title=f"metadata version {seen['metadata_version']}",
    )
    if seen["is_finished"]:
        note("No upgrade is under way.")
    else:
        brings = "; ".join(seen["finish_brings"])
        note(f"The way back to the earlier version is open. 'raylog upgrade finish' closes it, and brings: {brings}.")


@upgrade.command()
@on_cluster(60)
def finish(cluster: Cluster, yes: Yes = False) -> None:
    """Let the cluster use everything that the new version has. The earlier version cannot run it any more."""
    confirm("Finish the upgrade, after which there is no way back to the earlier version?", yes=yes)
    finish_upgrade(cluster)
    note("The upgrade is finished.")
