"""Finds a table's *gaps*: ranges of offsets that the topic deleted or compacted before the table had them.

The gaps follow from the table's offsets and the partitions' state in the bucket, whatever has caused them. The table's
properties store the latest ones, and must be committed before any offset that passes a gap.

Each partition has a *baseline*, below which removed records need no report: they were gone when the table was enabled,
or have been reported. A baseline is dropped once the table's offset has passed it.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Final, Literal, NamedTuple, Self

from raylog.model.errors import RetryError
from raylog.model.tables import Baseline, TableOutcome
from raylog.partition.cleaning import cleaned_below
from raylog.partition.partition import Partition
from raylog.tables.history import State, offsets_of

_GAPS: Final = "raylog.gaps"
_MISSED: Final = "raylog.missed-offsets"
_BASELINES: Final = "raylog.baselines"
_GAPS_MAX: Final = 100
"""How many gaps the table's properties list. Earlier ones count only towards the total."""


class Gap(NamedTuple):
    partition: int
    first: int
    last: int
    cause: Literal["deleted", "compacted"]
    found_ms: int

    def __str__(self) -> str:
        if self.cause == "deleted":
            return f"Partition {self.partition} lacks the offsets {self.first} to {self.last}."
        return f"Partition {self.partition} has the offsets {self.first} to {self.last} only in compacted form."


@dataclass(frozen=True, slots=True)
class Gaps:
    latest: tuple[Gap, ...]
    missed_offsets: int
    """The total length of all gaps."""
    baselines: Mapping[int, Baseline | None] | None
    """None before the first check. A partition's entry is None if it has been moving at every check."""

    @classmethod
    def of(cls, properties: Mapping[str, str]) -> Self:
        latest = tuple(Gap(**gap) for gap in json.loads(properties.get(_GAPS, "[]")))
        stored = json.loads(properties.get(_BASELINES, "null"))
        baselines = stored and {int(number): pair and tuple(pair) for number, pair in stored.items()}
        return cls(latest, int(properties.get(_MISSED, 0)), baselines)

    @property
    def properties(self) -> dict[str, str]:
        latest = [gap._asdict() for gap in self.latest]
        values = {_GAPS: latest, _MISSED: self.missed_offsets, _BASELINES: self.baselines}
        return {name: json.dumps(value, separators=(",", ":")) for name, value in values.items()}

    def added_to(self, outcome: TableOutcome) -> TableOutcome:
        if self.latest:
            outcome = replace(outcome, last_gap=str(self.latest[-1]), last_gap_ms=self.latest[-1].found_ms)
        return replace(outcome, missed_offsets=self.missed_offsets)

    def check(
        self,
        offsets: Mapping[int, int],
        partitions: Iterable[tuple[int, Partition | None]],
        reported: Mapping[int, Baseline],
        now_ms: int,
    ) -> tuple[Gaps, list[Gap]]:
        """Compare the table's offsets with all partitions of its topic. Return the state to store, and the new gaps.

        A partition's first baseline is the one that its leader has ``reported``, or else its current state.
        """
        found: list[Gap] = []
        baselines: dict[int, Baseline | None] = {}
        for number, partition in partitions:
            offset = offsets.get(number, 0)
            if self.baselines is not None:
                baseline = self.baselines.get(number, (0, 0))
            else:  # an earlier Raylog version may have written the table
                baseline = (0, 0) if offset else reported.get(number)
            if partition is not None:
                current = partition.log_start_offset, cleaned_below(partition.index.snapshot())
                baseline = baseline or current
                found += _gaps_in(partition, offset, baseline, current, now_ms)
                baseline = max(baseline[0], current[0]), max(baseline[1], current[1])
            if baseline is None or max(baseline) > offset:
                baselines[number] = baseline
        missed_offsets = self.missed_offsets + sum(gap.last + 1 - gap.first for gap in found)
        return Gaps((*self.latest, *found)[-_GAPS_MAX:], missed_offsets, baselines), found


def missing_since(partitions: Iterable[tuple[int, Partition | None]], state: State, offsets: Mapping[int, int]) -> str:
    """Describe the first records between a table's earlier ``state`` and its ``offsets`` that the topic has removed."""
    starts, baselines = offsets_of(state), Gaps.of(state).baselines or {}
    for number, partition in partitions:
        if (start := starts.get(number, 0)) >= (end := offsets.get(number, 0)):
            continue
        if partition is None:
            raise RetryError(f"The table was rolled back, and partition {number} is moving.")
        current = partition.log_start_offset, cleaned_below(partition.index.snapshot())
        for gap in _gaps_in(partition, start, baselines.get(number) or (0, 0), current, 0):
            if gap.first < end:
                return f"all records from offset {gap.first} to {min(gap.last, end - 1)} of partition {number}"
    return ""


def _gaps_in(partition: Partition, offset: int, baseline: Baseline, current: Baseline, now_ms: int) -> Iterator[Gap]:
    number, (start, cleaned) = partition.partition.partition, current
    if (first := max(offset, baseline[0])) < start:
        yield Gap(number, first, start - 1, "deleted", now_ms)
    first = max(first, start)
    if max(first, baseline[1]) < cleaned:
        _, _, _, _, first_offsets, *_, record_counts = partition.index.between(first, cleaned - 1).columns
        if sum(record_counts) < cleaned - min(first, first_offsets[0]):
            yield Gap(number, first, cleaned - 1, "compacted", now_ms)
