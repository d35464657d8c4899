"""Checks a run's journal.

The lab's history checker finds lost, duplicated and aborted records, wrong offsets, and reordering for idempotent
producers. This module adds the order of the other producers, whole transactions, and signs that the run tested less
than it should have.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from raylog.lab.history.checker import check
from raylog.lab.history.history import Batch, History, Part
from raylog.lab.history.verdict import Event, history_of
from tests.chaos.resends import ABANDONED

_UPLOADED_SHARE_MIN = 0.1
"""Two thirds of the batches have a leader in another zone. Some of those are sent directly, and most are compressed."""


def anomalies(events: Sequence[Event]) -> list[str]:
    """Return a sentence for each anomaly. Its first words classify it."""
    history = history_of(iter(events))
    sent = list(history.batches)
    _separate_abandoned_copies(events, history)
    offsets = {found.value: found.offset for log in history.logs.values() for found in log}
    return [
        *check(history),
        *_plain_order(events, sent, offsets),
        *_torn_transactions(events, history, offsets),
        *_idle_producers(history),
        *_missing_uploads(events, offsets),
    ]


def _separate_abandoned_copies(events: Sequence[Event], history: History) -> None:
    """Turn the extra copies that abandoned batches explain (``tests.chaos.resends``) into unacknowledged records.

    A batch explains at most one copy of each record, and no more copies than it had records.
    """
    batches = {batch.values[0]: batch for batch in history.batches if not batch.is_idempotent}
    copies: defaultdict[str, list[int]] = defaultdict(list)
    for log in history.logs.values():
        for found in log:
            copies[found.value].append(found.offset)
    renamed: dict[tuple[str, int], str] = {}
    for event in (event for event in events if event["event"] == "failed-batch" and event["error"] == ABANDONED):
        for label in [one for one in event["labels"] if one in batches and len(copies[one]) > 1][: event["records"]]:
            offset = next(one for one in copies[label] if one != batches[label].base_offset)
            copies[label].remove(offset)
            name = renamed[label, offset] = f"{label} (abandoned, @{offset})"
            history.batches.append(replace(batches[label], values=(name,), is_acknowledged=False))
    for records in (*history.logs.values(), *(poll.found for poll in history.polls)):
        records[:] = [one._replace(value=renamed.get((one.value, one.offset), one.value)) for one in records]


def _plain_order(events: Sequence[Event], sent: Sequence[Batch], offsets: dict[str, int]) -> Iterable[str]:
    """Check that no record of a producer without idempotence is written after a later one.

    As in Kafka, a record may be late if its delivery failed, or if it was resent after its batch had failed. A batch
    explains no more late records than it had. A change of broker explains none.
    """
    late: dict[str, str] = {}
    first_written: dict[tuple[str, Part], str] = {}
    for batch in reversed(sent):
        [label] = batch.values
        if batch.is_idempotent or label not in offsets:
            continue
        later = first_written.get((batch.producer, batch.part), label)
        if offsets[label] <= offsets[later]:
            first_written[batch.producer, batch.part] = label
        elif batch.is_acknowledged:
            late[label] = f"order: {later} at {batch.part}@{offsets[later]} overtook {label} at @{offsets[label]}"
    for event in (event for event in events if event["event"] == "failed-batch"):
        for label in [one for one in event["labels"] if one in late][: event["records"]]:
            del late[label]
    return reversed(late.values())


def _torn_transactions(events: Sequence[Event], history: History, offsets: dict[str, int]) -> Iterator[str]:
    """Check that each transaction is visible entirely or not at all, even if its producer never learnt the outcome."""
    labels = {(batch.producer, batch.number): batch.values[0] for batch in history.batches}
    for event in events:
        if event["event"] == "transaction":
            sent = [labels[event["producer"], number] for number in event["numbers"]]
            missing = [label for label in sent if label not in offsets]
            if 0 < len(missing) < len(sent):
                yield f"torn transaction: {len(sent) - len(missing)} records are visible without {', '.join(missing)}"


def _idle_producers(history: History) -> Iterator[str]:
    successful = {batch.producer for batch in history.batches if batch.is_acknowledged}
    for producer in sorted({batch.producer for batch in history.batches} - successful):
        yield f"not tested: no record of {producer} was acknowledged"


def _missing_uploads(events: Sequence[Event], offsets: dict[str, int]) -> Iterator[str]:
    for uploads in (event for event in events if event["event"] == "uploads"):
        written_bytes = sum(
            event["size"]
            for event in events
            if event["event"] == "send" and event["topic"] in uploads["topics"] and event["value"] in offsets
        )
        if uploads["bytes"] <= _UPLOADED_SHARE_MIN * written_bytes:
            yield f"not tested: only {uploads['bytes']} of {written_bytes} bytes on the object WAL were uploaded"
