"""Consumers that journal what they read, and verify each record's contents."""

import asyncio
import threading
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import count
from random import Random

from aiokafka import AIOKafkaConsumer, ConsumerRecord
from aiokafka.errors import KafkaError
from confluent_kafka import Consumer, Message, TopicPartition

from raylog.lab.clients.client import Client, Place, note_error
from raylog.lab.clients.consumers import found_of, part_of
from raylog.lab.history.history import UNKNOWN_EPOCH, Part
from raylog.lab.history.journal import Journal
from tests.chaos.payloads import is_intact

_MEMBERS = 2
_MEMBERSHIP_S = (15.0, 45.0)
_JOIN_S_MAX = 30.0
_LEAVE_S_MAX = 10.0
_POLL_INTERVAL_S = 0.5


class Reader(Client):
    """Reads every partition from its start, without a group. Errors that would make it skip records are anomalies."""

    def __init__(self, name: str, place: Place, journal: Journal, *, partitions: Sequence[Part]) -> None:
        super().__init__(name, place, journal)
        self.positions = dict.fromkeys(partitions, 0)
        self.settings |= {"group.id": name, "enable.auto.commit": False, "auto.offset.reset": "error"}

    def run(self) -> None:
        with closing(Consumer(self.settings)) as consumer:
            consumer.assign([TopicPartition(topic, index, 0) for topic, index in self.positions])
            while not self.stopping.is_set():
                self._note(consumer.consume(500, timeout=0.1))

    def _note(self, messages: Sequence[Message]) -> None:
        found: dict[Part, list[tuple[int, str, int]]] = {}
        for message in messages:
            if error := message.error():
                note_error(self.name, error, self.journal)
                continue
            _, label, _ = record = found_of(message)
            found.setdefault(part_of(message), []).append(record)
            if not is_intact(label, message.key(), message.value(), message.headers()):
                self.journal.oddity(f"corrupt record: {self.name} read other contents for {label}")
        for partition, records in found.items():
            self.journal.poll(self.name, "", partition, self.positions[partition], records, self.place.cluster)
            self.positions[partition] = records[-1][0] + 1


class AiokafkaGroup(Client):
    """An aiokafka consumer group whose members keep joining and leaving, for topics without transactions.

    The group may read a record again after a rebalance, but must not skip one.
    """

    def __init__(self, place: Place, journal: Journal, *, partitions: Sequence[Part], rng: Random) -> None:
        super().__init__("aiokafka-group", place, journal)
        self.positions = dict.fromkeys(partitions, 0)
        """For each partition, the first offset that no member has read."""
        self._rng = rng
        self._polls = count()
        self._lock = threading.Lock()

    def run(self) -> None:
        with ThreadPoolExecutor(_MEMBERS) as pool:
            for member in [pool.submit(self._join_repeatedly) for _ in range(_MEMBERS)]:
                member.result()

    def _join_repeatedly(self) -> None:
        while not self.stopping.is_set():
            # Each member has its own event loop, because one that leaves during an outage leaks tasks.
            asyncio.run(self._run_member())

    async def _run_member(self) -> None:
        consumer = AIOKafkaConsumer(
            *{partition.topic for partition in self.positions},
            bootstrap_servers=self.place.bootstrap,
            group_id=self.name,
            auto_offset_reset="earliest",
            auto_commit_interval_ms=1_000,
            heartbeat_interval_ms=1_000,
            request_timeout_ms=20_000,
        )
        try:
            await asyncio.wait_for(consumer.start(), _JOIN_S_MAX)
        except KafkaError, TimeoutError:  # aiokafka does not retry its first requests, and the cluster may be down
            await asyncio.sleep(_POLL_INTERVAL_S)
        else:
            await self._consume(consumer, self.journal.now() + self._rng.uniform(*_MEMBERSHIP_S))
        finally:
            with suppress(KafkaError, TimeoutError, asyncio.CancelledError):
                await asyncio.wait_for(consumer.stop(), _LEAVE_S_MAX)

    async def _consume(self, consumer: AIOKafkaConsumer, until: float) -> None:
        while not self.stopping.is_set() and self.journal.now() < until:
            for partition, records in (await consumer.getmany(timeout_ms=1000 * _POLL_INTERVAL_S)).items():
                with self._lock:
                    self._note(Part(*partition), records)
            await asyncio.sleep(_POLL_INTERVAL_S)  # leaves the CPU to the cluster

    def _note(self, partition: Part, records: Sequence[ConsumerRecord]) -> None:
        found = []
        for record in records:
            label = record.value.partition(b" ")[0].decode()
            found.append((record.offset, label, UNKNOWN_EPOCH))
            if not is_intact(label, record.key, record.value, record.headers):
                self.journal.oddity(f"corrupt record: {self.name} read other contents for {label}")
        # Journal.poll would count this as the progress of the librdkafka group.
        self.journal.write(
            "poll",
            session=f"{self.name}.{next(self._polls)}",
            group=self.name,
            **partition.in_journal,
            position=min(records[0].offset, self.positions[partition]),
            found=found,
        )
        self.positions[partition] = max(self.positions[partition], records[-1].offset + 1)
