"""The cluster options of ``raylog serve`` and ``raylog start``. This module builds the configuration from these options
and the configuration file, and connects to the Ray cluster."""

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from raylog.actors.startup.configuration import build_config, with_admin, with_default_wals
from raylog.cli.options import Command, with_options
from raylog.cli.output import note
from raylog.model.config import WAIVERS, ClusterConfig
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import SystemClock

if TYPE_CHECKING:
    from raylog.actors.startup.joined_cluster import JoinedCluster

__all__ = ["RayAddress", "TlsKey", "cluster_config", "joined", "with_admin", "with_default_wals", "with_settings"]

TlsKey = Annotated[
    str | None,
    typer.Option(
        metavar="FILE",
        help="The PEM file that holds the private key for --tls-certificate.",
        show_default="the certificate file itself",
    ),
]
RayAddress = Annotated[
    str,
    typer.Option(
        "--address",
        metavar="ADDRESS",
        help="The Ray cluster to connect to: its head node's host:port, as for 'ray start --address', or 'auto' "
        "for the cluster that this machine belongs to.",
    ),
]

_SETTINGS: Final = {
    "listen": Annotated[
        str | None,
        typer.Option(
            metavar="HOST:PORT",
            help="The address to listen on for Kafka clients.",
            show_default="0.0.0.0:9092 on each node, or 127.0.0.1:9092 for 'raylog serve' without --address",
        ),
    ],
    "store": Annotated[
        str | None,
        typer.Option(
            metavar="URL",
            help="The bucket in which the cluster stores its records and metadata: s3://bucket/prefix, gs://…, az://… "
            "or a folder.",
            show_default="./raylog-data",
        ),
    ],
    "follow": Annotated[
        str | None,
        typer.Option(
            metavar="STORE",
            help="Run as a read-only standby that continuously replicates another cluster. STORE is that cluster's "
            "bucket, and --store is the standby's own. See 'raylog standby --help'.",
        ),
    ],
    "wal": Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME=URL",
            help="Declare a write-ahead log (WAL) class: a named location where records become durable before they "
            "are acknowledged, such as fast=file:///mnt/ebs. A topic selects it with the setting raylog.wal=NAME. "
            "Repeatable. The class 'object' (the bucket itself) always exists, and so does 'file' if the bucket is a "
            "folder.",
        ),
    ],
    "default_wal": Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="The write-ahead log (WAL) class for topics that do not set raylog.wal. By default, this is 'file' "
            "if the bucket is a folder, and otherwise 'object'.",
        ),
    ],
    "relay": Annotated[
        str | None,
        typer.Option(
            metavar="FOLDER",
            help="Pass records between zones through this folder, to avoid the charge for cross-zone traffic. Every "
            "node must mount it from the same regional file system. By default, or with an empty value, the relay is "
            "off.",
        ),
    ],
    "leaders": Annotated[
        int | None,
        typer.Option(
            min=1,
            metavar="N",
            help="The number of leader processes that each node runs for each WAL class. Leader processes own "
            "partitions and make their records durable.",
            show_default="one per four CPUs",
        ),
    ],
    "gateways": Annotated[
        int | None,
        typer.Option(
            min=1,
            metavar="N",
            help="The number of gateway processes per node. Gateways serve the connections of Kafka clients.",
            show_default="one per two CPUs",
        ),
    ],
    "spares": Annotated[
        int | None,
        typer.Option(
            min=0,
            metavar="N",
            help="The number of idle processes that each node keeps ready, so that a failed leader process restarts "
            "quickly. The default is the value of --leaders. In a multi-node cluster, that value is multiplied "
            "by the number of WAL classes. Either way, the default is at most 4.",
        ),
    ],
    "advertise": Annotated[
        str | None,
        typer.Option(
            metavar="HOST:PORT",
            help="The broker address that clients are told to connect to, like Kafka's advertised.listeners. By "
            "default, this is the --listen address, with the node's own address or host name in place of 0.0.0.0.",
        ),
    ],
    "tls_certificate": Annotated[
        str | None,
        typer.Option(
            metavar="FILE",
            help="Require clients to connect with TLS, and present this PEM certificate to them. The file must be at "
            "the same path on every node. By default, connections are not encrypted.",
        ),
    ],
    "tls_key": TlsKey,
    "tls_client_ca": Annotated[
        str | None,
        typer.Option(
            metavar="FILE",
            help="Require client certificates signed by a CA in this PEM file (mutual TLS). Needs --tls-certificate.",
        ),
    ],
    "no_tls": Annotated[
        bool,
        typer.Option("--no-tls", help="Start without TLS, although the cluster or its original has used it."),
    ],
    "no_tls_client_ca": Annotated[
        bool,
        typer.Option(
            "--no-tls-client-ca",
            help="Start without client certificates, although the cluster or its original has required them.",
        ),
    ],
    "sasl": Annotated[
        bool | None,
        typer.Option(
            "--sasl/--no-sasl",
            help="Require clients to authenticate with SASL, which is off in a new cluster. Set the environment "
            "variable RAYLOG_ADMIN=NAME:PASSWORD to create the first user, who is a super user. A cluster that has "
            "required SASL, or a copy of one, starts without it only with --no-sasl.",
        ),
    ],
    "registry": Annotated[
        bool,
        typer.Option(
            "--registry",
            help="Also serve a Confluent-compatible schema registry on every node, on the port set by --registry-port.",
        ),
    ],
    "registry_port": Annotated[
        int | None,
        typer.Option(
            metavar="PORT",
            help="The port on which each node serves the schema registry. Needs --registry.",
            show_default="8081",
        ),
    ],
    "scaling_policy": Annotated[
        str | None,
        typer.Option(
            metavar="FILE.py[:CLASS]",
            help="Let this Python class choose the number of nodes while autoscaling is on. An installed one is named "
            "MODULE:CLASS. 'default' selects the built-in policy, which follows the load.",
        ),
    ],
    "metrics": Annotated[
        str | None,
        typer.Option(
            metavar="HOST:PORT",
            help="The address on which each node serves Prometheus metrics, at /metrics. An empty value disables the "
            "endpoint.",
            show_default="127.0.0.1:9404",
        ),
    ],
    "config_file": Annotated[
        Path | None,
        typer.Option(
            "--config",
            metavar="FILE",
            help="Read the cluster's settings from this TOML file, or from Kafka's server.properties. Command-line "
            "options override it. By default, no file is read.",
        ),
    ],
    "log_level": Annotated[
        str | None,
        typer.Option(
            metavar="LEVEL",
            help="The lowest severity that Raylog's processes write to their log files: WARNING (the default), INFO "
            "or DEBUG.",
        ),
    ],
}


_FLAGS: Final = ("registry", "no_tls", "no_tls_client_ca")


def with_settings(command: Command) -> Command:
    """Decorate a command with the options that ``raylog serve`` and ``raylog start`` share, such as ``--store``.

    The command's first argument receives their values as a dict of keyword arguments for ``cluster_config``.
    """

    def chosen(registry: bool, **others: object) -> dict[str, Any]:
        return {**others, "registry": registry or None}

    options = {name: (type_, False if name in _FLAGS else None) for name, type_ in _SETTINGS.items()}
    return with_options(options, chosen)(command)


@contextmanager
def joined(address: str, *, outlives_head: bool = False) -> Iterator[JoinedCluster]:
    """Connect to Raylog on a Ray cluster. Leaving the context disconnects without stopping Raylog.

    If Ray's head is lost meanwhile, the command fails, unless it ``outlives_head``.
    """
    from raylog.actors.startup.joined_cluster import JoinedCluster

    cluster = JoinedCluster(address, SystemClock())
    with nullcontext() if outlives_head else cluster.exiting_without_head():
        cluster.connect()
        try:
            yield cluster
        finally:
            cluster.leave()


def cluster_config(
    config_file: Path | None,
    wal: list[str] | None,
    *,
    joins: bool,
    running: ClusterConfig | None = None,
    no_tls: bool = False,
    no_tls_client_ca: bool = False,
    **chosen: str | int | None,
) -> ClusterConfig:
    """Build the cluster configuration from the command's options with ``build_config``, and print any warnings."""
    given: dict[str, object] = {name: value for name, value in chosen.items() if value is not None}
    if wal:
        given["wal"] = dict(_named_url(text) for text in wal)
    # An empty option may come from an unset variable, so it waives nothing.
    unmeant = {WAIVERS[name] for name in ("tls_certificate", "tls_client_ca") if given.get(name) == ""}
    if no_tls or no_tls_client_ca:
        dropped = ("tls_certificate", "tls_key", "tls_client_ca") if no_tls else ("tls_client_ca",)
        if conflict := next(filter(given.get, dropped), None):
            raise InvalidError(
                f"--{conflict.replace('_', '-')} conflicts with turning it off: omit one of the options."
            )
        given |= dict.fromkeys(dropped, "")
        unmeant -= set(map(WAIVERS.get, dropped))
    config = build_config(config_file, given, "command line", note, joins=joins, running=running)
    return replace(config, waived=tuple(each for each in config.waived if each not in unmeant))


def _named_url(text: str) -> tuple[str, str]:
    name, separator, url = text.partition("=")
    if not separator or not name or not url:
        raise InvalidError(f"'{text}' is not a WAL class: write it as NAME=URL, such as fast=file:///mnt/ebs.")
    return name, url
