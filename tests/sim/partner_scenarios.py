"""Directed scenarios for partner brokers (docs/internals/zones.md), in three zones of two nodes with two gateways
each."""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import product

from raylog.storage.keys import UPLOADS_PREFIX
from tests.sim.cut_scenarios import Follower
from tests.sim.kafka import Connection
from tests.sim.loop import Process
from tests.sim.nemesis import Nemesis, partner_nodes
from tests.sim.run import Run
from tests.sim.shape import Shape, limits

PARTNERS_SHAPE = Shape(
    gateways=6,
    nodes_per_zone=2,
    gateways_per_node=2,
    leaders_per_class=1,
    wal_classes=("object",),
    has_nodes=True,
    has_zones=True,
    produce_path="bucket",
    limits=limits(trim_grace_s=240.0, garbage_interval_s=10.0),
)
_WAIT_S_MAX = 30.0


class _ZonedProducer(Follower):
    """Names its zone, and writes each batch through the broker that Metadata advertises at that time."""

    patience_s = 3.0

    def __init__(self, run: Run, node: str) -> None:
        super().__init__(
            run, f"near-{node}", run.world.parts[0], run.cluster.gateway_address(run.shape.nodes.index(node))
        )
        self.zone = run.shape.zone_of(node)
        self.node: str | None = None
        """The node that acknowledged the latest batch."""

    def new_connection(self) -> Connection:
        return Connection(f"{self.name},zone={self.zone}")

    async def _write(self) -> None:
        before_s, self._has_news = self._acknowledged_at_s, False
        await super()._write()
        if self._acknowledged_at_s > before_s:
            self.node = self._broker[0].replace("gateway", "node")


async def lost_partner(run: Run) -> None:
    """A partner loses power or hangs right after an upload. Its zone's other node must take over its producers."""
    with _producers(run) as producers:
        await _until_partners_serve(run, producers)
        node = await _next_uploader(run, producers)
        with _lost(run, "partner", [node]):
            await _until_served(run, producers, lambda one: one.node != node and _is_in_own_zone(run, one))
        await _until_partners_serve(run, producers)


async def lost_uploading_zone(run: Run) -> None:
    """A zone loses power or hangs right after an upload. Its producers must use other zones until it is back."""
    with _producers(run) as producers:
        await _until_partners_serve(run, producers)
        zone = run.shape.zone_of(await _next_uploader(run, producers))
        with _lost(run, "zone", [node for node in run.shape.nodes if run.shape.zone_of(node) == zone]):
            await _until_served(run, producers, lambda one: _is_in_own_zone(run, one) == (one.zone != zone))
            await run.expect_service(f"without {zone}")
        await _until_partners_serve(run, producers)


async def repeated_losses(run: Run) -> None:
    """Partners, uploaders and zones are killed or hang for a short time, while partitions move."""
    nemesis = Nemesis(run.cluster, run.rng)
    with _producers(run) as producers:
        for fault in run.rng.sample(
            [nemesis.lose_partner, nemesis.lose_uploader, nemesis.lose_zone, nemesis.move] * 2, 8
        ):
            await asyncio.sleep(run.rng.uniform(0.3, 1.5))
            fault()
        await asyncio.sleep(1.0)
        nemesis.heal()
        await _until_partners_serve(run, producers)


@contextmanager
def _producers(run: Run) -> Iterator[list[_ZonedProducer]]:
    producers = [_ZonedProducer(run, node) for node in run.shape.nodes]
    process = Process(run.loop, "zoned-clients", "clients")
    tasks = [process.run(producer.run()) for producer in producers]
    yield producers
    for task in tasks:
        if not task.cancel():
            task.result()


@contextmanager
def _lost(run: Run, what: str, nodes: Sequence[str]) -> Iterator[None]:
    """Even seeds cut the nodes' power. Odd seeds freeze them, so that their connections stay open."""
    cluster = run.cluster
    if int(run.seed.rpartition("/")[2]) % 2 == 0:
        run.trace.event(f"{what}-killed", ", ".join(nodes))
        seen_s = run.rng.uniform(0.5, 3.0)
        for node in nodes:
            cluster.cut_power(node, seen_s=seen_s)
        back_s = run.loop.time() + seen_s + 0.1
        yield
        for node in nodes:
            run.loop.later(max(0.0, back_s - run.loop.time()), cluster.restore_power, node)
        return
    run.trace.event(f"{what}-hung", ", ".join(nodes))
    for process in cluster.everyone:
        if process.node in nodes:
            cluster.pause(process, 2 * _WAIT_S_MAX)
    for node, other in product(nodes, run.shape.nodes):
        if other not in nodes:
            cluster.network.silence(node, other, 2 * _WAIT_S_MAX)
    yield
    cluster.network.heal()
    cluster.heal()


async def _next_uploader(run: Run, producers: Sequence[_ZonedProducer]) -> str:
    """Wait until a node that serves these producers has written an upload, and return it before it learns of that.

    The controller's zone is left out, because a controller that hangs is not replaced.
    """
    cluster, zone_of = run.cluster, run.shape.zone_of
    found: asyncio.Future[str] = run.loop.create_future()
    leader_zone = zone_of(_leader_node(run))
    nodes = {one.node for one in producers if one.zone not in (leader_zone, zone_of(cluster.controller.node))}

    def notice(sender: Process, what: str, key: str) -> None:
        if what == "put-new" and key.startswith(UPLOADS_PREFIX) and sender.node in nodes:
            cluster.bucket.ambush = None
            found.set_result(sender.node)

    cluster.bucket.ambush = notice
    await asyncio.wait([found], timeout=_WAIT_S_MAX)
    assert found.done(), f"none of {sorted(nodes)} has written an upload"
    return found.result()


def _leader_id(run: Run) -> int:
    part = run.world.parts[0]
    return run.cluster.controller.role._parts.metadata.durable.topic(part.topic).partitions[part.index].leader_id


def _leader_node(run: Run) -> str:
    return run.cluster.leaders[_leader_id(run)].node


def _is_in_own_zone(run: Run, producer: _ZonedProducer) -> bool:
    return run.shape.zone_of(producer.node) == producer.zone


async def _until_partners_serve(run: Run, producers: Sequence[_ZonedProducer]) -> None:
    """Wait until each producer writes through the partner that the controller has recorded for its zone."""

    def uses_partner(one: _ZonedProducer) -> bool:
        partners = partner_nodes(run.cluster)
        return bool(partners) and one.node in partners.get((_leader_id(run), one.zone), [_leader_node(run)])

    await _until_served(run, producers, lambda one: _is_in_own_zone(run, one) and uses_partner(one))


async def _until_served(
    run: Run, producers: Sequence[_ZonedProducer], is_expected: Callable[[_ZonedProducer], bool]
) -> None:
    """Wait until each producer has a new acknowledgement, from an expected node."""
    began_s = run.loop.time()
    for producer in producers:
        producer.node = None
    while waiting := {one.name: one.node for one in producers if one.node is None or not is_expected(one)}:
        assert run.loop.time() < began_s + _WAIT_S_MAX, f"these producers write through no or a wrong node: {waiting}"
        await asyncio.sleep(0.1)
    run.trace.event("steered", f"after {run.loop.time() - began_s:.1f} s")
