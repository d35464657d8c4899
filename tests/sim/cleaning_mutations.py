"""Guards of log compaction's spilled keys, shared segments and held rows, and of compaction's work lists."""

import math
from collections.abc import Iterator
from dataclasses import replace
from unittest.mock import patch

from raylog.leader.maintenance import cleaning, compaction_planner, log_cleaner, spilled_offsets
from raylog.leader.maintenance.spilled_offsets import SpilledOffsets
from raylog.partition.compaction_runs import Candidates
from raylog.storage.slot_format import RECORD_BYTES
from tests.sim.detection.mutation import mutation

_TOGETHER = "cleaned_together"
_LOST_KEY = "lost a key|was the last of its key"


@mutation(anomaly=_LOST_KEY, directed=_TOGETHER)
def spilled_digests_do_not_collide() -> Iterator[None]:
    with patch.object(SpilledOffsets, "_digest", lambda _, key: bytes([sum(key) % 2]) * 16):
        yield


@mutation(anomaly=_LOST_KEY, directed=_TOGETHER)
def keys_of_the_clean_part_survive_a_spill() -> Iterator[None]:
    with patch.object(log_cleaner._Scan, "add_clean_keys", lambda *_: None):
        yield


@mutation(anomaly=_LOST_KEY, directed=_TOGETHER)
def survivors_are_read_in_offset_order() -> Iterator[None]:
    with patch.object(spilled_offsets, "merge", spilled_offsets.chain):
        yield


@mutation(anomaly="^cleaned log|CorruptError", directed=_TOGETHER)
def a_shared_segment_keeps_its_partitions_apart() -> Iterator[None]:
    """Each partition's rows point to the start of the segment."""
    right = log_cleaner._event

    def event(plan, segments):
        wrong = (one._replace(rows=(one.rows[0]._replace(position=RECORD_BYTES), *one.rows[1:])) for one in segments)
        return replace(right(plan, segments), segments=tuple(wrong))

    with patch.object(log_cleaner, "_event", event):
        yield


@mutation(anomaly="two jobs share a row", directed=_TOGETHER)
def object_compaction_skips_held_rows() -> Iterator[None]:
    with patch.object(compaction_planner, "Candidates", lambda *args, **rest: Candidates(*args, **rest | {"held": {}})):
        yield


@mutation(anomaly="^overlooked log compaction|still dirty", directed=_TOGETHER)
def cleaning_returns_to_a_quiet_partition() -> Iterator[None]:
    with patch.object(cleaning, "next_check_ms", lambda *_: math.inf):
        yield


@mutation(anomaly="^overlooked object compaction", directed=_TOGETHER)
def rows_after_the_checkpoint_are_scanned_again() -> Iterator[None]:
    with patch.object(Candidates, "unfinished", lambda _: []):
        yield
