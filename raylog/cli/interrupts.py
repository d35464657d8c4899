"""Handles Ctrl-C and SIGTERM for commands that start processes.

The first signal only sets a flag, which the command checks at points where it can stop cleanly, so startup and shutdown
are not interrupted half-way. A second signal aborts the command immediately.
"""

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from raylog.model.errors import RaylogError

_SHELL_OFFSET = 128
"""By shell convention, a command that is killed by a signal exits with this value plus the signal number."""


class InterruptedStartError(RaylogError):
    """A signal interrupted the command before startup had finished."""


class Interrupts:
    """Records SIGINT and SIGTERM so that a command can stop cleanly. Use it only from the main thread."""

    def __init__(self) -> None:
        self._received = threading.Event()
        self._number = signal.SIGTERM

    @property
    def exit_code(self) -> int:
        """The exit code for a command that a signal interrupted: 128 plus the signal's number, as in a shell."""
        return _SHELL_OFFSET + self._number

    def install(self) -> None:
        """Install this object's handlers for SIGINT and SIGTERM.

        Ray installs its own handlers, so call this again after any code that may have replaced these.
        """
        signal.signal(signal.SIGINT, self._handle_signal)
        signal.signal(signal.SIGTERM, self._handle_signal)

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Handle the signals during a ``with`` block, and then restore the previous handlers."""
        previous = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}
        self.install()
        try:
            yield
        finally:
            for number, handler in previous.items():
                signal.signal(number, signal.SIG_DFL if handler is None else handler)

    def check(self) -> None:
        """Raise InterruptedStartError if SIGINT or SIGTERM has been received. Also reinstall the handlers for these
        signals, which Ray may have replaced."""
        self.install()
        if self._received.is_set():
            raise InterruptedStartError("Stopped during startup.")

    def wait(self, seconds: float | None = None) -> bool:
        """Wait up to ``seconds`` for a signal, and return whether one was received."""
        return self._received.wait(seconds)

    def _handle_signal(self, number: int, _frame: object) -> None:
        if self._received.is_set():
            raise KeyboardInterrupt
        self._number = signal.Signals(number)
        self._received.set()
