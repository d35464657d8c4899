"""The cluster, the private Ray and the plain clients of the programs that ``test_data_jobs.py`` runs."""

import json
import logging
import os
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count

import ray.data
from confluent_kafka import Message, Producer
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

from raylog.actors.startup.ray_start import start_ray
from raylog.testing import KafkaCluster, kafka_cluster
from tests.harness.load import assert_eventually
from tests.harness.log_reader import whole_log


class Topics:
    def __init__(self, kafka: KafkaCluster) -> None:
        self.kafka = kafka
        self._producer = Producer({"bootstrap.servers": kafka.bootstrap_servers})
        self._registry = SchemaRegistryClient({"url": kafka.schema_registry_url})
        self._numbers = count()

    def new(self, values=(), partitions: int = 1, **settings: str) -> str:
        """Create a topic with JSON values, or tombstones for None, under the key ``k``."""
        name = f"topic-{next(self._numbers)}"
        self.kafka.create_topic(name, partitions, settings=settings)
        self.produce(name, [{"key": b"k", "value": value and json.dumps(value)} for value in values])
        return name

    def produce(self, topic: str, records: list[dict]) -> None:
        for record in records:
            self._producer.produce(topic, **record)
        assert self._producer.flush(60) == 0

    def register(self, topic: str, schema: dict) -> None:
        self._registry.register_schema(f"{topic}-value", Schema(json.dumps(schema), "AVRO"))

    def to_avro(self, topic: str, schema: dict, value: dict | None) -> bytes | None:
        serialise = AvroSerializer(self._registry, json.dumps(schema))
        return serialise(value, SerializationContext(topic, MessageField.VALUE))

    def from_avro(self, record: Message) -> dict | None:
        context = SerializationContext(record.topic(), MessageField.VALUE, record.headers())
        return AvroDeserializer(self._registry)(record.value(), context)

    def records(self, topic: str, count: int, partitions: int = 1) -> list[Message]:
        """Return the committed records, of which there must be ``count``. They appear shortly after the commit."""
        found: list[Message] = []

        def is_complete() -> bool:
            found[:] = whole_log(self.kafka.bootstrap_servers, topic, range(partitions), fetch_wait_max_ms=10)
            return len(found) >= count

        assert_eventually(is_complete, f"'{topic}' has {count} records")
        assert len(found) == count
        return found

    def pairs(self, topic: str, count: int, partitions: int = 1) -> list[tuple]:
        return [(each.key(), from_json(each)) for each in self.records(topic, count, partitions)]


def from_json(record: Message) -> dict | None:
    """Parse a value. Floats stay text, so that 7.0 differs from 7."""
    return record.value() and json.loads(record.value(), parse_float=str)


@contextmanager
def cluster_and_ray() -> Iterator[Topics]:
    start_ray(cpus=2)
    logging.getLogger("ray.data").setLevel(logging.ERROR)
    ray.data.DataContext.get_current().enable_progress_bars = False
    settings = {"log.retention.ms": -1, "allow.everyone.if.no.acl.found": "true"}
    with kafka_cluster(settings=settings, registry=True) as kafka:
        os.environ["RAYLOG_BOOTSTRAP_SERVER"] = kafka.bootstrap_servers
        yield Topics(kafka)
