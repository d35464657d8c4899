"""Makes unexpected exceptions visible: in the role's log, in the node's metrics, and through those in ``raylog
doctor``.

There is one rule: **an error that is logged with its traceback is an unexpected exception.** Code that catches one only
has to log it with ``exc_info``. asyncio and uvloop already do that for callbacks, protocols and abandoned tasks, and
``watch_exceptions`` does it for threads and destructors. ``raylog.model.runtime.tasks`` covers tasks whose results are
discarded.

Each log file's counts are kept in a small file, so they survive restarts. They do not use prometheus-client: asyncio
logs an abandoned task from its destructor, which can run while the same thread holds that library's lock.
"""

import json
import logging
import os
import re
import sys
import threading
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from raylog.model.errors import FencedError, RaylogError
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import LineLimit, add_fields

COUNT_METRIC: Final = "raylog_unexpected_exceptions"
TIME_METRIC: Final = "raylog_unexpected_exception_time_seconds"
OTHER: Final = "other"
CLASSES_MAX: Final = 10
"""How many exception classes are counted separately for each log file. Further ones count as ``OTHER``."""
TRACEBACKS_PER_MINUTE: Final = 5
"""The maximum rate of logged tracebacks for each line of code that raises, so that a frequent exception does not hide a
rare one."""

_COUNTED_LOGGERS: Final = ("raylog", "asyncio", "concurrent")
"""Only these loggers count, because other libraries also log tracebacks for bad input and retried failures."""
_ABANDONED_FUTURE: Final = re.compile(r"\w*Future exception was never retrieved|\w+ exception in shielded future")
_COUNTED: Final = "_raylog_counted"
"""The attribute that marks an exception as counted, since it may be logged again as it propagates."""

_log = logging.getLogger("raylog.unexpected")


def report(message: str, error: BaseException | None) -> None:
    """Log and count an unexpected exception, for code that has no logger of its own."""
    _log.error(message, exc_info=error)


@contextmanager
def reporting(message: str) -> Iterator[None]:
    """Log and count an unexpected exception from this block, and re-raise it. A RaylogError is only re-raised.

    Use this around code that Ray calls, whose exceptions would otherwise reach only the remote caller.
    """
    try:
        yield
    except Exception as error:
        if not isinstance(error, RaylogError):
            report(message, error)
        raise


def is_expected(error: BaseException) -> bool:
    """Return whether the error can occur without a bug: a cancellation, an I/O error, or one of Raylog's exceptions."""
    if isinstance(error, BaseExceptionGroup):
        return all(map(is_expected, error.exceptions))
    is_own = type(error).__module__.startswith("raylog.")
    return is_own or isinstance(error, OSError) or not isinstance(error, Exception)


def unexpected_in(record: logging.LogRecord) -> BaseException | None:
    """Return the unexpected exception that a log record reports, if any."""
    error = record.exc_info[1] if record.exc_info else None
    if error is None or record.levelno < logging.ERROR or record.name.partition(".")[0] not in _COUNTED_LOGGERS:
        return None
    # A future can fail after its caller has gone, for example because a client has disconnected.
    is_abandoned_future = record.name == "asyncio" and _ABANDONED_FUTURE.match(str(record.msg))
    if isinstance(error, FencedError) or (is_abandoned_future and is_expected(error)):
        return None
    return error


@dataclass(frozen=True, slots=True, kw_only=True)
class ExceptionCount:
    """The number of unexpected exceptions of one class in one role's log file, counted across restarts."""

    role: str
    log: str
    exception: str
    count: int
    last_ms: int


def exception_counts(folder: Path) -> list[ExceptionCount]:
    """Return the counts of unexpected exceptions that roles have saved in the metrics directory ``folder``, including
    those of processes that have exited."""
    return [count for path in sorted(folder.glob("exceptions_*.json")) for count in _read_counts(path)]


def _read_counts(path: Path) -> list[ExceptionCount]:
    try:
        return [ExceptionCount(**row) for row in json.loads(path.read_bytes())]
    except OSError, ValueError, TypeError:
        return []


class ExceptionFilter(logging.Filter):
    """Counts the unexpected exceptions that reach a log, and limits the rate of their tracebacks."""

    def __init__(self, role: str, log_file: Path, metrics_folder: Path, clock: Clock) -> None:
        super().__init__()
        self._role = role
        self._log_file = log_file
        self._path = metrics_folder / f"exceptions_{log_file.stem}.json"
        self._clock = clock
        self._limits: dict[tuple[str, str, int], LineLimit] = {}
        self._lock = threading.RLock()

    def filter(self, record: logging.LogRecord) -> bool:
        error = record.exc_info[1] if record.exc_info else None
        if error is None:
            return True
        with self._lock:
            if unexpected_in(record) is not None and _COUNTED not in vars(error):
                vars(error)[_COUNTED] = True
                self._count(type(_first_leaf(error)).__name__)
            limit = self._limits.setdefault(
                _origin(_first_leaf(error)), LineLimit(self._clock, lines=TRACEBACKS_PER_MINUTE, interval_s=60.0)
            )
            if not limit.allows():
                return False
            if suppressed := limit.take_suppressed():
                add_fields(record, suppressed=suppressed)
            return True

    def _count(self, name: str) -> None:
        counts = {each.exception: each for each in _read_counts(self._path)}
        if name not in counts and len(counts) >= CLASSES_MAX:
            name = OTHER
        counts[name] = ExceptionCount(
            role=self._role,
            log=str(self._log_file),
            exception=name,
            count=counts[name].count + 1 if name in counts else 1,
            last_ms=self._clock.wall_ms(),
        )
        # Overwritten in place, because replacing a file makes ext4 write it to disk, and this can run for each request.
        with suppress(OSError), open(os.open(self._path, os.O_WRONLY | os.O_CREAT, 0o644), "wb") as file:
            file.write(json.dumps([asdict(each) for each in counts.values()]).encode())
            file.truncate()


def _first_leaf(error: BaseException) -> BaseException:
    return _first_leaf(error.exceptions[0]) if isinstance(error, BaseExceptionGroup) else error


def _origin(error: BaseException) -> tuple[str, str, int]:
    """Return the exception's class name, and the file and line that raised it."""
    places = [(frame.f_code.co_filename, line) for frame, line in traceback.walk_tb(error.__traceback__)]
    file, line = places[-1] if places else ("", 0)
    return type(error).__name__, file, line


def watch_exceptions(handler: logging.FileHandler, role: str, metrics_folder: Path, clock: Clock) -> None:
    """Start counting the unexpected exceptions logged through ``handler``, and rate-limit their tracebacks.

    Also install hooks that log uncaught exceptions, including those in threads and destructors, which Python would only
    print to standard error.
    """
    handler.addFilter(ExceptionFilter(role, Path(handler.baseFilename), metrics_folder, clock))
    sys.excepthook = lambda _class, error, _traceback: report("the process failed", error)
    sys.unraisablehook = lambda args: report("a destructor or finalizer failed", args.exc_value)
    threading.excepthook = _thread_failed


def _thread_failed(args: threading.ExceptHookArgs) -> None:
    if args.exc_type is not SystemExit:
        report(f"the thread '{args.thread.name if args.thread else ''}' failed", args.exc_value)
