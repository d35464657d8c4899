"""The data of a simulated run, from which its report, its summary and comparisons are made."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from raylog.lab.report.chart import Event

SIMULATED: Final = (
    "These figures are simulated, not measured: Raylog's real controller ran against a model of nodes and clients."
)
ZONE_PREFIX: Final = "nodes_in_"
"""Followed by a zone's name, the series of that zone's serving nodes."""
SERIES: Final = {
    "demand_bytes_s": "what the producers offer",
    "served_bytes_s": "what the cluster accepts",
    "dropped_bytes_s": "what applications drop because their producers' buffers are full",
    "capacity_bytes_s": "what the serving nodes could accept if the load were spread evenly",
    "backlog_bytes": "what was offered but not yet accepted at the row's end",
    "lag_bytes": "what was accepted but not yet read by the consumer groups at the row's end",
    "overloaded_s": "the time for which the cluster was overloaded",
    "unavailable_s": "the time for which some of the load had no running leader or gateway",
    "busiest_gateway_cores": "the cores that the demand needs of the busiest gateway",
    "busiest_leader_cores": "the cores that the demand needs of the busiest leader process",
    "nodes": "serving nodes",
    "nodes_billed": "serving, booting and drained nodes",
    "nodes_needed": "the nodes that the demand needs, with the reserve",
    "nodes_ideal": "the same within the node limits",
    "moves": "partition moves",
    "dollars": "the cost so far",
    "dollars_peak_sized": "the cost so far of a cluster sized for the peak",
    "dollars_ideal": "the cost so far of the ideal cluster",
}
"""The meaning of each series."""
POLICY_SERIES: Final = {
    "nodes_proposed": "what the experiment's policy proposes, or the default policy while that one is failing",
    "policy_overruled_s": "the time for which the reserve for a lost zone, or a zone's needs, overruled the policy",
}
"""Only a run with a policy of its own has these series, unless an earlier release saved it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Summary:
    """One cluster's figures for the whole run. Nodes are serving nodes, unless stated."""

    dollars: float
    node_dollars: float
    """Machines and their volumes."""
    request_dollars: float
    storage_dollars: float
    traffic_dollars: float
    node_hours: float
    """Billed time, which includes booting and drained nodes."""
    nodes_min: int
    nodes_mean: float
    nodes_max: int
    overloaded_s: float
    underprovisioned_s: float
    underprovisioned_node_hours: float
    overprovisioned_s: float
    overprovisioned_node_hours: float
    backlog_bytes_max: float | None = None
    """Like the following, None for a cluster that is calculated rather than simulated."""
    dropped_bytes: float | None = None
    unavailable_s: float | None = None
    moves: int | None = None
    policy_overruled_s: float | None = None
    """For how long the zones' needs and the reserve for a lost zone kept more nodes than the policy proposed. Like the
    next field, it is also None for the default policy, and in a report of an earlier release."""
    policy_limited_s: float | None = None
    """For how long the policy's proposal was outside the node limits."""


@dataclass(frozen=True, kw_only=True)
class Figures:
    name: str
    title: str
    about: str = field(repr=False)
    policy: str
    seed: int
    settings: Mapping[str, str]
    """The settings that override the experiment's file."""
    start_s: float
    """The Unix time at which the simulated run starts."""
    seconds: float
    summary: Summary
    peak_sized: Summary = field(repr=False)
    """A cluster that always has the ideal one's largest size."""
    ideal: Summary = field(repr=False)
    """A cluster that always has the nodes that the demand needs, within the node limits."""
    nodes_limit: int | None
    """The maximum size, or None without autoscaling."""
    limited_s: float
    """For how long the demand needed more than ``nodes_limit``."""
    policy_faults: Sequence[str]
    notes: Sequence[str] = field(repr=False)
    """How the experiment and its trace were interpreted."""
    trace_warnings: Sequence[str] = field(default_factory=list, repr=False)
    """Those of the notes that report a guess on which the trace's total depends."""
    assumptions: Mapping[str, str] = field(repr=False)
    not_modelled: Sequence[str] = field(repr=False)
    source: str = field(repr=False)
    """The text of the experiment's file."""
    events: Sequence[Event] = field(repr=False)
    window_s: float
    series: Mapping[str, Sequence[float]] = field(repr=False)
    """One value per window for each name in ``SERIES`` and ``POLICY_SERIES``, and for each zone."""

    def mean(self, name: str) -> float:
        return sum(self.series[name]) / len(self.series[name])
