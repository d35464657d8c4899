"""DeleteRecords and the bound on held bytes remove records that a table lacks, and the table reports those gaps."""

import json

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient

pytest.importorskip("pyiceberg")

from raylog.bucket import split_reader
from raylog.model.errors import NotFoundError
from raylog.tables.catalog import open_catalog
from raylog.tables.rounds import TableRound
from tests.harness.cluster import PATIENCE_S, running
from tests.harness.logs import logged_by
from tests.harness.transactions import transactional, wait_for_markers
from tests.wire.test_tables import table, write_round

pytestmark = pytest.mark.long
TABLE = {"raylog.wal": "object", "raylog.table": "iceberg"}
COMPACTED = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0"}


@pytest.fixture
def cluster(tmp_path):
    with running(tmp_path, leaders_per_class=1) as started:
        yield started


@pytest.fixture
def catalog(tmp_path):
    with open_catalog(str(tmp_path / "lake"), {})[0] as opened:
        yield opened


def send(cluster, count):
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for _ in range(count):
        producer.produce("orders", b"x" * 1000, key=b"key", timestamp=1000)
        assert producer.flush(PATIENCE_S) == 0


def offsets_and_gaps(cluster, catalog):
    write_round(cluster, catalog, "orders")
    gaps = json.loads(catalog.load_table(("shop", "orders")).properties["raylog.gaps"])
    offsets = [row["offset"] for row in table(catalog, "orders")]
    return offsets, [(gap["first"], gap["last"], gap["cause"]) for gap in gaps]


def test_delete_records_passes_the_table_and_is_reported_once(cluster, catalog, caplog):
    cluster.create_topic("orders", 1, TABLE)
    send(cluster, 1)
    assert offsets_and_gaps(cluster, catalog) == ([0], [])
    send(cluster, 2)
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    (deletion,) = admin.delete_records([TopicPartition("orders", 0, 3)]).values()
    assert deletion.result(PATIENCE_S).low_watermark == 3
    assert offsets_and_gaps(cluster, catalog) == ([0], [(1, 2, "deleted")])
    send(cluster, 1)
    assert offsets_and_gaps(cluster, catalog) == ([0, 3], [(1, 2, "deleted")])
    assert sum("has a gap" in message for message in caplog.messages) == 1


@pytest.mark.parametrize(
    ("policy", "offsets", "cause"), [("delete", [3, 4], "deleted"), ("compact", [2, 3, 4], "compacted")]
)
def test_records_beyond_the_bound_are_a_gap(cluster, catalog, policy, offsets, cause):
    settings = {"cleanup.policy": policy, "raylog.table.hold.bytes": "2000", "min.cleanable.dirty.ratio": "0"}
    cluster.create_topic("orders", 1, TABLE | settings)
    write_round(cluster, catalog, "orders")
    send(cluster, 5)
    maintenance = cluster.leader(cluster.leader_of("orders", 0))._parts.maintenance
    cluster.run(maintenance.retention.enforce())
    cluster.run(maintenance.compaction.cleaning.run_round())
    assert offsets_and_gaps(cluster, catalog) == (offsets, [(0, 2, cause)])


def clean(cluster):
    maintenance = cluster.leader(cluster.leader_of("orders", 0))._parts.maintenance
    return cluster.run(maintenance.compaction.cleaning.run_round())


def test_records_that_are_compacted_while_they_are_read_are_a_gap(cluster, catalog, monkeypatch):
    cluster.create_topic("orders", 1, TABLE | COMPACTED | {"raylog.table.hold.bytes": "2000"})
    send(cluster, 5)

    async def collected(*_):
        monkeypatch.undo()
        assert clean(cluster)
        raise NotFoundError("The slot has been deleted.")

    monkeypatch.setattr(split_reader, "read_pieces", collected)
    write_round(cluster, catalog, "orders")
    assert offsets_and_gaps(cluster, catalog) == ([2, 3, 4], [(0, 2, "compacted")])


def test_held_transactions_reach_the_table_without_a_gap(cluster, catalog):
    cluster.create_topic("orders", 1, TABLE | COMPACTED)
    write_round(cluster, catalog, "orders")
    producer = transactional(cluster.bootstrap)
    for end in (producer.commit_transaction, producer.abort_transaction, producer.commit_transaction):
        producer.begin_transaction()
        producer.produce("orders", b"x", key=b"key", timestamp=1000)
        assert producer.flush(PATIENCE_S) == 0
        end(PATIENCE_S)
        wait_for_markers(cluster.bootstrap)
    assert not clean(cluster)
    assert offsets_and_gaps(cluster, catalog) == ([0, 4], [])


def test_a_rolled_back_table_resumes_only_if_the_topic_has_its_records(cluster, catalog, caplog):
    def make_current(snapshot):
        catalog.load_table(("shop", "orders")).manage_snapshots().set_current_snapshot(snapshot.snapshot_id).commit()

    def written():
        send(cluster, 2)
        write_round(cluster, catalog, "orders")
        return catalog.load_table(("shop", "orders")).current_snapshot()

    cluster.create_topic("orders", 1, TABLE)
    first, _ = written(), written()
    make_current(first)
    last = written()
    assert offsets_and_gaps(cluster, catalog) == ([*range(6)], [])
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    (deletion,) = admin.delete_records([TopicPartition("orders", 0, 3)]).values()
    deletion.result(PATIENCE_S)
    make_current(first)
    assert written() == first
    fault = str(vars(logged_by(caplog, "rounds")[-1]))
    assert f"from offset 2 to 2 of partition 0: make snapshot {last.snapshot_id} current again" in fault
    make_current(last)
    assert offsets_and_gaps(cluster, catalog) == ([*range(8)], [])


def test_a_table_that_is_ahead_of_its_topic_stops_and_releases_nothing(cluster, catalog, monkeypatch):
    cluster.create_topic("orders", 1, TABLE)
    send(cluster, 1)
    write_round(cluster, catalog, "orders")
    with catalog.load_table(("shop", "orders")).transaction() as change:
        change.set_properties({"raylog.offsets": '{"0":9}'})
    outcomes, write = [], TableRound._write

    async def recorded(*arguments):
        outcomes.append(await write(*arguments))
        return outcomes[-1]

    monkeypatch.setattr(TableRound, "_write", recorded)
    write_round(cluster, catalog, "orders")
    assert outcomes[0].fault.startswith("The table is at offset 9 of partition 0, which ends at 1")
    assert outcomes[0].offsets is None


def test_a_concurrent_writer_does_not_put_the_table_ahead_of_its_topic(cluster, catalog, monkeypatch):
    cluster.create_topic("orders", 1, TABLE)

    def overtaken(*arguments):
        monkeypatch.undo()
        send(cluster, 1)
        write_round(cluster, catalog, "orders")
        return TableRound._open(*arguments)

    monkeypatch.setattr(TableRound, "_open", overtaken)
    assert write_round(cluster, catalog, "orders"), "the round is only postponed"
    assert offsets_and_gaps(cluster, catalog) == ([0], [])
