"""Pauses between the attempts of something that must succeed in the end."""

from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from itertools import count
from typing import TypeVar

from raylog.model.clock import Clock, Random
from raylog.model.errors import RetryError
from raylog.model.logs import RoleLogger, fields

_S_MIN = 0.2
_S_MAX = 5.0
_DOUBLINGS_MAX = 30
_T = TypeVar("_T")


def backoff(rng: Random, seconds_max: float = _S_MAX) -> Iterator[float]:
    """Growing pauses with jitter, in seconds."""
    for failures in count(1):
        yield pause_s(failures, rng, seconds_max)


def pause_s(failures: int, rng: Random, seconds_max: float = _S_MAX) -> float:
    """The pause after so many failures in a row."""
    return min(_S_MIN * 2.0 ** min(failures - 1, _DOUBLINGS_MAX), seconds_max) * (0.5 + rng.random() / 2)


@dataclass(frozen=True, slots=True)
class Retries:
    """Tries again after each RetryError, without an end."""

    clock: Clock
    rng: Random
    logger: RoleLogger

    async def run(self, attempt: Callable[[], Awaitable[_T]], warning: str, seconds_max: float = _S_MAX) -> _T:
        """The result of the first attempt that succeeds. ``warning`` is logged before each pause."""
        for pause in backoff(self.rng, seconds_max):
            try:
                return await attempt()
            except RetryError as error:
                self.logger.warning(warning, extra=fields(error=error))
                await self.clock.sleep(pause)
        raise AssertionError("pauses never end")
