"""The cluster and load of one run, and its settings.

To save memory, each simulated batch is ``scale`` times smaller than the batch that it stands for. All settings have
their defaults, except that these thresholds shrink with the batches:

- every size in the WAL's flush policy and limits, in ``limits.compaction`` and in ``limits.relay``,
- the constants in ``wals.scaled_constants``,
- the limits in ``SCALED_LIMITS``,
- the break-even size of an upload, through the price of a byte between zones.

Caches, buffers and other constants in the code do not shrink. A run with ``scale=1`` shows their effect.
"""

from dataclasses import dataclass, fields, replace
from typing import Final

from raylog.costs import prices
from raylog.model.errors import InvalidError
from raylog.model.limits import Limits
from raylog.model.limits.leader import CompactionLimits
from raylog.model.limits.relay import RelayLimits
from raylog.model.limits.storage import StoreLimits
from raylog.model.limits.units import KIB
from raylog.protocol.gather import BY_REFERENCE_BYTES
from raylog.storage.wals.file_wal import FileWalLimits
from raylog.storage.wals.wal import FlushPolicy
from raylog.storage.wals.wal_class import DEFAULT_OBJECT_POLICY, WalClass, parse_wal_class
from raylog.storage.wals.zone_wal import ZoneWalLimits
from tests.sim.roles import WAL_URLS

ZONES: Final = 3
TOPIC: Final = "events"
REGION: Final = prices.load().region("aws")
SCALED_LIMITS: Final = (
    "gateway.upload_sibling_bytes_max",
    "leader.checkpoint_bytes",
    "leader.plan_run_bytes_max",
    "leader.recent_slots_bytes",
    "store.hedge_bytes_max",
    "store.leadership_bytes_max",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Setup:
    """Nodes and clients are spread evenly over three zones. Rates and counts are those of the whole cluster."""

    nodes: int
    leaders: int
    """The number of nodes with leader processes. The head has none."""
    leaders_per_node: int = 1
    gateways_per_node: int = 2
    mib_s: float
    partitions: int
    skew: float = 0.0
    """The exponent of Zipf's law, by which the partitions share the load."""
    batch_bytes: int = 64 * KIB
    producers: int
    groups: int = 2
    members: int
    """The number of consumers in each group."""
    wal: str = "object"
    file_system: str | None = None
    """``fsx`` or ``efs``, for the relay and a file WAL. Each gateway and leader process then has only one core."""
    interval_ms: int = DEFAULT_OBJECT_POLICY.interval_ms
    """The flush interval of an object WAL."""
    produce_path: str = "auto"
    is_load_balanced: bool = False
    """Whether clients connect through a load balancer in their zone."""
    is_shuffled: bool = False
    """Whether the partitions move to random leaders before the load starts."""
    warm_up_s: float = 6.0
    """A writer hedges no PUT before it has timed 20, which takes five seconds."""
    seconds: float
    compacted_share: float = 1.0
    """The share of the bytes whose compaction is billed. A short run on real hosts ends before it reaches 1."""
    scale: int = 32
    seed: int = 1

    def __post_init__(self) -> None:
        if self.file_system and self.batch_bytes // self.scale <= BY_REFERENCE_BYTES:
            raise InvalidError("Responses would copy such small batches, and not point into the WAL: lower --scale.")

    @classmethod
    def of_size(cls, nodes: int) -> Setup:
        """Return a setup in which each node adds the same load. Small ones run for longer, to reduce their noise."""
        return cls(
            nodes=nodes,
            leaders=nodes - 1,
            mib_s=25 * nodes,
            partitions=25 * nodes,
            producers=2 * nodes,
            members=nodes,
            seconds=max(2, 36 // nodes),
        )

    @property
    def wal_class(self) -> WalClass:
        """The WAL class with its default settings, unscaled."""
        return parse_wal_class(self.wal, WAL_URLS[self.wal])

    @property
    def flush_policy(self) -> FlushPolicy:
        return replace(self.scaled(DEFAULT_OBJECT_POLICY), interval_ms=self.interval_ms)

    @property
    def limits(self) -> Limits:
        defaults = Limits().by_name()
        limits = Limits.from_mapping({name: defaults[name] // self.scale for name in SCALED_LIMITS})
        return replace(limits, compaction=self.scaled(limits.compaction), relay=self.scaled(limits.relay))

    @property
    def broker_configs(self) -> dict[str, str]:
        return {"raylog.price.between.zones.gib": str(REGION.between_zones_gib * self.scale)}

    def scaled[Sizes: (FlushPolicy, CompactionLimits, FileWalLimits, ZoneWalLimits, RelayLimits, StoreLimits)](
        self, sizes: Sizes
    ) -> Sizes:
        names = [each.name for each in fields(sizes) if "bytes" in each.name and getattr(sizes, each.name)]
        return replace(sizes, **{name: getattr(sizes, name) // self.scale for name in names})


PRICED: Final = Setup(
    nodes=3,
    leaders=2,
    leaders_per_node=4,
    gateways_per_node=8,
    mib_s=300,
    partitions=1000,
    producers=12,
    members=6,
    warm_up_s=20,
    seconds=25,
)
"""The setup of docs/cost.md. Its measurement spans one checkpoint of each leader, and the compaction that follows."""
