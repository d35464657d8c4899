"""When a producer's connection is closed, in virtual time."""

import asyncio
from types import SimpleNamespace

import pytest

from raylog.gateway.redirects.quiet_close import QuietClose
from tests.harness.clocks import VirtualTimeLoop


class Connection:
    is_closed = has_unread = False
    is_idle = is_writable = is_announced = True
    last_active_s, closed_s = 0.0, None

    def run(self, start, until_s=0, **state):
        """Stay in ``state`` for ``until_s``, and return when the connection is closed."""

        async def wait():
            start(self.closing)
            vars(self).update(state)
            await asyncio.sleep(until_s)
            for name in state:
                delattr(self, name)
            await asyncio.sleep(100)

        loop = VirtualTimeLoop()
        started_s = loop.time()
        self.clock = SimpleNamespace(monotonic=lambda: loop.time() - started_s)
        self.closing = QuietClose(self, self.clock)
        try:
            loop.run_until_complete(wait())
        finally:
            loop.close()
        return self.closed_s

    def finish(self):
        self.is_closed, self.closed_s = True, self.clock.monotonic()


@pytest.mark.parametrize(
    ("state", "until_s", "leaderless", "closed_s"),
    [
        ({}, 0, "events", 0.2),
        ({}, 0, "others", 1),
        ({"has_unread": True}, 30, "events", 30.2),
        ({"is_idle": False}, 5, "events", 5.2),
        ({"is_writable": False}, 5, "events", 5.2),
        ({"is_announced": False}, 5, "events", 5.2),
        ({"is_announced": False}, 90, "events", 20),
        ({"has_unread": True}, 90, "events", 60),
    ],
)
def test_a_cut_waits_until_it_is_quiet_and_announced_but_not_for_ever(state, until_s, leaderless, closed_s):
    def cut(closing):
        closing.cut(lambda: connection.is_announced)
        closing.note_rejected("events")
        closing.note_leaderless(leaderless)

    connection = Connection()
    assert connection.run(cut, until_s, **state) == pytest.approx(closed_s, abs=0.11)


@pytest.mark.parametrize(("busy_s", "closes"), [(0.1, True), (0.5, False)])
def test_a_throttled_producer_is_closed_only_well_within_its_throttle_time(busy_s, closes):
    def throttle(closing):
        closing.start(obeys_throttle=True)
        closing.throttle(0)

    (connection := Connection()).run(throttle, busy_s, is_idle=False)
    assert connection.is_closed == connection.closing.is_throttling == closes
