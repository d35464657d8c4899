"""The coefficients of the cost estimate, as the benchmarks have measured them. Tests compare them with bench/results.

- busy-nodes.csv has a file WAL's CPU time per batch, which ranges over its passes, and the relay's traffic.
- cpu.csv has an object WAL's CPU time and the fixed cores, which range over its rounds.
- traffic.csv and compaction-cpu.csv have requests and object compaction, which range over the middle half of the cases.
- fleet-cpu.csv has an object WAL's small batches, consumers and commits, from the same machine as cpu.csv.
"""

from bisect import bisect_left
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from operator import attrgetter
from typing import Final, Literal, NamedTuple, assert_never

from raylog.model.limits.units import KIB
from raylog.model.wal_kinds import WalKind

DataPath = Literal["relay", "file", "object"]
"""A file WAL with the relay, a file WAL without it, or an object WAL."""

BUSY_CPU: Final = "AMD EPYC"
"""The processor of busy-nodes.csv."""
CPU: Final = f"a 2 GHz Intel Xeon for an object WAL, and on an {BUSY_CPU} for the others"
FANOUT: Final = 2
"""The number of consumer groups in the benchmarks."""
TAIL_READS: Final = 1.8
"""How often the leaders of a file WAL sent each byte to gateways in the benchmark."""
BUSY_GATEWAYS: Final = 2
"""The gateways on each of the benchmark's nodes, beside one leader process."""
TLS_ALLOWANCE: Final = 1.25
"""The assumed ratio of the CPU time with TLS to that without. ``Coefficients`` are without TLS."""


def interpolate(sizes_bytes: Sequence[int], values: Sequence[float], size_bytes: float) -> float:
    """Return a batch's value from those of ascending sizes. Smaller batches get the first value, and for larger ones
    the last line continues."""
    above = min(bisect_left(sizes_bytes, size_bytes), len(sizes_bytes) - 1)
    if not above:
        return values[0]
    slope = (values[above] - values[above - 1]) / (sizes_bytes[above] - sizes_bytes[above - 1])
    return values[above] + slope * (size_bytes - sizes_bytes[above])


class BusyNode(NamedTuple):
    """A node at the autoscaler's target load. Times and operations are per batch, and include TLS and two groups."""

    batches_hz: float
    gateway_us: float
    leader_us: float
    lowest_us: float
    highest_us: float
    """The range of both roles' sum."""
    file_operations: float

    @property
    def median_us(self) -> float:
        return self.gateway_us + self.leader_us


BUSY_NODES: Final[Mapping[DataPath, Mapping[int, BusyNode]]] = {
    "relay": {
        KIB: BusyNode(3505, 330, 190, 453, 530, 0.65),
        16 * KIB: BusyNode(2804, 363, 189, 512, 626, 1.06),
        64 * KIB: BusyNode(769, 1142, 587, 1422, 1969, 2.54),
    },
}
"""By batch size."""


class BusyRelay(NamedTuple):
    """The relay's traffic on those nodes: its writes per batch, and bytes per byte produced, with those of the WAL."""

    ring_writes: float
    written_bytes: float
    read_bytes: float
    between_zones_bytes: float


BUSY_RELAY: Final[Mapping[int, BusyRelay]] = {
    KIB: BusyRelay(0.2, 3.24, 2.73, 0.2),
    16 * KIB: BusyRelay(0.18, 1.74, 2.56, 0.021),
    64 * KIB: BusyRelay(0.53, 1.71, 1.95, 0.012),
}
FAR_FEEDS: Final = 11 / 9
"""The gateways of other zones that followed each partition on those nodes."""

# The benchmark's files and bucket are in memory, so the CPU time of the file system and of the S3 client is assumed.
_FILE_OPERATION_S: Final = 30e-6
_FILE_GB_S: Final = 0.5
_BUCKET_GB_S: Final = 2.3


class _Storage(NamedTuple):
    """A role's use of storage: the bytes per byte produced, and its share of the file operations."""

    file_bytes: float = 0.0
    bucket_bytes: float = 0.0
    operations_share: float = 0.0

    def batch_s(self, size_bytes: int, file_operations: float) -> float:
        gb_s = _FILE_GB_S * self.file_bytes + _BUCKET_GB_S * self.bucket_bytes
        return size_bytes * gb_s / 1e9 + _FILE_OPERATION_S * self.operations_share * file_operations


_GATEWAY_AND_LEADER_STORAGE: Final[Mapping[DataPath, tuple[_Storage, _Storage]]] = {
    "relay": (_Storage(2, 0, 0.5), _Storage(5 / 3, 1, 0.5)),
    "file": (_Storage(), _Storage(1, 1, 1)),
    "object": (_Storage(bucket_bytes=8 / 3), _Storage(bucket_bytes=1 / 3)),
}


@dataclass(frozen=True, slots=True)
class CpuCost:
    """The CPU time of one role."""

    cores: float
    """Per busy process, whatever its throughput. Most of it is for the objects of each flush interval."""
    sizes_bytes: tuple[int, ...]
    batches_s: tuple[float, ...]
    """The time of a batch for each of the ascending sizes."""

    def variable_cores(self, bytes_s: float, batch_bytes: float) -> float:
        return bytes_s / batch_bytes * self.batch_s(batch_bytes)

    def batch_s(self, size_bytes: float) -> float:
        return interpolate(self.sizes_bytes, self.batches_s, size_bytes)


class Fit(NamedTuple):
    """A role's CPU time with an object WAL, fitted to batches of at least 10 KiB. ``cores`` serves for every WAL."""

    cores: float
    batch_ms: float
    gb_s: float

    def cost(self, small_batch_us: float) -> CpuCost:
        sizes_bytes = 10 * KIB, 64 * KIB
        times_s = (self.batch_ms / 1000 + size_bytes * self.gb_s / 1e9 for size_bytes in sizes_bytes)
        return CpuCost(self.cores, (KIB, *sizes_bytes), (small_batch_us / 1e6 / TLS_ALLOWANCE, *times_s))


@dataclass(frozen=True, slots=True, kw_only=True)
class RoleCosts:
    """The CPU time of one data path."""

    gateway: CpuCost
    leader: CpuCost
    serves_tail: bool
    """Whether consumers read from the leaders, and not from the bucket."""

    def leader_cores(self, bytes_s: float, batch_bytes: float, tail_reads: float) -> float:
        """Return the leaders' variable CPU time, assuming that receiving a byte costs as much as sending it once."""
        factor = (1 + tail_reads) / (1 + TAIL_READS) if self.serves_tail else 1.0
        return factor * self.leader.variable_cores(bytes_s, batch_bytes)


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Coefficients:
    busy_nodes: Mapping[DataPath, Mapping[int, BusyNode]]
    """Without an entry, a file WAL takes the relay's, and an object WAL the fits, which include a real S3 client."""
    total_us: Callable[[BusyNode], float]
    """Selects the lowest, median or highest CPU time."""
    gateway: Fit
    leader: Fit
    node_cores: float
    """Ray and the controller, per node."""
    compaction_gb_s: float
    """CPU seconds per GB that object compaction rewrites."""
    puts_per_object: float
    """PUTs per slot or upload of an object WAL. Hedged requests, checkpoints and metadata events make it exceed 1."""
    gets_per_read: float
    """GETs each time that a zone's consumers or a compaction job need an object."""

    def roles(self, wal_kind: WalKind, *, has_relay: bool = False) -> RoleCosts:
        path = _data_path(wal_kind, has_relay=has_relay)
        if path == "object" and path not in self.busy_nodes:
            gateway, leader = map(Fit.cost, (self.gateway, self.leader), SMALL_OBJECT_BATCH)
            return RoleCosts(gateway=gateway, leader=leader, serves_tail=False)
        return self._of_busy_nodes(path, self.busy_nodes.get(path) or self.busy_nodes["relay"])

    def _of_busy_nodes(self, path: DataPath, by_size: Mapping[int, BusyNode]) -> RoleCosts:
        """Split the measured CPU time into the fixed cores and the rest, and add the time for storage."""
        sizes, nodes = zip(*sorted(by_size.items()), strict=True)

        def cost(role_us: Callable[[BusyNode], float], cores: float, processes: int, storage: _Storage) -> CpuCost:
            times_s = []
            for size_bytes, node in zip(sizes, nodes, strict=True):
                measured_s = role_us(node) / 1e6 * self.total_us(node) / node.median_us
                with_tls_s = measured_s + storage.batch_s(size_bytes, node.file_operations)
                times_s.append(with_tls_s / TLS_ALLOWANCE - processes * cores / node.batches_hz)
            return CpuCost(cores, sizes, tuple(times_s))

        of_gateways, of_leaders = _GATEWAY_AND_LEADER_STORAGE[path]
        return RoleCosts(
            gateway=cost(attrgetter("gateway_us"), self.gateway.cores, BUSY_GATEWAYS, of_gateways),
            leader=cost(attrgetter("leader_us"), self.leader.cores, 1, of_leaders),
            serves_tail=path != "object",
        )


def _data_path(wal_kind: WalKind, *, has_relay: bool) -> DataPath:
    """A zones WAL has not been measured. It counts as a file WAL, because its records take the same way."""
    match wal_kind:
        case "object":
            return "object"
        case "file" | "zones":
            return "relay" if has_relay else "file"
        case _:
            assert_never(wal_kind)


class ClientCost(NamedTuple):
    """CPU time in the fleet benchmark, with TLS."""

    gateway_us: float
    leader_us: float


SMALL_OBJECT_BATCH: Final = ClientCost(gateway_us=333, leader_us=141)
"""A batch of 1 KiB at the autoscaler's target load, with the fetches, heartbeats and commits of two groups."""
IDLE_CONSUMER: Final = ClientCost(gateway_us=575, leader_us=127)
"""One second of a consumer without records: two fetches from one broker, and a third of a heartbeat."""
COMMIT: Final = ClientCost(gateway_us=172, leader_us=248)
"""One OffsetCommit of six partitions."""

MEDIAN: Final = Coefficients(
    busy_nodes=BUSY_NODES,
    total_us=attrgetter("median_us"),
    gateway=Fit(cores=0.0537, batch_ms=0.473, gb_s=11.9),
    leader=Fit(cores=0.0266, batch_ms=0.164, gb_s=2.27),
    node_cores=0.0324,
    compaction_gb_s=6.23,
    puts_per_object=1.03,
    gets_per_read=1.02,
)
LOW: Final = Coefficients(
    busy_nodes=BUSY_NODES,
    total_us=attrgetter("lowest_us"),
    gateway=Fit(cores=0.0457, batch_ms=0.332, gb_s=9.79),
    leader=Fit(cores=0.0264, batch_ms=0.123, gb_s=0.497),
    node_cores=0.0295,
    compaction_gb_s=5.42,
    puts_per_object=1.01,
    gets_per_read=1.0,
)
HIGH: Final = Coefficients(
    busy_nodes=BUSY_NODES,
    total_us=attrgetter("highest_us"),
    gateway=Fit(cores=0.0543, batch_ms=0.57, gb_s=11.9),
    leader=Fit(cores=0.04, batch_ms=0.202, gb_s=2.33),
    node_cores=0.036,
    compaction_gb_s=12.8,
    puts_per_object=1.06,
    gets_per_read=1.03,
)
