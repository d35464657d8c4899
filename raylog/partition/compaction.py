"""Plans object compaction, which rewrites short runs into long ones without dropping records. The planner takes the
indexes of a leader process's partitions and returns jobs, with no I/O.

A *run* is a contiguous range of a partition's batches in one object. An object's *level* is the number of times its
batches have been rewritten: 0 for slots and uploads. A job copies runs of one level, from many partitions, into one
segment of the next level.

**The first rewrite** is normally the only one. Slots and uploads are gathered, oldest first, into a *window*. A window
is due when it has enough bytes to give the average partition a run of nearly ``run_bytes_min``, rounded down to between
1 and ``WINDOW_JOBS_MAX`` times ``segment_bytes``. It is due earlier if it reaches ``sources_max`` objects, or
``WINDOW_RUNS_MAX`` runs per partition. Each of the window's jobs takes a range of partitions. The batches in an object
are sorted by partition, so a job reads one byte range from each object. The coordinators' logs have separate windows,
which are due at ``COORDINATED_SOURCES_MAX`` objects.

An object can be deleted only when no index row refers to it, so these rules keep dead bytes out of the bucket:

- Long runs stay in their slot only if they make up nearly all of it (``WASTE_PART``). Otherwise the whole slot is
  copied, if it is among the ``RECENT_SLOTS`` of its log.
- Runs in uploads are always copied, since the other leaders that share the upload may copy theirs.
- Partitions share a segment only if their records have about the same lifetime (``raylog.partition.lifetime``).

**Merges** rewrite the data of low-throughput partitions again. A run in a segment is *tiny* below ``run_bytes_min /
fan_in``. A merge is due when a partition has ``fan_in`` consecutive tiny runs of one level, and is charged to a byte
allowance (``raylog.partition.merge_allowance``). If tiny runs fill much of their segments, the segments are copied
whole, so that they can be deleted.

These bounds hold for a leader with P active partitions and D bytes of data in open index rows:

- **Write amplification**: compaction writes at most the produce rate, or ``quiet_bytes_per_s`` if that is more, plus
  1/64 of the produce rate. No byte is rewritten more than ``levels_max`` times. Only the limit on index size overrides
  the allowance.
- **Read amplification**: a window adds one run to each partition, plus one for each job. With the defaults and a full
  window, the average run has at least 256 KiB up to 4,000 partitions, and 1 GiB / P above that. A catch-up reader also
  reads the short runs of the open window and of the slots since the last checkpoint.
- **Index size**: merges ignore the allowance while the number of tiny runs exceeds both ``TINY_RUNS_MAX`` and D divided
  by the size limit of a tiny run. That takes thousands of partitions with a low rate or very small batches.
- **Requests**: each job makes one PUT, and one GET per slot and upload in its window (more where it skips over
  ``GAP_BYTES_MAX``). A window has one job up to 511 partitions, three at 1,000 and at most eight, plus one for each
  additional lifetime.

These rows are not rewritten: sealed rows and those before them (``raylog.partition.sealing``), rows that expire soon,
rows that log compaction holds, rows from the first slot after the newest checkpoint onwards, and rows in objects that
cannot be read or are too old (``avoid``).
"""

import itertools
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import Flag, auto
from operator import attrgetter
from typing import Final, NamedTuple

from raylog.model.ids import TopicPartition
from raylog.model.limits.leader import CompactionLimits
from raylog.partition.compaction_runs import WASTE_PART, Candidates, ObjectId, Run
from raylog.partition.lifetime import Lifetime
from raylog.partition.offset_index import IndexEntry

GAP_BYTES_MAX: Final = 8 * 1024 * 1024
"""Two runs in one object are read with a single GET if the gap between them is at most this large."""
WINDOW_JOBS_MAX: Final = 8
"""The maximum number of jobs per window (a set of slots and uploads that are compacted together). Each job costs one
GET per object in the window."""
WINDOW_RUNS_MAX: Final = 512
"""Slots and uploads are compacted at the latest when they total this many runs per partition, on average. This bounds
the GETs needed to read recent records."""
COORDINATED_SOURCES_MAX: Final = 256
"""The most objects in a window of coordinators' runs. Each costs a GET after a failover, while groups wait."""
JOB_RUNS_MAX: Final = 128 * 1024
"""The maximum number of runs per job. It bounds the job's memory, and how long updating the indexes afterwards blocks
the leader's event loop."""
ROUND_JOBS_MAX: Final = 256
"""The maximum number of jobs on slots and uploads that are planned together. Log compaction starts only between
rounds, and the output segments must be announced in the log again after each checkpoint."""
TINY_RUNS_MAX: Final = 1_000_000
"""If segments have more very short runs than this, merging them may exceed its byte budget in order to shrink the
indexes. This many index rows take 64 MB of memory."""

_SOURCES_MIN: Final = 2
"""The minimum number of inputs worth compacting together. A single run would only be copied, not merged."""
_JOINED_PART: Final = 4
"""A window may end early by one part in this many, in order to end between objects."""
_SPLITS_MAX: Final = 8
"""Beyond this many lifetimes in a window, only wasted storage justifies another, since each costs a GET per object."""
_CHAIN_RUNS_MAX: Final = 64
"""If the merge budget covers only some partitions, a merge takes this many of their newest consecutive runs. Merging a
whole backlog would cost a GET for each run."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Piece:
    """Consecutive index rows of one partition, whose batches an object compaction job copies into a single run of its
    output segment."""

    partition: TopicPartition
    rows: tuple[IndexEntry, ...]

    @property
    def size_bytes(self) -> int:
        return sum(row.size_bytes for row in self.rows)


@dataclass(frozen=True, slots=True, kw_only=True)
class CompactionPlan:
    """An object compaction job, which copies the batches of ``pieces``, in order, into one new segment. ``level`` is
    the number of times that they will then have been rewritten."""

    level: int
    pieces: tuple[Piece, ...]

    @property
    def sources(self) -> set[ObjectId]:
        """The objects that the job reads."""
        return {(row.source, row.number) for piece in self.pieces for row in piece.rows}

    @property
    def size_bytes(self) -> int:
        """The number of bytes that the job reads."""
        return sum(piece.size_bytes for piece in self.pieces)


class MergeBudget(NamedTuple):
    """The number of bytes that object compaction may currently spend on merging existing segments. Merges rewrite data
    that has been compacted before, so this budget limits write amplification."""

    earned_bytes: int
    """The part of the budget that grows in proportion to the bytes compacted from slots and uploads."""
    idle_bytes: int
    """The part of the budget that grows at ``quiet_bytes_per_s``, less the bytes compacted from slots and uploads."""

    def after(self, size_bytes: int) -> MergeBudget:
        """Return the byte budget that remains for merging segments after ``size_bytes`` have been merged. The bytes are
        deducted from ``idle_bytes`` first, and then from ``earned_bytes``."""
        from_idle = min(size_bytes, self.idle_bytes)
        return MergeBudget(max(0, self.earned_bytes - (size_bytes - from_idle)), self.idle_bytes - from_idle)


class Due(Flag):
    """The kinds of job to plan."""

    COORDINATED = auto()
    WINDOW = auto()
    MERGE = auto()
    ALL = COORDINATED | WINDOW | MERGE


def plan_compaction(
    found: Candidates, budget: MergeBudget, limits: CompactionLimits, due: Due = Due.ALL
) -> list[CompactionPlan]:
    """Plan the next round of object compaction jobs: first those that rewrite slots and uploads, then those that merge
    segments. No two jobs share an index row."""
    fresh = found.fresh_in_order() if due & ~Due.MERGE else []
    coordinated = _only(fresh if Due.COORDINATED in due else (), lambda run: run.partition in found.coordinated)
    others = _only(fresh if Due.WINDOW in due else (), lambda run: run.partition not in found.coordinated)
    windows = itertools.chain(_windows(coordinated, coordinated_limits(limits)), _windows(others, limits))
    jobs = (plan for window in windows for plan in _jobs(window, 1, found, limits))
    plans = list(itertools.islice(jobs, ROUND_JOBS_MAX))
    if Due.MERGE not in due:
        return plans
    live_bytes = sum(sum(index.columns[3]) for index in found.indexes)
    if sum(map(len, found.tiny.values())) > max(TINY_RUNS_MAX, live_bytes // max(1, found.tiny_bytes)):
        budget = MergeBudget(0, live_bytes)
    for level in sorted(found.tiny):
        runs = _to_merge(found.tiny[level], found, budget, limits)
        budget = budget.after(_size_bytes(runs))
        plans += _jobs(runs, level + 1, found, limits)
    return plans


def _only(groups: Iterable[list[Run]], is_wanted: Callable[[Run], bool]) -> Iterator[list[Run]]:
    return filter(None, (list(filter(is_wanted, group)) for group in groups))


@dataclass(slots=True)
class _Window:
    runs: list[Run] = field(default_factory=list)
    sources: set[ObjectId] = field(default_factory=set)
    partitions: set[int] = field(default_factory=set)
    load_bytes: int = 0


def coordinated_limits(limits: CompactionLimits) -> CompactionLimits:
    return replace(limits, sources_max=min(limits.sources_max, COORDINATED_SOURCES_MAX))


def is_window_due(sources: int, runs: int, partitions: int, size_bytes: int, limits: CompactionLimits) -> bool:
    return (
        sources >= limits.sources_max
        or runs >= WINDOW_RUNS_MAX * partitions
        or (sources >= _SOURCES_MIN and size_bytes >= _full_bytes(partitions, limits))
    )


def _full_bytes(partitions: int, limits: CompactionLimits) -> int:
    jobs = partitions * limits.run_bytes_min // limits.segment_bytes
    return min(max(1, jobs), WINDOW_JOBS_MAX) * limits.segment_bytes


def _whole_objects(groups: list[list[Run]], limits: CompactionLimits) -> Iterator[list[Run]]:
    """Join neighbouring groups that share objects, so that no window ends within an object, which would cost a second
    GET. A slot and the uploads that it references overlap in this way. Long overlaps are left as they are."""
    last_group = {run.source: place for place, group in enumerate(groups) for run in group}
    start = end = 0
    for place, group in enumerate(groups):
        end = max(end, *(last_group[run.source] for run in group))
        if place == end:
            joined = list(itertools.chain.from_iterable(groups[start : end + 1]))
            has_few = len({run.source for run in joined}) * _JOINED_PART <= limits.sources_max
            is_short = has_few and load_bytes(joined, limits) * _JOINED_PART <= limits.segment_bytes
            yield from [joined] if is_short else groups[start : end + 1]
            start = end + 1


def _windows(groups: Iterable[list[Run]], limits: CompactionLimits) -> Iterator[list[Run]]:
    """Gather the runs of slots and uploads, oldest first, into lists to compact together. Yield each list once it has
    enough bytes, objects or runs. The remainder waits for a later round."""
    window = _Window()
    for group in _whole_objects(list(groups), limits):
        group_bytes = load_bytes(group, limits)
        sources = {run.source for run in group}
        overflows = window.load_bytes + group_bytes > _full_bytes(len(window.partitions), limits)
        has_too_many = len(window.sources) + len(sources - window.sources) > limits.sources_max
        if len(window.sources) >= _SOURCES_MIN and (overflows or has_too_many):
            yield window.runs
            window = _Window()
        window.runs += group
        window.sources |= sources
        window.partitions.update(run.partition for run in group)
        window.load_bytes += group_bytes
        if is_window_due(len(window.sources), len(window.runs), len(window.partitions), window.load_bytes, limits):
            yield window.runs
            window = _Window()


def _to_merge(tiny: list[Run], found: Candidates, budget: MergeBudget, limits: CompactionLimits) -> list[Run]:
    """Choose the runs that object compaction should now merge into longer ones. The choice stays within the byte
    budget, and reads at most ``limits.sources_max`` segments.

    ``tiny`` lists the candidates: very short runs in segments, which have all been rewritten equally often. If they
    fill much of their segments and the budget allows, those segments are copied whole, so that they can be deleted.
    """
    chains = consecutive(tiny)
    due_chains = [chain for chain in chains if len(chain) >= limits.fan_in]
    due = {run.source for chain in due_chains for run in chain}
    chains = consecutive(run for chain in chains if len(chain) > 1 for run in chain if run.source in due)
    live_bytes = found.bytes_in(due)
    if sum(map(_size_bytes, chains)) * WASTE_PART <= live_bytes.total():
        return _cheapest(chains, sum(budget), limits)
    if segments := _affordable_segments(due_chains, live_bytes, budget.idle_bytes, limits):
        return list(found.runs_in(segments))
    return _cheapest(chains, budget.earned_bytes, limits)


def _affordable_segments(
    chains: Iterable[list[Run]], live_bytes: Mapping[ObjectId, int], budget_bytes: int, limits: CompactionLimits
) -> set[ObjectId]:
    """Choose segments for object compaction to rewrite completely, so that the originals can be deleted. Their live
    bytes total at most ``budget_bytes``.

    Each item of ``chains`` lists consecutive short runs of one partition. The segments that hold these runs are chosen
    in groups of ``limits.fan_in``, oldest first.
    """
    segments: set[ObjectId] = set()
    step = min(limits.fan_in, limits.sources_max)
    for chain in chains:
        for start in range(0, len(chain) - step + 1, step):
            more = {run.source for run in chain[start : start + step]} - segments
            more_bytes = sum(live_bytes[segment] for segment in more)
            if more_bytes > budget_bytes or len(segments) + len(more) > limits.sources_max:
                break
            segments |= more
            budget_bytes -= more_bytes
    return segments


def _cheapest(chains: Iterable[list[Run]], budget_bytes: int, limits: CompactionLimits) -> list[Run]:
    """Choose runs for object compaction to merge, up to a total of ``budget_bytes``.

    Each item of ``chains`` lists consecutive runs of one partition, which would become a single run. Prefer the chains
    that shrink the offset index most per byte rewritten. If no chosen chain has at least ``limits.fan_in`` runs,
    merging is not worthwhile, and the result is empty.
    """
    runs_max = min(max(_CHAIN_RUNS_MAX, limits.fan_in), limits.sources_max)
    newest = [chain[-runs_max:] for chain in chains if min(len(chain), runs_max) > 1]
    chosen: list[list[Run]] = []
    segments: set[ObjectId] = set()
    for chain in sorted(newest, key=lambda chain: _size_bytes(chain) / (len(chain) - 1)):
        more = {run.source for run in chain} - segments
        if (size_bytes := _size_bytes(chain)) <= budget_bytes and len(segments) + len(more) <= limits.sources_max:
            chosen.append(chain)
            segments |= more
            budget_bytes -= size_bytes
    if all(len(chain) < min(limits.fan_in, runs_max) for chain in chosen):
        return []
    return [run for chain in chosen for run in chain]


def _jobs(runs: list[Run], level: int, found: Candidates, limits: CompactionLimits) -> Iterator[CompactionPlan]:
    for alike in _by_lifetime(runs, found.lifetimes, found.spread_ms):
        for job in _by_partition_range(sorted(alike), limits):
            pieces = [
                Piece(
                    partition=found.partitions[chain[0].partition],
                    rows=found.indexes[chain[0].partition].rows(chain[0].start, chain[-1].end),
                )
                # Put tiny runs first, so that a later merge can read them as one range.
                for chain in sorted(consecutive(job), key=lambda chain: _size_bytes(chain) >= found.tiny_bytes)
            ]
            yield CompactionPlan(level=level, pieces=tuple(pieces))


def _by_lifetime(runs: list[Run], lifetimes: list[Lifetime], spread_ms: float) -> Iterable[list[Run]]:
    """Group runs whose records are retained for about the same time, so that they can share a segment. Estimated
    retention times are never mixed with configured ones."""
    sizes: Counter[int] = Counter()
    for run in runs:
        sizes[run.partition] += run.size_bytes
    heads: dict[int, int] = {}
    """For each partition, the partition with the longest lifetime in its group."""
    longest, stored, live, splits_left = -1, 0, 0, _SPLITS_MAX
    for partition in sorted(sizes, key=lambda each: (lifetimes[each].is_estimate, -lifetimes[each].duration_ms)):
        lifetime, size_bytes = lifetimes[partition], sizes[partition]
        stored += size_bytes * lifetimes[longest].duration_ms
        live += size_bytes * lifetime.duration_ms
        is_unlike = lifetime.is_estimate != lifetimes[longest].is_estimate or stored - live > live // WASTE_PART
        is_far = not lifetime.is_estimate and lifetimes[longest].duration_ms - lifetime.duration_ms > spread_ms
        if longest < 0 or is_unlike or (is_far and splits_left > 0):
            splits_left -= 1
            longest = partition
            stored = live = size_bytes * lifetime.duration_ms
        heads[partition] = longest
    groups: defaultdict[int, list[Run]] = defaultdict(list)
    for run in runs:
        groups[heads[run.partition]].append(run)
    return groups.values()


def _by_partition_range(runs: list[Run], limits: CompactionLimits) -> Iterator[list[Run]]:
    """Split runs, sorted by partition and offset, into object compaction jobs of about equal size. A partition's runs
    stay in one job unless that would make it too large."""
    left_bytes = load_bytes(runs, limits)
    jobs_left = -(-left_bytes // limits.segment_bytes)
    job: list[Run] = []
    job_bytes = 0
    for _, of_partition in itertools.groupby(runs, key=attrgetter("partition")):
        for taken, run in enumerate(of_partition):
            slack_bytes = limits.segment_bytes // 8 if taken else 0
            may_split = job and jobs_left > 1 and not 0 < taken < _SOURCES_MIN
            if may_split and job_bytes >= left_bytes // jobs_left + slack_bytes:
                yield job
                left_bytes, jobs_left = left_bytes - job_bytes, jobs_left - 1
                job, job_bytes = [], 0
            job.append(run)
            job_bytes += max(run.size_bytes, limits.segment_bytes // JOB_RUNS_MAX)
    yield job


def consecutive(runs: Iterable[Run]) -> list[list[Run]]:
    """Group sorted runs into *chains*: sequences of runs that are consecutive in a partition."""
    chains: list[list[Run]] = []
    last = None
    for run in runs:
        if last is None or last.partition != run.partition or last.end != run.start:
            chains.append([])
        chains[-1].append(run)
        last = run
    return chains


def _size_bytes(runs: Iterable[Run]) -> int:
    return sum(run.size_bytes for run in runs)


def load_bytes(runs: Iterable[Run], limits: CompactionLimits) -> int:
    """Return the runs' total size, for sizing an object compaction job. Small runs are rounded up, which limits a job
    to about ``JOB_RUNS_MAX`` runs."""
    least_bytes = limits.segment_bytes // JOB_RUNS_MAX
    return sum(max(run.size_bytes, least_bytes) for run in runs)
