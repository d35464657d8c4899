"""The relay's part in an unscripted run: random faults of its files, and a check that it recovers from them."""

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from random import Random
from unittest.mock import patch

from kio.schema.errors import ErrorCode

from raylog.protocol import gather
from raylog.protocol.relay import wal_places
from raylog.protocol.relay.messages import Way
from tests.sim import kafka
from tests.sim.clients import World
from tests.sim.cluster import SimCluster
from tests.sim.kafka import Client, Connection, Gone, Part
from tests.sim.loop import Process
from tests.sim.relay.file_system import FileFault
from tests.sim.shape import Shape

_PROBED = Part("relay-probe", 0)
_PROBED_CONFIG = {"raylog.produce.path": "leader", "compression.type": "producer"}
"""A run may have changed the default codec, which would make the probe too small for the relay."""
_RECOVERY_S_MAX = 30.0
_FAULTS = (*FileFault, FileFault.STALE, FileFault.DAMAGED, FileFault.SLOW)
"""Those that leave the files in use are more likely."""

_Bytes = Counter[tuple[Process, str]]


@contextmanager
def scaled_to(shape: Shape) -> Iterator[None]:
    """Let responses point into the WAL even for tiny batches, if the relay's own limit is that low."""
    bytes_min = shape.limits.relay.chunk_bytes_min
    if bytes_min >= gather.BY_REFERENCE_BYTES:
        yield
        return
    with patch.object(gather, "BY_REFERENCE_BYTES", bytes_min), patch.object(wal_places, "_INLINE_SHARE_MAX", 0.9):
        yield


async def disturb_files(cluster: SimCluster, rng: Random) -> None:
    """Inject some kinds of fault until cancelled, and suspend processes that have a call in flight."""
    files, shape = cluster.file_system, cluster.shape

    def suspend(process: Process, _: str) -> float:
        files.ambush = None
        cluster.pause(process, min(rng.choice((0.3, 1.6, 4.0)), shape.pause_s_max))
        return 0.0

    faults = rng.sample(_FAULTS, rng.randint(3, 6))
    try:
        while True:
            await asyncio.sleep(rng.uniform(0, 0.7))
            node = rng.choice((None, rng.choice(shape.nodes)))
            files.inject(rng.choice(faults), rng.choice((0.1, 0.4, 0.4, 1.0, 4.0)), node)
            if shape.has_coarse_faults and rng.random() < 0.1:
                files.ambush = suspend
    finally:
        files.heal()


async def connect(cluster: SimCluster, node: str) -> Connection:
    """Raises OSError."""
    address = cluster.gateway_address(cluster.shape.nodes.index(node))
    return (await asyncio.get_running_loop().create_connection(Connection, *address))[1]


async def expect_relay(cluster: SimCluster, world: World, client: Client) -> None:
    """Produce and consume on every node, until each process has a ring and each zone has used the files again."""
    wal = client.rng.choice(cluster.shape.wal_classes)
    before, lacks = _relayed_bytes(cluster), ["the topic is missing"]
    try:
        async with asyncio.timeout(_RECOVERY_S_MAX):
            await kafka.ensure_topic(client, _PROBED.topic, 1, {"raylog.wal": wal, **_PROBED_CONFIG})
            while True:
                last = _relayed_bytes(cluster)
                for node in cluster.shape.nodes:
                    with suppress(Gone, OSError):
                        await _probe(cluster, world, client, node)
                now = _relayed_bytes(cluster)
                if not (lacks := list(_lacks(cluster, now - before, now - last))):
                    break
                await asyncio.sleep(1.0)
    except TimeoutError:
        world.odd(f"lasting fallback: {_RECOVERY_S_MAX:.0f} s after the faults, {lacks[0]}")
    else:
        world.trace.event("relayed", wal)


async def _probe(cluster: SimCluster, world: World, client: Client, node: str) -> None:
    batch = kafka.batch_of(["p" * cluster.shape.limits.relay.chunk_bytes_min], world.clock.wall_ms())
    with closing(await connect(cluster, node)) as connection:
        error, offset = kafka.produce_outcome(await connection.answer(kafka.send_batch(connection, _PROBED, batch)))
        if error is ErrorCode.none:
            await kafka.fetch(client, {_PROBED: offset}, connection=connection)


def _relayed_bytes(cluster: SimCluster) -> _Bytes:
    found: _Bytes = Counter()
    for process in filter(_is_running, cluster.gateways):
        relay = process.role._relay
        found[process, "requests"] = relay.sent_bytes[Way.RING]
        found[process, "responses"] = relay.received_bytes[Way.RING] + relay.received_bytes[Way.WAL]
        found[process, "responses over the socket"] = relay.received_bytes[Way.SOCKET]
    return found


def _lacks(cluster: SimCluster, relayed: _Bytes, last_round: _Bytes) -> Iterator[str]:
    """Responses need not use the files if they avoid the socket too, because flushed records come from the bucket."""
    gateways, zone_of = list(filter(_is_running, cluster.gateways)), cluster.shape.zone_of
    leaders = list(filter(_is_running, cluster.leaders.values()))
    for process in gateways + leaders:
        relay = process.role._relay if process in gateways else process.role._environment.relay
        if not relay.ring.is_available or relay.ring.name not in cluster.file_system.rings:
            yield f"{process.name} has no usable ring"
    homes = {zone_of(process.node) for process in leaders if _leads_probed(process)}
    used = {(zone_of(process.node), what) for process, what in relayed}
    fell_back = {zone_of(process.node) for process, what in last_round if what == "responses over the socket"}
    for zone in (zone_of(process.node) for process in gateways):
        for what in ("requests", "responses") if zone in fell_back else ("requests",):
            if zone not in homes and (zone, what) not in used:
                yield f"the {what} of {zone} still go over the socket"


def _is_running(process: Process) -> bool:
    return not process.is_dead and process.role is not None


def _leads_probed(leader: Process) -> bool:
    return any(hosted.topic_name == _PROBED.topic for hosted in leader.role._parts.partitions)
