"""Decides what to compact next. The input is the index rows of a leader's partitions, and the output is jobs. Pure.

A *run* is a part of a partition that one object has without a gap: its rows are neighbours in the index and in the object. A run
of ``run_bytes_min`` is long enough, and stays where it is. Shorter runs are merged by level. An object's level says how often
its batches have been rewritten (0: a slot of a leader log). A job takes short runs of one level, from many partitions at once,
and makes one segment of the next level.

- **Slots** are taken oldest first, with all their short runs, once these have ``segment_bytes``, or there are ``sources_max``
  slots.
- **Segments** of one level are due once a partition has ``fan_in`` short runs in them. Then all short runs of these segments are
  taken, of every partition, in the order of partitions. Each job gets about ``segment_bytes``. In a segment the short runs also
  come first, in the same order. So a job needs only one range of each source, whatever the number of partitions.

These bounds follow. D is the size of a partition in the index, and nothing is due:

- **Write amplification**: a byte is rewritten at most ``levels_max`` times, and never again once its run is long enough.
- **Read amplification**: what a catch-up reader of the partition reads is at most ``D / run_bytes_min`` long runs, one of each of
  ``sources_max`` slots, ``fan_in - 1`` of each level, and those of the last level. Of these there is one for
  ``fan_in ** (levels_max - 1)`` segments of the first level when the partition is written evenly. One whose batches are now
  large, now small has short runs that no neighbour can be merged with, but never more than there are segments of the first
  level and long runs. A segment of the first level stands for ``segment_bytes`` or ``sources_max`` slots of the whole leader.
- **Requests**: a job reads at most ``sources_max`` objects, each once in one request (a few, where runs are left out that are
  longer than ``GAP_BYTES_MAX``), and writes one. None of it depends on the number of partitions.

Rows of slots that the newest checkpoint does not cover are left alone, and so are objects that cannot be read (``avoid``).
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from raylog.model.ids import LeaderId, TopicPartition
from raylog.model.limits import CompactionLimits
from raylog.partition.offset_index import SEGMENT, IndexEntry, IndexSnapshot
from raylog.storage.segment import LEVEL_MAX, segment_level

GAP_BYTES_MAX: Final = 8 * 1024 * 1024
"""Bytes between two runs of one object are read as well, if they are no more than this."""

_SLOTS_MIN = 2
"""Fewer runs would only be copied, not merged."""

ObjectId = tuple[int, int]
"""The source and number of an ``IndexEntry``."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Piece:
    """Consecutive rows of a partition in its index. They become one run of the new segment."""

    partition: TopicPartition
    rows: tuple[IndexEntry, ...]

    @property
    def size_bytes(self) -> int:
        return sum(row.size_bytes for row in self.rows)


@dataclass(frozen=True, slots=True, kw_only=True)
class CompactionPlan:
    """One job: the batches of ``pieces``, in this order, make a segment of this level."""

    level: int
    pieces: tuple[Piece, ...]

    @property
    def sources(self) -> set[ObjectId]:
        """The objects that it reads."""
        return {(row.source, row.number) for piece in self.pieces for row in piece.rows}

    @property
    def size_bytes(self) -> int:
        """The bytes that it reads."""
        return sum(piece.size_bytes for piece in self.pieces)


class _Run(NamedTuple):
    """A short run, as a range of rows of its partition's index."""

    source: ObjectId
    level: int
    start: int
    end: int
    size_bytes: int


_Chosen = dict[TopicPartition, list[_Run]]


def plan_compaction(
    indexes: Mapping[TopicPartition, IndexSnapshot],
    *,
    leader_id: LeaderId,
    covered_slot: int,
    limits: CompactionLimits,
    avoid: Collection[ObjectId] = (),
) -> list[CompactionPlan]:
    """The jobs that are due. Those that make the highest levels come first. No two jobs share a row. Rows of this leader's slots
    above ``covered_slot`` are not touched, nor are rows of the objects in ``avoid``.
    """
    levels: defaultdict[int, _Chosen] = defaultdict(dict)
    for partition in sorted(indexes):
        for run in _short_runs(indexes[partition], leader_id, covered_slot, limits):
            if run.source not in avoid:
                levels[run.level].setdefault(partition, []).append(run)
    plans = []
    for level in sorted(levels, reverse=True):
        jobs = _of_segments(levels[level], limits) if level else _of_slots(levels[level], limits)
        for chosen in jobs:
            pieces = [
                piece for partition, runs in chosen.items() for piece in _pieces(partition, runs, indexes[partition])
            ]
            # Short ones first, as they will be read again.
            pieces.sort(key=lambda piece: piece.size_bytes >= limits.run_bytes_min)
            plans.append(CompactionPlan(level=level + 1, pieces=tuple(pieces)))
    return plans


def _short_runs(
    index: IndexSnapshot, leader_id: LeaderId, covered_slot: int, limits: CompactionLimits
) -> Iterator[_Run]:
    """The runs that may be merged, in the order of offsets, up to the first row that must not be touched."""
    run_bytes_min, levels_max = limits.run_bytes_min, min(limits.levels_max, LEVEL_MAX)
    source: ObjectId | None = None
    level = start = size_bytes = next_position = end = 0
    for row, (held_by, number, position, row_bytes) in enumerate(zip(*index.columns[:4], strict=True)):
        if position != next_position or source != (held_by, number):
            if source is not None and size_bytes < run_bytes_min and level < levels_max:
                yield _Run(source, level, start, row, size_bytes)
            if held_by == leader_id and number > covered_slot:
                return
            source, start, size_bytes = (held_by, number), row, 0
            level = segment_level(number) if held_by == SEGMENT else 0
        size_bytes += row_bytes
        next_position = position + row_bytes
        end = row + 1
    if source is not None and size_bytes < run_bytes_min and level < levels_max:
        yield _Run(source, level, start, end, size_bytes)


def _of_slots(short: _Chosen, limits: CompactionLimits) -> Iterator[_Chosen]:
    """The runs of each job's slots."""
    sizes: defaultdict[ObjectId, int] = defaultdict(int)
    for runs in short.values():
        for run in runs:
            sizes[run.source] += run.size_bytes
    jobs: list[list[ObjectId]] = []
    slots: list[ObjectId] = []
    total_bytes = 0
    for source in sorted(sizes):
        if len(slots) >= _SLOTS_MIN and total_bytes + sizes[source] > limits.segment_bytes:
            jobs.append(slots)
            slots, total_bytes = [], 0
        slots.append(source)
        total_bytes += sizes[source]
        if len(slots) == limits.sources_max:
            jobs.append(slots)
            slots, total_bytes = [], 0
    if len(slots) >= _SLOTS_MIN and total_bytes >= limits.segment_bytes:
        jobs.append(slots)
    chosen: list[_Chosen] = [{} for _ in jobs]
    job_of = {source: job for job, sources in zip(chosen, jobs, strict=True) for source in sources}
    for partition, runs in short.items():
        for run in runs:
            if (job := job_of.get(run.source)) is not None:
                job.setdefault(partition, []).append(run)
    yield from chosen


def _of_segments(short: _Chosen, limits: CompactionLimits) -> Iterator[_Chosen]:
    """The runs of each job's partitions, all of one level."""
    due = {run.source for runs in short.values() if len(runs) >= limits.fan_in for run in runs}
    chosen: _Chosen = {}
    sources: set[ObjectId] = set()
    total_bytes = 0
    for partition, runs in short.items():
        for run in runs:
            if run.source in due and (run.source in sources or len(sources) < limits.sources_max):
                sources.add(run.source)
                chosen.setdefault(partition, []).append(run)
                total_bytes += run.size_bytes
        if total_bytes >= limits.segment_bytes:
            yield chosen
            chosen, sources, total_bytes = {}, set(), 0
    if chosen:
        yield chosen


def _pieces(partition: TopicPartition, runs: Iterable[_Run], index: IndexSnapshot) -> list[Piece]:
    """Joins runs that follow one another in the index."""
    spans: list[tuple[int, int]] = []
    for run in runs:
        if spans and spans[-1][1] == run.start:
            spans[-1] = (spans[-1][0], run.end)
        else:
            spans.append((run.start, run.end))
    return [Piece(partition=partition, rows=index.rows(start, end)) for start, end in spans]
