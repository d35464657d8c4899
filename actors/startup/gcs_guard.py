"""Decides when to suspend the Global Control Service (GCS) of a head that is cut off from the other zones.

Ray declares a node dead after 14 failed health checks in a row, which takes about 150 s of silence. The node exits when
it learns of that, so an isolated head would shut the cluster down on its return. A suspended GCS makes no checks.

The guard applies only to clusters whose nodes span three or more zones. It *suspends* the GCS while no node outside the
head's zone responds, if their silence has lasted for ``SILENCE_S`` and the bucket suggests that they are alive:

- A standby controller renews this deployment's takeover marker.
- Most workers renew their beacons, and there has been no takeover. They keep their leaders, which a running GCS would
  move to the head's zone, out of their clients' reach. After a takeover, beacons do not count: the head's new
  controller and leaders need the GCS to resume what the standby has left.
- The bucket is unreachable too.

It *resumes* the GCS in any of these cases:

- All nodes have responded for ``SETTLE_S``.
- One node has responded for ``RECOVERY_S``. Zones may return one after the other, but the rest may also be dead.
- No node responds, and the bucket shows neither of those signs of life. The head then recovers as the only survivor.

Ray's count of failed checks continues after a resume, and only a successful check resets it. Silence therefore adds up
until the nodes have responded to a running GCS for ``RECOVERY_S``. Until then, each further suspension also lengthens
the wait for the nodes, so that a flapping network cannot use up Ray's checks.
"""

from collections.abc import Mapping, Set
from enum import Enum, auto
from typing import Final

from raylog.controller.standby_posts import ZONES_MIN
from raylog.storage.takeover_marker import STALE_S, TakeoverMarker

SILENCE_S: Final = 20.0
"""This costs two or three of Ray's checks, and up to eight if the network rejects packets instead of dropping them."""
SETTLE_S: Final = 10.0
RECOVERY_S: Final = 90.0
"""TCP's backoff can keep an open connection silent for a minute after a cut."""


class NoMarker(Enum):
    ABSENT = auto()
    """The bucket has no marker of this deployment."""
    BEACONS = auto()
    """It has none either, but most workers have fresh beacons (``raylog.storage.beacons``)."""
    UNREADABLE = auto()


Reading = TakeoverMarker | NoMarker
"""The result of reading the takeover marker."""


def guarded_nodes(zones: Mapping[str, str | None], head: str) -> frozenset[str]:
    """Return the nodes outside the head's zone, given each node's zone. A cluster with too few zones has none."""
    if len(set(zones.values()) - {None}) < ZONES_MIN:
        return frozenset()
    return frozenset(node for node, zone in zones.items() if zone != zones[head])


class GcsGuard:
    """The state machine. After each round of probes, call one of its methods, and then apply ``is_suspended``."""

    def __init__(self, now_s: float) -> None:
        self.is_suspended = False
        self._probed_s = self._resumed_s = now_s
        self._silent_s = 0.0
        self._suspensions = 0
        self._responding_since_s: dict[str, float] = {}
        self._marker: TakeoverMarker | None = None
        """The last marker that was read."""
        self._has_seen_marker = False
        self._unchanged_since_s: float | None = None
        self._unreadable_since_s: float | None = None

    def on_responses(self, responding: Set[str], nodes: Set[str], now_s: float) -> None:
        """Some of the guarded nodes have responded. While the GCS runs, it is enough to probe until one does."""
        self._responding_since_s = {node: self._responding_since_s.get(node, now_s) for node in responding}
        self._probed_s, self._unchanged_since_s = now_s, None
        since_s = self._responding_since_s.values()
        if self.is_suspended:
            are_all_back = responding == nodes and now_s - max(since_s) >= SETTLE_S * self._suspensions
            if are_all_back or now_s - min(since_s) >= RECOVERY_S:
                self._resume(now_s)
        elif now_s - max(min(since_s), self._resumed_s) >= RECOVERY_S:
            self._silent_s, self._suspensions, self._has_seen_marker = 0.0, 0, False
            self._marker = self._unreadable_since_s = None

    def on_silence(self, reading: Reading, now_s: float) -> None:
        """No guarded node has responded."""
        self._responding_since_s = {}
        self._silent_s += now_s - self._probed_s
        self._probed_s = now_s
        seem_alive = self._seem_alive(reading, now_s)
        if self.is_suspended and seem_alive is False:
            self._resume(now_s)
        elif not self.is_suspended and seem_alive and self._silent_s >= SILENCE_S:
            self.is_suspended = True
            self._suspensions += 1

    def _seem_alive(self, reading: Reading, now_s: float) -> bool | None:
        """Return whether the bucket suggests that the silent nodes are alive, or None if it is too early to tell."""
        if reading is NoMarker.UNREADABLE:
            self._unchanged_since_s = None  # the standby may be unable to renew the marker
            if self._unreadable_since_s is None:
                self._unreadable_since_s = now_s
            return True if now_s - self._unreadable_since_s >= STALE_S else None
        previous, self._unreadable_since_s = self._marker, None
        self._marker = reading if isinstance(reading, TakeoverMarker) else None
        self._has_seen_marker |= self._marker is not None
        if reading is NoMarker.BEACONS and not self._has_seen_marker:
            self._unchanged_since_s = now_s
            return True
        if self._marker != previous or self._unchanged_since_s is None:
            self._unchanged_since_s = now_s
        if previous and self._marker and self._marker != previous:
            return True
        return False if now_s - self._unchanged_since_s >= STALE_S else None

    def _resume(self, now_s: float) -> None:
        self.is_suspended, self._resumed_s = False, now_s
