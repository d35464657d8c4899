"""Records what the experiment's scaling policy proposes, and for how long the controller decides otherwise."""

import numpy as np

from raylog.controller.scaling.scaler import ScalingRound
from raylog.controller.scaling.sizer import Verdict
from raylog.lab.model.timeline import Proposals


class ProposalRecorder:
    def __init__(self, rows: int, nodes: int) -> None:
        """``nodes`` stands for the proposal if the run ends before the controller's first decision."""
        self._seconds = np.zeros(rows)
        self._decided_s = np.zeros(rows)
        self._node_s = np.zeros(rows)
        self._overruled_s = np.zeros(rows)
        self._limited_s = np.zeros(rows)
        self._nodes = nodes
        self._first: int | None = None
        self._latest: tuple[int, bool, bool] | None = None

    def add(self, row: int, seconds: float, decision: ScalingRound | None, proposed: int | None) -> None:
        """Record a tick. ``proposed`` is None while the default policy decides, and ``decision`` until a new controller
        has made one."""
        if decision is not None and proposed is None:
            self._latest = decision.plan.wanted, False, False
        elif decision is not None and proposed is not None:
            allowed = min(max(proposed, decision.goals.nodes_min, 1), decision.goals.nodes_max)
            self._latest = proposed, _is_overruled(decision, allowed), proposed != allowed
        self._seconds[row] += seconds
        if self._latest is not None:
            nodes, is_overruled, is_limited = self._latest
            self._first = nodes if self._first is None else self._first
            self._decided_s[row] += seconds
            self._node_s[row] += seconds * nodes
            self._overruled_s[row] += seconds * is_overruled
            self._limited_s[row] += seconds * is_limited

    def columns(self) -> Proposals:
        """The first proposal also stands for the seconds before it."""
        early = (self._seconds - self._decided_s) * (self._nodes if self._first is None else self._first)
        return Proposals((self._node_s + early) / self._seconds, self._overruled_s, self._limited_s)


def _is_overruled(decision: ScalingRound, allowed: int) -> bool:
    """Return whether the controller keeps more nodes than ``allowed``, the proposal within the node limits."""
    plan = decision.plan
    return plan.wanted > allowed or plan.verdict is Verdict.ALL_STAY
