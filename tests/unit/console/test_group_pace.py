"""The console's diagnosis of a group's lag."""

from collections.abc import Callable, Iterable
from typing import Any

import pytest

from raylog.console.group_pace import (
    OffsetSample,
    is_stalled,
    letters_verdict,
    pace_of,
    reasons,
    sample_offsets,
    verdict,
    with_sample,
)


def described(
    *lags: int, members: int = 1, read: int | None = None, seconds: float = 900, **more: Any
) -> dict[str, Any]:
    """A group behind by ``lags`` in its partitions, of which its members read the first ``read``."""
    shared = range(len(lags) if read is None else read)
    places = [[{"topic": "t", "partition": n} for n in shared if n % max(1, members) == m] for m in range(members)]
    return {
        "state": "stable",
        "protocol": "classic",
        "members": [
            {"id": f"m-{m}", "client": f"app-{m}", "host": "/10.0.0.1", "partitions": own}
            for m, own in enumerate(places)
        ],
        "offsets": [
            {"topic": "t", "partition": n, "committed": 100, "end": 100 + lag, "lag": lag, "lag_seconds": seconds}
            for n, lag in enumerate(lags)
        ],
        **more,
    }


def samples(read: list[int], written: int, seconds: float = 20.0) -> list[OffsetSample]:
    """Return two samples, between which the group consumed ``read`` records from each partition."""
    places = [("t", n) for n in range(len(read))]
    first = OffsetSample(at_s=0, committed=dict.fromkeys(places, 0), ends=dict.fromkeys(places, 1000))
    last = dict(zip(places, read, strict=True))
    return [first, OffsetSample(at_s=seconds, committed=last, ends=dict.fromkeys(places, 1000 + written))]


@pytest.mark.parametrize(
    ("group", "read", "written", "says"),
    [
        (described(0), [0], 0, "The group has no lag."),
        (described(600, seconds=4), [20], 200, "The group is keeping up."),
        (described(5, members=0), [0], 0, "The group has lag but no active consumers."),
        (described(600), [0], 200, "The group is stalled: its offsets have not advanced for 20 s."),
        (described(600), [400], 200, "The group will catch up in about 1 min 0 s: 20/s consumed, 10/s produced."),
        (described(600), [20], 200, "The lag is growing: 1.0/s consumed, 10/s produced."),
        (described(600), [200], 200, "The lag is steady: 10/s consumed, 10/s produced."),
        ({**described(), "offsets": []}, [], 0, "The group has not committed any offsets yet."),
        (
            {**described(), "offsets": [{"committed": 10, "end": 100, "lag": 0}]},
            [0],
            0,
            "Nothing is left to read: records were deleted before the group consumed them.",
        ),
    ],
)
def test_the_verdict_compares_reading_and_writing(group: Any, read: list[int], written: int, says: str) -> None:
    assert verdict(group, pace_of(samples(read, written))) == says


@pytest.mark.parametrize(
    ("group", "read", "says"),
    [
        (described(0, 0), [0, 0], ""),
        (described(9, 9, seconds=4), [9, 9], ""),
        (described(9, members=0), [0], "Start the group's consumers"),
        (described(9, state="preparing_rebalancing"), [0], "waiting for a rebalance"),
        (described(9, 9, read=1), [5, 5], "No consumer is subscribed to t:1"),
        (
            described(90, 90, members=2),
            [50, 0],
            "t:1 is stalled while other partitions advance. Check the log of app-1 on 10.0.0.1",
        ),
        (described(90), [0], "running but not committing"),
        (described(900, 5, 5, members=3), [5, 5, 5], "Most of the lag is in t:0."),
        (described(50, 50, 50, members=2), [5, 5, 5], "Start more consumers: the group has 2 for 3 partitions"),
        (described(50, 50, members=2), [5, 5], "add partitions and then more consumers"),
        (described(50, protocol="share"), [5], "distributes individual records"),
    ],
)
def test_the_reasons_name_who_holds_it_up(group: Any, read: list[int], says: str) -> None:
    found = list(reasons(group, pace_of(samples(read, 400))))
    assert says in " ".join(found)
    assert bool(found) == bool(says)


def test_rates_need_samples_far_enough_apart() -> None:
    group = described(7)
    assert pace_of([sample_offsets(group, 1.0)]) is None
    assert pace_of([sample_offsets(group, 1.0), sample_offsets(group, 6.0)]) is None
    assert verdict(group, None).startswith("Measuring")


@pytest.mark.parametrize(
    ("pending", "are_all", "sentence"),
    [
        (0, True, ""),
        (1, True, " 1 dead letter is pending."),
        (10_000, False, " At least 10,000 dead letters are pending."),
        (0, False, " Its dead letters could not be counted."),
    ],
)
def test_pending_dead_letters_are_in_the_headline(pending: int, are_all: bool, sentence: str) -> None:
    assert letters_verdict({"count": pending, "are_all": are_all}) == sentence


def headlines(times_s: Iterable[int], committed: Callable[[int], list[int]]) -> dict[int, str]:
    """Return the verdict at each time at which the page is refreshed."""
    series: list[OffsetSample] = []
    found = {}
    for at_s in times_s:
        offsets = {("t", n): offset for n, offset in enumerate(committed(at_s))}
        series = with_sample(series, OffsetSample(at_s=at_s, committed=offsets, ends=dict.fromkeys(offsets, 9000)), 0)
        group = described(*(9000 - offset for offset in offsets.values()))
        found[at_s] = verdict(group, pace_of(series))
        assert is_stalled(group, pace_of(series)) == ("stalled" in found[at_s])
    return found


@pytest.mark.parametrize("times_s", [range(0, 46, 3), [0, *range(30, 46, 3)]])
def test_a_consumer_that_commits_once_and_hangs_is_stalled(times_s: Iterable[int]) -> None:
    found = headlines(times_s, lambda at_s: [500 if at_s > 10 else 0])
    assert not any("catch up" in each for each in found.values())
    assert found[45].startswith("The group is stalled")


def test_a_stall_ends_an_earlier_estimate() -> None:
    found = headlines(range(0, 46, 3), lambda at_s: [10 * min(at_s, 30)])
    assert "catch up" in found[30]
    assert found[42] == "The group is stalled: its offsets have not advanced for 12 s."


def test_one_stalled_partition_is_in_the_headline() -> None:
    found = headlines(range(0, 46, 3), lambda at_s: [10 * at_s, 10 * min(at_s, 30)])
    assert found[42] == "The group is stalled in t:1, although other partitions advance."


def test_a_consumer_that_commits_rarely_is_not_stalled_between_its_commits() -> None:
    found = headlines(range(0, 300, 3), lambda at_s: [at_s // 30 * 300])
    assert all("catch up" in each for at_s, each in found.items() if at_s >= 60)


def test_a_transaction_marker_is_no_stall() -> None:
    group = described(600, 1)
    group["offsets"][1]["lag_seconds"] = 0.0
    assert "catch up" in verdict(group, pace_of(samples([400, 0], 0)))
