"""``raylog status``: a cluster at a glance. It uses plain Kafka requests, so it works with any Kafka. With
``--address`` it shows the nodes of a Ray cluster on which Raylog runs, and where its leaders are."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import Annotated, Any

import typer

from raylog.actors.release import describe_foreign
from raylog.cli.balance import explain_node_count
from raylog.cli.cluster_options import joined
from raylog.cli.copies.standby_text import replication_lines
from raylog.cli.options import Json, on_cluster
from raylog.cli.output import note, print_json, print_table, say
from raylog.client.brokers import describe_real_cluster
from raylog.client.cluster import Cluster
from raylog.client.controller import balance_of, followed_source
from raylog.client.facts.controller import gcs_state
from raylog.client.groups import GroupListing, group_listing
from raylog.client.moves import moves_in_progress
from raylog.client.offsets import begin_and_end, led_partitions
from raylog.model.errors import RaylogError
from raylog.model.ray_head import HEAD_REMEDY

_ZONE_COLUMNS = ("link", "zone", "peer_zone", "crosses", "sent_bytes", "received_bytes")
_STANDBY_KEYS = ("source", "fault", "source_seen_s_ago", "offsets_age_s", "replication_fault")


@on_cluster(10, any_kafka=True)
def status(
    cluster: Cluster,
    show_all: Annotated[
        bool, typer.Option("--all", "-a", help="Also show internal topics, whose names begin with '__'.")
    ] = False,
    json: Json = False,
    address: Annotated[
        str | None,
        typer.Option(
            metavar="ADDRESS",
            help="Show Raylog's nodes and leader processes on this Ray cluster, instead of topics and groups. Give "
            "its head node's host:port, or 'auto' for the cluster that this machine belongs to. "
            "--bootstrap-server, --property and --timeout are then not used.",
        ),
    ] = None,
) -> None:
    """Show the cluster's brokers, topics, record counts and groups.

    Exits with status 1 if a partition has no leader that responds, or if no broker can list its groups. The tables
    then show what is available. With --address, this is not checked.

    Without --address, the command also works while Ray's head is lost, and says so.
    """
    if address is not None:
        return show_nodes(address, json=json)
    cluster.metadata()  # an unreachable cluster fails here, with one timeout
    gcs_responds, balance = gcs_state(cluster), _balance(cluster)
    if gcs_responds is False:  # first, because the requests for lost partitions are slow, and may fail
        note(f"raylog: {_lost_head(balance)}: {HEAD_REMEDY}.")
    listing = group_listing(cluster)
    has_controller = gcs_responds is not False or bool(balance)
    report = _fetch_status(cluster, listing, balance, show_all=show_all, has_controller=has_controller)
    report |= {"head_responds": gcs_responds, "standby_controller": balance.get("standby_controller")}
    if json:
        print_json(report)
    else:
        _print(report)
    if report["leaderless"] or len(listing.errors) == listing.brokers:
        raise typer.Exit(1)


def _fetch_status(
    cluster: Cluster, listing: GroupListing, balance: Mapping[str, Any], *, show_all: bool, has_controller: bool
) -> dict[str, Any]:
    described = describe_real_cluster(cluster)
    metadata = cluster.metadata()
    names = sorted(name for name in metadata.topics if show_all or not name.startswith("__"))
    led = [place for place in led_partitions(metadata) if show_all or not place[0].startswith("__")]
    offsets = begin_and_end(cluster, led, only_known=True)
    topics = []
    for name in names:
        numbers = metadata.topics[name].partitions
        bounds = [offsets[name, number] for number in numbers if (name, number) in offsets]
        topics.append(
            {
                "name": name,
                "partitions": len(numbers),
                "records": sum(end - begin for begin, end in bounds),
                "appended": sum(end for _, end in bounds),
                "leaderless": len(numbers) - len(bounds),
            }
        )
    return {
        "cluster": described.cluster_id,
        "controller": described.controller_id,
        "brokers": [
            {"id": node.broker_id, "address": f"{node.host}:{node.port}", "rack": node.rack}
            for node in described.brokers
        ],
        "topics": topics,
        "groups": [{"group": group.name, "state": group.state} for group in listing.groups],
        "groups_error": str(listing.errors[0]) if listing.errors else None,
        "missing_nodes": list(balance.get("missing_nodes", ())),
        "release": balance.get("release"),
        "other_releases": balance.get("other_releases", {}),
        "follows": _follows(cluster) if has_controller else None,
        "moving": moves_in_progress(cluster) if has_controller else [],
        "leaderless": sum(len(metadata.topics[name].partitions) for name in names) - len(offsets),
    }


def _balance(cluster: Cluster) -> dict[str, Any]:
    """Return the controller's report, which names the missing nodes and the standby controller. It is empty if the
    cluster is not Raylog, the user is not authorised, or no controller responds."""
    try:
        return balance_of(cluster)
    except RaylogError:
        return {}


def _lost_head(balance: Mapping[str, Any]) -> str:
    standby = balance.get("standby_controller")
    if standby and standby["state"] == "active":
        return f"Ray's head is lost, and the standby controller on node '{standby['node']}' has taken over"
    if balance:
        return "Ray's head is not responding, although its controller is, so failed processes are not restarted"
    return "Ray's head is lost, and no standby controller has taken over"


def _print_standby_controller(standby: Mapping[str, Any] | None) -> None:
    if standby:
        say(f"standby controller: {standby['state']} on {standby['node']}")


def _follows(cluster: Cluster) -> dict[str, Any] | None:
    link = followed_source(cluster)
    return None if link is None else {key: link[key] for key in _STANDBY_KEYS if key in link}


def _print_follows(link: dict[str, Any] | None) -> None:
    if link is not None:
        say(
            f"This cluster is a read-only standby of {link['source']}. See 'raylog standby status'.",
            *replication_lines(link),
        )


def _print(report: dict[str, Any]) -> None:
    brokers, topics, groups, moving = report["brokers"], report["topics"], report["groups"], report["moving"]
    print_table(
        ("broker", "address", "rack", "controller"),
        [(row["id"], row["address"], row["rack"], row["id"] == report["controller"]) for row in brokers],
        title=f"cluster {report['cluster']}",
    )
    _print_missing(report["missing_nodes"])
    _print_other_releases(report)
    _print_standby_controller(report["standby_controller"])
    _print_follows(report["follows"])
    print_table(
        ("topic", "partitions", "records", "total appended", "without leader"),
        [(row["name"], row["partitions"], row["records"], row["appended"], row["leaderless"]) for row in topics],
        empty="There are no topics yet. Create one with 'raylog topics create NAME'.",
    )
    if groups or not report["groups_error"]:
        print_table(("group", "state"), [(row["group"], row["state"]) for row in groups], empty="There are no groups.")
    if moving:
        print_table(
            ("moving", "from leader", "to leader"),
            [(f"{row['topic']}:{row['partition']}", row["from_leader"], row["to_leader"]) for row in moving],
        )
    if report["groups_error"]:
        note("raylog: Some groups may be missing, because a coordinator did not respond. Run 'raylog doctor'.")
    if report["leaderless"]:
        note(f"raylog: {report['leaderless']} partitions have no leader. If this persists, check the cluster's logs.")


def show_nodes(address: str, *, json: bool) -> None:
    """Print a Ray cluster's nodes and leader processes. Raises NotFoundError if Raylog is not running on it."""
    with joined(address) as cluster:
        report = cluster.status()
        zones = cluster.zone_bytes()
    report["zone_bytes"] = [{**asdict(row), "crosses": row.crosses} for row in zones]
    if json:
        return print_json(report)
    brokers = {broker["node"]: broker for broker in report["brokers"]}
    print_table(
        ("node", "broker", "clients connect to", "zone", "leaders", "state"),
        [_node(node, brokers.get(node["node"]), report) for node in report["nodes"]],
        title=f"cluster {report['cluster_id']}",
    )
    _print_missing(report["missing_nodes"])
    _print_other_releases(report)
    _print_standby_controller(report.get("standby_controller"))
    _print_follows(report.get("follows"))
    print_table(
        ("leader", "wal", "node", "partitions", "state"),
        [(row["leader_id"], row["wal"], row["node"], row["partitions"], _state(row)) for row in report["leaders"]],
        empty="There are no leaders yet.",
    )
    say(explain_node_count(report["size"]))
    if report["zone_bytes"]:
        print_table(
            ("link", "gateway zone", "peer zone", "crosses", "bytes sent", "bytes received"),
            [tuple(row[name] for name in _ZONE_COLUMNS) for row in report["zone_bytes"]],
        )


def _print_missing(nodes: Sequence[str]) -> None:
    if nodes:
        say(f"missing: {', '.join(nodes)}  (run 'raylog doctor' for advice)")


def _print_other_releases(report: dict[str, Any]) -> None:
    for node, release in report["other_releases"].items():
        say(describe_foreign(node, release, report["release"]))


def _node(node: dict[str, Any], broker: dict[str, Any] | None, report: dict[str, Any]) -> tuple[object, ...]:
    here = sum(leader["node"] == node["node"] and leader["needed"] for leader in report["leaders"])
    absent = "gateway unresponsive" if node["node"] in report.get("sick_brokers", ()) else "starting"
    state = _drain(node["drain"]) if node["drain"] else "serves" if broker else absent
    shown = (broker["broker_id"], broker["address"]) if broker else (None, None)
    return (node["node"], *shown, node["zone"], here, state)


def _drain(drain: dict[str, Any]) -> str:
    return "drained" if drain["is_over"] else f"draining: {drain['partitions']} partitions left"


def _state(leader: dict[str, Any]) -> str:
    if not leader["needed"]:
        return "no partitions"
    if leader["waits_for_node"]:
        return f"waiting for a node with '{leader['mount'] or leader['wal']}'"
    if leader["rests"]:
        return "idle: restarts on the next request"
    return "up" if leader["up"] else "starting"
