"""What a short-lived producer is to send, and what its application is told. Both are the same for every library."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from random import Random
from typing import NamedTuple, Protocol

from tests.chaos.payloads import body_of, label_of

PATIENCE_S = 200
"""How long a producer waits for a delivery or a transaction. It outlasts every fault."""
_BURST_RECORDS = (3, 10)
_PAUSES_MS = (2, 20, 60)
"""The mean time between the records of a burst. The shortest pipelines requests even on a file WAL."""
_ABORTED_SHARE = 0.2


class Kind(StrEnum):
    IDEMPOTENT = "idempotent"
    TRANSACTIONAL = "transactional"
    PLAIN = "plain"
    """Not idempotent, with ``retries=0``. A record whose delivery failed may or may not be in the log."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    number: int
    partition: int
    label: str
    body: bytes
    pause_ms: int
    """The time until the next record is sent, whether or not this one has been acknowledged."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Burst:
    """Consecutive records for one or two partitions. A transactional producer sends them as one transaction."""

    records: list[Record]
    commits: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    name: str
    topic: str
    settings: dict[str, str]
    bursts: list[Burst]


class Report(NamedTuple):
    """A delivery report. ``error`` is empty if the record was delivered."""

    number: int
    offset: int
    error: str


class FailedBatch(NamedTuple):
    """A failure that the library has logged, and after which it may resend the batch (``tests.chaos.resends``)."""

    records: int
    labels: list[str]
    """The log names no records, so these are all of the partition's records that had no delivery report yet."""
    error: str


@dataclass(slots=True, kw_only=True)
class Outcome:
    reports: list[Report] = field(default_factory=list)
    committed: list[bool] = field(default_factory=list)
    """For each completed transaction, whether it was committed or aborted."""
    failed_batches: list[FailedBatch] = field(default_factory=list)
    fatal: str = ""
    """The error that made the producer unusable, if any."""


class Library(Protocol):
    """A Kafka client library."""

    name: str

    def draw_settings(self, rng: Random) -> dict[str, str]:
        """Return the settings that are specific to this library."""

    def run(self, plan: Plan) -> Outcome:
        """Create a producer, carry out the plan, and close the producer. Thread-safe."""


def draw_bursts(producer: str, partitions: Sequence[int], numbers: Iterator[int], rng: Random) -> Iterator[Burst]:
    """Yield a burst for each partition, so that the producer's first batches are spread over its whole life."""
    order = rng.sample(partitions, len(partitions))
    for place, partition in enumerate(order):
        choices = (partition, partition, rng.choice(order[: place + 1]))
        pause_ms_mean = rng.choice(_PAUSES_MS)
        records = []
        for _ in range(rng.randint(*_BURST_RECORDS)):
            number = next(numbers)
            label = label_of(producer, number)
            pause_ms = round(rng.expovariate(1 / pause_ms_mean))
            records.append(
                Record(
                    number=number, partition=rng.choice(choices), label=label, body=body_of(label), pause_ms=pause_ms
                )
            )
        yield Burst(records=records, commits=rng.random() >= _ABORTED_SHARE)
