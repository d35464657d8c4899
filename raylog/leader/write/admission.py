"""Applies backpressure to batches when the write buffer, the WAL or the bucket is full.

A batch that does not fit waits, and its connection is not read meanwhile. No batch is dropped. Batches are
admitted in arrival order, so small ones cannot starve a large one.

A reference to an upload also waits until the leader has read the store's clock, which it needs to check the upload's
age. Normally this delays only a leader's first reference.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from raylog.leader.metrics import LeaderMetrics
from raylog.leader.requests.batch_call import BatchCall, Serve
from raylog.leader.write.append import Appender
from raylog.model.runtime.clock import Clock
from raylog.storage.reference import is_reference
from raylog.storage.store_clock import StoreClock


class _Held(NamedTuple):
    size_bytes: int
    serve: Callable[[], None]
    since_s: float
    needs_store_clock: bool


def _paused(call: BatchCall, serve: Serve) -> Callable[[], None]:
    """Stop reading the call's connection, and return a function that serves the call and resumes reading."""
    call.connection.hold_reading()
    # A compiled nested function is part of a reference cycle, which would delay freeing the batch's memory.
    return partial(_serve_late, call, serve)


def _serve_late(call: BatchCall, serve: Serve) -> None:
    serve(call)
    call.connection.release_reading()


def _append_late(append: Callable[[], None], done: asyncio.Future[None]) -> None:
    if not done.done():
        append()
        done.set_result(None)


class Admission:
    def __init__(self, appender: Appender, store_clock: StoreClock, clock: Clock, metrics: LeaderMetrics) -> None:
        self._appender = appender
        self._store_clock = store_clock
        self._clock = clock
        self._metrics = metrics
        self._held: deque[_Held] = deque()
        self._returned: deque[_Held] = deque()
        """Batches queued by ``run_again``. They have priority, as they arrived before all of those in ``_held``."""
        self._is_retrying = False

    @property
    def held(self) -> int:
        """The number of batches that are waiting because of backpressure."""
        return len(self._returned) + len(self._held)

    def run(self, call: BatchCall, serve: Serve) -> None:
        """Apply backpressure to a batch: call ``serve`` now if there is capacity, or else queue it until
        there is."""
        is_uploaded = self._appender.takes_references and is_reference(call.row.records)
        needs_store_clock = is_uploaded and not self._store_clock.is_fresh
        if not (self._held or self._returned) and self._can_append(call.size_bytes, needs_store_clock):
            serve(call)
            return
        self._hold(self._held, call.size_bytes, _paused(call, serve), needs_store_clock=needs_store_clock)

    def run_again(self, call: BatchCall, serve: Serve) -> None:
        """Apply backpressure a second time, to a batch that has been waiting for its partition to move here.

        ``serve`` is called as soon as there is buffer space. The batch has priority over those that are queued for
        the first time, since they arrived later.
        """
        if not self._returned and self._appender.has_room(call.size_bytes):
            serve(call)
            return
        self._hold(self._returned, call.size_bytes, _paused(call, serve))

    async def run_internal(self, size_bytes: int, append: Callable[[], None]) -> None:
        """Wait until there is buffer space for ``size_bytes``, and then call ``append``. This applies backpressure to
        writes that do not come from a producer, such as replicated batches, in the same queue as theirs.

        If the caller is cancelled while waiting, nothing is appended.
        """
        if not (self._held or self._returned) and self._appender.has_room(size_bytes):
            append()
            return
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._hold(self._held, size_bytes, partial(_append_late, append, done))
        await done

    def recheck_capacity(self) -> None:
        """Retry the waiting batches, and flush if the WAL is full. Call this periodically, since another process may
        free disk space."""
        self.retry()
        if queue := self._returned or self._held:
            self._appender.make_room(queue[0].size_bytes)

    def retry(self) -> None:
        """Serve queued batches in order, until one still has to wait.

        This is called when buffer space is freed. It is also called once the object store's current time is known,
        which is needed to check the age of referenced uploads.
        """
        if self._is_retrying:
            return  # re-entrant call: a resumed connection can deliver its next batch synchronously
        self._is_retrying = True
        try:
            while queue := self._returned or self._held:
                size_bytes, serve, since_s, needs_store_clock = queue[0]
                if not self._can_append(size_bytes, needs_store_clock):
                    break
                queue.popleft()
                self._metrics.queue_seconds.observe(self._clock.monotonic() - since_s)
                serve()
        finally:
            self._is_retrying = False

    def _can_append(self, size_bytes: int, needs_store_clock: bool) -> bool:
        return (not needs_store_clock or self._store_clock.poll()) and self._appender.has_room(size_bytes)

    def _hold(
        self, queue: deque[_Held], size_bytes: int, serve: Callable[[], None], *, needs_store_clock: bool = False
    ) -> None:
        if not queue:
            self._appender.make_room(size_bytes)
        queue.append(_Held(size_bytes, serve, self._clock.monotonic(), needs_store_clock))

    def stop(self) -> None:
        """Discard all waiting batches. The listener drops their connections."""
        self._returned.clear()
        self._held.clear()
