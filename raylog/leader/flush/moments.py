"""A leader's part in a moment that a branch or a copy of the bucket asks for (``raylog.storage.common_moment``).

It stands between the WAL and all that waits for durability. While it holds, an entry is durable only when its slot is, too.
A hold is given up if the bucket is slow, as the WAL is there for that. Then there is no answer.
"""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Final

from raylog.leader.environment import Environment
from raylog.leader.flush.flusher import Flusher
from raylog.model.errors import InvalidError, NotFoundError, RetryError
from raylog.model.ids import Lsn
from raylog.storage.common_moment import HOLD_S, LOOK_S, NOTICE_S, answer
from raylog.storage.keys import MOMENT_ASKED_KEY

_HOLD_S_MAX: Final = HOLD_S + 3
_ASKED_S_MAX: Final = 60
"""Nobody waits any more for the answer to an older question."""


class Moments:
    """``durable`` is the WAL's to call, and ``flushed`` follows each slot."""

    def __init__(self, environment: Environment, flusher: Flusher) -> None:
        self._environment = environment
        self._flusher = flusher
        self._on_durable: Callable[[Lsn], None] = lambda _: None
        self._wal_lsn = self._flushed_lsn = self._told_lsn = Lsn(0)
        self._is_holding = False

    def start(self, on_durable: Callable[[Lsn], None]) -> None:
        self._on_durable = on_durable

    def durable(self, lsn: Lsn) -> None:
        self._wal_lsn = lsn
        self._tell()

    def flushed(self, lsn: Lsn) -> None:
        self._flushed_lsn = lsn
        self._tell()

    async def run(self) -> None:
        """Answer each question once, for ever."""
        store, clock = self._environment.store, self._environment.clock
        seen_ms = None
        while True:
            await clock.sleep(LOOK_S)
            with contextlib.suppress(NotFoundError, RetryError, InvalidError, TimeoutError):
                asked_ms = (await store.head(MOMENT_ASKED_KEY)).modified_ms
                age_s = (clock.wall_ms() - asked_ms) / 1000
                if asked_ms != seen_ms and age_s < _ASKED_S_MAX:
                    seen_ms = asked_ms
                    await clock.sleep(min(max(0.0, NOTICE_S - age_s), NOTICE_S))
                    await self._flusher.drain()  # so that producers do not wait behind much
                    await self._hold()

    async def _hold(self) -> None:
        environment = self._environment
        self._change(is_holding=True)
        try:
            async with asyncio.timeout(_HOLD_S_MAX):
                await self._flusher.drain()
                await environment.clock.sleep(HOLD_S)
                await answer(environment.store, environment.leader_id)
        finally:
            self._change(is_holding=False)

    def _change(self, *, is_holding: bool) -> None:
        self._is_holding = is_holding
        self._flusher.hurry(is_on=is_holding, reason="moment")
        self._tell()

    def _tell(self) -> None:
        lsn = min(self._wal_lsn, self._flushed_lsn) if self._is_holding else self._wal_lsn
        if lsn > self._told_lsn:
            self._told_lsn = lsn
            self._on_durable(lsn)
