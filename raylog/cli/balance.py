"""``raylog balance`` shows the load on each leader process, and explains the partition moves that would balance it.
``raylog move`` moves partitions to another leader. Both use the Kafka protocol."""

import time
from typing import Annotated, Any, Final

import typer

from raylog.cli.options import Json, on_cluster, seconds_option
from raylog.cli.output import note, print_json, print_rows, print_table, say
from raylog.client.balance_text import explain_placement, percent, reason, shortage, verdict
from raylog.client.cluster import Cluster
from raylog.client.controller import balance_of, move_now
from raylog.client.moves import order_moves, unfinished_moves
from raylog.client.offsets import partitions_of
from raylog.model.errors import InvalidError, RetryError

MoveTimeout = Annotated[
    float,
    seconds_option(
        help="How many seconds to wait for each response, and then for the moves to finish. After that, the "
        "command fails, but accepted moves continue in the background.",
    ),
]
_POLL_INTERVAL_S: Final = 0.05
_VERDICTS: Final = {
    "enough": "this matches the load",
    "grows": "scaling up to {wanted}, and the nodes have been requested from Ray",
    "takes_back": "the removal of {node} is cancelled",
    "shrinks": "scaling down to {wanted} by draining {node}",
    "empties": "scaling down to {wanted}; {leaving} is being drained",
    "grows_soon": "the load needs {needed}; the cluster scales up once this has lasted {up_s:g} s",
    "shrinks_later": "the load needs only {needed}; nodes are released once this has lasted {down_s:g} s or more",
    "at_most": "the load needs {needed}, but raylog.scaling.nodes.max is {nodes_max}",
    "at_least": "the load needs only {needed}, but raylog.scaling.nodes.min is {nodes_min}",
    "all_stay": "{wanted} would be enough, but no node can be removed: {staying}",
    "unmeasured": "fewer may be enough, but a leader or gateway has not reported its load yet",
}
"""A message template for each code by which the controller explains why it does or does not add or remove nodes."""
_OF_THE_DEFAULT_POLICY: Final = ("enough", "grows_soon", "shrinks_later", "at_least")
"""The verdicts whose messages do not hold while the operator's policy decides."""
_RESOURCE_NAMES: Final = {"load": "WAL class {wal} is", "gateways": "their gateways are", "cpu": "their CPUs are"}
"""The phrase that names the cluster's most heavily used resource in the autoscaling explanation, by resource kind."""
_STAY_REASONS: Final = {
    "head": "is Ray's head",
    "controller": "runs the controller",
    "only_taker": "is the only node that serves one of the WAL classes",
    "class_needed": "serves a WAL class that needs its capacity",
    "only_in_zone": "is needed in its zone",
    "kept": "belongs to a Ray worker group that is at its minimum size",
}


@on_cluster(30)
def balance(
    cluster: Cluster,
    partition: Annotated[
        str | None,
        typer.Argument(
            metavar="[TOPIC:PARTITION]",
            help="Show only why this partition, such as orders:0, would move or stay on its leader process. Needs "
            "--explain.",
        ),
    ] = None,
    explain: Annotated[
        bool,
        typer.Option(
            "--explain",
            help="Also explain why the controller plans no partition moves beyond those shown, and why autoscaling "
            "does or does not change the number of nodes.",
        ),
    ] = False,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Only show which partitions would move, even if --now is given.")
    ] = False,
    now: Annotated[
        bool,
        typer.Option(
            "--now",
            help="Start the planned partition moves immediately, instead of at the controller's next periodic check. "
            "By default, the command only shows them.",
        ),
    ] = False,
    json: Json = False,
) -> None:
    """Show the load on each leader process, and the partition moves that would balance it.

    The controller makes these moves automatically every leader.imbalance.check.interval.seconds, unless
    auto.leader.rebalance.enable is false.
    """
    if partition is not None and not explain:
        raise InvalidError(f"Add --explain to see why partition '{partition}' is on its current leader.")
    report = balance_of(cluster, partition or "")
    if now and not dry_run:
        report["moved"] = move_now(cluster)
    if json:
        print_json(report)
    elif partition is not None:
        say(explain_placement(report))
    else:
        _print(report, explain=explain)


def _print(report: dict[str, Any], *, explain: bool) -> None:
    print_rows(map(_leader_row, report["leaders"]), empty="There are no leaders yet: create a topic to start them.")
    if "moved" in report:
        say(f"{len(report['moved'])} partitions are moving. Run 'raylog status' to see the moves in progress.")
    else:
        print_rows((_move_row(row, report) for row in report["moves"]), empty="Nothing would move.")
    if explain or not report["moves"]:
        for pool in report["pools"]:
            say(verdict(pool, report))
    for short in report["shortages"]:
        say(shortage(short))
    if explain or report["size"] is not None:
        say(explain_node_count(report["size"]))
    if not report["enabled"]:
        note("raylog: automatic balancing is off (auto.leader.rebalance.enable is false); use --now to balance.")


def _leader_row(row: dict[str, Any]) -> dict[str, object]:
    return {
        "leader": row["leader"],
        "node": row["node"],
        "wal": ",".join(row["wal"]) + (" (dedicated)" if row["dedicated"] else ""),
        "state": row["standing"] if row["measured"] else f"{row['standing']}, not measured",
        "partitions": row["partitions"],
        "in KiB/s": _in_units(row["bytes_in"], 1024),
        "out KiB/s": _in_units(row["bytes_out"], 1024),
        "requests/s": _in_units(row["requests"], 1),
        "use %": percent(row["use"]),
        "cpu %": None if row["cpu"] is None else percent(row["cpu"]),
        "MiB": _in_units(row["memory"], 1 << 20),
    }


def _move_row(row: dict[str, Any], report: dict[str, Any]) -> dict[str, object]:
    return {
        "would move": f"{row['topic']}:{row['partition']}",
        "from leader": row["from"],
        "to leader": row["to"],
        "load KiB/s": _in_units(row["load"], 1024),
        "why": reason(row, report),
    }


def _in_units(value: int | None, unit: int) -> int | None:
    return None if value is None else round(value / unit)


def explain_node_count(report: dict[str, Any] | None) -> str:
    """Explain the cluster's node count from the controller's scaling report, which is None if autoscaling is off."""
    if report is None:
        return (
            "Autoscaling is off. To enable it on a Ray cluster, set raylog.scaling.nodes.max above "
            "raylog.scaling.nodes.min."
        )
    staying = report["staying"]
    reasons = ", ".join(f"{node} {_STAY_REASONS[reason]}" for node, reason in staying.items())
    policy = report.get("policy")
    is_held = policy and policy["proposed"] is not None and report["verdict"] in _OF_THE_DEFAULT_POLICY
    why = ("the load needs {needed}" if is_held else _VERDICTS[report["verdict"]]).format_map(
        {**report, "leaving": ", ".join(report["leaving"]), "staying": reasons}
    )
    nodes = "1 node is serving" if report["serving"] == 1 else f"{report['serving']} nodes are serving"
    given_back = f" Drained and released to Ray: {', '.join(report['given_back'])}." if report["given_back"] else ""
    return f"{nodes}, {_describe_utilisation(report)}: {why}.{given_back}{_describe_policy(report)}"


def _describe_policy(report: dict[str, Any]) -> str:
    if (policy := report.get("policy")) is None:
        return ""
    subject, proposed, wanted = f" The scaling policy {policy['name']}", policy["proposed"], report["wanted"]
    if proposed is None:
        return f"{subject} {policy['error'] if policy['failing'] else 'is loading'}, so the default policy decides."
    if proposed > wanted:
        return f"{subject} wants {proposed}, but raylog.scaling.nodes.max is {wanted}."
    if proposed < wanted:
        floor = "the reserve for a lost zone needs" if wanted > max(1, report["nodes_min"]) else "the minimum is"
        return f"{subject} wants {proposed}, but {floor} {wanted}."
    return f"{subject} wants {proposed}."


def _describe_utilisation(report: dict[str, Any]) -> str:
    """Return a phrase that compares the utilisation of the cluster's busiest resource (a WAL class, the gateways or the
    CPUs) with the autoscaling target. ``report`` is the controller's scaling report."""
    demand = report["demand"]
    if demand is None:
        return "with no load"
    what = _RESOURCE_NAMES[demand["kind"]].format(**demand)
    return f"{what} at {percent(demand['use'])} % (target {percent(report['use_aimed_at'])} %)"


@on_cluster(30, timeout_option=MoveTimeout)
def move(
    cluster: Cluster,
    targets: Annotated[
        list[str],
        typer.Argument(
            metavar="TOPIC[:PARTITION]...", help="The partitions to move. A topic name means all of its partitions."
        ),
    ],
    to: Annotated[
        int,
        typer.Option(
            "--to",
            min=1,
            metavar="LEADER",
            help="The id of the leader process to move the partitions to, as shown by 'raylog balance'. This is not a "
            "broker id.",
        ),
    ],
    json: Json = False,
) -> None:
    """Move partitions to another leader process of the same WAL class.

    No data is copied, and clients keep running. The command waits up to --timeout for the moves to finish. If they take
    longer, the command fails, but the moves continue in the background. 'raylog status' shows the moves in progress.
    """
    partitions = partitions_of(cluster, targets)
    order_moves(cluster, partitions, to)
    wait_for_moves(cluster, partitions)
    if json:
        return print_json([{"topic": topic, "partition": number, "leader": to} for topic, number in partitions])
    print_table(("topic", "partition", "leader"), [(topic, number, to) for topic, number in partitions])


def wait_for_moves(cluster: Cluster, partitions: list[tuple[str, int]]) -> None:
    deadline_s = time.monotonic() + cluster.timeout_s
    while left := unfinished_moves(cluster, partitions):
        if time.monotonic() > deadline_s:
            note("raylog: the move continues in the background; check it with 'raylog status'.")
            raise RetryError(f"{len(left)} partitions were still moving after {cluster.timeout_s:g} s.")
        time.sleep(_POLL_INTERVAL_S)
