"""Measures how long writes wait in a simulated cluster with the default limits and broker settings."""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from itertools import pairwise
from random import Random
from typing import Any

from raylog.model.limits import Limits
from tests.harness.clocks import LoopClock
from tests.sim import kafka
from tests.sim.append_times import AppendTimes
from tests.sim.cluster import SimCluster
from tests.sim.head.cluster import HeadCluster
from tests.sim.kafka import Client, Gone, Part
from tests.sim.loop import Process, SimLoop, forgotten
from tests.sim.network import simulated_sockets
from tests.sim.run import logging_to
from tests.sim.shape import Shape
from tests.sim.trace import Trace

TOPIC = "t"
FOR_EVER_S = 1e6


def zoned_shape(*zone_sizes: int) -> Shape:
    """The head is in the first zone."""
    return Shape(
        gateways=sum(zone_sizes),
        zone_sizes=zone_sizes,
        leaders_per_class=1,
        wal_classes=("object",),
        has_nodes=True,
        has_zones=True,
        has_standby=True,
        watches_roles=True,
        is_checked=False,
        limits=Limits(),
        broker_configs={},
    )


def simulate[T](shape: Shape, scenario: Callable[[Any], Coroutine[Any, Any, T]]) -> T:
    trace = Trace()
    loop = SimLoop(Random(1), trace)
    cluster = (HeadCluster if shape.has_standby else SimCluster)(loop, "1", shape, trace)
    with forgotten(), logging_to(trace), simulated_sockets():
        try:
            loop.run_until_complete(cluster.start())
            result = loop.run_until_complete(Process(loop, "clients", "clients").run(scenario(cluster)))
        finally:
            loop.end()
    assert not cluster.failures
    return result


def client(cluster: SimCluster, gateway: int = 0) -> Client:
    return Client("client", [cluster.gateway_address(gateway)], Random(1), AppendTimes())


class Writer:
    """Writes to one partition once a second, and notes when each write is acknowledged."""

    def __init__(self, cluster: SimCluster, index: int, gateway: int = 0) -> None:
        self._now, self._times_s = cluster.loop.time, [cluster.loop.time()]
        self._task = asyncio.ensure_future(self._run(client(cluster, gateway), Part(TOPIC, index)))

    async def _run(self, own: Client, part: Part) -> None:
        records = kafka.batch_of(["value"], LoopClock().wall_ms())
        while True:
            with suppress(Gone):
                connection = await own.connection()
                if not kafka.produce_outcome(await connection.answer(kafka.send_batch(connection, part, records)))[0]:
                    self._times_s.append(self._now())
            await asyncio.sleep(1)

    def longest_wait_s(self) -> float:
        return max(later - earlier for earlier, later in pairwise([*self._times_s, self._now()]))


async def start_writers(cluster: HeadCluster, gateway: int = 0) -> Callable[[], float]:
    """Write to one partition on each node, and return a function that gives the longest wait so far."""
    await asyncio.sleep(15)
    await kafka.ensure_topic(client(cluster), TOPIC, cluster.shape.gateways, {})
    if len(cluster.shape.zone_sizes) > 2:
        await cluster.expect_hand_back()  # until the standby is ready
    writers = [Writer(cluster, index, gateway) for index in range(cluster.shape.gateways)]
    await asyncio.sleep(5)
    return lambda: max(writer.longest_wait_s() for writer in writers)
