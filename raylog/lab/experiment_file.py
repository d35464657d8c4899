"""Parses a YAML experiment file into an ``Experiment``. docs/guides/lab.md describes the keys.

Each error is one sentence that names the file, the key and the expected value.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import yaml

from raylog.lab.experiment import (
    HEAD,
    SOURCE,
    WAL_CLASSES,
    Event,
    Experiment,
    Kind,
    Load,
    LocalCluster,
    RunningCluster,
    Topics,
    Writes,
)
from raylog.lab.shapes import Diurnal, Shape, Spike, Steady
from raylog.model.config import HostPort
from raylog.model.errors import InvalidError
from raylog.model.limits import Limits
from raylog.model.text.text_files import text_of
from raylog.storage.stores.latency_model import LATENCY_MODELS

_SHAPES: Final = ("steady", "spike", "diurnal", "skewed")
_ROLES: Final = ("leader", "gateway", "controller")
_NODES_MAX: Final = 20
_MOVE_IN: Final = (Kind.LINK, Kind.RESTART_CLIENTS, Kind.PROMOTE)
_MOVE_OUT: Final = (Kind.EXPORT, Kind.RESTART_CLIENTS)
_NODE_EVENTS: Final = frozenset((Kind.ADD, Kind.DRAIN, Kind.PREEMPT, Kind.KILL, Kind.PAUSE, Kind.SLOW_NODE))
_LASTING: Final = frozenset((Kind.PAUSE, Kind.SLOW_NODE, Kind.SLOW_BUCKET, Kind.GCS_AWAY, Kind.DATA_JOB))
_NODE_ENDS: Final = frozenset((Kind.KILL, Kind.PREEMPT))


class Table:
    """A YAML mapping with validating accessors. Call ``finish`` after reading all keys to reject unknown ones."""

    def __init__(self, value: object, file: str, place: str = "") -> None:
        self.file = file
        self._place = place
        if not isinstance(value, Mapping):
            what = f"'{place}'" if place else "The experiment"
            raise InvalidError(f"{file}: {what} must be a table of keys and values, not {_shown(value)}.")
        self._values = value
        self._asked: dict[str, None] = {}

    def __iter__(self) -> Iterator[str]:
        return map(str, self._values)

    def text(self, key: str, default: str | None = None) -> str:
        value = self._get(key, default)
        if not isinstance(value, str) or (not value and default is None):
            raise self.wrong(key, "a string")
        return value.strip()

    def choice(self, key: str, choices: Iterable[str], default: str | None = None) -> str:
        value = self._get(key, default)
        if value not in choices:
            raise self.wrong(key, f"one of {', '.join(choices)}")
        return str(value)

    def number(self, key: str, default: float | None = None, *, least: float = 0.0, above: bool = False) -> float:
        value = self._get(key, default)
        if isinstance(value, bool) or not isinstance(value, int | float) or not least <= value < float("inf"):
            raise self.wrong(key, f"a number, {least:g} or more")
        if above and value <= least:
            raise self.wrong(key, f"a number above {least:g}")
        return float(value)

    def whole(self, key: str, default: int | None = None, *, least: int = 0) -> int:
        value = self._get(key, default)
        if isinstance(value, bool) or not isinstance(value, int) or value < least:
            raise self.wrong(key, f"a whole number, {least} or more")
        return value

    def texts(self, key: str) -> tuple[str, ...]:
        value = self._get(key, ())
        if isinstance(value, str) or not isinstance(value, Sequence) or not all(isinstance(one, str) for one in value):
            raise self.wrong(key, "a list of strings")
        return tuple(value)

    def settings(self, key: str) -> dict[str, str]:
        """Return Kafka settings by name, converting numbers and booleans to strings."""
        value = self._get(key, {})
        if not isinstance(value, Mapping) or not all(isinstance(one, str | int | float) for one in value.values()):
            raise self.wrong(key, "a table of setting names and values")
        return {str(name): str(one).lower() if isinstance(one, bool) else str(one) for name, one in value.items()}

    def table(self, key: str) -> "Table":
        """Return the table under the key. Empty if the key is missing."""
        return Table(self._get(key, {}), self.file, self._at(key))

    def tables(self, key: str, *, least: int) -> list["Table"]:
        value = self._get(key, [] if least == 0 else None)
        if isinstance(value, str) or not isinstance(value, Sequence) or len(value) < least:
            raise self.wrong(key, f"a list of {f'at least {least}' if least else 'any number of'} tables")
        return [Table(one, self.file, f"{self._at(key)}[{number}]") for number, one in enumerate(value)]

    def finish(self) -> None:
        """Raise InvalidError if the mapping has a key that was never read."""
        for key in self._values:
            if key not in self._asked:
                where = f" in '{self._place}'" if self._place else ""
                raise InvalidError(f"{self.file}: unknown key '{key}'{where}; valid keys are {', '.join(self._asked)}.")

    def wrong(self, key: str, wanted: str) -> InvalidError:
        """Return the error for a missing or invalid value."""
        if key not in self._values:
            return InvalidError(f"{self.file}: '{self._at(key)}' is missing: it must be {wanted}.")
        return InvalidError(f"{self.file}: '{self._at(key)}' must be {wanted}, not {_shown(self._values[key])}.")

    def _get(self, key: str, default: Any) -> Any:
        self._asked[key] = None
        value = self._values.get(key)
        if value is not None:
            return value
        if default is None:
            raise self.wrong(key, "given")
        return default

    def _at(self, key: str) -> str:
        return f"{self._place}.{key}" if self._place else key


def _shown(value: object) -> str:
    if value is None:
        return "nothing"
    if isinstance(value, Mapping):
        return "a table"
    return repr(value) if isinstance(value, str | int | float) else "a list"


def load(path: Path) -> Experiment:
    """Read an experiment from its YAML file. Raises InvalidError if the file is unreadable or invalid."""
    try:
        data = path.read_bytes()
    except OSError as error:
        raise InvalidError(
            f"The experiment {path} cannot be read ({error.strerror}): name a file, or one that 'raylog lab list' "
            "shows."
        ) from error
    return parse(text_of(data, f"The experiment {path}"), path.stem, str(path))


def parse(text: str, name: str, file: str) -> Experiment:
    """Parse an experiment from YAML text. Raises InvalidError if the text is invalid. ``file`` is the file name to show
    in error messages."""
    try:
        top = Table(yaml.safe_load(text), file)
    except yaml.YAMLError as error:
        raise InvalidError(f"{file} is not valid YAML: {_yaml_problem(error)}.") from error
    cluster = _cluster(top.table("cluster"))
    moves_from = _source(top, cluster)
    topics = tuple(_topics(table, cluster, moves_from) for table in top.tables("topics", least=1))
    seconds = top.number("seconds", above=True)
    experiment = Experiment(
        name=name,
        title=top.text("title", name),
        about=" ".join(top.text("about", "").split()),
        seconds=seconds,
        seed=top.whole("seed", 1),
        cluster=cluster,
        topics=topics,
        loads=tuple(_load(table, topics, seconds) for table in top.tables("load", least=1)),
        events=_events(top, cluster, seconds, moves_from),
        source=text,
        moves_from=moves_from,
    )
    top.finish()
    for topic, times in Counter(name for one in topics for name in one.names).items():
        if times > 1:
            raise InvalidError(f"{file}: there are two topics named '{topic}': rename one of them.")
    return experiment


def _yaml_problem(error: yaml.YAMLError) -> str:
    if isinstance(error, yaml.MarkedYAMLError) and error.problem_mark is not None:
        return f"{error.problem or error.context} in line {error.problem_mark.line + 1}"
    return " ".join(str(error).split())


def _cluster(table: Table) -> LocalCluster | RunningCluster:
    kind = table.choice("kind", ("local", "running"), "local")
    made = _local(table) if kind == "local" else _running(table)
    table.finish()
    return made


def _local(table: Table) -> LocalCluster:
    further = table.whole("autoscaled", 0)
    count = table.whole("nodes", 1 if further else 2, least=1)
    if count + further > _NODES_MAX:
        raise table.wrong("nodes", f"at most {_NODES_MAX}, as all nodes run on this machine")
    if further and count > 1:
        raise table.wrong("nodes", "1, as Ray's autoscaler starts all others ('cluster.autoscaled')")
    limits = _limits(table.table("limits"))
    names = tuple(chr(ord(HEAD) + number) for number in range(count + further))
    return LocalCluster(
        nodes=names[:count],
        autoscaled=names[count:],
        latency=table.choice("latency", ("none", *LATENCY_MODELS), "none").removeprefix("none"),
        options={key: table.whole(key) for key in ("leaders", "gateways", "spares") if key in table},
        broker=table.settings("broker"),
        limits=limits,
        earlier=_sources(table),
    )


def _sources(table: Table) -> str:
    folder = table.text("earlier", "")
    if folder and not Path(folder, "raylog").is_dir():
        raise table.wrong("earlier", "a folder with the sources of an earlier Raylog")
    return folder


def _limits(table: Table) -> dict[str, dict[str, float]]:
    limits = {group: _numbers(table.table(group)) for group in table}
    try:
        Limits.from_mapping(limits)
    except InvalidError as error:
        raise InvalidError(f"{table.file}: 'cluster.limits' is invalid. {error}") from error
    return limits


def _numbers(table: Table) -> dict[str, float]:
    """Return a YAML mapping's values by key. All must be numbers, and whole numbers are returned as ints."""
    numbers = {key: table.number(key) for key in table}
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


def _topics(table: Table, cluster: LocalCluster | RunningCluster, moves_from: str) -> Topics:
    is_local = isinstance(cluster, LocalCluster) and not moves_from
    if moves_from and "wal" in table:
        raise table.wrong("wal", "left out, as linked topics get the cluster's default")
    made = Topics(
        name=table.text("name"),
        count=table.whole("count", 1, least=1),
        partitions=table.whole("partitions", 1, least=1),
        wal=table.choice("wal", WAL_CLASSES, WAL_CLASSES[0]) if is_local else table.text("wal", ""),
        config=table.settings("config"),
        begins_at=table.whole("begins_at", 0),
    )
    table.finish()
    return made


def _load(table: Table, topics: Iterable[Topics], seconds: float) -> Load:
    shape = table.choice("shape", _SHAPES, "steady")
    made = Load(
        topics=table.choice("topic", [one.name for one in topics]),
        shape=_shape(table, shape, seconds),
        skew=table.number("skew", 1.0) if shape == "skewed" else 0.0,
        record_bytes=table.whole("record_bytes", 512, least=1),
        producers=table.whole("producers", 1, least=1),
        linger_ms=table.number("linger_ms", 5),
        members=table.whole("members", 1),
        writes=Writes(table.choice("writes", [one.value for one in Writes], Writes.IDEMPOTENT.value)),
    )
    table.finish()
    return made


def _shape(table: Table, shape: str, seconds: float) -> Shape:
    rate = table.number("rate", above=True)
    if shape not in ("spike", "diurnal"):
        return Steady(per_second=rate)
    peak = table.number("peak", above=True)
    if shape == "spike":
        return Spike(per_second=rate, peak=peak, from_s=table.number("from"), for_s=table.number("for", above=True))
    return Diurnal(per_second=rate, peak=peak, period_s=table.number("period", seconds, above=True))


def _events(top: Table, cluster: LocalCluster | RunningCluster, seconds: float, moves_from: str) -> tuple[Event, ...]:
    """Parse an experiment's events, and return them sorted by time. Raises InvalidError if an event cannot run as
    scheduled, for example because its node is down at that time or the migration steps are out of order."""
    present = set(cluster.nodes) if isinstance(cluster, LocalCluster) else None
    roles = (*_ROLES, SOURCE) if moves_from else _ROLES
    events = {table: _event(table, roles) for table in top.tables("events", least=0)}
    events = dict(sorted(events.items(), key=lambda item: item[1].at_s))
    for table, event in events.items():
        if event.at_s >= seconds:
            raise table.wrong("at", f"before the end of the load, below {seconds:g}")
        _check_event_supported(table, event, cluster)
        if present is not None and event.node:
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


def _event(table: Table, roles: Sequence[str]) -> Event:
    """Parse one entry of an experiment's ``events`` list.

    A kill or pause that names one of ``roles``, such as leader, may omit the node to target such a process on any node.
    """
    kind = Kind(table.choice("do", [kind.value for kind in Kind]))
    at_s = table.number("at")
    role = ""
    if kind in (Kind.KILL, Kind.PAUSE) and "role" in table:
        role = table.choice("role", roles if kind is Kind.KILL else _ROLES)
    made = Event(
        at_s=at_s,
        kind=kind,
        role=role,
        node=table.text("node", "" if role else None) if kind in _NODE_EVENTS else "",
        notice_s=table.number("notice", 10) if kind is Kind.PREEMPT else 0.0,
        factor=table.number("factor", 4, least=1, above=True) if kind is Kind.SLOW_NODE else 0.0,
        extra_ms=table.number("ms", above=True) if kind is Kind.SLOW_BUCKET else 0.0,
        for_s=table.number("for", above=True) if kind in _LASTING else 0.0,
    )
    table.finish()
    return made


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
