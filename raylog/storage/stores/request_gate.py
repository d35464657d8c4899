"""Limits the requests under way, and decides which of the others goes next.

It has priorities, but is fair. A request queues as if it had come ``priority * AGEING`` requests later, so urgent ones overtake
and none waits for ever. Bulk work (catch-up reads, background) never holds all places, so a WAL write always finds a free one.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from raylog.storage.stores.object_store import Priority

AGEING = 64
"""How many later requests may overtake a waiting one, for each level by which its priority is lower."""

_Ticket = tuple[int, asyncio.Future[None]]


class RequestGate:
    """``async with gate.place(priority): …`` holds one of ``places``."""

    def __init__(self, places: int) -> None:
        assert places > 0
        self.held = 0
        self._tickets = 0
        # The number of places that may be taken when a request of this priority enters.
        self._ceilings = {
            Priority.LEADERSHIP: places,
            Priority.WAL: places,
            Priority.TAIL: max(1, places - places // 8),
            Priority.CATCH_UP: max(1, places * 3 // 4),
            Priority.BACKGROUND: max(1, places // 2),
        }
        self._queues: dict[Priority, deque[_Ticket]] = {priority: deque() for priority in Priority}

    @property
    def waiting(self) -> int:
        return sum(len(queue) for queue in self._queues.values())

    @asynccontextmanager
    async def place(self, priority: Priority) -> AsyncIterator[None]:
        await self._enter(priority)
        try:
            yield
        finally:
            self.held -= 1
            self._admit()

    async def _enter(self, priority: Priority) -> None:
        self._tickets += 1
        if self.held < self._ceilings[priority] and not self._queues[priority]:
            self.held += 1
            return
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        ticket = (self._tickets + priority * AGEING, turn)
        self._queues[priority].append(ticket)
        try:
            await turn
        except asyncio.CancelledError:
            if turn.done() and not turn.cancelled():
                # The place was given to this request in the same turn of the loop, so pass it on.
                self.held -= 1
                self._admit()
            elif ticket in self._queues[priority]:
                self._queues[priority].remove(ticket)
            raise

    def _admit(self) -> None:
        """Give free places to the waiters, in the order of their tickets, as far as their ceilings allow."""
        while True:
            due = [
                (queue[0][0], priority)
                for priority, queue in self._queues.items()
                if queue and self.held < self._ceilings[priority]
            ]
            if not due:
                return
            _, priority = min(due)
            _, turn = self._queues[priority].popleft()
            if turn.cancelled():
                continue  # its task has not run since then, and so has not left the queue
            self.held += 1
            turn.set_result(None)
