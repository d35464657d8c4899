"""Parses a YAML experiment file into an ``Experiment``. docs/guides/lab.md and lab-run.md describe the keys.

Each error is one sentence that names the file, the key and the expected value.
"""

import math
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from raylog.lab import simulated_keys
from raylog.lab.experiment import (
    HEAD,
    NODES_MAX,
    PARTITIONS_MAX,
    SOURCE,
    WAL_CLASSES,
    Clients,
    Event,
    Experiment,
    Kind,
    Load,
    LocalCluster,
    RunningCluster,
    Topics,
    Writes,
    node_name,
)
from raylog.lab.shapes import Diurnal, Shape, Spike, Steady
from raylog.lab.yaml_table import Table
from raylog.lab.yaml_text import read_yaml
from raylog.model.config import HostPort
from raylog.model.errors import InvalidError
from raylog.model.limits import Limits
from raylog.model.limits.units import MIB
from raylog.model.text.text_files import text_of
from raylog.model.wal_kinds import WAL_KINDS
from raylog.scaling.spec import absolute_name
from raylog.storage.stores.latency_model import LATENCY_MODELS

DEFAULT_POLICY: Final = "default"

_SHAPES: Final = ("steady", "spike", "diurnal", "skewed")
_ROLES: Final = ("leader", "gateway", "controller")
_FILE_BYTES_MAX: Final = 1 << 20
_ZONES_MAX: Final = 10
_DAY_S: Final = 86_400
_MOVE_IN: Final = (Kind.LINK, Kind.RESTART_CLIENTS, Kind.PROMOTE)
_MOVE_OUT: Final = (Kind.EXPORT, Kind.RESTART_CLIENTS)
_NODE_EVENTS: Final = frozenset((Kind.ADD, Kind.DRAIN, Kind.PREEMPT, Kind.KILL, Kind.PAUSE, Kind.SLOW_NODE))
_LASTING: Final = frozenset((Kind.PAUSE, Kind.SLOW_NODE, Kind.SLOW_BUCKET, Kind.GCS_AWAY, Kind.DATA_JOB))
_NODE_ENDS: Final = frozenset((Kind.KILL, Kind.PREEMPT))


def load(path: Path) -> Experiment:
    """Read an experiment from its YAML file. Raises InvalidError if the file is unreadable or invalid."""
    return parse(read_source(path), path.stem, str(path))


def read_source(path: Path, *, is_simulated: bool = False) -> str:
    try:
        with path.open("rb") as file:
            data = file.read(_FILE_BYTES_MAX + 1 if is_simulated else -1)
    except OSError as error:
        raise InvalidError(
            f"The experiment {path} cannot be read ({error.strerror}): name a file, or one that 'raylog lab list' "
            "shows."
        ) from error
    if is_simulated and len(data) > _FILE_BYTES_MAX:
        raise InvalidError(f"The experiment {path} is larger than 1 MiB: put long series of rates into a trace.")
    return text_of(data, f"The experiment {path}")


def parse(text: str, name: str, file: str, *, is_simulated: bool = False) -> Experiment:
    """Parse an experiment from YAML text. Raises InvalidError if the text is invalid. ``file`` appears in error
    messages, and the text's paths are relative to its folder.

    ``is_simulated`` applies the model's size limits, and full-size defaults for a high rate. A real run has neither.
    """
    top = Table(read_yaml(text, file), file, is_simulated=is_simulated)
    is_full_size = simulated_keys.is_full_size(top)
    trace = simulated_keys.trace(top)
    least = 0 if trace else 1
    cluster = _cluster(top, is_full_size=is_full_size)
    moves_from = _source(top, cluster)
    wals = WAL_KINDS if is_full_size else WAL_CLASSES
    topics = tuple(_topics(table, cluster, moves_from, wals) for table in top.tables("topics", least=least))
    _check_topics(topics, file, top.model_limit(PARTITIONS_MAX))
    seconds = top.duration_s("seconds", above=True) if top.has("seconds") or not trace else 0.0
    loads = top.tables("load", least=least)
    experiment = Experiment(
        name=name,
        title=top.text("title", name),
        about=" ".join(top.text("about", "").split()),
        seconds=seconds,
        seed=top.whole("seed", 1),
        cluster=cluster,
        topics=topics,
        loads=tuple(_load(table, topics, seconds or _DAY_S, is_full_size=is_full_size) for table in loads),
        events=_events(top, cluster, math.inf if is_full_size else seconds, moves_from),
        source=text,
        moves_from=moves_from,
        is_full_size=is_full_size,
        only_simulated=simulated_keys.why_not_real(top, cluster),
        trace=trace,
        start_ms=top.unix_ms("start") if top.has("start") else None,
        cloud=simulated_keys.cloud(top.table("cloud"), is_full_size=is_full_size),
        assumptions=simulated_keys.assumptions(top.table("model"), is_full_size=is_full_size),
    )
    top.finish()
    return experiment


def _check_topics(topics: Sequence[Topics], file: str, partitions_max: float) -> None:
    if (partitions := sum(one.count * one.partitions for one in topics)) > partitions_max:
        raise InvalidError(f"{file}: the topics have {partitions:,} partitions: use at most {partitions_max:,}.")
    for topic, times in Counter(name for one in topics for name in one.names).items():
        if times > 1:
            raise InvalidError(f"{file}: there are two topics named '{topic}': rename one of them.")


def _cluster(top: Table, *, is_full_size: bool) -> LocalCluster | RunningCluster:
    table = top.table("cluster")
    made: LocalCluster | RunningCluster
    if table.choice("kind", ("local", "running"), "local") == "local":
        made = replace(
            _local(table, is_full_size=is_full_size),
            policy=policy_in(Path(top.file).parent, top.text("policy", "")),
            policy_options=top.options("policy_options"),
        )
    elif top.has("policy"):
        raise top.wrong("policy", "left out, as a running cluster has its own")
    else:
        made = _running(table)
    table.finish()
    return made


def policy_in(folder: Path, name: str) -> str:
    """Return a policy's name with an absolute path, or an empty string for the default policy."""
    return "" if name in ("", DEFAULT_POLICY) else absolute_name(name, folder)


def _local(table: Table, *, is_full_size: bool) -> LocalCluster:
    further = table.whole("autoscaled", 0, most=NODES_MAX - 1)
    count = table.whole("nodes", 1 if further else 2, least=1, most=NODES_MAX - further)
    if is_full_size and not further and not table.has("nodes"):
        count = 0
    names = tuple(map(node_name, range(count + further)))
    zones = table.whole("zones", 3 if is_full_size else 1, least=1, most=_ZONES_MAX)
    latency = table.choice("latency", ("none", *LATENCY_MODELS), "s3-standard" if is_full_size else "none")
    return LocalCluster(
        nodes=names[:count],
        autoscaled=names[count:],
        zones=tuple(map(node_name, range(zones))),
        latency=latency.removeprefix("none"),
        options={
            key: table.whole(key, most=table.model_limit(100))
            for key in ("leaders", "gateways", "spares")
            if table.has(key)
        },
        broker=table.settings("broker"),
        limits=_limits(table),
        earlier=_sources(table),
    )


def _sources(table: Table) -> str:
    folder = table.text("earlier", "")
    if folder and not Path(folder, "raylog").is_dir():
        raise table.wrong("earlier", "a folder with the sources of an earlier Raylog")
    return folder


def _limits(cluster: Table) -> dict[str, dict[str, float]]:
    table = cluster.table("limits")
    limits = {group: _numbers(table.table(group)) for group in table}
    with cluster.checking("limits"):
        Limits.from_mapping(limits)
    return limits


def _numbers(table: Table) -> dict[str, float]:
    """Return a table's values by key. All must be numbers or durations, and whole numbers are returned as ints."""
    numbers = {key: table.duration_s(key) if "s" in key.split("_") else table.number(key) for key in table}
    return {key: int(value) if value.is_integer() else value for key, value in numbers.items()}


def _running(table: Table) -> RunningCluster:
    bootstrap = table.text("bootstrap", "127.0.0.1:9092")
    for one in bootstrap.split(","):
        HostPort.parse(one)
    return RunningCluster(bootstrap=bootstrap, address=table.text("address", ""), metrics=table.texts("metrics"))


def _source(top: Table, cluster: LocalCluster | RunningCluster) -> str:
    """Return the kind of the migration's source cluster, or an empty string if there is none."""
    if "source" not in top:
        top.settings("source")  # registers the key, so that errors list it as valid
        return ""
    if not isinstance(cluster, LocalCluster):
        raise top.wrong("source", "left out, as topics can only move to a local cluster")
    table = top.table("source")
    kind = table.choice("kind", ("kafka", "raylog"), "kafka")
    table.finish()
    return kind


def _topics(table: Table, cluster: LocalCluster | RunningCluster, moves_from: str, wals: Sequence[str]) -> Topics:
    is_local = isinstance(cluster, LocalCluster) and not moves_from
    if moves_from and "wal" in table:
        raise table.wrong("wal", "left out, as linked topics get the cluster's default")
    made = Topics(
        name=table.text("name"),
        count=table.whole("count", 1, least=1),
        partitions=table.whole("partitions", 1, least=1),
        wal=table.choice("wal", wals, wals[0]) if is_local else table.text("wal", ""),
        config=table.settings("config"),
        begins_at=table.whole("begins_at", 0),
    )
    table.finish()
    return made


def _load(table: Table, topics: Iterable[Topics], seconds: float, *, is_full_size: bool) -> Load:
    shape = table.choice("shape", _SHAPES, "steady")
    partitions = {one.name: one.count * one.partitions for one in topics}
    record_bytes = table.size_bytes("record_bytes", 512)
    made = Load(
        topics=table.choice("topic", list(partitions)),
        shape=_shape(table, shape, seconds, record_bytes),
        skew=table.number("skew", 1.0 if shape == "skewed" else 0.0),
        record_bytes=record_bytes,
        producers=table.whole("producers", 1, least=1),
        linger_ms=table.number("linger_ms", 5),
        members=table.whole("members", 1),
        writes=Writes(table.choice("writes", [one.value for one in Writes], Writes.IDEMPOTENT.value)),
    )
    usual = Clients() if is_full_size else _real_clients(made, partitions[made.topics])
    usual = replace(usual, batch_bytes=max(usual.batch_bytes, record_bytes), groups=made.members and usual.groups)
    made = replace(made, clients=simulated_keys.clients(table, usual))
    table.finish()
    return made


def _real_clients(load: Load, partitions: int) -> Clients:
    """Describe the clients of ``raylog lab run``. A batch holds its first record and those that follow in time."""
    records = 1 + load.shape.most / load.producers / partitions * load.linger_ms / 1000
    return Clients(batch_bytes=round(min(records * load.record_bytes, MIB)), groups=1, producers=load.producers)


def _shape(table: Table, shape: str, seconds: float, record_bytes: int) -> Shape:
    rate = table.records_hz("rate", record_bytes)
    if shape not in ("spike", "diurnal"):
        return Steady(per_second=rate)
    peak = table.records_hz("peak", record_bytes)
    if shape == "diurnal":
        return Diurnal(per_second=rate, peak=peak, period_s=table.duration_s("period", seconds, above=True))
    spike = Spike(
        per_second=rate,
        peak=peak,
        from_s=table.duration_s("from"),
        for_s=table.duration_s("for", above=True),
        ramp_s=table.duration_s("ramp", 0),
        period_s=table.duration_s("period", 0),
    )
    if spike.ramp_s > spike.for_s:
        raise table.wrong("ramp", "at most as long as 'for'")
    if 0 < spike.period_s < spike.for_s + spike.ramp_s:
        raise table.wrong("period", "at least as long as 'for' and 'ramp' together")
    return spike


def _events(top: Table, cluster: LocalCluster | RunningCluster, seconds: float, moves_from: str) -> tuple[Event, ...]:
    """Parse an experiment's events, and return them sorted by time. Raises InvalidError if an event cannot run as
    scheduled, for example because its node is down at that time or the migration steps are out of order."""
    present = set(cluster.nodes) if isinstance(cluster, LocalCluster) else None
    roles = (*_ROLES, SOURCE) if moves_from else _ROLES
    zones = cluster.zones if isinstance(cluster, LocalCluster) else ()
    events = {table: _event(table, roles, zones) for table in top.tables("events", least=0)}
    events = dict(sorted(events.items(), key=lambda item: item[1].at_s))
    for table, event in events.items():
        if event.at_s >= seconds:
            raise table.wrong("at", f"before the end of the load, below {seconds:g}")
        _check_event_supported(table, event, cluster)
        if present is not None and event.node:
            if not present:
                raise table.wrong("node", "replaced by 'share' or 'zone', unless 'cluster.nodes' is given")
            _update_live_nodes(table, event, present)
    _check_migration_steps(top, [event.kind for event in events.values()], moves_from)
    return tuple(events.values())


def _check_migration_steps(top: Table, kinds: Sequence[Kind], moves_from: str) -> None:
    """Check that each migration step appears exactly once, in order."""
    wanted = _MOVE_IN if moves_from else _MOVE_OUT if Kind.EXPORT in kinds else ()
    steps = tuple(kind for kind in kinds if kind in (*_MOVE_IN, *_MOVE_OUT))
    if steps == wanted:
        return
    if wanted:
        names = ", ".join(kind.value for kind in wanted)
        raise InvalidError(f"{top.file}: 'events' must have {names} once each, in this order.")
    raise InvalidError(
        f"{top.file}: '{steps[0].value}' in 'events' is a migration step: add 'source' to migrate to this cluster, or "
        "an 'export' event to migrate to Apache Kafka."
    )


def _event(table: Table, roles: Sequence[str], zones: Sequence[str]) -> Event:
    """Parse one entry of an experiment's ``events`` list.

    A kill or pause that names one of ``roles``, such as leader, may omit the node to target such a process on any node.
    """
    kind = Kind(table.choice("do", [kind.value for kind in Kind]))
    at_s = table.duration_s("at")
    role = ""
    if kind in (Kind.KILL, Kind.PAUSE) and "role" in table:
        role = table.choice("role", roles if kind is Kind.KILL else _ROLES)
    node, zone, share = _target(table, kind, role, zones) if kind in _NODE_EVENTS else ("", "", 0.0)
    is_outage = kind is Kind.KILL and zone and not share
    made = Event(
        at_s=at_s,
        kind=kind,
        role=role,
        node=node,
        zone=zone,
        share=share,
        notice_s=table.duration_s("notice", 10) if kind is Kind.PREEMPT else 0.0,
        factor=table.number("factor", 4, least=1, above=True) if kind is Kind.SLOW_NODE else 0.0,
        extra_ms=table.number("ms", above=True) if kind is Kind.SLOW_BUCKET else 0.0,
        for_s=table.duration_s("for", above=True) if kind in _LASTING or (is_outage and table.has("for")) else 0.0,
    )
    table.finish()
    return made


def _target(table: Table, kind: Kind, role: str, zones: Sequence[str]) -> tuple[str, str, float]:
    """Return an event's node, zone and share."""
    if role or not zones or (table.has("node") and kind is not Kind.ADD):
        return table.text("node", "" if role else None), "", 0.0
    zone = table.choice("zone", zones) if table.has("zone") else ""
    if kind is Kind.ADD or not (table.has("share") or zone):
        return table.text("node"), zone, 0.0
    share = table.fraction("share", 0)
    if table.has("share") and not share:
        raise table.wrong("share", "above 0")
    if not share and len(zones) == 1:
        raise table.wrong("zone", "one of several zones ('cluster.zones')")
    return "", zone, share


def _check_event_supported(table: Table, event: Event, cluster: LocalCluster | RunningCluster) -> None:
    if isinstance(cluster, LocalCluster):
        if cluster.autoscaled and event.kind is Kind.ADD:
            raise table.wrong("do", "something else, as Ray's autoscaler adds the nodes ('cluster.autoscaled')")
        return
    if event.kind is not Kind.DRAIN:  # other events need access to the cluster's processes
        raise table.wrong("do", "an event supported on a running cluster (drain)")
    if not cluster.address:
        raise table.wrong("do", "omitted unless 'cluster.address' gives the Ray cluster's address")


def _update_live_nodes(table: Table, event: Event, present: set[str]) -> None:
    """Update ``present``, the names of the nodes that are up, for an experiment event that may add or remove a node.

    Raises InvalidError if the event adds a node that is already up, targets one that is down, or removes the head.
    """
    if event.kind is Kind.ADD:
        if event.node in present:
            raise table.wrong("node", f"a name not in use at that time (in use: {', '.join(sorted(present))})")
        present.add(event.node)
        return
    if event.node not in present:
        raise table.wrong("node", f"a node that is up at that time ({', '.join(sorted(present))})")
    if event.kind in _NODE_ENDS and not event.role:
        if event.node == HEAD:
            raise table.wrong("node", f"a node other than '{HEAD}', which runs Ray's GCS")
        present.discard(event.node)
