"""Adds timeouts, retries, hedging and a concurrency limit to a store. Every role uses this wrapper.

- Failed attempts are retried with exponential backoff and full jitter, for up to ``patience_s``.
- At most ``requests_max`` attempts are in flight, admitted by priority. An attempt's timeout starts when it is
  admitted.
- A conditional PUT may have succeeded even if it timed out, returned an error or was hedged. So on a conflict, the
  wrapper reads the object's first ``IDENTITY_BYTES``, and reports success if they match its own body. Those bytes must
  identify the writer and the write, as slot headers do with the writer id and slot number.
- An abandoned attempt may still take effect later. So an object written with ``put`` must be valid no matter when it
  lands.
- A slow conditional PUT of the WAL may be *hedged*, that is, sent a second time, which the identity check makes safe.
  With hedging enabled, a PUT that changes leadership is sent several times concurrently, and the first response wins.
- If the first request is rejected for its credentials or permissions, it fails immediately with advice on what to fix.
  So does a rejected write or delete when only reads have succeeded, because the account may be read-only. Any other
  rejection means that something has changed and may be fixed, so the request is retried.
- A failed listing resumes after the last key received. It has no overall timeout, because backends time out each page.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Sequence
from contextlib import aclosing, asynccontextmanager, contextmanager
from itertools import count
from typing import Any

from raylog.model.errors import AlreadyExistsError, InvalidError, NotFoundError, RefusedError, RetryError
from raylog.model.limits.storage import StoreLimits
from raylog.model.limits.units import KIB
from raylog.model.runtime.backoff import doubled
from raylog.model.runtime.buffers import Buffer, total_bytes
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import fields, role_logger
from raylog.storage.gathered_write import pieces
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore, Priority, Request, Send, StoreWrapper
from raylog.storage.stores.race import HedgeDelay, hedged, within

Put = Callable[[], Coroutine[Any, Any, None]]

_LOG = role_logger("store")
_DOING = {"put": "Writing", "get": "Reading", "head": "Checking", "delete": "Deleting"}
_WRITES = frozenset(("put", "delete"))
_FAILURES_BEFORE_WARNING = 4
"""Fewer failed attempts are normal, and cause no warning."""

_DELETE_BYTES = 16 * KIB
"""For timeouts, each deleted object counts as a transfer of this size, because some stores need one request per
object."""

IDENTITY_BYTES = 64
"""The length of a slot's header."""


class RetryingStore(StoreWrapper):
    def __init__(
        self,
        inner: ObjectStore,
        *,
        clock: Clock,
        rng: Random,
        limits: StoreLimits | None = None,
        hedge_delay: HedgeDelay | None = None,
        is_proven: bool = False,
    ) -> None:
        """``hedge_delay`` says when a slow conditional PUT is sent a second time, and None disables that.

        Set ``is_proven`` if the cluster has used this bucket before. An access error on the first request is then
        retried, instead of being reported as a configuration error.
        """
        super().__init__(inner)
        self._clock = clock
        self._rng = rng
        self._limits = limits or StoreLimits()
        self._hedge_delay = hedge_delay
        self._gate = RequestGate(self._limits.requests_max)
        self._has_worked = is_proven
        self._has_written = is_proven
        self._pending_count = 0
        self._silent_since_s = 0.0
        self.was_unanswered = False
        """Whether the last request to end was given up or cancelled without a response."""

    @property
    def silent_s(self) -> float:
        """How long requests have been pending without any of them completing, or 0 if none is pending."""
        return self._clock.monotonic() - self._silent_since_s if self._pending_count else 0.0

    async def put_if_absent(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.WAL) -> None:
        size = total_bytes(body)

        async def put() -> None:
            try:
                await self._attempt(priority, size, lambda store: store.put_if_absent(key, body, priority=priority))
            except AlreadyExistsError:
                if not await self._is_ours(key, body, priority):
                    raise

        await self._with_retries(f"Writing {key}", self._hedged(put, size, priority), is_write=True)

    async def list(self, prefix: str, *, start_after: str = "") -> AsyncIterator[ObjectMeta]:
        last = start_after
        give_up = self._clock.monotonic() + self._limits.patience_s
        with self._track_pending():
            for failures in count():
                try:
                    async with aclosing(self._inner.list(prefix, start_after=last)) as found:  # type: ignore[type-var]
                        async for meta in found:
                            last = meta.key
                            yield meta
                            give_up = self._clock.monotonic() + self._limits.patience_s
                    self._has_worked = True
                    return
                except (RetryError, RefusedError) as error:
                    self._raise_if_never_allowed(error, is_write=False)
                    await self._back_off(f"Listing {prefix or 'all objects'}", failures, give_up, error)

    async def delete(self, keys: Sequence[str]) -> None:
        if keys:
            request = Request("delete", keys[0], len(keys) * _DELETE_BYTES, Priority.BACKGROUND)
            await self._request(request, lambda store: store.delete(keys))

    async def _request[T](self, request: Request, send: Send[T]) -> T:
        kind, key, size, priority = request
        return await self._with_retries(
            f"{_DOING[kind]} {key}", lambda: self._attempt(priority, size, send), is_write=kind in _WRITES
        )

    def _hedged(self, put: Put, size: int, priority: Priority) -> Put:
        """Wrap a conditional PUT so that it sends duplicate requests where low latency matters.

        A WAL write is sent again if it is slow, and a small write that changes leadership is sent several times
        concurrently. ``put`` is returned unchanged for large or lower-priority writes, or if hedging is disabled.
        """
        limits, delay = self._limits, self._hedge_delay
        if delay is None or priority > Priority.WAL or size > limits.hedge_bytes_max:
            return put
        if priority == Priority.LEADERSHIP and size <= limits.leadership_bytes_max:
            return lambda: hedged(0.0, put, more=limits.leadership_puts - 1)
        return lambda: self._hedge(delay, put)

    async def _hedge(self, delay: HedgeDelay, put: Put) -> None:
        started = self._clock.monotonic()
        await hedged(delay.current_s, put)
        # The time counts from the start of the first request, whichever has won. A hedge's own time would lower the
        # percentile.
        delay.record(self._clock.monotonic() - started)

    async def _is_ours(self, key: str, body: Sequence[Buffer], priority: Priority) -> bool:
        own = b"".join(next(pieces(body, IDENTITY_BYTES), []))
        try:
            return await self.get(key, length=IDENTITY_BYTES, priority=priority) == own
        except NotFoundError:
            return False  # The object was there, and has been deleted since. So it was not a log's newest slot.

    async def _attempt[T](self, priority: Priority, size: int, send: Send[T]) -> T:
        async with self._gate.place(priority):
            response = await within(self._limits.attempt_s_max + size / self._limits.bytes_per_s_min, send(self._inner))
        self._has_worked = True
        return response

    async def _with_retries[T](self, what: str, attempt: Callable[[], Coroutine[Any, Any, T]], *, is_write: bool) -> T:
        give_up = self._clock.monotonic() + self._limits.patience_s
        with self._track_pending():
            for failures in count():
                try:
                    result = await attempt()
                    self._has_written |= is_write
                    return result
                except (RetryError, RefusedError) as error:
                    self._raise_if_never_allowed(error, is_write=is_write)
                    await self._back_off(what, failures, give_up, error)
        raise AssertionError("unreachable: an attempt returns or raises")

    @contextmanager
    def _track_pending(self) -> Iterator[None]:
        """Count a request as pending during the ``with`` block, so that ``silent_s`` can report how long the bucket has
        been unresponsive. A success or a permanent error counts as a response."""
        if not self._pending_count:
            self._silent_since_s = self._clock.monotonic()
        self._pending_count += 1
        is_answered = True
        try:
            yield
        except RetryError, asyncio.CancelledError:
            is_answered = False
            raise
        finally:
            self._pending_count -= 1
            self.was_unanswered = not is_answered
            if is_answered:
                self._silent_since_s = self._clock.monotonic()

    def _raise_if_never_allowed(self, error: RetryError | RefusedError, *, is_write: bool) -> None:
        """Raise InvalidError if access was denied and no request of this kind (read or write) has ever succeeded,
        because that points to a configuration error which retries cannot fix."""
        if isinstance(error, RefusedError) and not (self._has_written if is_write else self._has_worked):
            raise InvalidError(str(error)) from error

    async def _back_off(self, what: str, failures: int, give_up: float, error: RetryError | RefusedError) -> None:
        """Sleep before retrying a failed request, with exponential backoff and jitter. Raises RetryError instead if the
        sleep would end after ``give_up``, a deadline on the monotonic clock."""
        ceiling_s = doubled(self._limits.backoff_s_initial, failures, limit=self._limits.backoff_s_max)
        pause_s = self._rng.uniform(0, ceiling_s)
        if self._clock.monotonic() + pause_s > give_up:
            raise RetryError(f"{what} has failed for {self._limits.patience_s:.3g} s; last error: {error}") from error
        if failures + 1 == _FAILURES_BEFORE_WARNING:
            _LOG.warning(
                "bucket requests are failing, still retrying", extra=fields(store=self.url, doing=what, error=error)
            )
        await self._clock.sleep(pause_s)


AGEING = 64
"""How many later requests may overtake a waiting one, for each level by which its priority is lower."""

_Ticket = tuple[int, asyncio.Future[None]]


class RequestGate:
    """A priority semaphore that limits requests in flight. ``async with gate.place(priority)`` holds one of ``places``
    permits.

    A request queues as if it had arrived ``priority * AGEING`` requests later, so urgent requests overtake others but
    none starves. Catch-up reads and background work never hold all permits, so they cannot block a WAL write.
    """

    def __init__(self, places: int) -> None:
        assert places > 0
        self.held = 0
        self._tickets = 0
        # A request of each priority is admitted only while fewer than this many permits are held.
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
                # The permit was granted in the same loop iteration as the cancellation, so pass it on.
                self.held -= 1
                self._admit()
            elif ticket in self._queues[priority]:
                self._queues[priority].remove(ticket)
            raise

    def _admit(self) -> None:
        """Let queued requests start while permits are free. They start in order of arrival, adjusted for priority.
        Lower priorities may not take the last permits, which are reserved for urgent requests."""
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
                continue  # the cancelled task has not yet run to remove its ticket
            self.held += 1
            turn.set_result(None)
