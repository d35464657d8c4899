"""A patient timer is prompt in a healthy process, and does not count the process's own stalls."""

import asyncio

import pytest

from raylog.model.runtime.patience import PatientTimeout, PatientTimer
from tests.harness.clocks import in_virtual_time, stall


@pytest.mark.parametrize("iteration_s", [0.001, 0.03, 0.05])
@in_virtual_time
async def test_a_busy_process_notices_silence_in_time(iteration_s):
    loop, due = asyncio.get_running_loop(), asyncio.Event()
    PatientTimer(1.0, due.set)
    while not due.is_set():
        stall(iteration_s)
        await asyncio.sleep(0)
    assert 0.999 <= loop.time() <= 1.001 + 3 * iteration_s


@in_virtual_time
async def test_most_of_the_wait_is_left_after_a_pause():
    with pytest.raises(TimeoutError):
        async with PatientTimeout(1.0):
            stall(100)
            await asyncio.Event().wait()
    assert asyncio.get_running_loop().time() == pytest.approx(100.9)


@in_virtual_time
async def test_a_starved_process_gets_ten_iterations_and_still_notices_silence():
    due, iterations = asyncio.Event(), 0
    PatientTimer(1.0, due.set)
    while not due.is_set():
        stall(100)
        await asyncio.sleep(0)
        iterations += 1
    assert 10 <= iterations <= 25


@in_virtual_time
async def test_a_lifted_timeout_never_expires():
    timeout = PatientTimeout(1.0)
    async with timeout:
        timeout.lift()
        await asyncio.sleep(2)
    assert not timeout.expired()
