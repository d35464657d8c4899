"""A producer and a consumer in each zone of an in-process cluster, which check every record as it arrives."""

import threading
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from random import Random
from typing import Any

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

from tests.harness.cluster import InProcessCluster
from tests.harness.log_reader import whole_log

TOPIC = "zoned"
PARTITIONS = 2
RECORD_BYTES = 20_000
_PATIENCE_S = 90

_Log = list[tuple[int, bytes]]
"""The offsets and values of one partition."""


class ZoneClients:
    """In one *round*, each producer writes to each partition, and each consumer reads all those records."""

    def __init__(self, cluster: InProcessCluster, settings: Mapping[str, Any], *, has_transactions: bool) -> None:
        self.produced_bytes = 0
        self._rng = Random(1)
        self._has_transactions = has_transactions
        self._cluster = cluster
        self._settings = {"reconnect.backoff.max.ms": 200, **settings}
        self.logs: list[_Log] = [[] for _ in range(PARTITIONS)]
        """The records that consumers must see."""
        self._acknowledged = threading.Event()
        self._producers = [self._producer(zone) for zone in cluster.zones]
        self._consumers = [self._consumer(zone) for zone in cluster.zones]

    def exchange(self, rounds: int = 1, *, record_bytes: int = RECORD_BYTES) -> None:
        """Run rounds. With transactions, an aborted one precedes each committed one."""
        for _ in range(rounds):
            if self._has_transactions:
                self._transact(record_bytes, Producer.abort_transaction)
                written = self._transact(record_bytes, Producer.commit_transaction)
            else:
                written = self._produce(record_bytes)
            for consumer in self._consumers:
                self._consume(consumer, written)
            for log, more in zip(self.logs, written, strict=True):
                log += more

    def exchange_during(self, fault: Callable[[], object]) -> None:
        """Run rounds while another thread causes the fault, and one more afterwards.

        The fault begins at the first acknowledgement, when other records are still in flight.
        """
        self._acknowledged.clear()
        with ThreadPoolExecutor(1) as pool:
            done = pool.submit(lambda: self._acknowledged.wait(_PATIENCE_S) and fault())
            while not done.done():
                self.exchange()
            done.result()
        self.exchange()

    def assert_whole_log(self) -> None:
        """Check that a new consumer finds exactly the acknowledged records."""
        found: list[_Log] = [[] for _ in range(PARTITIONS)]
        settings = self._settings | {"client.id": f"zone={self._cluster.zones[0]}"}
        for message in whole_log(self._cluster.bootstrap, TOPIC, range(PARTITIONS), **settings):
            found[message.partition()].append((message.offset(), message.value()))
        _assert_same(found, self.logs)

    def close(self) -> None:
        for consumer in self._consumers:
            consumer.close()
        self._producers.clear()

    def _transact(self, record_bytes: int, end: Callable[[Producer, float], None]) -> list[_Log]:
        for producer in self._producers:
            producer.begin_transaction()
        written = self._produce(record_bytes)
        for producer in self._producers:
            end(producer, _PATIENCE_S)
        return written

    def _produce(self, record_bytes: int) -> list[_Log]:
        """Send a small batch between two large ones, because they take different paths and must stay in order."""
        sizes = (record_bytes, 10, record_bytes)
        sent = [(p, n, [*map(self._rng.randbytes, sizes)]) for p in self._producers for n in range(PARTITIONS)]
        offsets: dict[bytes, int] = {}

        def report(value: bytes, error: KafkaError | None, message: Message) -> None:
            assert error is None, error
            offsets[value] = message.offset()
            self._acknowledged.set()

        for producer, partition, values in sent:
            for value in values:
                producer.produce(TOPIC, value, partition=partition, on_delivery=partial(report, value))
                self.produced_bytes += len(value)
        if any(producer.flush(_PATIENCE_S) for producer in self._producers):
            raise TimeoutError("a producer's records were not acknowledged")
        written: list[_Log] = [[] for _ in range(PARTITIONS)]
        for _, partition, values in sent:
            assert values == sorted(values, key=offsets.__getitem__), "a producer's records were reordered"
            written[partition] += [(offsets[value], value) for value in values]
        return [sorted(log) for log in written]

    def _consume(self, consumer: Consumer, written: list[_Log]) -> None:
        found: list[_Log] = [[] for _ in range(PARTITIONS)]
        for message in consumer.consume(sum(map(len, written)), _PATIENCE_S):
            assert message.error() is None, message.error()
            found[message.partition()].append((message.offset(), message.value()))
        _assert_same(found, written)

    def _in_zone(self, zone: str) -> dict[str, Any]:
        return self._settings | {
            "bootstrap.servers": self._cluster.bootstrap,
            "client.id": f"zone={zone}",
            "log_level": 0,
        }

    def _producer(self, zone: str) -> Producer:
        settings = self._in_zone(zone) | {"enable.idempotence": True, "batch.num.messages": 1}
        producer = Producer(settings | ({"transactional.id": zone} if self._has_transactions else {}))
        if self._has_transactions:
            producer.init_transactions(_PATIENCE_S)
        return producer

    def _consumer(self, zone: str) -> Consumer:
        settings = {"group.id": "unused", "enable.auto.commit": False, "auto.offset.reset": "error", "check.crcs": True}
        consumer = Consumer(self._in_zone(zone) | settings)
        consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in range(PARTITIONS)])
        return consumer


def _assert_same(found: list[_Log], expected: list[_Log]) -> None:
    offsets = [[[offset for offset, _ in log] for log in logs] for logs in (found, expected)]
    assert offsets[0] == offsets[1], f"the offsets {offsets[0]} were read, but {offsets[1]} were acknowledged"
    assert found == expected, "a record's value has changed"


@contextmanager
def zone_clients(
    cluster: InProcessCluster, settings: Mapping[str, Any] | None = None, *, has_transactions: bool = False
) -> Iterator[ZoneClients]:
    """Create the topic, and yield clients that have finished one round. Check the whole log at the end."""
    assert not cluster.create_topic(TOPIC, PARTITIONS, {}).error_code
    clients = ZoneClients(cluster, settings or {}, has_transactions=has_transactions)
    try:
        clients.exchange()
        yield clients
        clients.assert_whole_log()
    finally:
        clients.close()
