"""How long a process's rounds are, and when their work runs."""

import asyncio

import pytest

from raylog.model.limits import Limits
from raylog.model.runtime.rounds import Pace, Round
from tests.harness.clocks import LoopClock, ManualClock, in_virtual_time
from tests.harness.paces import FixedPace


class Process:
    def __init__(self, **limits):
        self.clock, self.cpu_s = ManualClock(), 0.0
        self.pace = Pace(Limits.from_mapping({"rounds": limits}).rounds, self.clock, lambda: self.cpu_s)

    def run(self, seconds, cores_at):
        """Return the lengths in ms. ``cores_at`` gives the CPU load for a length."""
        lengths = []
        for _ in range(int(seconds * 50)):
            lengths.append(1000 * self.pace.gap_s())
            self.clock.now_s += 0.02
            self.cpu_s += 0.02 * cores_at(lengths[-1])
        return lengths


@pytest.mark.parametrize(("cores", "length_ms"), [(0.25, 0), (0.4, 5), (0.57, 10), (2, 10)])
def test_rounds_grow_with_the_cpu_load(cores, length_ms):
    assert Process().run(10, lambda _: cores)[-1] == pytest.approx(length_ms, abs=0.01)


def test_a_limit_of_zero_turns_rounds_off():
    assert not any(Process(length_ms_max=0).run(10, lambda _: 1))


def test_rounds_settle_although_they_lower_the_load():
    lengths = Process().run(10, lambda length_ms: 1 - 0.08 * length_ms)[-100:]
    assert 0 < min(lengths) <= max(lengths) < min(lengths) + 0.01 < 10


def test_a_short_burst_starts_no_rounds():
    process = Process()
    assert not any(process.run(0.2, lambda _: 1) + process.run(1, lambda _: 0))


def test_the_first_work_after_an_idle_time_does_not_wait():
    process = Process()
    assert process.run(5, lambda _: 1)[-1] == 10
    process.clock.now_s += 2
    assert process.pace.gap_s() == 0


@pytest.mark.parametrize(("write_ms", "length_ms"), [(0.2, 0), (1, 0), (1.5, 5), (3, 10)])
def test_the_usual_latency_of_writes_bounds_a_round(write_ms, length_ms):
    process = Process()
    for each_ms in [50] * 100 + [write_ms, write_ms, write_ms, 0.01, 80] * 10:
        process.pace.note_write(each_ms / 1000)
    assert process.run(5, lambda _: 1)[-1] == pytest.approx(length_ms)
    assert process.pace.wanted_gap_s() == 0.01


async def run_times(gap_s, steps, share=1.0):
    """Call a round's methods at the given seconds, and return those at which its work ran."""
    clock, times = LoopClock(), []
    rounds = Round(FixedPace(gap_s, clock), lambda: times.append(clock.monotonic()), share)
    for at_s, method in steps:
        await asyncio.sleep(at_s - clock.monotonic())
        getattr(rounds, method)()
    await asyncio.sleep(100)
    return times


@pytest.mark.parametrize(("gap_s", "share", "times"), [(0, 1, [0, 1, 2, 30]), (8, 1, [0, 8, 30]), (8, 0.5, [0, 4, 30])])
@in_virtual_time
async def test_requests_within_a_round_share_one_run(gap_s, share, times):
    assert await run_times(gap_s, [(at_s, "request") for at_s in (0, 1, 2, 30)], share) == times


@pytest.mark.parametrize(("method", "times"), [("run_now", [0, 2, 10]), ("hurry", [0, 2, 10]), ("cancel", [0, 8])])
@in_virtual_time
async def test_a_round_can_end_early(method, times):
    assert await run_times(8, [(0, "request"), (1, "request"), (2, method), (3, "request")]) == times
