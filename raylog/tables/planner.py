"""Divides a table's backlog into portions, one per task. This module does no I/O.

Partitions take turns, and the next plan begins after the last partition that was committed. A table that is behind
therefore serves all partitions equally, however few of them fit into a round.
"""

import json
import math
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from itertools import pairwise, starmap
from typing import Final

from raylog.bucket.log_range import LogRange, Split, splits

_PROPERTY: Final = "raylog.planner"
_TURNS_MIN: Final = 16
"""Portions are made of whole turns, so small turns keep them equal."""
_TURNS_MAX: Final = 128
"""A partition's turn is at least this fraction of a portion, to keep reads large."""
_DECAY: Final = 0.9


@dataclass(frozen=True, slots=True)
class Portion:
    ranges: Split
    size_bytes: float
    """The estimated size of the records in the bucket."""

    @property
    def offset_count(self) -> int:
        return sum(at.end_offset - at.start_offset for at in self.ranges)

    def divided(self, count: int) -> list[Portion]:
        """Divide the portion, in order, into at most ``count`` parts."""
        parts: list[Split]
        if len(self.ranges) > 1:
            parts = [self.ranges[start:end] for start, end in _intervals(0, len(self.ranges), count)]
        else:
            (at,) = self.ranges
            parts = [(part,) for part in starmap(at.between, _intervals(at.start_offset, at.end_offset, count))]
        return [Portion(part, self.size_bytes / len(parts)) for part in parts]


@dataclass(frozen=True, slots=True, kw_only=True)
class Hints:
    """What one plan passes on to the next, in a table property. No record depends on it."""

    next_partition: int = 0
    expansion: float = 0.0
    """The size of records in memory divided by their size in the bucket, or 0 if unknown."""
    record_bytes: int = 0
    """The average size of recent records in memory."""

    @classmethod
    def of(cls, properties: Mapping[str, str]) -> Hints:
        try:
            return cls(**json.loads(properties[_PROPERTY]))
        except KeyError, TypeError, ValueError:
            return cls()

    @property
    def properties(self) -> dict[str, str]:
        return {_PROPERTY: json.dumps(asdict(self))}

    def after(self, portion: Portion, offsets: Mapping[int, int], records: int, size_bytes: int) -> Hints:
        """Return the hints after a portion was read up to ``offsets``, and gave ``records`` of ``size_bytes``.

        The expansion falls only slowly, because a portion that is too large costs more than one that is too small.
        """
        count, following = 0, self.next_partition
        for at in portion.ranges:
            if (read := min(at.end_offset, offsets.get(partition_of(at), 0)) - at.start_offset) > 0:
                count, following = count + read, partition_of(at) + 1
        stored_bytes = max(1.0, portion.size_bytes * count / max(1, portion.offset_count))
        return Hints(
            next_partition=following,
            expansion=round(max(1.0, size_bytes / stored_bytes, self.expansion * _DECAY), 2),
            record_bytes=size_bytes // records if records else self.record_bytes,
        )


def partition_of(at: LogRange) -> int:
    return at.piece.partition.partition


def task_count(size_bytes: float, width: int, task_bytes_min: int, task_bytes_max: int) -> int:
    """Return the number of equal tasks for a backlog: a multiple of ``width``, unless the files would be too small."""
    needed = max(1, math.ceil(size_bytes / task_bytes_max))
    return max(needed, min(math.ceil(needed / width) * width, int(size_bytes // task_bytes_min)))


def portions(ranges: Sequence[LogRange], count: int, first_partition: int) -> Iterator[Portion]:
    """Divide the partitions' ranges into at most ``count`` portions of similar size. Each partition's offsets
    ascend."""
    size_bytes = max(1.0, sum(at.size_bytes for at in ranges) / count)
    # Sealed rows are divided by offset, so both neighbours read the run at a boundary. Their turns must be larger.
    turns = _TURNS_MIN if any(at.sealed for at in ranges) else min(max(len(ranges), _TURNS_MIN), _TURNS_MAX)
    turn_bytes = math.ceil(size_bytes / turns)
    in_order = sorted(ranges, key=lambda at: (partition_of(at) < first_partition, partition_of(at)))
    if count == 1:
        yield Portion(tuple(in_order), size_bytes)
        return
    waiting = deque(_turns(at, turn_bytes, size_bytes) for at in in_order)
    whole = {partition_of(at): at for at in ranges}
    taken: list[LogRange] = []
    taken_bytes = planned_bytes = 0.0
    number = 1
    while waiting:
        if (turn := next(waiting[0], None)) is None:
            waiting.popleft()
            continue
        waiting.rotate(-1)
        if taken and number < count and planned_bytes + turn.size_bytes / 2 > number * size_bytes:
            yield Portion(_joined(taken, whole), taken_bytes)
            taken, taken_bytes, number = [], 0.0, number + 1
        taken += turn.ranges
        taken_bytes += turn.size_bytes
        planned_bytes += turn.size_bytes
    if taken:
        yield Portion(_joined(taken, whole), taken_bytes)


def _joined(turns: Sequence[LogRange], whole: Mapping[int, LogRange]) -> Split:
    """Return one range per partition, in the order of their last turns."""
    own: dict[int, list[LogRange]] = {}
    for at in turns:
        own[partition_of(at)] = [*own.pop(partition_of(at), ())[:1], at]
    return tuple(
        whole[partition].between(first.start_offset, later[0].end_offset) if later else first
        for partition, (first, *later) in own.items()
    )


def _turns(at: LogRange, turn_bytes: int, portion_bytes: float) -> Iterator[Portion]:
    """Yield a partition's turns. A run is divided only if it fills much of a portion, since each part reads it all."""
    if at.is_empty:  # log cleaning has left no records, but the table's offset must still advance
        yield Portion((at,), 0)
    for split in splits([at], turn_bytes):
        turn = Portion(split, sum(part.size_bytes for part in split))
        yield from turn.divided(math.ceil(3 * turn.size_bytes / portion_bytes))


def _intervals(start: int, end: int, count: int) -> Iterator[tuple[int, int]]:
    count = max(1, min(count, end - start))
    return pairwise(start + (end - start) * number // count for number in range(count + 1))
