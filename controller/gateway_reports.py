"""Keeps the gateways' latest reports in memory: load for balancing and autoscaling, and producers and cross-zone
traffic for ``raylog doctor`` and the console."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from math import inf
from statistics import fmean
from typing import Final

from raylog.model.limits.controller import stretch
from raylog.model.load import GatewayLoad
from raylog.model.routing import BrokerEndpoint
from raylog.model.runtime.clock import Clock

_KEPT_REPORTS: Final = 3
"""The number of reporting intervals after which a report expires, since its gateway may have exited."""
_MEANS_S: Final = 1.0
"""How long the mean CPU usages are reused, so that a report need not visit all others."""


class _Latest[T]:
    """The latest report of each gateway."""

    def __init__(self, clock: Clock, report_s: float) -> None:
        self._clock = clock
        self._kept_s = _KEPT_REPORTS * report_s
        self._reports: dict[tuple[str, int], tuple[float, T]] = {}
        """Reports with their expiry times, oldest first."""
        self._by_node: dict[str, list[T]] | None = None

    def put(self, node: str, index: int, report: T) -> None:
        now_s, reports = self._clock.monotonic(), self._reports
        ends_s = now_s + self._kept_s * stretch(len(reports))
        reports.pop((node, index), None)
        reports[node, index] = ends_s, report
        self._by_node = None
        self._forget_old(now_s)

    def all(self) -> list[tuple[str, T]]:
        """Return the unexpired reports, each with its node."""
        self._forget_old(self._clock.monotonic())
        return [(node, report) for (node, _), (_, report) in self._reports.items()]

    def by_node(self) -> Mapping[str, list[T]]:
        self._forget_old(self._clock.monotonic())
        if self._by_node is None:
            self._by_node = {}
            for (node, _), (_, report) in self._reports.items():
                self._by_node.setdefault(node, []).append(report)
        return self._by_node

    def _forget_old(self, now_s: float) -> None:
        while self._reports and next(iter(self._reports.values()))[0] <= now_s:
            del self._reports[next(iter(self._reports))]
            self._by_node = None


class GatewayReports:
    """Receives the gateways' periodic reports on CPU usage, producers and cross-zone traffic, and serves the latest
    ones."""

    def __init__(self, clock: Clock, report_s: float, brokers: Callable[[], Iterable[BrokerEndpoint]] = tuple) -> None:
        """``report_s`` is the gateways' reporting interval, which lengthens when there are thousands of them.
        ``brokers`` returns the advertised brokers."""
        self._clock = clock
        self._brokers = brokers
        self._means: dict[str, tuple[float, float]] = {}
        self._means_at_s = -inf
        self._loads = _Latest[tuple[float, GatewayLoad]](clock, report_s)
        self._producers = _Latest[Sequence[Mapping[str, object]]](clock, report_s)
        self._crossings = _Latest[Sequence[Mapping[str, object]]](clock, report_s)

    async def report_gateway(
        self, node_id: str, index: int, cpu: float, load: GatewayLoad
    ) -> tuple[float, float] | None:
        self._loads.put(node_id, index, (cpu, load))
        if (now_s := self._clock.monotonic()) - self._means_at_s >= _MEANS_S:
            self._means, self._means_at_s = self._mean_busy(), now_s
        return self._means.get(node_id)

    def _mean_busy(self) -> dict[str, tuple[float, float]]:
        busy = {node: [load.busy for _, load in loads] for node, loads in self._loads.by_node().items()}
        zones = {broker.node_id: broker.rack for broker in self._brokers() if broker.node_id in busy}
        by_zone: dict[str | None, list[float]] = {}
        for node, zone in zones.items():
            by_zone.setdefault(zone, []).extend(busy[node])
        means = {zone: fmean(own) for zone, own in by_zone.items()}
        return {node: (fmean(busy[node]), means[zone]) for node, zone in zones.items()}

    async def report_producers(self, node_id: str, index: int, producers: Sequence[Mapping[str, object]]) -> None:
        self._producers.put(node_id, index, producers)

    async def producers(self) -> list[dict[str, object]]:
        return [dict(one) for _, producers in self._producers.all() for one in producers]

    async def report_crossings(self, node_id: str, index: int, crossings: Sequence[Mapping[str, object]]) -> None:
        self._crossings.put(node_id, index, crossings)

    async def crossings(self) -> list[dict[str, object]]:
        return [dict(one) for _, crossings in self._crossings.all() for one in crossings]

    def cpus(self) -> Mapping[str, list[float]]:
        """Return each gateway's CPU usage in cores, by node."""
        return {node: [cpu for cpu, _ in own] for node, own in self._loads.by_node().items()}

    def loads(self) -> Mapping[str, list[GatewayLoad]]:
        """Return each gateway's load, by node."""
        return {node: [load for _, load in own] for node, own in self._loads.by_node().items()}
