import asyncio
import gc
import weakref

import pytest

from raylog.actors.process.memory import keep_memory_small


class Connection:
    def __init__(self):
        self.part = self


class Clock:
    """Each collection takes ``pause_s``. The second wait never ends."""

    def __init__(self, pause_s):
        self.waits_s, self._pause_s, self._cpu_s = [], pause_s, 0.0

    async def sleep(self, seconds):
        self.waits_s.append(seconds)
        if len(self.waits_s) == 2:
            raise asyncio.CancelledError

    def cpu_time(self):
        self._cpu_s += self._pause_s
        return self._cpu_s


@pytest.mark.long
@pytest.mark.parametrize(("pause_s", "wait_s"), [(0.001, 60), (0.5, 2500)])
async def test_old_cycles_are_freed_and_a_long_pause_is_rare(pause_s, wait_s):
    connection, clock = Connection(), Clock(pause_s)
    gc.collect()  # it is now in the oldest generation
    closed = weakref.ref(connection)
    del connection
    assert closed() is not None
    with pytest.raises(asyncio.CancelledError):
        await keep_memory_small(clock)
    assert closed() is None
    assert clock.waits_s == [60, wait_s]
