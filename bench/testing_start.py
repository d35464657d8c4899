"""Measures how long ``raylog.testing`` takes to start, and to deliver a consumer group's first record.

The first start includes that of the process which hosts the clusters.
"""

import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager

from confluent_kafka import Consumer, Producer

from raylog.testing import kafka_cluster


@contextmanager
def _timed(name: str) -> Iterator[None]:
    began_s = time.monotonic()
    yield
    print(f"{name}: {time.monotonic() - began_s:.3f} s")


def _measure(name: str, protocol: str) -> None:
    with ExitStack() as stack:
        with _timed(name):
            servers = {"bootstrap.servers": stack.enter_context(kafka_cluster(topics=["orders"])).bootstrap_servers}
        with _timed(f"  first record, from a new producer to a new {protocol} group"):
            producer = Producer(servers)
            producer.produce("orders", b"first")
            producer.flush()
            group = {"group.id": "bench", "group.protocol": protocol, "auto.offset.reset": "earliest"}
            consumer = stack.enter_context(closing(Consumer(servers | group)))
            consumer.subscribe(["orders"])
            assert consumer.poll(30).value() == b"first"
        del producer


if __name__ == "__main__":
    _measure("cold start", "classic")
    _measure("warm start", "classic")
    _measure("warm start", "consumer")
