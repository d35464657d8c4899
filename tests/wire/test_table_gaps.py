"""DeleteRecords and the bound on held bytes remove records that a table lacks, and the table reports those gaps."""

import json

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient

pytest.importorskip("pyiceberg")

from raylog.tables.catalog import open_catalog
from tests.harness.cluster import PATIENCE_S, running
from tests.wire.test_tables import table, write_round

pytestmark = pytest.mark.long
TABLE = {"raylog.wal": "object", "raylog.table": "iceberg"}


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
