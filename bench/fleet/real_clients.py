"""Repeat the target load with confluent-kafka's default settings, and check every record."""

import threading
import time
from collections import Counter
from collections.abc import Iterable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from random import Random
from struct import Struct
from typing import Any, Final

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import OffsetSpec

from bench.clients import Deliveries
from bench.fleet.load import GROUPS_PER_TOPIC, Fleet
from bench.fleet.meter import Figures, Meter, latencies
from bench.fleet.wire import COMMIT_INTERVAL_S, PARTITIONS, Topic

REAL: Final = "a batch of real clients"

Stream = tuple[int, int]
"""A producer's number and a partition. The records of each stream are numbered from 0."""

_HEADER: Final = Struct(">iid")
"""The producer's number, the record's number, and the time at which it was due."""
_PADDING: Final = Random(1).randbytes(954 - _HEADER.size)
"""A batch with one value of 954 bytes has 1 KiB."""
_WARM_UP_S: Final = 1.0
_TIMEOUT_S: Final = 120.0


def confirm(fleet: Fleet, producers_per_topic: int) -> Figures:
    """Write to the fleet's topics at its target rate. The fleet itself cannot be used afterwards."""
    groups = [_Group(topic, number) for topic in fleet.topics for number in range(GROUPS_PER_TOPIC)]
    writers, stop = _Writers(fleet, producers_per_topic), threading.Event()
    with ThreadPoolExecutor(len(groups)) as pool:
        try:
            readers = [pool.submit(group.consume, fleet.server.connection, stop) for group in groups]
            writers.write_everywhere()
            _drain(writers, groups, readers)
            writers.write_for(_WARM_UP_S)
            begun = time.monotonic()
            with Meter(fleet.server) as meter:
                # The consumers started together, so only a whole interval has the right number of commits.
                count = writers.write_for(COMMIT_INTERVAL_S * max(1, round(fleet.seconds / COMMIT_INTERVAL_S)))
            _drain(writers, groups, readers)
        finally:
            stop.set()
    for group, reader in zip(groups, readers, strict=True):
        reader.result()
        audit(group.name, writers.sent[group.topic], group.records)
    writers.check_end_offsets()
    delays_s = [arrived - due for group in groups for due, arrived in group.times if due >= begun]
    return {
        **meter.figures(REAL, count, fleet.idle_cores),
        **meter.utilisation("with real clients"),
        **latencies("end to end with real clients", delays_s),
    }


def audit(group: str, sent: Mapping[Stream, int], received: Iterable[tuple[Stream, int]]) -> None:
    """Assert that a group received each stream's records once and in order."""
    counts: Counter[Stream] = Counter()
    for stream, number in received:
        assert number == counts[stream], f"Group {group} received record {number} instead of {counts[stream]}."
        counts[stream] += 1
    assert counts == sent, f"Group {group} received {counts.total()} of {sum(sent.values())} records."


class _Group:
    """A consumer group with one member."""

    def __init__(self, topic: Topic, number: int) -> None:
        self.topic, self.name = topic, f"real-{topic.name}-{number}"
        self.records: list[tuple[Stream, int]] = []
        self.times: list[tuple[float, float]] = []
        """When each record was due to be sent, and when it arrived."""

    def consume(self, connection: Mapping[str, Any], stop: threading.Event) -> None:
        consumer = Consumer({**connection, "group.id": self.name})
        try:
            consumer.subscribe([self.topic.name], on_assign=self._skip_earlier_phases)
            while not stop.is_set():
                if (message := consumer.poll(1.0)) is not None:
                    assert message.error() is None, f"Group {self.name} failed: {message.error()}"
                    producer, number, due = _HEADER.unpack_from(message.value() or b"")
                    self.records.append(((producer, message.partition() or 0), number))
                    self.times.append((due, time.monotonic()))
        finally:
            consumer.close()

    def _skip_earlier_phases(self, consumer: Consumer, assigned: list[TopicPartition]) -> None:
        ends = self.topic.ends
        consumer.assign([TopicPartition(part.topic, part.partition, ends[part.partition]) for part in assigned])


class _Writers:
    def __init__(self, fleet: Fleet, per_topic: int) -> None:
        self.sent: dict[Topic, Counter[Stream]] = {topic: Counter() for topic in fleet.topics}
        self._fleet, self._rng, self._deliveries = fleet, Random(1), Deliveries()
        settings: dict[str, Any] = {**fleet.server.connection, "on_delivery": self._deliveries.report}
        self._producers = [(topic, Producer(settings)) for topic in fleet.topics for _ in range(per_topic)]

    def write_everywhere(self) -> None:
        for number in range(len(self._producers)):
            for partition in range(PARTITIONS):
                self._write(number, partition, time.monotonic())

    def write_for(self, seconds: float) -> int:
        """Write records at random times, and return their number."""
        count, due = 0, time.monotonic()
        end = due + seconds
        while (due := due + self._rng.expovariate(self._fleet.rate_hz)) < end:
            if (wait_s := due - time.monotonic()) > 0:
                time.sleep(wait_s)
            self._write(self._rng.randrange(len(self._producers)), self._rng.randrange(PARTITIONS), due)
            count += 1
        return count

    def flush(self) -> None:
        for _, producer in self._producers:
            assert not producer.flush(_TIMEOUT_S), f"Records were not acknowledged within {_TIMEOUT_S:.0f} s."
        self._deliveries.check()

    def check_end_offsets(self) -> None:
        """Assert that no duplicate follows the last records that the groups read."""
        admin = self._fleet.server.admin()
        partitions = [TopicPartition(topic.name, index) for topic in self.sent for index in range(PARTITIONS)]
        latest: OffsetSpec = OffsetSpec.latest()  # type: ignore[no-untyped-call]
        ends = admin.list_offsets(dict.fromkeys(partitions, latest))
        stored = sum(end.result(_TIMEOUT_S).offset for end in ends.values())
        written = sum(sum(topic.ends) + streams.total() for topic, streams in self.sent.items())
        assert stored == written, f"The topics hold {stored} records instead of {written}."

    def _write(self, number: int, partition: int, due: float) -> None:
        topic, producer = self._producers[number]
        value = _HEADER.pack(number, self.sent[topic][number, partition], due) + _PADDING
        producer.produce(topic.name, value, partition=partition)
        self.sent[topic][number, partition] += 1


def _drain(writers: _Writers, groups: list[_Group], readers: list[Future[None]]) -> None:
    """Wait until all records have been acknowledged and received."""
    writers.flush()
    deadline = time.monotonic() + _TIMEOUT_S
    for group, reader in zip(groups, readers, strict=True):
        while (missing := writers.sent[group.topic].total() - len(group.records)) > 0:
            if reader.done():
                reader.result()
            assert time.monotonic() < deadline, f"Group {group.name} lacks {missing} records after {_TIMEOUT_S:.0f} s."
            time.sleep(0.05)
