"""Fails a test if an in-process cluster logs an unexpected exception (``raylog.model.runtime.unexpected``).

pytest itself fails a test for exceptions in threads and destructors.
"""

import logging

from raylog.model.runtime.unexpected import unexpected_in

CLUSTER_THREAD = "cluster"
"""As in ``raylog.testing``, whose engine is too slow to import for every test."""

_found: list[BaseException] = []


class Killed(Exception):
    """Simulates killing a role's process: connections drop, and no further responses or flushes happen."""


class _Collector(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        error = unexpected_in(record)
        if record.threadName == CLUSTER_THREAD and error is not None and not isinstance(error, Killed):
            _found.append(error)


for _name in ("raylog", "asyncio"):
    logging.getLogger(_name).addHandler(_Collector())


def take_unexpected() -> list[BaseException]:
    """Return and clear the recorded exceptions. A test that causes them deliberately must call this."""
    taken = _found[:]
    del _found[: len(taken)]
    return taken


def raise_unexpected() -> None:
    if errors := take_unexpected():
        raise AssertionError(
            f"The cluster logged {len(errors)} unexpected exceptions, first {errors[0]!r}"
        ) from errors[0]
