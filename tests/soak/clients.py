"""The clients of a soak. They come and go, check the records that they read, and keep the live data constant."""

import json
import math
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import closing, suppress
from dataclasses import replace
from itertools import count
from random import Random
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from raylog.client.cluster import Cluster
from raylog.lab.clients.client import Client, Place
from raylog.lab.clients.consumers import found_of
from raylog.lab.history.history import Part
from raylog.lab.history.journal import Journal
from raylog.model.errors import RetryError
from tests.chaos.payloads import is_intact
from tests.chaos.workload import topics_of
from tests.soak.samples import Event

WALS = ("file", "object")
PARTITIONS = {topic: [Part(topic, index) for index in range(2)] for wal in WALS for topic in topics_of(wal)}
CHECKED = [partition for partitions in PARTITIONS.values() for partition in partitions]
"""The partitions whose history is in the journal."""
COMPACTED, TABLE = "compacted", "table"
PATIENCE_S = 200

_RECORD_LIFE_S = 40
_TRIM_EVERY_S = 10
_ATTEMPT_S = 5
_VISIT_S = 2.0
_VISIT_RECORDS = 5
_WRITE_EVERY_S = 0.1
_LIVE_KEYS = 200
_GROUP_LIFE_S_MAX = 300
"""The offsets of an abandoned group expire after a minute."""


def read_to_end(
    bootstrap: str, partition: Part, start: int = OFFSET_BEGINNING, *, patience_s: float = PATIENCE_S
) -> Iterator[Message]:
    """Yield a partition's committed records, through restarts and moves. Raises RetryError if it stalls."""
    settings = {"bootstrap.servers": bootstrap, "group.id": "unused", "enable.auto.commit": False, "log_level": 0}
    settings |= {"enable.partition.eof": True, "auto.offset.reset": "error", "fetch.wait.max.ms": 50}
    with closing(Consumer(settings)) as consumer:
        consumer.assign([TopicPartition(*partition, start)])
        while (message := consumer.poll(patience_s)) is not None:
            if (error := message.error()) is None:
                yield message
            elif error.code() == KafkaError._PARTITION_EOF:
                return
    raise RetryError(f"{partition} could not be read to its end.")


class Events:
    """Counts events. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._counts = Counter[str]()

    def add(self, event: Event, number: int = 1) -> None:
        with self._lock:
            self._counts[event] += number

    def reach(self, event: Event, total: int) -> None:
        with self._lock:
            self._counts[event] = max(self._counts[event], total)

    def counts(self) -> dict[str, int]:
        with self._lock:
            return dict(self._counts)


class SoakClient(Client):
    def __init__(self, name: str, place: Place, journal: Journal, events: Events) -> None:
        super().__init__(name, place, journal)
        self.events = events
        self.kafka = Cluster(bootstrap=place.bootstrap, timeout_s=PATIENCE_S)

    def rounds(self, every_s: float) -> Iterator[int]:
        """Yield a number at most this often, until the client is stopped."""
        for number in count():
            next_s = self.journal.now() + every_s
            yield number
            if self.stopping.wait(max(0.0, next_s - self.journal.now())):
                return

    def insist(
        self, request: Callable[[AdminClient], Mapping[Any, Future[Any]]], *, done_if: int | None = None
    ) -> None:
        """Repeat an admin request until it succeeds. The error ``done_if`` means that an earlier attempt has."""
        deadline_s = self.journal.now() + PATIENCE_S
        while True:
            try:
                [future] = request(self.kafka.admin).values()
                future.result()
            except KafkaException as error:
                if error.args[0].code() == done_if:
                    return
                if self.journal.now() > deadline_s:
                    raise
                # librdkafka keeps asking a removed node for minutes.
                self.kafka = replace(self.kafka)
                time.sleep(0.5)
            else:
                return

    def create_topic(self, name: str, partitions: int, config: dict[str, str]) -> None:
        topics = [NewTopic(name, partitions, config=config)]
        self.insist(
            lambda admin: admin.create_topics(topics, request_timeout=_ATTEMPT_S),
            done_if=KafkaError.TOPIC_ALREADY_EXISTS,
        )


class Visitor(SoakClient):
    """Repeatedly creates a topic, writes and reads it with new clients and a new group, and deletes it."""

    def __init__(self, name: str, place: Place, journal: Journal, events: Events, rng: Random) -> None:
        super().__init__(name, place, journal, events)
        self._rng = rng
        self._abandoned: deque[tuple[float, str]] = deque()

    def run(self) -> None:
        for number in self.rounds(_VISIT_S):
            self._visit(f"{self.name}-{number}")
            self._check_expiry()

    def _visit(self, name: str) -> None:
        rng = self._rng
        self.create_topic(name, rng.randint(1, 2), {"raylog.wal": rng.choice(WALS)})
        settings = {**self.settings, "client.id": f"{name},zone={rng.choice('ab')}"}
        sent = [f"{name}-{number}".encode() for number in range(_VISIT_RECORDS)]
        producer = Producer(settings | {"enable.idempotence": True})
        for value in sent:
            producer.produce(name, value, partition=0)
        producer.flush(PATIENCE_S)
        self.events.add(Event.PRODUCER)
        if (read := self._consume(name, settings)) != sent:
            self.journal.oddity(f"wrong records: {name} was sent {sent}, and returned {read}")
        self.insist(
            lambda admin: admin.delete_topics([name], request_timeout=_ATTEMPT_S),
            done_if=KafkaError.UNKNOWN_TOPIC_OR_PART,
        )
        self.events.add(Event.TOPIC)
        if rng.random() < 0.5:
            self._abandoned.append((self.journal.now(), name))
        else:
            self.insist(
                lambda admin: admin.delete_consumer_groups([name], request_timeout=_ATTEMPT_S),
                done_if=KafkaError.GROUP_ID_NOT_FOUND,
            )
            self.events.add(Event.GROUP_DELETION)

    def _consume(self, name: str, settings: dict[str, object]) -> list[bytes | None]:
        group = {"group.id": name, "group.protocol": self._rng.choice(("classic", "consumer"))}
        read: dict[int | None, bytes | None] = {}
        deadline_s = self.journal.now() + PATIENCE_S
        with closing(Consumer(settings | group | {"auto.offset.reset": "earliest"})) as consumer:
            consumer.subscribe([name])
            while len(read) < _VISIT_RECORDS and self.journal.now() < deadline_s:
                if (message := consumer.poll(0.2)) is not None and not message.error():
                    read[message.offset()] = message.value()
            # This offset outlives the topic's deletion, so the group stays until it expires.
            with suppress(KafkaException):
                consumer.commit(offsets=[TopicPartition(TABLE, 0, 0)], asynchronous=False)
        self.events.add(Event.GROUP)
        return list(read.values())

    def _check_expiry(self) -> None:
        if not self._abandoned:
            return
        left_s, group = self._abandoned[0]
        with suppress(KafkaException):
            listing = self.kafka.admin.list_consumer_groups(request_timeout=_ATTEMPT_S).result()
            if not listing.errors and group not in {each.group_id for each in listing.valid}:
                self._abandoned.popleft()
                self.events.add(Event.GROUP_EXPIRY)
            elif not listing.errors and self.journal.now() > left_s + _GROUP_LIFE_S_MAX:
                self._abandoned.popleft()
                self.journal.oddity(f"not expired: the group {group} was abandoned {_GROUP_LIFE_S_MAX} s ago")


class Trimmer(SoakClient):
    """Deletes the old records of the checked partitions. It reads them first, after compaction has had its turn, so
    that the history checker gets the whole logs."""

    def __init__(self, place: Place, journal: Journal, events: Events) -> None:
        super().__init__("trimmer", place, journal, events)
        self._logs: dict[Part, list[tuple[int, str, int]]] = {partition: [] for partition in CHECKED}
        self._starts = dict.fromkeys(CHECKED, 0)

    def run(self) -> None:
        positions: deque[dict[Part, int]] = deque()
        for _ in self.rounds(_TRIM_EVERY_S):
            positions.append({partition: self.journal.progress(partition).read_by_group for partition in CHECKED})
            if len(positions) > _RECORD_LIFE_S / _TRIM_EVERY_S:
                self._trim(positions.popleft())

    def write_logs(self) -> None:
        """Read the remaining records, and write the whole logs to the journal."""
        for partition, log in self._logs.items():
            self._read(partition, math.inf)
            self.journal.write("log", **partition.in_journal, found=log)

    def _trim(self, ends: dict[Part, int]) -> None:
        for partition, end in ends.items():
            if end > self._starts[partition]:
                self._read(partition, end)
                self._starts[partition] = end
                self._delete_records(TopicPartition(*partition, end))

    def _delete_records(self, before: TopicPartition) -> None:
        self.insist(lambda admin: admin.delete_records([before], request_timeout=_ATTEMPT_S))
        self.events.add(Event.RECORD_DELETION)

    def _read(self, partition: Part, end: float) -> None:
        for message in read_to_end(self.place.bootstrap, partition, self._starts[partition]):
            offset, label, _ = record = found_of(message)
            if offset < end:
                self._logs[partition].append(record)
            if not is_intact(label, message.key(), message.value(), message.headers()):
                self.journal.oddity(f"corrupt record: {self.name} read other contents for {label}")


class Writer(SoakClient):
    """Writes numbered rows to the table's topic. In the compacted topic, each new key replaces the oldest one."""

    def __init__(self, place: Place, journal: Journal, events: Events) -> None:
        super().__init__("writer", place, journal, events)
        self.rows = 0

    def run(self) -> None:
        producer = Producer(self.settings | {"enable.idempotence": True, "message.timeout.ms": 0, "linger.ms": 200})
        for number in self.rounds(_WRITE_EVERY_S):
            producer.produce(TABLE, json.dumps({"id": number}), partition=0, on_delivery=self._note)
            producer.produce(COMPACTED, str(number), str(number), partition=0, on_delivery=self._note)
            if number >= _LIVE_KEYS:
                producer.produce(COMPACTED, None, str(number - _LIVE_KEYS), partition=0, on_delivery=self._note)
            producer.poll(0)
            self.rows += 1
            self.events.add(Event.TABLE_ROW)
        if left := producer.flush(PATIENCE_S):
            self.journal.oddity(f"failed delivery: {left} records of {self.name} got no response")

    def check_compacted_topic(self) -> None:
        records = [(one.key(), one.value()) for one in read_to_end(self.place.bootstrap, Part(COMPACTED, 0))]
        latest = {key: value for key, value in dict(records).items() if value is not None}
        if latest != {b"%d" % number: b"%d" % number for number in range(self.rows)[-_LIVE_KEYS:]}:
            self.journal.oddity(f"wrong records: the topic '{COMPACTED}' does not end with the {_LIVE_KEYS} live keys")

    def _note(self, error: KafkaError | None, _message: object) -> None:
        if error:
            self.journal.oddity(f"failed delivery: {self.name} got {error}")
