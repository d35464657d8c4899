"""``raylog users``, ``raylog acls`` and ``raylog quotas``: who can log in (KIP-554), what users may do (KIP-140), and how many
bytes a second clients may produce and consume (KIP-546), on any Kafka. ``raylog acls`` sets the usual permissions;
``kafka-acls.sh`` has all of them.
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
    rate_of,
    remove_acls,
    set_password,
)
from raylog.client.cluster import Cluster
from raylog.model.client_quotas import CLIENT_ID, FETCHED_BYTES, PRODUCED_BYTES
from raylog.model.errors import InvalidError
from raylog.model.text_files import text_of

users = typer.Typer(
    help="Show and set who can log in, on clusters where clients log in (--sasl).", no_args_is_help=True
)
Name = Annotated[str, typer.Argument(metavar="NAME", help="The user's name.")]
acls = typer.Typer(help="Show and set what users may do, on clusters where clients log in.", no_args_is_help=True)
User = Annotated[str, typer.Argument(metavar="USER", help="The user's name; '*' is everybody.")]
Names = list[str] | None
quotas = typer.Typer(help="Show and set how many bytes a second clients may produce and consume.", no_args_is_help=True)
Rate = Annotated[
    str | None,
    typer.Option(
        metavar="SIZE", help=f"Bytes a second for each broker, such as 10MiB. '{NO_LIMIT}' removes the limit."
    ),
]


@users.command("list")
@on_cluster(10)
def list_users(cluster: Cluster, json: Json = False) -> None:
    """List the users and how they can log in."""
    rows = known_users(cluster)
    if json:
        return print_json(rows)
    shown = [(row["user"], ", ".join(row["mechanisms"])) for row in rows]
    print_table(("user", "mechanisms"), shown, empty="There are no users: 'raylog users set NAME' makes one.")


@users.command("set")
@on_cluster(10)
def set_user(cluster: Cluster, name: Name) -> None:
    """Set a user's password. The command asks for it, or reads it from standard input."""
    set_password(cluster, name, _password(name))
    note(f"The user '{name}' can log in with this password.")


@users.command()
@on_cluster(10)
def delete(cluster: Cluster, name: Name, yes: Yes = False) -> None:
    """Delete a user. Connections that are logged in already stay open."""
    credentials_of(cluster, name)  # so that nobody is asked about a user that is not there
    confirm(f"Delete user '{name}'?", yes=yes)
    delete_user(cluster, name)
    note(f"The user '{name}' can no longer log in.")


def _password(name: str) -> str:
    """Ask for the password, or read it. Raises InvalidError for an empty one."""
    if sys.stdin.isatty():
        password = str(typer.prompt(f"Password of '{name}'", hide_input=True, confirmation_prompt=True, err=True))
    else:
        password = text_of(sys.stdin.buffer.readline(), "The password").rstrip("\n")
    if not password:
        raise InvalidError("There is no password: type one, or give it on standard input.")
    return password


@acls.command("list")
@on_cluster(10)
def list_acls(cluster: Cluster, json: Json = False) -> None:
    """List who may do what. Super users are not listed: they may do everything."""
    rows = known_acls(cluster)
    if json:
        return print_json(rows)
    print_rows(rows, empty="There are no ACLs: 'raylog acls allow' makes some.")


@acls.command()
@on_cluster(10)
def allow(
    cluster: Cluster,
    user: User,
    produce: Annotated[
        Names,
        typer.Option(
            metavar="TOPIC",
            help="May write to and create this topic. Repeatable. 'a*' means all topics that begin with 'a'.",
        ),
    ] = None,
    consume: Annotated[Names, typer.Option(metavar="TOPIC", help="May read this topic. Repeatable.")] = None,
    group: Annotated[
        Names, typer.Option(metavar="GROUP", help="May join this group and commit its offsets. Repeatable.")
    ] = None,
    transactional_id: Annotated[
        Names, typer.Option(metavar="ID", help="May write transactions with this id. Repeatable.")
    ] = None,
    host: Annotated[
        Names,
        typer.Option(
            metavar="ADDRESS",
            help="Only from this address, or from this network, such as 10.1.0.0/16. Repeatable. Default: from everywhere.",
        ),
    ] = None,
) -> None:
    """Allow a user to produce to topics and to consume them."""
    allow_user(
        cluster,
        user,
        produce=produce or (),
        consume=consume or (),
        groups=group or (),
        transactional_ids=transactional_id or (),
        hosts=host or (),
    )
    note(f"'{user}' has these permissions now.")


@acls.command()
@on_cluster(10)
def remove(cluster: Cluster, user: User) -> None:
    """Remove all ACLs of a user, including those that deny something."""
    count = remove_acls(cluster, user)
    note(f"{count} ACLs of '{user}' were removed.")


@quotas.command("list")
@on_cluster(10)
def list_quotas(cluster: Cluster, json: Json = False) -> None:
    """List the quotas. Where several match a client, the most specific one applies."""
    rows = known_quotas(cluster)
    if json:
        return print_json([{"entity": entity, "quotas": values} for entity, values in rows])
    print_table(
        ("for", "quota", "value"),
        [(_entity(entity), key, f"{value:,.10g}") for entity, values in rows for key, value in sorted(values.items())],
        empty="There are no quotas: 'raylog quotas set' makes one.",
    )


@quotas.command("set")
@on_cluster(10)
def set_quotas(
    cluster: Cluster,
    client_id: Annotated[
        str | None, typer.Option(metavar="ID", help="For all clients with this client.id, together.")
    ] = None,
    default: Annotated[bool, typer.Option("--default", help="For every client.id without a quota of its own.")] = False,
    produce: Rate = None,
    consume: Rate = None,
    json: Json = False,
) -> None:
    """Limit how much clients may produce and consume. A client above its limit is slowed down."""
    if (client_id is None) != default:
        raise InvalidError("Say who the quota is for: either --client-id ID, or --default.")
    changes = {
        key: rate_of(text) for key, text in ((PRODUCED_BYTES, produce), (FETCHED_BYTES, consume)) if text is not None
    }
    if not changes:
        raise InvalidError("Say what to limit: --produce SIZE, --consume SIZE or both.")
    alter_quotas(cluster, {CLIENT_ID: client_id}, changes)
    if json:
        return print_json({"entity": {CLIENT_ID: client_id}, "quotas": changes})
    is_set = any(limit is not None for limit in changes.values())
    note(f"The quota for {_entity({CLIENT_ID: client_id})} is {'set' if is_set else 'removed'}.")


def _entity(entity: Entity) -> str:
    return ", ".join(f"{type_} {'(default)' if name is None else name}" for type_, name in sorted(entity.items()))
