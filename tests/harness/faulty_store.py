"""A model of a slow and faulty bucket around a real backend. The same seed gives the same faults.

Each request takes its time as in ``SlowStore``. With the probabilities of a FaultModel it is refused (503 SlowDown), times out
without effect, loses its answer after it has taken effect, or, for a PUT, is answered by a time-out and takes effect later, which
is how a fenced writer's PUT lands after its successor has opened the log. A caller that goes away before the backend has acted
leaves no trace; afterwards its request has taken effect.
"""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from raylog.model.buffers import Buffer
from raylog.model.clock import Clock, Random
from raylog.model.errors import AlreadyExistsError, RetryError
from raylog.storage.stores.latency_model import NO_LATENCY, LatencyModel, SlowStore
from raylog.storage.stores.object_store import ObjectStore, Priority, Send

T = TypeVar("T")


@dataclass(frozen=True, slots=True, kw_only=True)
class FaultModel:
    """The probabilities of faults for each request. Their sum is at most 1."""

    slow_down: float = 0.0
    timed_out: float = 0.0
    answer_lost: float = 0.0
    late_put: float = 0.0
    """For PUTs only: the answer is a time-out, and the PUT takes effect up to ``late_s_max`` later."""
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
        """PUTs that will still take effect, though their callers have been told of a time-out."""
        return len(self._late_puts)

    async def put(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.TAIL) -> None:
        await self._may_be_late(lambda: self._inner.put(key, [b"".join(body)], priority=priority))
        await super().put(key, body, priority=priority)

    async def put_if_absent(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.WAL) -> None:
        await self._may_be_late(lambda: self._inner.put_if_absent(key, [b"".join(body)], priority=priority))
        await super().put_if_absent(key, body, priority=priority)

    async def close(self) -> None:
        """PUTs that are still to land do so first."""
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
            return  # The PUT is refused, as it should be. There is no caller left to tell.

    async def _taking(self, seconds: float, send: Send[T]) -> T:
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
