"""The entry point of the console subprocess that ``raylog serve`` starts (``raylog/console/door.py``).

The first line of standard input holds the configuration as JSON. The process exits when standard input closes, so it
never outlives ``raylog serve``, even after a crash.
"""

import asyncio
import json
import os
import socket
import sys
from pathlib import Path
from typing import Final

from raylog.console.access import IDLE_S_MAX
from raylog.console.history import from_json
from raylog.console.registry import ConsoleConfig
from raylog.console.serving import run_and_exit, serve
from raylog.model.runtime.clock import SystemClock
from raylog.model.runtime.logs import open_log
from raylog.model.runtime.unexpected import watch_exceptions

_NICENESS: Final = 5
"""Gives the cluster's processes CPU priority over the console."""
_IDLE_EXIT_S: Final = 1800.0
"""The process exits after this long without requests, to free its memory. The next connection starts a new one."""


def main() -> None:
    os.nice(_NICENESS)
    order = json.loads(sys.stdin.buffer.readline())
    logs = Path(order["logs"])
    watch_exceptions(open_log(logs / "console.log", "WARNING"), "console", logs.with_name("metrics"), SystemClock())
    served = ConsoleConfig.from_json(order["served"])
    listening, past = socket.socket(fileno=order["socket"]), from_json(order["history"])
    idle_exit_s = IDLE_S_MAX if served.needs_login else _IDLE_EXIT_S
    run_and_exit(serve(served, listening, _end_of_input, past=past, idle_exit_s=idle_exit_s))


async def _end_of_input() -> None:
    reader = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    await reader.read()


if __name__ == "__main__":
    main()
