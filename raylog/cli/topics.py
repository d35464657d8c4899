"""``raylog topics``: manages the topics of any Kafka cluster, and restores topics on Raylog."""

import shlex
from contextlib import suppress
from typing import Annotated, Any

import typer

from raylog.cli.options import (
    TIME_HELP,
    Json,
    Topic,
    Topics,
    Yes,
    confirm,
    on_cluster,
    settings_in,
    settings_to_change,
    whole_second_of,
)
from raylog.cli.output import note, print_json, print_settings, print_table, time_text
from raylog.client.cluster import Cluster, no_topic
from raylog.client.controller import explain_refusal, restore_topic, restore_window_s
from raylog.client.topics import (
    add_partitions,
    alter_settings,
    create_topics,
    delete_topics,
    describe_topic,
    empty_topic,
    is_override,
    settings_of,
)
from raylog.doctor.findings import count
from raylog.model.errors import InvalidError, RaylogError, RetryError
from raylog.model.runtime.clock import SystemClock
from raylog.model.settings.topic_config import TABLE, TABLE_RETRY, has_table

topics = typer.Typer(help="List, create, configure, empty, delete and restore topics.", no_args_is_help=True)


@topics.command("list")
@on_cluster(10, any_kafka=True)
def list_topics(
    cluster: Cluster,
    show_all: Annotated[
        bool, typer.Option("--all", "-a", help="Also list internal topics, whose names begin with '__'.")
    ] = False,
    json: Json = False,
) -> None:
    """List the topics and their partition counts."""
    found = cluster.metadata().topics
    rows = [
        (name, len(topic.partitions)) for name, topic in sorted(found.items()) if show_all or not name.startswith("__")
    ]
    if json:
        return print_json([{"name": name, "partitions": count} for name, count in rows])
    print_table(
        ("topic", "partitions"), rows, empty="There are no topics yet. Create one with 'raylog topics create NAME'."
    )


@topics.command()
@on_cluster(30, any_kafka=True)
def create(
    cluster: Cluster,
    names: Topics,
    partitions: Annotated[
        int | None,
        typer.Option(
            "--partitions",
            "-p",
            min=1,
            metavar="N",
            help="The number of partitions of each topic.",
            show_default="the cluster's default",
        ),
    ] = None,
    replication_factor: Annotated[
        int | None,
        typer.Option(
            min=1,
            metavar="N",
            help="The replication factor. Raylog only reports this value to clients, as the bucket provides "
            "redundancy.",
            show_default="the cluster's default",
        ),
    ] = None,
    config: Annotated[
        list[str] | None,
        typer.Option(
            "--config",
            "-c",
            metavar="NAME=VALUE",
            help="A setting for the new topics, such as retention.ms=7d. Repeatable. Other settings take the "
            "cluster's defaults.",
        ),
    ] = None,
    if_not_exists: Annotated[
        bool, typer.Option("--if-not-exists", help="Leave a topic that already exists unchanged, instead of failing.")
    ] = False,
    json: Json = False,
) -> None:
    """Create topics."""
    settings = settings_in(config, "--config")
    created = create_topics(
        cluster,
        names,
        partitions=partitions,
        replication_factor=replication_factor,
        settings=settings,
        if_not_exists=if_not_exists,
    )
    if json:
        return print_json([{"name": name, "created": name in created} for name in names])
    for name in names:
        note(f"Created topic '{name}'." if name in created else f"Topic '{name}' already exists.")


@topics.command()
@on_cluster(10, any_kafka=True)
def describe(cluster: Cluster, names: Topics, json: Json = False) -> None:
    """Show each topic's id and settings, and each partition's leader and offsets."""
    described = [describe_topic(cluster, name) for name in names]
    _print_described(described, json=json)
    rows = [row for topic in described for row in topic["partitions"]]
    if silent := sum(row["leader"] is not None and row["end"] is None for row in rows):
        raise RetryError(f"The leaders of {silent} of {len(rows)} partitions did not respond: run 'raylog doctor'.")


def _print_described(described: list[dict[str, Any]], *, json: bool) -> None:
    if json:
        return print_json(described)
    for topic in described:
        overrides = sorted(topic["configs"].items())
        shown = ", ".join(f"{key}={value}" for key, value in overrides) or "default settings"
        print_table(
            ("partition", "leader", "first offset", "end offset", "records"),
            [
                (row["partition"], row["leader"], row["begin"], row["end"], row["records"])
                for row in topic["partitions"]
            ],
            title=f"{topic['name']}  (id {topic['id']}; {shown})",
        )


@topics.command()
@on_cluster(30, any_kafka=True)
def delete(cluster: Cluster, names: Topics, yes: Yes = False, json: Json = False) -> None:
    """Delete topics with all their records."""
    existing = cluster.metadata().topics
    for name in names:
        if name not in existing:
            raise no_topic(name)
    shown = ", ".join(f"'{name}'" for name in names)
    confirm(f"Delete {'topic' if len(names) == 1 else 'topics'} {shown} with all records?", yes=yes)
    now_ms, until_ms = SystemClock().wall_ms(), None
    try:
        delete_topics(cluster, names)
    except InvalidError as error:
        raise explain_refusal(cluster, error) from None
    with suppress(RaylogError):  # the cluster is not Raylog, or the user is not authorised
        if kept_s := restore_window_s(cluster):
            until_ms = now_ms + 1000 * kept_s
    if json:
        return print_json([{"name": name, "deleted": True, "restorable_until_ms": until_ms} for name in names])
    note(f"Deleted {shown}.")
    if until_ms:
        note(
            f"Until at least {time_text(until_ms)}, you can undo this with:\n  raylog topics restore "
            f"{shlex.quote(names[0])}"
        )


@topics.command()
@on_cluster(30, any_kafka=True)
def empty(cluster: Cluster, name: Topic, yes: Yes = False, json: Json = False) -> None:
    """Delete all of a topic's records, and keep the topic with its settings.

    New records continue from the current end offsets. A compacted topic's cleanup.policy must include 'delete'.
    """
    cluster.metadata(name)
    confirm(f"Delete all records of topic '{name}'?", yes=yes)
    begins = empty_topic(cluster, name)
    if json:
        rows = [{"partition": number, "begin": begin} for number, begin in sorted(begins.items())]
        return print_json({"name": name, "partitions": rows})
    note(f"Emptied '{name}'.")


@topics.command()
@on_cluster(300)
def restore(
    cluster: Cluster,
    name: Annotated[str, typer.Argument(metavar="TOPIC", help="The original name of the topic to restore.")],
    at: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            help=f"Restore the topic as of this time, rounded down to the second. {TIME_HELP}",
            show_default="when the topic was deleted",
        ),
    ] = None,
    new_name: Annotated[
        str | None,
        typer.Option(
            "--as",
            metavar="NAME",
            help="Restore into a new topic with this name. By default, the original name is used, which must not "
            "belong to an existing topic.",
        ),
    ] = None,
    json: Json = False,
) -> None:
    """Restore a deleted topic, or an earlier state of a topic, with its records, settings and group offsets.

    No data is copied. By default, a deleted topic can be restored for an hour, or for a minute if the bucket is a local
    folder. --at accepts any point in time for which the bucket still holds all data. Use 'raylog branch history' to
    keep a longer history.
    """
    at_ms = 0 if at is None else whole_second_of(at, "--at")
    groups = restore_topic(cluster, name, at_ms, new_name or "").groups
    beside = f" as '{new_name}'" if new_name else ""
    when = f"at {time_text(at_ms)}" if at_ms else "when it was deleted"
    if json:
        print_json({"name": new_name or name, "restored": True})
    else:
        note(f"Restored topic '{name}'{beside}, as it was {when}.")
    if groups is None:
        raise InvalidError(
            "The records are restored, but the bucket has not kept the groups' offsets of that time: set them with "
            "'raylog groups reset-offsets' before you start the consumers."
        )
    if groups and not json:
        note(f"Restored the offsets of {count(groups, 'group')}.")


@topics.command()
@on_cluster(10, any_kafka=True)
def configs(
    cluster: Cluster,
    name: Topic,
    changes: Annotated[
        list[str] | None,
        typer.Option(
            "--set",
            "-s",
            metavar="NAME=VALUE",
            help="Change one of the topic's settings, such as retention.ms=7d. Repeatable.",
        ),
    ] = None,
    unset: Annotated[
        list[str] | None,
        typer.Option(
            "--unset",
            "-u",
            metavar="NAME",
            help="Remove the topic's own value for this setting, so that the cluster's default applies. Repeatable.",
        ),
    ] = None,
    show_all: Annotated[
        bool,
        typer.Option(
            "--all",
            "-a",
            help="Show all of the topic's settings. By default, only those set on the topic itself are shown.",
        ),
    ] = False,
    json: Json = False,
) -> None:
    """Show or change a topic's settings."""
    wanted = settings_to_change(changes, unset)
    cluster.metadata(name)
    if wanted or unset:
        alter_settings(cluster, name, wanted, unset or [])
    entries = sorted(settings_of(cluster, [name])[name].values(), key=lambda entry: str(entry.name))
    shown = [entry for entry in entries if show_all or is_override(entry)]
    print_settings(name, [(each.name, each.value, not is_override(each)) for each in shown], json=json)


@topics.command()
@on_cluster(30, any_kafka=True)
def partitions(
    cluster: Cluster,
    name: Topic,
    count: Annotated[
        int,
        typer.Option(
            "--count",
            "-n",
            min=1,
            metavar="N",
            help="The total number of partitions that the topic should have. It must be higher than the current "
            "number.",
        ),
    ],
    json: Json = False,
) -> None:
    """Add partitions to a topic. Existing keys may then map to different partitions."""
    add_partitions(cluster, name, count)
    if json:
        return print_json({"name": name, "partitions": count})
    note(f"The topic '{name}' has {count} partitions now.")


@topics.command("retry-rejected")
@on_cluster(10)
def retry_rejected(cluster: Cluster, name: Topic, json: Json = False) -> None:
    """Retry the records that a topic's Iceberg table has rejected.

    Fix the cause first, such as a wrong raylog.table.schema or a schema that the registry lacks. From the table's next
    write on, the cluster moves the records that now fit out of the table of rejected records, even if the topic no
    longer has them. This needs the permission AlterConfigs on the topic.
    """
    cluster.metadata(name)
    settings = {key: str(entry.value) for key, entry in settings_of(cluster, [name])[name].items()}
    if not has_table(settings):
        raise InvalidError(f"The topic '{name}' is not written to a table: set {TABLE}=iceberg first.")
    # A counter would repeat an earlier request after a tool has reset the topic's settings.
    alter_settings(cluster, name, {TABLE_RETRY: str(SystemClock().wall_ms())}, [])
    if json:
        return print_json({"name": name, "requested": True})
    note(f"The next write of the table of '{name}' starts the retry. 'raylog doctor' shows what remains rejected.")
