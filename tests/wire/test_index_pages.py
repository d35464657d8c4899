"""Clients and readers of the bucket get the same records whether a partition's index rows are open or in pages."""

from dataclasses import replace
from random import Random
from struct import iter_unpack

import pytest
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, OffsetSpec

from raylog.backup.check import check_bucket
from raylog.bucket.log_range import log_range, splits
from raylog.bucket.source import Source
from raylog.bucket.split_reader import SplitReader
from raylog.deletion.collector import collect_garbage
from raylog.export.copier import StoreCopier
from raylog.export.export_folder import ExportFolder
from raylog.export.export_run import ExportRun
from raylog.export.exporter import Exporter
from raylog.model.limits.leader import CompactionLimits, IndexLimits, LeaderLimits
from raylog.model.limits.storage import GarbageLimits, LogLimits
from raylog.model.runtime.logs import role_logger
from raylog.storage.keys import SEGMENTS_PREFIX, segment_key
from tests.harness.cluster import PATIENCE_S
from tests.harness.load import assert_eventually, until
from tests.harness.log_reader import whole_log
from tests.harness.standby import OFTEN, done, ends
from tests.harness.transactions import transactional, wait_for_markers
from tests.unit.export.samples import offsets

TOPIC = "ledger"
HOUR_MS = 3_600_000
LIMITS = replace(
    OFTEN,
    index=IndexLimits(seal_rows=1, partition_rows=2, page_entries_max=2, mergeable_rows_max=0, cache_bytes=0),
    compaction=CompactionLimits(interval_s=3600.0, cleaning_bytes=1, sources_max=4, levels_max=1, expiring_s=0.0),
    leader=LeaderLimits(plan_run_bytes_max=200),
)
"""Jobs run only when a test triggers them. Each batch of records keeps its own row, and a page has two entries."""
NO_GRACE = replace(LIMITS, garbage=GarbageLimits(grace_s=1e-6), log=LogLimits(trim_grace_s=1e-6))
OPTIONS = {"wal": {"object": "object:?interval_ms=1"}, "default_wal": "object", "limits": LIMITS}


class Ledger:
    """A topic with one partition, and the records that were written to it."""

    def __init__(self, cluster):
        self.cluster, self.store = cluster, cluster._running._store
        self.tools = {"clock": cluster.clock, "rng": Random(1)}
        assert not cluster.create_topic(TOPIC, 1, {"retention.ms": "-1", "segment.ms": "1"}).error_code
        self.written, self.aborted, self.timestamps = {}, set(), {}
        """The values and timestamps by offset, and the offsets of aborted records."""
        self.began_ms = cluster.clock.wall_ms() - 100 * HOUR_MS
        self._rng = Random(1)
        self._plain = Producer({"bootstrap.servers": cluster.bootstrap, "linger.ms": 1000})
        self._payer = transactional(cluster.bootstrap, **{"linger.ms": 1000, "retry.backoff.ms": 5})
        for producer in self._plain, self._payer:
            producer.list_topics(TOPIC, PATIENCE_S)

    def fill(self, transactions=3):
        """Write transactions that span several pages, of which every other one is aborted, and run the due jobs."""
        for number in range(transactions):
            self._payer.begin_transaction()
            own = [self._write(producer) for producer in (self._payer, self._plain, self._plain, self._payer)]
            if number % 2:
                self._payer.commit_transaction(PATIENCE_S)
            else:
                self._payer.abort_transaction(PATIENCE_S)
                self.aborted.update(own[0], own[-1])
            self._write(self._plain)
        wait_for_markers(self.cluster.bootstrap)
        self.maintain()

    def _write(self, producer):
        """Write three records, with timestamps about an hour apart and out of order. Return their offsets."""
        delivered = []
        for _ in range(3):
            time_ms = self.began_ms + (len(self.written) + self._rng.randrange(6)) * HOUR_MS
            value, key = self._rng.randbytes(50), b"%d" % self._rng.randrange(8)
            producer.produce(TOPIC, value, key, timestamp=time_ms, on_delivery=lambda *each: delivered.append(each))
        assert producer.flush(PATIENCE_S) == 0 and not any(error for error, _ in delivered)
        for _, message in delivered:
            self.written[message.offset()], self.timestamps[message.offset()] = message.value(), message.timestamp()[1]
        return [message.offset() for _, message in delivered]

    @property
    def parts(self):
        return self.cluster.leader(self.cluster.leader_of(TOPIC, 0))._parts

    @property
    def core(self):
        (core,) = (hosted.core for hosted in list(self.parts.partitions) if hosted.topic_name == TOPIC)
        return core

    @property
    def root(self):
        return self.core.index.sealed

    def maintain(self):
        parts = self.parts
        self.cluster.run(parts.checkpoints.write())
        while self.cluster.run(parts.maintenance.compaction.run_due_jobs()):
            pass

    def configure(self, name, value, is_applied):
        entry = ConfigEntry(name, str(value), incremental_operation=AlterConfigOpType.SET)
        done(self.cluster, "incremental_alter_configs", [ConfigResource("topic", TOPIC, incremental_configs=[entry])])
        until(lambda: is_applied(self.core.config), "the leader has the setting")

    def collect(self):
        """Delete all garbage, and check that the bucket still has everything that it needs."""
        cluster = self.cluster
        for leader_id in cluster.leader_ids:
            cluster.run(cluster.leader(leader_id)._parts.checkpoints.write())
        led = cluster._running.controller._controller.led_partitions()
        cluster.run(collect_garbage(self.store, led=led, limits=NO_GRACE, logger=role_logger("test"), **self.tools))
        report = cluster.run(check_bucket(self.store, verify=True, step=lambda *_: None, **self.tools))
        assert not report.problems

    def segments(self):
        async def listed():
            return {found.key async for found in self.store.list(SEGMENTS_PREFIX)}

        return self.cluster.run(listed())

    def source(self):
        source = Source(self.store, limits=LIMITS.log, **self.tools)
        self.cluster.run(source.refresh_metadata())
        return source

    def expected(self, start=0, *, read_committed=True):
        hidden = self.aborted if read_committed else ()
        return [(at, value) for at, value in sorted(self.written.items()) if at >= start and at not in hidden]

    def offset_since(self, time_ms, start=0):
        """Return the first offset with at least this timestamp. Transaction markers are newer than all records."""
        markers = set(range(start, self.core.high_watermark)) - self.written.keys()
        return min(markers | {at for at, own_ms in self.timestamps.items() if at >= start and own_ms >= time_ms})

    def check(self, *starts, cluster=None):
        """Check what a read_committed consumer gets from each of these offsets on."""
        for start in starts:
            assert consumed(cluster or self.cluster, start) == self.expected(start)

    def check_times(self, start=0):
        consumer = Consumer({"bootstrap.servers": self.cluster.bootstrap, "group.id": "unused"})
        for time_ms in sorted(set(self.timestamps.values())):
            (found,) = consumer.offsets_for_times([TopicPartition(TOPIC, 0, time_ms)], PATIENCE_S)
            assert found.offset == self.offset_since(time_ms, start)
        consumer.close()


def consumed(cluster, start, isolation="read_committed"):
    settings = {"enable.partition.eof": True, "auto.offset.reset": "error", "enable.auto.commit": False}
    settings |= {"isolation.level": isolation, "fetch.wait.max.ms": 10}
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "unused", **settings})
    consumer.assign([TopicPartition(TOPIC, 0, start)])
    found = []
    while (message := consumer.poll(PATIENCE_S)) is not None and message.error() is None:
        found.append((message.offset(), message.value()))
    consumer.close()
    assert message is not None and message.error().code() == KafkaError._PARTITION_EOF
    return found


@pytest.fixture
def ledger(make_cluster, tmp_path):
    made = Ledger(make_cluster(tmp_path / "cluster", **OPTIONS))
    made.fill()
    assert made.root.height >= 3 and made.root.last_offset > 30
    return made


def test_consumers_read_sealed_records_and_skip_aborted_ones(ledger):
    ledger.collect()
    ledger.check(0, 4, 10, 20, ledger.root.last_offset, ledger.root.last_offset + 1)
    assert consumed(ledger.cluster, 0, "read_uncommitted") == ledger.expected(read_committed=False)
    ledger.check_times()


@pytest.mark.long
def test_pages_survive_a_crash_and_a_move(ledger):
    cluster, root = ledger.cluster, ledger.root
    first = cluster.leader_of(TOPIC, 0)
    cluster.kill_leader(first)
    ledger.check(0, 10)
    (other,) = set(cluster.leader_ids) - {first}
    cluster.move({(TOPIC, 0): other})
    ledger.collect()
    ledger.check(0, 10)
    assert ledger.root == root
    ledger.fill(2)
    assert ledger.root.last_offset > root.last_offset
    ledger.collect()
    cluster.kill_leader(other)
    ledger.check(0, root.last_offset)
    ledger.check_times()


@pytest.mark.long
def test_records_are_deleted_up_to_an_offset_in_the_pages(ledger):
    ledger.collect()
    before = ledger.segments()
    for start in 7, 20, 36:
        assert ledger.core.index.is_sealed(start)
        done(ledger.cluster, "delete_records", [TopicPartition(TOPIC, 0, start)])
        for _ in "sealed", "unsealed":
            ledger.collect()
            ledger.check(start)
            ledger.check_times(start)
            ledger.maintain()
        assert not ledger.core.index.is_sealed(start)
    assert before - ledger.segments()


def retain(ledger):
    """Apply retention until it deletes no more, and return the log start offset."""
    while ledger.cluster.run(ledger.parts.maintenance.retention.enforce()):
        pass
    (found,) = done(ledger.cluster, "list_offsets", {TopicPartition(TOPIC, 0): OffsetSpec.earliest()})
    return found.offset


def rows_of(ledger):
    async def read(core, pages):
        rows, offset = [], core.log_start_offset
        while offset < core.high_watermark:
            rows += await pages.rows(core, offset, core.high_watermark, 1 << 20)
            offset = rows[-1].last_offset + 1
        return rows

    return ledger.cluster.run(read(ledger.core, ledger.parts.read.batches.pages))


@pytest.mark.long
@pytest.mark.parametrize("is_restarted", [False, True])
def test_retention_by_time_stops_at_the_first_unexpired_row_in_the_pages(ledger, is_restarted):
    """A restarted leader must verify the age of records whose objects are recent."""
    if is_restarted:
        ledger.cluster.kill_leader(ledger.cluster.leader_of(TOPIC, 0))
        ledger.check(0)
    rows = rows_of(ledger)
    old_ms = rows[2].max_timestamp_ms - HOUR_MS // 2
    start = next(row.first_offset for row in rows if row.max_timestamp_ms >= old_ms)
    assert ledger.root.first_offset < start < ledger.root.last_offset
    ledger.configure("retention.ms", ledger.cluster.clock.wall_ms() - old_ms, lambda config: config.retention_ms > 0)
    assert retain(ledger) == start
    ledger.maintain()
    assert retain(ledger) == start
    ledger.collect()
    ledger.check(start)


@pytest.mark.long
def test_retention_by_size_keeps_exactly_the_newest_bytes(ledger):
    rows, root = rows_of(ledger), ledger.root
    for first in 5, 6, 12, len(rows) - 1:
        size_bytes, start = sum(row.size_bytes for row in rows[first:]), rows[first].first_offset
        ledger.configure("retention.bytes", size_bytes, lambda config, size=size_bytes: config.retention_bytes == size)
        assert retain(ledger) == start
        ledger.collect()
        ledger.check(start)
        if first == 6:
            ledger.maintain()
            assert retain(ledger) == start and ledger.core.index.size_bytes == size_bytes
    assert ledger.root is None and segment_key(root.number) not in ledger.segments()


@pytest.mark.long
def test_a_topic_that_becomes_compacted_is_unsealed_and_cleaned(ledger):
    def latest_by_key():
        return {message.key(): message.value() for message in whole_log(ledger.cluster.bootstrap, TOPIC, [0])}

    before = latest_by_key()
    ledger.configure("cleanup.policy", "compact", lambda config: config.compacted)
    ledger.maintain()
    ledger.collect()
    assert ledger.root is None
    assert set(consumed(ledger.cluster, 0)) < set(ledger.expected())
    assert latest_by_key() == before


@pytest.mark.long
@pytest.mark.parametrize("read_committed", [True, False])
def test_splits_are_read_from_the_bucket_even_after_their_root_is_collected(ledger, read_committed):
    async def read(planned):
        reader = SplitReader(ledger.store, limits=LIMITS.log, **ledger.tools)
        rows = [row for split in planned async for table in reader.tables(split) for row in table.to_pylist()]
        return [(row["offset"], row["value"]) for row in rows]

    (core,) = ledger.cluster.run(ledger.source().settled([ledger.core.partition])).values()
    whole = log_range(TOPIC, core, 4, read_committed=read_committed)
    plans = [list(splits([whole], size_bytes)) for size_bytes in (150, 1 << 20)]
    expected = ledger.expected(4, read_committed=read_committed)
    for planned in plans:
        assert ledger.cluster.run(read(planned)) == expected
    ledger.fill(2)
    ledger.collect()
    assert segment_key(whole.sealed.number) not in ledger.segments()
    assert ledger.cluster.run(read(list(splits([whole], 1500)))) == expected


@pytest.mark.long
def test_a_source_reads_only_the_logs_that_it_needs_except_during_a_move(ledger):
    cluster, partition, source = ledger.cluster, ledger.core.partition, ledger.source()
    first = cluster.leader_of(TOPIC, 0)
    cluster.run(source.refresh_leaders([partition]))
    assert [log.leader_id for log in source.leaders] == [first]
    (other,) = set(cluster.leader_ids) - {first}
    cluster.move({(TOPIC, 0): other})
    cluster.run(source.refresh_leaders([partition]))  # with metadata from before the move
    assert sorted(log.leader_id for log in source.leaders) == cluster.leader_ids
    cluster.run(source.settled([partition]))
    assert [log.leader_id for log in source.leaders] == [other]
    assert source.partition(partition).index.sealed == ledger.root


@pytest.mark.long
def test_an_export_has_every_batch_even_if_its_root_is_collected(ledger, tmp_path):
    cluster, source, folder = ledger.cluster, ledger.source(), ExportFolder(tmp_path / "kafka-logs")
    exporter, root = Exporter(source, folder, lambda name: name == TOPIC), ledger.root
    cluster.run(exporter.refresh())
    folder.open(source.metadata.cluster_id)
    ledger.fill(2)
    ledger.collect()
    assert segment_key(root.number) not in ledger.segments()
    export = ExportRun(exporter, StoreCopier(ledger.store), 2, clock=cluster.clock, say=lambda _: None)
    cluster.run(export.catch_up())
    export.finish({})
    folder.close()
    log = tmp_path / "kafka-logs" / f"{TOPIC}-0"
    assert offsets(log) == list(range(ledger.core.high_watermark))
    aborted = [each for path in sorted(log.glob("*.txnindex")) for each in iter_unpack(">hqqqq", path.read_bytes())]
    assert [first for _, _, first, _, _ in aborted] == sorted(ledger.aborted)[::6]


@pytest.mark.long
def test_a_standby_copies_sealed_records(ledger, make_cluster, tmp_path):
    ledger.collect()
    standby = make_cluster(tmp_path / "standby", follow=ledger.cluster.store_url, seed=2, **OPTIONS)
    assert_eventually(lambda: ends(standby) == {TOPIC: [ledger.core.high_watermark]}, "the records are copied")
    ledger.check(0, 10, cluster=standby)


@pytest.mark.long
def test_a_checkpoint_with_the_whole_index_gets_pages(make_cluster, monkeypatch):
    cluster = make_cluster(**OPTIONS)
    ledger = Ledger(cluster)
    with monkeypatch.context() as patch:
        patch.setattr("raylog.leader.maintenance.sealer.Sealer.may_seal", lambda *_: False)  # as before version 13
        ledger.fill()
        assert ledger.root is None and not any(key.startswith(f"{SEGMENTS_PREFIX}00") for key in ledger.segments())
    cluster.kill_leader(cluster.leader_of(TOPIC, 0))

    def has_pages():
        cluster.run(ledger.parts.maintenance.compaction.run_due_jobs())
        return ledger.root is not None

    until(has_pages, "rows are sealed without another checkpoint")
    assert any(key.startswith(f"{SEGMENTS_PREFIX}00") for key in ledger.segments())
    ledger.check(0)
