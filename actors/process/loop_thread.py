"""Runs a role on a uvloop event loop in a dedicated thread, so that Ray's calls and the role's sockets never block each
other.

Actor methods submit coroutines to the loop with ``call``. The role itself is one coroutine, passed to ``run_role``. If
it fails, because the role was fenced or an invariant was violated, the process exits. Ray then starts a new process,
which opens the role's fenced log with the next epoch.

A role also exits when its raylet does. Ray kills the workers of a raylet that stops cleanly, but a killed raylet leaves
them running. An orphaned role could never be restarted, and would keep a new server from using the port.
"""

import asyncio
import gc
import logging
import math
import os
import sys
import threading
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import uvloop

from raylog.actors.process.lasting_errors import LastingError, report_error
from raylog.actors.process.memory import keep_memory_small
from raylog.actors.process.restarts import pause_before_restart
from raylog.model.errors import FencedError
from raylog.model.runtime.clock import SystemClock
from raylog.model.runtime.logs import fields
from raylog.model.runtime.tasks import start_background
from raylog.model.runtime.unexpected import reporting

EXIT_ORPHANED = 72
POLL_INTERVAL_S = 1.0
EXIT_FENCED = 70
EXIT_FAILED = 71
EARLY_S = 15.0
"""A role that fails within this time of starting pauses before it exits (``restarts``)."""
PING_GAP_S = 0.3
_PONG_S_MAX = 1.5
_SWITCH_INTERVAL_S = 0.0005
"""How long another thread waits for the GIL before the event loop's thread must release it. A thread that writes a WAL
commit or a slot reacquires the GIL after each system call, and would spend most of its time waiting at the default of 5
ms."""
_YOUNG_OBJECTS = 20_000
"""The number of allocations between runs of Python's garbage collector. Requests create few reference cycles, but
thousands of requests may be in flight."""
_YOUNG_RUNS = 1
_MIDDLE_RUNS = 50
"""The runs of each generation that trigger the next one. With Python's default of 10 young runs, the middle generation
would gather enough objects to pause the event loop for 100 ms."""


def end_with_parent(
    log: logging.LoggerAdapter[logging.Logger],
    *,
    parent: Callable[[], int] = os.getppid,
    end: Callable[[int], None] = os._exit,
    every_s: float = POLL_INTERVAL_S,
) -> threading.Thread:
    """Start a thread that exits this process within about ``every_s`` of its parent's exit, even if the role hangs."""
    original_parent = parent()

    def watch() -> None:
        pause = threading.Event()
        while parent() == original_parent:
            pause.wait(every_s)
        log.warning("the raylet is gone, exiting")
        logging.shutdown()
        end(EXIT_ORPHANED)

    watcher = threading.Thread(target=watch, name="parent-watch", daemon=True)
    watcher.start()
    return watcher


class LoopThread:
    """A thread that runs a uvloop for as long as the process lives. Creating it also tunes the whole process: threads
    switch more often, and Python's garbage collector runs less often."""

    def __init__(self, name: str) -> None:
        sys.setswitchinterval(_SWITCH_INTERVAL_S)
        raise_gc_threshold()
        self._loop = uvloop.new_event_loop()
        self._pong_s = -math.inf
        self.is_waiting: Callable[[], bool] = lambda: True
        """Returns whether the role has a reason to send no heartbeats, such as its recovery."""
        threading.Thread(target=self._loop.run_forever, name=name, daemon=True).start()

    def ping(self) -> bool:
        """Give the loop a task, and return whether it has just done an earlier one. This never blocks the caller."""
        clock = SystemClock()

        def pong() -> None:
            self._pong_s = clock.monotonic() if self.is_waiting() else -math.inf

        self._loop.call_soon_threadsafe(pong)
        return clock.monotonic() - self._pong_s < _PONG_S_MAX

    async def call[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run ``work`` on this loop and await its result from another loop."""
        with reporting("a call from another process failed"):
            return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, self._loop))

    def run_role(
        self, life: Coroutine[Any, Any, None], run_dir: Path, log: logging.LoggerAdapter[logging.Logger]
    ) -> None:
        """Start the role's main coroutine. The process exits if the coroutine raises an error or the raylet exits."""

        end_with_parent(log)
        clock = SystemClock()
        began_s = clock.monotonic()

        async def guarded() -> None:
            code, tidying = EXIT_FAILED, start_background(keep_memory_small(clock))
            try:
                await life
                tidying.cancel()
                return
            except FencedError as error:
                log.warning("fenced: another process has taken over, exiting", extra=fields(reason=error))
                code = EXIT_FENCED
            except BaseException as error:
                log.exception("the role failed, exiting")
                if isinstance(error, LastingError):
                    report_error(run_dir, error)
            self.is_waiting = lambda: False
            if clock.monotonic() - began_s < EARLY_S:
                exit_after_pause(code)
            else:
                _exit(code)

        asyncio.run_coroutine_threadsafe(guarded(), self._loop)


def ping_role(actor: Any) -> int | None:
    """Return the process id if a role's actor has responded to its previous ping, ``PING_GAP_S`` earlier."""
    return os.getpid() if actor.startup_error is None and actor._thread.ping() else None


def raise_gc_threshold() -> None:
    """Make Python's garbage collector run less often than by default."""
    gc.set_threshold(_YOUNG_OBJECTS, _YOUNG_RUNS, _MIDDLE_RUNS)


def freeze_heap() -> None:
    """Exempt all existing objects from Python's garbage collection.

    Modules (especially Ray's) and the role's components live as long as the process, and scanning them would pause the
    event loop for 40 ms.
    """
    gc.collect()
    gc.freeze()


def exit_after_pause(code: int) -> None:
    """Make this process exit after the pause for an early failure. The caller continues meanwhile."""

    def pause_and_exit() -> None:
        try:
            pause_before_restart()
        finally:
            _exit(code)

    try:
        threading.Thread(target=pause_and_exit, name="exit", daemon=True).start()
    except RuntimeError:  # the system has no thread left
        _exit(code)


def _exit(code: int) -> None:
    """Exit immediately, without running destructors or exit handlers, because a fenced role must send no more
    responses."""
    logging.shutdown()
    os._exit(code)
