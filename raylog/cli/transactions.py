"""``raylog transactions``: shows and aborts producers' transactions, on any Kafka (KIP-664)."""

from typing import Annotated, Any

import typer

from raylog.cli.options import Json, on_cluster
from raylog.cli.output import note, print_json, print_table
from raylog.client.cluster import Cluster, raise_first
from raylog.client.transactions import abort_transaction, known_transactions
from raylog.model.errors import RetryError

transactions = typer.Typer(help="Show producers' transactions, and abort those that are stuck.", no_args_is_help=True)


@transactions.command("list")
@on_cluster(10, any_kafka=True)
def list_transactions(
    cluster: Cluster,
    open_only: Annotated[
        bool,
        typer.Option(
            "--open",
            help="List only transactional ids that have an open transaction. By default, all known ids are listed.",
        ),
    ] = False,
    matching: Annotated[
        str,
        typer.Option(
            metavar="PATTERN",
            help="List only transactional ids that fully match this regular expression. The cluster must be Raylog, "
            "or Kafka 4.1 or later.",
        ),
    ] = "",
    json: Json = False,
) -> None:
    """List transactional ids, how long their transactions have been open, and on which partitions.

    Consumers with isolation.level=read_committed do not read past an open transaction.
    """
    errors: list[RetryError] = []
    rows = known_transactions(cluster, open_only, matching, errors)
    if rows or not errors:
        _print(rows, open_only=open_only, json=json)
    raise_first(errors)


def _print(rows: list[dict[str, Any]], *, open_only: bool, json: bool) -> None:
    if json:
        return print_json(rows)
    print_table(
        ("transactional id", "state", "open for", "partitions"),
        [
            (
                row["transactional_id"],
                row["state"],
                "" if row["open_s"] is None else f"{row['open_s']:.0f} s",
                ", ".join(row["partitions"]),
            )
            for row in rows
        ],
        empty="No transaction is open." if open_only else "There are no transactional ids.",
    )


@transactions.command()
@on_cluster(10, any_kafka=True)
def abort(
    cluster: Cluster,
    transactional_id: Annotated[str, typer.Argument(metavar="ID", help="The producer's transactional.id.")],
) -> None:
    """Abort a producer's open transaction. This fences the producer, which must then restart."""
    abort_transaction(cluster, transactional_id)
    note(f"'{transactional_id}': the transaction is aborted, and the producer is fenced.")
