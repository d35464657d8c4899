"""Confirms that this process still leads its partitions, before it tells a consumer to give up its position.

A replaced leader keeps serving fetches until it notices its successor. A consumer that has read the successor's records
can still reach it, and only leader epochs would reveal the mix-up, which many clients do not send. OFFSET_OUT_OF_RANGE
would make such a consumer skip or repeat records.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from raylog.model.errors import CorruptError, FencedError, RaylogError
from raylog.storage.fenced_log import FencedLog

_WAIT_S_MAX: Final = 2.0
"""The fetch's other partitions wait too, and its client's timeout may be as short as three seconds."""


class Ownership:
    def __init__(self, log: FencedLog, fail: Callable[[Exception], None]) -> None:
        self._log = log
        self._fail = fail
        self._lock = asyncio.Lock()
        self._checks_begun = 0
        self._last_check_passed = 0

    async def is_confirmed(self) -> bool:
        """Return whether the bucket shows that no successor had started before this call. Calls share their checks."""
        begun = self._checks_begun
        try:
            async with asyncio.timeout(_WAIT_S_MAX), self._lock:
                if self._last_check_passed <= begun:
                    self._checks_begun += 1
                    await self._log.check_not_fenced()
                    self._last_check_passed = self._checks_begun
        except (CorruptError, FencedError) as error:
            self._fail(error)
        except RaylogError, TimeoutError:
            pass
        return self._last_check_passed > begun
