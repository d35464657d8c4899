"""A pause of the gateway can make a connection attempt time out at any step, even after the socket has connected."""

import asyncio
import math
from contextlib import AsyncExitStack
from unittest.mock import patch

import pytest
import uvloop

from raylog.gateway.leaders.leader_channel import Lane
from raylog.model.errors import StaleRouteError
from raylog.model.ids import LeaderId
from raylog.model.limits.gateway import GatewayLimits
from tests.harness.batch_tables import send_row
from tests.unit.gateway.conftest import World
from tests.unit.gateway.handlers.test_produce import BATCH, log

_LEADER = LeaderId(1)


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize("iterations", range(6))
def test_a_request_for_a_restarted_leader_gets_its_response_or_fails_unsent(tmp_path, run, iterations):
    async def check(world: World) -> None:
        leader = await world.leader(1, log())
        await world.settled()
        channels = world.gateway._leaders.channels
        channels._lost_at_s[_LEADER] = math.inf  # the restart stays expected, however slow the machine is
        channel = channels.channel(_LEADER, Lane.PRODUCE)
        first = send_row(channel, BATCH)
        await time_out(channel.connecting, iterations)
        await send_row(channels.channel(_LEADER, Lane.PRODUCE), BATCH)
        assert first.done(), "a later request has overtaken it"
        assert (type(first.exception()), len(leader.requests)) in [(type(None), 2), (StaleRouteError, 1)]
        assert channel.budget.taken_bytes == 0

    async def main() -> None:
        async with AsyncExitStack() as stack:
            await check(await World(tmp_path, stack, GatewayLimits()).start())

    run(main())


async def time_out(task: asyncio.Task[None], iterations: int) -> None:
    """Run a new task to its end. Its first timeout becomes due after this many event loop iterations, if still set."""
    usual, timeout = asyncio.timeout, asyncio.timeout(3600)
    with patch("asyncio.timeout", lambda delay: timeout if asyncio.current_task() is task else usual(delay)):
        await asyncio.sleep(0)
    assert timeout._task is task
    for _ in range(iterations):
        await asyncio.sleep(0)
    if timeout.when() is not None and not task.done():
        timeout.reschedule(0)
    await task
