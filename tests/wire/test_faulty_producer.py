"""A real consumer gets every acknowledged record, whatever a faulty producer sends in between."""

from contextlib import closing
from dataclasses import replace
from datetime import timedelta
from itertools import product

import pytest
from confluent_kafka import Consumer, TopicPartition
from kio.schema.errors import ErrorCode

from raylog.model.runtime.clock import SystemClock
from raylog.partition import record_checks
from raylog.protocol.batches.compression import CODEC_NAMES, NONE, ZSTD
from raylog.protocol.batches.records import Record, compressed, encode_batch
from tests.harness.damaged_batches import MISFRAMED, MISNUMBERED, UNREADABLE, damaged
from tests.harness.group_connection import Connection

pytestmark = pytest.mark.long


def write(connection, topic, batch):
    return result_of(connection, topic, batch).error_code


def result_of(connection, topic, batch):
    part = connection.part(0, 9, "PartitionProduceData", index=0, records=batch)
    data = connection.part(0, 9, "TopicProduceData", name=topic, partition_data=(part,))
    response = connection.ask(0, 9, "Produce", acks=-1, timeout=timedelta(seconds=20), topic_data=(data,))
    return response.responses[0].partition_responses[0]


@pytest.mark.parametrize("wal", ["file", "object"])
def test_a_consumer_reads_to_the_end(shared_cluster, new_topic, wal):
    topic = new_topic(1, raylog_wal=wal)
    batch = encode_batch([Record(key=b"k", value=b"v", timestamp_ms=SystemClock().wall_ms())] * 4)
    for codec, damage in product(CODEC_NAMES, (*UNREADABLE, *MISFRAMED, *MISNUMBERED, None)):
        with closing(Connection(shared_cluster.bootstrap)) as connection:
            error = write(connection, topic, damaged(batch, damage, codec) if damage else compressed(batch, codec))
        is_stored = damage in (None, *MISFRAMED) or (damage in MISNUMBERED and codec == NONE)
        assert error is (ErrorCode.none if is_stored else ErrorCode.invalid_record), (codec, damage)
    count = 4 * (len(CODEC_NAMES) * (1 + len(MISFRAMED)) + len(MISNUMBERED))
    settings = {"bootstrap.servers": shared_cluster.bootstrap, "group.id": topic, "enable.auto.commit": False}
    with closing(Consumer(settings)) as consumer:
        consumer.assign([TopicPartition(topic, 0, 0)])
        assert [(each.offset(), each.value()) for each in consumer.consume(count, 30)] == [
            (n, b"v") for n in range(count)
        ]


@pytest.mark.parametrize("wal", ["file", "object"])
@pytest.mark.parametrize("codec", ["producer", "lz4"])
def test_a_leader_applies_its_topics_rules_without_expanding_whole_batches(
    shared_cluster, new_topic, monkeypatch, wal, codec
):
    monkeypatch.delattr(record_checks, "scan_batch")
    rules = {"cleanup_policy": "compact", "message_timestamp_before_max_ms": "3600000"}
    topic = new_topic(1, raylog_wal=wal, compression_type=codec, **rules)
    good = Record(key=b"k", value=b"v", timestamp_ms=SystemClock().wall_ms())
    large, untimed = replace(good, value=bytes(10 << 20)), replace(good, timestamp_ms=-1)
    keyless, old = replace(good, key=None), replace(good, timestamp_ms=5)
    with closing(Connection(shared_cluster.bootstrap)) as connection:
        for records, error, places in (
            ([good, untimed], ErrorCode.none, []),
            ([good, large], ErrorCode.none, []),
            ([good, keyless], ErrorCode.invalid_record, [1]),
            ([keyless, good, old], ErrorCode.invalid_timestamp, [0, 2]),
            ([good, keyless, large], ErrorCode.invalid_record, [1]),
            ([large, keyless], ErrorCode.invalid_record, []),
            ([large, old], ErrorCode.invalid_timestamp, []),
        ):
            result = result_of(connection, topic, compressed(encode_batch(records), ZSTD))
            assert (result.error_code, [each.batch_index for each in result.record_errors]) == (error, places)
