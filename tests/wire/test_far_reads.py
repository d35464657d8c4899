"""Consumers whose leaders are in other zones: what they receive, when, and how much of it crosses zones."""

import itertools
import os
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from kio.schema.errors import ErrorCode

from raylog.gateway.leaders.crossings import Crossings
from raylog.leader.read.feed import LeaderFeed
from raylog.leader.read.fetch import Fetcher
from raylog.model.crossings import Cause
from raylog.model.limits import Limits
from raylog.protocol.batches.batch import headers
from raylog.protocol.batches.records import decode_records
from raylog.protocol.internal.reads import FAR_FETCH_IDS
from raylog.protocol.values import ms
from tests.harness.cluster import running
from tests.harness.group_connection import Connection
from tests.harness.load import until
from tests.harness.share_member import ShareMember
from tests.wire.share_groups.steps import configure
from tests.wire.test_zone_cache import wait_for_peers

pytestmark = pytest.mark.long

ZONES = ("east", "middle", "west")
TOPIC = "far"
RECORD = os.urandom(10_000)


def create(cluster, partitions, **configs):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.create_topics([NewTopic(TOPIC, partitions, 1, config=configs)])[TOPIC].result(20)


def settings(cluster, gateway):
    client_id = f"app,zone={cluster.zones[gateway]}"
    return {"bootstrap.servers": cluster.addresses[gateway], "client.id": client_id, "log_level": 0}


def consumer_at(cluster, gateway, partitions, **more):
    consumer = Consumer(
        {**settings(cluster, gateway), "group.id": "g", "enable.auto.commit": False, "check.crcs": True, **more}
    )
    consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in partitions])
    return consumer


def take(consumer, count):
    """The values of the next records, by partition and offset."""
    found = {}
    while len(found) < count:
        messages = consumer.consume(count - len(found), timeout=30)
        assert messages, f"only {len(found)} of {count} records arrived"
        for message in messages:
            assert message.error() is None and (message.partition(), message.offset()) not in found
            found[message.partition(), message.offset()] = message.value()
    return found


def crossed_bytes(cluster, gateways=None):
    """Both directions of the fetch connections between gateways and leaders of different zones."""
    rows = [row for gateway in gateways or range(len(cluster.zones)) for row in cluster.gateway(gateway).zone_bytes()]
    return sum(row.sent_bytes + row.received_bytes for row in rows if row.link == "leader_fetch" and row.crosses)


@pytest.fixture
def far_requests(monkeypatch):
    """The Fetch requests that leaders get from other zones, other than the polls of feeds."""
    calls, serve = [], Fetcher.serve

    def counting(self, call):
        if call.request.is_far:
            calls.append(call)
        serve(self, call)

    monkeypatch.setattr(Fetcher, "serve", counting)
    return calls


@pytest.mark.parametrize("path", ["leader", "bucket"])
def test_with_an_object_wal_only_plans_cross_to_consumers_at_the_end(tmp_path, path):
    partitions, rounds, each = 48, 12, 5
    wal = {"object": "object:?interval_ms=100"}
    with running(tmp_path, zones=ZONES, leaders_per_class=3, wal=wal, default_wal="object") as cluster:
        create(cluster, partitions, **{"raylog.produce.path": path})
        shares = [range(zone * 16, zone * 16 + 16) for zone in range(3)]
        consumers = [consumer_at(cluster, zone, shares[zone]) for zone in range(3) for _group in range(2)]
        producers = [Producer({**settings(cluster, zone), "linger.ms": 20}) for zone in range(3)]
        with ThreadPoolExecutor(len(consumers)) as pool:
            taken = [pool.submit(take, consumer, 16 * rounds * each * 3) for consumer in consumers]
            for _ in range(rounds):
                for producer in producers:
                    for number in range(partitions * each):
                        producer.produce(TOPIC, RECORD, partition=number % partitions)
                assert sum(producer.flush(30) for producer in producers) == 0
            assert all(set(found.result().values()) == {RECORD} for found in taken)
        produced_bytes = 3 * rounds * partitions * each * len(RECORD)
        assert crossed_bytes(cluster) < 0.01 * produced_bytes
        for consumer in consumers:
            consumer.close()


def test_where_traffic_between_zones_is_free_records_come_from_the_tail_cache(tmp_path):
    free = {"raylog.price.between.zones.gib": "0"}
    with running(tmp_path, zones=ZONES, leaders_per_class=3, default_wal="object", broker_configs=free) as cluster:
        create(cluster, 3)
        producer = Producer(settings(cluster, 0))
        for partition in range(3):
            producer.produce(TOPIC, RECORD, partition=partition)
        assert producer.flush(30) == 0
        consumer = consumer_at(cluster, 0, range(3))
        take(consumer, 3)
        consumer.close()
        assert crossed_bytes(cluster) > 2 * len(RECORD)


TWO_GATEWAYS_EACH = ("east", "west", "east", "west")
WEST = (1, 3)
"""The gateways in the west. Leaders with even numbers are in the east."""
FETCH = 1
GROUP_RESOURCE = 32
_numbers = itertools.count()


def two_zones(tmp_path, wal_url=None, **options):
    """By default with a file WAL whose records stay out of the bucket for as long as a test takes."""
    wal = {"only": wal_url or f"file://{tmp_path / 'wal'}?capacity=1GiB&segment=16MiB&flush_interval_ms=600000"}
    return running(tmp_path, zones=TWO_GATEWAYS_EACH, leaders_per_class=4, wal=wal, default_wal="only", **options)


def eastern_partitions(cluster):
    """Creates the topic, and returns the partitions that are far from the west. They have two leaders."""
    create(cluster, 8)
    wait_for_peers(cluster)
    return [partition for partition, leader_id in enumerate(cluster.leaders_of(TOPIC)) if leader_id % 2 == 0]


def write(producer, partitions, count=3, value=RECORD):
    """Appends records that all differ, and returns them by partition and offset."""
    written = {}

    def note(error, message):
        assert error is None, error
        written[message.partition(), message.offset()] = message.value()

    for partition in partitions:
        for _ in range(count):
            producer.produce(TOPIC, value + b"%d" % next(_numbers), partition=partition, on_delivery=note)
    assert producer.flush(30) == 0
    assert len(written) == count * len(partitions)
    return written


def size_of(records):
    return sum(map(len, records.values()))


def flush(cluster):
    for leader_id in cluster.leader_ids:
        cluster.run(cluster.leader(leader_id)._parts.flush.flusher.flush())


def send_fetch(connection, offsets, *, version=12, min_bytes=1, max_wait_ms=20_000, limit_bytes=1 << 20):
    partitions = tuple(
        connection.part(
            FETCH, version, "FetchPartition", partition=number, fetch_offset=offset, partition_max_bytes=limit_bytes
        )
        for number, offset in offsets.items()
    )
    topic = connection.part(FETCH, version, "FetchTopic", topic=TOPIC, partitions=partitions)
    values = {"max_wait": ms(max_wait_ms), "min_bytes": min_bytes, "max_bytes": 1 << 24, "forgotten_topics_data": ()}
    connection.send(FETCH, version, "Fetch", replica_id=-1, topics=(topic,), **values)


def received(connection, version=12):
    """For each partition its high watermark, and the offset after its records or None."""
    (topic,) = connection.receive(FETCH, version).responses
    assert not any(answer.error_code for answer in topic.partitions)
    return {
        answer.partition_index: (
            answer.high_watermark,
            max((header.last_offset + 1 for header in headers(answer.records)), default=None),
        )
        for answer in topic.partitions
    }


def read_at(cluster, gateway, starts, count, limit_bytes=1 << 20):
    """Reads records from these offsets on at one particular gateway. A client library would choose the gateway
    itself."""
    offsets, found = dict(starts), {}
    with closing(Connection(cluster.addresses[gateway])) as connection:
        while len(found) < count:
            send_fetch(connection, offsets, limit_bytes=limit_bytes)
            for answer in connection.receive(FETCH, 12).responses[0].partitions:
                assert answer.error_code in (ErrorCode.none, ErrorCode.not_leader_or_follower)
                for header in headers(answer.records):
                    records = decode_records(answer.records, header)
                    found |= {(answer.partition_index, record.offset): bytes(record.value) for record in records}
                    offsets[answer.partition_index] = header.last_offset + 1
    return found


def starts_of(written):
    return dict(sorted(written, reverse=True))


@pytest.fixture
def reported(monkeypatch):
    """The bytes that gateways report to the doctor, by cause, client id and topic."""
    totals = Counter()
    monkeypatch.setattr(Crossings, "add", lambda _self, *names: totals.update({names[:3]: names[3]}))
    return totals


def test_a_topic_that_is_created_again_is_not_read_from_the_tail_of_the_deleted_one(tmp_path):
    with two_zones(tmp_path) as cluster:
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
        for letter in (b"a", b"b"):
            create(cluster, 1)
            cluster.move({(TOPIC, 0): 2})
            producer = Producer(settings(cluster, 0))
            producer.produce(TOPIC, letter * 5000, partition=0)
            assert producer.flush(30) == 0
            consumer = consumer_at(cluster, 1, [0])
            assert take(consumer, 1) == {(0, 0): letter * 5000}
            consumer.close()
            admin.delete_topics([TOPIC])[TOPIC].result(20)


@pytest.mark.parametrize("version", [4, 7, 11, 12])
def test_a_consumer_that_is_behind_reads_the_bucket_and_only_unflushed_records_cross(tmp_path, version):
    with two_zones(tmp_path) as cluster, closing(Connection(cluster.addresses[1])) as connection:
        partitions = eastern_partitions(cluster)
        producer = Producer(settings(cluster, 0))
        for _ in range(3):
            write(producer, partitions)
            flush(cluster)
        unflushed = write(producer, partitions)
        for offset, next_offset in ((0, 9), (9, 12)):
            send_fetch(connection, dict.fromkeys(partitions, offset), version=version)
            assert received(connection, version) == dict.fromkeys(partitions, (12, next_offset))
        assert size_of(unflushed) < crossed_bytes(cluster) < 1.1 * size_of(unflushed)


def tails(cluster, gateway):
    feeds = list(cluster.gateway(gateway)._server.services.fetches.feeds._feeds.values())
    return [tail for feed in feeds for tail in list(feed.tails.values()) if tail.is_known]


def followers(cluster):
    return sum(len(tail.followers) for tail in tails(cluster, 1))


def subscribed_at_leaders(cluster):
    return sum(cluster.leader(each)._parts.read.fetcher.feed.publisher.partitions for each in cluster.leader_ids)


@pytest.mark.parametrize("leaders", [1, 4])
@pytest.mark.parametrize("wal_url", [None, "object:?interval_ms=20"])
def test_plans_count_towards_min_bytes(tmp_path, wal_url, leaders):
    """With an object WAL, the records of the west are uploads."""
    with two_zones(tmp_path, wal_url) as cluster, closing(Connection(cluster.addresses[1])) as connection:
        create(cluster, 4, **{"raylog.produce.path": "bucket"})
        partition = cluster.leaders_of(TOPIC).index(2)
        asked = range(4) if leaders == 4 else [partition]
        east, west = Producer(settings(cluster, 0)), Producer(settings(cluster, 1))
        write(east, [partition], count=1)
        send_fetch(connection, dict.fromkeys(asked, 0), min_bytes=3 * len(RECORD))
        until(lambda: followers(cluster) == leaders, "the fetch waits")
        write(west, [partition], count=1)
        write(east, [partition], count=1)
        assert received(connection)[partition] == (3, 3)


def test_a_fetch_asks_far_leaders_only_once_and_misses_nothing(tmp_path, far_requests):
    limits = Limits(gateway=replace(Limits().gateway, plan_s_max=60.0))
    with two_zones(tmp_path, limits=limits) as cluster, closing(Connection(cluster.addresses[1])) as connection:
        create(cluster, 4)
        wait_for_peers(cluster)
        far, near, other_far, _ = (cluster.leaders_of(TOPIC).index(leader_id) for leader_id in (2, 1, 4, 3))
        producer = Producer(settings(cluster, 0))
        offsets = dict.fromkeys(range(4), 0)
        send_fetch(connection, offsets)
        until(lambda: followers(cluster) == 4, "the fetch waits")
        for partition in (near, near, near, far, other_far, near):
            write(producer, [partition], count=1)
            offsets[partition] += 1
            assert received(connection) == {
                number: (offset, offset if number == partition else None) for number, offset in offsets.items()
            }
            send_fetch(connection, offsets)
        assert len(far_requests) == 2


def test_a_long_fetch_outlasts_many_polls_of_the_feed(tmp_path, monkeypatch):
    polls, serve = [], LeaderFeed.serve
    monkeypatch.setattr(LeaderFeed, "serve", lambda self, call: (polls.append(call), serve(self, call)))
    limits = Limits(gateway=replace(Limits().gateway, plan_s_max=0.2))
    with two_zones(tmp_path, limits=limits) as cluster, closing(Connection(cluster.addresses[1])) as connection:
        create(cluster, 4)
        send_fetch(connection, dict.fromkeys(range(4), 0))
        until(lambda: len(polls) >= 50, "the polls have been renewed")
        far = cluster.leaders_of(TOPIC).index(2)
        write(Producer(settings(cluster, 0)), [far], count=1)
        assert received(connection)[far] == (1, 1)


def test_subscriptions_end_when_the_consumer_disconnects(tmp_path, monkeypatch):
    monkeypatch.setattr("raylog.protocol.internal.publisher._UNUSED_S", 1.0)
    with two_zones(tmp_path, limits=Limits(gateway=replace(Limits().gateway, plan_s_max=0.2))) as cluster:
        partitions = eastern_partitions(cluster)
        fetches = cluster.gateway(1)._server.services.fetches
        with closing(Connection(cluster.addresses[1])) as connection:
            send_fetch(connection, dict.fromkeys(partitions, 0), max_wait_ms=3_600_000)
            until(lambda: followers(cluster) == len(partitions) <= subscribed_at_leaders(cluster), "the fetch waits")
        until(lambda: not subscribed_at_leaders(cluster) and not fetches.subscribed_partitions, "they are dropped")


@pytest.mark.parametrize("partitions", [1, 2])
def test_a_client_id_that_equals_a_gateways_marker_has_no_effect(tmp_path, reported, partitions):
    wal = {"only": f"file://{tmp_path / 'wal'}?capacity=1GiB&segment=16MiB&flush_interval_ms=600000"}
    with running(tmp_path, leaders_per_class=2, wal=wal, default_wal="only") as cluster:
        create(cluster, partitions)
        write(Producer({"bootstrap.servers": cluster.bootstrap}), range(partitions))
        for marker in sorted(FAR_FETCH_IDS):
            with closing(Connection(cluster.bootstrap, str(marker))) as connection:
                send_fetch(connection, dict.fromkeys(range(partitions), 0), max_wait_ms=0)
                assert received(connection) == dict.fromkeys(range(partitions), (3, 3))
        assert not reported


def test_tails_do_not_show_open_or_aborted_transactions_to_read_committed(tmp_path):
    with two_zones(tmp_path) as cluster:
        partitions = eastern_partitions(cluster)
        producer = Producer({**settings(cluster, 0), "transactional.id": "t"})
        producer.init_transactions(30)
        consumer = consumer_at(cluster, 1, partitions, **{"isolation.level": "read_committed"})
        for is_committed in (False, True, False, True):
            producer.begin_transaction()
            written = write(producer, partitions)
            assert read_at(cluster, 3, starts_of(written), len(written)) == written
            if is_committed:
                producer.commit_transaction(30)
                assert take(consumer, len(written)) == written
            else:
                producer.abort_transaction(30)
        consumer.close()


@pytest.mark.parametrize(("wal_url", "crossings"), [(None, 1), ("object:?interval_ms=20", 0)])
def test_share_groups_at_the_end_read_like_other_consumers(tmp_path, wal_url, crossings):
    limits = Limits(gateway=replace(Limits().gateway, plan_s_max=600.0, peer_silence_s_max=600.0))
    with two_zones(tmp_path, wal_url, limits=limits) as cluster:
        partitions, members = eastern_partitions(cluster), []
        for gateway in WEST:
            configure(cluster, GROUP_RESOURCE, f"g{gateway}", {"share.auto.offset.reset": "earliest"})
            members.append(ShareMember(cluster.addresses[gateway], f"g{gateway}", TOPIC).join())
            until(lambda: not members[-1].fetch() and len(tails(cluster, gateway)) == 8, "the member waits")  # noqa: B023
        written = write(Producer(settings(cluster, 0)), partitions, count=10)
        for member in members:
            found = {}
            while len(found) < len(written):
                found |= {(partition, offset): value for partition, offset, _, value in member.fetch()}
            member.connection.close()
            assert found == written
        assert crossings < crossed_bytes(cluster) / size_of(written) < crossings + 0.2


def test_unflushed_records_cross_for_each_consumer_that_is_behind(tmp_path, reported):
    with two_zones(tmp_path) as cluster:
        partitions = eastern_partitions(cluster)
        producer = Producer(settings(cluster, 0))
        flushed = write(producer, partitions)
        flush(cluster)
        unflushed = write(producer, partitions)
        for gateway in WEST:
            assert read_at(cluster, gateway, starts_of(flushed), 2 * len(flushed)) == flushed | unflushed
        assert (
            2 * size_of(unflushed)
            < reported[Cause.FETCH_WAL, "tester", TOPIC]
            < crossed_bytes(cluster)
            < 2.2 * size_of(unflushed)
        )
