"""Guards against retention that deletes more than a topic's settings allow, or less than they require."""

from collections.abc import Iterator
from contextlib import AbstractContextManager
from unittest.mock import patch

from raylog.leader.maintenance import retention
from raylog.leader.maintenance.dirty_rows import DirtyRows
from raylog.leader.maintenance.retention import Retention
from raylog.partition import kafka_segments, partition_view
from raylog.partition.backfills import Backfills
from raylog.partition.first_row import Cut, FirstRow
from raylog.partition.retention import retained_from
from tests.sim.detection.mutation import mutation
from tests.sim.shape import Shape


def _halved(limit: str) -> AbstractContextManager[object]:
    def start(rows, **arguments):
        return retained_from(rows, **arguments | {limit: arguments[limit] // 2})  # -1, for unlimited, stays -1

    return patch.object(partition_view, "retained_from", start)


@mutation(anomaly=r"^lost writes: .* retention is \d+ bytes")
def retention_keeps_its_size() -> Iterator[None]:
    with _halved("retention_bytes"):
        yield


@mutation(anomaly=r"^lost writes: .* retention is \d+ ms")
def retention_keeps_its_duration() -> Iterator[None]:
    with (
        _halved("retention_ms"),
        patch.object(retention, "_next_expiry_ms", lambda _: 0),  # the check of the work lists would end the run first
    ):
        yield


def _has_slow_phase(shape: Shape) -> bool:
    return shape.has_slow_phase


@mutation(anomaly="^late time retention", needs=_has_slow_phase)
def slow_topics_expire_within_a_row() -> Iterator[None]:
    with patch.object(FirstRow, "cut", lambda _, core, offset, now_ms: Cut(offset)):
        yield


@mutation(anomaly="^early time retention", needs=_has_slow_phase)
def backfills_are_stored() -> Iterator[None]:
    with patch.object(Backfills, "snapshot", lambda _: ()):
        yield


@mutation(anomaly="^late time retention", needs=_has_slow_phase)
def only_backfills_wait_for_their_segment() -> Iterator[None]:
    with patch.object(kafka_segments, "_LIVE_AGE_MS_MAX", -(2**50)):
        yield


@mutation(anomaly="^late log compaction", needs=_has_slow_phase)
def slow_topics_are_cleaned_by_their_first_batch() -> Iterator[None]:
    with patch.object(DirtyRows, "need_reading", lambda *_: False):
        yield


@mutation(anomaly="has outlived its retention", combined=True)
def retention_runs_in_every_cluster() -> Iterator[None]:
    with patch.object(Retention, "_extended", lambda self, move, _: self._work.add(move.hosted)):
        yield
