"""kafkajs, a client in pure JavaScript; the scenarios are in ``node/``."""

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic


@pytest.mark.parametrize(
    "scenario",
    [
        "plain and gzip messages round trip through a group",
        "keys, headers, nulls and timestamps are kept",
        "an idempotent producer, acks 0 and acks 1",
        "transactions are whole or not there, with the offsets of a group",
        "a producer that asks for virtual broker ids does not stall",
        "a topic is created by its first producer",
        "a group resumes where it committed, and two members share a topic",
        "the admin client manages topics, configs, offsets, records and groups",
    ],
)
def test_round_trip(node_clients, scenario: str) -> None:
    node_clients(scenario)


def test_a_gzip_topic_is_readable_although_it_was_written_with_other_codecs(
    node_clients, bootstrap_on_each_wal
) -> None:
    servers = {"bootstrap.servers": bootstrap_on_each_wal}
    admin = AdminClient(servers)
    for setting in ("gzip", "producer"):
        topic = f"node-stored-as-{setting}"
        admin.create_topics([NewTopic(topic, 1, config={"compression.type": setting})])[topic].result(60)
        for codec in ("lz4", "snappy", "zstd"):
            producer = Producer(servers | {"compression.type": codec})
            producer.produce(topic, codec * 100)
            assert producer.flush(60) == 0
    node_clients("a gzip topic is readable whatever its producers use")
