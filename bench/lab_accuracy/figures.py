"""The figures that are compared. The references and the model derive them with the same functions."""

from collections.abc import Callable, Sequence
from statistics import fmean
from typing import Final

from bench.scale_out import AFTER_S, WINDOW_S

Figures = dict[str, float]
Cases = dict[str, Figures]
Total = Callable[[float], float]
"""Returns the MiB from the start of the load until a given second."""

PUTS: Final = "PUTs per s"
GETS: Final = "GETs per s"
REQUEST_COST: Final = "requests, $ per TiB"
BETWEEN_ZONES: Final = "bytes between zones, per byte"
BROKER_SPREAD: Final = "busiest node's gateways over the mean"
GATEWAY_SPREAD: Final = "busiest gateway over the mean"
LEADER_SPREAD: Final = "busiest leader over the mean"
WORK: Final = "work per node"
"""Callbacks in the full simulation and cores in the model, so only its growth can be compared."""
GROWTH: Final = "work per node, over that at 6 nodes"

BEFORE: Final = "MiB/s before"
ADDED: Final = "nodes added at, s"
READY: Final = "first new broker at, s"
"""Like ``ADDED``, an input of the model."""
CALIBRATED: Final = "MiB/s of the calibration"
"""The speed of the machine on which a case was measured."""
_GAIN: Final = 1.25
_TRANSITION_S: Final = 20


def of_scale_out(served: Total, offered: Total | None, added_s: float, ready_s: float) -> Figures:
    """``offered`` is None if the producers send all that the cluster accepts. A gain that does not come counts as one
    at the end of the run."""

    def rate(end_s: float, seconds: float) -> float:
        return (served(end_s) - served(end_s - seconds)) / seconds

    before = rate(added_s, WINDOW_S)
    found = {
        BEFORE: before,
        f"MiB/s in the first {_TRANSITION_S} s": rate(ready_s + _TRANSITION_S, _TRANSITION_S),
        "MiB/s after": rate(ready_s + AFTER_S, AFTER_S - _TRANSITION_S),
    }
    if offered is not None:
        backlog = [offered(ready_s + second) - served(ready_s + second) for second in range(AFTER_S + 1)]
        return found | {"largest backlog, MiB": max(backlog), "backlog at the end, MiB": backlog[-1]}
    slow = [second for second in range(AFTER_S) if rate(ready_s + second, WINDOW_S) < _GAIN * before]
    return found | {"a quarter more after, s": max(slow, default=0) + 1}


def of_autoscaling(nodes: Sequence[float], step_s: float) -> Figures:
    """``nodes`` has the number of brokers in each step."""
    most = max(nodes)
    at_most = [step for step, count in enumerate(nodes) if count == most]
    return {
        "most nodes": most,
        "mean nodes": fmean(nodes),
        "most nodes from, s": at_most[0] * step_s,
        "most nodes until, s": (at_most[-1] + 1) * step_s,
    }
