"""Measures the references in the full simulation, which runs the production roles on real batches."""

import asyncio
from collections.abc import Sequence
from statistics import fmean

from bench.lab_accuracy import figures
from bench.lab_accuracy.figures import Cases, Figures
from bench.lab_accuracy.loads import SIZES, STEADY, is_compacted, steady_name
from bench.many_nodes.cluster import Cluster, simulate
from bench.many_nodes.scenarios import CALLBACKS, COST, steady_load


def measure() -> Cases:
    return {steady_name(load, nodes): simulate(STEADY[load](nodes), _measure) for load in STEADY for nodes in SIZES}


async def _measure(cluster: Cluster) -> Figures:
    counted, spread = await asyncio.gather(steady_load(cluster, compacts=is_compacted(cluster.setup)), _spread(cluster))
    return {
        figures.PUTS: counted["PUT, per s"],
        figures.GETS: counted["GET, per s"],
        figures.REQUEST_COST: counted[COST],
        figures.BETWEEN_ZONES: counted["between zones, per byte"],
        **spread,
        figures.WORK: counted[CALLBACKS],
    }


async def _spread(cluster: Cluster) -> Figures:
    """Compare the processes' callbacks during the period that ``steady_load`` measures."""
    await asyncio.sleep(cluster.setup.warm_up_s)
    before = {process: process.callbacks for process in cluster.everyone}
    await asyncio.sleep(cluster.setup.seconds)
    work = {process: process.callbacks - count for process, count in before.items()}
    brokers = [sum(work[each] for each in cluster.gateways_of(node)) for node in {one.node for one in cluster.gateways}]
    return {
        figures.BROKER_SPREAD: _max_over_mean(brokers),
        figures.GATEWAY_SPREAD: _max_over_mean([work[each] for each in cluster.gateways]),
        figures.LEADER_SPREAD: _max_over_mean([work[each] for each in cluster.leaders.values()]),
    }


def _max_over_mean(values: Sequence[int]) -> float:
    return max(values) / fmean(values)
