"""A leader that is cut off from the controller learns from the bucket that it has been replaced."""

import asyncio
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from raylog.leader.leadership.successor_watch import SuccessorWatch
from raylog.model.errors import FencedError, RefusedError
from tests.harness.clocks import LoopClock, in_virtual_time


@pytest.mark.long
async def test_an_idle_leader_exits_once_it_has_been_replaced(cluster, kit):
    cluster.limits = replace(cluster.limits, controller=replace(cluster.limits.controller, leader_poll_s_max=0.1))
    await cluster.lead(kit.assignment())
    old = cluster.leaders[0]
    await cluster.start(run_dir="other")
    with pytest.raises(FencedError, match="taken over"):
        await asyncio.wait_for(asyncio.shield(old.closed), 30)


@in_virtual_time
async def test_the_bucket_is_read_only_while_the_controller_is_silent():
    clock, log = LoopClock(), AsyncMock()
    log.check_not_fenced.side_effect = [None, RefusedError("The token has expired."), FencedError("taken over")]
    watch = SuccessorWatch(log, clock, poll_s_max=3)
    running = asyncio.create_task(watch.run())
    for _ in range(20):
        await clock.sleep(3.2)
        watch.note_controller_response(timed_out=False)
    assert not log.check_not_fenced.called
    with pytest.raises(FencedError):
        await asyncio.wait_for(running, 8)


@in_virtual_time
async def test_the_longer_polls_of_a_large_cluster_do_not_count_as_silence():
    clock, log = LoopClock(), AsyncMock()
    watch = SuccessorWatch(log, clock, poll_s_max=3)
    running = asyncio.create_task(watch.run())
    for _ in range(2):
        log.reset_mock()
        await clock.sleep(15.5)
        watch.note_controller_response(timed_out=True)
    assert not log.check_not_fenced.called
    running.cancel()
