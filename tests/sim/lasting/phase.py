"""Runs the lasting clients under random pauses, delays, moves and kills, and then checks them."""

import asyncio
from collections.abc import Callable
from random import Random

from raylog.model.routing import TransactionsTopic
from tests.sim.clients import World
from tests.sim.cluster import SimCluster
from tests.sim.kafka import Client
from tests.sim.lasting.impatient import Committer, Emptier
from tests.sim.lasting.processors import Processor, Recreator
from tests.sim.lasting.requests import INPUT, create
from tests.sim.lasting.scripts import run_scripts
from tests.sim.loop import Process
from tests.sim.nemesis import Nemesis
from tests.sim.request_faults import Fault, Trap

_TROUBLE_S = 12.0
_PHASE_S_MAX = 150.0
_DELAYED_SITES = (*["call leader leader 27"] * 5, "call gateway leader", "controller", *["controller deleted_of"] * 2)


async def run_phase(cluster: SimCluster, world: World, client: Callable[[str], Client], rng: Random) -> None:
    people, wal = Process(cluster.loop, "lasting", "clients"), rng.choice(cluster.shape.wal_classes)
    processors = [Processor(world, client(f"processor-{number}"), writes=number > 1) for number in range(4)]
    recreator = Recreator(world, client("recreator"), cluster.shape.wal_classes)
    clients = [Committer(world, client("committer")), Emptier(world, client("emptier"), wal), *processors, recreator]
    cluster.trace.event("lasting")
    try:
        async with asyncio.timeout(_PHASE_S_MAX):
            await people.run(create(client("lasting-admin"), INPUT, 1, wal))
            world.is_over = False
            tasks = [people.run(one.run()) for one in clients]
            await _trouble(cluster, rng)
            world.is_over = True
            await asyncio.gather(*tasks)
            if all(processor.has_finished for processor in processors):
                await people.run(recreator.check_records())
            await people.run(run_scripts(cluster.shape, world, client("script")))
    except TimeoutError:
        world.odd(f"the lasting clients did not finish within {_PHASE_S_MAX:.0f} s")


async def _trouble(cluster: SimCluster, rng: Random) -> None:
    """No connection breaks while it holds a delayed request. The request's own retry could then overtake it, which is
    a documented limit for producers without KIP-890."""
    nemesis = Nemesis(cluster, rng)

    def pause() -> None:
        if (gateway := rng.choice(cluster.gateways)) is not None:
            cluster.pause(gateway, min(rng.uniform(1.0, 3.0), cluster.shape.pause_s_max))

    def delay() -> None:
        cluster.faults.arm(Trap(prefix=rng.choice(_DELAYED_SITES), fault=Fault(delay_s=rng.uniform(0.5, 4.0))))

    def move() -> None:
        nemesis.move(rng.choice((None, TransactionsTopic, TransactionsTopic)))

    def kill() -> None:
        if leaders := [leader for leader in cluster.leaders.values() if not leader.is_dead]:
            cluster.kill(rng.choice(leaders), restart_s=0.05)

    for fault, counts in (pause, (0, 5)), (delay, (8, 16)), (move, (6, 16)), (kill, (0, 5)):
        for _ in range(rng.choice(counts)):
            cluster.loop.later(rng.uniform(0, _TROUBLE_S), fault)
    await asyncio.sleep(_TROUBLE_S)
    nemesis.heal()
    await asyncio.sleep(cluster.faults.remaining_s)
