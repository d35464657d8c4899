"""``raylog link``: replicates topics from a source Kafka cluster, and promotes them to complete a migration.

The cluster does the work, so interrupting a waiting command does not cancel the operation.
"""

from collections.abc import Collection
from typing import Annotated, Any

import typer

from raylog.cli.copies.link_text import show_cancellation, show_links, show_plan
from raylog.cli.options import TIME_HELP, Json, confirm, on_cluster, seconds_option, time_of
from raylog.cli.output import note, note_until_done, print_json
from raylog.client.cluster import Cluster
from raylog.client.controller import links_of, order_link
from raylog.client.properties import PROPERTIES_VARIABLE, properties_of
from raylog.model.errors import InvalidError, RetryError
from raylog.model.text.quantities import parse_rate_bytes_s, require_rate_unit
from raylog.protocol.client.properties import ALIASES

link = typer.Typer(help="Migrate topics from another Kafka cluster while clients keep running.", no_args_is_help=True)
Name = Annotated[str, typer.Argument(metavar="NAME", help="The link's name.")]
Patterns = Annotated[
    list[str] | None,
    typer.Option(
        "--topics",
        "-t",
        metavar="REGEX",
        help="Replicate the source cluster's topics whose whole name matches this regular expression, including "
        "topics created later. Repeatable.",
        show_default="all",
    ),
]
OwnProperties = Annotated[
    list[str] | None,
    typer.Option(
        "--property",
        metavar="NAME=VALUE",
        envvar=PROPERTIES_VARIABLE,
        help="A librdkafka property for this command's connection to the Raylog cluster, not to the source "
        "cluster. Repeatable.",
    ),
]
"""The ``--property`` option for connecting to Raylog, without the usual short form ``-X``. Commands that create or
alter a link use ``-X`` for the source cluster's properties."""
PromoteTimeout = Annotated[
    float,
    seconds_option(
        help="How many seconds to wait for each response from the Raylog cluster and, with --when-ready, for the "
        "topics to be promoted. After that, the command fails, but the promotion is not cancelled."
    ),
]
ChangeTimeout = Annotated[
    float,
    seconds_option(
        help="How many seconds to wait for each response from the Raylog cluster. After that, the command fails, "
        "but the change may still take effect: check with 'raylog link status'."
    ),
]
_SENTENCES_MAX = 20
_GROUPS_S_MAX = 10.0
"""How long to wait for consumer groups to move between clusters after a promotion or failback. This is enough for any
group that nothing blocks."""
_ALL_QUOTAS_HELP = (
    "Also replicate the source's request, connection and mutation quotas. Values that were tuned for Kafka can "
    "throttle clients here."
)


@link.command()
@on_cluster(60, OwnProperties, timeout_option=ChangeTimeout)
def create(
    cluster: Cluster,
    name: Annotated[
        str,
        typer.Argument(
            metavar="NAME", help="A name for the new link, by which the other 'raylog link' commands refer to it."
        ),
    ],
    source: Annotated[
        str,
        typer.Option(
            "--from",
            metavar="HOST:PORT,...",
            help="The bootstrap servers of the source cluster: the Kafka cluster to replicate from.",
        ),
    ],
    topics: Patterns = None,
    source_properties: Annotated[
        list[str] | None,
        typer.Option(
            "--source-property",
            "-X",
            metavar="NAME=VALUE",
            help="A librdkafka-style property for connecting to the source cluster, such as "
            "security.protocol=sasl_ssl. Repeatable. Give a secret as a reference to an environment variable or "
            "file on each node: ${env:RAYLOG_LINK_NAME} or ${file:/etc/raylog/links/NAME}, with a NAME of your "
            "choice.",
        ),
    ] = None,
    start: Annotated[
        str,
        typer.Option(
            metavar="earliest|latest|TIME",
            help="Where to start replicating the source topics: earliest (all records), latest (only new records), or "
            f"a time. {TIME_HELP}",
        ),
    ] = "earliest",
    rate: Annotated[
        str | None,
        typer.Option(
            metavar="SIZE",
            help="Limit replication to this many bytes per second per leader process, such as 50MiB. If omitted or "
            "'none', replication is unlimited.",
        ),
    ] = None,
    all_quotas: Annotated[bool, typer.Option("--all-quotas", help=_ALL_QUOTAS_HELP)] = False,
    json: Json = False,
) -> None:
    """Create a link that replicates topics from a source Kafka cluster.

    The source cluster owns the topics until you promote them. The link automatically picks up new partitions, and new
    topics that match --topics. It also replicates topic settings, ACLs and byte-rate quotas.
    """
    details = {
        "bootstrap": source,
        "settings": properties_of(source_properties or (), "--source-property"),
        "topics": topics or [".*"],
        "start_ms": _start_ms(start),
        "bytes_per_s": _rate(rate),
        "all_quotas": all_quotas,
    }
    order_link(cluster, name, "create", details)
    show_links(links_of(cluster, name), json=json)
    if not json:
        note(f"You can now move clients to this cluster one by one. Check progress with 'raylog link status {name}'.")


@link.command()
@on_cluster(60, OwnProperties, timeout_option=ChangeTimeout)
def alter(
    cluster: Cluster,
    name: Name,
    source: Annotated[
        str | None,
        typer.Option(
            "--from",
            metavar="HOST:PORT,...",
            help="Replace the bootstrap servers of the link's source cluster. They must belong to the same cluster as "
            "before. If omitted, they are unchanged.",
        ),
    ] = None,
    topics: Annotated[
        list[str] | None,
        typer.Option(
            "--topics",
            "-t",
            metavar="REGEX",
            help="Replace the regular expressions that select the source topics to replicate. Topics that are already "
            "linked stay linked. Repeatable. If omitted, the selection is unchanged.",
        ),
    ] = None,
    source_properties: Annotated[
        list[str] | None,
        typer.Option(
            "--source-property",
            "-X",
            metavar="NAME=VALUE",
            help="Set one of the link's librdkafka-style properties for connecting to the source cluster, such as "
            "security.protocol=sasl_ssl, or remove it with NAME=. Repeatable. The other properties are "
            "unchanged. Give a secret as a reference to an environment variable or "
            "file on each node: ${env:RAYLOG_LINK_NAME} or ${file:/etc/raylog/links/NAME}, with a NAME of your "
            "choice.",
        ),
    ] = None,
    rate: Annotated[
        str | None,
        typer.Option(
            metavar="SIZE",
            help="Change the link's replication limit to this many bytes per second per leader process, such as "
            "50MiB. 'none' removes the limit. If omitted, the limit is unchanged.",
        ),
    ] = None,
    again: Annotated[
        list[str] | None,
        typer.Option(
            "--again",
            metavar="TOPIC",
            help="Replicate this topic again after its copy was deleted from the Raylog cluster. Otherwise, the link "
            "does not recreate a deleted copy. Repeatable.",
        ),
    ] = None,
    all_quotas: Annotated[
        bool | None,
        typer.Option(
            "--all-quotas/--no-all-quotas",
            help=f"{_ALL_QUOTAS_HELP} If omitted, the choice is unchanged.",
            show_default=False,
        ),
    ] = None,
    json: Json = False,
) -> None:
    """Change a link's source address, topic patterns, client properties, rate limit or choice of quotas.

    Omitted options keep their current values. Topics that are already linked stay linked.
    """
    [present] = links_of(cluster, name)
    details = {
        "bootstrap": source or present["source"],
        "settings": _changed(present["settings"], properties_of(source_properties or (), "--source-property")),
        "topics": topics or present["patterns"],
        "ignored": [topic for topic in present["ignored"] if topic not in (again or ())],
        "bytes_per_s": present["bytes_per_s"] if rate is None else _rate(rate),
    }
    if all_quotas is not None:
        details["all_quotas"] = all_quotas
    order_link(cluster, name, "alter", details)
    show_links(links_of(cluster, name), json=json)


@link.command()
@on_cluster(10)
def status(
    cluster: Cluster,
    name: Annotated[str, typer.Argument(metavar="[NAME]", help="The link to show.", show_default="all links")] = "",
    json: Json = False,
) -> None:
    """Show the replication lag of linked topics, and anything that blocks their promotion."""
    show_links(links_of(cluster, name), json=json)


@link.command()
@on_cluster(300, timeout_option=PromoteTimeout)
def promote(
    cluster: Cluster,
    name: Name,
    topics: Annotated[
        list[str] | None,
        typer.Option(
            "--topic",
            "-t",
            metavar="TOPIC",
            help="Promote only this topic. With --cancel, cancel only this topic's promotion. Repeatable.",
            show_default="all of the link's unpromoted topics",
        ),
    ] = None,
    dry_run: Annotated[
        bool,
        typer.Option(
            "--dry-run",
            help="Show which topics are ready for promotion and what blocks the others, without changing anything. "
            "With --cancel, show which promotions would be cancelled.",
        ),
    ] = False,
    when_ready: Annotated[
        bool,
        typer.Option(
            "--when-ready",
            help="Promote each topic once its blockers, such as clients that still use the source cluster, are gone. "
            "The command waits up to --timeout, but the promotion stays pending after that. By default, a blocked "
            "promotion is rejected.",
        ),
    ] = False,
    cancel: Annotated[
        bool,
        typer.Option(
            "--cancel",
            help="Cancel a promotion that was requested with --when-ready and is still pending. The topics stay "
            "linked.",
        ),
    ] = False,
    force: Annotated[
        bool,
        typer.Option(
            "--force",
            help="Promote even if something blocks it, such as an unreachable source cluster or clients that still "
            "use it. Records that have not been replicated yet will be missing from the Raylog cluster.",
        ),
    ] = False,
    keep_source: Annotated[
        bool,
        typer.Option(
            "--keep-source",
            help="After promotion, replicate new records back to the source cluster at the same offsets, so that you "
            "can fail back with 'raylog link return'. Without this option, you cannot fail back.",
        ),
    ] = False,
    yes: Annotated[
        bool,
        typer.Option(
            "--yes",
            "-y",
            help="Skip the confirmation prompt of --force. If standard input is not a terminal, --force fails without "
            "this option.",
        ),
    ] = False,
    json: Json = False,
) -> None:
    """Complete the migration of linked topics: the Raylog cluster takes them over from the source cluster.

    They become ordinary topics, and replication from the source cluster stops. Producers pause for less than a second.
    Consumer groups move with their topics.
    """
    if sum((when_ready, cancel, force)) > 1:
        raise InvalidError("--when-ready, --cancel and --force are mutually exclusive: choose one.")
    if keep_source and (cancel or force):
        raise InvalidError("--keep-source cannot be combined with --cancel or --force: choose one.")
    if dry_run and cancel:
        return show_cancellation(_named_topics(cluster, name, topics), json=json)
    if dry_run:
        found = [
            (topic, topic["in_the_way"] + (topic.get("against_keeping_source", []) if keep_source else []))
            for topic in _named_topics(cluster, name, topics)
            if topic["state"] != "promoted"
        ]
        show_plan("promoted", found, force=force, json=json)
        if when_ready and any(blockers for _, blockers in found):
            note("With --when-ready, each blocked topic would be promoted later, once its blockers are gone.")
        elif not force and any(blockers for _, blockers in found):
            note("While any of these topics is blocked, none would be promoted: use --topic or --when-ready.")
        return None
    if force:
        confirm(
            f"Promote topics of '{name}' despite any blockers? Records not yet replicated will be missing from this "
            "cluster.",
            yes=yes,
        )
    when = "ready" if when_ready else "never" if cancel else "forced" if force else "now"
    order_link(cluster, name, "promote", {"topics": topics or [], "when": when, "keeps_source": keep_source})
    if when_ready:
        _until_promoted(cluster, name, topics or [])
    if not cancel:
        _until_groups_left(cluster, name, ("in the source", "returning"), "here")
    show_links(links_of(cluster, name), json=json)


@link.command("return")
@on_cluster(300, timeout_option=ChangeTimeout)
def return_topics(
    cluster: Cluster,
    name: Name,
    topics: Annotated[
        list[str] | None,
        typer.Option(
            "--topic",
            "-t",
            metavar="TOPIC",
            help="Return only this topic to the source cluster. Repeatable.",
            show_default="all of the link's topics that were promoted with --keep-source",
        ),
    ] = None,
    dry_run: Annotated[
        bool,
        typer.Option(
            "--dry-run",
            help="Show which topics are ready to return to the source cluster and what blocks the others, without "
            "changing anything.",
        ),
    ] = False,
    json: Json = False,
) -> None:
    """Fail back to the source cluster, for topics that were promoted with --keep-source.

    The source cluster owns the topics again, and you can move clients back to it one by one. Producers pause for less
    than a second. Consumer groups move back with their topics.
    """
    if dry_run:
        followed = [topic for topic in _named_topics(cluster, name, topics) if topic.get("source_follows")]
        show_plan("returned", [(topic, topic["in_the_way_of_return"]) for topic in followed], json=json)
        if any(topic["in_the_way_of_return"] for topic in followed):
            note("While any of these topics is blocked, none would be returned: select the others with --topic.")
        return None
    order_link(cluster, name, "return", {"topics": topics or []})
    _until_groups_left(cluster, name, ("returning",), "to the source")
    show_links(links_of(cluster, name), json=json)


@link.command()
@on_cluster(60, timeout_option=ChangeTimeout)
def delete(
    cluster: Cluster,
    name: Name,
    keep_topics: Annotated[
        bool,
        typer.Option(
            "--keep-topics",
            help="Turn the link's unpromoted topics into ordinary topics, with the records replicated so far. If "
            "there are any, either this option or --delete-topics is required.",
        ),
    ] = False,
    delete_topics: Annotated[
        bool,
        typer.Option(
            "--delete-topics",
            help="Delete the Raylog cluster's copies of the link's unpromoted topics. If there are any, either this "
            "option or --keep-topics is required.",
        ),
    ] = False,
    force: Annotated[
        bool,
        typer.Option(
            "--force",
            help="Do not wait for the source cluster to receive the latest records of topics that were promoted with "
            "--keep-source. Those records may then be missing from the source cluster.",
        ),
    ] = False,
    yes: Annotated[
        bool,
        typer.Option(
            "--yes",
            "-y",
            help="Skip the confirmation prompt of --delete-topics. If standard input is not a terminal, "
            "--delete-topics fails without this option.",
        ),
    ] = False,
    json: Json = False,
) -> None:
    """Delete a link, which ends its replication. No data is deleted from the source cluster.

    If topics were promoted with --keep-source, their remaining records are first replicated back to the source cluster.
    """
    if keep_topics and delete_topics:
        raise InvalidError("--keep-topics and --delete-topics are mutually exclusive: choose one.")
    if delete_topics:
        confirm(f"Delete the copies of all topics of '{name}' that are still linked?", yes=yes)
    topics = "keep" if keep_topics else "delete" if delete_topics else ""
    order_link(cluster, name, "delete", {"topics": topics, "is_forced": force})
    if json:
        return print_json({"name": name, "deleted": True})
    note(f"Deleted the link '{name}'.")


def _named_topics(cluster: Cluster, name: str, topics: list[str] | None) -> list[dict[str, Any]]:
    """Return the status of each of ``topics`` in the link ``name``, or of all the link's topics if none are given.
    Raises InvalidError for a topic that the link does not have."""
    known = {topic["topic"]: topic for topic in links_of(cluster, name)[0]["topics"]}
    for topic in topics or ():
        if topic not in known:
            raise InvalidError(f"The link '{name}' has no topic '{topic}'.")
    return [topic for each, topic in known.items() if not topics or each in topics]


def _start_ms(text: str) -> int:
    from raylog.model.links import FROM_START, ONLY_NEW

    named = {"earliest": FROM_START, "latest": ONLY_NEW}
    return named[text] if text in named else time_of(text, "--start")


def _changed(properties: dict[str, str], changes: dict[str, str]) -> dict[str, str]:
    """Apply changes to a link's client properties. An empty value removes a property."""
    named = {ALIASES.get(name, name) for name in changes}
    kept = {name: value for name, value in properties.items() if ALIASES.get(name, name) not in named}
    return kept | {name: value for name, value in changes.items() if value}


def _rate(text: str | None) -> int:
    """Parse a ``--rate`` value, such as 50MiB, into bytes per second. Returns 0, which means unlimited, for "none" or
    None. Raises InvalidError for any other value that is not a positive rate."""
    if text is None or text == "none":
        return 0
    require_rate_unit(text, "--rate", is_kafka_limit=True)
    if (rate := round(parse_rate_bytes_s(text) or 0)) < 1:
        raise InvalidError(
            f"'{text}' is not a rate: specify bytes per second, such as 500kB/s, 50MiB/s or 1Gbit/s, or 'none'."
        )
    return rate


def _until_promoted(cluster: Cluster, name: str, topics: Collection[str]) -> None:
    """Wait until the named topics (by default, all of the link's) are promoted. Raises RetryError on timeout."""

    def left() -> list[str]:
        return [
            f"Topic '{topic['topic']}': {' '.join(topic['in_the_way']) or 'promotion is in progress.'}"
            for topic in links_of(cluster, name)[0]["topics"]
            if topic["state"] != "promoted" and (not topics or topic["topic"] in topics)
        ]

    if still := note_until_done(left, cluster.timeout_s, sentences_max=_SENTENCES_MAX):
        raise RetryError(
            f"{len(still)} topics are not promoted yet. The cluster will promote them once nothing blocks them: check "
            f"with 'raylog link status {name}'."
        )


def _until_groups_left(cluster: Cluster, name: str, states: Collection[str], where: str) -> None:
    """After a promotion or failback, wait briefly for consumer groups to follow their topics to the other cluster.

    A group counts as still moving while its state is one of ``states``. Groups whose move is blocked are ignored.
    ``where`` names the destination in progress messages.
    """

    def left() -> list[str]:
        return [
            f"Group '{group['group']}' is moving {where}."
            for group in links_of(cluster, name)[0]["groups"]
            if group["state"] in states and not (group["outsiders"] or group["waits_for"] or group["fault"])
        ]

    note_until_done(left, min(cluster.timeout_s, _GROUPS_S_MAX), sentences_max=_SENTENCES_MAX)
