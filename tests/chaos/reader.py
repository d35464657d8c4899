"""A consumer of everything, without a group."""

from collections.abc import Sequence
from contextlib import closing

from confluent_kafka import Consumer, Message, TopicPartition

from raylog.lab.clients.client import Client, Place, note_error
from raylog.lab.clients.consumers import found_of, part_of
from raylog.lab.history.history import Part
from raylog.lab.history.journal import Journal


class Reader(Client):
    """One session that reads every partition from its start. Errors that would make it skip records are oddities."""

    def __init__(self, name: str, place: Place, journal: Journal, *, partitions: Sequence[Part]) -> None:
        super().__init__(name, place, journal)
        self._positions = dict.fromkeys(partitions, 0)
        self.settings |= {"group.id": name, "enable.auto.commit": False, "auto.offset.reset": "error"}

    def run(self) -> None:
        with closing(Consumer(self.settings)) as consumer:
            consumer.assign([TopicPartition(topic, index, 0) for topic, index in self._positions])
            while not self.stopping.is_set():
                self._note(consumer.consume(500, timeout=0.1))

    def _note(self, messages: Sequence[Message]) -> None:
        found: dict[Part, list[tuple[int, str, int]]] = {}
        for message in messages:
            if error := message.error():
                note_error(self.name, error, self.journal)
            else:
                found.setdefault(part_of(message), []).append(found_of(message))
        for partition, records in found.items():
            self.journal.poll(self.name, "", partition, self._positions[partition], records, self.place.cluster)
            self._positions[partition] = records[-1][0] + 1
