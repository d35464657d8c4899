"""Which producers a gateway rejects, holds and reports, given real routing tables."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock, patch
from uuid import UUID

import pytest

from raylog.gateway.leaders.routing import OutOfReach, RouteFollower
from raylog.gateway.redirects.redirector import Redirector, Redirects
from raylog.model.routing import EMPTY_ROUTING_TABLE, BrokerEndpoint, LeaderEndpoint, PartitionRoute, TopicRoute

BROKERS = tuple(BrokerEndpoint(broker_id=n, host="h", port=n, rack="a", node_id=f"n{n}") for n in (1, 2))
LEADERS = {n: LeaderEndpoint(leader_id=n, log_epoch=1, node_id=f"n{n}", unix_path="", host="h", port=n) for n in (1, 2)}
JAVA, LIBRDKAFKA = ("apache-kafka-java", "4.0.0"), ("librdkafka", "2.8.0")
DELIVERY = SimpleNamespace(acks=-1, timeout_ms=30_000, head=SimpleNamespace(api_version=10, client_id="app"))
BATCH = SimpleNamespace(index=0, partition_key=lambda: ("events", 0), delivery=DELIVERY)


class Gateway:
    """Broker 1, with one idempotent producer."""

    def __init__(self, software, leader_id, window_s=600.0, **sections):
        self.now_s, self.sender = 0.0, Mock()
        clock = SimpleNamespace(monotonic=lambda: self.now_s, sleep=lambda _: asyncio.sleep(0))
        self.routes = RouteFollower(Mock(), clock, Mock(), Mock(), own_node="n1")
        self.route(leader_id, **sections)
        self.shared = Redirects(
            self.routes, BROKERS[0], 0, window_s=window_s, controller=Mock(), metrics=Mock(), clock=clock
        )
        listener = SimpleNamespace(is_load_balanced=False, is_unix_socket=False)
        self.redirector = Redirector(self.shared, Mock(software=software, listener=listener, zone=None))

    def route(self, leader_id, **sections):
        partitions = (PartitionRoute(leader_id=leader_id, epoch_base=0, adopted=True),)
        topic = TopicRoute(topic_id=UUID(int=1), name="events", configs={}, partitions=partitions)
        sections = {"brokers": BROKERS, "leaders": LEADERS, "topics": {"events": topic}} | sections
        self.routes.offer(replace(EMPTY_ROUTING_TABLE, version=self.routes.table.version + 1, **sections))

    def write(self, now_s, sequence=1):
        self.now_s = self.sender.last_request_s = now_s
        header = SimpleNamespace(producer_id=1, base_sequence=sequence, max_timestamp_ms=0)
        return self.redirector.check_batch(self.sender, "events", BATCH, header=header)

    def rejections(self):
        return sum(self.write(now_s) is not None for now_s in range(3600))

    @property
    def order(self):
        return next(iter(self.shared.producers)).order


@pytest.mark.parametrize(("release", "leader_id", "count"), [("2.8.0", 1, 9), ("2.6.1", 1, 0), ("2.6.1", 2, 4)])
def test_a_producer_that_cannot_leave_is_not_rejected_for_ever(release, leader_id, count):
    assert Gateway(("librdkafka", release), leader_id, partners={(1, "a"): (2,)}).rejections() == count


@pytest.mark.parametrize("software", [JAVA, LIBRDKAFKA])
def test_redirects_and_holds_can_be_turned_off(software):
    gateway = Gateway(software, 2, window_s=1)
    assert not gateway.rejections() and not gateway.sender.hold.called


@pytest.mark.parametrize(("now_s", "is_reported"), [(599, True), (601, False)])
def test_strays_are_reported_only_while_other_gateways_hold_batches(now_s, is_reported):
    (gateway := Gateway(JAVA, 2)).write(now_s)
    assert bool(gateway.order.strays) == is_reported


@pytest.mark.parametrize("sequence", [0, 1])
def test_a_new_idempotent_producer_does_not_wait_for_the_controller(sequence):
    (gateway := Gateway(JAVA, 1)).write(5, sequence)
    assert gateway.sender.hold.call_count == sequence


@pytest.mark.parametrize(
    ("leader_id", "leaders", "asks_s"),
    [(1, LEADERS, 1.0), (2, LEADERS | {2: replace(LEADERS[2], node_id="n1", log_epoch=2)}, 0.25)],
)
def test_a_move_waits_for_the_previous_gateway_but_a_failover_does_not(leader_id, leaders, asks_s):
    gateway = Gateway(JAVA, 2)
    gateway.route(leader_id, leaders=leaders)
    gateway.shared.placement.observe()
    gateway.write(0.25)
    assert [hold.asks_s for hold in gateway.order.holds] == [asks_s]


async def test_a_producer_is_redirected_after_its_leader_was_briefly_unreachable():
    gateway = Gateway(LIBRDKAFKA, 2)
    assert gateway.shared.placement.changed_since(gateway.routes.table.version) == {}
    gateway.write(0)
    gateway.routes.note_out_of_reach(OutOfReach(nodes=frozenset({"n2"})))
    assert not gateway.write(1)
    gateway.routes.note_out_of_reach(OutOfReach())
    with patch.object(gateway.routes, "newer_than", side_effect=[None, EOFError]), pytest.raises(EOFError):
        await gateway.shared.run()
    assert gateway.write(2)
