"""Track the outcome of each record from the events that the clients print.

An event is one line, with times in microseconds since 1970:

    acknowledged PRODUCER SEQUENCE SENT NOW PARTITION OFFSET
    failed PRODUCER SEQUENCE SENT NOW
    received PRODUCER SEQUENCE SENT NOW GROUP PARTITION OFFSET
    flushed PRODUCER
"""

from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import NamedTuple

RecordId = tuple[int, int]
"""The producer's number and the record's sequence number."""
Position = tuple[int, int]
"""Partition and offset."""


class Timing(NamedTuple):
    sent_s: float
    done_s: float


class Ledger:
    def __init__(self, groups: Sequence[str]) -> None:
        self.acknowledged: dict[RecordId, Timing] = {}
        self.received: dict[str, dict[RecordId, Timing]] = {group: {} for group in groups}
        self.flushed_producers: set[int] = set()
        self.redeliveries = 0
        """How often a group has received the same offset again, which Kafka allows after a rebalance."""
        self._positions: dict[RecordId, Position] = {}
        self._reported: dict[RecordId, Position] = {}
        self.duplicates: set[RecordId] = set()
        self._failed: set[RecordId] = set()
        self._readers: set[tuple[int, str]] = set()

    def add(self, zone: str, line: str) -> None:
        """Record one event printed by a zone's clients."""
        match line.split():
            case ["flushed", producer]:
                self.flushed_producers.add(int(producer))
            case ["failed", producer, sequence, _, _]:
                self._failed.add((int(producer), int(sequence)))
            case ["acknowledged", producer, sequence, sent, now, partition, offset]:
                self._reported[int(producer), int(sequence)] = int(partition), int(offset)
                self.acknowledged[int(producer), int(sequence)] = _timing(sent, now)
            case ["received", producer, sequence, sent, now, group, partition, offset]:
                self._readers.add((int(partition), zone))
                self._receive(group, (int(producer), int(sequence)), (int(partition), int(offset)), _timing(sent, now))
            case _:
                raise ValueError(f"A client has printed {line!r}, which is not an event.")

    def _receive(self, group: str, record: RecordId, position: Position, timing: Timing) -> None:
        if self._positions.setdefault(record, position) != position:
            self.duplicates.add(record)
        elif record in self.received[group]:
            self.redeliveries += 1
        self.received[group].setdefault(record, timing)

    def is_all_received(self) -> bool:
        return all(self.acknowledged.keys() <= received.keys() for received in self.received.values())

    def reading_zones(self) -> float:
        """Return the mean number of zones from which a partition was read."""
        return len(self._readers) / len({partition for partition, _ in self._readers})

    def violations(self, *, allows_duplicates: bool = False) -> list[str]:
        """Return one message per kind of violation: failed, lost, duplicated, reordered or misreported records. The
        retries that duplicate records also cause the last two."""
        found = {"Records that failed": self._failed}
        if not allows_duplicates:
            found["Records that are in the log twice"] = self.duplicates
            found["Records that follow a later one of their producer"] = self._overtaken()
            found["Records at another offset than reported"] = {
                record
                for record, position in self._reported.items()
                if self._positions.get(record, position) != position
            }
        for group, received in self.received.items():
            found[f"Acknowledged records that {group} did not receive"] = self.acknowledged.keys() - received.keys()
        return [f"{what}: {len(records)}, such as {min(records)}." for what, records in found.items() if records]

    def _overtaken(self) -> set[RecordId]:
        log = sorted((record[0], *position, record) for record, position in self._positions.items())
        return {second[3] for first, second in pairwise(log) if first[:2] == second[:2] and first[3] > second[3]}


def latencies_s(timings: Iterable[Timing], start_s: float, end_s: float) -> list[float]:
    """Return the latencies of the records that completed in a period, in ascending order."""
    return sorted(done_s - sent_s for sent_s, done_s in timings if start_s <= done_s < end_s)


def _timing(sent_us: str, now_us: str) -> Timing:
    return Timing(int(sent_us) / 1e6, int(now_us) / 1e6)
