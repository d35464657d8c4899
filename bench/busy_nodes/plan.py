"""The values that the benchmark's processes exchange. The roles may run another version, so this imports no Raylog."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from typing import Final, NamedTuple

TOPIC: Final = "busy"
GROUPS: Final = 2


class Wal(StrEnum):
    RELAY = "relay"
    """A file WAL and the relay, on a regional file system."""
    FILE = "file"
    """A file WAL on volumes, without the relay."""
    OBJECT = "object"


class Role(StrEnum):
    GATEWAY = "gateway"
    LEADER = "leader"


@dataclass(frozen=True, slots=True, kw_only=True)
class Shape:
    """Each node has its own zone and one leader process."""

    nodes: int = 3
    gateways: int = 2
    """Per node."""
    partitions: int = 126
    """42 for each leader, like 1,000 on 24 nodes."""
    producers: int = 36
    members: int = 12
    """The consumers of each group."""

    def processes(self, role: Role) -> int:
        return self.nodes * (self.gateways if role is Role.GATEWAY else 1)


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """Describes one cluster."""

    tree: Path
    """The sources that the roles run."""
    is_compiled: bool
    wal: Wal
    shape: Shape
    limits: Mapping[str, float]
    is_virtual: bool = True
    clock_factor: float = 10.0
    """Speeds up the clients' clock, because uvloop's timers have whole milliseconds, which would bunch the batches."""


class Process(NamedTuple):
    """A gateway or leader that has started."""

    role: Role
    node: int
    index_in_counts: int
    pid: int
    port: int
    """Where a gateway listens for clients."""


class Load(NamedTuple):
    batch_kib: int
    node_hz: float
    """Batches per second and node."""
    settle_s: float
    measured_s: float


class Counts(NamedTuple):
    """The work of one or more processes."""

    cpu_s: float
    polls: float
    """Iterations of the event loop."""
    socket_writes: float
    between_zones_bytes: float
    ring_writes: float
    wal_writes: float
    ring_reads: float
    wal_reads: float
    fence_reads: float
    written_bytes: float
    read_bytes: float
    """Like the operations and ``written_bytes``, these are the file server's or the volumes'."""
    bucket_bytes: float
    """Written and read."""

    @property
    def file_operations(self) -> float:
        return self.ring_writes + self.wal_writes + self.ring_reads + self.wal_reads + self.fence_reads

    @staticmethod
    def total(parts: Sequence[Counts]) -> Counts:
        return Counts(*map(sum, zip(*parts, strict=True)))

    def since(self, earlier: Counts) -> Counts:
        return Counts(*(now - then for now, then in zip(self, earlier, strict=True)))


@dataclass(frozen=True, slots=True, kw_only=True)
class Sample:
    """What a whole cluster did during one measurement."""

    shape: Shape
    seconds: float
    batches: int
    batch_bytes: int
    fetches: int
    group_requests: int
    """Heartbeats and offset commits."""
    counts: Mapping[Role, Counts]
    produce_s: Sequence[float]
    end_to_end_s: Sequence[float]

    @property
    def produced_bytes(self) -> int:
        return self.batches * self.batch_bytes

    @property
    def total(self) -> Counts:
        return Counts.total(list(self.counts.values()))

    def cores(self, role: Role) -> float:
        """Return the mean utilisation of a role's processes."""
        return self.counts[role].cpu_s / self.seconds / self.shape.processes(role)
