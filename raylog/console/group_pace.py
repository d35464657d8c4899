"""Diagnoses a group's lag by comparing its consume and produce rates and finding stalled partitions. Does no I/O."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, Final

from raylog.client.offsets import Partition
from raylog.doctor.findings import age, count

_SAMPLES_MAX: Final = 24
_PAUSE_S_MAX: Final = 10.0
"""A longer pause between samples means that the page was closed. The group may have stalled at any time within it."""
_OBSERVATION_S_MIN: Final = 12.0
"""The minimum observation time. Consumers commit every 5 s by default, so an offset that is unchanged for a little over
two intervals counts as stalled."""
_COMMIT_INTERVALS_MAX: Final = 1.5
"""A consumer that commits less often, as Kafka Streams does, is stalled after this many of its own intervals."""
_RATE_TOLERANCE: Final = 1.1
"""Rates that differ by less than this factor are treated as equal."""
_NORMAL_LAG_S: Final = 15.0
"""Time lag below this is normal: consumers commit periodically, so the records may already have been consumed."""
_HOT_PARTITION_SHARE: Final = 0.7
"""A partition with more than this share of the group's lag is reported as the cause."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OffsetSample:
    """A group's committed offsets and the partitions' end offsets at one point in time."""

    at_s: float
    committed: Mapping[Partition, int]
    ends: Mapping[Partition, int]


@dataclass(frozen=True, slots=True, kw_only=True)
class Pace:
    """A group's consume and produce rates in records per second, and its stalls."""

    read: float
    written: float
    idle_s: float
    """How long all committed offsets have been unchanged. Once that counts as a stall, ``read`` is zero."""
    stalled: frozenset[Partition]
    """Partitions that have lag, but whose committed offset has not advanced recently."""


def sample_offsets(group: Mapping[str, Any], at_s: float) -> OffsetSample:
    """Return the committed and end offsets in ``group``, which has the format of ``raylog groups describe --json``."""
    rows = [row for row in group["offsets"] if row["end"] is not None]
    return OffsetSample(
        at_s=at_s,
        committed={(row["topic"], row["partition"]): row["committed"] for row in rows},
        ends={(row["topic"], row["partition"]): row["end"] for row in rows},
    )


def with_sample(samples: Sequence[OffsetSample], sample: OffsetSample, delay_s: float) -> list[OffsetSample]:
    """Return the recent samples, ending with ``sample``. A pause or a rewind of the offsets starts a new series.

    ``delay_s`` is the part of the pause that a slow cluster explains.
    """
    if not samples:
        return [sample]
    last = samples[-1]
    is_rewound = any(offset < last.committed.get(place, 0) for place, offset in sample.committed.items())
    if is_rewound or sample.at_s - last.at_s > _PAUSE_S_MAX + delay_s:
        return [sample]
    return [*samples[1 - _SAMPLES_MAX :], sample]


def pace_of(samples: Sequence[OffsetSample]) -> Pace | None:
    """Return a group's consume and produce rates over all samples, and the partitions that have stalled since.

    Returns None if the samples span too little time, or if a single commit leaves open whether the group continues.
    """
    if not samples or samples[-1].at_s - samples[0].at_s < _OBSERVATION_S_MIN:
        return None
    first, last = samples[0], samples[-1]
    both = [place for place in last.committed if all(place in sample.committed for sample in samples)]
    commits_s = {
        place: [after.at_s for before, after in pairwise(samples) if after.committed[place] != before.committed[place]]
        for place in both
    }
    idle_since = {place: sample for place in both if (sample := _idle_since(samples, commits_s[place]))}
    stalled = frozenset(place for place, sample in idle_since.items() if last.committed[place] < sample.ends[place])
    all_commits_s = {at_s for own in commits_s.values() for at_s in own}
    is_idle = len(idle_since) == len(both)
    if not stalled and not is_idle and len(all_commits_s) == 1 and len(samples) > 2:
        return None
    seconds = last.at_s - first.at_s
    return Pace(
        read=0.0
        if is_idle
        else max(0, sum(last.committed[place] - first.committed[place] for place in both)) / seconds,
        written=max(0, sum(last.ends[place] - first.ends[place] for place in both)) / seconds,
        idle_s=last.at_s - max(all_commits_s, default=first.at_s),
        stalled=stalled,
    )


def _idle_since(samples: Sequence[OffsetSample], commits_s: Sequence[float]) -> OffsetSample | None:
    """Return the latest sample since which a partition should have had a commit, or None if it has had one.
    ``commits_s`` has the times of the samples in which its offset advanced."""
    interval_s = commits_s[-1] - commits_s[-2] if len(commits_s) > 1 else 0.0
    due_s = samples[-1].at_s - max(_OBSERVATION_S_MIN, _COMMIT_INTERVALS_MAX * interval_s)
    committed_s = max(commits_s, default=samples[0].at_s)
    return next((sample for sample in reversed(samples) if committed_s <= sample.at_s <= due_s), None)


def verdict(group: Mapping[str, Any], pace: Pace | None) -> str:
    """Summarise the group's progress for the headline of its page."""
    behind = sum(row["lag"] or 0 for row in group["offsets"])
    if not group["offsets"]:
        return "The group has not committed any offsets yet."
    if not behind:
        if any(row["end"] is not None and row["committed"] < row["end"] for row in group["offsets"]):
            return "Nothing is left to read: records were deleted before the group consumed them."
        return "The group has no lag."
    if not group["members"]:
        return "The group has lag but no active consumers."
    if keeps_up(group):
        return "The group is keeping up."
    stalled = _stalled_rows(group, pace)
    if pace is None or not (pace.read or stalled):
        return "Measuring the group's consume rate. This takes a few seconds."
    if not pace.read:
        return f"The group is stalled: its offsets have not advanced for {age(pace.idle_s)}."
    if stalled:
        return f"The group is stalled in {_partition_names(stalled)}, although other partitions advance."
    rates = f"{_rate(pace.read)} consumed, {_rate(pace.written)} produced"
    if pace.read > _RATE_TOLERANCE * pace.written:
        return f"The group will catch up in about {age(behind / (pace.read - pace.written))}: {rates}."
    if pace.written > _RATE_TOLERANCE * pace.read:
        return f"The lag is growing: {rates}."
    return f"The lag is steady: {rates}."


def is_stalled(group: Mapping[str, Any], pace: Pace | None) -> bool:
    """Return whether the group has stopped consuming any partition."""
    return bool(_stalled_rows(group, pace))


def _stalled_rows(group: Mapping[str, Any], pace: Pace | None) -> list[Mapping[str, Any]]:
    """Return the stalled partitions' rows. A lag without a time lag is only a transaction marker."""
    rows = (row for row in group["offsets"] if row["lag"] and row["lag_seconds"] != 0)
    return [] if pace is None else [row for row in rows if (row["topic"], row["partition"]) in pace.stalled]


def letters_verdict(letters: Mapping[str, Any] | None) -> str:
    """Return a sentence about the result of ``pending_letters`` to append to the headline, or "" if none are
    pending."""
    if letters is None:
        return ""
    if pending := letters["count"]:
        verb = "is" if pending == 1 else "are"
        return f" {'' if letters['are_all'] else 'At least '}{count(pending, 'dead letter')} {verb} pending."
    return "" if letters["are_all"] else " Its dead letters could not be counted."


def reasons(group: Mapping[str, Any], pace: Pace | None) -> Iterator[str]:
    """Yield the likely causes of the group's lag, with suggested fixes."""
    rows = [row for row in group["offsets"] if row["lag"]]
    behind = sum(row["lag"] for row in rows)
    if not rows:
        return
    members = group["members"]
    if not members:
        yield "Start the group's consumers, or reset its offsets to skip these records."
        return
    if keeps_up(group):
        return
    if "rebalanc" in group["state"]:
        yield "Consumers are waiting for a rebalance. If it never finishes, a consumer keeps dropping out of the group."
        return
    readers = {(place["topic"], place["partition"]): member for member in members for place in member["partitions"]}
    orphans = [row for row in rows if (row["topic"], row["partition"]) not in readers]
    if orphans:
        yield f"No consumer is subscribed to {_partition_names(orphans)}."
    stalled = _stalled_rows(group, pace)
    if pace is not None and pace.read:
        held = [row for row in stalled if row not in orphans]
        if held:
            reader = readers[held[0]["topic"], held[0]["partition"]]
            yield (
                f"Consumption of {_partition_names(held)} is stalled while other partitions advance. Check the log of "
                f"{_name(reader)}: a failing record blocks later ones."
            )
    elif stalled and not orphans:
        yield (
            "The consumers are running but not committing. Check their logs: they may be stuck, or retrying a "
            "failing record."
        )
    worst = max(rows, key=lambda row: row["lag"])
    if len(group["offsets"]) > 1 and worst["lag"] > _HOT_PARTITION_SHARE * behind and worst not in orphans:
        yield (
            f"Most of the lag is in {_partition_names([worst])}. Records with the same key go to one partition, "
            "and so to one consumer."
        )
    yield from _scaling_advice(group, len(members), len(readers), pace)


def keeps_up(group: Mapping[str, Any]) -> bool:
    """Return whether a group is less than ``_NORMAL_LAG_S`` seconds behind in every partition.

    The result is False if a partition has unconsumed records of unknown age.
    """
    waits = [row["lag_seconds"] for row in group["offsets"] if row["lag"]]
    return all(seconds is not None and seconds < _NORMAL_LAG_S for seconds in waits)


def _scaling_advice(group: Mapping[str, Any], members: int, read: int, pace: Pace | None) -> Iterator[str]:
    if group["protocol"] == "share":
        yield f"Start more consumers: the group distributes individual records over {count(members, 'consumer')}."
    elif members < read and (pace is None or pace.read):
        yield (
            f"Start more consumers: the group has {members:,} for {count(read, 'partition')}, and can use one per "
            "partition."
        )
    elif members >= read and pace is not None and pace.written > pace.read > 0:
        yield (
            "Each partition already has its own consumer. Speed up the consumers, or add partitions and then more "
            "consumers."
        )


def _partition_names(rows: Sequence[Mapping[str, Any]]) -> str:
    first = f"{rows[0]['topic']}:{rows[0]['partition']}"
    return first if len(rows) == 1 else f"{first} and {len(rows) - 1:,} more"


def _name(member: Mapping[str, Any]) -> str:
    return f"{member['client'] or member['id']} on {str(member['host']).lstrip('/')}"


def _rate(per_s: float) -> str:
    return f"{per_s:,.0f}/s" if per_s >= 10 or not per_s else f"{per_s:.1f}/s"
