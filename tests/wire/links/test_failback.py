"""Sources that follow topics after their promotion: each record has one offset in both clusters, whatever dies."""

from unittest.mock import patch

import pytest
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from raylog.leader.links.failback.record_sync import SyncedPartition
from tests.harness.load import assert_eventually, until
from tests.harness.steady_producer import SteadyProducer
from tests.harness.transactions import transactional, wait_for_markers
from tests.wire.links.test_writes import PLAIN, PROMOTION_S_MAX

pytestmark = pytest.mark.long


def keep_source(target, link, topic):
    """Promote all of the link's topics, which include ``topic``, and have the source follow."""
    from raylog.model.links import Promotion, When

    async def order():
        await target._running.controller.promote_topics(Promotion(link=link, when=When.READY, keeps_source=True))
        metadata = target._running.controller._controller._serving().metadata
        assert await metadata.wait_until(lambda: not metadata.durable.linked_by(link), PROMOTION_S_MAX)
        assert not metadata.durable.topic(topic).link

    target.run(order(), 2 * PROMOTION_S_MAX)


def committed(cluster, topic, partition=0):
    """What readers of committed records get of a partition, with all that a record has, and the partition's end."""
    consumer = Consumer(
        {
            "bootstrap.servers": cluster.bootstrap,
            "group.id": "reader",
            "isolation.level": "read_committed",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "fetch.wait.max.ms": 20,
        }
    )
    place = TopicPartition(topic, partition, 0)
    consumer.assign([place])
    found = []
    while True:
        message = consumer.poll(20)
        assert message is not None
        if message.error() is not None:
            assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
            break
        found.append((message.offset(), message.timestamp(), message.key(), message.value(), message.headers()))
    end_offset = consumer.get_watermark_offsets(place, timeout=20)[1]
    consumer.close()
    return found, end_offset


def expect_same(source, target, topic, partitions=1):
    """The source has all that is in the target, at the same offsets. Returns that, by partition."""
    wait_for_markers(target.bootstrap)
    here = [committed(target, topic, number) for number in range(partitions)]
    assert_eventually(
        lambda: [committed(source, topic, number)[1] for number in range(partitions)] == [end for _, end in here],
        "the source has everything",
    )
    assert [committed(source, topic, number) for number in range(partitions)] == here
    return [records for records, _ in here]


def group_member(cluster, topic):
    return Consumer(
        {"bootstrap.servers": cluster.bootstrap, "group.id": f"readers of {topic}", "enable.auto.commit": False}
    )


def commit(cluster, topic, offset):
    member = group_member(cluster, topic)
    member.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)
    member.close()


def committed_offset(cluster, topic):
    member = group_member(cluster, topic)
    [found] = member.committed([TopicPartition(topic, 0)], timeout=20)
    member.close()
    return found.offset


def test_the_source_follows_producers_of_all_kinds_though_leaders_die(source, target, new_source_topic, link):
    topic = new_source_topic(partitions=2)
    name = link(topic)
    producer = transactional(target.bootstrap)

    def transact(number):
        producer.begin_transaction()
        for partition in range(2):
            for each in range(3):
                producer.produce(topic, str(-1 - each), key=str(number), partition=partition)
        producer.flush()
        if number % 3:
            producer.commit_transaction(30)
        else:
            producer.abort_transaction(30)

    with (
        SteadyProducer(target.bootstrap, topic, range(2)) as load,
        SteadyProducer(target.bootstrap, topic, range(2), **PLAIN) as plain,
    ):
        load.advance(100)
        keep_source(target, name, topic)
        plain.advance(50)
    for number in range(3):
        transact(number)
    with SteadyProducer(target.bootstrap, topic, range(2)) as later:
        target.kill_leader(target.leader_of(topic, 0))
        later.advance(50)
    for number in (3, 4):
        transact(number)
        target.kill_leader(target.leader_of(topic, number % 2))
    found = expect_same(source, target, topic, 2)
    for partition, records in enumerate(found):
        assert [key for _, _, key, _, _ in records if key] == [b"%d" % n for n in (1, 2, 4) for _ in range(3)]
        places = {(offset, int(value)) for offset, _, _, value, _ in records}
        for each in (load, plain, later):
            assert set(each.places[partition]) <= places


def test_a_group_could_go_on_in_the_source(source, target, new_source_topic, link):
    topic = new_source_topic()
    keep_source(target, link(topic), topic)
    producer = Producer({"bootstrap.servers": target.bootstrap})
    for number in range(9):
        producer.produce(topic, str(number))
    assert producer.flush(20) == 0
    commit(target, topic, 7)
    until(lambda: committed_offset(source, topic) == 7, "the source knows where the group is")
    expect_same(source, target, topic)


def _write(cluster, topic, count, ending=""):
    """Write one batch, in a transaction if ``ending`` names the producer's method that ends it."""
    settings = {"linger.ms": 5000}
    producer = (
        transactional(cluster.bootstrap, **settings)
        if ending
        else Producer({"bootstrap.servers": cluster.bootstrap, **settings})
    )
    producer.list_topics(topic, timeout=20)
    if ending:
        producer.begin_transaction()
    for _ in range(count):
        producer.produce(topic, cluster.bootstrap, partition=0)
    assert not producer.flush(20)
    if ending:
        getattr(producer, ending)(30)
        wait_for_markers(cluster.bootstrap)


@pytest.mark.parametrize(
    ("direct", "own"),
    [
        ((2,), (5,)),
        ((3, "commit_transaction"), (3, "commit_transaction")),
        ((3, "abort_transaction"), (3, "commit_transaction")),
        ((3, "commit_transaction"), (3, "abort_transaction")),
    ],
    ids=["inside a batch", "both commit", "the source aborts", "the target aborts"],
)
def test_replication_does_not_resume_after_a_direct_write(source, target, new_source_topic, link, direct, own):
    topic = new_source_topic()
    keep_source(target, link(topic), topic)
    _write(target, topic, 2)
    expect_same(source, target, topic)
    verdicts = []

    async def check_only_on_request(synced):
        """Stand in for replication, so that the target's write cannot reveal the direct one by its offset."""
        if verdicts == ["wanted"] and synced.hosted.topic_name == topic:
            synced._is_source_end_known = False
            await replicate(synced)
            verdicts.append(synced.fault)

    replicate = SyncedPartition.replicate
    with (
        patch.object(SyncedPartition, "replicate", check_only_on_request),
        patch.object(SyncedPartition, "is_due", lambda *_: True),
    ):
        _write(source, topic, *direct)
        _write(target, topic, *own)
        before = committed(source, topic)
        verdicts.append("wanted")
        until(lambda: len(verdicts) > 1, "the leader has compared the logs")
    assert "a client has written directly" in verdicts[1]
    assert committed(source, topic) == before
