"""Linked topics are copied record for record, from one cluster to another."""

import threading

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from tests.harness.load import until
from tests.wire.links.conftest import copied

pytestmark = pytest.mark.long


def produce(cluster, topic, values, **settings):
    producer = Producer({"bootstrap.servers": cluster.bootstrap, **settings})
    for number, value in enumerate(values):
        producer.produce(topic, value, key=f"key-{number}", headers={"number": str(number)}, partition=0)
    assert producer.flush(20) == 0


def consume(cluster, topic, count, **settings):
    """Return the first records of partition 0, as plain values."""
    consumer = Consumer(
        {
            "bootstrap.servers": cluster.bootstrap,
            "group.id": "reader",
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
            **settings,
        }
    )
    consumer.assign([TopicPartition(topic, 0, 0)])
    found = []
    while len(found) < count:
        for message in consumer.consume(count - len(found), 20):
            assert message.error() is None, message.error()
            found.append((message.offset(), message.timestamp(), message.key(), message.value(), message.headers()))
    consumer.close()
    return found


def test_records_written_before_and_after_linking_match_the_source(source, target, new_source_topic, link):
    topic = new_source_topic()
    produce(source, topic, ["a", "b", "c"])
    link(topic)
    produce(source, topic, [str(number) for number in range(500)], **{"compression.type": "zstd"})
    assert consume(target, topic, 503) == consume(source, topic, 503)


def test_a_consumer_that_is_ahead_of_the_copy_waits_for_it(source, target, new_source_topic, link):
    """The consumer's group committed its offset in the source."""
    topic = new_source_topic()
    produce(source, topic, ["a", "b"])
    link(topic)
    settings = {"bootstrap.servers": target.bootstrap, "group.id": "moved", "auto.offset.reset": "error"}
    consumer = Consumer({**settings, "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 4)])
    assert consumer.poll(1) is None
    produce(source, topic, ["c", "d", "e"])
    message = consumer.poll(20)
    assert (message.error(), message.offset(), message.value()) == (None, 4, b"e")
    consumer.close()


def test_nothing_is_lost_duplicated_or_reordered_while_leaders_move_and_die(source, target, new_source_topic, link):
    topic = new_source_topic()
    link(topic)
    is_done = threading.Event()
    sent = []

    def write():
        producer = Producer({"bootstrap.servers": source.bootstrap, "enable.idempotence": True, "linger.ms": 1})
        while not is_done.is_set():
            sent.append(len(sent))
            producer.produce(topic, str(sent[-1]), partition=0)
            if len(sent) % 50 == 0:
                producer.flush(20)
        assert producer.flush(20) == 0

    writer = threading.Thread(target=write)
    writer.start()
    try:
        for step in range(3):
            consume(target, topic, 200 * step + 1)
            here = target.leader_of(topic, 0)
            target.move({(topic, 0): next(each for each in target.leader_ids if each != here)})
            target.kill_leader(target.leader_of(topic, 0))
            source.kill_leader(source.leader_of(topic, 0))
            source.kill_gateway(step % 2)
    finally:
        is_done.set()
        writer.join(60)
    found = consume(target, topic, len(sent))
    assert [int(value) for _, _, _, value, _ in found] == sent
    assert found == consume(source, topic, len(sent))
    until(lambda: not copied(target, topic).fault, "the copy goes on")
