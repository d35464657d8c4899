"""Looks at the cluster once a second under load, and writes the observations into the journal. Requests to the bucket are
counted by nodes' ``/metrics``, or by the files in which a local cluster's roles count.
"""

import threading
import urllib.request
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self

from prometheus_client import CollectorRegistry
from prometheus_client.metrics_core import Metric
from prometheus_client.multiprocess import MultiProcessCollector
from prometheus_client.parser import text_string_to_metric_families

from raylog.lab.history.journal import Journal
from raylog.model.errors import RaylogError

_REQUESTS: Final = "raylog_store_requests_total"
_PAGE_S_MAX: Final = 2.0

Counts = Mapping[str, float]
"""Requests to the bucket by kind (put, put_if_absent, get, head, list, delete). Every attempt counts."""
LOOK_EVERY_S = 1.0


def from_folder(folder: Path) -> Counts:
    """Add up all roles that have ever counted in the folder (``metrics`` in the run's folder), including dead ones."""
    return requests_of(MultiProcessCollector(CollectorRegistry(), path=str(folder)).collect())


def from_pages(urls: Sequence[str]) -> Counts:
    """Add up several nodes. Raises OSError when one of them does not answer, as the sum would go down without it."""
    families: list[Metric] = []
    for url in urls:
        with urllib.request.urlopen(url, timeout=_PAGE_S_MAX) as page:
            families += text_string_to_metric_families(page.read().decode())
    return requests_of(families)


def requests_of(families: Iterable[Metric]) -> Counts:
    counts: dict[str, float] = {}
    for family in families:
        for sample in family.samples:
            if sample.name == _REQUESTS:
                kind = sample.labels["kind"]
                counts[kind] = counts.get(kind, 0.0) + sample.value
    return counts


@dataclass(frozen=True, slots=True, kw_only=True)
class Seen:
    """The state of a cluster at one moment, by its own answers to clients."""

    brokers: int
    """Nodes to which clients are sent."""
    leaders: int
    """Leaders that lead at least one partition."""
    led: Mapping[str, int]
    """How many partitions are led from each node."""
    moving: int
    """Partitions that are being moved."""
    behind: tuple[int, float] | None = None
    """How many records and seconds the copy of linked topics is behind their source. None: nothing is linked, or it is not known
    yet."""


Observe = Callable[[str], Seen]
"""Asks the cluster at these addresses for its state. Raises RaylogError while it does not answer."""
Count = Callable[[], Counts]
"""Returns the counters of bucket requests. Raises OSError while a page does not answer."""


class Watch:
    """Enter it to start looking. If a look gets no answer, its values are left out."""

    def __init__(
        self, journal: Journal, bootstrap: str, observe: Observe, count: Count, on_look: Callable[[], None]
    ) -> None:
        self._journal = journal
        self._bootstrap = bootstrap
        self._observe = observe
        self._count = count
        self._on_look = on_look
        self.seen: Seen | None = None
        """The newest observation. None while there is no answer."""
        self.counts: Counts = {}
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run, name="watch", daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._thread.join()

    def _run(self) -> None:
        look_at = self._journal.now()
        while not self._ended.wait(max(look_at - self._journal.now(), 0.0)):
            self._look()
            look_at = max(look_at + LOOK_EVERY_S, self._journal.now())
        self._look()  # so that the last requests are counted

    def _look(self) -> None:
        at = self._journal.now()
        values: dict[str, object] = {}
        with suppress(OSError):  # the next look counts them
            self.counts = self._count()
            values["requests"] = dict(self.counts)
        try:
            seen = self.seen = self._observe(self._bootstrap)
            values |= {"brokers": seen.brokers, "leaders": seen.leaders, "led": dict(seen.led), "moving": seen.moving}
            if seen.behind is not None:
                values["behind"], values["behind_s"] = seen.behind
        except RaylogError:
            self.seen = None
        self._journal.write("look", at=round(at, 3), **values)
        self._on_look()
