"""A transaction ends, and frees its transactional id, although its topic was deleted and created again."""

import asyncio
from contextlib import closing

import pytest
from confluent_kafka import OFFSET_INVALID, Consumer, TopicPartition

from raylog.leader.leadership.leadership import Leadership
from raylog.leader.write.transaction_verifier import TransactionVerifier
from raylog.model.routing import TransactionsTopic
from tests.harness.cluster import PATIENCE_S
from tests.harness.group_connection import Connection
from tests.harness.load import assert_eventually
from tests.harness.log_reader import whole_log
from tests.harness.standby import done
from tests.harness.transactions import markers_held, transactional, wait_for_markers

pytestmark = pytest.mark.long


def begin(cluster, consumer, **config):
    """Return a producer whose open transaction has records and offsets in the first and last partition of 'output'."""
    assert not cluster.create_topic("output", 4, {}).error_code
    producer = transactional(cluster.bootstrap, "app", log_level=0, **config)
    producer.begin_transaction()
    for partition in 0, 3:
        producer.produce("output", b"old", partition=partition)
    assert producer.flush(PATIENCE_S) == 0
    offsets = [TopicPartition("output", partition, 7) for partition in (0, 3)]
    producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), PATIENCE_S)
    return producer


def recreate(cluster, partitions):
    done(cluster, "delete_topics", ["output"])
    assert not cluster.create_topic("output", partitions, {}).error_code


def assert_starts_afresh(cluster, consumer):
    producer = transactional(cluster.bootstrap, "app", log_level=0)
    producer.begin_transaction()
    producer.produce("output", b"new", partition=0)
    producer.commit_transaction(PATIENCE_S)
    wait_for_markers(cluster.bootstrap)
    log = whole_log(cluster.bootstrap, "output", [0], isolation_level="read_committed")
    assert [message.value() for message in log] == [b"new"]
    assert consumer.committed([TopicPartition("output", 0)], PATIENCE_S)[0].offset == OFFSET_INVALID


@pytest.fixture
def consumer(cluster):
    with closing(Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "app", "log_level": 0})) as opened:
        yield opened


@pytest.mark.parametrize("partitions", [2, 4, 6])
@pytest.mark.parametrize("commits", [True, False])
def test_the_transaction_ends_with_a_commit_or_a_new_producer(cluster, consumer, partitions, commits):
    producer = begin(cluster, consumer)
    recreate(cluster, partitions)
    if commits:
        producer.commit_transaction(PATIENCE_S)
    assert_starts_afresh(cluster, consumer)


def test_the_transaction_times_out(cluster, consumer):
    def state():
        response = connection.ask(65, 0, "DescribeTransactions", transactional_ids=("app",))
        return response.transaction_states[0].transaction_state

    begin(cluster, consumer, **{"transaction.timeout.ms": 8_000})
    recreate(cluster, 2)
    with closing(Connection(cluster.bootstrap)) as connection:
        assert_eventually(lambda: state() == "CompleteAbort", "the coordinator has aborted the transaction")
    assert_starts_afresh(cluster, consumer)


def test_a_stored_transaction_that_lacks_such_a_marker_ends_after_a_restart(cluster, consumer):
    producer = begin(cluster, consumer)
    recreate(cluster, 2)
    with markers_held(cluster):
        producer.commit_transaction(PATIENCE_S)
        for leader_id in set(cluster.leaders_of(TransactionsTopic)):
            cluster.restart_leader(leader_id)
    assert_starts_afresh(cluster, consumer)


def test_the_marker_does_not_go_to_a_deleted_topic_that_the_coordinators_leader_still_serves(make_cluster, monkeypatch):
    cluster = make_cluster(default_wal="object", broker_configs={"transaction.state.log.num.partitions": "1"})
    assert not cluster.create_topic("output", 1, {}).error_code
    producer = transactional(cluster.bootstrap, "app", log_level=0)
    cluster.move({("output", 0): cluster.leader_of(TransactionsTopic, 0)})
    refused, release, check = asyncio.Event(), Leadership._release_deleted, TransactionVerifier.knows_other_topic

    async def release_late(self, unassigned):
        if unassigned:
            await refused.wait()
        await release(self, unassigned)

    async def note_refusal(*arguments):
        if is_refused := await check(*arguments):
            refused.set()
        return is_refused

    monkeypatch.setattr(Leadership, "_release_deleted", release_late)
    monkeypatch.setattr(TransactionVerifier, "knows_other_topic", note_refusal)
    done(cluster, "delete_topics", ["output"])
    assert not cluster.create_topic("output", 1, {"raylog.wal": "file"}).error_code  # on another leader
    producer.begin_transaction()
    producer.produce("output", b"new", partition=0)
    producer.commit_transaction(PATIENCE_S)
    wait_for_markers(cluster.bootstrap)
    log = whole_log(cluster.bootstrap, "output", [0], isolation_level="read_committed")
    assert [message.value() for message in log] == [b"new"]
