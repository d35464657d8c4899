"""A saturated gateway derives its demand from the timestamps of its producers."""

import pytest

from raylog.gateway.producers.lag import FACTOR_MAX, ProducerLag
from raylog.model.capacity import Capacity
from raylog.model.limits import Limits
from raylog.model.load import SATURATED, CpuMeter, ProcessUsage


class Producers:
    """Two producers whose clocks disagree. The first sends 99 % of the bytes."""

    def __init__(self):
        self.lag, self.now_s, self.stamps_ms = ProducerLag(Limits()), 0.0, [10**12, 5]

    def send(self, seconds, *speeds):
        for _ in range(seconds * 4):
            self.now_s += 0.25
            for number, speed in enumerate(speeds):
                self.stamps_ms[number] += round(250 * speed)
                self.lag.received(self.now_s, number, self.stamps_ms[number], (99, 1)[number])
        return self.lag.factor(self.now_s)


@pytest.mark.parametrize(("speed", "factor"), [(1, 1), (0.4, 2.5), (0.01, FACTOR_MAX), (1000, 1), (0, 1), (-1, 1)])
def test_the_factor_is_how_much_more_slowly_than_the_clock_timestamps_advance(speed, factor):
    assert Producers().send(10, speed, speed) == pytest.approx(factor)


@pytest.mark.parametrize("speed", [0.01, 10**9])
def test_a_small_client_has_little_influence(speed):
    assert Producers().send(10, 0.5, speed) == pytest.approx(2, rel=0.1)


def test_the_factor_outlasts_full_buffers_for_a_while():
    producers = Producers()
    assert producers.send(5, 0.5) == producers.send(30, 1) == 2
    assert producers.send(15, 1) == 1


def test_the_factor_ends_when_producers_catch_up():
    producers = Producers()
    assert (producers.send(5, 0.5), producers.send(5, 2)) == (2, 1)


def test_silent_connections_are_forgotten():
    producers = Producers()
    assert (producers.send(5, 0.5), producers.send(60), producers.send(10)) == (2, 1, 1)
    assert not producers.lag._connections


@pytest.mark.parametrize(("cpu_s", "waiting_s", "demand"), [(5, 1, 0.5), (10, 0, 3), (1, 9, 3)])
def test_the_factor_counts_only_under_saturation(cpu_s, waiting_s, demand):
    meter = CpuMeter(30, ProcessUsage(0, 0))
    assert meter.sample(10, ProcessUsage(cpu_s, 0, waiting_s), 3) == (cpu_s / 10, demand)


def test_an_idle_process_that_other_programs_starve_has_little_demand():
    _, demand = CpuMeter(30, ProcessUsage(0, 0)).sample(10, ProcessUsage(0.05, 0, 9), 3)
    assert demand < 0.2


def test_a_throttled_process_just_below_saturation_does_not_invite_a_scale_down():
    meter = CpuMeter(30, ProcessUsage(0, 0))
    for n in range(1, 20):
        _, demand = meter.sample(10, ProcessUsage(n, 0, 6.5 * n))
        assert Capacity.across(3).use < demand < SATURATED
