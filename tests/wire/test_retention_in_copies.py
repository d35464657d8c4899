"""A later start, a standby, a branch or a backup deletes no record that the original configuration file keeps."""

import time

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import ConfigResource

from raylog.cli.main import run
from tests.harness.cluster import PATIENCE_S
from tests.harness.load import assert_eventually, until
from tests.harness.standby import OFTEN, done, ends, status

pytestmark = pytest.mark.long

DAY_MS = 86_400_000
CHECKS = {"log.retention.check.interval.ms": "100"}
FOR_EVER = {"log.retention.ms": "-1"}


def create_old_topic(cluster, topic, configs=None):
    assert not cluster.create_topic(topic, 1, configs or {}).error_code
    producer, month_ago_ms = Producer({"bootstrap.servers": cluster.bootstrap}), int(time.time() * 1000) - 30 * DAY_MS
    for number in range(10):
        producer.produce(topic, b"entry", b"%d" % number, timestamp=month_ago_ms)
    assert producer.flush(PATIENCE_S) == 0


def watermarks(cluster, topic):
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "unused"})
    try:
        until(
            lambda: consumer.list_topics(topic, PATIENCE_S).topics[topic].partitions[0].leader >= 0, "it has a leader"
        )
        return consumer.get_watermark_offsets(TopicPartition(topic, 0), PATIENCE_S)
    finally:
        consumer.close()


def await_retention(cluster):
    create_old_topic(cluster, "short", {"retention.ms": str(DAY_MS), "cleanup.policy": "delete"})
    until(lambda: watermarks(cluster, "short") == (10, 10), "retention has run")


def setting(cluster, name):
    return done(cluster, "describe_configs", [ConfigResource("topic", "ledger")])[0][name].value


@pytest.fixture
def start(make_cluster, tmp_path, monkeypatch):
    """Start a cluster with one leader, so that one retention check covers all topics."""

    def start(name, in_file, *, is_earlier=False, **options):
        with monkeypatch.context() as patch:
            if is_earlier:  # as before metadata version 13
                patch.setattr("raylog.controller.controller.record_configuration", lambda *_: None)
            return make_cluster(
                tmp_path / name, default_wal="object", leaders_per_class=1, broker_configs=CHECKS | in_file, **options
            )

    return start


def start_standby(start, primary, in_file):
    standby = start("standby", in_file, follow=primary.store_url, limits=OFTEN, seed=2)
    assert_eventually(lambda: ends(standby) == {"ledger": [10]}, "the records are copied")
    return standby


@pytest.mark.parametrize("kind", ["standby", "branch", "backup"])
@pytest.mark.parametrize(
    ("in_file", "is_earlier"),
    [(FOR_EVER, False), ({"log.cleanup.policy": "compact"}, False), (FOR_EVER, True)],
    ids=str,
)
def test_a_copy_deletes_no_record_that_the_original_keeps(start, tmp_path, kind, in_file, is_earlier):
    original, url = start("original", in_file, is_earlier=is_earlier), (tmp_path / "copied").as_uri()
    create_old_topic(original, "ledger")
    if kind == "standby":
        copy = start_standby(start, original, {})
        original.stop()
        assert run(["standby", "promote", copy.store_url]) == 0
    else:
        commands = {
            "branch": ["branch", "create", original.store_url, url],
            "backup": ["store", "copy", "--from", original.store_url, "--to", url],
        }
        assert run(commands[kind]) == 0
        copy = start("copy", {}, store_url=url, seed=2)

    await_retention(copy)
    assert watermarks(copy, "ledger") == (0, 10)


def test_a_standby_learns_the_retention_when_the_primary_is_upgraded(start):
    primary = start("primary", {"log.retention.hours": "2400"}, is_earlier=True)
    create_old_topic(primary, "ledger")
    standby = start_standby(start, primary, {"log.cleanup.policy": "delete"})
    assert setting(standby, "retention.ms") == "-1"
    assert "upgrade the primary" in str(status(standby))

    primary.stop()
    start("primary", {"log.retention.hours": "2400"}, seed=3)
    assert_eventually(lambda: setting(standby, "retention.ms") == str(100 * DAY_MS), "the retention is replicated")
    assert "upgrade the primary" not in str(status(standby))


def test_a_standby_does_not_compact_a_topic_that_the_primary_does_not_compact(start):
    primary = start("primary", FOR_EVER)
    create_old_topic(primary, "ledger")
    assert setting(start_standby(start, primary, {"log.cleanup.policy": "compact"}), "cleanup.policy") == "delete"


@pytest.mark.parametrize("is_earlier", [False, True])
def test_only_an_explicit_setting_shortens_the_retention(start, is_earlier):
    cluster = start("cluster", FOR_EVER, is_earlier=is_earlier)
    create_old_topic(cluster, "ledger")
    cluster.stop()
    forgetful = start("cluster", {}, seed=2)
    await_retention(forgetful)
    assert watermarks(forgetful, "ledger") == (0, 10)
    forgetful.stop()
    restarted = start("cluster", {"log.retention.hours": "168"}, seed=3)
    assert_eventually(lambda: watermarks(restarted, "ledger") == (10, 10), "the old records are deleted")
