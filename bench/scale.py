"""Estimate the needs and bottlenecks of a cluster of the largest reported size: ``python -m bench.scale``.

The data path's unit costs are measured on a real ``raylog serve``. The controller's are measured on a similar Ray actor
and on full-size metadata. ``scale_model`` extrapolates from these costs. A run with default options saves its tables in
bench/results.
"""

import asyncio
import os
import pickle
import time
from collections.abc import Callable
from random import Random
from typing import Annotated, Any, Final, TypeVar

import psutil
import typer
from prometheus_client import Histogram

from bench import frame
from bench.large_cluster import Size, records_of, registration, rules_of, state_of
from bench.measures import run_client, topic_of
from bench.planner import skewed
from bench.report import number
from bench.scale_model import Central, Load, Row, UnitCosts, leaders_on, rows, waiting_polls
from bench.servers import RaylogServer, Server
from raylog.controller.balance.plan import Goals
from raylog.controller.balance.planner import plan
from raylog.controller.metadata.changes import MetadataChanges
from raylog.controller.metadata.metadata_log import open_metadata_log
from raylog.controller.metadata.records import encode_records
from raylog.controller.routes import RouteMaker
from raylog.model.features import METADATA_VERSION
from raylog.model.ids import LeaderId, LogEpoch
from raylog.model.limits import LogLimits
from raylog.model.runtime.clock import SystemClock
from raylog.model.runtime.logs import role_logger
from raylog.storage.stores.memory_store import MemoryStore

T = TypeVar("T")

_LARGEST_REPORTED: Final = Load(nodes=4_000, gib_s=100, messages_day=13e12, partitions=100_000)
_RECORD_BYTES: Final = 1024
_SECONDS: Final = 6.0
_REQUESTS_HZ: Final = 1_000
_CALLS: Final = 500
_CONCURRENT_CALLS: Final = 100
_ROUNDS: Final = 6
"""The fastest round is used, because background load can only make a call slower."""


def scale(
    nodes: Annotated[int, typer.Option(min=3, help="Number of nodes.")] = _LARGEST_REPORTED.nodes,
    gib_s: Annotated[float, typer.Option(min=0.001, help="GiB written per second.")] = _LARGEST_REPORTED.gib_s,
    messages: Annotated[float, typer.Option(min=1, help="Messages per day.")] = _LARGEST_REPORTED.messages_day,
    partitions: Annotated[int, typer.Option(min=1, help="Number of partitions.")] = _LARGEST_REPORTED.partitions,
) -> dict[str, frame.Table]:
    """Estimate a large cluster's resource needs from measurements on this machine."""
    load = Load(nodes=nodes, gib_s=gib_s, messages_day=messages, partitions=partitions)
    costs = measured_costs()
    leaders = leaders_on(load, costs)
    central = central_costs(Size(nodes=nodes, leaders_per_node=leaders, partitions=partitions, zones=load.zones))
    return {
        "scale": [["", "needed", "there is", "holds"], *map(_shown, rows(load, costs, central))],
        "scale-units": [
            ["unit costs, ms of a processor", ""],
            *([name, number(value)] for name, value in _units(costs)),
        ],
    }


def _shown(row: Row) -> list[str]:
    limit = "" if row.at_most == float("inf") else number(row.at_most)
    return [f"{row.what}, {row.unit}".removesuffix(", "), number(row.value), limit, "" if row.holds else "no"]


def _units(costs: UnitCosts) -> list[tuple[str, float]]:
    return [
        ("gateway, a GB written", costs.gateway_written_gb * 1e3),
        ("gateway, a GB read", costs.gateway_read_gb * 1e3),
        ("leader, a GB written", costs.leader_written_gb * 1e3),
        ("gateway, a request of one record", costs.gateway_request * 1e3),
        ("leader, a request of one record", costs.leader_request * 1e3),
        ("controller, a poll", costs.controller_call * 1e3),
    ]


def measured_costs() -> UnitCosts:
    """Measure the unit costs of gateway, leader and controller. Raises ServerError."""
    with RaylogServer(name="object", title="object WAL, local folder", wal="object") as server:
        with topic_of(server, 12) as topic:
            settings = {"topic": topic, "partitions": 12}
            written, used = _by_role(
                server,
                lambda: run_client(
                    "produce",
                    server,
                    **settings,
                    record_bytes=_RECORD_BYTES,
                    warm_up_s=0,
                    seconds=_SECONDS,
                    bytes_max=1 << 30,
                ),
            )
            records = written["records_in_topic"]
            _, used_reading = _by_role(server, lambda: run_client("consume", server, **settings, records=records))
        with topic_of(server, 12) as topic:
            load = {"topic": topic, "partitions": 12, "record_bytes": 100, "rate_hz": _REQUESTS_HZ, "single": True}
            _, used_singly = _by_role(
                server,
                lambda: run_client("latency", server, **load, seconds=_SECONDS, warm_up_s=0),
            )
    gigabytes, requests = records * _RECORD_BYTES / 1e9, _REQUESTS_HZ * _SECONDS
    return UnitCosts(
        gateway_written_gb=used["Gateway"] / gigabytes,
        gateway_read_gb=used_reading["Gateway"] / gigabytes,
        leader_written_gb=used["Leader"] / gigabytes,
        gateway_request=used_singly["Gateway"] / requests,
        leader_request=used_singly["Leader"] / requests,
        controller_call=call_seconds(),
    )


def _by_role(server: Server, work: Callable[[], T]) -> tuple[T, dict[str, float]]:
    """Run ``work``. Return its result, and the CPU seconds that gateways and leaders used meanwhile."""
    before = _used(server)
    result = work()
    return result, {role: seconds - before[role] for role, seconds in _used(server).items()}


def _used(server: Server) -> dict[str, float]:
    return {role: sum(server.cpu_seconds_of(role).values()) for role in ("Gateway", "Leader")}


def call_seconds() -> float:
    """Measure the CPU overhead of one Ray call to an actor like the controller's."""
    import ray

    from raylog.actors.loop_thread import LoopThread
    from raylog.actors.ray_internals import skip_unused_dashboard_server

    class Callee:
        def __init__(self) -> None:
            self._thread = LoopThread("callee")

        async def call(self, method: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
            await self._thread.call(asyncio.sleep(0))

        async def pid(self) -> int:
            return os.getpid()

    skip_unused_dashboard_server()
    ray.init(address="local", num_cpus=1, include_dashboard=False, log_to_driver=False, logging_level="error")
    try:
        actor: Any = ray.remote(num_cpus=0, max_concurrency=1000)(Callee).remote()
        callee = psutil.Process(ray.get(actor.pid.remote()))

        def a_round() -> float:
            used_s = sum(callee.cpu_times()[:2])
            for _ in range(0, _CALLS, _CONCURRENT_CALLS):
                ray.get([actor.call.remote("watch_assignments", (1, 1, 1, None), {}) for _ in range(_CONCURRENT_CALLS)])
            return (sum(callee.cpu_times()[:2]) - used_s) / _CALLS

        return min(a_round() for _ in range(_ROUNDS))
    finally:
        ray.shutdown()


def central_costs(size: Size) -> Central:
    """Measure the controller's own code on metadata of the given size."""
    records = list(records_of(size))
    log = encode_records(records)
    replay_s, state = _timed(lambda: state_of(size))
    maker = RouteMaker(rules_of(size), state, 1, METADATA_VERSION)
    table = maker.table()
    failover, changes = registration(size, LeaderId(1), LogEpoch(2)), MetadataChanges()
    state.apply(failover, changes)
    change_s, _ = _timed(lambda: maker.advance(2, [failover], changes, METADATA_VERSION))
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


def _timed(work: Callable[[], T]) -> tuple[float, T]:
    began_s = time.thread_time()
    result = work()
    return time.thread_time() - began_s, result


if __name__ == "__main__":
    frame.run(scale)
