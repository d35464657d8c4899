"""A gateway's own stall ends no hold, because only a lost controller justifies giving up a producer's order."""

import asyncio
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raylog.gateway.redirects.order import Hold, Sample
from raylog.gateway.redirects.switches import Switches
from raylog.model.broker_switches import SwitchNotice
from raylog.model.errors import RetryError
from raylog.model.routing import BrokerEndpoint
from tests.harness.clocks import LoopClock, in_virtual_time, stall

_OWN = BrokerEndpoint(broker_id=1, host="h", port=1, node_id="n1")
_CLIENT_TIMEOUT_S = 10.0
"""As in ``actors.controller_client``."""


class Controller:
    """Grants nothing, as while the previous broker has a backlog."""

    def __init__(self, delay_s):
        self._delay_s = delay_s

    async def sync_switches(self, report):
        try:
            async with asyncio.timeout(_CLIENT_TIMEOUT_S):
                await asyncio.sleep(self._delay_s)
        except TimeoutError:
            raise RetryError("The controller is not responding.") from None
        return SwitchNotice(version=1)

    async def watch_switches(self, version):
        await asyncio.Event().wait()


async def end_of_a_hold(*, delay_s, stall_s):
    """Return the effects that end the hold of a partition that moved long ago. The gateway stalls during a call."""
    table = SimpleNamespace(brokers=(_OWN,))
    placement, clock = SimpleNamespace(is_enabled=True, routes=SimpleNamespace(table=table)), LoopClock()
    switches, ended = Switches(_OWN, 0, placement, Controller(delay_s), clock), asyncio.Queue()

    def sample(now_s):
        return Sample(
            is_empty=True,
            last_request=1,
            oldest_request=Mock(),
            needs_hold=lambda _: True,
            earlier_move=lambda _: -1,
            changed_s=lambda _: -60.0,
            may_cut=True,
            has_controller=switches.has_controller(now_s),
            lost_s=switches.lost_s,
        )

    def apply(effects):
        if effects.expired or effects.rejected:
            ended.put_nowait(effects)

    order = switches.open(("client", "app"), SimpleNamespace(zone=lambda: None, sample=sample, apply=apply))
    hold = Hold(partition=("events", 0), request=1, started_s=0.0, ends_s=20.0, is_stray=False, earlier_move=-1)
    switches.hold(order, hold)
    running = asyncio.ensure_future(switches.run())
    await asyncio.sleep(0.5)
    stall(stall_s)
    effects = await ended.get()
    running.cancel()
    return effects


@pytest.mark.parametrize("stall_s", [0, 6, 12, 15, 100])
@in_virtual_time
async def test_a_hold_outlasts_a_stall_and_ends_in_a_cut(stall_s):
    effects = await end_of_a_hold(delay_s=1, stall_s=stall_s)
    assert effects.cuts and not effects.expired


@pytest.mark.parametrize("stall_s", [0, 6])
@in_virtual_time
async def test_a_silent_controller_still_ends_a_hold(stall_s):
    assert (await end_of_a_hold(delay_s=1000, stall_s=stall_s)).expired
