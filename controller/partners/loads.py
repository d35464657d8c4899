"""Estimates the cores that one zone's gateways spend on each shard of each leader.

A shard's work is summed over the zone, and converted to cores by one factor. The result therefore does not depend on
which broker serves the shard, and stays valid while clients are still following a change of partners.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from itertools import chain
from statistics import fmean, median_high
from typing import Final

from raylog.model.ids import LeaderId
from raylog.model.load import SATURATED, GatewayLoad
from raylog.model.partners import SHARDS

ShardLoads = Mapping[LeaderId, Sequence[float]]
NO_LOAD: Final = (0.0,) * SHARDS
_SATURATION_SAMPLES: Final = 360
"""The number of samples for which a saturation is remembered, by default an hour. Its cause may have passed by then."""


class ZoneLoads:
    def __init__(self, work_min: float) -> None:
        """The zone counts as idle while its work is below ``work_min``."""
        self._work_min = work_min
        self._counts: tuple[dict[str, int], ...] = ({}, {})
        """The number of reporting gateways by node, in the previous and the latest sample."""
        self._usual_count = 1
        self.recent: ShardLoads = {}
        """A moving average in which the latest sample counts half. Empty if the zone is idle."""
        self.peaks: dict[LeaderId, Sequence[float]] = {}
        """Each leader's highest load since this was last cleared. Under a CPU quota, a relieved broker seems almost
        idle, so this also counts work at its cost during the last saturation."""
        self._saturated_cores_per_work = 0.0
        self._samples_since_saturation = 0

    def sample(self, reports: Mapping[str, Sequence[GatewayLoad]]) -> None:
        """Add the latest reports of the zone's gateways, by node."""
        self._counts = self._counts[1], {node: len(own) for node, own in reports.items()}
        self._usual_count = median_high(self._counts[1].values() or (1,))
        cores_per_work = self._calibrate(reports.values())
        latest = _cores(reports.values(), cores_per_work)
        if 0 < cores_per_work < self._saturated_cores_per_work:
            self._raise_peaks(_cores(reports.values(), self._saturated_cores_per_work))
        if latest and self.recent:
            for leader_id in self.recent.keys() | latest.keys():
                pairs = zip(self.recent.get(leader_id, NO_LOAD), latest.get(leader_id, NO_LOAD), strict=True)
                latest[leader_id] = [(old + new) * 0.5 for old, new in pairs]
        self.recent = latest
        self._raise_peaks(latest)

    def gateways(self, node: str) -> int:
        """Return a node's number of gateways. A new node counts as a usual one until all of them can have reported."""
        return max(counts.get(node, self._usual_count) for counts in self._counts)

    def _raise_peaks(self, latest: ShardLoads) -> None:
        for leader_id, loads in latest.items():
            if sum(loads) > sum(self.peaks.setdefault(leader_id, NO_LOAD)):
                self.peaks[leader_id] = loads

    def _calibrate(self, nodes: Collection[Sequence[GatewayLoad]]) -> float:
        """Return the cores per unit of work, or 0 if the zone is idle. Remember them if a broker is saturated."""
        self._samples_since_saturation += 1
        if self._samples_since_saturation > _SATURATION_SAMPLES:
            self._saturated_cores_per_work = 0.0
        by_node = [[(sum(report.work.values()), report.busy) for report in own] for own in nodes]
        points = list(chain.from_iterable(by_node))
        if sum(work for work, _ in points) <= self._work_min:
            return 0.0
        # Under a CPU quota, use jumps at saturation. The other nodes must not hide that the busiest has reached it.
        busiest = max(by_node, key=lambda own: fmean([work for work, _ in own]))
        cores_per_work = max(_cores_per_work(points), _cores_per_work(busiest))
        if fmean([busy for _, busy in busiest]) >= SATURATED:
            self._saturated_cores_per_work, self._samples_since_saturation = cores_per_work, 0
        return cores_per_work


def _cores(nodes: Collection[Sequence[GatewayLoad]], cores_per_work: float) -> dict[LeaderId, list[float]]:
    cores: dict[LeaderId, list[float]] = defaultdict(lambda: list(NO_LOAD))
    for report in chain.from_iterable(nodes):
        for (leader_id, shard), work in report.work.items():
            cores[leader_id][shard] += work * cores_per_work
    return dict(cores) if cores_per_work else {}


def _cores_per_work(points: Sequence[tuple[float, float]]) -> float:
    """Return a least-squares fit of the gateways' (work, busy), in which the overhead of idle ones has no weight."""
    return sum(work * busy for work, busy in points) / sum(work * work for work, _ in points)
