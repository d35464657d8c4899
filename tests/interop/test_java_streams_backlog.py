"""Kafka Streams with default settings copies a backlog exactly once on a model of S3, without being fenced."""

from confluent_kafka import Producer

from raylog.client.cluster import Cluster
from raylog.client.transactions import recent_timeouts
from raylog.coordination.transactions.state import Transaction
from tests.harness.client_zones import ZONES
from tests.harness.cluster import running
from tests.harness.log_reader import whole_log
from tests.harness.transactions import wait_for_markers

OPTIONS = {"store_url": "memory://?latency=s3-standard", "wal": {"object": "object:"}, "default_wal": "object"}
KEYS = [number.to_bytes(8, "big") for number in range(3_000)]
VALUE = bytes(8_200)
"""Each record needs a batch of its own. The backlog is compressed, so that a single fetch returns it."""
STREAMS_TIMEOUT_MS = 10_000


def test_streams_copies_a_backlog_exactly_once(java, tmp_path, monkeypatch):
    durations_ms, ending = [], Transaction.ending

    def timed_ending(transaction, how, now_ms):
        ended = ending(transaction, how, now_ms)
        durations_ms.append(now_ms - ended.started_ms)
        return ended

    monkeypatch.setattr(Transaction, "ending", timed_ending)
    with running(tmp_path, zones=ZONES, leaders_per_class=len(ZONES), **OPTIONS) as cluster:
        cluster.create_topic("backlog", 1, {})
        cluster.create_topic("copy", 1, {"raylog.produce.path": "bucket"})
        cluster.move({("copy", 0): 1})  # not in the clients' zone, so that the records go through uploads
        producer = Producer(
            {"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "compression.type": "lz4"}
        )
        for key in KEYS:
            producer.produce("backlog", VALUE, key)
        assert producer.flush(60) == 0

        java("CopyBacklog", cluster.bootstrap, str(len(KEYS)), str(tmp_path / "state"))

        wait_for_markers(cluster.bootstrap)
        for level in ("read_committed", "read_uncommitted"):
            assert [record.key() for record in whole_log(cluster.bootstrap, "copy", [0], isolation_level=level)] == KEYS
        assert not recent_timeouts(Cluster.of(cluster.bootstrap, 30, None), 600)
    assert max(durations_ms) > STREAMS_TIMEOUT_MS, "no transaction was long enough to need an extension"
