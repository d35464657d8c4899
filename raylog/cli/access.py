"""``raylog users``, ``raylog acls`` and ``raylog quotas``: manage SCRAM users (KIP-554), ACLs (KIP-140) and client
quotas (KIP-546) on any Kafka cluster.

``raylog acls`` covers the common permissions. Use ``kafka-acls.sh`` for the rest.
"""

import sys
from typing import Annotated

import typer

from raylog.cli.options import Json, Yes, confirm, on_cluster
from raylog.cli.output import note, print_json, print_rows, print_table
from raylog.client.access import (
    NO_LIMIT,
    Entity,
    allow_user,
    alter_quotas,
    credentials_of,
    delete_user,
    known_acls,
    known_quotas,
    known_users,
    limit_of,
    remove_acls,
    set_password,
)
from raylog.client.cluster import Cluster
from raylog.model.client_quotas import (
    CLIENT_ID,
    CONNECTIONS,
    FETCHED_BYTES,
    IP,
    MUTATIONS,
    PRODUCED_BYTES,
    REQUEST_TIME,
)
from raylog.model.errors import InvalidError
from raylog.model.text.quantities import require_rate_unit

users = typer.Typer(
    help="Manage SCRAM users, on clusters that require authentication ('raylog serve --sasl').", no_args_is_help=True
)
Name = Annotated[str, typer.Argument(metavar="NAME", help="The user's name.")]
acls = typer.Typer(
    help="Manage users' permissions (ACLs), on clusters that require authentication.", no_args_is_help=True
)
Names = list[str] | None
quotas = typer.Typer(help="Manage clients' quotas.", no_args_is_help=True)


@users.command("list")
@on_cluster(10, any_kafka=True)
def list_users(cluster: Cluster, json: Json = False) -> None:
    """List users and their SCRAM mechanisms."""
    rows = known_users(cluster)
    if json:
        return print_json(rows)
    shown = [(row["user"], ", ".join(row["mechanisms"])) for row in rows]
    print_table(("user", "mechanisms"), shown, empty="There are no users. Create one with 'raylog users set NAME'.")


@users.command("set")
@on_cluster(10, any_kafka=True)
def set_user(cluster: Cluster, name: Name) -> None:
    """Create a user or change a user's password.

    Prompts for the password, or reads it from standard input.
    """
    set_password(cluster, name, _password(name))
    note(f"Set the password of user '{name}'.")


@users.command()
@on_cluster(10, any_kafka=True)
def delete(cluster: Cluster, name: Name, yes: Yes = False) -> None:
    """Delete a user. Connections that have already authenticated stay open."""
    credentials_of(cluster, name)  # fail before prompting if the user does not exist
    confirm(f"Delete user '{name}'?", yes=yes)
    delete_user(cluster, name)
    note(f"Deleted user '{name}'.")


def _password(name: str) -> str:
    """Prompt for the password, or read it from standard input. Raises InvalidError if it is empty."""
    if sys.stdin.isatty():
        password = str(typer.prompt(f"Password for '{name}'", hide_input=True, confirmation_prompt=True, err=True))
    else:
        # A guessed encoding would set another password than the user has typed.
        password = sys.stdin.buffer.readline().decode("utf-8-sig", "replace").rstrip("\r\n")
        if "\N{REPLACEMENT CHARACTER}" in password or "\0" in password:
            raise InvalidError("The password is in another encoding: pass it as UTF-8.")
    if not password:
        raise InvalidError("The password is empty: enter one, or pass it on standard input.")
    return password


@acls.command("list")
@on_cluster(10, any_kafka=True)
def list_acls(cluster: Cluster, json: Json = False) -> None:
    """List ACLs. Super users have all permissions and are not listed."""
    rows = known_acls(cluster)
    if json:
        return print_json(rows)
    print_rows(rows, empty="There are no ACLs. Add some with 'raylog acls allow'.")


@acls.command()
@on_cluster(10, any_kafka=True)
def allow(
    cluster: Cluster,
    user: Annotated[
        str, typer.Argument(metavar="USER", help="The user to grant the permissions to, or '*' for all users.")
    ],
    produce: Annotated[
        Names,
        typer.Option(
            metavar="TOPIC",
            help="Allow creating and writing to this topic. A trailing '*' matches all topics with that prefix. "
            "Repeatable.",
        ),
    ] = None,
    consume: Annotated[
        Names,
        typer.Option(
            metavar="TOPIC",
            help="Allow reading this topic. A trailing '*' matches all topics with that prefix. Consumers in a group "
            "also need --group. Repeatable.",
        ),
    ] = None,
    group: Annotated[
        Names,
        typer.Option(
            metavar="GROUP",
            help="Allow joining this group and committing its offsets. A trailing '*' matches all groups with that "
            "prefix. Repeatable.",
        ),
    ] = None,
    transactional_id: Annotated[
        Names,
        typer.Option(
            metavar="ID",
            help="Allow producing with this transactional.id. A trailing '*' matches all ids with that prefix. "
            "Repeatable.",
        ),
    ] = None,
    host: Annotated[
        Names,
        typer.Option(
            metavar="ADDRESS",
            help="Grant the permissions only for connections from this IP address or network, such as 10.1.0.0/16. "
            "Repeatable. By default, they apply to all hosts.",
        ),
    ] = None,
) -> None:
    """Grant a user permission to produce or consume."""
    allow_user(
        cluster,
        user,
        produce=produce or (),
        consume=consume or (),
        groups=group or (),
        transactional_ids=transactional_id or (),
        hosts=host or (),
    )
    note(f"Granted the permissions to '{user}'.")


@acls.command()
@on_cluster(10, any_kafka=True)
def remove(
    cluster: Cluster,
    user: Annotated[
        str,
        typer.Argument(
            metavar="USER",
            help="The user whose ACLs to remove. '*' removes only the ACLs of the wildcard principal 'User:*', not "
            "those of individual users.",
        ),
    ],
) -> None:
    """Remove all of a user's ACLs, including deny rules."""
    count = remove_acls(cluster, user)
    note(f"Removed {count} ACLs of '{user}'.")


@quotas.command("list")
@on_cluster(10, any_kafka=True)
def list_quotas(cluster: Cluster, json: Json = False) -> None:
    """List the quotas. Where several match a client, the most specific one applies."""
    rows = known_quotas(cluster)
    if json:
        return print_json([{"entity": entity, "quotas": values} for entity, values in rows])
    print_table(
        ("for", "quota", "value"),
        [(_entity(entity), key, f"{value:,.10g}") for entity, values in rows for key, value in sorted(values.items())],
        empty="There are no quotas. Add one with 'raylog quotas set'.",
    )


@quotas.command("set")
@on_cluster(10, any_kafka=True)
def set_quotas(
    cluster: Cluster,
    client_id: Annotated[
        str | None,
        typer.Option(
            metavar="ID",
            help="Set a quota that is shared by all clients with this client.id.",
        ),
    ] = None,
    ip: Annotated[
        str | None, typer.Option(metavar="ADDRESS", help="Set the connection quota of the clients at this IP address.")
    ] = None,
    default: Annotated[
        bool,
        typer.Option(
            "--default",
            help="Set the default quota, which applies separately to each client.id or address that has no quota of "
            "its own. Either this option, --client-id or --ip is required.",
        ),
    ] = False,
    produce: Annotated[
        str | None,
        typer.Option(
            metavar="SIZE",
            help=f"Throttle the clients' writes to this many bytes per second per broker, such as 10MiB. '{NO_LIMIT}' "
            "removes the produce quota. If omitted, the produce quota is unchanged.",
        ),
    ] = None,
    consume: Annotated[
        str | None,
        typer.Option(
            metavar="SIZE",
            help=f"Throttle the clients' reads to this many bytes per second per broker, such as 10MiB. '{NO_LIMIT}' "
            "removes the consume quota. If omitted, the consume quota is unchanged.",
        ),
    ] = None,
    cpu: Annotated[
        str | None,
        typer.Option(
            metavar="PERCENT",
            help="Throttle the clients' requests to this percentage of one core per broker (request_percentage). "
            f"'{NO_LIMIT}' removes the quota. If omitted, it is unchanged.",
        ),
    ] = None,
    mutations: Annotated[
        str | None,
        typer.Option(
            metavar="RATE",
            help="Let the clients create or delete this many partitions per second (controller_mutation_rate). "
            f"'{NO_LIMIT}' removes the quota. If omitted, it is unchanged.",
        ),
    ] = None,
    connections: Annotated[
        str | None,
        typer.Option(
            metavar="RATE",
            help="Let an address open this many connections per second per broker (connection_creation_rate). "
            f"'{NO_LIMIT}' removes the quota. If omitted, it is unchanged.",
        ),
    ] = None,
    json: Json = False,
) -> None:
    """Set or remove quotas. Clients that exceed a quota are throttled."""
    if [client_id is not None, ip is not None, default].count(True) != 1:
        raise InvalidError(
            "Specify which clients the quota applies to: either --client-id ID or --default, or --ip ADDRESS."
        )
    require_rate_unit(produce, "--produce", is_kafka_limit=True)
    require_rate_unit(consume, "--consume", is_kafka_limit=True)
    texts = {
        PRODUCED_BYTES: produce,
        FETCHED_BYTES: consume,
        REQUEST_TIME: cpu,
        MUTATIONS: mutations,
        CONNECTIONS: connections,
    }
    changes = {key: limit_of(key, text) for key, text in texts.items() if text is not None}
    if not changes:
        raise InvalidError("Specify what to limit: --produce, --consume, --cpu, --mutations or --connections.")
    if (ip is not None or CONNECTIONS in changes) and (client_id is not None or changes.keys() != {CONNECTIONS}):
        raise InvalidError(
            "Connection quotas apply to addresses, and the others to client ids: use --connections alone, with --ip "
            "ADDRESS or --default."
        )
    entity = {IP: ip} if CONNECTIONS in changes else {CLIENT_ID: client_id}
    alter_quotas(cluster, entity, changes)
    if json:
        return print_json({"entity": entity, "quotas": changes})
    is_set = any(limit is not None for limit in changes.values())
    note(f"The quota for {_entity(entity)} is {'set' if is_set else 'removed'}.")


def _entity(entity: Entity) -> str:
    return ", ".join(f"{type_} {'(default)' if name is None else name}" for type_, name in sorted(entity.items()))
