"""Options that several commands share, and their parsers. The parsers raise InvalidError for invalid values."""

import asyncio
import math
import os
import sys
from collections.abc import Callable, Mapping
from functools import partial, wraps
from inspect import Parameter, Signature, iscoroutine, signature
from pathlib import Path
from typing import Annotated, Any, Final, NamedTuple

import typer

from raylog.cli.kafka_flags import reject_format_properties
from raylog.cli.output import note, visible
from raylog.client.cluster import Cluster, pairs_of
from raylog.client.connection import DEFAULT_BOOTSTRAP_SERVER
from raylog.client.properties import PROPERTIES_VARIABLE, environment_properties, properties_of, split_bootstrap
from raylog.client.properties_file import read_properties_file
from raylog.client.times import EXAMPLES, LOCAL, parse_time_ms
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import SystemClock
from raylog.model.text.quantities import UNCLEAR_IF_LONG, parse_duration_s, plain_setting
from raylog.protocol.client.properties import ClientProperties

Command = Callable[..., Any]

TIME_HELP: Final = f"Write a time as {EXAMPLES}. A time without a zone is local time."
"""The sentences that end the help of each option that takes a point in time."""

_bootstrap_option = partial(
    typer.Option, "--bootstrap-server", "-b", metavar="HOST:PORT", envvar="RAYLOG_BOOTSTRAP_SERVER"
)
Bootstrap = Annotated[
    str,
    _bootstrap_option(
        help="The broker to connect to, or several separated by commas. This command works with any Kafka cluster."
    ),
]
RaylogBootstrap = Annotated[
    str, _bootstrap_option(help="The Raylog broker to connect to, or several separated by commas.")
]
Properties = Annotated[
    list[str] | None,
    typer.Option(
        "--property",
        "-X",
        metavar="NAME=VALUE",
        envvar=PROPERTIES_VARIABLE,
        help="A librdkafka property for the Kafka client that connects to --bootstrap-server, such as "
        "security.protocol=sasl_ssl. Repeatable.",
    ),
]
CommandConfig = Annotated[
    Path | None,
    typer.Option(
        "--command-config",
        "-F",
        metavar="FILE",
        help="Read client properties from this file, which may be written for Kafka's Java tools or for librdkafka. "
        "The command line takes precedence over the file, and RAYLOG_PROPERTIES is not used.",
    ),
]


def seconds_option(*, help: str, least_s: float = 0.1, most_s: float = math.inf) -> Any:
    """Declare an option that takes a number of seconds, or a duration with a unit."""

    def parse(text: str | float) -> float:
        try:
            seconds: float | None = float(text)
        except ValueError:
            seconds = parse_duration_s(str(text))
        if seconds is None:
            raise typer.BadParameter(f"'{text}' is not a duration: write a number of seconds, or 500ms, 30s or 5min.")
        if not least_s <= seconds <= most_s:
            bounds = f"at least {least_s:g}" if most_s == math.inf else f"from {least_s:g} to {most_s:g}"
            raise typer.BadParameter(f"{text} is out of range: specify {bounds} seconds.")
        return seconds

    return typer.Option(parser=parse, metavar="SECONDS", help=help)


Timeout = Annotated[
    float, seconds_option(help="How many seconds to wait for each response from the cluster before the command fails.")
]
Json = Annotated[bool, typer.Option("--json", help="Print the output as JSON instead of text, for scripts.")]
Topic = Annotated[str, typer.Argument(metavar="TOPIC", help="The topic's name.")]
Topics = Annotated[list[str], typer.Argument(metavar="TOPIC...", help="The topics' names.")]
Yes = Annotated[
    bool,
    typer.Option(
        "--yes",
        "-y",
        help="Do not ask for confirmation. This option is required if standard input is not a terminal, as in a "
        "script.",
    ),
]
Cloud = Annotated[
    str, typer.Option("--provider", metavar="NAME", help="The cloud provider whose prices to use: aws, gcp or azure.")
]
CloudRegion = Annotated[
    str | None,
    typer.Option(
        "--region",
        metavar="NAME",
        help="The cloud region whose prices to use.",
        show_default="the provider's first region in the price file, such as us-east-1 for aws",
    ),
]
Prices = Annotated[
    Path | None,
    typer.Option(
        "--prices",
        metavar="FILE",
        help="Read cloud prices from this TOML file, in the format of raylog/costs/prices.toml.",
        show_default="the built-in list prices",
    ),
]


def with_options(
    options: Mapping[str, tuple[object, object]], make: Callable[..., object]
) -> Callable[[Command], Command]:
    """Return a decorator that adds shared options to a command, which may be a coroutine function.

    ``options`` maps each parameter name to its type and default. ``make`` is called with the options' values, and its
    result becomes the command's first argument.
    """

    def add(command: Command) -> Command:
        @wraps(command)
        def run(**chosen: Any) -> Any:
            result = command(make(**{name: chosen.pop(name) for name in options}), **chosen)
            return asyncio.run(result) if iscoroutine(result) else result

        _, *own = (each.replace(kind=Parameter.KEYWORD_ONLY) for each in signature(command).parameters.values())
        for name, (type_, default) in options.items():
            own.append(Parameter(name, Parameter.KEYWORD_ONLY, annotation=type_, default=default))
        own.sort(key=lambda each: each.name == "json")  # help shows it last
        vars(run)["__signature__"] = Signature(own)
        run.__annotations__ = {each.name: each.annotation for each in own}  # Typer reads both
        return run

    return add


def on_cluster(
    timeout_s: float, properties: object = Properties, *, timeout_option: object = Timeout, any_kafka: bool = False
) -> Callable[[Command], Command]:
    """Return a decorator that adds ``--bootstrap-server``, ``--property``, ``--command-config`` and ``--timeout`` to a
    command. The command receives the resulting ``Cluster`` as its first argument.

    ``timeout_s`` is the default of ``--timeout``. ``properties`` and ``timeout_option`` are the annotated types that
    declare ``--property`` and ``--timeout``. Set ``any_kafka`` if the command also works with clusters other than
    Raylog, so that its help says so.
    """

    def make(
        context: typer.Context,
        bootstrap_server: str,
        properties: list[str] | None,
        command_config: Path | None,
        timeout: float,
    ) -> Cluster:
        chosen = client_settings(context, properties, command_config)
        return Cluster(
            bootstrap=chosen.bootstrap or bootstrap_server,
            timeout_s=timeout,
            properties=chosen.properties,
            properties_hint=chosen.hint,
        )

    options = {
        "bootstrap_server": (Bootstrap if any_kafka else RaylogBootstrap, DEFAULT_BOOTSTRAP_SERVER),
        **client_options(properties),
        "timeout": (timeout_option, timeout_s),
    }
    return with_options(options, make)


def client_options(properties: object) -> dict[str, tuple[object, object]]:
    """Return the options whose values ``client_settings`` takes. ``properties`` declares ``--property``."""
    return {"context": (typer.Context, None), "properties": (properties, None), "command_config": (CommandConfig, None)}


class ClientSettings(NamedTuple):
    bootstrap: str
    """The servers to use instead of the value of ``--bootstrap-server``, or an empty string."""
    properties: dict[str, str]
    hint: str
    """Says which option has replaced the properties in the environment, if one has."""


def client_settings(
    context: typer.Context, properties: list[str] | None, command_config: Path | None
) -> ClientSettings:
    """Combine the client properties of the command line, the properties file and the environment.

    The environment is only a fallback, so that its credentials never mix with those that the user has chosen.
    """
    # Typer splits the environment variable without regard for quotes, so its result is not used.
    given = properties_of(properties or (), "--property") if _is_on_command_line(context, "properties") else {}
    reject_format_properties(context.info_name or "", given)
    if command_config is None:
        default_servers, defaults = split_bootstrap({} if given else environment_properties())
    else:
        file = read_properties_file(command_config)
        if file.ignored:
            note(f"These settings in {command_config} do not apply and are ignored: {', '.join(file.ignored)}.")
        default_servers, defaults = file.bootstrap, file.properties
    servers, chosen = split_bootstrap(defaults | given)
    in_property = servers or ("" if command_config else default_servers)  # overriding a file's servers is usual
    if not _is_on_command_line(context, "bootstrap_server"):
        servers = servers or default_servers
    elif in_property not in ("", flag := context.params["bootstrap_server"]):
        note(f"bootstrap.servers and --bootstrap-server differ: using {servers or flag}.")
    if partly_applied := ClientProperties(chosen).librdkafka_tls:
        note(f"Connections that this command makes without librdkafka ignore {', '.join(partly_applied)}.")
    hint = ""
    if (given or command_config) and os.environ.get(PROPERTIES_VARIABLE, "").strip():
        option = "--command-config (-F)" if command_config else "--property (-X)"
        hint = f"{PROPERTIES_VARIABLE} was not used, because {option} replaces it."
    return ClientSettings(servers, chosen, hint)


def _is_on_command_line(context: typer.Context, parameter: str) -> bool:
    source = context.get_parameter_source(parameter)
    return source is not None and source.name == "COMMANDLINE"


def time_of(text: str, option: str) -> int:
    """Parse a point in time into Unix milliseconds. The default time zone is the local one."""
    ms = parse_time_ms(text, now_ms=SystemClock().wall_ms(), default_zone=LOCAL)
    if ms is None:
        raise InvalidError(f"'{text}' is not a time for {option}. {TIME_HELP}")
    return _after_1970(ms)


def whole_second_of(text: str, option: str) -> int:
    """Parse a point in time into Unix milliseconds, rounded down to a whole second."""
    return _after_1970(time_of(text, option) // 1000 * 1000)


def _after_1970(ms: int) -> int:
    """Clamp a timestamp to at least 1. In requests, zero and negative values have special meanings, such as
    'latest'."""
    return max(ms, 1)


def seconds_of(text: str, option: str) -> int:
    """Parse a long period, such as 72h or 6months, into whole seconds."""
    if (seconds := parse_duration_s(text, refusing=UNCLEAR_IF_LONG) or 0) < 1:
        raise InvalidError(f"'{text}' is not a duration for {option}: write it as 72h, with min, h, d, w, months or y.")
    return round(seconds)


def settings_in(texts: list[str] | None, option: str) -> dict[str, str]:
    """Parse Kafka settings, and convert values with units, as in ``retention.ms=7d``."""
    return {name: plain_setting(name, value) for name, value in pairs_of(texts, option).items()}


def settings_to_change(changes: list[str] | None, unset: list[str] | None) -> dict[str, str]:
    """Parse the values of ``--set``, and check that ``--unset`` names none of them."""
    wanted = settings_in(changes, "--set")
    if both := wanted.keys() & set(unset or ()):
        raise InvalidError(f"The setting '{min(both)}' is both set and unset: choose one.")
    return wanted


def confirm(question: str, *, yes: bool) -> None:
    """Ask the user to confirm a destructive action, unless ``yes`` is set. Raises ``typer.Abort`` if the user declines,
    and InvalidError if there is no terminal to ask on."""
    if yes:
        return
    if sys.stdin is None or not sys.stdin.isatty():
        raise InvalidError(f"{question} Add --yes to confirm, as standard input is not a terminal.")
    typer.confirm(visible(question), abort=True, err=True)
