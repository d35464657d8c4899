"""Which producers a gateway rejects, holds and shows no leaders, given real routing tables."""

import asyncio
import socket
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock, patch
from uuid import UUID

import pytest

from raylog.gateway.leaders.routing import OutOfReach, RouteFollower
from raylog.gateway.redirects.redirector import Redirector, Redirects
from raylog.model.broker_switches import SwitchNotice, Wait
from raylog.model.routing import EMPTY_ROUTING_TABLE, BrokerEndpoint, LeaderEndpoint, PartitionRoute, TopicRoute
from raylog.protocol.transport.framing import FrameProtocol

BROKERS = tuple(BrokerEndpoint(broker_id=n, host="h", port=n, rack="a", node_id=f"n{n}") for n in (1, 2))
LEADERS = {n: LeaderEndpoint(leader_id=n, log_epoch=1, node_id=f"n{n}", unix_path="", host="h", port=n) for n in (1, 2)}
JAVA, LIBRDKAFKA = ("apache-kafka-java", "4.0.0"), ("librdkafka", "2.8.0")
DELIVERY = SimpleNamespace(acks=-1, timeout_ms=30_000, head=SimpleNamespace(api_version=10, client_id="app"))
BATCH = SimpleNamespace(index=0, partition_key=lambda: ("events", 0), delivery=DELIVERY)


class Gateway:
    """Broker 1, with one producer."""

    def __init__(self, software, leader_id, window_s=600.0, **sections):
        self.now_s, self.sender, self.controller = 0.0, Mock(last_request=1), AsyncMock()
        clock = SimpleNamespace(monotonic=lambda: self.now_s, wall_ms=lambda: 0, sleep=lambda _: asyncio.sleep(0))
        self.routes = RouteFollower(Mock(), clock, Mock(), Mock(), own_node="n1")
        self.route(leader_id, **sections)
        self.shared = Redirects(
            self.routes, BROKERS[0], 0, window_s=window_s, controller=self.controller, metrics=Mock(), clock=clock
        )
        listener = SimpleNamespace(is_load_balanced=False, is_unix_socket=False)
        self.redirector = Redirector(self.shared, Mock(software=software, listener=listener, zone=None, host="client"))

    def route(self, leader_id, **sections):
        partitions = (PartitionRoute(leader_id=leader_id, epoch_base=0, adopted=True),)
        topic = TopicRoute(topic_id=UUID(int=1), name="events", configs={}, partitions=partitions)
        sections = {"brokers": BROKERS, "leaders": LEADERS, "topics": {"events": topic}} | sections
        self.routes.offer(replace(EMPTY_ROUTING_TABLE, version=self.routes.table.version + 1, **sections))

    def write(self, now_s, sequence=1, producer_id=1):
        self.now_s = self.sender.last_request_s = now_s
        header = SimpleNamespace(producer_id=producer_id, base_sequence=sequence, size_bytes=100, max_timestamp_ms=0)
        return self.redirector.check_batch(self.sender, "events", BATCH, header=header)

    def rejections(self):
        return sum(self.write(now_s) is not None for now_s in range(3600))

    def move(self, now_s, *leader_ids):
        self.now_s = now_s
        for leader_id in leader_ids:
            self.route(leader_id)
            self.shared.placement.observe()

    async def report(self, paused=()):
        self.controller.sync_switches.return_value = SwitchNotice(version=1, paused=frozenset(paused))
        await self.shared.switches._sync()
        return self.controller.sync_switches.call_args.args[0]


@pytest.mark.parametrize(("release", "leader_id", "count"), [("2.8.0", 1, 9), ("2.6.1", 1, 0), ("2.6.1", 2, 4)])
def test_a_producer_that_cannot_leave_is_not_rejected_for_ever(release, leader_id, count):
    assert Gateway(("librdkafka", release), leader_id, partners={(1, "a"): (2,)}).rejections() == count


@pytest.mark.parametrize("software", [JAVA, LIBRDKAFKA])
def test_redirects_and_holds_can_be_turned_off(software):
    gateway = Gateway(software, 2, window_s=1)
    assert not gateway.rejections() and not gateway.sender.hold.called


@pytest.mark.parametrize(("now_s", "is_held"), [(599, True), (601, False)])
def test_a_new_gateway_assumes_that_all_partitions_have_just_moved_unless_it_is_told(now_s, is_held):
    (gateway := Gateway(JAVA, 1)).write(now_s)
    assert gateway.sender.hold.called == is_held


@pytest.mark.parametrize(
    ("ages_s", "now_s", "is_held"),
    [({}, 0, False), ({"other": 1}, 0, False), ({"events": 500}, 99, True), ({"events": 500}, 101, False)],
)
def test_a_new_gateway_holds_only_the_topics_that_moved_before_its_start(ages_s, now_s, is_held):
    (gateway := Gateway(JAVA, 1, broker_ages_s=ages_s)).write(now_s)
    assert gateway.sender.hold.called == is_held


@pytest.mark.parametrize(("software", "shedding"), [(LIBRDKAFKA, 1), (JAVA, 2)])
def test_one_broker_never_sheds_a_librdkafka_client(software, shedding):
    def may_shed(own, brokers=BROKERS):
        gateway = Gateway(software, own.broker_id, brokers=brokers)
        gateway.shared.own = own
        gateway.write(1000)
        return gateway.redirector.may_shed

    assert sum(map(may_shed, BROKERS)) == shedding
    assert may_shed(BROKERS[0], BROKERS[:1]) == shedding - 1


@pytest.mark.parametrize(("release", "may_shed"), [("2.0.2", False), ("2.15.0", False), ("2.16.0", True)])
def test_behind_a_load_balancer_librdkafka_is_shed_only_if_it_has_spare_broker_ids(release, may_shed):
    (gateway := Gateway(("librdkafka", release), 1)).redirector._connection.listener.is_load_balanced = True
    gateway.write(1000, producer_id=-1)
    assert gateway.redirector.may_shed == may_shed


@pytest.mark.parametrize(("topics", "is_drained"), [(["events"], False), (["other"], True)])
def test_a_connection_that_resumes_keeps_only_what_its_producer_has_not_refreshed(topics, is_drained):
    """Otherwise each wait for a partition that has left would cut the connection's next backlog again."""
    (gateway := Gateway(LIBRDKAFKA, 1)).write(1000, producer_id=-1)
    gateway.move(1001, 2)
    (ordered := gateway.redirector._ordered).resume(topics, 1002)
    wait = Wait(wait_id=("other", 1), client=("client", "app"), partitions=(("events", 0),))
    assert bool(ordered.may_have(wait)) == is_drained


def test_a_batch_that_was_given_back_is_held_again():
    (gateway := Gateway(LIBRDKAFKA, 2)).move(1000, 1)
    gateway.write(1001, producer_id=-1)
    gateway.redirector._ordered.resume(["events"], 1002)
    gateway.write(1003, producer_id=-1)
    assert gateway.sender.hold.call_count == 2


@pytest.mark.parametrize("sections", [{}, {"leaders": LEADERS | {1: replace(LEADERS[1], log_epoch=2)}}])
def test_a_partition_that_keeps_its_broker_is_not_held(sections):
    (gateway := Gateway(JAVA, 1)).move(1000)
    gateway.route(1, **sections)
    gateway.write(1001)
    assert not gateway.sender.hold.called


@pytest.mark.parametrize(("now_s", "is_held"), [(1599, True), (1601, False)])
def test_a_move_is_remembered_for_the_window(now_s, is_held):
    (gateway := Gateway(JAVA, 2)).move(1000, 1)
    gateway.write(now_s)
    assert gateway.sender.hold.called == is_held


@pytest.mark.parametrize("has_connected", [False, True])
def test_a_move_between_connecting_and_the_first_batch_redirects_the_producer(has_connected):
    gateway = Gateway(JAVA, 1)
    if has_connected:
        gateway.redirector.note_software("app")
    gateway.move(1000, 2)
    gateway.write(1005, producer_id=-1)
    with (
        patch.object(gateway.shared.switches, "check_contact", return_value=True),
        patch.object(gateway.redirector.closing, "start") as close,
    ):
        gateway.write(1007, producer_id=-1)
    assert close.called == has_connected


def test_the_history_of_a_partition_is_bounded():
    (gateway := Gateway(JAVA, 2)).move(1000, *[1, 2] * 50)
    changes = gateway.shared.placement.changes(("events", 0), ("a", False))
    assert len(changes) < 10 and None in [change.previous for change in changes]


@pytest.mark.parametrize("sequence", [0, 1])
def test_a_new_idempotent_producer_does_not_wait_for_the_controller(sequence):
    (gateway := Gateway(JAVA, 1)).write(5, sequence)
    assert gateway.sender.hold.call_count == sequence


@pytest.mark.parametrize(
    ("leader_ids", "is_stray", "has_moved_once"),
    [([1, 2], True, True), ([2, 1], False, True), ([2, 1, 2], True, False), ([2], False, False)],
)
async def test_a_hold_comes_first_only_if_its_partition_has_left(leader_ids, is_stray, has_moved_once):
    (gateway := Gateway(JAVA, leader_ids[0])).move(1000, *leader_ids[1:])
    gateway.write(1001)
    (wait,) = (await gateway.report()).waits
    assert (wait.is_stray, wait.earlier_move < 0) == (is_stray, has_moved_once)


@pytest.mark.parametrize(
    ("software", "paused_id", "producer_id", "may_create_topics", "hides"),
    [
        pytest.param(LIBRDKAFKA, "app", -1, False, True, id="producer"),
        pytest.param(LIBRDKAFKA, "app", None, True, True, id="its idle connection"),
        pytest.param(LIBRDKAFKA, "app", None, False, False, id="consumer"),
        pytest.param(LIBRDKAFKA, "app", 1, True, False, id="idempotent"),
        pytest.param(LIBRDKAFKA, "other", -1, True, False, id="other client id"),
        pytest.param(JAVA, "app", -1, True, False, id="Java"),
    ],
)
async def test_who_sees_no_leaders_during_a_cut(software, paused_id, producer_id, may_create_topics, hides):
    (gateway := Gateway(software, 1)).redirector.note_software("app")
    if producer_id is not None:
        gateway.write(1000, producer_id=producer_id)
    await gateway.report(paused=[("client", paused_id)])
    assert gateway.redirector.hides_leaders(may_create_topics=may_create_topics) == hides
    await gateway.report()
    assert not gateway.redirector.hides_leaders(may_create_topics=may_create_topics)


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


@pytest.mark.parametrize(("leader_ids", "has_moved_once"), [([2, 1], True), ([1, 2], False), ([1, 2, 1], False)])
async def test_a_new_gateway_relies_on_the_history_of_the_previous_broker(leader_ids, has_moved_once):
    (gateway := Gateway(JAVA, leader_ids[0])).move(5, *leader_ids[1:])
    gateway.write(6)
    assert [wait.earlier_move < 0 for wait in (await gateway.report()).waits] == [has_moved_once]


@pytest.mark.parametrize(("limit_bytes", "is_redirected"), [(1048588, True), (65536, False)])
async def test_a_backlog_stays_if_its_topic_would_reject_full_batches(limit_bytes, is_redirected):
    (gateway := Gateway(LIBRDKAFKA, 1)).redirector.note_software("app")
    gateway.redirector.note_batch_limit(limit_bytes)
    gateway.write(1000, producer_id=-1)
    with patch.object(gateway.shared.switches, "check_contact", return_value=True):
        assert gateway.redirector._ordered.may_redirect(1000) == is_redirected


async def test_a_consumer_that_connects_during_a_pause_waits_for_the_leaders():
    await (gateway := Gateway(LIBRDKAFKA, 1)).report(paused=[("client", "app")])
    gateway.redirector.note_software("app")
    ended = asyncio.create_task(gateway.report())
    await gateway.redirector.await_leaders(may_create_topics=False)
    assert not gateway.redirector.hides_leaders(may_create_topics=False)
    await ended


@pytest.mark.parametrize("has_backlog", [False, True])
async def test_a_move_that_the_producer_has_followed_leaves_no_doubt_about_the_next(has_backlog):
    """Producers that share a host and a client id would otherwise be cut whenever a partition moves again."""
    (gateway := Gateway(LIBRDKAFKA, 2)).move(1000, 1)
    redirector = gateway.redirector
    redirector._connection.has_unread = has_backlog
    gateway.write(1005, producer_id=-1)
    redirector.cut_if_overloaded(1005)
    gateway.write(1006, producer_id=-1)
    gateway.move(1010, 2)
    redirector._producer.follow_routes(1010)
    redirector._producer.note_drained("events", 0)
    gateway.write(1011, producer_id=-1)
    (wait,) = [wait for wait in (await gateway.report()).waits if wait.is_stray]
    assert (wait.earlier_move < wait.followed) != has_backlog


@pytest.mark.parametrize("has_followed", [False, True])
@pytest.mark.parametrize("leader_ids", [[1], [1, 2]])
def test_a_partition_that_has_just_returned_is_held(leader_ids, has_followed):
    (gateway := Gateway(JAVA, 1)).write(1000, producer_id=-1)
    gateway.redirector._connection.unread_bytes = 0
    gateway.move(1001, 2)
    if has_followed:
        gateway.redirector.note_metadata()
    gateway.move(1002, *leader_ids)
    gateway.write(1002, producer_id=-1)
    assert gateway.sender.hold.call_count == 1


def test_a_partition_that_has_stayed_through_several_tables_is_not_held():
    (gateway := Gateway(JAVA, 1)).write(1000, producer_id=-1)
    for log_epoch in (2, 3):
        gateway.route(1, leaders=LEADERS | {1: replace(LEADERS[1], log_epoch=log_epoch)})
        gateway.shared.placement.observe()
    gateway.write(1002, producer_id=-1)
    assert not gateway.sender.hold.called


async def test_a_table_that_changes_no_partition_costs_no_work_per_connection():
    gateway, tracker = Gateway(JAVA, 1), Mock(follow_routes=Mock(return_value=0))
    gateway.shared.producers[tracker] = None

    async def repeat_the_table(*_):
        gateway.route(1, topics=gateway.routes.table.topics)

    with (
        patch.object(gateway.routes, "newer_than", repeat_the_table),
        patch.object(gateway.shared.clock, "sleep", AsyncMock(side_effect=EOFError)),
        pytest.raises(EOFError),
    ):
        await gateway.shared.run()
    assert not tracker.follow_routes.called


async def test_a_table_that_arrives_while_the_trackers_are_updated_is_not_skipped():
    gateway = Gateway(JAVA, 2)
    gateway.shared.producers[Mock(follow_routes=Mock(return_value=1_000_000))] = None
    gateway.write(599, producer_id=-1)
    gateway.redirector._connection.unread_bytes = 0
    other = replace(gateway.routes.table.topics["events"], name="other", topic_id=UUID(int=2))

    async def create_a_topic(*_):
        gateway.route(2, topics={**gateway.routes.table.topics, "other": other})

    async def move_during_the_pass(seconds):
        if seconds:
            raise EOFError
        gateway.route(1)

    with (
        patch.object(gateway.routes, "newer_than", create_a_topic),
        patch.object(gateway.shared.clock, "sleep", move_during_the_pass),
        pytest.raises(EOFError),
    ):
        await gateway.shared.run()
    gateway.write(599, producer_id=-1)
    assert gateway.sender.hold.call_count == 2


class Producer(FrameProtocol):
    """The gateway's end of a real socket, on which every frame is a batch without idempotence."""

    software, zone, host, last_active_s = JAVA, None, "client", 1000
    listener = SimpleNamespace(is_load_balanced=False, is_unix_socket=False)

    def __init__(self, own, peer):
        super().__init__(max_frame_bytes=100)
        self.own, self.peer, self.gateway = own, peer, Gateway(JAVA, 1)
        self.gateway.redirector = Redirector(self.gateway.shared, self)
        self.connection_made(Mock(get_extra_info={"socket": own}.get))
        self.send(1)
        self.read()

    def send(self, count):
        self.peer.sendall(b"\0\0\0\1x" * count)

    def read(self):
        self.buffer_updated(self.own.recv_into(self.get_buffer(-1)))

    def frame_received(self, frame):
        self.gateway.write(1000, producer_id=-1)

    def frame_left(self, frame):
        self.frame_received(frame)
        return True

    def delivery_resumed(self):
        self.gateway.redirector.note_resumed()

    def holds_are_current(self):
        """Return for each hold whether its batch counts as sent under the latest table."""
        holds = self.gateway.redirector._ordered._order.holds
        return [hold.advertised == self.gateway.routes.table.version for hold in holds]


@pytest.fixture
def producer():
    own, peer = socket.socketpair()
    with own, peer:
        yield Producer(own, peer)


@pytest.mark.parametrize("has_asked_for_metadata", [False, True])
def test_batches_that_follow_a_return_do_not_count_as_a_backlog(producer, has_asked_for_metadata):
    producer.gateway.move(1000, 2, 1)
    if has_asked_for_metadata:
        producer.gateway.redirector.note_metadata()
    producer.send(3)
    producer.read()
    assert producer.holds_are_current() == [True]


@pytest.mark.parametrize("is_buffered", [False, True])
def test_a_backlog_ends_with_the_last_request_that_has_waited(producer, is_buffered):
    producer.pause_reading()
    producer.send(3)
    if is_buffered:
        producer.read()
    producer.gateway.move(1000, 2, 1)
    producer.resume_reading()
    producer.send(2)
    producer.read()
    assert producer.holds_are_current() == [False, False, False, True]


@pytest.mark.parametrize(("waiting", "holds"), [(0, [True]), (2, [False, False, True])])
def test_only_requests_that_have_waited_precede_a_table_that_arrives_after_a_pause(producer, waiting, holds):
    producer.pause_reading()
    producer.send(waiting)
    producer.resume_reading()
    producer.gateway.move(1000, 2, 1)
    producer.send(2)
    producer.read()
    assert producer.holds_are_current() == holds


async def test_a_backlog_also_ends_among_the_requests_that_a_closed_connection_leaves(producer):
    producer._turns = Mock(is_over=True)
    producer.send(2)
    producer.gateway.move(1000, 2, 1)
    producer.gateway.redirector.note_metadata()
    producer.send(3)
    producer.read()
    producer.connection_lost(None)
    assert producer.holds_are_current() == [False, False, True]


def test_an_overestimated_backlog_ends_when_a_drain_finds_the_socket_empty(producer):
    """With TLS, the socket has more bytes than the requests."""
    producer.send(1)
    producer.gateway.move(1000, 2, 1)
    with patch("raylog.model.runtime.system.unread_bytes", return_value=100):
        producer.gateway.redirector.note_metadata()
    producer.read()
    producer.gateway.redirector._ordered.sample(1000)
    producer.send(1)
    producer.read()
    assert producer.holds_are_current() == [False, True]
