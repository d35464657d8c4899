"""The input of a simulated run. The defaults are those of the cost estimate and of cluster.yaml."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np
from numpy.typing import NDArray

from raylog.costs import prices
from raylog.costs.prices import FileSystem, Machine, Region
from raylog.lab.experiment import HEAD, Kind
from raylog.lab.shapes import Shape
from raylog.model.config import ClusterConfig
from raylog.model.limits import Limits
from raylog.model.limits.units import KIB
from raylog.model.wal_kinds import EXAMPLE_WAL_URLS
from raylog.scaling.spec import PolicySpec
from raylog.storage.stores.latency_model import S3_STANDARD, LatencyModel
from raylog.storage.wals.wal_class import WalClass, parse_wal_class

type Floats = NDArray[np.float64]
type Ids = NDArray[np.int64]

MACHINE: Final = "c6in.xlarge"
KINDS: Final = frozenset(
    (Kind.ADD, Kind.DRAIN, Kind.PREEMPT, Kind.KILL, Kind.PAUSE, Kind.SLOW_NODE, Kind.SLOW_BUCKET, Kind.GCS_AWAY)
)
"""The events that can be simulated."""
NOT_MODELLED: Final = (
    "latency, client timeouts and limits on requests in flight",
    "memory, and the throughput of the bucket, of WAL volumes and of a file system",
    "slow consumers, and group rebalances",
    "the dip in throughput while partitions move, and the CPU time of transactions, log compaction and idle partitions",
    "a full producer buffer, which also delays that producer's other partitions",
    "work per node that grows with the size of the cluster",
    "imbalance between the gateways of one node",
    "WAL volumes that only some nodes can mount",
    "a cloud that runs out of instances, other Ray jobs, and the loss of the head",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Topic:
    name: str
    partitions: int
    wal: str = "object"
    """One of ``WAL_KINDS``."""
    config: Mapping[str, str] = field(default_factory=dict)

    @property
    def wal_class(self) -> WalClass:
        return parse_wal_class(self.wal, EXAMPLE_WAL_URLS[self.wal])


@dataclass(frozen=True, slots=True)
class Shaped:
    """A function of time that multiplies a shape's rate by ``unit``, such as the size of a record."""

    shape: Shape
    unit: float = 1.0

    def __call__(self, at_s: float) -> float:
        return self.shape.rate(at_s) * self.unit


@dataclass(frozen=True, slots=True, kw_only=True)
class Load:
    """Producers that write to some topics, and the groups that read their records."""

    topics: tuple[str, ...]
    """``series`` and ``shares`` list the partitions of these topics, in this order."""
    bytes_s: Callable[[float], float | Floats]
    """Returns the rate at a given second, or the rates of several series."""
    series: Sequence[int] | None = None
    """The series of each partition, if there are several."""
    shares: Sequence[float] | None = None
    """Each partition's fraction of its series. By default, they are equal."""
    zone_shares: Sequence[float] | None = None
    """The fraction that is produced in each zone. By default, they are equal."""
    batch_bytes: float = 64 * KIB
    groups: int = 2
    read_factor: Callable[[float], float] | None = None
    """Returns how much faster than the producers the groups read at a given second."""
    producers: int = 30
    buffer_bytes: int = 100_000 * KIB
    """What each producer can queue. This is librdkafka's default, with records of 1 KiB."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Event:
    """Like an experiment's event. It applies to ``node``, or else to a ``share`` of the workers in ``zone``.

    ``add`` adds one node without a boot time. Killing a whole zone also moves its clients, and keeps nodes from
    starting there, for ``for_s`` or else for ever. The head always survives.
    """

    at_s: float
    kind: Kind
    label: str = ""
    node: str = ""
    zone: str = ""
    """Empty means any zone."""
    share: float = 0.0
    """With a zone, 0 means the whole zone."""
    role: str = ""
    for_s: float = 0.0
    factor: float = 1.0
    extra_ms: float = 0.0
    notice_s: float = 0.0


def _default_region() -> Region:
    return prices.load().region("aws")


def _default_machine() -> Machine:
    return next(machine for machine in _default_region().machines if machine.name == MACHINE)


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario:
    """A workload and its cluster. It can be pickled if its loads' functions can."""

    topics: tuple[Topic, ...]
    loads: tuple[Load, ...]
    seconds: float
    nodes: int
    """The initial number, including the head. They are spread over the zones in turn."""
    nodes_min: int = 3
    nodes_max: int = 400
    """Unless this exceeds ``nodes_min``, autoscaling is off. The two override ``broker``."""
    zones: tuple[str, ...] = ("a", "b", "c")
    machine: Machine = field(default_factory=_default_machine)
    region: Region = field(default_factory=_default_region)
    file_system: FileSystem | None = None
    """The regional file system that holds the file WAL and the relay."""
    relay: bool = False
    gateways: int = 0
    leaders: int = 0
    """Like ``gateways``, per node. 0 stands for the default of ``raylog start``."""
    cpu_factor: float = 1.0
    """The roles' CPU time, relative to ``raylog.costs.measured``. An Arm machine's allowance is added to it."""
    boot_s: tuple[float, float] = (60, 180)
    process_start_s: float = 5
    idle_s: float = 60
    """How long Ray keeps a drained node."""
    upscaling_speed: float | None = None
    """See ``raylog.lab.model.launches``. With None, every requested node is launched immediately."""
    latency: LatencyModel = S3_STANDARD
    events: tuple[Event, ...] = ()
    spot_losses_per_node_hour: float = 0.0
    spot_notice_s: float = 120
    noise: float = 0.03
    """The load's relative standard deviation."""
    keeps_backlog: bool = True
    """Whether applications later send the records that did not fit into their producers' buffers, or drop them."""
    broker: Mapping[str, str] = field(default_factory=dict)
    limits: Limits = field(default_factory=Limits)
    policy: PolicySpec | None = None
    overrules_policy: bool = True
    """Whether the controller keeps the reserve for a lost zone against ``policy``, as a real one does."""
    start_ms: int = 1_767_571_200_000
    """The wall clock when the load begins. The default is midnight UTC on a Monday."""
    tick_s: float = 2
    quiet_rounds: int = 6
    """See ``raylog.lab.model.pace``. With 1, every report is simulated."""
    seed: int = 1

    @property
    def partitions(self) -> int:
        return sum(topic.partitions for topic in self.topics)

    @property
    def can_hang(self) -> bool:
        """Whether a leader process may hang, which only its missing heartbeats reveal."""
        return any(event.kind is Kind.PAUSE and (event.role == "leader" or event.node == HEAD) for event in self.events)

    @property
    def wals(self) -> tuple[str, ...]:
        return tuple(sorted({topic.wal for topic in self.topics}))

    @property
    def gateways_per_node(self) -> int:
        return self.gateways or ClusterConfig().gateways_on(self.machine.cpus)

    @property
    def leaders_per_node(self) -> int:
        """For each WAL class."""
        return self.leaders or ClusterConfig().leaders_on(self.machine.cpus)
