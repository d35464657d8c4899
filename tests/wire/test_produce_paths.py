"""Real clients on the default produce path, in three zones. Requests are priced at zero, so every batch for another
zone is uploaded."""

import asyncio
import json
from collections import Counter
from itertools import product

import pytest
from confluent_kafka import TIMESTAMP_LOG_APPEND_TIME, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec

from raylog.cli.main import run
from raylog.model.crossings import Cause
from raylog.model.limits import Limits
from raylog.model.limits.leader import CompactionLimits
from tests.harness.cluster import PATIENCE_S, running
from tests.harness.load import until
from tests.harness.log_reader import whole_log
from tests.wire.test_bucket_reads import as_row, planned, read, with_store

pytestmark = pytest.mark.long

ZONES = ("east", "middle", "west")
PARTITIONS = range(len(ZONES))
FREE_REQUESTS = {"raylog.price.writes.1000": "0", "raylog.price.reads.1000": "0"}
LIMITS = Limits(compaction=CompactionLimits(interval_s=3600.0, cleaning_bytes=1, sources_max=4, fan_in=2))
"""Jobs run when a test says so."""
LOG_APPEND_TIME = {"message.timestamp.type": "LogAppendTime"}
COMPACTED = {"cleanup.policy": "compact"}
ROUNDS = 6


@pytest.fixture
def cluster(tmp_path):
    options = {"default_wal": "object", "broker_configs": FREE_REQUESTS, "limits": LIMITS}
    with running(tmp_path, zones=ZONES, leaders_per_class=len(ZONES), **options) as made:
        yield made


def create(cluster, configs):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.create_topics([NewTopic("t", len(PARTITIONS), config=configs)])["t"].result(PATIENCE_S)


def producer_in(cluster, zone, **settings):
    config = {"bootstrap.servers": cluster.addresses[zone], "client.id": f"app,zone={ZONES[zone]}"}
    return Producer(config | {name.replace("_", "."): value for name, value in settings.items()})


def fill(cluster):
    """Write each key once per round to each partition, from two zones. Returns the timestamps that the producers were
    told."""
    told = {}

    def delivered(error, message):
        assert error is None
        told[message.partition(), message.offset()] = message.timestamp()[1]

    producers = [producer_in(cluster, 0, enable_idempotence=True), producer_in(cluster, 1, compression_type="lz4")]
    for number in range(ROUNDS):
        producer = producers[number % 2]
        for partition, key in product(PARTITIONS, (b"a", b"b")):
            producer.produce("t", b"%d" % number * 200, key, partition, on_delivery=delivered, timestamp=1000 + number)
        assert producer.flush(PATIENCE_S) == 0
    return told


def consumed(cluster, zone, **settings):
    client_id = f"reader,zone={ZONES[zone]}"
    messages = whole_log(cluster.addresses[zone], "t", PARTITIONS, client_id=client_id, check_crcs=True, **settings)
    return sorted(messages, key=lambda message: (message.partition(), message.offset()))


def rows_in_bucket(cluster):
    async def rows(store):
        return await read(store, await planned(store, "t"))

    return with_store(cluster, rows)


def uploaded_rows(cluster):
    hosted = [
        one for leader in cluster.leader_ids for one in cluster.leader(leader)._parts.partitions.of_topic("t").values()
    ]
    return sum(row.is_upload for one in hosted for row in one.core.index)


def causes(cluster):
    """The causes for which produced batches have crossed zones."""
    tallies = [cluster.gateway(zone)._leaders.crossings for zone in range(len(ZONES))]
    counted = sum(
        (window for tally in tallies for window in (tally._current, *(w for _, w in tally._windows))), Counter()
    )
    return {cause for cause, _, _ in counted if cause.startswith("produce")}


async def run_jobs(cluster):
    async def of_leader(parts):
        await parts.flush.flusher.flush()
        await parts.checkpoints.write()
        while await parts.maintenance.compaction.run_due_jobs():
            pass

    await asyncio.gather(*(of_leader(cluster.leader(leader)._parts) for leader in cluster.leader_ids))


def test_every_reader_sees_the_log_append_time_that_the_producer_was_told(cluster):
    create(cluster, LOG_APPEND_TIME)
    told = fill(cluster)
    assert min(told.values()) > 10**12 and uploaded_rows(cluster) and not causes(cluster)

    def check():
        for zone in range(len(ZONES)):
            seen = {(one.partition(), one.offset()): one.timestamp() for one in consumed(cluster, zone)}
            assert seen == {place: (TIMESTAMP_LOG_APPEND_TIME, time_ms) for place, time_ms in told.items()}
        assert {(row["partition"], row["offset"]): row["timestamp"] for row in rows_in_bucket(cluster)} == told
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap})  # an earlier one has stale leader epochs
        for (partition, _), time_ms in told.items():
            (listed,) = admin.list_offsets({TopicPartition("t", partition): OffsetSpec.for_timestamp(time_ms)}).values()
            first = min(offset for (own, offset), at_ms in told.items() if own == partition and at_ms >= time_ms)
            assert (listed.result(PATIENCE_S).offset, listed.result().timestamp) == (first, time_ms)

    check()
    moved = {("t", partition): cluster.leader_of("t", (partition + 1) % len(PARTITIONS)) for partition in PARTITIONS}
    cluster.move(moved)
    check()
    before = uploaded_rows(cluster)
    cluster.run(run_jobs(cluster))
    assert uploaded_rows(cluster) < before
    check()


@pytest.mark.parametrize("configs", [COMPACTED, COMPACTED | LOG_APPEND_TIME], ids=["CreateTime", "LogAppendTime"])
def test_the_cleaner_keeps_the_last_uploaded_record_of_each_key(cluster, configs, capsys):
    create(cluster, configs)
    told = fill(cluster)
    assert uploaded_rows(cluster) and not causes(cluster)
    cluster.run(run_jobs(cluster))
    rows = [as_row(message) for message in consumed(cluster, 2)]
    last = b"%d" % (ROUNDS - 1) * 200
    assert [(row["key"], row["value"]) for row in rows] == [(b"a", last), (b"b", last)] * len(PARTITIONS)
    assert all(row["timestamp"] == told[row["partition"], row["offset"]] for row in rows)
    assert rows_in_bucket(cluster) == rows
    capsys.readouterr()
    assert run(["store", "check", "--store", cluster.store_url, "--verify", "--json"]) == 0
    assert not json.loads(capsys.readouterr().out)["problems"]


@pytest.mark.parametrize(
    ("configs", "code"),
    [
        (COMPACTED, KafkaError.INVALID_RECORD),
        ({"message.timestamp.before.max.ms": "60000"}, KafkaError.INVALID_TIMESTAMP),
    ],
)
def test_a_record_that_the_topic_does_not_allow_is_refused_from_every_zone(cluster, configs, code):
    create(cluster, configs)
    producer, errors = producer_in(cluster, 0), []
    for partition in PARTITIONS:
        producer.produce(
            "t", b"old, no key", partition=partition, timestamp=1, on_delivery=lambda error, _: errors.append(error)
        )
    assert producer.flush(PATIENCE_S) == 0
    assert [error.code() for error in errors] == [code] * len(PARTITIONS)
    for partition in PARTITIONS:
        producer.produce("t", b"fine", b"key", partition)
    assert producer.flush(PATIENCE_S) == 0
    assert [message.value() for message in consumed(cluster, 1)] == [b"fine"] * len(PARTITIONS)
    assert uploaded_rows(cluster) == len(PARTITIONS) - 1


def test_records_sent_with_acks_0_are_uploaded_and_keep_their_order(cluster):
    create(cluster, {})
    producer = producer_in(cluster, 0, acks=0, batch_num_messages=3)
    values = [b"%d" % number for number in range(30)]
    for value, partition in product(values, PARTITIONS):
        producer.produce("t", value, partition=partition)
    assert producer.flush(PATIENCE_S) == 0
    until(lambda: [one.value() for one in consumed(cluster, 2)] == values * len(PARTITIONS), "all records have arrived")
    assert uploaded_rows(cluster) and not causes(cluster)


def test_uploaded_transactions_commit_and_abort(cluster):
    create(cluster, LOG_APPEND_TIME)
    producer = producer_in(cluster, 0, transactional_id="payer")
    producer.init_transactions(PATIENCE_S)
    for value, end in ((b"1", "commit"), (b"2", "abort"), (b"3", "commit")):
        producer.begin_transaction()
        for partition in PARTITIONS:
            producer.produce("t", value, partition=partition)
        assert producer.flush(PATIENCE_S) == 0
        getattr(producer, f"{end}_transaction")(PATIENCE_S)
    until(
        lambda: [one.value() for one in consumed(cluster, 1, isolation_level="read_committed")] == [b"1", b"3"] * 3,
        "the committed records are visible",
    )
    assert uploaded_rows(cluster) and not causes(cluster)


@pytest.mark.parametrize(
    ("configs", "cause"),
    [({"raylog.produce.path": "leader"}, Cause.PRODUCE_SETTING), ({"raylog.wal": "file"}, Cause.PRODUCE_WAL)],
)
def test_batches_that_cross_are_counted_with_their_cause(cluster, configs, cause):
    create(cluster, configs)
    fill(cluster)
    assert causes(cluster) == {cause} and not uploaded_rows(cluster)


def test_uploads_continue_after_the_buckets_clock_has_jumped(cluster):
    create(cluster, {})
    fill(cluster)
    before = uploaded_rows(cluster)
    for gateway in cluster._running.gateways:
        clock = gateway._upload_writer.store_clock
        if clock._reading is not None:
            clock._reading = clock._reading._replace(store_ms=clock._reading.store_ms - 86_400_000)
    fill(cluster)
    assert len(consumed(cluster, 0)) == 2 * ROUNDS * 2 * len(PARTITIONS)
    assert uploaded_rows(cluster) > before > 0
