"""Simulate the latency of the priced x86 clusters: ``make bench NAME=recommended``.

The README and docs/cost.md take their latencies from these runs, which use the simulation of ``bench.many_nodes``. The
latency of a busy relay depends on its rounds, and so on real CPU time. ``bench.busy_nodes`` measures that one.
"""

from dataclasses import replace
from functools import partial
from typing import Annotated, Final

import typer

from bench.harness import frame, report
from bench.many_nodes.cases import Case, measure
from bench.many_nodes.scenarios import relayed_load, steady_load
from bench.many_nodes.setup import PRICED, REGION, ZONES, Setup
from raylog.costs import bill, needs, prices
from raylog.model.config import ClusterConfig
from raylog.model.errors import InvalidError

_RETENTION_S: Final = 72 * 3600
_LOW: Final = replace(PRICED, mib_s=3, producers=ZONES, members=ZONES, warm_up_s=20, seconds=40)
"""The warm-up uses up the saved PUTs of an object WAL's leaders."""
_HIGH: Final = replace(PRICED, warm_up_s=7, seconds=8)
LOADS: Final = {
    "relay-3": replace(_LOW, wal="file", file_system="fsx", scale=8),
    "object-3": _LOW,
    "object-300": _HIGH,
    "zones-300": replace(_HIGH, wal="zones", warm_up_s=6, seconds=4),
}
"""``on_priced_cluster`` sets their nodes and processes."""


def recommended(
    case: Annotated[list[str] | None, typer.Option(help=f"Run only this case: {', '.join(LOADS)}. Repeatable.")] = None,
) -> frame.Table:
    """Simulate the latency of several WALs on the x86 clusters that the cost estimate chooses."""
    if unknown := [name for name in case or () if name not in LOADS]:
        raise InvalidError(f"There is no case '{unknown[0]}': choose from {', '.join(LOADS)}.")
    table = [["case", "figure", "measured"]]
    for name in case or LOADS:
        setup = on_priced_cluster(LOADS[name])
        scenario = relayed_load if setup.file_system else partial(steady_load, compacts=False)
        figures = measure(name, Case(setup, scenario))
        table += [[name, figure, str(count)] for figure, count in layout(setup).items()]
        table += [
            [name, each, report.number(value)] for each, value in figures.items() if each.endswith(("ms", "MiB/s"))
        ]
    return table


def on_priced_cluster(setup: Setup) -> Setup:
    """Give the setup the nodes and processes that ``raylog cost estimate --arch x86`` chooses for its load."""
    load = bill.Load(
        peak_mib_s=setup.mib_s,
        average_mib_s=setup.mib_s,
        fanout=setup.groups,
        retention_s=_RETENTION_S,
        zones=ZONES,
        compression=1.0,
    )
    inputs = needs.Setup(partitions=setup.partitions, batch_bytes=setup.batch_bytes)
    if setup.file_system:
        inputs = replace(inputs, file_system="openzfs", relay=True)
    need, defaults = needs.cheapest(load, REGION.on(prices.Arch.X86), setup.wal_class, inputs).need, ClusterConfig()
    return replace(
        setup,
        nodes=need.nodes,
        leaders=need.nodes - 1,
        leaders_per_node=defaults.leaders_on(need.machine.cpus),
        gateways_per_node=defaults.gateways_on(need.machine.cpus),
    )


def layout(setup: Setup) -> dict[str, int]:
    return {
        "nodes": setup.nodes,
        "leaders per node": setup.leaders_per_node,
        "gateways per node": setup.gateways_per_node,
    }


if __name__ == "__main__":
    frame.run(recommended)
