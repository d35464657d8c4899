"""Lets the main thread of a Ray worker sleep, which Ray would wake a hundred times a second to look for signals.

An idle worker's main thread does nothing else. These looks cost 0.7 to 0.9 % of a core in each of Ray's processes, as much as
everything else there. A role works in its own threads. Its main thread only begins Ray's calls to the actor, and a leader or a
gateway gets only a few in its life. The controller gets one every few seconds, and sleeps only where all its callers are on its
node (``announce_call``). So each look is made to last: it ends in a signal handler that sleeps (docs/decisions/0019). A call to
the actor that arrives meanwhile begins when the sleep ends, unless another process has announced it (``wake_main_thread``). All
other signals are handled at once, as a handler that sleeps does not hold them up. Other work of the main thread, such as a task,
is not interrupted.
"""

import os
import select
import signal
import threading
from contextlib import suppress
from pathlib import Path
from types import CodeType, FrameType
from typing import Final

import ray

from raylog.actors.settings import SOCKETS_FOLDER

_LOOK_S = 0.00003
"""The time from the end of a sleep to the next signal. That signal's handler runs at Ray's next look, 10 ms later, and calls
that have arrived during the sleep begin in between. The signal must come after the handler has returned, but while the thread is
still awake, so that it is not woken for it."""
_BUSY_S = 1.0
"""The time to the next signal, after one that found the main thread at work."""
_CALLED_S = 0.2
"""An announced call arrives within this time."""
_CALLED = Path(SOCKETS_FOLDER, "controller.pid")
_WAKE: Final = signal.SIGURG
"""A process without a handler for this signal ignores it. The process id may belong to such a process by now."""

_idle_code: CodeType | None = None
"""The code of Ray's own loop."""
with suppress(AttributeError):  # with a Ray that names it differently the main thread does not sleep
    _idle_code = ray._private.worker.Worker.main_loop.__code__
_sleep_s = 0.0
_awake_s = 0.0
_is_called = False
"""Whether another process has woken this one since the last look."""
_alarm: tuple[int, int] | None = None
"""A pipe. The sleep is a read from it, which a write ends. A lock would not do: a signal handler cannot get one that the sleeper
holds."""


def let_main_thread_sleep(sleep_s: float, *, awake_s: float = 1.0) -> None:
    """From now on calls to this process's actor may have to wait for up to ``sleep_s``. 0: they never wait. The thread stays
    awake for ``awake_s`` after it was woken. The last call of this function counts.

    Only the main thread can set a signal's handler, and actors are made in another thread. So the first call must come when Ray
    imports ``actors.warm``. In a process without that import the main thread never sleeps.
    """
    global _alarm, _sleep_s, _awake_s  # noqa: PLW0603
    if threading.current_thread() is threading.main_thread():
        if _alarm is None:
            _alarm = os.pipe()
            for end in _alarm:
                os.set_blocking(end, False)
        signal.signal(signal.SIGALRM, _look)
        signal.signal(_WAKE, _woken)
    elif signal.getsignal(signal.SIGALRM) is not _look:
        return
    _sleep_s, _awake_s = sleep_s, awake_s
    signal.setitimer(signal.ITIMER_REAL, _BUSY_S)


def wake_main_thread(pid: int) -> None:
    """Wake the main thread of another such process, as work is coming to it. The process may be gone."""
    with suppress(ProcessLookupError, PermissionError):
        os.kill(pid, _WAKE)


def sleep_until_called(run_dir: Path, sleep_s: float) -> None:
    """For the controller: calls that are announced do not wait, and others for up to ``sleep_s``."""
    (run_dir / _CALLED).write_text(str(os.getpid()))
    let_main_thread_sleep(sleep_s, awake_s=_CALLED_S)


def announce_call(run_dir: Path) -> None:
    """Wake the controller's main thread, if it sleeps on this node."""
    with suppress(OSError, ValueError):  # ValueError: the file is just being written
        wake_main_thread(int((run_dir / _CALLED).read_bytes()))


def _look(_signal: int, frame: FrameType | None) -> None:
    global _is_called  # noqa: PLW0603
    if frame is None or frame.f_code is not _idle_code:
        signal.setitimer(signal.ITIMER_REAL, _BUSY_S)
    elif _is_called:
        _is_called = False
        signal.setitimer(signal.ITIMER_REAL, _awake_s)
    elif _sleep_s:
        _sleep()
        signal.setitimer(signal.ITIMER_REAL, _LOOK_S)


def _sleep() -> None:
    assert _alarm is not None
    poll = select.poll()
    poll.register(_alarm[0], select.POLLIN)
    poll.poll(_sleep_s * 1000)
    with suppress(BlockingIOError):
        os.read(_alarm[0], 4096)


def _woken(_signal: int, _frame: FrameType | None) -> None:
    global _is_called  # noqa: PLW0603
    assert _alarm is not None
    _is_called = True
    with suppress(BlockingIOError):
        os.write(_alarm[1], b"!")
