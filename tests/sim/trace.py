"""Records a run's events in order, for debugging a failed seed and for comparing two runs by their digests."""

import hashlib
from array import array
from collections.abc import Callable


class Trace:
    """Stores one line per event. The digest also covers the process and time of every callback that ran."""

    def __init__(self) -> None:
        self.clock: Callable[[], float] = lambda: 0.0
        self.lines: list[str] = []
        self.errors: list[str] = []
        """The unexpected errors that a leader's background work has survived. Each fails the run."""
        self.steps = array("d")
        """Each callback's process number (0 for the world) and time."""

    def event(self, what: str, text: object = "") -> None:
        self.lines.append(f"{self.clock():12.6f} {what:<12} {text}")

    def of(self, name: str) -> Trace:
        """Return a view of this trace for one of several clusters or buckets, which appends ``name`` to each event."""
        return _Named(self, name)

    def digest(self, *more: bytes) -> str:
        """Return a hash of all lines, all steps and ``more``."""
        found = hashlib.sha256()
        for line in self.lines:
            found.update(line.encode())
        found.update(self.steps)
        for part in more:
            found.update(part)
        return found.hexdigest()


class _Named(Trace):
    def __init__(self, trace: Trace, name: str) -> None:
        self._trace = trace
        self._name = name

    def event(self, what: str, text: object = "") -> None:
        self._trace.event(what, f"{text} [{self._name}]")
