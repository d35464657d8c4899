"""The store's own clock, which sets the modification times of objects.

An object's age is the difference between two readings of this clock. A machine's clock may be off by any amount, so it
must not take part in that calculation.
"""

import asyncio
import math
from collections.abc import Callable
from typing import Final, NamedTuple

from raylog.model.errors import NotFoundError, RetryError
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.storage.keys import CLOCK_PROBE_KEY, own_clock_probe_key
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore

CLOCK_SKEW_MS: Final = 1000
"""The assumed bound on clock skew between the store's own servers."""
_DRIFT: Final = 0.001
"""The largest difference between the rates of a boot clock and the store's clock: twice NTP's limit of 500 ppm."""
_RETRY_S: Final = 0.2


async def store_now_ms(store: ObjectStore, key: str = CLOCK_PROBE_KEY) -> int:
    """Return the store's current time: the modification time of an object that this call writes and deletes again. The
    object is empty, so this also works on a full disk.

    Raises RetryError if the store is unavailable, or if a concurrent call deletes the object first.
    """
    await store.put(key, [])
    try:
        probe = await store.head(key)
    except NotFoundError as error:
        raise RetryError(f"Another process was reading the clock of {store.url} at the same time.") from error
    await store.delete([key])
    return probe.modified_ms


def surely_before(found: ObjectMeta) -> int:
    """Return a timestamp that certainly precedes the writing of the object ``found``: its modification time, less a
    margin for clock skew between the store's servers. Every object written after ``found`` has a later timestamp."""
    return found.modified_ms - CLOCK_SKEW_MS - 1


class _Reading(NamedTuple):
    """One reading of the object store's clock. ``store_ms`` is the time that it showed. ``began_s`` and ``ended_s`` are
    when the reading started and finished, on this machine's boot clock."""

    store_ms: int
    began_s: float
    ended_s: float


class StoreClock:
    """Estimates the object store's current time, as a lower and an upper bound. It reads the store's clock
    occasionally, and extrapolates with this machine's boot clock.

    The estimate keeps a leader from accepting an upload that is old enough to be garbage-collected. Gateways timestamp
    uploads with the lower bound and leaders check their age with the upper one, so any error makes an upload seem
    older.

    The bounds ignore clock skew between the store's servers (``CLOCK_SKEW_MS``). That is safe because the time limits
    for uploads use only half of the grace period, which leaves the other half as a margin.

    The clock is read only on demand, so an idle process sends no requests. The owner must call ``stop`` at the end.
    """

    def __init__(
        self,
        store: ObjectStore,
        *,
        grace_s: float,
        clock: Clock,
        rng: Random,
        log: RoleLogger,
        on_fatal: Callable[[Exception], None],
    ) -> None:
        """Create an estimator of the store's time. ``on_fatal`` is called if reading the store's clock fails with an
        error that a retry cannot fix, such as refused credentials."""
        self._store = store
        self._clock = clock
        self._rng = rng
        self._log = log
        self._on_fatal = on_fatal
        self._refresh_s = grace_s / 8
        self._spread_ms_max = max(1000 * grace_s / 16, CLOCK_SKEW_MS)
        """How far apart the lower and upper bound may be for the estimate to be usable. A gateway's and a leader's
        uncertainty then add up to half of an upload's allowed age."""
        self._reading: _Reading | None = None
        self._fresh_until_s = -math.inf
        self._probing: asyncio.Task[None] | None = None
        self._is_stopped = False
        self._has_reading = asyncio.Event()
        self.on_reading: Callable[[], None] = lambda: None
        """Called each time the store's clock has been read."""

    def earliest_ms(self) -> int:
        """Return a lower bound for the store's current time. ``poll`` must have returned True before."""
        assert self._reading is not None
        elapsed_s = self._clock.boottime() - self._reading.ended_s
        return self._reading.store_ms + math.floor(1000 * elapsed_s * (1 - _DRIFT))

    def latest_ms(self) -> int:
        """Return an upper bound for the store's current time. ``poll`` must have returned True before."""
        assert self._reading is not None
        elapsed_s = self._clock.boottime() - self._reading.began_s
        return self._reading.store_ms + math.ceil(1000 * elapsed_s * (1 + _DRIFT))

    @property
    def is_fresh(self) -> bool:
        """Whether the estimate of the store's time is known to be usable and needs no refresh yet. This is a cheap
        check that lets callers skip ``poll``."""
        return self._clock.boottime() < self._fresh_until_s

    def poll(self) -> bool:
        """Return whether the estimate of the store's time is precise enough to use. If it is not, or a refresh is due,
        start reading the store's clock in the background."""
        reading = self._reading
        if reading is None or self.latest_ms() - self.earliest_ms() > self._spread_ms_max:
            self._start_probe()
            return False
        if self._clock.boottime() - reading.ended_s >= self._refresh_s:
            self._start_probe()
        else:
            self._fresh_until_s = reading.ended_s + self._refresh_s
        return True

    async def wait(self) -> None:
        """Wait until the estimate of the store's time is precise enough to use. This blocks only at the first use and
        after a long idle period."""
        while not self.poll():
            self._has_reading.clear()
            await self._has_reading.wait()

    def forget(self) -> None:
        """Discard the estimate, so that its next use reads the store's clock again."""
        self._reading, self._fresh_until_s = None, -math.inf

    def stop(self) -> None:
        """Stop reading the store's clock. Any temporary object is left to the garbage collector. Idempotent."""
        self._is_stopped = True
        if self._probing is not None:
            self._probing.cancel()

    def _start_probe(self) -> None:
        if self._probing is None and not self._is_stopped:
            self._probing = asyncio.get_running_loop().create_task(self._probe())
            self._probing.add_done_callback(self._probe_ended)

    async def _probe(self) -> None:
        self._reading = await self._read()
        self._fresh_until_s = -math.inf
        self._probing = None
        self._has_reading.set()
        self.on_reading()

    def _probe_ended(self, probe: asyncio.Task[None]) -> None:
        if not probe.cancelled() and isinstance(error := probe.exception(), Exception):
            self._on_fatal(error)

    async def _read(self) -> _Reading:
        while True:
            began_s = self._clock.boottime()
            try:
                store_ms = await store_now_ms(self._store, own_clock_probe_key(self._rng.getrandbits(64)))
            except RetryError as error:
                self._log.warning("cannot read the bucket's clock, trying again", extra=fields(error=error))
                await self._clock.sleep(_RETRY_S)
            else:
                return _Reading(store_ms, began_s, self._clock.boottime())
