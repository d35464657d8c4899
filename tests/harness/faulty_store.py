"""Injects latency and faults into a real object store. The same seed produces the same faults.

Each request is delayed as in ``SlowStore``. A ``FaultModel`` sets the probability of each fault:

- The request is rejected with 503 SlowDown.
- The request times out without taking effect.
- The request takes effect, but its response is lost.
- A PUT times out and takes effect later. A fenced writer's PUT can thus arrive after a new writer has opened the log.

A cancelled request takes effect only if the underlying store has already executed it.
"""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import Any

from raylog.model.errors import AlreadyExistsError, RetryError
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock, Random
from raylog.storage.stores.latency_model import NO_LATENCY, LatencyModel, SlowStore
from raylog.storage.stores.object_store import ObjectStore, Priority, Send


@dataclass(frozen=True, slots=True, kw_only=True)
class FaultModel:
    """The probabilities of faults for each request. Their sum is at most 1."""

    slow_down: float = 0.0
    timed_out: float = 0.0
    answer_lost: float = 0.0
    late_put: float = 0.0
    """The probability that a PUT times out, and then takes effect up to ``late_s_max`` seconds later."""
    timeout_s: float = 5.0
    late_s_max: float = 30.0


NO_FAULTS = FaultModel()


class FaultyStore(SlowStore):
    def __init__(
        self,
        inner: ObjectStore,
        *,
        clock: Clock,
        rng: Random,
        latency: LatencyModel = NO_LATENCY,
        faults: FaultModel = NO_FAULTS,
    ) -> None:
        super().__init__(inner, clock=clock, rng=rng, latency=latency)
        self._faults = faults
        self._late_puts: set[asyncio.Task[None]] = set()

    @property
    def late_puts(self) -> int:
        """The number of PUTs that have timed out but will still take effect."""
        return len(self._late_puts)

    async def put(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.TAIL) -> None:
        await self._may_be_late(lambda: self._inner.put(key, [b"".join(body)], priority=priority))
        await super().put(key, body, priority=priority)

    async def put_if_absent(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.WAL) -> None:
        await self._may_be_late(lambda: self._inner.put_if_absent(key, [b"".join(body)], priority=priority))
        await super().put_if_absent(key, body, priority=priority)

    async def close(self) -> None:
        """Wait for the delayed PUTs to take effect, then close the store."""
        await asyncio.gather(*self._late_puts)
        await self._inner.close()

    async def _may_be_late(self, put: Callable[[], Coroutine[Any, Any, None]]) -> None:
        if self._faults.late_put and self._rng.random() < self._faults.late_put:
            late = asyncio.ensure_future(self._land_late(put()))
            self._late_puts.add(late)
            late.add_done_callback(self._late_puts.discard)
            await self._clock.sleep(self._faults.timeout_s)
            raise RetryError("the store did not answer in time")

    async def _land_late(self, put: Coroutine[Any, Any, None]) -> None:
        await self._clock.sleep(self._faults.timeout_s + self._rng.uniform(0, self._faults.late_s_max))
        try:
            await put
        except AlreadyExistsError:
            return  # The conditional PUT correctly failed, and its caller has already timed out.

    async def _taking[T](self, seconds: float, send: Send[T]) -> T:
        fate, faults = self._rng.random(), self._faults

        async def arrive(store: ObjectStore) -> T:
            if fate < faults.slow_down:
                raise RetryError("the store answered 503 SlowDown")
            if fate < faults.slow_down + faults.timed_out:
                await self._clock.sleep(faults.timeout_s)
                raise RetryError("the store did not answer in time")
            return await send(store)

        answer = await super()._taking(seconds, arrive)
        if fate < faults.slow_down + faults.timed_out + faults.answer_lost:
            raise RetryError("the connection broke before the store's answer arrived")
        return answer
