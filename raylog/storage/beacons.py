"""Beacons, with which nodes show through the bucket that they are alive although the controller does not respond.

A controller that loses most nodes at once cannot tell whether they have failed, or whether it is cut off from them. A
beacon proves the latter (``controller.nodes.bucket_witness``). It is an empty object, of which only the modification
time matters. A cluster whose controller responds writes none. A lost or late beacon can cause a needless failover, but
no record depends on it.
"""

import asyncio
from collections.abc import Collection
from contextlib import suppress
from typing import Final

from raylog.model.errors import RaylogError
from raylog.model.runtime.clock import Random
from raylog.storage.keys import BEACONS_PREFIX, beacon_key, own_clock_probe_key
from raylog.storage.store_clock import store_now_ms
from raylog.storage.stores.object_store import ObjectStore, Priority

OVERDUE_S: Final = 1.0
"""A node writes its beacon when a heartbeat has had no response for this long."""
RENEWAL_S: Final = 10.0
STALE_S: Final = 2 * RENEWAL_S
_ATTEMPT_S_MAX: Final = 3.0
"""A request then starts again, so that no backoff delays a beacon after an outage of the bucket."""
_RETRY_S: Final = 0.25


class Beacon:
    """One node's beacon. ``run`` must be running."""

    def __init__(self, store: ObjectStore, node: str) -> None:
        self._store = store
        self._key = beacon_key(node)
        self._is_needed, self._is_needless = asyncio.Event(), asyncio.Event()

    def show(self) -> None:
        self._is_needless.clear()
        self._is_needed.set()

    def withdraw(self) -> None:
        self._is_needed.clear()
        self._is_needless.set()

    async def run(self) -> None:
        """Renew the beacon while it is shown, and delete it afterwards, until cancelled."""
        while True:
            await self._is_needed.wait()
            while self._is_needed.is_set():
                pause_s = RENEWAL_S if await self._write() else _RETRY_S
                with suppress(TimeoutError):
                    async with asyncio.timeout(pause_s):
                        await self._is_needless.wait()
            with suppress(RaylogError, TimeoutError):  # a beacon that remains soon becomes stale
                async with asyncio.timeout(_ATTEMPT_S_MAX):
                    await self._store.delete([self._key])

    async def _write(self) -> bool:
        try:
            async with asyncio.timeout(_ATTEMPT_S_MAX):
                await self._store.put(self._key, [], priority=Priority.LEADERSHIP)
        except RaylogError, TimeoutError:
            return False
        return True


async def count_fresh_beacons(store: ObjectStore, nodes: Collection[str], rng: Random) -> int:
    """Return how many of these nodes have recently written their beacons. Raises RetryError."""
    now_ms = await store_now_ms(store, own_clock_probe_key(rng.getrandbits(64)))
    keys = set(map(beacon_key, nodes))
    ages_ms = [now_ms - found.modified_ms async for found in store.list(BEACONS_PREFIX) if found.key in keys]
    return sum(age_ms < 1000 * STALE_S for age_ms in ages_ms)
