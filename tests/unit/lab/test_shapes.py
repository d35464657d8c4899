"""Loads as functions of time."""

from itertools import pairwise, takewhile

import pytest

from raylog.lab.shapes import Diurnal, Shape, Spike, Steady, arrivals, zipf
from raylog.model.runtime.clock import Random


def _until(shape: Shape, seconds: float, *, parts: int = 1, **how) -> list:
    made = arrivals(shape, zipf(parts, 0), 100, Random(7), **how)
    return list(takewhile(lambda arrival: arrival.at_s < seconds, made))


def test_steady_is_steady() -> None:
    assert Steady(per_second=50).rate(0) == Steady(per_second=50).rate(1e6) == 50


def test_a_spike_is_as_long_as_it_says() -> None:
    spike = Spike(per_second=10, peak=100, from_s=5, for_s=2)
    assert [spike.rate(at) for at in (0, 4.99, 5, 6.99, 7)] == [10, 10, 100, 100, 10]
    assert spike.most == 100


def test_a_day_begins_and_ends_at_night() -> None:
    day = Diurnal(per_second=10, peak=50, period_s=60)
    assert [round(day.rate(at)) for at in (0, 15, 30, 45, 60)] == [10, 30, 50, 30, 10]


def test_a_later_shape_begins_at_its_first_rate() -> None:
    made = _until(Spike(per_second=100, peak=900, from_s=0, for_s=1), 7, warm_up_s=5)
    rates = [sum(second <= arrival.at_s < second + 1 for arrival in made) for second in (0, 4, 5, 6)]
    assert rates == pytest.approx([900, 900, 900, 100], rel=0.25)


def test_parts_of_a_shape_add_up() -> None:
    assert _until(Steady(per_second=30), 10, producers=3) == _until(Steady(per_second=10), 10)


@pytest.mark.parametrize("exponent", [0.0, 0.8, 2.0])
def test_shares_are_all_of_it_and_fall_with_the_rank(exponent: float) -> None:
    shares = zipf(10, exponent)
    assert sum(shares) == pytest.approx(1)
    assert all(before >= after for before, after in pairwise(shares))
    assert (shares == pytest.approx((0.1,) * 10)) == (exponent == 0)


def test_arrivals_come_in_the_order_of_time_at_the_shapes_rate() -> None:
    made = _until(Spike(per_second=50, peak=500, from_s=10, for_s=10), 30)
    assert all(before.at_s <= after.at_s for before, after in pairwise(made))
    in_spike = sum(10 <= arrival.at_s < 20 for arrival in made)
    assert in_spike == pytest.approx(5000, rel=0.1)
    assert len(made) - in_spike == pytest.approx(1000, rel=0.15)


def test_the_same_seed_gives_the_same_arrivals() -> None:
    assert _until(Steady(per_second=100), 5) == _until(Steady(per_second=100), 5)


def test_a_skewed_load_goes_where_its_shares_say() -> None:
    shares = zipf(4, 1.0)
    made = list(takewhile(lambda one: one.at_s < 100, arrivals(Steady(per_second=100), shares, 1, Random(3))))
    for place, share in enumerate(shares):
        assert sum(one.place == place for one in made) / len(made) == pytest.approx(share, rel=0.1)


def test_a_shape_that_never_sends_has_no_arrivals() -> None:
    assert list(arrivals(Steady(per_second=0), zipf(1, 0), 1, Random(1))) == []
