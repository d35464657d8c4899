"""Runs each function of ``raylog.data`` against a cluster of ``raylog.testing``, on a private Ray instance.

python -m tests.cluster.fixture_job
"""

import os
import sys

import pytest
import ray
from confluent_kafka import Producer
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

import raylog.data as rd
from raylog.actors.startup.ray_start import start_ray
from raylog.model.errors import InvalidError
from raylog.testing import kafka_cluster
from tests.harness.load import assert_eventually

ORDER = '{"type": "record", "name": "Order", "fields": [{"name": "amount", "type": "long"}]}'
RENAMED_ORDER = """{"type": "record", "name": "Order", "fields": [
    {"name": "total", "type": "long", "aliases": ["amount"]}, {"name": "currency", "type": "string", "default": "EUR"}
]}"""
PHASE = "--- next phase ---"


class Identity:
    def __call__(self, batch):
        return batch


def records(topic):
    return rd.read_topic(topic, columns=["key", "value", "headers", "timestamp"]).take_all()


def check_copies(producer):
    producer.produce("orders", b"tea", b"ann", headers={"trace": b"1"}, timestamp=1_700_000_000_123)
    producer.produce("orders", None, b"bob", timestamp=1_700_000_000_456)
    assert producer.flush(30) == 0
    orders = rd.read_topic("orders")
    with pytest.raises(InvalidError, match="the dataset that read_topic returned"):
        rd.offsets_of(orders.limit(1))
    rd.write_topic(orders, "written")
    window = next(rd.stream("orders", group="stream", values="text"))
    with pytest.warns(UserWarning, match="value_format"):
        window.commit(streamed=window.dataset)

    print(PHASE, file=sys.stderr, flush=True)
    rd.map_stream(
        "orders",
        Identity,
        group="model",
        output_topic="mapped",
        values="text",
        value_format="text",
        until_caught_up=True,
    )
    print(PHASE, file=sys.stderr, flush=True)

    assert ray.data.DataContext.get_current().enable_progress_bars
    expected = records("orders")
    assert len(expected) == 2
    for topic in "written", "streamed", "mapped":
        assert records(topic) == expected, topic


def check_json():
    options = {"values": "text", "columns": ["value"], "value_format": "json"}
    window = next(rd.stream("orders", group="json", window_s=0, **options))
    window.commit(objects=window.dataset)
    rd.write_topic(window.dataset, "objects", value_format="json")
    expected = [b'{"value":"tea"}', b'{"value":null}'] * 2
    assert_eventually(lambda: [row["value"] for row in records("objects")] == expected, "the rows are JSON objects")


def check_registry(producer, url):
    serialise = AvroSerializer(SchemaRegistryClient({"url": url}), ORDER)
    producer.produce("payments", serialise({"amount": 5}, SerializationContext("payments", MessageField.VALUE)))
    assert producer.flush(30) == 0
    for registry in None, url:
        payments = rd.read_topic("payments", columns=["value"], values="registry", schema_registry=registry)
        assert payments.take_all() == [{"amount": 5, "_tombstone": False}]


def check_renames(url):
    SchemaRegistryClient({"url": url}).register_schema("payments-value", Schema(RENAMED_ORDER, "AVRO"))
    options = {"columns": ["value"], "values": "registry", "tombstone_column": None}
    followed = [{"total": 5, "currency": "EUR"}]
    assert rd.read_topic("payments", follow_renames=False, **options).take_all() == [{"total": None, "currency": None}]
    assert rd.read_topic("payments", **options).take_all() == followed
    window = next(rd.stream("payments", group="renames", window_s=0, **options))
    assert window.dataset.take_all() == followed
    with pytest.raises(InvalidError, match="pass values='registry'"):
        rd.read_topic("payments", follow_renames=True)


if __name__ == "__main__":
    start_ray(cpus=2)
    topics = "orders", "written", "streamed", "mapped", "objects", "payments"
    with kafka_cluster(topics=topics, settings={"log.retention.ms": -1}, registry=True) as kafka:
        os.environ["RAYLOG_BOOTSTRAP_SERVER"] = kafka.bootstrap_servers
        producer = Producer({"bootstrap.servers": kafka.bootstrap_servers})
        check_copies(producer)
        check_json()
        check_registry(producer, kafka.schema_registry_url)
        check_renames(kafka.schema_registry_url)
