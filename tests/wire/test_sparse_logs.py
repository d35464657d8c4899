"""Consumers read a copy of a compacted log as they would read its source, wherever the leader keeps the batches."""

from contextlib import closing
from dataclasses import replace
from itertools import pairwise
from random import Random

import pytest
from kio.schema.errors import ErrorCode

from raylog.model.limits import Limits
from raylog.model.limits.leader import CompactionLimits, IndexLimits
from raylog.partition.copied import next_batches
from raylog.protocol.batches.batch import HEADER_BYTES, TRANSACTIONAL, emptied, headers, read_header, with_records
from raylog.protocol.batches.compression import GZIP
from raylog.protocol.batches.markers import EndMarker, encode_marker
from raylog.protocol.batches.records import Record, compressed, decode_records, encode_batch
from raylog.protocol.values import ms
from tests.harness.cleaned_logs import consumed
from tests.harness.cluster import running
from tests.harness.group_connection import Connection
from tests.harness.load import assert_eventually
from tests.harness.log_reader import whole_log
from tests.harness.offset_gaps import skip_to
from tests.wire.conftest import topic_maker
from tests.wire.links.conftest import link_topics

FAR = 1 << 33
"""A gap of this length has several fillers."""
LIMITS = Limits(
    index=IndexLimits(seal_rows=1, partition_rows=1, page_entries_max=3),
    compaction=CompactionLimits(interval_s=3600, run_bytes_min=1),
)
ABORTING = {"producer_id": 9, "producer_epoch": 0, "base_sequence": 0, "attributes": TRANSACTIONAL}


def batch(offset, removed=0, **fields):
    """Return a compressed batch of two records, after which log compaction has ``removed`` others."""
    records = [Record(key=b"k", value=Random(offset).randbytes(1000) * 2, timestamp_ms=2 * 10**12)] * 2
    whole = compressed(encode_batch(records, base_offset=offset, **fields), GZIP)
    return with_records(replace(read_header(whole), last_offset_delta=1 + removed), whole[HEADER_BYTES:])[0]


def empty(offset, producer_id):
    return emptied(read_header(batch(offset, producer_id=producer_id, producer_epoch=0, base_sequence=5)))


def abort_marker(offset):
    return offset.to_bytes(8) + encode_marker(EndMarker(9, 0, 0, is_commit=False), 2 * 10**12)[8:]


SOURCE = [
    batch(0, removed=3),
    batch(5, removed=1),
    batch(8, **ABORTING),
    abort_marker(10),
    batch(11),
    empty(20, producer_id=7),
    batch(30, removed=2),
    batch(40),
    empty(42, producer_id=8),
    batch(FAR, removed=1),
    batch(FAR + 3),
    batch(2 * FAR),
]
OFFSETS = [record.offset for each in SOURCE for record in decode_records(each)]
END = OFFSETS[-1] + 1
TWO_BATCHES_BYTES = 2 * max(map(len, SOURCE)) + HEADER_BYTES


def copy(cluster, topic, batches):
    """Append batches as a link does. With an object WAL, each batch and each gap has runs of its own."""
    for each in batches:
        parts = cluster.leader(cluster.leader_of(topic, 0))._parts
        hosted = parts.partitions.find(topic, 0)
        if hosted.core.log_end_offset < read_header(each).base_offset:
            skip_to(cluster, topic, read_header(each).base_offset)
        cluster.run(append(parts.write, hosted, each))


async def append(write, hosted, records):
    write.appender.append_copied(hosted, records, list(next_batches(records, from_offset=0, end_offset=0)))
    await write.acks.wait(write.appender.last_lsn, 0)


def fetch(connection, topic, offsets, part_bytes=1 << 20, **fields):
    """Return the response for each partition, once none has an error."""
    parts = tuple(
        connection.part(1, 12, "FetchPartition", partition=number, fetch_offset=offset, partition_max_bytes=part_bytes)
        for number, offset in enumerate(offsets)
    )
    topics = (connection.part(1, 12, "FetchTopic", topic=topic, partitions=parts),)
    fields = {"max_wait": ms(10_000), "min_bytes": 1, "forgotten_topics_data": (), "topics": topics, **fields}
    while True:
        found = connection.ask(1, 12, "Fetch", **fields).responses[0].partitions
        if all(each.error_code is ErrorCode.none for each in found):
            return found


def split(records):
    return [bytes(records[each.position : each.end]) for each in headers(records or b"")]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running(tmp_path_factory.mktemp("sparse"), limits=LIMITS) as cluster:
        yield cluster


@pytest.fixture(
    scope="module",
    params=[
        "tail cache",
        *(pytest.param(each, marks=pytest.mark.long) for each in ("bucket", "both", "pages", "far bucket", "far tail")),
    ],
)
def log(request, tmp_path_factory):
    """A copy of ``SOURCE``, as the addresses of the brokers and the topic."""
    place = request.param
    options = {"zones": ("east", "west")} if "far" in place else {}
    with running(tmp_path_factory.mktemp("sparse"), limits=LIMITS, **options) as cluster:
        topic = topic_maker(cluster)(1, raylog_wal="file" if "tail" in place else "object")
        with closing(Connection(cluster.bootstrap)) as connection:
            fetch(connection, topic, [0], min_bytes=0)
            stored = {"bucket": len(SOURCE), "both": 7}.get(place, 0)
            copy(cluster, topic, SOURCE[:stored])
            if stored:
                cluster.kill_leader(leader_id := cluster.leader_of(topic, 0))
                cluster.restart_leader(leader_id)
                fetch(connection, topic, [0])
            copy(cluster, topic, SOURCE[stored:])
        if place == "pages":
            cluster.run(seal(cluster.leader(cluster.leader_of(topic, 0))._parts, topic))
        yield cluster.addresses, topic


async def seal(parts, topic):
    await parts.checkpoints.write()
    await parts.maintenance.compaction.run_due_jobs()
    assert parts.partitions.find(topic, 0).core.index.sealed is not None


@pytest.mark.parametrize("part_bytes", [TWO_BATCHES_BYTES, 1 << 20])
def test_a_consumer_that_resumes_after_its_last_record_gets_a_new_one_from_every_fetch(log, part_bytes):
    addresses, topic = log
    for address in addresses:
        with closing(Connection(address)) as connection:
            for last, following in pairwise([-1, *OFFSETS]):
                (found,) = fetch(connection, topic, [last + 1], part_bytes)
                offsets = [record.offset for each in split(found.records) for record in decode_records(each)]
                assert following in offsets
                assert len(found.records) <= part_bytes
                assert (0, 0) not in pairwise(each.record_count for each in headers(found.records))


@pytest.mark.parametrize("limit", ["part_bytes", "max_bytes"])
@pytest.mark.parametrize("limit_bytes", [1, 100, 1500, 1 << 20])
def test_a_consumer_gets_the_batches_of_the_source_and_records_in_every_response(log, limit, limit_bytes):
    addresses, topic = log
    for address in addresses:
        offset, batches = 0, []
        with closing(Connection(address)) as connection:
            while offset < END:
                (found,) = fetch(connection, topic, [offset], **{limit: limit_bytes})
                filled = sum(each.record_count > 0 for each in headers(found.records))
                assert filled == 1 or (filled and len(found.records) <= limit_bytes)
                batches += split(found.records)
                offset = read_header(batches[-1]).last_offset + 1
        assert [(each[:8], each[16:]) for each in batches] == [(each[:8], each[16:]) for each in SOURCE]


def test_a_continued_response_lists_the_aborted_transactions_of_all_its_batches(log):
    addresses, topic = log
    with closing(Connection(addresses[-1])) as connection:
        (found,) = fetch(connection, topic, [7], TWO_BATCHES_BYTES, isolation_level=1)
    assert 8 in [each.base_offset for each in headers(found.records)]
    assert [each.first_offset for each in found.aborted_transactions] == [8]
    assert 8 not in [record.offset for record in consumed(split(found.records), found.aborted_transactions)]


@pytest.mark.long
def test_a_consumer_reaches_the_end_of_a_log_that_ends_with_a_gap(cluster):
    topic = topic_maker(cluster)(1)
    with closing(Connection(cluster.bootstrap)) as connection:
        fetch(connection, topic, [0], min_bytes=0)
        skip_to(cluster, topic, 1 << 43)
        (found,) = fetch(connection, topic, [0], 1)
    assert [each.last_offset + 1 for each in headers(found.records)] == [1 << 43]


@pytest.mark.long
def test_a_continued_response_leaves_later_partitions_only_the_rest_of_the_limit(cluster):
    topic = topic_maker(cluster)(2, raylog_wal="object")
    with closing(Connection(cluster.bootstrap)) as connection:
        fetch(connection, topic, [0, 0], min_bytes=0)
        copy(cluster, topic, [batch(10)])
        parts = cluster.leader(cluster.leader_of(topic, 1))._parts
        cluster.run(append(parts.write, parts.partitions.find(topic, 1), encode_batch([Record(value=b"small")])))
        first, second = fetch(connection, topic, [0, 0], max_bytes=500)
    assert ([each.base_offset for each in headers(first.records)], split(second.records)) == ([10], [])


@pytest.mark.long
def test_a_link_does_not_take_a_filled_gap_for_log_compaction(cluster, tmp_path):
    """It would commit the aborted records before the gap."""
    topic = topic_maker(cluster)(1, cleanup_policy="compact")
    with closing(Connection(cluster.bootstrap)) as connection:
        fetch(connection, topic, [0], min_bytes=0)
    copy(cluster, topic, SOURCE)
    with running(tmp_path, seed=2) as target, closing(Connection(target.bootstrap)) as connection:
        link_topics(target, cluster.bootstrap, topic, settings={"client.id": "own"})
        assert_eventually(lambda: fetch(connection, topic, [0])[0].high_watermark == END, "the copy is complete")
        found = whole_log(target.bootstrap, topic, [0], isolation_level="read_committed")
        assert [each.offset() for each in found] == [each for each in OFFSETS if each not in (8, 9, 10)]
        core = target.leader(target.leader_of(topic, 0))._parts.partitions.find(topic, 0).core
        assert core.knows(7) and core.knows(8)
