"""The caches of one zone's gateways and the controller's directory, on the simulation's loop and network. Time is
virtual."""

import asyncio
from collections import Counter
from collections.abc import Callable, Coroutine
from contextlib import suppress
from dataclasses import replace
from functools import wraps
from random import Random
from types import SimpleNamespace
from typing import Any

from prometheus_client import CollectorRegistry

from raylog.controller.gateway_directory import GatewayDirectory
from raylog.gateway.leaders.routing import RouteFollower
from raylog.gateway.metrics import GatewayMetrics
from raylog.gateway.zone_cache.frames import Kind
from raylog.gateway.zone_cache.peers import ZonePeers
from raylog.gateway.zone_cache.shared_cache import SharedCache
from raylog.model.errors import NotFoundError, RetryError
from raylog.model.limits import Limits
from raylog.model.limits.gateway import GatewayLimits
from raylog.model.routing import EMPTY_ROUTING_TABLE, GatewayEndpoint
from raylog.model.runtime.logs import role_logger
from raylog.protocol.handshake import ClusterSecret
from raylog.protocol.transport.node_listener import OtherNodes
from raylog.storage.stores.latency_model import S3_STANDARD
from tests.harness.clocks import LoopClock
from tests.sim.control import ControllerClient, ControllerSeat
from tests.sim.loop import Process, SimLoop, forgotten, this_process
from tests.sim.network import SimNetwork
from tests.sim.trace import Trace

MIB = 1 << 20
SECRET = ClusterSecret(b"of the cluster")
SETTLE_S = 3.0
"""Enough for gateways to find each other."""
PATTERN = Random(1).randbytes(MIB + 1) * 18
"""Objects repeat it with a period that is no multiple of a block, so that a wrong position gives wrong bytes."""


def content(position: int, size_bytes: int) -> bytes:
    start = position % (MIB + 1)
    return PATTERN[start : start + size_bytes]


class CountingBucket:
    """Has only the sizes of its objects. GETs take the median time of S3."""

    has_files = False

    def __init__(self) -> None:
        self.sizes: dict[str, int] = {}
        self.gets: list[tuple[str, int, int]] = []
        """The key, start and length of each."""
        self.more_s: dict[str, float] = {}
        """Further latency, by node."""
        self.in_flight_bytes: Counter[str] = Counter()
        self.is_failing = False

    async def get(self, key: str, *, start: int, length: int, priority: object) -> bytes:
        self.gets.append((key, start, length))
        size_bytes = max(0, min(length, self.sizes.get(key, 0) - start))
        latency_ms = S3_STANDARD.get.p50_ms + S3_STANDARD.get.per_mib_ms * size_bytes / MIB
        node = this_process().node
        self.in_flight_bytes[node] += length
        await asyncio.sleep(latency_ms / 1000 + self.more_s.get(node, 0.0))
        self.in_flight_bytes[node] -= length
        if self.is_failing:
            raise RetryError("The bucket is unavailable.")
        if key not in self.sizes:
            raise NotFoundError(key)
        return content(start, size_bytes)


class Member:
    """One gateway's part in the zone."""

    def __init__(self, zone: Zone, node: str, secret: ClusterSecret) -> None:
        self.process = Process(zone.loop, node, node)
        self.process.on_death.append(lambda: zone.network.drop(self.process))
        self.registry = CollectorRegistry()
        controller, log = ControllerClient(zone.seat), role_logger("gateway")
        self.routes = RouteFollower(controller, zone.clock, Random(1), log)
        self.routes.offer(replace(EMPTY_ROUTING_TABLE, version=1))
        shared = {"clock": zone.clock, "limits": zone.limits, "metrics": GatewayMetrics(self.registry, ())}
        nodes = OtherNodes(host=node, secret=secret)
        self.peers = ZonePeers(controller=controller, routes=self.routes, other_nodes=nodes, log=log, **shared)
        self.cache = SharedCache(zone.bucket, self.peers, registry=self.registry, **shared)
        self.process.run(self._live(node))

    async def _live(self, node: str) -> None:
        await self.peers.listen(node_id=node, index=0, zone="east", run_dir=None, store_url="memory://")
        await self.peers.run()

    @property
    def live(self) -> set[str]:
        return {peer.node_id for peer in self.peers.live}

    def metric(self, name: str) -> float:
        return self.registry.get_sample_value(name)

    async def ask(self, peer: GatewayEndpoint, kind: Kind, *body: bytes, timeout_s: float = 9) -> bytes:
        async def ask() -> bytes:
            return bytes(await self.peers.ask(peer, kind, body, timeout_s=timeout_s))

        return await self.process.run(ask())

    async def ping_all(self) -> None:
        pings = [self.ask(peer, Kind.PING) for peer in self.peers.live]
        await asyncio.gather(*pings, return_exceptions=True)

    async def read(self, *ranges: tuple[str, int, int], is_behind: bool = False) -> None:
        """Reads the ranges together, as one fetch does, and checks their bytes."""

        async def read(one):
            return await self.cache.read(*one, is_behind=is_behind)

        reads = [self.process.run(read(one)) for one in ranges]
        for (_, position, size_bytes), views in zip(ranges, await asyncio.gather(*reads), strict=True):
            is_right = b"".join(views) == content(position, size_bytes)
            assert is_right

    def prefetch(self, ranges: list[tuple[str, int, int]], reader: object) -> None:
        self.process.context().run(self.cache.prefetch, ranges, reader=reader, is_behind=True)


class _Changes:
    """What the directory uses of the metadata log."""

    def __init__(self) -> None:
        self._changed = asyncio.Event()

    def notify_waiters(self) -> None:
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    async def wait_until(self, reached: Callable[[], bool], timeout_s: float) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not reached():
                    await self._changed.wait()
        return reached()


class Zone:
    def __init__(self) -> None:
        trace = Trace()
        self.loop = SimLoop(Random(1), trace)
        self.network = SimNetwork(self.loop, Random(2), trace)
        self.clock = LoopClock(self.loop)
        self.seat = ControllerSeat(self.loop, Random(3), trace, self.loop.errors)
        self.limits = GatewayLimits()
        self.bucket = CountingBucket()
        self.restart_controller()

    def restart_controller(self) -> None:
        if (former := self.seat.process) is not None:
            former.kill()
            self.seat.vacate(former)
        process = self.seat.process = Process(self.loop, "controller", "head")
        context = SimpleNamespace(metadata=_Changes(), clock=self.clock, rng=Random(process.number), limits=Limits())
        process.role = GatewayDirectory(context)

    async def join(self, node: str, secret: ClusterSecret = SECRET) -> Member:
        member = Member(self, node, secret)
        await asyncio.sleep(SETTLE_S)
        return member

    async def start(self, gateways: int) -> list[Member]:
        return [await self.join(f"node-{number}") for number in range(gateways)]


def in_a_zone(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Runs an async test on the loop of its ``zone`` fixture."""

    @wraps(test)
    def run(zone: Zone, **arguments: Any) -> None:
        with forgotten():
            try:
                zone.loop.run_until_complete(test(zone, **arguments))
            finally:
                zone.loop.end()
        assert not zone.loop.errors

    return run
