"""Run one zone's librdkafka clients: a producer, and a member of each group.

``ZoneClients.java`` does the same with Java's clients. Both take these arguments:

    BOOTSTRAP ZONE TOPIC GROUP,... PRODUCER RECORDS_PER_S RECORD_BYTES [SETTING=VALUE...]

The settings are the producer's, except that ``ssl.ca.location`` makes all clients use TLS. Java's program lacks two
further exceptions: ``socket.*`` applies to all clients too, and with ``rotate.members=ZONES``, each group assigns a
partition to a different zone.

The members join immediately. An empty line on standard input starts the producer, and the next one stops it. In
between, a line with a number replaces RECORDS_PER_S. Events for ``bench.traffic.ledger`` go to standard output. The
process runs until it is killed.
"""

import os
import struct
import sys
import threading
import time
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, Protocol

from confluent_kafka import Consumer, KafkaError, Message, Producer

_HEADER: Final = struct.Struct(">iqq")
"""The start of a value: the producer's number, the record's sequence number, and the time it was sent."""
_BUFFER_BYTES: Final = 32 * 2**20
"""The producer waits while this much is unacknowledged, as Java's does. Its setting ``buffer.memory`` also works."""
_BACKLOG_S_MAX: Final = 1.0
"""A producer that falls further behind its schedule does not catch up, so that no burst follows a stall."""
_POLL_S: Final = 0.01
_POLL_RECORDS: Final = 1000
"""To save CPU time, a member waits up to 20 ms for this many records. The setting ``max.poll.records=1`` keeps that
wait out of the end-to-end latency."""

Report = Callable[[bytes, str | None], None]
"""Takes a record's value, and "PARTITION OFFSET" or None if the record has failed."""


class Sender(Protocol):
    """A library's producer for one topic."""

    def __len__(self) -> int:
        """Return the number of records that have not been reported."""

    def send(self, key: bytes, value: bytes) -> None: ...

    def poll(self, timeout_s: float) -> None:
        """Report the completed records, in the calling thread."""


class _Librdkafka:
    def __init__(self, settings: Mapping[str, str], topic: str, report: Report) -> None:
        self._producer = Producer(dict(settings))
        self._topic = topic
        self._report = report

    def __len__(self) -> int:
        return len(self._producer)

    def send(self, key: bytes, value: bytes) -> None:
        self._producer.produce(self._topic, value, key, on_delivery=self._delivered)

    def poll(self, timeout_s: float) -> None:
        self._producer.poll(timeout_s)

    def _delivered(self, error: KafkaError | None, message: Message) -> None:
        self._report(message.value(), None if error else f"{message.partition()} {message.offset()}")


def _now_us() -> int:
    return time.time_ns() // 1000


def _emit(lines: str) -> None:
    sys.stdout.buffer.write(lines.encode())
    sys.stdout.buffer.flush()


def _consume(settings: Mapping[str, str], topic: str, group: str, poll_records: int) -> None:
    consumer = Consumer({**settings, "group.id": group, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    while True:
        messages = consumer.consume(poll_records, 2 * _POLL_S)
        now_us = _now_us()
        lines = []
        for message in messages:
            if message.error() is None:
                producer, sequence, sent_us = _HEADER.unpack_from(message.value())
                place = f"{message.partition()} {message.offset()}"
                lines.append(f"received {producer} {sequence} {sent_us} {now_us} {group} {place}\n")
        _emit("".join(lines))


def _produce(
    connect: Callable[[Report], Sender], number: int, records_per_s: float, record_bytes: int, buffer_bytes: int
) -> None:
    lines: list[str] = []

    def report(value: bytes, position: str | None) -> None:
        _, sequence, sent_us = _HEADER.unpack_from(value)
        event = f"{number} {sequence} {sent_us} {_now_us()}"
        lines.append(f"acknowledged {event} {position}\n" if position else f"failed {event}\n")

    def read_rates() -> None:
        nonlocal records_per_s
        while line := sys.stdin.readline().strip():
            records_per_s = float(line)

    producer = connect(report)
    body = os.urandom(record_bytes - _HEADER.size)
    sys.stdin.readline()
    stop = threading.Thread(target=read_rates)
    stop.start()
    sequence, due = 0, time.monotonic()
    while stop.is_alive():
        now = time.monotonic()
        due = max(due, now - _BACKLOG_S_MAX)
        while due < now and len(producer) * record_bytes < buffer_bytes:
            value = _HEADER.pack(number, sequence, _now_us()) + body
            producer.send(f"{number}-{sequence}".encode(), value)
            sequence += 1
            due += 1 / records_per_s
        producer.poll(_POLL_S)
        _emit("".join(lines))
        lines.clear()
    while len(producer):
        producer.poll(_POLL_S)
    _emit(f"{''.join(lines)}flushed {number}\n")


def main(library: Callable[[Mapping[str, str], str, Report], Sender] = _Librdkafka) -> None:
    bootstrap, zone, topic, groups, number, records_per_s, record_bytes, *pairs = sys.argv[1:]
    settings = {"bootstrap.servers": bootstrap, "client.rack": zone, "client.id": f"client-{number}"}
    own = dict(pair.split("=", 1) for pair in pairs)
    settings |= {name: value for name, value in own.items() if name.startswith("socket.")}
    if authority := own.pop("ssl.ca.location", None):
        settings |= {"security.protocol": "SSL", "ssl.ca.location": authority}
    poll_records = int(own.pop("max.poll.records", _POLL_RECORDS))
    zones = int(own.pop("rotate.members", 0))
    for index, group in enumerate(groups.split(",")):
        # The assignor sorts the members by their ids, which start with the client's.
        member = settings | {"client.id": f"client-{(int(number) + index) % zones}"} if zones else settings
        threading.Thread(target=_consume, args=(member, topic, group, poll_records)).start()
    buffer_bytes = int(own.pop("buffer.memory", _BUFFER_BYTES))
    connect = partial(library, settings | own, topic)
    _produce(connect, int(number), float(records_per_s), int(record_bytes), buffer_bytes)


if __name__ == "__main__":
    main()
