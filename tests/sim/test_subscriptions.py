"""The work of a fetch follows what has changed. Real gateways and leaders run in virtual time."""

import asyncio
from collections import Counter
from dataclasses import replace
from functools import wraps
from math import inf
from random import Random

import pytest
from kio.schema.errors import ErrorCode

from raylog.gateway.fetch import feed, feed_sources, leader_reads, subscription
from raylog.gateway.leaders.leader_channel import LeaderChannel
from raylog.leader.leadership.leadership import Leadership
from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader.read.feed import LeaderFeed
from raylog.leader.read.fetch import Fetcher
from raylog.protocol.batches.batch import TRANSACTIONAL, headers
from raylog.protocol.fetch_codec import FetchCodec
from raylog.protocol.internal import publisher
from raylog.protocol.values import ms
from tests.sim import kafka, network
from tests.sim.access_denied import table_of
from tests.sim.append_times import AppendTimes
from tests.sim.cluster import SimCluster
from tests.sim.kafka import Api, Connection, Part, part_of
from tests.sim.loop import Process, SimLoop, forgotten
from tests.sim.run import logging_to
from tests.sim.subscribers.full_fetch import UNAVAILABLE, FullFetch, Result
from tests.sim.subscribers.session import Position
from tests.sim.test_coordinator_load import SHAPE
from tests.sim.trace import Trace
from tests.sim.transactions import FIND_COORDINATOR, NEW

FETCH = Api(1, 12)
PARTITIONS = 40
POLL_PARTITIONS = 6
TAIL_UNUSED_S_MAX = 4 * SHAPE.limits.gateway.plan_s_max
both_clients = pytest.mark.parametrize("has_session", [False, True])


class Consumer:
    """Reads all partitions. Without a session it rotates them, as librdkafka does."""

    def __init__(self, connection, has_session):
        self.connection = connection
        self.offsets = dict.fromkeys(range(PARTITIONS), 0)
        self.isolation_level = 0
        self.told = {}
        self._sent = {}
        self._session = {"session_id": 0, "session_epoch": 0 if has_session else -1}

    async def exchange(self, *, wait_ms=2_000, min_bytes=1, max_bytes=1 << 20):
        """Return the results by partition, without advancing."""
        wanted = tuple(
            part_of(FETCH, "FetchPartition", partition=number, fetch_offset=offset, partition_max_bytes=1 << 20)
            for number, offset in self.offsets.items()
            if self._sent.get(number) != offset
        )
        topics = (part_of(FETCH, "FetchTopic", topic="t", partitions=wanted),)
        limits = {"max_wait": ms(wait_ms), "min_bytes": min_bytes, "max_bytes": max_bytes}
        response = await self.connection.ask(
            FETCH,
            "Fetch",
            topics=topics,
            forgotten_topics_data=(),
            isolation_level=self.isolation_level,
            **limits,
            **self._session,
        )
        results = [each for topic in response.responses for each in topic.partitions]
        assert not response.error_code
        if response.session_id:
            self._sent = dict(self.offsets)
            self._session = {"session_id": response.session_id, "session_epoch": self._session["session_epoch"] + 1}
        else:
            assert [each.partition_index for each in results] == list(self.offsets)
            first = next(iter(self.offsets))
            self.offsets[first] = self.offsets.pop(first)
        return {each.partition_index: each for each in results}

    async def fetch(self, **limits):
        """Return the partitions that have records."""
        results = (await self.exchange(**limits)).values()
        for each in results:
            assert not each.error_code
            self.told[each.partition_index] = each
            for header in headers(each.records):
                assert header.base_offset == self.offsets[each.partition_index]
                self.offsets[each.partition_index] += 1
        return [each.partition_index for each in results if each.records]

    async def idle(self, fetches):
        for _ in range(fetches):
            await self.fetch(wait_ms=500)


class World:
    def __init__(self, monkeypatch, leaders):
        self.leaders = leaders
        self.work = Counter()
        self.fetchers = set()
        self.poll_connections = {}
        self.visits_max = 0
        self.cluster = self.client = None
        self._monkeypatch = monkeypatch
        monkeypatch.setattr(feed, "CHANGES_MAX", POLL_PARTITIONS)
        monkeypatch.setattr(leader_reads, "ASKED_PARTITIONS_MAX", POLL_PARTITIONS)
        monkeypatch.setattr(subscription, "_STEP", 7)
        monkeypatch.setattr(network, "_DELAY_S_SELDOM", 0.0)
        self.count("fetches", Fetcher, "serve")
        self.count("visited", Fetcher, "_result")
        self.count("published", LeaderFeed, "_read")
        self.count("decoded", FetchCodec, "decode_position")
        self.count("encoded", FetchCodec, "before_records")
        self.count("routed", subscription.Subscription, "_route")
        self._observe(Fetcher, "_respond", self._responding)
        self._observe(LeaderFeed, "serve", self._polled)

    def _observe(self, owner, method, observer):
        original = getattr(owner, method)
        self._monkeypatch.setattr(owner, method, lambda *args: observer(*args) or original(*args))

    def count(self, name, owner, method):
        self._observe(owner, method, lambda *_: self.work.update([name]))

    def _responding(self, fetcher, _fetch, found):
        self.fetchers.add(fetcher)
        self.visits_max = max(self.visits_max, len(found.results))

    def _polled(self, leader_feed, call):
        self.work.update(["polls"])
        self.poll_connections[leader_feed] = call.connection
        self.visits_max = max(self.visits_max, len(call.request.changes))

    @property
    def watched(self):
        return sum(fetcher.feed.publisher.partitions for fetcher in self.fetchers)

    async def start(self, cluster):
        self.cluster = cluster
        self.client = kafka.Client("test", [cluster.gateway_address(0)], Random(1), AppendTimes())
        await asyncio.sleep(5)
        assert await kafka.create_topic(self.client, "t", PARTITIONS, {}) is ErrorCode.none
        await asyncio.sleep(2)

    async def consumer(self, has_session=True):
        consumer = Consumer(await self.client.connect(Connection), has_session)
        assert await consumer.fetch(wait_ms=100) == []
        assert len(self.fetchers) == self.leaders
        return consumer

    async def write(self, *partitions):
        connection, batch = await self.client.connection(), kafka.batch_of(["x"], 0)
        for response in [kafka.send_batch(connection, Part("t", number), batch) for number in partitions]:
            assert kafka.produce_outcome(await response)[0] is ErrorCode.none

    async def deliver(self, consumer, partition):
        fetching = asyncio.ensure_future(consumer.fetch())
        await asyncio.sleep(0.02)
        await self.write(partition)
        assert await asyncio.wait_for(fetching, 0.1) == [partition]


@pytest.fixture(params=[1, 3])
def world(monkeypatch, request):
    return World(monkeypatch, request.param)


def simulated(test):
    @wraps(test)
    def run(world, **arguments):
        trace = Trace()
        loop = SimLoop(Random(1), trace)
        cluster = SimCluster(loop, "1", replace(SHAPE, wal_classes=("file",), leaders_per_class=world.leaders), trace)
        with forgotten(), logging_to(trace):
            try:
                loop.run_until_complete(cluster.start())
                clients = Process(loop, "clients", "clients")
                loop.run_until_complete(clients.run(world.start(cluster)))
                loop.run_until_complete(clients.run(test(world, **arguments)))
            finally:
                loop.end()

    return run


@pytest.mark.long
@both_clients
@simulated
async def test_a_record_costs_nothing_for_the_quiet_partitions(world, has_session):
    consumer = await world.consumer(has_session)
    world.work.clear()
    for partition in range(10):
        await world.deliver(consumer, partition)
    assert world.work["decoded"] == 9, "each new position, only in the gateway"
    assert (world.work["published"], world.work["fetches"]) == (10, 0)
    assert world.work["encoded"] <= 60
    assert world.work["polls"] <= 10 + world.leaders


@pytest.mark.long
@both_clients
@simulated
async def test_idle_consumers_together_poll_a_leader_as_often_as_one(world, has_session):
    consumers = [await world.consumer(has_session) for _ in range(5)]
    for _ in range(2):  # the second time, the consumer that has started the feed is gone
        await asyncio.gather(*[each.idle(4) for each in consumers])
        world.work.clear()
        await asyncio.gather(*[each.idle(6) for each in consumers])
        assert 5 * world.leaders <= world.work["polls"] <= 7 * world.leaders
        assert not world.work["fetches"]
        consumers.pop(0).connection.abort()
    await world.deliver(consumers[-1], 7)


@pytest.mark.long
@pytest.mark.parametrize("idle_fetches", [0, 3])
@simulated
async def test_an_idle_consumer_learns_of_a_new_log_start(world, idle_fetches):
    consumer = await world.consumer()
    await world.deliver(consumer, 0)
    await consumer.idle(idle_fetches)
    assert await kafka.delete_records(world.client, Part("t", 0), 1) == (ErrorCode.none, 1)
    await consumer.idle(2)
    assert consumer.told[0].log_start_offset == 1


@pytest.mark.long
@simulated
async def test_an_open_transaction_reaches_an_idle_consumers_high_watermark(world):
    client, name = world.client, {"transactional_id": "x"}
    await client.ask(FIND_COORDINATOR, "FindCoordinator", key="x", key_type=1)
    consumer = await world.consumer()
    consumer.isolation_level = 1
    await consumer.idle(4)
    given = await client.ask(kafka.INIT_PRODUCER_ID, "InitProducerId", transaction_timeout=ms(60_000), **name)
    producer = {"producer_id": given.producer_id, "producer_epoch": given.producer_epoch, "base_sequence": 0}
    topics = kafka.topic_data(
        NEW.produce, {Part("t", 0): kafka.batch_of(["x"], 0, attributes=TRANSACTIONAL, **producer)}
    )
    await client.ask(NEW.produce, "Produce", acks=-1, timeout=ms(3_000), topic_data=topics, **name)
    assert await consumer.fetch(wait_ms=500) == []
    assert (consumer.told[0].last_stable_offset, consumer.told[0].high_watermark) == (0, 1)


@pytest.mark.long
@simulated
async def test_an_end_offset_does_not_go_back_when_a_tail_is_evicted_during_a_fetch(world):
    """The fetch synchronises the feed, and then asks the leader because another partition's log start has moved."""
    consumer = await world.consumer(has_session=False)
    for partition in (0, 1):
        await world.deliver(consumer, partition)
    consumer.offsets |= {0: 0, 1: 0}
    world._monkeypatch.setattr(publisher.Publisher, "publish", lambda _: None)
    assert await kafka.delete_records(world.client, Part("t", 1), 1) == (ErrorCode.none, 1)
    await world.write(0)
    world.client._connection = consumer.connection
    assert await kafka.list_offset(world.client, Part("t", 0), kafka.LATEST) == (ErrorCode.none, 2)
    feeds = world.cluster.gateways[0].role._server.services.fetches.feeds
    world._observe(Fetcher, "serve", lambda *_: feeds.evict(inf))
    results = await consumer.exchange(wait_ms=500)
    assert results[1].error_code is ErrorCode.offset_out_of_range
    assert results[0].high_watermark == 2


@pytest.mark.long
@simulated
async def test_a_standing_poll_does_not_make_its_node_look_unreachable(world):
    consumer = await world.consumer()
    await consumer.idle(2)
    suspicions, is_waiting = [], LeaderChannel.is_waiting
    world._monkeypatch.setattr(LeaderChannel, "is_waiting", lambda channel: suspicions.append(is_waiting(channel)))
    await consumer.idle(4)
    assert suspicions and not any(suspicions)


@pytest.mark.long
@simulated
async def test_a_standing_poll_does_not_hide_a_leader_that_hangs(world):
    consumer = await world.consumer()
    await consumer.idle(3)
    for leader in world.cluster.leaders.values():
        world.cluster.pause(leader, 2.5)
    fetching = asyncio.ensure_future(consumer.idle(3))
    await asyncio.sleep(2.4)
    assert not fetching.done()
    await fetching


@pytest.mark.long
@both_clients
@simulated
async def test_a_leader_serves_a_large_fetch_in_small_steps(world, has_session):
    consumer = await world.consumer(has_session)
    await world.write(*range(PARTITIONS))
    assert sorted(await consumer.fetch(wait_ms=0)) == list(range(PARTITIONS))
    assert await consumer.fetch() == []
    assert world.visits_max == POLL_PARTITIONS


@pytest.mark.long
@simulated
async def test_another_topics_routes_cost_a_subscription_nothing(world):
    consumer = await world.consumer()
    world.work.clear()
    assert await kafka.create_topic(world.client, "other", 3, {}) is ErrorCode.none
    await world.deliver(consumer, 5)
    assert (world.work["routed"], world.work["visited"], world.work["published"]) == (0, 0, 1)


@pytest.mark.long
@both_clients
@simulated
async def test_no_partition_starves_when_only_one_batch_fits(world, has_session):
    consumer = await world.consumer(has_session)
    await world.write(*[*range(PARTITIONS)] * 3)
    for _ in range(2 * PARTITIONS):
        assert len(await consumer.fetch(max_bytes=1)) == 1
    assert all(consumer.offsets.values())


@pytest.mark.long
@pytest.mark.parametrize("partitions", [(0, 0, 0, 0), (0, 1, 2, 3), (0, 1, 0, 0)])
@simulated
async def test_a_fetch_returns_as_soon_as_its_leaders_together_have_min_bytes(world, partitions):
    consumer = await world.consumer()
    fetching = asyncio.ensure_future(consumer.fetch(min_bytes=4 * len(kafka.batch_of(["x"], 0))))
    for partition in partitions:
        await asyncio.sleep(0.05)
        assert not fetching.done()
        await world.write(partition)
    await asyncio.wait_for(fetching, 0.1)
    assert sum(consumer.offsets.values()) == 4


@pytest.mark.long
@simulated
async def test_a_paused_consumer_causes_only_heartbeats_and_misses_nothing(world):
    consumer = await world.consumer()
    await world.deliver(consumer, 0)
    await world.write(1, 2)
    await asyncio.sleep(0.1)
    world.work.clear()
    await asyncio.sleep(5)
    assert world.work["polls"] <= 11 * world.leaders
    assert not world.work["fetches"]
    assert await consumer.fetch() == [1, 2]


@pytest.mark.long
@simulated
async def test_a_paused_consumers_busy_partition_leaves_the_feed(world):
    consumer = await world.consumer()
    for _ in range(2):  # first the consumer leaves the tail, and then the tail ends
        world.work.clear()
        for _ in range(20):
            await world.write(0)
            await asyncio.sleep(0.4)
    assert not world.work["published"]
    assert await consumer.fetch() == [0]
    assert consumer.offsets[0] == 40


@simulated
async def test_a_closed_connection_leaves_nothing_in_the_leaders(world):
    consumer = await world.consumer()
    fetching = asyncio.ensure_future(consumer.fetch())
    await asyncio.sleep(0.05)
    assert world.watched == PARTITIONS
    fetching.cancel()
    consumer.connection.abort()
    await asyncio.sleep(TAIL_UNUSED_S_MAX)
    world.work.clear()
    await asyncio.sleep(publisher._UNUSED_S)
    assert not world.watched and not world.work["polls"]
    assert not any(each._waits or each.feed.publisher._subscribers for each in world.fetchers)


@pytest.mark.long
@simulated
async def test_a_subscription_is_rebuilt_after_the_connection_to_its_leader_breaks(world):
    consumer = await world.consumer()
    fetching = asyncio.ensure_future(consumer.fetch())
    await asyncio.sleep(0.05)
    for connection in world.poll_connections.values():
        connection.abort()
    await world.write(7)
    assert await fetching == [7]
    await consumer.idle(round(2 * publisher._UNUSED_S) + 2)
    assert world.watched == PARTITIONS
    await world.deliver(consumer, 8)


@pytest.mark.long
@simulated
async def test_a_leader_drops_a_subscription_that_is_not_polled(world):
    consumer, pause_s = await world.consumer(), publisher._UNUSED_S + 2
    world.cluster.pause(world.cluster.gateways[0], pause_s)
    await asyncio.sleep(pause_s - 1)
    assert not world.watched
    await asyncio.sleep(2)
    await world.write(3)
    assert await consumer.fetch() == [3]
    await consumer.idle(1)
    assert world.watched == PARTITIONS


@pytest.mark.long
@both_clients
@simulated
async def test_leaders_may_decline_and_accept_subscriptions_under_a_consumer(world, monkeypatch, has_session):
    consumer = await world.consumer(has_session)
    monkeypatch.setattr(feed_sources, "_DECLINED_S", 5.0)
    for is_over_limit, watched in ((lambda _: True, 0), (publisher.Publisher._is_over_limit, PARTITIONS)):
        monkeypatch.setattr(publisher.Publisher, "_is_over_limit", is_over_limit)
        await consumer.idle(round(2 * publisher._UNUSED_S) + 2)
        assert world.watched == watched
        for partition in (0, 1, 1, 39):
            await world.deliver(consumer, partition)


@pytest.mark.long
@simulated
async def test_quiet_partitions_are_not_counted_as_load(world):
    world.count("load", HostedPartition, "count_request")
    consumer = await world.consumer()
    await consumer.fetch()
    assert not world.work["load"]
    await world.deliver(consumer, 0)
    assert world.work["load"] == 2, "one append and one read"


@pytest.mark.long
@both_clients
@pytest.mark.parametrize("stays_busy", [False, True])
@simulated
async def test_a_consumer_that_is_behind_everywhere_gets_its_partitions_in_turn(world, has_session, stays_busy):
    world._monkeypatch.setattr(leader_reads, "_SERVED_PARTITIONS_MAX", POLL_PARTITIONS)
    await world.write(*range(PARTITIONS))
    consumer = Consumer(await world.client.connect(Connection), has_session)
    for _ in range(-(-PARTITIONS // (world.leaders * POLL_PARTITIONS))):
        behind = {number for number, offset in consumer.offsets.items() if not offset}
        served = await consumer.fetch()
        assert 0 < len(behind.intersection(served)) <= world.leaders * POLL_PARTITIONS, "the others come from tails"
        if stays_busy:
            await world.write(*served)
    assert all(consumer.offsets.values())
    assert stays_busy or world.work["visited"] <= 3 * PARTITIONS


@pytest.mark.long
@both_clients
@simulated
async def test_a_partition_keeps_its_turn_when_the_bytes_run_out_first(world, has_session):
    world._monkeypatch.setattr(leader_reads, "_SERVED_PARTITIONS_MAX", 2 * POLL_PARTITIONS)
    await world.write(*range(PARTITIONS))
    consumer = Consumer(await world.client.connect(Connection), has_session)
    for _ in range(PARTITIONS + 1):
        await world.write(*await consumer.fetch(max_bytes=1))
    assert all(consumer.offsets.values())


@pytest.mark.long
@simulated
async def test_the_full_fetch_oracle_sees_a_leader_that_serves_while_it_starts(world):
    cluster, register = world.cluster, Leadership.register

    async def register_and_stall(*args):
        await register(*args)
        await asyncio.Event().wait()

    def expected(leader_epoch):
        at = Position(topic_id=None, offset=0, leader_epoch=leader_epoch, max_bytes=1)
        return FullFetch(cluster, table_of(cluster.gateways[0])).result(Part("t", 0), at)

    world._monkeypatch.setattr(Leadership, "register", register_and_stall)
    for leader in list(cluster.leaders.values()):
        cluster.loop.later(0.0, cluster.kill, leader)
    await asyncio.sleep(0.001)
    assert expected(leader_epoch=0) == Result(UNAVAILABLE)
    await asyncio.sleep(2)
    await world.deliver(await world.consumer(), 0)
    assert expected(leader_epoch=0) == Result(ErrorCode.fenced_leader_epoch)
    assert expected(leader_epoch=1) == Result(ErrorCode.none, 1, 1, 0)
