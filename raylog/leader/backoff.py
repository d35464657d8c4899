"""Exponential backoff for operations that are retried until they succeed."""

from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from itertools import count

from raylog.model.errors import RetryError
from raylog.model.runtime.backoff import doubled
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import RoleLogger, fields

_S_MIN = 0.2
_S_MAX = 5.0


def backoff(rng: Random, seconds_max: float = _S_MAX) -> Iterator[float]:
    """Yield exponentially growing delays with jitter, in seconds."""
    for failures in count(1):
        yield pause_s(failures, rng, seconds_max)


def pause_s(failures: int, rng: Random, seconds_max: float = _S_MAX) -> float:
    """Return the delay in seconds before the next retry, after ``failures`` consecutive failures. It doubles with each
    failure up to ``seconds_max``, and jitter then shortens it by up to half."""
    return doubled(_S_MIN, failures - 1, limit=seconds_max) * (0.5 + rng.random() / 2)


@dataclass(frozen=True, slots=True)
class Retries:
    """Retries an operation indefinitely, with backoff, while it raises RetryError."""

    clock: Clock
    rng: Random
    logger: RoleLogger

    async def run[T](self, attempt: Callable[[], Awaitable[T]], warning: str, seconds_max: float = _S_MAX) -> T:
        """Return the result of the first successful attempt. Log ``warning`` after each failed one."""
        for pause in backoff(self.rng, seconds_max):
            try:
                return await attempt()
            except RetryError as error:
                self.logger.warning(warning, extra=fields(error=error))
                await self.clock.sleep(pause)
        raise AssertionError("unreachable: backoff() is infinite")
