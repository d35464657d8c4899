"""A transaction is open while its cluster is copied. The copy ends it as the guides say, so consumers can pass it."""

from datetime import UTC, datetime

import pytest
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from raylog.cli.main import run
from tests.harness.cluster import PATIENCE_S
from tests.harness.load import assert_eventually
from tests.harness.log_reader import whole_log
from tests.harness.standby import OFTEN, promote
from tests.harness.steady_producer import commit
from tests.harness.transactions import PARTITIONS, expect, markers_held, transactional, write
from tests.wire.links.conftest import link_topics
from tests.wire.test_branches import a_second_passes, branched
from tests.wire.test_copies import copied, describe_transaction

pytestmark = pytest.mark.long

OPEN, LATER = [b"open"] * PARTITIONS, [b"later"] * PARTITIONS


@pytest.fixture
def wal():
    return "object"


@pytest.fixture
def start(make_cluster, tmp_path, wal):
    """Start a cluster on the bucket ``tmp_path / name``."""
    configs = {"transaction.state.log.num.partitions": "1"}
    return lambda name, **options: make_cluster(
        tmp_path / f"{name}-node",
        store_url=(tmp_path / name).as_uri(),
        default_wal=wal,
        broker_configs=configs,
        **options,
    )


@pytest.fixture
def original(start):
    return start("original")


@pytest.fixture
def topic(original, make_topic):
    return make_topic(original)(PARTITIONS)


def begin(cluster, *topics):
    """Return a producer whose open transaction cannot time out during the test."""
    producer = transactional(cluster.bootstrap, "job", **{"transaction.timeout.ms": 900_000})
    producer.begin_transaction()
    for topic in topics:
        write(producer, topic, OPEN)
    assert producer.flush(PATIENCE_S) == 0
    return producer


def expect_ended(cluster, topic, committed=()):
    """Check that the topic has the transaction's records, and that ``read_committed`` consumers get past them."""
    wait_for_records(cluster, topic)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    write(producer, topic, LATER)
    assert producer.flush(PATIENCE_S) == 0
    expect(cluster.bootstrap, topic, [*committed, *LATER])


def wait_for_records(cluster, topic):
    def values():
        found = whole_log(cluster.bootstrap, topic, range(PARTITIONS), isolation_level="read_uncommitted")
        return [one.value() for one in found]

    assert_eventually(lambda: values() == OPEN, "the transaction's records are there")


def state(cluster):
    transactional(cluster.bootstrap, "another")  # returns once the only coordinator has loaded
    return describe_transaction(cluster, "job")[0].transaction_state


def recent_time(cluster):
    a_second_passes(cluster)
    then = datetime.now(UTC).isoformat()
    a_second_passes(cluster)
    return then


@pytest.mark.parametrize("wal", ["object", "file"])
@pytest.mark.parametrize("is_past", [False, True])
def test_a_branch_aborts_its_records_and_offsets(original, topic, start, tmp_path, is_past):
    commit(original.bootstrap, topic, 0)
    producer = begin(original, topic)
    member = Consumer({"bootstrap.servers": original.bootstrap, "group.id": "readers"})
    producer.send_offsets_to_transaction([TopicPartition(topic, 0, 1)], member.consumer_group_metadata(), PATIENCE_S)
    member.close()
    branched(original, tmp_path / "branch", *(("--at", recent_time(original)) if is_past else ()))
    producer.commit_transaction(PATIENCE_S)
    expect(original.bootstrap, topic, OPEN)

    branch = start("branch")
    assert state(branch) in ("PrepareAbort", "CompleteAbort")
    expect_ended(branch, topic)
    admin = AdminClient({"bootstrap.servers": branch.bootstrap})
    asked = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions("readers")], require_stable=True)
    assert {(one.offset, one.error) for one in asked["readers"].result(PATIENCE_S).topic_partitions} == {(0, None)}


def test_a_branch_completes_a_commit_in_progress(original, topic, start, tmp_path):
    with markers_held(original):
        begin(original, topic).commit_transaction(PATIENCE_S)
        assert state(original) == "PrepareCommit"
        branched(original, tmp_path / "branch")
    expect_ended(start("branch"), topic, OPEN)


@pytest.mark.parametrize("continues", [False, True])
def test_a_links_source_decides_only_if_the_link_continues(original, topic, start, make_topic, tmp_path, continues):
    parent = start("parent", seed=2)
    own = make_topic(parent)(PARTITIONS)
    link_topics(parent, original.bootstrap, topic)
    producer = begin(parent, topic, own)
    wait_for_records(parent, topic)
    branched(parent, tmp_path / "branch", *(("--continue", "links") if continues else ()))
    producer.commit_transaction(PATIENCE_S)
    parent.stop()

    branch = start("branch")
    assert (state(branch) == "Ongoing") == continues
    if continues:
        transactional(branch.bootstrap, "job")  # the coordinator asks the source, as it does after the timeout
    for each in (topic, own):
        expect_ended(branch, each, OPEN if continues else ())


@pytest.mark.parametrize("is_past", [False, True])
def test_a_restored_topic_aborts_it(original, topic, is_past):
    _producer, here = begin(original, topic), ["--bootstrap-server", original.bootstrap]
    when = ["--at", recent_time(original)] if is_past else []
    assert run(["topics", "delete", topic, "--yes", *here]) == 0
    assert run(["topics", "restore", topic, *when, *here]) == 0
    expect_ended(original, topic)


@pytest.mark.parametrize("options", [(), ("--force",)])
def test_a_promoted_standby_aborts_it(original, topic, start, options):
    _producer, standby = begin(original, topic), start("standby", follow=original.store_url, limits=OFTEN, seed=2)
    wait_for_records(standby, topic)
    original.stop()
    assert promote(standby, *options) == 0
    expect_ended(standby, topic)


def test_a_branch_of_a_standby_aborts_it(original, topic, start, tmp_path):
    _producer, standby = begin(original, topic), start("standby", follow=original.store_url, limits=OFTEN, seed=2)
    wait_for_records(standby, topic)
    branched(standby, tmp_path / "branch")
    expect_ended(start("branch"), topic)


def test_a_complete_backup_keeps_it_until_its_producer_restarts(original, topic, start, tmp_path):
    _producer = begin(original, topic)
    copied(original, tmp_path / "backup")
    restored = start("backup")
    assert state(restored) == "Ongoing"
    transactional(restored.bootstrap, "job")
    expect_ended(restored, topic)
