"""The rule of Kubernetes' HorizontalPodAutoscaler with its default timing, as a policy for ``bench.policies``."""

from math import ceil, inf
from typing import Final

from raylog.scaling import Observation

_TARGET: Final = 0.7
_TOLERANCE: Final = 0.1
_SYNC_S: Final = 15
_STABILISATION_S: Final = 300


class Kubernetes:
    def __init__(self) -> None:
        self._synced_s = -inf
        self._recommended: list[tuple[float, int]] = []

    def decide(self, cluster: Observation) -> float:
        now_s = cluster.monotonic_s
        if now_s - self._synced_s >= _SYNC_S:
            ratio = max(cluster.utilisation.values()) / _TARGET
            nodes = cluster.nodes if abs(ratio - 1) <= _TOLERANCE else ceil(cluster.nodes * ratio)
            recent = [one for one in self._recommended if now_s - one[0] < _STABILISATION_S]
            self._synced_s, self._recommended = now_s, [*recent, (now_s, nodes)]
        return max(nodes for _, nodes in self._recommended)
