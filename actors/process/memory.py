"""Frees the memory that a lightly loaded role would otherwise keep for days.

Python collects its oldest objects only after millions of allocations, so cycles such as closed connections pile up. And
malloc keeps the free pages between its blocks.
"""

import gc
from typing import Final

from raylog.model.runtime import system
from raylog.model.runtime.clock import Clock

_INTERVAL_S_MIN: Final = 60.0
_INTERVAL_PER_PAUSE: Final = 5000
"""A collection pauses the role in proportion to its heap, so a large heap gets fewer."""


async def keep_memory_small(clock: Clock) -> None:
    """Collect all garbage and return free pages to the system from time to time, until cancelled."""
    pause_s = 0.0
    while True:
        await clock.sleep(max(_INTERVAL_S_MIN, _INTERVAL_PER_PAUSE * pause_s))
        if gc.isenabled():
            began_s = clock.cpu_time()
            gc.collect()
            system.release_free_memory()
            pause_s = clock.cpu_time() - began_s
