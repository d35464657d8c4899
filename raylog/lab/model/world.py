"""What all parts of the model share: time, randomness, tasks, the bucket and the way to the controller."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final

from raylog.controller.controller import Controller
from raylog.lab.model.loop import VirtualClock
from raylog.lab.model.pace import Pace
from raylog.lab.model.scenario import Scenario
from raylog.model.errors import RetryError
from raylog.model.runtime.clock import Random
from raylog.storage.keys import METADATA_PREFIX, checkpoint_prefix, log_prefix, number_of
from raylog.storage.stores.memory_store import MemoryStore
from raylog.storage.stores.object_store import ObjectMeta, Request, Send, StoreWrapper

RETRY_S: Final = 1.0
_SETUP_S: Final = 1


class World:
    controller: Controller

    def __init__(self, scenario: Scenario, tasks: asyncio.TaskGroup) -> None:
        self.scenario = scenario
        self.clock = VirtualClock(scenario.start_ms - _SETUP_S * 1000)
        self.pace = Pace(scenario, self.clock.wall_ms())
        self._load_begins_s = self.clock.monotonic() + _SETUP_S
        self.spawn = tasks.create_task
        self.bucket = Bucket(self)
        self.has_changed = True
        """Set when a node or process starts, stops or changes its speed."""
        self.ray_returns_at_s = -float(_SETUP_S)

    @property
    def at_s(self) -> float:
        """Seconds since the load began. It is negative while the cluster is being set up."""
        return self.clock.monotonic() - self._load_begins_s

    def rng(self, purpose: str) -> Random:
        """Return a separate generator for each purpose, so that a different policy does not change the load."""
        return Random(f"{self.scenario.seed}/{purpose}")

    async def spend(self, seconds: float) -> None:
        """Wait for an operation that takes this long, except during the setup."""
        await self.clock.sleep(seconds if self.at_s >= 0 else 0)

    async def until(self, at_s: float) -> None:
        await self.clock.sleep(at_s - self.at_s)

    async def ray_available(self) -> None:
        while self.at_s < self.ray_returns_at_s:
            await self.clock.sleep(RETRY_S)

    async def retry[T](self, call: Callable[[Controller], Awaitable[T]]) -> T:
        """Call the controller, or its successor if it is restarting."""
        while True:
            try:
                return await call(self.controller)
            except RetryError:
                await self.clock.sleep(RETRY_S)


class Bucket(StoreWrapper):
    """Holds the metadata log from its last checkpoint but one, so that a long run's memory stays bounded."""

    def __init__(self, world: World) -> None:
        super().__init__(MemoryStore(world.clock))
        self._world = world
        self._rng = world.rng("bucket")
        self._checkpoint = 0
        self.extra_s = 0.0

    async def write(self, objects: int) -> None:
        """Wait for as long as a leader needs to write these objects in turn."""
        put = self._world.scenario.latency.put
        await self._world.spend(sum(put.draw_s(self._rng, 0) + self.extra_s for _ in range(objects)))

    def list(self, prefix: str, *, start_after: str = "") -> AsyncIterator[ObjectMeta]:
        return self._inner.list(prefix, start_after=start_after)

    async def _request[T](self, request: Request, send: Send[T]) -> T:
        kind = request.kind.removesuffix("_if_absent")
        latency = getattr(self._world.scenario.latency, kind)
        await self._world.spend(latency.draw_s(self._rng, request.size_bytes) + self.extra_s)
        if kind == "put":
            self._world.pace.wake()
        if kind == "put" and request.key.startswith(checkpoint_prefix(METADATA_PREFIX)):
            for prefix in (log_prefix(METADATA_PREFIX), checkpoint_prefix(METADATA_PREFIX)):
                old = [one.key async for one in self._inner.list(prefix) if number_of(one.key) < self._checkpoint]
                await self._inner.delete(old)
            self._checkpoint = number_of(request.key)
        return await send(self._inner)
