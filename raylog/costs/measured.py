"""The coefficients of the cost estimate, as the benchmarks have measured them. Tests compare them with bench/results.

Those of gateways, leaders and nodes are from cpu.csv, and range from its lowest to its highest round. A file WAL's are
from cpu-relay.csv, and range over its loads. The others are from compaction-cpu.csv and traffic.csv, and range over the
middle half of their cases. Those of consumers and commits are from the fleet benchmark, and have no range.
"""

from dataclasses import dataclass, replace
from typing import Final, NamedTuple

CPU: Final = "hyperthreads of a 2 GHz Intel Xeon"
FANOUT: Final = 2
"""The number of consumer groups in the benchmarks."""
TAIL_READS: Final = 2
"""How often the leaders of a file WAL sent each byte to consumers in the benchmarks."""


@dataclass(frozen=True, slots=True)
class CpuCost:
    """The CPU time of one role."""

    cores: float
    """Per busy process, whatever its throughput. Most of it is for the objects of each flush interval."""
    batch_ms: float
    gb_s: float

    def variable_cores(self, bytes_s: float, batch_bytes: float) -> float:
        return bytes_s * (self.gb_s / 1e9 + self.batch_ms / 1000 / batch_bytes)


@dataclass(frozen=True, slots=True, kw_only=True)
class RoleCosts:
    """The CPU time of the data path with one kind of WAL."""

    gateway: CpuCost
    leader: CpuCost
    serves_tail: bool = False
    """Whether consumers read from the leaders, and not from the bucket."""

    def leader_cores(self, bytes_s: float, batch_bytes: float, tail_reads: float) -> float:
        """Return the leaders' variable CPU time, assuming that receiving a byte costs as much as sending it once."""
        factor = (1 + tail_reads) / (1 + TAIL_READS) if self.serves_tail else 1.0
        return factor * self.leader.variable_cores(bytes_s, batch_bytes)


@dataclass(frozen=True, slots=True, kw_only=True)
class BatchTimes:
    """A file WAL's CPU time per batch, with the fetches that it causes. These values are fitted with the object WAL's
    times per process and per GB, so they hold all of the difference."""

    gateway_ms: float
    leader_ms: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Coefficients:
    gateway: CpuCost
    leader: CpuCost
    """Like ``gateway``, with an object WAL."""
    file: BatchTimes
    """Measured with the relay, and assumed to be the same without it."""
    node_cores: float
    """Ray and the controller, per node."""
    compaction_gb_s: float
    """CPU seconds per GB that object compaction rewrites."""
    puts_per_object: float
    """PUTs per slot or upload of an object WAL. Hedged requests, checkpoints and metadata events make it exceed 1."""
    gets_per_read: float
    """GETs each time that a zone's consumers or a compaction job need an object."""

    def roles(self, wal_kind: str) -> RoleCosts:
        """A zones WAL has not been measured. It counts as a file WAL, because its records take the same way."""
        if wal_kind == "object":
            return RoleCosts(gateway=self.gateway, leader=self.leader)
        return RoleCosts(
            gateway=replace(self.gateway, batch_ms=self.file.gateway_ms),
            leader=replace(self.leader, batch_ms=self.file.leader_ms),
            serves_tail=True,
        )


class ClientCost(NamedTuple):
    """CPU time that a consumer causes apart from its records. Unlike the other coefficients, it includes TLS."""

    gateway_us: float
    leader_us: float


IDLE_CONSUMER: Final = ClientCost(gateway_us=1106, leader_us=700)
"""One second of a consumer without records: two fetches, and a third of a heartbeat."""
IDLE_CONSUMER_LEADERS: Final = 2
"""The number of leader processes that had this consumer's partitions."""
COMMIT: Final = ClientCost(gateway_us=462, leader_us=760)
"""One OffsetCommit of six partitions."""

MEDIAN: Final = Coefficients(
    gateway=CpuCost(cores=0.0537, batch_ms=0.473, gb_s=11.9),
    leader=CpuCost(cores=0.0266, batch_ms=0.164, gb_s=2.27),
    file=BatchTimes(gateway_ms=2.37, leader_ms=1.98),
    node_cores=0.0324,
    compaction_gb_s=6.23,
    puts_per_object=1.03,
    gets_per_read=1.02,
)
LOW: Final = Coefficients(
    gateway=CpuCost(cores=0.0457, batch_ms=0.332, gb_s=9.79),
    leader=CpuCost(cores=0.0264, batch_ms=0.123, gb_s=0.497),
    file=BatchTimes(gateway_ms=1.36, leader_ms=1.83),
    node_cores=0.0295,
    compaction_gb_s=5.42,
    puts_per_object=1.01,
    gets_per_read=1.0,
)
HIGH: Final = Coefficients(
    gateway=CpuCost(cores=0.0543, batch_ms=0.57, gb_s=11.9),
    leader=CpuCost(cores=0.04, batch_ms=0.202, gb_s=2.33),
    file=BatchTimes(gateway_ms=2.57, leader_ms=2.46),
    node_cores=0.036,
    compaction_gb_s=12.8,
    puts_per_object=1.06,
    gets_per_read=1.03,
)
