"""``raylog groups``: lists, describes, configures and deletes groups of all types, resets their offsets, and redrives
their dead letters. It works with any Kafka cluster."""

from functools import partial
from typing import Annotated, Any

import typer

from raylog.cli.options import TIME_HELP, Json, Yes, confirm, on_cluster, settings_to_change
from raylog.cli.output import note, print_json, print_rows, print_settings, print_table, progress
from raylog.client.cluster import Cluster
from raylog.client.group_moves import move, planned_moves
from raylog.client.group_settings import alter_group_settings, group_settings
from raylog.client.groups import Group, by_name, delete_groups, description, group_listing, no_group, rows_of
from raylog.client.redrive import ROUNDS_MAX
from raylog.doctor.findings import age
from raylog.model.errors import InvalidError

groups = typer.Typer(help="Manage consumer, share and streams groups and their offsets.", no_args_is_help=True)
Name = Annotated[str, typer.Argument(metavar="GROUP", help="The group's id.")]
Names = Annotated[list[str], typer.Argument(metavar="GROUP...", help="The groups' ids.")]


@groups.command("list")
@on_cluster(10, any_kafka=True)
def list_groups(cluster: Cluster, json: Json = False) -> None:
    """List groups with their state and lag.

    The column 'lag' counts the records after the group's committed offsets, and 'behind' is the age of the oldest one.
    """
    listing = group_listing(cluster)
    if listing.groups or len(listing.errors) < listing.brokers:
        _print_groups(rows_of(cluster, listing.groups), json=json)
    listing.require_any_broker()
    if listing.errors:
        note(f"raylog: {listing.errors[0]}")


def _print_groups(rows: list[dict[str, Any]], *, json: bool) -> None:
    if json:
        return print_json(rows)
    print_table(
        ("group", "state", "protocol", "lag", "behind"),
        [(row["group"], row["state"], row["protocol"], row["lag"], _shown_age(row["lag_seconds"])) for row in rows],
        empty="There are no groups.",
    )


@groups.command()
@on_cluster(10, any_kafka=True)
def describe(cluster: Cluster, names: Names, json: Json = False) -> None:
    """Show groups' members, and each partition's committed offset and lag.

    The column 'lag' counts the records after the committed offset, and 'behind' is the age of the oldest one.
    """
    found = by_name(cluster, *names)
    described = [description(cluster, found.get(name, Group(name=name))) for name in names]
    if json:
        return print_json(described)
    for group in described:
        title = f"{group['group']}  ({group['protocol']}, {group['state']}, coordinator {group['coordinator']})"
        print_table(
            ("member", "client", "host", "partitions"),
            [
                (member["id"], member["client"], member["host"], _shown_partitions(member["partitions"]))
                for member in group["members"]
            ],
            title=title,
            empty=f"{title}: no members",
        )
        print_table(
            ("topic", "partition", "committed", "end offset", "lag", "behind"),
            [
                (at["topic"], at["partition"], at["committed"], at["end"], at["lag"], _shown_age(at["lag_seconds"]))
                for at in group["offsets"]
            ],
            empty=f"{group['group']}: no offsets committed",
        )


@groups.command()
@on_cluster(10, any_kafka=True)
def delete(cluster: Cluster, names: Names, yes: Yes = False, json: Json = False) -> None:
    """Delete groups and their committed offsets. The groups must have no active members."""
    existing = by_name(cluster, *names)
    for name in names:
        if name not in existing:
            raise no_group(name)
    shown = ", ".join(f"'{name}'" for name in names)
    confirm(f"Delete {'group' if len(names) == 1 else 'groups'} {shown} and the committed offsets?", yes=yes)
    delete_groups(cluster, names)
    if json:
        return print_json([{"group": name, "deleted": True} for name in names])
    note(f"Deleted {shown}.")


@groups.command()
@on_cluster(10, any_kafka=True)
def configs(
    cluster: Cluster,
    name: Name,
    changes: Annotated[
        list[str] | None,
        typer.Option(
            "--set",
            "-s",
            metavar="NAME=VALUE",
            help="Change one of the group's settings, such as share.delivery.count.limit=3. Repeatable.",
        ),
    ] = None,
    unset: Annotated[
        list[str] | None,
        typer.Option(
            "--unset",
            "-u",
            metavar="NAME",
            help="Remove the group's own value for this setting, so that the cluster's default applies. Repeatable.",
        ),
    ] = None,
    show_all: Annotated[
        bool,
        typer.Option(
            "--all",
            "-a",
            help="Show all of the group's settings. By default, only those set on the group itself are shown.",
        ),
    ] = False,
    json: Json = False,
) -> None:
    """Show or change a group's settings. A group can be configured before its first member joins."""
    wanted = settings_to_change(changes, unset)
    if wanted or unset:
        alter_group_settings(cluster, name, wanted, unset or [])
    print_settings(name, [each for each in group_settings(cluster, name) if show_all or not each.is_default], json=json)


@groups.command("reset-offsets")
@on_cluster(10, any_kafka=True)
def reset_offsets(
    cluster: Cluster,
    name: Name,
    to: Annotated[
        str | None,
        typer.Option(
            metavar="WHERE",
            help="Where the group resumes consuming: earliest, latest, an offset or a time. A number is always an "
            "offset, and is refused if it is beyond the end of every selected partition. Either this option or --by is "
            f"required. {TIME_HELP}",
        ),
    ] = None,
    by: Annotated[
        int | None,
        typer.Option(
            metavar="N",
            help="Add N to each partition's committed offset. Positive values skip records, and negative values "
            "rewind. Either this option or --to is required.",
        ),
    ] = None,
    topic: Annotated[
        list[str] | None,
        typer.Option(
            "--topic",
            "-t",
            metavar="TOPIC[:PARTITION]",
            help="Reset the offsets in all partitions of this topic, or in one partition, such as orders:0. "
            "Repeatable. Either this option or --all-topics is required.",
        ),
    ] = None,
    all_topics: Annotated[
        bool,
        typer.Option(
            "--all-topics",
            help="Reset all partitions for which the group has committed offsets. Either this option or --topic is "
            "required.",
        ),
    ] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show the new offsets without committing them.")] = False,
    json: Json = False,
) -> None:
    """Reset a group's offsets, to reprocess or skip records. Stop its consumers first.

    A share group receives every record from the new offsets onwards, even those that it has already acknowledged.
    """
    if (to is None) == (by is None):
        raise InvalidError("Specify the new offsets: either --to (earliest, latest, an offset or a time) or --by N.")
    if bool(topic) == all_topics:
        raise InvalidError("Specify which offsets to reset: either --topic TOPIC or --all-topics.")
    group = by_name(cluster, name).get(name, Group(name=name))
    planned = planned_moves(cluster, group, topic or (), to, by)
    if not planned:
        raise InvalidError(f"The group '{name}' has no committed offsets: specify topics with --topic.")
    if not dry_run:
        move(cluster, group, planned)
    if json:
        return print_json([{**row, "done": not dry_run} for row in planned])
    print_rows(planned, title="would move" if dry_run else "moved")


def _shown_partitions(places: list[dict[str, object]]) -> str:
    by_topic: dict[object, list[str]] = {}
    for place in places:
        by_topic.setdefault(place["topic"], []).append(str(place["partition"]))
    return " ".join(f"{topic}:{','.join(numbers)}" for topic, numbers in by_topic.items()) or "-"


@groups.command()
@on_cluster(10, any_kafka=True)
def redrive(
    cluster: Cluster,
    name: Annotated[str, typer.Argument(metavar="GROUP", help="The group that failed to process the records.")],
    source: Annotated[
        str | None,
        typer.Option(
            "--from",
            metavar="TOPIC",
            help="The dead-letter topic to read. Required unless the group is a share group with a configured "
            "dead-letter topic, which is then the default.",
        ),
    ] = None,
    to: Annotated[
        str | None,
        typer.Option(
            metavar="TOPIC",
            help="Send the dead letters to this topic, instead of back to the topics that they came from.",
        ),
    ] = None,
    letter: Annotated[
        list[str] | None,
        typer.Option(
            "--letter",
            metavar="PARTITION:OFFSET",
            help="Send back only the record at this partition and offset of the dead-letter topic, such as 0:17. "
            "Repeatable. By default, all of the group's pending dead letters are sent back.",
        ),
    ] = None,
    rounds_max: Annotated[
        int,
        typer.Option(
            min=1,
            metavar="N",
            help="Leave a record in the dead-letter topic if it has already been sent back this many times and has "
            "failed again.",
        ),
    ] = ROUNDS_MAX,
    dry_run: Annotated[
        bool,
        typer.Option("--dry-run", help="Show how many dead letters would be sent to each topic, without sending any."),
    ] = False,
    json: Json = False,
) -> None:
    """Send records from a dead-letter topic back to their original topics.

    Fix the cause of the failures first. Keys, values and headers are preserved. Each dead letter is sent back exactly
    once, even if the command is interrupted and run again. Dead letters from share groups, Spring and Kafka Connect are
    supported. Every group that consumes the original topic receives the records again.
    """
    from raylog.client.redrive.queue import queue_of  # imported late, as only this command needs its codecs
    from raylog.client.redrive.sender import outcome_json, send_back

    only = None if letter is None else [_place(text) for text in letter]
    topic = source or queue_of(cluster, name)
    with progress() as show:
        on_progress = partial(show, f"dead letters in {topic}")
        outcome = send_back(
            cluster, topic, name, only=only, to=to, rounds_max=rounds_max, dry_run=dry_run, on_progress=on_progress
        )
    if json:
        return print_json(outcome_json(outcome, topic, done=not dry_run))
    if outcome.left:
        nothing_sent = "No dead letter can be sent back."
    elif only is not None:
        nothing_sent = "These dead letters have already been sent back."
    else:
        nothing_sent = f"Group '{name}' has no pending dead letters in '{topic}'."
    print_table(
        ("topic", "records"),
        sorted(outcome.sent.items()),
        title="would be sent back" if dry_run else "sent back",
        empty=nothing_sent,
    )
    for reason, places in sorted(outcome.left.items()):
        shown = f"{places[0][0]}:{places[0][1]}" + (f" and {len(places) - 1:,} more" if len(places) > 1 else "")
        note(f"Left in the dead-letter topic: {shown}. {reason}")


def _place(text: str) -> tuple[int, int]:
    partition, _, offset = text.partition(":")
    if not (partition.isdecimal() and offset.isdecimal()):
        raise InvalidError(f"'{text}' is not a dead-letter position: write it as PARTITION:OFFSET, such as 0:17.")
    return int(partition), int(offset)


def _shown_age(seconds: float | None) -> str | None:
    return None if seconds is None else age(seconds)
