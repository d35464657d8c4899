"""Without a relay, one gateway of a zone, the owner, passes a far leader's feed on to the others."""

import asyncio
from contextlib import ExitStack, closing
from dataclasses import replace

import pytest
from confluent_kafka import Producer

from raylog.gateway.fetch.feed import Feed
from raylog.gateway.fetch.feed_sources import FeedSources, Source
from raylog.gateway.zone_cache.frames import Kind
from raylog.gateway.zone_cache.listener import _PeerConnection
from raylog.model.crossings import Cause
from raylog.model.limits import Limits
from raylog.protocol.internal.feed import DECLINED, Updates
from tests.harness.feed import FeedClient, values_in
from tests.harness.load import until
from tests.wire.test_far_reads import (
    RECORD,
    TOPIC,
    WEST,
    consumer_at,
    create,
    crossed_bytes,
    eastern_partitions,
    read_at,
    reported,  # noqa: F401  (a fixture)
    settings,
    size_of,
    starts_of,
    take,
    two_zones,
    write,
)
from tests.wire.test_zone_cache import wait_for_peers

pytestmark = pytest.mark.long

FAR_LEADER = 2


class West:
    """A consumer at each western gateway, at the end of one eastern partition."""

    def __init__(self, cluster, stack):
        create(cluster, 1)
        cluster.move({(TOPIC, 0): FAR_LEADER})
        wait_for_peers(cluster)
        self.cluster, self.offset = cluster, 0
        self.writer = stack.enter_context(closing(FeedClient(cluster, TOPIC, 0)))
        self.readers = {gateway: stack.enter_context(closing(FeedClient(cluster, TOPIC, gateway))) for gateway in WEST}
        for reader in self.readers.values():
            until(lambda: reader.read({0: 0}, 0)[0].error_code == 0, "the gateway has the route")  # noqa: B023
        self.follow()

    def follow(self):
        for reader in self.readers.values():
            reader.follow({0: self.offset})

    def peer_of(self, gateway):
        source = self.readers[gateway].feeds._feeds[FAR_LEADER]._source
        return source and source.peer

    def owner(self):
        (owner,) = [gateway for gateway in WEST if self.peer_of(gateway) is None]
        return owner

    def exchange(self, count=5, during_first=lambda: None):
        """Give each waiting consumer so many records, and return how often their bytes have crossed zones."""
        before = crossed_bytes(self.cluster, list(self.readers))
        for number in range(count):
            for reader in self.readers.values():
                reader.send_fetch({0: self.offset})
            if not number:
                during_first()
            assert self.writer.produce(value := RECORD + bytes([self.offset])) == self.offset
            for reader in self.readers.values():
                assert values_in(reader.fetched()[0]) == {self.offset: value}
            self.offset += 1
        return (crossed_bytes(self.cluster, list(self.readers)) - before) / (count * len(RECORD))


@pytest.fixture
def start(tmp_path):
    with ExitStack() as stack:

        def start(**limits):
            gateway = replace(Limits().gateway, **{"peer_pause_s": 600.0, "peer_silence_s_max": 600.0} | limits)
            return West(stack.enter_context(two_zones(tmp_path, limits=Limits(gateway=gateway))), stack)

        yield start


def test_unflushed_records_cross_once_for_all_consumers_and_gateways_of_a_zone(tmp_path, reported):  # noqa: F811
    limits = Limits(gateway=replace(Limits().gateway, plan_s_max=600.0, peer_silence_s_max=600.0))
    with two_zones(tmp_path, limits=limits) as cluster:
        partitions = eastern_partitions(cluster)
        producer, starts = Producer({**settings(cluster, 0), "batch.num.messages": 1}), dict.fromkeys(partitions, 0)
        for gateway in WEST:
            with closing(FeedClient(cluster, TOPIC, gateway)) as reader:
                reader.follow(starts)
        written = {}
        for _ in range(10):
            written |= write(producer, partitions, count=5)
        for gateway in WEST:
            for limit_bytes in (25_000, 35_000, 1 << 20):
                assert read_at(cluster, gateway, starts, len(written), limit_bytes) == written
        size_bytes = size_of(written)
        assert size_bytes < reported[Cause.FETCH_WAL, "tester", TOPIC] < crossed_bytes(cluster) < 1.1 * size_bytes


def test_a_waiting_consumer_continues_when_the_owner_dies(start):
    west = start()
    assert 1 < west.exchange() < 1.2
    del west.readers[owner := west.owner()]
    west.exchange(during_first=lambda: west.cluster.kill_gateway(owner))


def test_a_waiting_consumer_continues_when_the_owner_hangs(start, monkeypatch):
    west = start(peer_silence_s_max=1.0)
    del west.readers[owner := west.owner()]
    listener, receive, write = (
        west.cluster.gateway(owner)._peers._listener,
        _PeerConnection.frame_received,
        _PeerConnection.write,
    )

    def hang():
        monkeypatch.setattr(
            _PeerConnection, "frame_received", lambda self, frame: self._listener is listener or receive(self, frame)
        )
        monkeypatch.setattr(
            _PeerConnection, "write", lambda self, parts: self._listener is listener or write(self, parts)
        )

    west.exchange(during_first=hang)


def test_a_gateway_asks_the_leader_itself_if_the_owner_responds_only_to_pings(start):
    """The owner may have lost its own way to the leader."""
    west = start(peer_silence_s_max=1.0)
    del west.readers[owner := west.owner()]
    west.cluster.gateway(owner)._peers.serve(Kind.FEED, lambda _body: asyncio.Event().wait())
    west.exchange()


def test_a_gateway_follows_the_leader_itself_if_the_owner_declines(start, monkeypatch):
    west = start(plan_s_max=2.0)
    west.owner()
    monkeypatch.setattr(Feed, "pass_on", lambda self, poll, respond: respond(Updates(DECLINED)))
    west.exchange()
    west.follow()
    assert not any(map(west.peer_of, WEST))
    assert 2 < west.exchange() < 2.4


def test_a_gateway_returns_to_an_owner_that_has_recovered(start):
    west = start(peer_pause_s=0.1, plan_s_max=0.5)
    owner = west.owner()
    (other,) = set(WEST) - {owner}
    handlers = west.cluster.gateway(owner)._peers._listener.handlers
    handler = handlers.pop(Kind.FEED)
    west.exchange()
    assert west.readers[other].feeds.sources.direct_until_s
    handlers[Kind.FEED] = handler
    until(lambda: west.exchange(1) and west.peer_of(other) and west.readers[other].tail(), "it polls the owner again")
    until(lambda: west.exchange() < 1.2, "records cross once again")


def test_two_gateways_that_take_each_other_for_the_owner_do_not_wait_for_each_other(start, monkeypatch):
    west, choose = start(), FeedSources.choose

    def choose_other(self, leader_id, key):
        if leader_id in self.direct_until_s:
            return choose(self, leader_id, key)
        return Source(self, leader_id, next(iter(self.peers.live)))

    def start_over():
        for reader in west.readers.values():
            feed = reader.feeds._feeds[FAR_LEADER]
            key = next(iter(feed.tails))
            feed._start_over()
            feed.tail(key, 0, "")
            feed._send_polls()
        assert all(map(west.peer_of, WEST))

    monkeypatch.setattr(FeedSources, "choose", choose_other)
    west.writer.in_cluster(start_over)
    west.exchange()


def test_consumers_continue_when_owners_and_leaders_are_killed(tmp_path):
    limits = Limits(gateway=replace(Limits().gateway, peer_pause_s=0.1, peer_silence_s_max=600.0))
    with two_zones(tmp_path, limits=limits) as cluster:
        partitions = eastern_partitions(cluster)
        producer = Producer({**settings(cluster, 0), "enable.idempotence": True})
        consumers = [consumer_at(cluster, gateway, partitions) for gateway in WEST for _group in range(2)]
        kills = [(cluster.kill_gateway, 1), (cluster.kill_leader, cluster.leader_of(TOPIC, partitions[0]))]
        for kill, victim in [*kills, (cluster.kill_gateway, 3)]:
            written = write(producer, partitions)
            kill(victim)
            assert all(read_at(cluster, gateway, starts_of(written), len(written)) == written for gateway in WEST)
            written |= write(producer, partitions)
            assert all(take(consumer, len(written)) == written for consumer in consumers)

        def crosses_once():
            before = crossed_bytes(cluster)
            written = write(producer, partitions, count=20)
            assert all(take(consumer, len(written)) == written for consumer in consumers)
            return crossed_bytes(cluster) - before < 1.3 * size_of(written)

        wait_for_peers(cluster)
        until(crosses_once, "the zone has one owner for each leader again", looks=20)
        for consumer in consumers:
            consumer.close()
