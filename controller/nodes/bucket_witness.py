"""Tells the loss of most nodes from a cut of the controller's own network, with the bucket as the witness.

A live node either gets its heartbeats through to the controller, or writes a beacon (``raylog.storage.beacons``). If
the silent nodes do neither while the controller can write to the bucket, they are down, or have lost the bucket too.
Either way, their leaders serve nothing. A single sign of life spares them all.
"""

import asyncio
from collections.abc import Set
from math import inf
from typing import Final

from raylog.controller.context import Context
from raylog.model.errors import InvalidError, RetryError
from raylog.model.limits.controller import stretch
from raylog.storage.beacons import OVERDUE_S, count_fresh_beacons

_WRITE_S: Final = 2.0
"""The time allowed for writing a beacon."""
_CHECK_S_MAX: Final = 2.0
_CHECK_INTERVAL_S: Final = 0.5
_CUT_CHECK_INTERVAL_S: Final = 3.0
"""The interval once a beacon has been found, because a cut may last long and each check costs a few requests."""
SKEW_S: Final = 10.0
"""An outage of the whole bucket may begin or end this much later for one node than for another."""


class BucketWitness:
    """``run`` must be running. It makes no request while no nodes are in doubt."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._due_s: dict[str, float] = {}
        """When each node's next heartbeat is due."""
        self._silent: frozenset[str] = frozenset()
        self._has_doubts = asyncio.Event()
        self._asked_s = self._trusted_s = -inf
        self.lost: frozenset[str] = frozenset()
        """The nodes in doubt, once the bucket has shown that they are lost."""

    def note_heartbeat(self, node: str, interval_s: float) -> None:
        self._due_s[node] = self._context.clock.monotonic() + interval_s

    def keep_only(self, nodes: Set[str]) -> None:
        self._due_s = {node: due_s for node, due_s in self._due_s.items() if node in nodes}

    def ask_about(self, silent: frozenset[str]) -> None:
        """Name the nodes in doubt, after each round of probes."""
        if silent - self._silent:
            self._asked_s = self._context.clock.monotonic()
        if silent != self._silent:
            self._silent, self.lost = silent, frozenset()
        if silent:
            self._has_doubts.set()
        else:
            self._has_doubts.clear()

    async def run(self) -> None:
        """Look for signs of life of the nodes in doubt, until cancelled. Raises FencedError if a standby controller
        has taken over, because the nodes then send their heartbeats there."""
        clock = self._context.clock
        while True:
            await self._has_doubts.wait()
            silent, began_s = self._silent, clock.monotonic()
            has_beacon = await self._find_beacon(silent)
            if has_beacon is None or clock.monotonic() - began_s > _CHECK_S_MAX:
                self._trusted_s = clock.monotonic() + SKEW_S
            is_lost = has_beacon is False and silent == self._silent and began_s >= self._deadline_s()
            self.lost = silent if is_lost else frozenset()
            pause_s, slept_s = _CUT_CHECK_INTERVAL_S if has_beacon else _CHECK_INTERVAL_S, clock.monotonic()
            await clock.sleep(pause_s)
            if clock.monotonic() - slept_s > pause_s + _CHECK_S_MAX:  # the nodes may have been paused too
                self._trusted_s = clock.monotonic() + SKEW_S

    async def _find_beacon(self, nodes: Set[str]) -> bool | None:
        """Return None if the bucket does not respond promptly."""
        context = self._context
        try:
            async with asyncio.timeout(_CHECK_S_MAX):
                has_beacon = await count_fresh_beacons(context.store, nodes, context.rng) > 0
                await context.metadata.check_not_fenced()
        except RetryError, InvalidError, TimeoutError:
            return None
        return has_beacon

    def _deadline_s(self) -> float:
        """Return the time by which every live node in doubt has written its beacon."""
        context = self._context
        unknown_s = self._asked_s + context.limits.controller.leader_poll_s_max * stretch(len(context.nodes))
        due_s = max([self._asked_s, *(self._due_s.get(node, unknown_s) for node in self._silent)])
        return max(due_s + OVERDUE_S + _WRITE_S, self._trusted_s)
