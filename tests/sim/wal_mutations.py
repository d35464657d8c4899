"""Guards of the WAL in several buckets and on a file server, as in ``tests.sim.mutations``.
``tests.models.test_traces`` has further ones."""

from collections.abc import Iterator
from typing import Any
from unittest.mock import patch

from raylog.storage.wals.wal_segments import SegmentLog
from raylog.storage.wals.zone_bucket import ZoneBucket
from raylog.storage.wals.zone_recovery import Leftovers
from raylog.storage.wals.zone_wal import ZoneWal
from tests.sim.detection.anomalies import (
    LOST_WRITE,
)
from tests.sim.detection.mutation import mutation


@mutation(anomaly=LOST_WRITE, directed="zone_takeovers")
def most_buckets_have_it() -> Iterator[None]:
    """A write is acknowledged as soon as the fastest bucket has it."""
    with patch.object(ZoneWal, "_held_lsn", lambda self: max(bucket.held_lsn for bucket in self._buckets)):
        yield


@mutation(anomaly=LOST_WRITE, directed="zone_takeovers")
def most_buckets_are_read() -> Iterator[None]:
    """A new writer recovers from the fastest bucket alone."""
    right = Leftovers.__init__

    def init(self: Leftovers, groups: Any) -> None:
        groups = list(groups)
        right(self, [group for group in groups if group.bucket is groups[0].bucket])

    with patch.object(Leftovers, "__init__", init):
        yield


@mutation(anomaly=LOST_WRITE, directed="zone_takeovers")
def old_epochs_are_sealed() -> Iterator[None]:
    """A new writer reads the buckets while the old writer can still append."""

    async def nothing(*_: object) -> None:
        pass

    with patch.object(ZoneBucket, "_seal", nothing):
        yield


@mutation(anomaly=LOST_WRITE, directed="stalled_wal")
def segments_from_before_a_stall_are_wiped() -> Iterator[None]:
    """After a stall, a file WAL continues behind the gap in its sequence numbers, where recovery stops."""
    with patch.object(SegmentLog, "mark_gap", lambda _: None):
        yield
