"""Measure the load balancer's planning time and convergence in a large cluster: ``python -m bench.planner``.

The default is 1,000 nodes and 100,000 partitions. Partition loads follow Zipf's law, and a tenth of the nodes are slow.
Partitions start evenly spread by count, like those of new topics. Each time is this thread's CPU time, as the median of
a few runs.
"""

import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from random import Random
from statistics import median
from typing import Annotated, Final

import typer

from bench.harness import frame
from bench.harness.measures import Figure
from raylog.controller.balance.describe import explain
from raylog.controller.balance.plan import ClusterView, Goals, LeaderView, PartitionName, PartitionView, Plan, Standing
from raylog.controller.balance.planner import plan
from raylog.model.ids import LeaderId

_TOPIC_PARTITIONS: Final = 100
_CAPACITY: Final = 128.0 * 2**20
_LOAD: Final = 0.4
"""The total load, as a fraction of the cluster's capacity."""
_EXPONENT: Final = 0.7
_ROUNDS: Final = 3
_GOALS: Final = Goals()
_UNLIMITED_MOVES: Final = replace(_GOALS, moves_max=1_000_000)


def planner(
    nodes: Annotated[int, typer.Option(min=2, help="Number of nodes, each with one leader process.")] = 1_000,
    partitions: Annotated[int, typer.Option(min=1, help="Total number of partitions.")] = 100_000,
) -> frame.Table:
    """Measure how long the load balancer takes to plan partition moves."""
    figures = _measure(skewed(Random(1), nodes, partitions))
    return frame.tabulate(f"{nodes:,} nodes, {partitions:,} partitions", figures)


def skewed(rng: Random, nodes: int, partitions: int) -> ClusterView:
    leaders = tuple(
        LeaderView(
            leader_id=LeaderId(number + 1),
            node=f"node-{number}",
            wal_class="file",
            capacity=_CAPACITY / 3 if number % 10 == 9 else _CAPACITY,
        )
        for number in range(nodes)
    )
    weights = [1 / (rank + 1) ** _EXPONENT for rank in range(partitions)]
    rng.shuffle(weights)
    unit = _LOAD * sum(leader.capacity for leader in leaders) / sum(weights)
    return ClusterView(
        leaders=leaders,
        partitions=tuple(
            PartitionView(
                name=PartitionName(f"topic-{n // _TOPIC_PARTITIONS}", n % _TOPIC_PARTITIONS),
                leader_id=leaders[n % nodes].leader_id,
                wal_class="file",
                load=unit * weight,
            )
            for n, weight in enumerate(weights)
        ),
    )


def _measure(cluster: ClusterView) -> Iterator[Figure]:
    seconds, made = _timed(lambda: plan(cluster, _GOALS))
    yield _cpu(f"a plan of {len(made.moves)} moves, the bound", seconds)
    name = cluster.partitions[-1].name
    seconds, _ = _timed(lambda: explain(cluster, _GOALS, made, name))
    yield _cpu("why one partition is where it is", seconds)

    seconds, made = _timed(lambda: plan(cluster, _UNLIMITED_MOVES))
    yield _cpu("a plan without a bound", seconds)
    yield frame.cost_figure("the moves that it takes", len(made.moves), "moves")
    for what, each in (("before", made), ("after", plan(_moved(cluster, made), _UNLIMITED_MOVES))):
        mean, band = each.pools[0].use, each.pools[0].use * _GOALS.band
        out = [leader for leader in each.leaders if abs(leader.use - mean) > band]
        yield frame.cost_figure(f"leaders out of the band {what}", len(out), "leaders")

    while (made := plan(cluster, _UNLIMITED_MOVES)).moves:
        cluster = _moved(cluster, made)
    seconds, made = _timed(lambda: plan(cluster, _GOALS))
    assert not made.moves
    yield _cpu("a plan of no moves, as all is level", seconds)
    tenth = len(cluster.leaders) // 10
    draining = [replace(leader, standing=Standing.DRAINING) for leader in cluster.leaders[:tenth]]
    drained = replace(cluster, leaders=(*draining, *cluster.leaders[tenth:]))
    seconds, made = _timed(lambda: plan(drained, _UNLIMITED_MOVES))
    yield _cpu(f"a plan of {len(made.moves):,} moves, a tenth of the nodes drained without a bound", seconds)


def _moved(cluster: ClusterView, made: Plan) -> ClusterView:
    targets = {move.name: move.target for move in made.moves}
    return replace(
        cluster,
        partitions=tuple(
            replace(partition, leader_id=targets[partition.name]) if partition.name in targets else partition
            for partition in cluster.partitions
        ),
    )


def _timed[T](work: Callable[[], T]) -> tuple[float, T]:
    times = []
    for _ in range(_ROUNDS):
        began_s = time.thread_time()
        result = work()
        times.append(time.thread_time() - began_s)
    return median(times), result


def _cpu(name: str, seconds: float) -> Figure:
    return frame.cost_figure(name, seconds * 1000, "ms of CPU")


if __name__ == "__main__":
    frame.run(planner)
