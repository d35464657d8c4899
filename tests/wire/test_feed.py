"""Consumers that have caught up are served from their gateway's tails, and notice no difference from the leader."""

import itertools
import threading
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient
from kio.schema.errors import ErrorCode

from raylog.leader.read.fetch import Fetcher
from raylog.model.limits import Limits
from raylog.model.limits.rounds import RoundLimits
from raylog.model.runtime.rounds import Pace
from raylog.protocol.internal.publisher import Publisher
from raylog.storage.mounts import NetworkMount
from raylog.storage.wals import wal_disk
from raylog.storage.wals.file_wal import FileWal
from tests.harness.cluster import running
from tests.harness.feed import FeedClient, Transactions, plain, values_in
from tests.harness.load import until

pytestmark = pytest.mark.long

TAILS_BYTES = 400_000
WAIT_MS = 150
"""Long enough for a fetch to rely on the feed, without synchronising it."""
COMMITTED = {"isolation_level": 1}
_names = itertools.count()


def limits(plan_s_max=600.0, **others):
    """By default, neither tails nor their batches expire during a test."""
    return Limits(gateway=replace(Limits().gateway, plan_s_max=plan_s_max, tail_copies_bytes=TAILS_BYTES), **others)


@pytest.fixture(scope="module")
def one_node(tmp_path_factory):
    with running(tmp_path_factory.mktemp("feed"), leaders_per_class=1, limits=limits()) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def relayed(tmp_path_factory):
    options = {"zones": ["a", "b"], "relay": [tmp_path_factory.mktemp("relay")] * 2, "leaders_per_class": 1}
    with running(tmp_path_factory.mktemp("feed"), limits=limits(), **options) as cluster:
        yield cluster


@pytest.fixture
def connect():
    """Return a function that creates a topic of two partitions, and returns a consumer at their ends and a producer."""
    with ExitStack() as stack:

        def connect(cluster, wal="file"):
            topic = f"feed-{next(_names)}"
            assert not cluster.create_topic(topic, 2, {"raylog.wal": wal, "retention.ms": "-1"}).error_code
            far = (cluster.node_of(cluster.leader_of(topic, 0)) + 1) % len(cluster.addresses)
            reader, writer = (stack.enter_context(closing(FeedClient(cluster, topic, far))) for _ in range(2))
            reader.follow({0: 0, 1: 0})
            return reader, writer

        yield connect


@pytest.fixture(params=["one_node", "relayed"])
def anywhere(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def asked(monkeypatch):
    """The requests that leaders get, other than the polls of feeds."""
    calls, serve = [], Fetcher.serve
    monkeypatch.setattr(Fetcher, "serve", lambda self, call: (calls.append(call), serve(self, call)))
    return calls


@pytest.fixture
def hold_feeds(monkeypatch):
    """Return a function that keeps standing polls from ending, so that tails lag. Its result lets them continue."""
    held, respond = {}, Publisher._respond

    def release():
        monkeypatch.setattr(Publisher, "_respond", respond)
        for subscriber, publisher in held.items():
            respond(publisher, subscriber)

    def hold():
        monkeypatch.setattr(Publisher, "_respond", lambda self, subscriber: held.update({subscriber: self}))
        return release

    return hold


@pytest.mark.parametrize("wal", ["file", "object"])
def test_a_consumer_at_the_end_costs_the_leader_no_fetch(anywhere, connect, asked, wal):
    reader, writer = connect(anywhere, wal)
    asked.clear()
    for offset in range(5):
        reader.send_fetch({0: offset, 1: 0})
        writer.produce(b"%d" % offset)
        assert values_in(reader.fetched()[0]) == {offset: b"%d" % offset}
    assert not asked


def test_a_session_gets_only_its_changed_partitions_from_the_feed(anywhere, connect, asked):
    reader, writer = connect(anywhere)
    reader.send_fetch({0: 0, 1: 0}, 0, session_epoch=0)
    session_id = reader.receive(1, 12).session_id
    asked.clear()
    for epoch, (moved, partition, offset) in enumerate([({}, 1, 0), ({1: 1}, 0, 0), ({0: 1}, 1, 1)], start=1):
        reader.send_fetch(moved, session_id=session_id, session_epoch=epoch)
        writer.produce(b"%d" % epoch, partition)
        assert {n: values_in(each) for n, each in reader.fetched().items()} == {partition: {offset: b"%d" % epoch}}
    assert not asked


# Visibility


def test_records_in_the_wal_stay_invisible_during_a_snapshot(anywhere, connect, asked):
    reader, writer = connect(anywhere)
    parts = reader.leader_parts()
    lsn = parts.write.appender.last_lsn
    reader.in_cluster(lambda: parts._events.limit(lsn))
    try:
        writer.send_produce(plain(bytes(20_000)))
        until(lambda: parts._events._wal_lsn > lsn, "the record is durable")
        for wait_ms in (0, WAIT_MS):
            result = reader.read({0: 0}, wait_ms)[0]
            assert (result.high_watermark, values_in(result)) == (0, {})
        asked.clear()
        reader.send_fetch({0: 0})
    finally:
        reader.in_cluster(lambda: parts._events.limit(None))
    assert values_in(reader.fetched()[0]) == {writer.produced(): bytes(20_000)}
    assert not asked


def test_records_that_bypass_the_wal_reach_a_waiting_consumer(anywhere, connect):
    reader, writer = connect(anywhere)
    parts = reader.leader_parts()
    for offset, is_on in enumerate([True, True, False]):
        for switch in (parts._wal.set_bypass, parts.flush.flusher.set_low_latency):
            reader.in_cluster(partial(switch, is_on=is_on))
        reader.send_fetch({0: offset})
        writer.produce(value := bytes([offset]) * 20_000)
        assert values_in(reader.fetched()[0]) == {offset: value}
        assert not is_on or parts.partitions.find(reader.topic, 0).core.flushed_end_offset > offset


def test_records_reach_a_waiting_consumer_while_the_wal_is_stalled(tmp_path, connect, monkeypatch):
    mount = NetworkMount(point=tmp_path, kind="ceph", options=frozenset())
    monkeypatch.setattr(wal_disk, "network_mount", lambda _: mount)
    is_up, commit = threading.Event(), FileWal._write_and_check_fence
    monkeypatch.setattr(FileWal, "_write_and_check_fence", lambda self, writes: (is_up.wait(), commit(self, writes)))
    is_up.set()
    options = {"zones": ["a", "b"], "relay": [tmp_path] * 2, "leaders_per_class": 1}
    with running(tmp_path, limits=limits(), **options) as cluster, ExitStack() as stack:
        stack.callback(is_up.set)
        reader, writer = connect(cluster)
        for offset, switch in enumerate([is_up.set, is_up.clear, is_up.clear, is_up.set]):
            switch()
            reader.send_fetch({0: offset})
            writer.produce(value := bytes([offset]) * 20_000)
            assert values_in(reader.fetched()[0]) == {offset: value}
            assert is_up.is_set() or reader.leader_parts()._wal._stall.is_stalled


@pytest.mark.parametrize("wal", ["file", "object"])
def test_read_committed_gets_exactly_the_committed_records_from_every_offset(anywhere, connect, asked, wal):
    reader, _ = connect(anywhere, wal)
    first, second = Transactions(2 * next(_names) + 10**6), Transactions(2 * next(_names) + 10**6 + 1)
    abort, commit = {"is_commit": False}, {"is_commit": True}
    for end_offset, stable_offset, items in [
        (2, 0, [first.batch(b"aborted"), second.batch(b"aborted")]),
        (5, 1, [first.end(**abort), first.batch(b"3"), plain(b"4")]),
        (7, 1, [first.end(**commit), plain(b"6")]),
        (11, 10, [second.end(**abort), second.batch(b"8"), second.end(**commit), first.batch(b"open")]),
    ]:
        reader.append_together(*items)
        reader.await_tail(end_offset)
        assert reader.tail().latest.last_stable_offset == stable_offset
    from_tail = set()
    for offset in range(12):
        asked.clear()
        result = reader.read({0: offset}, 0, **COMMITTED)[0]
        assert (result.high_watermark, result.last_stable_offset) == (11, 10)
        assert values_in(result, offset) == {at: b"%d" % at for at in (3, 4, 6, 8) if at >= offset}
        from_tail |= set() if asked else {offset}
    assert from_tail >= {0, 1, 2, 5, 6, 7, 10, 11}


def test_a_commit_ends_the_wait_of_a_read_committed_consumer(one_node, connect, asked):
    reader, writer = connect(one_node)
    producer = Transactions(2 * 10**6)
    writer.append_together(producer.batch(b"0"), plain(b"1"))
    assert not reader.read({0: 0}, WAIT_MS, **COMMITTED)[0].records
    asked.clear()
    reader.send_fetch({0: 0}, **COMMITTED)
    writer.append_together(producer.end(is_commit=True))
    assert values_in(reader.fetched()[0]) == {0: b"0", 1: b"1"}
    assert not asked


def test_deleted_records_are_not_served_from_the_tail(one_node, connect):
    reader, writer = connect(one_node)
    for value in (b"0", b"1", b"2"):
        writer.produce(value)
    assert len(reader.take(0, 0, 3)) == 3
    admin = AdminClient({"bootstrap.servers": one_node.bootstrap})
    for deleted in admin.delete_records([TopicPartition(reader.topic, 0, 2)]).values():
        deleted.result(20)
    until(lambda: reader.tail().latest.log_start_offset == 2, "the feed brings the log start by itself")
    assert reader.read({0: 1})[0].error_code is ErrorCode.offset_out_of_range
    result = reader.read({0: 2})[0]
    assert (result.log_start_offset, values_in(result)) == (2, {2: b"2"})


def test_a_deletion_ends_the_wait_of_a_fetch_that_loses_its_offset(one_node, connect):
    reader, writer = connect(one_node)
    for value in (b"0", b"1"):
        writer.produce(value)
    reader.await_tail(2)
    reader.send_fetch({0: 0}, min_bytes=10_000)
    until(lambda: reader.tail()._pieces[0].is_wanted, "the fetch has counted the records")
    admin = AdminClient({"bootstrap.servers": one_node.bootstrap})
    for deleted in admin.delete_records([TopicPartition(reader.topic, 0, 1)]).values():
        deleted.result(20)
    assert reader.fetched()[0].error_code is ErrorCode.offset_out_of_range


def test_leader_epochs_are_checked_as_by_the_leader(tmp_path, connect):
    with running(tmp_path, leaders_per_class=1, limits=limits()) as cluster:
        reader, writer = connect(cluster)
        writer.produce(b"0")
        old = writer.latest().leader_epoch
        cluster.kill_leader(cluster.leader_of(reader.topic, 0))
        reader.follow({0: 1})
        until(lambda: reader.tail() and reader.tail().latest.leader_epoch > old, "the tail follows the new leader")
        new = reader.tail().latest.leader_epoch
        for end_offset in (1, 2):
            reader.await_tail(end_offset)
            for epoch, code in [(old, ErrorCode.fenced_leader_epoch), (new + 1, ErrorCode.unknown_leader_epoch)]:
                assert reader.read({0: 1}, epochs={"current_leader_epoch": epoch})[0].error_code is code
            writer.produce(b"new")
        epochs = {"current_leader_epoch": new, "last_fetched_epoch": old}
        assert values_in(reader.read({0: 1}, epochs=epochs)[0]) == {1: b"new", 2: b"new"}
        diverged = reader.read({0: 2}, epochs=epochs)[0]
        assert (diverged.diverging_epoch.end_offset, values_in(diverged)) == (1, {})


@pytest.mark.parametrize("is_followed", [False, True])
def test_a_fetch_that_lacks_min_bytes_reads_the_bucket_while_it_waits(tmp_path, connect, monkeypatch, is_followed):
    options = {"zones": ["a", "b"], "leaders_per_class": 1, "store_url": "memory://", "limits": limits()}
    with running(tmp_path, wal={"object": "object:?interval_ms=5"}, default_wal="object", **options) as cluster:
        reader, _ = connect(cluster, "object")
        if not is_followed:
            reader.in_cluster(lambda: [feed._start_over() for feed in reader.feeds._feeds.values()])
        with closing(FeedClient(cluster, reader.topic, cluster.node_of(cluster.leader_of(reader.topic, 0)))) as near:
            near.produce(b"early")
            far = next(each for each in map(cluster.gateway, range(2)) if each._peers is reader.feeds.sources.peers)
            extents, keys = far._block_cache._extents, []
            store = extents._store

            def get(key, **options):
                keys.append(key)
                return store.get(key, **options)

            monkeypatch.setattr(extents, "_store", SimpleNamespace(get=get))
            reader.send_fetch({0: 0}, min_bytes=4096)
            until(lambda: keys, "the bucket is read long before the deadline", looks=200)
            near.produce(bytes(4096))
        assert values_in(reader.fetched()[0]) == {0: b"early", 1: bytes(4096)}
        assert keys.count(keys[0]) == 1, "the response uses that read"


# A tail that lags


@pytest.fixture
def lagging(one_node, connect, hold_feeds):
    """A consumer at offset 0 of two partitions. The first has two acknowledged records, which its tail lacks."""
    reader, writer = connect(one_node)
    reader.read({0: 0, 1: 0}, WAIT_MS)
    release = hold_feeds()
    writer.produce(b"0")
    writer.produce(b"1")
    assert reader.tail().latest.high_watermark == 0
    yield reader
    reader.in_cluster(release)


@pytest.mark.parametrize("wait", [{"wait_ms": 0}, {"wait_ms": 10}, {"min_bytes": 0}], ids=str)
def test_a_fetch_that_hardly_waits_gets_all_acknowledged_records(lagging, wait):
    assert values_in(lagging.read({0: 0, 1: 0}, **wait)[0]) == {0: b"0", 1: b"1"}


@pytest.mark.parametrize(("offset", "values"), [(1, {1: b"1"}), (2, {})])
def test_an_offset_beyond_the_tail_is_not_out_of_range(lagging, offset, values):
    result = lagging.read({0: offset, 1: 0}, WAIT_MS)[0]
    assert (result.error_code, result.high_watermark, values_in(result)) == (ErrorCode.none, 2, values)


def test_an_offset_beyond_the_log_is_out_of_range(lagging):
    assert lagging.read({0: 3, 1: 0})[0].error_code is ErrorCode.offset_out_of_range


def test_the_end_offset_does_not_fall_below_that_of_list_offsets(lagging):
    assert lagging.latest().offset == 2
    assert lagging.read({0: 0, 1: 0}, WAIT_MS)[0].high_watermark == 2


def test_the_end_offset_does_not_fall_below_that_of_a_produce_response(lagging):
    assert lagging.produce(b"2") == 2
    assert lagging.read({0: 0, 1: 0}, WAIT_MS)[0].high_watermark == 3


@pytest.mark.parametrize(
    ("between", "values"),
    [(None, {}), ({1: 0}, {}), (None, {"session_epoch": 0}), (None, COMMITTED)],
    ids=["seek", "dropped and added again", "new session", "other isolation level"],
)
def test_the_end_offset_does_not_fall_below_that_of_an_earlier_fetch(lagging, between, values):
    assert lagging.read({0: 1, 1: 0})[0].high_watermark == 2
    if between is not None:
        lagging.read(between, WAIT_MS)
    assert lagging.tail().latest.high_watermark == 0
    result = lagging.read({0: 0, 1: 0}, WAIT_MS, **values)[0]
    assert (result.high_watermark, values_in(result)) == (2, {0: b"0", 1: b"1"})


# Gaps and limits


def test_the_consumers_of_a_slow_gateway_fetch_what_its_feed_has_skipped(one_node, connect, hold_feeds, asked):
    reader, writer = connect(one_node)
    written = {writer.produce(b"before"): b"before"}
    reader.await_tail(1)
    release = hold_feeds()
    written |= {writer.produce(value): value for value in (bytes([n]) * (TAILS_BYTES // 8) for n in range(3))}
    reader.in_cluster(release)
    reader.await_tail(4)
    written[writer.produce(b"after")] = b"after"
    reader.await_tail(5)
    asked.clear()
    assert reader.take(0, 4, 5) == {4: b"after"} and not asked
    assert reader.take(0, 0, 5) == written and asked


def test_a_lost_response_of_the_feed_loses_no_records(one_node, connect, hold_feeds):
    reader, writer = connect(one_node)
    publisher, release = reader.leader_parts().read.fetcher.feed.publisher, hold_feeds()
    reader.send_fetch({0: 0, 1: 0})
    writer.produce(b"0")
    reader.in_cluster(lambda: [publisher._collect(subscriber) for subscriber in publisher._subscribers.values()])
    reader.in_cluster(release)
    assert values_in(reader.fetched()[0]) == {0: b"0"}


def pinned_bytes(feeds):
    """Return the size of the buffers that the tails' batches keep in memory."""
    pieces = [piece for feed in feeds._feeds.values() for tail in feed.tails.values() for piece in tail._pieces]
    buffers = {id(view.obj): view.obj for view in (memoryview(piece.records) for piece in pieces)}
    return sum(memoryview(buffer).nbytes for buffer in buffers.values())


def test_a_batch_counts_as_the_whole_response_that_it_keeps_in_memory(anywhere, connect, hold_feeds):
    reader, writer = connect(anywhere)
    dropped, kept = bytes(TAILS_BYTES // 10), bytes(TAILS_BYTES // 8)
    for offset in range(8):
        release = hold_feeds()
        writer.produce(dropped)
        writer.produce(kept, partition=1)
        reader.in_cluster(release)
        reader.await_tail(offset + 1, partition=1)
        assert values_in(reader.read({0: 2 * offset, 1: offset})[1]) == {offset: kept}
        writer.produce(bytes(TAILS_BYTES // 3))  # too large for the feed, so the tail drops its batches
        reader.await_tail(2 * offset + 2)
        pinned, used = reader.in_cluster(lambda: (pinned_bytes(reader.feeds), reader.feeds.used_bytes))
        assert len(kept) < pinned <= used <= TAILS_BYTES
    assert reader.take(1, 0, 8) == dict.fromkeys(range(8), kept)


def test_unread_partitions_are_paused_and_unsubscribed(tmp_path, connect, monkeypatch):
    monkeypatch.setattr("raylog.protocol.internal.publisher._UNUSED_S", 2.0)
    with running(tmp_path, leaders_per_class=1, limits=limits(plan_s_max=0.2)) as cluster:
        reader, writer = connect(cluster)
        publisher, producer = reader.leader_parts().read.fetcher.feed.publisher, Transactions(10**6)
        writer.append_together(producer.batch(b"x"))

        def cursors():
            return reader.in_cluster(lambda: [each for own in publisher._cursors.values() for each in own])

        def is_paused():
            writer.produce(b"x")
            assert not reader.read({0: 0}, WAIT_MS, **COMMITTED)[0].records
            return [(each.key[1], each.wants_records) for each in cursors()] == [(0, False)]

        def is_resumed():
            reader.follow({0: writer.latest().offset})
            reader.read({0: writer.produce(b"x")})
            return any(each.wants_records for each in cursors())

        until(is_paused, "the blocked partition brings only offsets, and the dropped one nothing")
        writer.append_together(producer.end(is_commit=True))
        end_offset = writer.latest().offset
        assert reader.take(0, 0, end_offset, **COMMITTED) == dict.fromkeys(range(end_offset - 1), b"x")
        until(is_resumed, "the pause ends")
        until(lambda: writer.produce(b"x") and not reader.tail(), "a consumer that has stopped loses its tail")
        until(lambda: not publisher.partitions, "the leader forgets the subscription")
        assert values_in(reader.read({0: end_offset})[0])[end_offset] == b"x"


# Rounds


@pytest.fixture
def cores(monkeypatch):
    """Make every role measure this CPU load, and regard its WAL as slow enough for rounds."""
    load, init = [0.0], Pace.__init__
    monkeypatch.setattr(Pace, "note_write", lambda self, seconds: None)
    monkeypatch.setattr(
        Pace, "__init__", lambda self, limits, clock, _: init(self, limits, clock, lambda: load[0] * clock.monotonic())
    )
    return load


def test_with_spare_cpu_time_no_record_waits_for_a_round(tmp_path, connect, cores):
    cores[0] = 0.2
    with running(tmp_path, leaders_per_class=1, limits=limits(rounds=RoundLimits(length_ms_max=3.6e6))) as cluster:
        reader, writer = connect(cluster)
        for offset in range(20):
            reader.send_fetch({0: offset})
            writer.produce(b"x")
            assert values_in(reader.fetched()[0]) == {offset: b"x"}


def test_a_busy_gateway_gives_each_consumer_one_response_per_round(tmp_path, connect, cores, monkeypatch):
    cores[0] = 1.0
    with running(tmp_path, leaders_per_class=2, limits=limits()) as cluster:
        reader, writer = connect(cluster)
        feeds = reader.feeds
        assert len(feeds._feeds) == 2
        until(lambda: reader.in_cluster(feeds.sources.pace.wanted_gap_s), "the gateway is busy")
        monkeypatch.setattr(feeds._round, "request", lambda: None)  # the test ends the rounds

        def arrived():
            arrivals = [arrival for feed in feeds._feeds.values() for arrival in feed._arrived]
            return {update.key[1]: update.high_watermark for arrival in arrivals for update in arrival.updates}

        for start in (0, 3):
            reader.send_fetch({0: start, 1: start})
            for partition in (0, 1) * 3:
                writer.produce(b"x", partition)
            until(lambda: reader.in_cluster(arrived) == {0: start + 3, 1: start + 3}, "all updates wait")  # noqa: B023
            reader.in_cluster(feeds._round.run_now)
            expected = dict.fromkeys(range(start, start + 3), b"x")
            assert [values_in(result) for result in reader.fetched().values()] == [expected, expected]
