"""Models the rate at which version 2 of Ray's autoscaler launches nodes (``Reconciler._compute_to_launch``).

The limit applies to each of its rounds, because a node no longer counts once the cloud has accepted its launch. Version
1 limits the nodes that boot instead, but exempts those for placement groups, through which Raylog requests them.
"""

import asyncio
import math
from collections import Counter
from collections.abc import Callable
from typing import Final

from raylog.lab.model.world import World

ROUND_S: Final = 5
"""Ray's ``AUTOSCALER_UPDATE_INTERVAL_S``."""
LAUNCHES_MAX: Final = 10
"""Ray's ``AUTOSCALER_MAX_CONCURRENT_LAUNCHES``, for all zones together."""


class LaunchQueue:
    def __init__(self, world: World, running: Callable[[], Counter[str]]) -> None:
        """``running`` returns the number of workers in each zone, which stands for one of Ray's node types."""
        self._world = world
        self._running = running
        self._queued: list[tuple[str, asyncio.Event]] = []
        self._next_round_s = -math.inf

    def __len__(self) -> int:
        return len(self._queued)

    def request(self, zone: str) -> asyncio.Event:
        """Return an event that is set when Ray launches the node."""
        launched = asyncio.Event()
        if (speed := self._world.scenario.upscaling_speed) is None:
            launched.set()
            return launched
        if not self._queued:
            self._world.spawn(self._launch_all(speed))
        self._queued.append((zone, launched))
        return launched

    async def _launch_all(self, speed: float) -> None:
        while self._queued:
            await self._world.until(max(self._world.at_s, self._next_round_s))
            await self._world.ray_available()
            self._next_round_s = self._world.at_s + ROUND_S
            running, due = self._running(), []
            for zone in dict.fromkeys(zone for zone, _ in self._queued):
                most = max(1, math.ceil(speed * max(running[zone], 1)))
                due += [launched for own, launched in self._queued if own == zone][:most]
            for launched in due[:LAUNCHES_MAX]:
                launched.set()
            self._queued = [(zone, launched) for zone, launched in self._queued if not launched.is_set()]
