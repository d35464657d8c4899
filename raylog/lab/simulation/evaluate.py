"""Turns a simulated run's timeline into its result, beside an ideal cluster and one that is sized for the peak.

``raylog.lab.report.simulated.TERMS`` defines the figures.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

import numpy as np

from raylog.costs.measured import CPU
from raylog.costs.sizing import ARM_ALLOWANCE
from raylog.lab.facts import duration, size
from raylog.lab.model.scenario import NOT_MODELLED, Floats, Scenario
from raylog.lab.model.timeline import Timeline
from raylog.lab.report.chart import Event
from raylog.lab.simulation.figures import ZONE_PREFIX, Summary
from raylog.lab.simulation.pricing import Costs, price, retention_s
from raylog.lab.simulation.result import Result
from raylog.model.capacity import Capacity
from raylog.model.limits.controller import ScalingLimits

_HOUR_S: Final = 3600
_PLACES: Final = 6
"""Rounding to this many decimal places removes floating-point noise."""


def evaluate(
    scenario: Scenario,
    timeline: Timeline,
    *,
    name: str,
    title: str = "",
    about: str = "",
    source: str = "",
    notes: Sequence[str] = (),
    trace_warnings: Sequence[str] = (),
    settings: Mapping[str, object] | None = None,
) -> Result:
    """``settings`` are those that override the experiment's file, whose text is ``source``."""
    needed = _whole_nodes(timeline.nodes_needed, len(scenario.zones))
    is_autoscaled = scenario.nodes_min < scenario.nodes_max
    ideal = needed.clip(scenario.nodes_min, scenario.nodes_max) if is_autoscaled else needed
    costs = price(scenario, timeline, serving=timeline.serving, billed=timeline.billed)
    series = _series(timeline) | {"nodes_needed": needed, "nodes_ideal": ideal, "dollars": costs.total.cumsum()}
    peak_summary, series["dollars_peak_sized"] = _calculated(
        scenario, timeline, needed, np.full_like(ideal, ideal.max())
    )
    ideal_summary, series["dollars_ideal"] = _calculated(scenario, timeline, needed, ideal)
    if proposals := timeline.proposals:
        series |= {"nodes_proposed": proposals.nodes, "policy_overruled_s": proposals.overruled_s}
    return Result(
        name=name,
        title=title or name,
        about=about,
        policy=scenario.policy.label if scenario.policy else "default",
        seed=scenario.seed,
        settings={key: str(value) for key, value in (settings or {}).items()},
        start_s=scenario.start_ms / 1000,
        seconds=_total(timeline.seconds),
        summary=replace(
            _summary(timeline, needed, costs),
            backlog_bytes_max=round(timeline.backlog_bytes.max()),
            dropped_bytes=round(_total(timeline.dropped_bytes_s * timeline.seconds)),
            unavailable_s=_total(timeline.unavailable_s),
            moves=round(timeline.moves[-1]),
            policy_overruled_s=_total(proposals.overruled_s) if proposals else None,
            policy_limited_s=_total(proposals.limited_s) if proposals else None,
        ),
        peak_sized=peak_summary,
        ideal=ideal_summary,
        nodes_limit=scenario.nodes_max if is_autoscaled else None,
        limited_s=_total(timeline.seconds[needed > ideal]),
        policy_faults=[f"At {duration(max(0, one.at_s))}: {one.label.rstrip('.')}." for one in timeline.policy_faults],
        notes=[*notes, *_file_system_notes(scenario, costs)],
        trace_warnings=list(trace_warnings),
        assumptions=_assumptions(scenario, timeline),
        not_modelled=list(NOT_MODELLED),
        source=source,
        events=[Event(at=one.at_s, ended=one.at_s, label=one.label) for one in timeline.events],
        window_s=float(timeline.seconds[0]),
        series={key: line.round(0 if "_bytes" in key else _PLACES).tolist() for key, line in series.items()},
    )


def _whole_nodes(needed: Floats, zones: int) -> Floats:
    """Round up as the autoscaler does by default: each zone serves its own clients, within the tolerance, and the
    reserve also holds after the loss of the largest zone."""
    per_zone = np.maximum(1, np.ceil(needed / zones / (1 + ScalingLimits().band)))
    if zones > 1:
        survivors = np.ceil((needed * (zones - 1) / zones).round(_PLACES))
        needed = survivors * zones / (zones - 1)
    whole: Floats = np.maximum(zones * per_zone, np.ceil(needed.round(_PLACES)))
    return whole


def _total(column: Floats) -> float:
    return round(float(column.sum()), _PLACES)


def _series(timeline: Timeline) -> dict[str, Floats]:
    return {
        "demand_bytes_s": timeline.offered_bytes_s,
        "served_bytes_s": timeline.served_bytes_s,
        "dropped_bytes_s": timeline.dropped_bytes_s,
        "capacity_bytes_s": timeline.capacity_bytes_s,
        "backlog_bytes": timeline.backlog_bytes,
        "lag_bytes": timeline.lag_bytes,
        "overloaded_s": timeline.overloaded_s,
        "unavailable_s": timeline.unavailable_s,
        "busiest_gateway_cores": timeline.busiest_gateway,
        "busiest_leader_cores": timeline.busiest_leader,
        "moves": np.diff(timeline.moves, prepend=0),
        "nodes": timeline.serving,
        **{f"{ZONE_PREFIX}{zone}": nodes for zone, nodes in timeline.serving_by_zone.items()},
        "nodes_billed": timeline.billed,
    }


def _calculated(scenario: Scenario, timeline: Timeline, needed: Floats, nodes: Floats) -> tuple[Summary, Floats]:
    """Return the summary and the cumulative cost of an evenly loaded cluster that has exactly ``nodes``."""
    overloaded_s = timeline.seconds * (timeline.nodes_saturated > nodes)
    costs = price(scenario, timeline, serving=nodes, billed=nodes)
    own = replace(timeline, serving=nodes, billed=nodes, overloaded_s=overloaded_s)
    return _summary(own, needed, costs), costs.total.cumsum()


def _summary(timeline: Timeline, needed: Floats, costs: Costs) -> Summary:
    seconds, surplus = timeline.seconds, (timeline.serving - needed).round(_PLACES)
    return Summary(
        dollars=_total(costs.total),
        node_dollars=_total(costs.nodes),
        request_dollars=_total(costs.requests),
        storage_dollars=_total(costs.storage),
        traffic_dollars=_total(costs.traffic),
        node_hours=_total(timeline.billed * seconds / _HOUR_S),
        nodes_min=int(timeline.serving.min().round(_PLACES)),
        nodes_mean=_total(timeline.serving * seconds / seconds.sum()),
        nodes_max=int(np.ceil(timeline.serving.max().round(_PLACES))),
        overloaded_s=_total(timeline.overloaded_s),
        underprovisioned_s=_total(seconds[surplus < 0]),
        underprovisioned_node_hours=_total(abs(surplus.clip(max=0)) * seconds / _HOUR_S),
        overprovisioned_s=_total(seconds[surplus > 0]),
        overprovisioned_node_hours=_total(surplus.clip(min=0) * seconds / _HOUR_S),
    )


def _file_system_notes(scenario: Scenario, costs: Costs) -> Iterator[str]:
    if costs.file_system is not None:
        relay = "with" if scenario.relay else "without"
        yield f"The nodes' cost includes a file system for the peak, {relay} a relay: {costs.file_system}."
        yield from costs.file_system.warnings()


def _assumptions(scenario: Scenario, timeline: Timeline) -> dict[str, str]:
    machine, region, loads, scaling = scenario.machine, scenario.region, scenario.loads, scenario.limits.scaling
    options = scenario.policy.options if scenario.policy else {}
    autoscaling = (
        f"{scenario.nodes_min} to {scenario.nodes_max} nodes, with a target utilisation of "
        f"{100 * (scaling.use or Capacity.across(len(scenario.zones)).use):.0f} % and a tolerance of "
        f"{100 * scaling.band:g} %. The delay is {duration(scaling.up_s)} for growing and at least "
        f"{duration(scaling.down_s)} for shrinking."
    )
    spot = f"{scenario.spot_losses_per_node_hour:g} per node-hour, with a notice of {duration(scenario.spot_notice_s)}."
    return {
        "Nodes": f"{scenario.nodes} at the start, including the head. Zones: {', '.join(scenario.zones)}.",
        "Machine": f"{machine.name}, with {machine.cpus} CPUs. Gateways per node: {scenario.gateways_per_node}. Leader "
        f"processes per node and WAL class: {scenario.leaders_per_node}.",
        "CPU time": f"{scenario.cpu_factor * (ARM_ALLOWANCE if machine.is_arm else 1):.2f} times that measured without "
        f"TLS on {CPU}.",
        "Autoscaling": autoscaling if scenario.nodes_min < scenario.nodes_max else "Off.",
        "Boot and idle time": f"A node boots in {_distinct(map(duration, scenario.boot_s), ' to ')}, and is billed "
        f"until {duration(scenario.idle_s)} after its drain.",
        "Random spot losses": spot if scenario.spot_losses_per_node_hour else "None.",
        "Topics": f"Partitions: {scenario.partitions:,}. WAL: {', '.join(scenario.wals)}.",
        "Clients": f"Batch size: {_distinct(size(load.batch_bytes) for load in loads)}. Consumer groups: "
        f"{_distinct(str(load.groups) for load in loads)}. The load has {100 * scenario.noise:g} % noise. Records that "
        f"do not fit into a producer's buffer are {'sent later' if scenario.keeps_backlog else 'dropped'}.",
        "Retention": f"{duration(retention_s(scenario, timeline, scenario.topics))} for the average byte. Unlimited "
        "retention counts as a month, and retention.bytes is ignored.",
        "Resolution": f"Rates and nodes are means over {duration(float(timeline.seconds[0]))}.",
        "Prices": f"{region.name}, {region.as_of}. A node costs ${machine.hour:g} an hour. Traffic is priced as if "
        "clients and nodes were always spread evenly over all zones.",
        **({"Policy options": ", ".join(f"{key}={value}" for key, value in options.items())} if options else {}),
        **dict(_optional_assumptions(scenario)),
    }


def _optional_assumptions(scenario: Scenario) -> Iterator[tuple[str, str]]:
    if scenario.upscaling_speed is not None:
        yield "Launches", f"Limited as by Ray's autoscaler, with an upscaling_speed of {scenario.upscaling_speed:g}."
    if scenario.policy and not scenario.overrules_policy:
        yield "Reserve", "Unlike on a real cluster, the reserve for a lost zone does not overrule the policy."


def _distinct(texts: Iterable[str], separator: str = ", ") -> str:
    return separator.join(dict.fromkeys(texts))
