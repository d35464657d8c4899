"""Confines an unexpected error in replication to its partition. A failed append has already stopped the leader."""

from collections.abc import Iterator
from contextlib import contextmanager

from raylog.model.errors import CorruptError, RaylogError
from raylog.model.runtime.unexpected import report

REPLICATION_FAILED = "a partition's replication failed unexpectedly"


@contextmanager
def unexpected_as_fault() -> Iterator[None]:
    """Log an unexpected exception, and raise CorruptError instead, which the caller shows as the partition's fault."""
    try:
        yield
    except RaylogError:
        raise
    except Exception as error:
        report(REPLICATION_FAILED, error)
        raise CorruptError(
            f"Replication raised {type(error).__name__}: report the traceback in the leader's log as a bug in Raylog."
        ) from error
