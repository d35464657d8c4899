"""Finds the batches that librdkafka resends in spite of ``retries=0``. Only its debug log reveals them.

It resends after an error that makes it refresh its metadata, and if a request failed before it was sent. Later batches
can then overtake the resent one, as in Kafka. librdkafka also *abandons* the requests in flight to a broker that
Metadata omits. Only those may be written twice.
"""

import re
from collections.abc import Callable
from typing import Any

from confluent_kafka import KafkaError, Producer

from raylog.lab.clients.producers import NumberedProducer, Record
from tests.chaos.plans import FailedBatch

ABANDONED = "Local: Broker handle destroyed without termination"
_FAILED = re.compile(r"\[(\d+)\]: MessageSet with (\d+) .* encountered error: (.*) \(actions ")


class ResendLog:
    """The logger of a producer that writes one topic."""

    def __init__(self, on_failure: Callable[[FailedBatch], None]) -> None:
        self.settings: dict[str, Any] = {"log_level": 7, "debug": "msg", "logger": self}
        self.pending: dict[int, tuple[int, str]] = {}
        """The partition and label of each record without a delivery report, by number. The producer maintains it."""
        self._on_failure = on_failure

    def log(self, _level: int, template: str, *arguments: object) -> None:
        if found := _FAILED.search(template % arguments):
            labels = [label for partition, label in self.pending.values() if partition == int(found[1])]
            self._on_failure(FailedBatch(records=int(found[2]), labels=labels, error=found[3]))


class PlainProducer(NumberedProducer):
    """A long-lived producer without idempotence, which journals its failed batches."""

    def run(self) -> None:
        self._log = ResendLog(lambda batch: self.journal.write("failed-batch", **batch._asdict()))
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
