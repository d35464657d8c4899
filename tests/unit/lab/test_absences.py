"""Changes of leadership in a partition's log, and what caused them."""

import pytest

from raylog.lab.history.history import Found, Part
from raylog.lab.outcome import MOVE, Absence, Disruption, Times, leaderless_periods, without_leader

PART = Part("orders", 0)


def _log(*epochs: int) -> dict[Part, list[Found]]:
    return {PART: [Found(offset, f"v{offset}", epoch) for offset, epoch in enumerate(epochs)]}


def _times(*pairs: tuple[float, float | None]) -> dict[str, Times]:
    return {f"v{number}": Times(*pair) for number, pair in enumerate(pairs)}


def _one(found: list[Absence]) -> Absence:
    [absence] = found
    return absence


def test_one_leadership_has_no_absence() -> None:
    assert leaderless_periods(_log(1, 1, 1), _times((0, 1), (1, 2), (2, 9)), []) == []


def test_from_the_last_acknowledgement_before_to_the_first_after() -> None:
    found = _one(leaderless_periods(_log(1, 2), _times((0, 1.0), (0.5, 4.0)), []))
    assert (found.begin, found.end) == (1.0, 4.0)


def test_not_before_somebody_wanted_to_write() -> None:
    found = _one(leaderless_periods(_log(1, 2), _times((0, 1.0), (3.9, 4.0)), []))
    assert found.seconds == pytest.approx(0.1)


def test_acknowledgements_that_came_out_of_order_make_no_negative_time() -> None:
    found = _one(leaderless_periods(_log(1, 2), _times((0, 5.0), (1.0, 4.0)), []))
    assert found.seconds == 0.0


def test_what_was_never_acknowledged_tells_nothing() -> None:
    assert leaderless_periods(_log(1, 2), _times((0, 1.0), (0.5, None)), []) == []


@pytest.mark.parametrize(
    ("blow_at", "cause"), [(0.9, "kill b"), (1.9, "kill b"), (2.1, MOVE), (-0.9, "kill b"), (-1.1, MOVE)]
)
def test_a_blow_is_the_cause_of_what_it_falls_into(blow_at: float, cause: str) -> None:
    found = _one(leaderless_periods(_log(1, 2), _times((0, 1.0), (0.5, 4.0)), [Disruption(blow_at, "kill b")]))
    assert found.cause == cause


@pytest.mark.parametrize(("lasts_s", "cause"), [(60, "upgrade"), (3, MOVE)])
def test_an_upgrade_causes_what_begins_during_it(lasts_s: float, cause: str) -> None:
    found = _one(leaderless_periods(_log(1, 2), _times((0, 1.0), (0.5, 4.0)), [Disruption(-5, "upgrade", lasts_s)]))
    assert found.cause == cause


def test_a_move_that_was_under_way_before_a_blow_is_a_move() -> None:
    found = _one(leaderless_periods(_log(1, 2), _times((0, 1.0), (0.5, 4.0)), [Disruption(3.5, "kill b")]))
    assert found.cause == MOVE


@pytest.mark.parametrize(
    ("old", "new", "period"),
    [
        pytest.param((9.9, 14.0), (10.1, 14.1, 3.9), (10.0, 14.0), id="a commit waited through the failover"),
        pytest.param((2.0, 2.1), (13.0, 14.0), (13.0, 14.0), id="the partition was idle"),
        pytest.param((2.0, 8.0, 5.0), (3.0, 14.0, 6.9), (8.0, 14.0), id="the producer was behind its schedule"),
    ],
)
def test_a_kill_between_the_records_of_two_leaders_is_no_move(old, new, period) -> None:
    found = _one(leaderless_periods(_log(1, 2), _times(old, new), [Disruption(10.0, "kill")]))
    assert (found.cause, found.begin, found.end) == ("kill", *period)


def test_a_kill_that_the_leader_outlived_does_not_explain_a_later_move() -> None:
    times = _times((12.0, 12.1), (30.0, 30.1))
    assert _one(leaderless_periods(_log(1, 2), times, [Disruption(10.0, "kill")])).cause == MOVE


def test_a_kill_does_not_also_explain_the_move_after_its_failover() -> None:
    times = _times((9.0, 9.1), (10.0, 14.0), (30.0, 30.1))
    found = leaderless_periods(_log(1, 2, 3), times, [Disruption(10.0, "kill")])
    assert [absence.cause for absence in found] == ["kill", MOVE]


def test_the_last_of_several_blows_is_the_cause() -> None:
    blows = [Disruption(1.5, "kill b"), Disruption(1.0, "pause a")]
    assert _one(leaderless_periods(_log(1, 2), _times((0, 1.0), (0.5, 4.0)), blows)).cause == "kill b"


def test_each_window_counts_the_partitions_that_were_without_a_leader_in_it() -> None:
    found = [
        Absence(partition="a", begin=-0.5, end=0.5, cause=MOVE),
        Absence(partition="b", begin=0.9, end=2.1, cause=MOVE),
        Absence(partition="c", begin=3.5, end=99.0, cause=MOVE),
    ]
    assert without_leader(found, 5, 1.0) == [2, 1, 1, 1, 1]
