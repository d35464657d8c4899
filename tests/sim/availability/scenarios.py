"""Directed scenarios: the phase with a lasting fault alone, and situations in which a watch must restrain itself."""

import asyncio
from collections.abc import Callable, Collection, Iterable
from dataclasses import replace
from itertools import pairwise
from random import Random
from typing import Any

from raylog.model.admin import Move
from raylog.model.limits.controller import ControllerLimits
from raylog.storage.keys import BEACONS_PREFIX
from tests.sim import kafka
from tests.sim.availability.faults import FOR_EVER_S
from tests.sim.availability.kinds import LastingFault
from tests.sim.loop import Process
from tests.sim.run import Run
from tests.sim.shape import EAGER_BALANCE, EAGER_BALANCE_CONFIGS, Shape, limits, with_drawn_zones

_SHAPE = Shape(
    gateways=3,
    leaders_per_class=3,
    has_nodes=True,
    has_zones=True,
    is_wal_shared=True,
    is_wal_remote=True,
    watches_roles=True,
    limits=limits(checkpoint_slots=40, trim_grace_s=200.0),
)
_REAL_TIMEOUTS_SHAPE = replace(_SHAPE, limits=replace(_SHAPE.limits, controller=ControllerLimits()))
_SILENCE_S = _SHAPE.limits.controller.leader_silence_s_max
_LONG_S = 15 * _SILENCE_S
"""Longer than a role's first two timeouts together."""
FAULTS_WITHOUT_STANDBY = [fault for fault in LastingFault if not fault.needs_standby]


def lasting_fault_shape(seed: str) -> Shape:
    """Consecutive seeds have the faults in turn."""
    rng, faults = Random(f"{seed}/shape"), FAULTS_WITHOUT_STANDBY
    fault, nodes = faults[int(seed.rpartition("/")[2]) % len(faults)], rng.choice((2, 3, 3, 4))
    shape = replace(
        _SHAPE,
        lasting_fault=fault,
        gateways=nodes,
        nodes_per_zone=2 if nodes == 4 else 1,
        gateways_per_node=rng.choice((1, 1, 2)),
        has_zones=fault is LastingFault.LOST_ZONE or rng.random() < 0.7,
        produce_path=rng.choice(("bucket", "auto", "leader")),
    )
    shape = with_drawn_zones(shape, Random(f"{seed}/zones"))
    if rng.random() < 0.3:
        shape = replace(shape, broker_configs=shape.broker_configs | EAGER_BALANCE_CONFIGS)
        return replace(shape, limits=replace(shape.limits, balance=EAGER_BALANCE))
    return shape


def large_zone_shape(seed: str) -> Shape:
    """A zone without the head has most of the other nodes."""
    zone_sizes = ((2, 2), (1, 2), (1, 2, 1), (1, 3))[int(seed.rpartition("/")[2]) % 4]
    return replace(_SHAPE, gateways=sum(zone_sizes), zone_sizes=zone_sizes, lasting_fault=LastingFault.LOST_ZONE)


async def lasting_fault(run: Run) -> None:
    """Do nothing, because the shape selects the last phase."""


async def restarted_watcher(run: Run) -> None:
    """The controller hangs, and the gateway that watches it restarts, so that it cannot register."""
    cluster = run.cluster
    await asyncio.sleep(2.0)
    cluster.pause(hung := cluster.controller, FOR_EVER_S)
    await asyncio.sleep(run.rng.uniform(0, _SILENCE_S / 2))
    cluster.kill(cluster.gateways[0])
    await asyncio.sleep(3 * _SILENCE_S)
    assert hung.is_dead, "the hung controller was not restarted"
    cluster.trace.event("restarts", hung.name)


async def overloaded_roles(run: Run) -> None:
    """Make the event loops of some or all roles lag by seconds."""
    rng, loop = run.rng, run.loop
    await asyncio.sleep(2.0)
    lag_s, until_s = rng.choice((1.0, 2.0, 3.0)), loop.time() + 60.0

    async def lag(process: Process) -> None:
        while loop.time() < until_s:
            run.cluster.pause(process, seconds := lag_s * rng.uniform(0.5, 1))
            await asyncio.sleep(seconds + 0.001)

    kinds = rng.choice((("gateway",), ("leader",), ("controller",), ("gateway", "leader", "controller")))
    await asyncio.gather(*(lag(process) for process in _roles(run) if process.kind in kinds))
    await _expect_no_restart(run, "its event loop lagged")


async def long_recoveries(run: Run) -> None:
    """Restart one role of each kind in turn, and let its recovery outlast several timeouts."""
    cluster = run.cluster
    await _become_idle(run)
    cluster.keeper.delay_start = lambda _: asyncio.sleep(_LONG_S)
    for kind in ("leader", "gateway", "controller"):
        cluster.kill(run.rng.choice([process for process in _roles(run) if process.kind == kind]))
        await asyncio.sleep(_LONG_S + 5.0)
    await _expect_no_restart(run, "it was recovering")


async def shared_outage(run: Run) -> None:
    """Make the bucket or the file server unavailable to all nodes. Some roles restart meanwhile."""
    cluster, rng = run.cluster, run.rng
    await asyncio.sleep(2.0)
    if rng.random() < 0.7:
        cluster.bucket.go_away(_LONG_S)
    else:
        run.trace.event("stall", f"{_LONG_S:.1f}")
        for disk in cluster.disks.values():
            disk.stall(_LONG_S)
    for process in rng.sample(_roles(run), rng.choice((0, 3, 3))):
        cluster.loop.later(rng.uniform(0, 5), cluster.kill, process)
    await asyncio.sleep(10.0)
    run.world.is_over = True
    await asyncio.sleep(_LONG_S)
    await _expect_no_restart(run, "storage was unavailable to all nodes")


async def absent_watchers(run: Run) -> None:
    """Pause all processes, as a sleeping laptop does. Then pause only the head, with both watchers, and cut it off."""
    cluster, rng = run.cluster, run.rng
    await _become_idle(run)
    head, *workers = run.shape.nodes
    for what, nodes in (("all processes were paused", run.shape.nodes), ("the head was paused", [head])):
        seconds = rng.uniform(1, 10) * _SILENCE_S
        for process in _roles(run):
            if process.node in nodes:
                cluster.pause(process, seconds + rng.uniform(0, 0.5))
        await asyncio.sleep(seconds)
        await _expect_no_restart(run, what)
    seconds = rng.uniform(1, 10) * _SILENCE_S
    run.trace.event("cut-off", head)
    for worker in workers:
        cluster.network.silence(head, worker, seconds)
        cluster.seat.cut_off(worker, seconds)
    await asyncio.sleep(seconds)
    await _expect_no_restart(run, "the head was cut off")


async def loaded_beacons(run: Run) -> None:
    """Cut two zones off from each other under the usual load. The beacons must spare the second zone, and then go."""
    cluster, nodes = run.cluster, run.shape.nodes

    async def has_beacons() -> bool:
        return bool([found async for found in cluster.bucket.objects.list(BEACONS_PREFIX)])

    await asyncio.sleep(2.0)
    run.trace.event("cut-off", nodes[2:])
    seconds = run.rng.uniform(8.0, 25.0)
    for node in nodes[2:]:
        cluster.seat.cut_off(node, seconds)
        for other in nodes[:2]:
            cluster.network.silence(node, other, seconds)
    await asyncio.sleep(seconds)
    had_beacons = await has_beacons()
    await _expect_no_restart(run, "two zones were cut off from each other")
    if await has_beacons() or cluster.controller.role._parts.leader_keeper.watch.is_cut_off:
        run.world.odd("lasting mode: beacons or the controller's doubt remain after the cut")
    elif had_beacons:
        run.trace.event("mode-ended", "the cut")


async def stranded_target(run: Run) -> None:
    """Move partitions to leaders that have lost the bucket, noticed or not, and that can start on no other node."""
    cluster, part = run.cluster, run.world.parts[0]
    await _become_idle(run)
    metadata = cluster.controller.role._parts.metadata
    source = metadata.durable.topic(part.topic).partitions[part.index].leader_id
    workers = [id_ for id_, process in cluster.leaders.items() if process.node != cluster.controller.node]
    target = run.rng.choice([id_ for id_ in workers if id_ != source])
    node = cluster.leaders[target].node
    cluster.bucket.cut_off(node, 30.0)
    if int(run.seed.rpartition("/")[2]) % 2:
        await cluster.seat.call("report_silent_bucket", node)
        await asyncio.sleep(5.0)
    before = metadata.durable.partition_count(target)
    moves = [Move(topic=part.topic, partition=part.index, to_leader=target) for part in run.world.parts]
    await cluster.seat.call("move_partitions", moves)
    await asyncio.sleep(20.0)
    if metadata.durable.partition_count(target) > before:
        run.world.odd(f"no leader: partitions were released to leader {target}, which cannot adopt them")
    await asyncio.sleep(20.0)
    if waiting := list(metadata.durable.expected(target)):
        run.world.odd(f"lasting mode: the moves of {waiting} still wait for {node}")
    run.trace.event("mode-ended", "the wait for a target")


async def gateways_without_ray(run: Run) -> None:
    """While Ray can restart nothing, hang one gateway, and then most of them."""
    cluster, shape, odd = run.cluster, run.shape, run.world.odd
    await _become_idle(run)
    first, second, healthy = run.rng.sample(range(shape.gateways), 3)
    leaders, before = dict(cluster.leaders), await _brokers_by_zone(run, healthy)
    everyone = {cluster.gateway_address(index)[0] for index in range(shape.gateways)}
    sick = cluster.gateway_address(first)[0]
    cluster.keeper.has_ray = False
    cluster.pause(cluster.gateways[first], FOR_EVER_S)
    await asyncio.sleep(3 * _SILENCE_S)
    for zone, hosts in (await _brokers_by_zone(run, healthy)).items():
        if sick in hosts or (sick not in before[zone] and hosts != before[zone]):
            odd(f"wrong brokers: clients of {zone} go from {before[zone]} to {hosts} while {sick} hangs")
    cluster.pause(cluster.gateways[second], FOR_EVER_S)
    await asyncio.sleep(3 * _SILENCE_S)
    if (named := _hosts((await _metadata(run, healthy, "anywhere")).brokers)) != everyone:
        odd(f"wrong brokers: Metadata names only {sorted(named)} while most gateways hang")
    cluster.heal()
    await asyncio.sleep(_SILENCE_S)
    cluster.keeper.has_ray = True
    await _expect_no_restart(run, "Ray could not restart a gateway")
    if cluster.leaders != leaders or await _brokers_by_zone(run, healthy) != before:
        odd("wrong brokers: the leaders or the clients' brokers differ from those before the gateways hung")


async def repeated_hangs(run: Run) -> None:
    """Hang a role soon after each of its starts. The intervals between its restarts must grow."""
    cluster, keeper = run.cluster, run.cluster.keeper
    await _become_idle(run)
    kind = ("leader", "gateway", "controller")[int(run.seed.rpartition("/")[2]) % 3]
    victim = run.rng.choice([process for process in _roles(run) if process.kind == kind])
    role, prompt_start = victim.name.partition(".")[0], keeper.delay_start

    async def hang_soon(process: Process) -> None:
        if process.name.startswith(f"{role}."):
            cluster.loop.later(_SILENCE_S, cluster.pause, process, FOR_EVER_S)

    keeper.delay_start = hang_soon
    cluster.pause(victim, FOR_EVER_S)
    await asyncio.sleep(30 * _SILENCE_S)
    keeper.delay_start = prompt_start
    times_s = [restart.at_s for restart in keeper.restarted if restart.role == role]
    gaps_s = [round(later - earlier, 1) for earlier, later in pairwise(times_s)]
    run.trace.event("restarts", gaps_s)
    if len(gaps_s) < 4 or gaps_s[-1] < 2 * gaps_s[0]:
        run.world.odd(f"no backoff: {role} was restarted at intervals of {gaps_s} s")
    await asyncio.sleep(_SILENCE_S)
    cluster.heal()
    await _expect_no_restart(run, f"{role} kept hanging", but=(role,))


async def _become_idle(run: Run) -> None:
    """End the workload, which makes long waits cheap."""
    await asyncio.sleep(2.0)
    run.world.is_over = True
    await asyncio.sleep(2.0)


def _roles(run: Run) -> list[Process]:
    return [run.cluster.controller, *run.cluster.gateways, *run.cluster.leaders.values()]


async def _expect_no_restart(run: Run, when: str, *, but: Collection[str] = ()) -> None:
    await asyncio.sleep(2 * run.shape.limits.controller.leader_silence_s_max)
    restarts = run.cluster.keeper.restarted
    for role in dict.fromkeys(restart.role for restart in restarts if restart.role not in but):
        run.world.odd(f"needless restart: of {role}, when {when}")
    restarts.clear()
    run.trace.event("spared", when)


async def _brokers_by_zone(run: Run, gateway: int) -> dict[str, set[str]]:
    """Return the hosts to which a gateway sends the clients of each zone."""
    found = {}
    for zone in map(run.shape.zone_of, run.shape.nodes):
        metadata = await _metadata(run, gateway, f"asker,zone={zone}")
        used = {part.leader_id for topic in metadata.topics for part in topic.partitions}
        found[f"{zone}"] = _hosts(broker for broker in metadata.brokers if broker.node_id in used)
    return found


def _hosts(brokers: Iterable[Any]) -> set[str]:
    return {broker.host for broker in brokers}


async def _metadata(run: Run, gateway: int, client_id: str) -> Any:
    async def ask() -> Any:
        address = run.cluster.gateway_address(gateway)
        _, connection = await run.loop.create_connection(lambda: kafka.Connection(client_id), *address)
        options = {"allow_auto_topic_creation": False, "include_topic_authorized_operations": False}
        try:
            return await connection.ask(kafka.METADATA, "Metadata", topics=None, **options)
        finally:
            connection.close()

    return await Process(run.loop, "asker", "clients").run(ask())


SCENARIOS: dict[str, tuple[Shape | Callable[[str], Shape], Any]] = {
    "lasting_fault": (lasting_fault_shape, lasting_fault),
    "lost_large_zone": (large_zone_shape, lasting_fault),
    "loaded_beacons": (replace(_SHAPE, gateways=4, nodes_per_zone=2), loaded_beacons),
    "stranded_target": (replace(_SHAPE, wal_classes=("file",), has_local_volumes=True), stranded_target),
    "restarted_watcher": (_SHAPE, restarted_watcher),
    "overloaded_roles": (_REAL_TIMEOUTS_SHAPE, overloaded_roles),
    "long_recoveries": (_SHAPE, long_recoveries),
    "shared_outage": (_SHAPE, shared_outage),
    "absent_watchers": (_SHAPE, absent_watchers),
    "gateways_without_ray": (_SHAPE, gateways_without_ray),
    "repeated_hangs": (_SHAPE, repeated_hangs),
}
