"""The input and the output of a run."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from raylog.model.limits import KIB, Limits

Rates = NDArray[np.float64]
"""Bytes per second."""
Ids = NDArray[np.int64]

ZONES: Final = ("a", "b", "c")
TOPIC: Final = "events"


class Preemption(NamedTuple):
    at_s: int
    share: float
    """The fraction of the workers that is lost."""
    notice_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario:
    """A workload and its cluster. The defaults are those of the cost estimate and of cluster.yaml."""

    load: Callable[[float], Rates]
    """Returns what the producers offer at a given second, by zone and partition."""
    seconds: int
    nodes: int
    """The initial number, including the head."""
    preemptions: tuple[Preemption, ...] = ()
    noise: float = 0.03
    """The load's relative standard deviation."""
    batch_bytes: int = 64 * KIB
    buffer_bytes: int = 100_000 * KIB
    """What each producer can queue. This is librdkafka's default, with records of 1 KiB."""
    groups: int = 2
    read_factor: Callable[[float], float] = lambda _: 1.0
    """Returns how much faster than the producers the groups read at a given second."""
    cpu_factor: float = 1.0
    """The roles' CPU time, relative to ``raylog.costs.measured``."""
    cpus: int = 4
    nodes_min: int = 3
    nodes_max: int = 400
    boot_s: tuple[float, float] = (60, 180)
    start_s: float = 5
    """How long a role's process takes to start."""
    idle_s: float = 900
    """How long Ray keeps a drained node."""
    tick_s: int = 2
    limits: Limits = field(default_factory=Limits)
    seed: int = 1

    @property
    def partitions(self) -> int:
        return len(self.load(0)[0])


class Sample(NamedTuple):
    """The cluster during one tick."""

    at_s: float
    offered_bytes_s: float
    served_bytes_s: float
    serving: int
    billed: int
    """Includes the nodes that are booting or drained."""
    busiest_gateway: float
    """Like the next two, in cores that the offered load needs."""
    mean_gateway: float
    busiest_leader: float
    moves: int
    """Like ``drains``, a total since the start."""
    drains: int

    @property
    def is_overloaded(self) -> bool:
        return max(self.busiest_gateway, self.busiest_leader) > 1
