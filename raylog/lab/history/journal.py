"""Records a run's client requests, responses and injected faults as JSON lines, in time order.

The journal is the only input to the history check (raylog/lab/history/verdict.py), so a run can be rechecked later or
inspected with text tools.
"""

import json
import threading
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple, Self

from raylog.lab.history.history import Part
from raylog.model.runtime.clock import Clock


class Progress(NamedTuple):
    """How far an experiment's producers and consumers have got in one partition."""

    acknowledged: int = -1
    """The highest offset that was acknowledged to a producer."""
    acknowledged_sent_at: float = 0.0
    """When the most recently acknowledged record had been sent."""
    read: int = -1
    """The highest offset that the consumer without a group has read."""
    read_by_group: int = -1


class Journal:
    """The log file in which an experiment records client requests, responses and injected faults. Thread-safe.

    It also tracks each partition's acknowledged and consumed offsets, so that callers can wait for clients to catch up.
    """

    def __init__(
        self, path: Path, clock: Clock, on_acknowledged: Callable[[float, float], None] = lambda _now, _latency: None
    ) -> None:
        """Create the experiment's event log at ``path``.

        ``on_acknowledged`` is called for each acknowledged record, with the current time and the latency since the
        record's scheduled send time, both in seconds.
        """
        self.path = path
        self._clock = clock
        self._on_acknowledged = on_acknowledged
        self._lock = threading.Condition()
        self._began = clock.monotonic()
        self._file = path.open("w", encoding="utf-8", buffering=1 << 20)
        self._progress: defaultdict[Part, Progress] = defaultdict(Progress)
        self.acknowledged = 0
        self.read_by_groups = 0
        """The total number of records read by all consumer groups."""
        self.odd: list[str] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with self._lock:
            self._file.close()

    def now(self) -> float:
        """Seconds since the run began."""
        return self._clock.monotonic() - self._began

    def write(self, event: str, /, **values: Any) -> None:
        with self._lock:
            if not self._file.closed:  # a client that did not stop in time may still call
                line = {"t": round(self.now(), 4), "event": event, **values}
                self._file.write(json.dumps(line, separators=(",", ":")) + "\n")

    def oddity(self, sentence: str) -> None:
        """Record an anomaly that a client or supervisor observed directly."""
        self.write("odd", what=sentence)
        with self._lock:
            self.odd.append(sentence)

    def acknowledge(self, producer: str, number: int, partition: Part, offset: int, sent_at: float) -> None:
        """Record that a producer's record was acknowledged at ``offset``. ``sent_at`` is its scheduled send time."""
        self.write("ack", producer=producer, number=number, offset=offset)
        now = self.now()
        with self._lock:
            self.acknowledged += 1
            self._on_acknowledged(now, now - sent_at)
            was = self._progress[partition]
            self._progress[partition] = was._replace(
                acknowledged=max(was.acknowledged, offset),
                acknowledged_sent_at=max(was.acknowledged_sent_at, sent_at),
            )
            self._lock.notify_all()

    def poll(
        self,
        session: str,
        group: str,
        partition: Part,
        position: int,
        found: list[tuple[int, str, int]],
        cluster: str = "",
    ) -> None:
        """Record a poll served by ``cluster``. ``found`` holds each record's offset, value and leader epoch."""
        self.write(
            "poll",
            session=session,
            group=group,
            **partition.in_journal,
            position=position,
            found=found,
            cluster=cluster,
        )
        with self._lock:
            was, last = self._progress[partition], found[-1][0]
            self.read_by_groups += len(found) if group else 0
            self._progress[partition] = (
                was._replace(read_by_group=max(was.read_by_group, last)) if group else was._replace(read=last)
            )
            self._lock.notify_all()

    def progress(self, partition: Part) -> Progress:
        with self._lock:
            return self._progress[partition]

    def wait_for_change(self, seconds: float) -> None:
        with self._lock:
            self._lock.wait(seconds)
