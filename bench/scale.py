"""Estimate the needs and bottlenecks of a cluster of the largest reported size: ``python -m bench.scale``.

The controller's costs are measured on a similar Ray actor and on full-size metadata. ``harness.scale_model``
extrapolates from them. A run with default options saves its table in bench/results.md.
"""

import asyncio
import os
import pickle
import time
from collections.abc import Callable
from random import Random
from typing import Annotated, Any, Final

import psutil
import typer
from prometheus_client import Histogram

from bench.harness import frame
from bench.harness.large_cluster import Size, records_of, registration, rules_of, state_of
from bench.harness.report import number
from bench.harness.scale_model import Central, Load, Row, controller, data_path, waiting_polls
from bench.planner import skewed
from raylog.actors.ray_internals import lift_stack_limit_between_calls
from raylog.actors.settings import prepare_environment
from raylog.controller.balance.plan import Goals
from raylog.controller.balance.planner import plan
from raylog.controller.metadata.changes import MetadataChanges
from raylog.controller.metadata.metadata_log import open_metadata_log
from raylog.controller.metadata.records import encode_records
from raylog.controller.routes import RouteMaker
from raylog.model.ids import LeaderId, LogEpoch
from raylog.model.limits.storage import LogLimits
from raylog.model.runtime.clock import SystemClock
from raylog.model.runtime.logs import role_logger
from raylog.storage.stores.memory_store import MemoryStore

_LARGEST_REPORTED: Final = Load(nodes=4_000, gib_s=100, partitions=100_000)
_CALLS: Final = 500
_CONCURRENT_CALLS: Final = 100
_ROUNDS: Final = 6
"""The fastest round is used, because background load can only make a call slower."""


def scale(
    nodes: Annotated[int, typer.Option(min=3, help="Number of nodes.")] = _LARGEST_REPORTED.nodes,
    gib_s: Annotated[float, typer.Option(min=0.001, help="GiB written per second.")] = _LARGEST_REPORTED.gib_s,
    partitions: Annotated[int, typer.Option(min=1, help="Number of partitions.")] = _LARGEST_REPORTED.partitions,
) -> frame.Table:
    """Estimate a large cluster's resource needs from measurements on this machine."""
    load = Load(nodes=nodes, gib_s=gib_s, partitions=partitions)
    central = central_costs(Size(nodes=nodes, leaders_per_node=1, partitions=partitions, zones=load.zones))
    rows = *data_path(load), *controller(load, central, call_seconds())
    return [["", "needed", "available", "holds"], *map(_shown, rows)]


def _shown(row: Row) -> list[str]:
    limit = "" if row.at_most == float("inf") else number(row.at_most)
    return [f"{row.what}, {row.unit}".removesuffix(", "), number(row.value), limit, "" if row.holds else "no"]


def call_seconds() -> float:
    """Measure the CPU overhead of one Ray call to an actor like the controller's."""
    prepare_environment(os.environ)
    import ray

    from raylog.actors.process.loop_thread import LoopThread
    from raylog.actors.startup.ray_start import start_ray

    class Callee:
        def __init__(self) -> None:
            lift_stack_limit_between_calls()
            self._thread = LoopThread("callee")

        async def call(self, method: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
            await self._thread.call(asyncio.sleep(0))

        async def pid(self) -> int:
            return os.getpid()

    start_ray(1)
    try:
        actor: Any = ray.remote(num_cpus=0, max_concurrency=1000)(Callee).remote()
        callee = psutil.Process(ray.get(actor.pid.remote()))

        def a_round() -> float:
            used_s = sum(callee.cpu_times()[:2])
            for _ in range(0, _CALLS, _CONCURRENT_CALLS):
                ray.get(
                    [
                        actor.call.remote("watch_assignment_changes", (1, 1, 1, None), {})
                        for _ in range(_CONCURRENT_CALLS)
                    ]
                )
            return (sum(callee.cpu_times()[:2]) - used_s) / _CALLS

        return min(a_round() for _ in range(_ROUNDS))
    finally:
        ray.shutdown()


def central_costs(size: Size) -> Central:
    """Measure the controller's own code on metadata of the given size."""
    records = list(records_of(size))
    log = encode_records(records)
    replay_s, state = _timed(lambda: state_of(size))
    maker = RouteMaker(rules_of(size), state, 1)
    table = maker.table()
    failover, changes = registration(size, LeaderId(1), LogEpoch(2)), MetadataChanges()
    state.apply(failover, changes)
    change_s, _ = _timed(lambda: maker.advance(2, [failover], changes))
    change = maker.delta(1)
    cluster = skewed(Random(1), size.leaders, size.partitions)
    plan_s, _ = _timed(lambda: plan(cluster, Goals()))
    return Central(
        table_bytes=len(pickle.dumps(table)),
        change_bytes=len(pickle.dumps(change)),
        change_s=change_s,
        commit_s=asyncio.run(commit_seconds(waiting_polls(size.nodes, size.leaders))),
        log_bytes=len(log),
        replay_s=replay_s,
        plan_s=plan_s,
    )


async def commit_seconds(polls: int) -> float:
    """Measure the CPU time to recheck all waiting polls after a change that affects none of them."""
    clock = SystemClock()
    metadata = await open_metadata_log(
        MemoryStore(clock),
        clock=clock,
        rng=Random(1),
        limits=LogLimits(),
        checkpoint_slots=1,
        slot_seconds=Histogram("slot_seconds", "", registry=None),
        role_log=role_logger("bench"),
    )
    news = metadata.slot + 1
    waiting = [asyncio.ensure_future(metadata.wait_until(lambda: metadata.slot >= news, 600)) for _ in range(polls)]
    await asyncio.sleep(0)
    taken = []
    for _ in range(_ROUNDS):
        began_s = time.thread_time()
        metadata.notify_waiters()
        await asyncio.sleep(0)  # let any woken polls run
        taken.append(time.thread_time() - began_s)
    metadata.end("measured")
    await asyncio.gather(*waiting, return_exceptions=True)
    await metadata.close()
    return min(taken)


def _timed[T](work: Callable[[], T]) -> tuple[float, T]:
    began_s = time.thread_time()
    result = work()
    return time.thread_time() - began_s, result


if __name__ == "__main__":
    frame.run(scale)
