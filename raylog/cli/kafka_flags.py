"""Names the equivalents of the flags of Apache Kafka's tools, for the errors of users who type them out of habit."""

from collections.abc import Iterable, Sequence
from typing import Final

from raylog.model.errors import InvalidError

_TOPIC: Final = {"--topic": "give the topic's name as an argument, without a flag"}
_GROUP: Final = {"--group": "give the group's id as an argument, without a flag"}
_SETTINGS: Final = {
    "--add-config": "use --set NAME=VALUE",
    "--delete-config": "use --unset NAME",
    **dict.fromkeys(("--entity-type", "--entity-name"), "give only the name, as an argument"),
    "--alter": "use --set NAME=VALUE or --unset NAME",
    "--describe": "give only the name, which shows the settings",
}

EQUIVALENTS: Final[dict[str, dict[str, str]]] = {
    "": {
        **dict.fromkeys(("--broker-list", "--zookeeper"), "use --bootstrap-server"),
        **dict.fromkeys(("--consumer.config", "--producer.config"), "use --command-config FILE"),
        **dict.fromkeys(
            ("--consumer-property", "--producer-property", "--command-property"), "use --property NAME=VALUE"
        ),
    },
    "topics": {
        "--list": "run 'raylog topics list'",
        "--describe": "run 'raylog topics describe TOPIC'",
        "--create": "run 'raylog topics create TOPIC'",
        "--delete": "run 'raylog topics delete TOPIC'",
        "--alter": "run 'raylog topics partitions TOPIC --count N' or 'raylog topics configs TOPIC --set NAME=VALUE'",
        "--add-config": "run 'raylog topics configs TOPIC --set NAME=VALUE'",
        "--delete-config": "run 'raylog topics configs TOPIC --unset NAME'",
        **_TOPIC,
    },
    "topics list": {"--topic": "run 'raylog topics describe TOPIC'"},
    "topics configs": _SETTINGS,
    "topics partitions": {"--partitions": "use --count N"},
    "groups": {
        "--list": "run 'raylog groups list'",
        "--describe": "run 'raylog groups describe GROUP'",
        "--delete": "run 'raylog groups delete GROUP'",
        "--reset-offsets": "run 'raylog groups reset-offsets GROUP --topic TOPIC --to WHERE'",
        "--delete-offsets": "run 'raylog groups delete GROUP', which deletes all of its offsets",
        "--all-groups": "run 'raylog groups list'",
        **_GROUP,
    },
    "groups list": {"--group": "run 'raylog groups describe GROUP'"},
    "groups describe": dict.fromkeys(
        ("--members", "--offsets", "--state", "--verbose"), "give only the group's id, which shows all details"
    ),
    "groups configs": _SETTINGS,
    "groups reset-offsets": {
        "--to-earliest": "use --to earliest",
        "--to-latest": "use --to latest",
        "--to-offset": "use --to OFFSET",
        "--to-datetime": "use --to TIME",
        "--by-duration": "use --to PT1H or --to '1 hour ago'",
        "--to-current": "use --by 0",
        "--shift-by": "use --by N",
        "--execute": "omit it, as the offsets are committed unless you add --dry-run",
    },
    "acls": {
        "--list": "run 'raylog acls list'",
        "--add": "run 'raylog acls allow USER'",
        "--remove": "run 'raylog acls remove USER'",
    },
    "acls allow": {
        "--allow-principal": "give the user's name as an argument, without 'User:'",
        "--allow-host": "use --host ADDRESS",
        **dict.fromkeys(
            ("--topic", "--operation", "--producer", "--consumer"), "use --produce TOPIC or --consume TOPIC"
        ),
    },
    "transactions": dict.fromkeys(("--list", "--describe"), "run 'raylog transactions list'"),
    "quotas": {"--describe": "run 'raylog quotas list'", "--alter": "run 'raylog quotas set'"},
    "users": {"--describe": "run 'raylog users list'", "--alter": "run 'raylog users set USER'"},
    "consume": {
        **_TOPIC,
        **dict.fromkeys(("--whitelist", "--include"), "give one topic's name as an argument"),
        **dict.fromkeys(
            ("--key-deserializer", "--value-deserializer"), "omit it, or use --decode for registered schemas"
        ),
        "--max-messages": "use --max N",
        "--timeout-ms": "use --idle with a unit, such as --idle 5000ms",
        "--isolation-level": "use --read-committed, which is the default, or --read-uncommitted",
        **dict.fromkeys(("--formatter", "--formatter-property"), "use --format or --json"),
    },
    "produce": {
        **_TOPIC,
        "--compression-codec": "use --compression CODEC",
        "--request-required-acks": "omit it, as the command always uses acks=all",
        "--reader-property": "use --key-separator TEXT or --header NAME=VALUE",
    },
}
"""What to do instead of each flag, by command. A command also has the entries of its parents."""

FORMAT_PROPERTIES: Final[dict[str, dict[str, str]]] = {
    "consume": {
        **dict.fromkeys(("print.key", "key.separator"), r"use --format '%k\t%s\n'"),
        "print.value": r"use --format '%k\n' to print only keys",
        "print.timestamp": r"use --format '%T\t%s\n'",
        "print.partition": r"use --format '%p\t%s\n'",
        "print.offset": r"use --format '%o\t%s\n'",
        "print.headers": r"use --format '%h\t%s\n'",
        "line.separator": "use --format, such as '%s;'",
        **dict.fromkeys(("key.deserializer", "value.deserializer"), "omit it, or use --decode for registered schemas"),
    },
    "produce": {
        **dict.fromkeys(("parse.key", "key.separator"), "use --key-separator TEXT"),
        "parse.headers": "use --header NAME=VALUE",
    },
}
"""The same for the names that Kafka's console tools take in ``--property``, which here configures the client."""


def flag_hint(command: str, unknown: str, arguments: Sequence[str], *, has_subcommands: bool) -> str | None:
    """Return a sentence with the equivalent of the ``unknown`` flag of a command such as ``topics list``, or None."""
    words = command.split()
    known = {
        flag: remedy
        for depth in range(len(words) + 1)
        for flag, remedy in EQUIVALENTS.get(" ".join(words[:depth]), {}).items()
    }
    if has_subcommands:
        # Kafka's tools take the action as a flag in any position, and the table lists the actions first.
        given = {argument.partition("=")[0] for argument in arguments}
        unknown = next((flag for flag in EQUIVALENTS.get(command, {}) if flag in given), unknown)
    return f"{unknown} is a flag of Kafka's own tools: {known[unknown]}." if unknown in known else None


def reject_format_properties(command: str, names: Iterable[str]) -> None:
    """Raise InvalidError, with the equivalent option, for a property that formats the records of Kafka's tools."""
    for name in names:
        if remedy := FORMAT_PROPERTIES.get(command, {}).get(name):
            raise InvalidError(f"{name} is a property of Kafka's console tools, not of the client: {remedy}.")
