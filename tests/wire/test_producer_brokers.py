"""Virtual broker ids with Python's clients. ``tests/interop`` has the other languages and earlier releases of
librdkafka."""

import asyncio
import time
import warnings

import pytest
from aiokafka import AIOKafkaProducer
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient

from tests.harness.cluster import running
from tests.harness.log_reader import whole_log
from tests.harness.transactions import wait_for_markers
from tests.wire.conftest import topic_maker

pytestmark = pytest.mark.long

with warnings.catch_warnings():
    warnings.simplefilter("ignore", DeprecationWarning)  # raised during the import
    from kafka import KafkaProducer

PARTITIONS = 12


def test_an_idempotent_librdkafka_continues_in_order_when_it_discovers_more_brokers(tmp_path):
    with running(tmp_path, default_wal="object", broker_configs={"raylog.producer.brokers": "12"}) as cluster:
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
                if time.monotonic() > deadline:
                    raise TimeoutError("the producer sees one broker")
        assert producer.flush(30) == 0
        assert errors == [None] * sent * PARTITIONS
        found = [[] for _ in range(PARTITIONS)]
        for message in whole_log(cluster.bootstrap, topic, range(PARTITIONS)):
            found[message.partition()].append(int(message.value()))
        assert found == [list(range(sent))] * PARTITIONS
        everything = AdminClient({"bootstrap.servers": cluster.bootstrap}).list_topics()
        assert list(everything.brokers) == [1]
        assert {partition.leader for partition in everything.topics[topic].partitions.values()} == {1}


@pytest.mark.parametrize(("client_id", "broker_ids"), [("orders", 1), ("orders,brokers=12", 2)])
def test_a_transactional_librdkafka_opts_in_through_its_client_id(tmp_path, client_id, broker_ids):
    with running(tmp_path, default_wal="object") as cluster:
        topic = topic_maker(cluster)(PARTITIONS)
        settings = {"client.id": client_id, "transactional.id": "early", "linger.ms": 0}
        producer = Producer({"bootstrap.servers": cluster.bootstrap, **settings})
        producer.init_transactions(30)
        leaders = {partition.leader for partition in producer.list_topics(topic, 30).topics[topic].partitions.values()}
        assert len(leaders) == broker_ids
        for sent in range(3):
            producer.begin_transaction()
            for partition in range(PARTITIONS):
                producer.produce(topic, b"%d" % sent, partition=partition)
            producer.commit_transaction(30)
        wait_for_markers(cluster.bootstrap)
        found = [(one.partition(), int(one.value())) for one in whole_log(cluster.bootstrap, topic, range(PARTITIONS))]
        assert sorted(found) == [(partition, sent) for partition in range(PARTITIONS) for sent in range(3)]


def write_with_aiokafka(topic, **settings):
    async def write():
        async with AIOKafkaProducer(**settings) as producer:
            await asyncio.gather(*(producer.send_and_wait(topic, b"x", partition=each) for each in range(PARTITIONS)))
            return producer.client.cluster.brokers()

    return asyncio.run(write())


def write_with_kafka_python(topic, **settings):
    producer = KafkaProducer(**settings)
    try:
        for sent in [producer.send(topic, b"x", partition=each) for each in range(PARTITIONS)]:
            sent.get(30)
        return producer._metadata.brokers()
    finally:
        producer.close()


@pytest.mark.parametrize(("write", "brokers"), [(write_with_aiokafka, 1), (write_with_kafka_python, 12)])
def test_a_library_can_opt_in_only_if_it_is_identified(tmp_path, write, brokers):
    with running(tmp_path, default_wal="object") as cluster:
        topic = topic_maker(cluster)(PARTITIONS)
        assert len(write(topic, bootstrap_servers=cluster.bootstrap, client_id="orders,brokers=12")) == brokers
        written = sorted(one.partition() for one in whole_log(cluster.bootstrap, topic, range(PARTITIONS)))
        assert written == list(range(PARTITIONS))
