"""A last phase in which the controller stays down, hangs or keeps crashing, while producers of every library write.

Just before, partitions may have moved and a gateway may have restarted. No write may wait longer than invariant 11
allows, or at all if no broker has changed. The gateways keep up, so the order must hold too.
"""

import asyncio
from collections.abc import Callable
from itertools import count, product
from random import Random

from raylog.gateway.redirects.order import CATCH_UP_S, HEAD_START_S
from raylog.model.admin import ConfigAlteration, ConfigChange
from tests.sim.clients import World
from tests.sim.cluster import SimCluster
from tests.sim.following.phase import PHASE_S_MAX, Phase
from tests.sim.following.producer import FollowingProducer
from tests.sim.kafka import Client
from tests.sim.producer.profiles import PROFILES, Settings

_OUTAGE_S = 20.0
_WRITE_S_MAX = 3.0
"""What a connection and a write take without any hold, on the slowest WAL."""


async def run_outage_phase(cluster: SimCluster, world: World, client: Callable[[str], Client], rng: Random) -> None:
    await _OutagePhase(cluster, world, client, rng, "unattended").run("stalled without the controller")


class _OutagePhase(Phase):
    _wait_s_max: float | None = None
    """Set while the controller is unavailable."""

    async def _steps(self) -> None:
        consumer = await self._prepare()
        async with asyncio.TaskGroup() as tasks:
            self._start_producers(tasks, "old")
            await self._change_brokers()
            await self._stop_controller()
            self._start_producers(tasks, "new")
            await asyncio.sleep(_OUTAGE_S)
            self._is_calm = True
        await self._finish(consumer)

    def _start_producers(self, tasks: asyncio.TaskGroup, age: str) -> None:
        for profile, is_idempotent in product(PROFILES, (False, True)):
            client = self._client(f"{age}-{profile.name}-{int(is_idempotent)}")
            settings = Settings(profile=profile, is_idempotent=is_idempotent)
            self._producers.append(FollowingProducer(self._world, client, settings, self._brokers(client, profile)))
            tasks.create_task(self._keep_writing(self._producers[-1]))

    async def _keep_writing(self, producer: FollowingProducer) -> None:
        name, numbers, loop = producer.brokers.settings.name, count(), self._cluster.loop
        await producer.start()
        while not self._is_calm:
            started_s, wait_s_max = loop.time(), self._wait_s_max
            for part in self._rng.sample(self._parts, 2):
                producer.send(part, [f"{name}.{next(numbers)}"])
            await producer.flush()
            if wait_s_max is not None and (waited_s := loop.time() - started_s) > wait_s_max:
                self._world.odd(f"waited for the controller: {name} for {waited_s:.1f} s")
            await asyncio.sleep(self._rng.uniform(0, 3))
        producer.close()

    async def _change_brokers(self) -> None:
        rng, cluster = self._rng, self._cluster
        await asyncio.sleep(rng.uniform(1, 2))
        if rng.random() < 0.6:
            await self._move()
            await asyncio.sleep(rng.choice((0.0, 1.0, CATCH_UP_S)))
        if rng.random() < 0.6:
            gateway = rng.choice(cluster.gateways)
            for producer in self._producers:
                for connection in producer.brokers.connections.values():
                    connection.is_broken |= connection.gateway == gateway.name
            cluster.kill(gateway)
            await self._restore_nodes()

    async def _stop_controller(self) -> None:
        """Wait until no move is in progress, because a move needs the controller, as a reassignment does in Kafka.
        A controller that keeps crashing must not start one either."""
        change = ConfigChange(key="auto.leader.rebalance.enable", op=0, value="false")
        await self._call("alter_configs", [ConfigAlteration(resource_type=4, name="", changes=(change,))])
        table = await self._settled_routes()
        controller = self._cluster.controller
        has_changed = table.broker_ages_s is None or any(name in table.broker_ages_s for name in self._topics)
        self._wait_s_max = _WRITE_S_MAX + has_changed * (CATCH_UP_S + HEAD_START_S)
        fault = self._rng.choice(("hang", "exit", "crash loop"))
        if fault == "hang":
            self._cluster.pause(controller, PHASE_S_MAX)
        elif fault == "exit":
            self._cluster.kill(controller, restart_s=PHASE_S_MAX)
        else:
            self._keep_crashing()

    def _keep_crashing(self) -> None:
        self._cluster.kill(self._cluster.controller, restart_s=0.01)
        self._cluster.loop.later(self._rng.uniform(2, 5), self._keep_crashing)
