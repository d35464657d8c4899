"""The watchdog's process (``watchdog``), which kills its parent once that stops sending heartbeats.

Each line on standard input is a heartbeat, and gives the timeout for the next one in seconds. Silence counts only while
this process runs and Ray's Global Control Service (GCS) responds. A suspended machine therefore loses no controller,
and neither does a cluster that could not start another.
"""

import asyncio
import logging
import os
import signal
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from raylog.model.config import HostPort
from raylog.protocol.transport.knock import is_responsive

CHECKS_PER_TIMEOUT: Final = 10
_RESPONSE_S_MAX: Final = 2.0


async def falls_silent(heartbeats: asyncio.StreamReader, gcs_responds: Callable[[], Awaitable[bool]]) -> bool:
    """Return True when the heartbeats have stopped for their timeout, or False when their stream ends."""
    line, missed = await heartbeats.readline(), 0
    while line and missed < CHECKS_PER_TIMEOUT:
        try:
            async with asyncio.timeout(float(line) / CHECKS_PER_TIMEOUT):
                line, missed = await heartbeats.readline(), 0
        except TimeoutError:
            missed = missed + 1 if await gcs_responds() else 0
    return bool(line)


async def _watch(parent: int, gcs: HostPort) -> None:
    heartbeats = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(partial(asyncio.StreamReaderProtocol, heartbeats), sys.stdin)
    if await falls_silent(heartbeats, partial(is_responsive, gcs, _RESPONSE_S_MAX)) and os.getppid() == parent:
        logging.getLogger(__name__).warning("The controller is unresponsive, so its watchdog kills it")
        os.kill(parent, signal.SIGKILL)


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # it ends with its parent
    logging.basicConfig(format="%(asctime)s raylog: %(message)s")
    asyncio.run(_watch(int(sys.argv[1]), HostPort.parse(sys.argv[2])))
