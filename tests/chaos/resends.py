"""Finds the batches that librdkafka resends in spite of ``retries=0``. Only its debug log reveals them.

It resends after an error that makes it refresh its metadata. A broker's error, such as NOT_LEADER_OR_FOLLOWER, means
that the batch was not written. But librdkafka also *abandons* the requests in flight to a broker that Metadata omits,
and those may be written twice, as in Kafka.
"""

import re
from collections.abc import Callable
from typing import Any

from confluent_kafka import KafkaError, Producer

from raylog.lab.clients.producers import NumberedProducer, Record

_ABANDONED = "Local: Broker handle destroyed without termination"
_RESENT = re.compile(
    rf"\[(\d+)\]: MessageSet with (\d+) .* encountered error: (Broker: .*|{_ABANDONED}) \(actions [^)]*Refresh"
)


class ResendLog:
    """The logger of a producer that writes one topic.

    The log names only a batch's partition and size. So ``on_abandoned`` gets the number of records, and the labels of
    the partition's records that have no delivery report yet.
    """

    def __init__(self, on_abandoned: Callable[[int, list[str]], None]) -> None:
        self.settings: dict[str, Any] = {"log_level": 7, "debug": "msg", "logger": self}
        self.pending: dict[int, tuple[int, str]] = {}
        """The partition and label of each record without a delivery report, by number. The producer maintains it."""
        self.partitions: set[int] = set()
        """The partitions with resent batches."""
        self._on_abandoned = on_abandoned

    def log(self, _level: int, template: str, *arguments: object) -> None:
        if found := _RESENT.search(template % arguments):
            partition, count = int(found[1]), int(found[2])
            self.partitions.add(partition)
            if found[3] == _ABANDONED:
                self._on_abandoned(count, [label for index, label in self.pending.values() if index == partition])


class PlainProducer(NumberedProducer):
    """A long-lived producer without idempotence, which journals its abandoned batches."""

    def run(self) -> None:
        self._log = ResendLog(lambda count, labels: self.journal.write("abandoned", count=count, labels=labels))
        self.settings |= self._log.settings
        super().run()

    def send(self, producer: Producer, record: Record) -> None:
        self._log.pending[record.number] = record.part.index, f"{self.name}-{record.number}"
        super().send(producer, record)

    def written(self, record: Record, offset: int) -> None:
        del self._log.pending[record.number]
        super().written(record, offset)

    def failed(self, record: Record, error: KafkaError) -> None:
        del self._log.pending[record.number]
        super().failed(record, error)
