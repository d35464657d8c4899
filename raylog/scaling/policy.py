"""What a scaling policy sees and returns, and the default policy."""

from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import takewhile
from math import ceil, inf
from typing import Final, Protocol

_RECENT: Final = 0.75
"""The part of the scale-down delay whose highest need is the new size."""
_DIP_FACTOR: Final = 2
_DELAY_FACTOR_MAX: Final = 3
_DELAY_S_MAX: Final = 900.0
_DIPS_KEPT: Final = 6
"""A dip is remembered for this multiple of the longest delay."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Observation:
    """The cluster at one point in time. Node counts include Ray's head. Every field has a default, for tests."""

    time_s: float = 0.0
    """Unix time. Use it in place of the system's clock, which does not follow a simulation."""
    monotonic_s: float = 0.0
    """Monotonic time, for durations."""
    nodes: int = 1
    """The nodes that serve, without those that are booting or draining."""
    nodes_by_zone: Mapping[str, int] = field(default_factory=dict)
    """The serving nodes that have a zone."""
    wanted: int = 1
    """The previous decision, after the limits were applied. It exceeds ``nodes`` while nodes boot."""
    demand: float = 0.0
    """The load on the busiest resource, in nodes at the target utilisation."""
    needed: int = 1
    """The nodes that the load needs now: ``demand`` rounded with a tolerance, and enough for each zone and for the loss
    of one. It ignores ``nodes_min`` and ``nodes_max``."""
    utilisation: Mapping[str, float] = field(default_factory=dict)
    """The mean utilisation of ``gateways``, ``leaders`` (of the busiest WAL class) and ``cpu``. Above 1, work waits."""
    is_measured: bool = True
    """False while a process has not reported, so that the load may be higher than it appears."""
    nodes_min: int = 1
    nodes_max: int = 100
    up_s: float = 15.0
    """The limit ``scaling.up_s``."""
    down_s: float = 300.0
    """The limit ``scaling.down_s``."""

    @property
    def time(self) -> datetime:
        """``time_s`` in UTC."""
        return datetime.fromtimestamp(self.time_s, UTC)


class ScalingPolicy(Protocol):
    """A class with this method is a policy. Its constructor receives the configured options as keyword arguments."""

    def decide(self, cluster: Observation) -> float:
        """Return the number of nodes that should serve. The controller rounds it up, applies the node limits and the
        reserve for a lost zone, and chooses the zones and the nodes to drain."""
        ...


class DefaultPolicy(ScalingPolicy):
    """Follows ``needed``: upwards after ``up_s``, and downwards after ``down_s``, or later if the load tends to return.
    It keeps a history, so a policy that builds on it should pass it every observation."""

    # Private, and without a constructor, so that subclasses are free in their own.
    __window: Window | None = None
    __wanted = 0

    def decide(self, cluster: Observation) -> float:
        if self.__window is None:
            self.__wanted = cluster.nodes
            self.__window = Window(cluster.nodes)
        needed = min(max(cluster.needed, cluster.nodes_min), cluster.nodes_max)
        if not cluster.is_measured:
            needed = max(needed, self.__wanted)
        self.__wanted = self.__window.settle(
            cluster.monotonic_s, self.__wanted, needed, up_s=cluster.up_s, down_s=cluster.down_s
        )
        return self.__wanted


class Window:
    """Smooths the desired node count, like the stabilisation window of Kubernetes' HorizontalPodAutoscaler.

    The cluster grows only if more nodes were needed throughout a short period. It shrinks only if fewer were needed
    throughout a long period. Measured load is a moving average, which lags behind a change. The new size therefore
    ignores the start of either period, so that one change of the load gives one step.

    If the load has recently returned after a dip, the long period lasts twice as long as that dip, within a limit.
    """

    def __init__(self, first: int) -> None:
        """``first`` is the initial node count, which is also the minimum until the scale-down delay has passed."""
        self._first = first
        self._needs: deque[tuple[float, int]] = deque()
        self._dips = _Dips()

    def settle(self, now_s: float, present: int, need: int, *, up_s: float, down_s: float) -> int:
        """Record that the load now requires ``need`` nodes, and return the new target node count.

        ``present`` is the current node count. The target exceeds it only if more nodes were needed throughout the last
        ``up_s`` seconds. The target is below it only if fewer were needed for at least ``down_s`` seconds.
        """
        if not self._needs:
            self._needs.append((now_s, self._first))
        self._needs.append((now_s, need))
        delay_s_max = max(down_s, min(_DELAY_FACTOR_MAX * down_s, _DELAY_S_MAX))
        while self._needs[0][0] < now_s - max(up_s, delay_s_max):
            self._needs.popleft()
        lasting = min(self._since(now_s - up_s))
        dip_s = self._dips.longest_s(now_s, ceil(lasting), delay_s_max)
        delay_s = min(max(down_s, _DIP_FACTOR * dip_s), delay_s_max)
        if lasting > present:
            return need
        if max(self._since(now_s - delay_s)) < present:
            return max(self._since(now_s - _RECENT * delay_s))
        return present

    def _since(self, start_s: float) -> Iterator[int]:
        return (need for _, need in takewhile(lambda sample: sample[0] >= start_s, reversed(self._needs)))


class _Dips:
    """Remembers for how long nodes were unneeded before the load returned."""

    def __init__(self) -> None:
        self._need = 0
        self._unneeded_s: dict[int, float] = {}
        """Since when each size above the present need has been too large."""
        self._dips: deque[tuple[float, float]] = deque()
        """The end and the duration of recent dips."""

    def longest_s(self, now_s: float, need: int, dip_s_max: float) -> float:
        """Record the present need, and return the duration of the longest recent dip of at most ``dip_s_max``."""
        self._unneeded_s |= dict.fromkeys(range(need + 1, self._need + 1), now_s)
        ended = [now_s - self._unneeded_s.pop(size, -inf) for size in range(self._need + 1, need + 1)]
        self._need = need
        if dip_s := max((one for one in ended if one <= dip_s_max), default=0.0):
            self._dips.append((now_s, dip_s))
        while self._dips and self._dips[0][0] < now_s - _DIPS_KEPT * dip_s_max:
            self._dips.popleft()
        return max((dip_s for _, dip_s in self._dips), default=0.0)
