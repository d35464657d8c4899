"""Holds, drains and trials of a producer without idempotence whose sockets have a backlog."""

from math import inf
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raylog.controller.broker_switches import BrokerSwitches
from raylog.gateway.redirects.libraries import Means
from raylog.gateway.redirects.producers import ProducerTracker
from raylog.gateway.redirects.switches import Switches, SwitchOrder
from raylog.model.features import PARTNERS_SINCE

MIB = 1 << 20
BATCH = SimpleNamespace(index=0, partition_key=lambda: ("events", 0), delivery=SimpleNamespace(timeout_ms=30_000))


class Connection:
    """One producer's connection to a gateway, which reads 1 MiB a second of it."""

    def __init__(self, site, switches, means):
        self.site, self.placement = site, switches._placement
        self.is_closed = self.has_unread = False
        self.request_bytes = self.unread_bytes = self.last_active_s = 0
        self.age_s = 3600
        self.extend_limits = Mock()
        sender = Mock(last_request=1, oldest_request=lambda _: inf)
        self.order = SwitchOrder(switches, ("host", "app"), self, sender, is_strict=True)
        self.tracker = ProducerTracker(self.placement, lambda: None, means, self.order)

    def write(self, *, is_first=False):
        self.order.timestamp_ms = 1000 * (self.site.now_s - self.age_s)
        return self.tracker.note_batch("events", BATCH, self.site.now_s, is_first=is_first)

    def route(self, other_broker):
        self.placement.other_broker = lambda *_, **__: other_broker
        self.tracker.follow_routes(None, self.site.now_s)


class Site:
    def __init__(self):
        self.now_s, self.gateways, self.connections = 0.0, {}, []
        self.clock = SimpleNamespace(monotonic=lambda: self.now_s, wall_ms=lambda: int(1000 * self.now_s))
        self.controller = BrokerSwitches(self.clock)

    def connect(self, name, means=Means.HINT):
        if name not in self.gateways:
            placement = Mock(changed_s=inf, is_recent=lambda _: True, reported_s=lambda *_: -inf)
            placement.routes.table.metadata_version = PARTNERS_SINCE
            self.gateways[name] = Switches(name, placement, self.controller, Mock(), self.clock)
        self.connections.append(connection := Connection(self, self.gateways[name], means))
        connection.route(None)
        return connection

    def straying(self, name, means=Means.HINT, *, has_unread=False):
        connection = self.connect(name, means)
        connection.write(is_first=True)
        connection.has_unread = has_unread
        connection.route("other")
        return connection

    async def run(self, seconds, writers=(), bytes_per_s=MIB):
        """Return the writers that were redirected."""
        redirected = set()
        for _ in range(2 * seconds):
            self.now_s += 0.5
            for connection in self.connections:
                connection.request_bytes += bytes_per_s // 2
                connection.last_active_s = self.now_s
            for switches in self.gateways.values():
                await switches._sync()
                switches._expire(self.now_s)
            redirected |= {writer for writer in writers if writer.write()}
        return redirected


@pytest.mark.parametrize("means", [Means.HINT, Means.CLOSE])
async def test_a_backlog_at_another_gateway_postpones_a_redirect(means):
    site = Site()
    quick, slow = site.straying("quick", means), site.straying("slow", means, has_unread=True)
    assert not await site.run(60, [quick, slow])
    slow.has_unread = False
    assert await site.run(8, [quick, slow]) == {quick, slow}


@pytest.mark.parametrize(
    ("unread_mib", "age_s", "is_redirected"), [(1, 3, True), (9, 3, False), (1, 12, False), (1, -60, False)]
)
async def test_a_short_backlog_must_show_in_both_bytes_and_timestamps(unread_mib, age_s, is_redirected):
    site = Site()
    writer = site.straying("old", has_unread=True)
    writer.unread_bytes, writer.age_s = unread_mib * MIB, age_s
    assert bool(await site.run(30, [writer])) == is_redirected


async def test_a_hold_lasts_until_the_whole_socket_is_read_however_old_its_last_stray_batch_is():
    site = Site()
    site.straying("old", has_unread=True).unread_bytes = 32 * MIB
    await site.run(30)
    (new := site.connect("new")).write()
    await site.run(45)
    assert new.order.holds
    await site.run(10)
    assert not new.order.holds


async def test_a_partition_that_returns_is_held_only_after_its_backlog():
    site = Site()
    (first := site.straying("first", has_unread=True)).route(None)
    first.write()
    assert not first.order.holds, "this batch precedes those at the other gateway"
    first.has_unread = False
    await site.run(2)
    first.write()
    assert first.order.holds


def test_a_producer_that_returns_after_a_close_with_old_metadata_is_reported_and_not_held():
    again = Site().connect("old", Means.CLOSE)
    again.placement.changed_since = lambda _: {}
    again.route("other")
    again.write()
    assert again.order.strays and not again.order.holds


async def test_saturated_producers_are_redirected_a_few_at_a_time():
    site = Site()
    writers = [site.straying("old", has_unread=True) for _ in range(10)]
    first = await site.run(7, writers, bytes_per_s=4 * MIB)
    assert len(first) == 4
    assert len(await site.run(5, [one for one in writers if one not in first], bytes_per_s=4 * MIB)) == 4
