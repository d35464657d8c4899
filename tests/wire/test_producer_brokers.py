"""Producers that gain by it see more brokers than there are, if a topic has an object WAL. What that must not do to them, and to
others. ``tests/interop/test_java_clients.py`` has Java's producers."""

import time

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient

from tests.harness.cluster import running
from tests.harness.log_reader import whole_log
from tests.wire.conftest import topic_maker

PARTITIONS = 12


def test_an_idempotent_librdkafka_goes_on_in_order_when_it_hears_of_more_brokers(tmp_path):
    with running(tmp_path, wal={"object": "object:?interval_ms=20"}, default_wal="object") as cluster:
        topic = topic_maker(cluster)(PARTITIONS)
        settings = {"enable.idempotence": True, "linger.ms": 0, "topic.metadata.refresh.interval.ms": 100}
        producer = Producer({"bootstrap.servers": cluster.bootstrap, **settings})
        errors, sent, seen = [], 0, {1}
        deadline = time.monotonic() + 30
        while len(seen) == 1 or sent % 1000:
            for partition in range(PARTITIONS):
                producer.produce(topic, b"%d" % sent, partition=partition, on_delivery=lambda e, _: errors.append(e))
            sent += 1
            producer.poll(0)
            if sent % 100 == 0:
                seen = set(producer.list_topics().brokers)
                assert time.monotonic() < deadline, "the producer sees one broker"
        assert producer.flush(30) == 0
        assert errors == [None] * sent * PARTITIONS
        found = [[] for _ in range(PARTITIONS)]
        for message in whole_log(cluster.bootstrap, topic, range(PARTITIONS)):
            found[message.partition()].append(int(message.value()))
        assert found == [list(range(sent))] * PARTITIONS
        everything = AdminClient({"bootstrap.servers": cluster.bootstrap}).list_topics()
        assert list(everything.brokers) == [1]
        assert {partition.leader for partition in everything.topics[topic].partitions.values()} == {1}


def test_a_transactional_librdkafka_sees_more_brokers_from_its_first_transaction_on(tmp_path):
    with running(tmp_path, wal={"object": "object:?interval_ms=20"}, default_wal="object") as cluster:
        topic = topic_maker(cluster)(PARTITIONS)
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "early", "linger.ms": 0})
        producer.init_transactions(30)
        leaders = {partition.leader for partition in producer.list_topics(topic, 30).topics[topic].partitions.values()}
        assert len(leaders) == 2
        for sent in range(3):
            producer.begin_transaction()
            for partition in range(PARTITIONS):
                producer.produce(topic, b"%d" % sent, partition=partition)
            producer.commit_transaction(30)
        found = [(one.partition(), int(one.value())) for one in whole_log(cluster.bootstrap, topic, range(PARTITIONS))]
        assert sorted(found) == [(partition, sent) for partition in range(PARTITIONS) for sent in range(3)]
