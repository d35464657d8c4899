"""Checks a run's journal.

The lab's history checker finds lost, duplicated and aborted records, wrong offsets, and reordering for idempotent
producers. This module adds the order of the other producers, whole transactions, and signs that the run tested less
than it should have.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace

from raylog.lab.history.checker import check
from raylog.lab.history.history import History, Part
from raylog.lab.history.verdict import Event, history_of

_UPLOADED_SHARE_MIN = 0.1
"""Two thirds of the batches have a leader in another zone. Some of those are sent directly, and most are compressed."""


def anomalies(events: Sequence[Event]) -> list[str]:
    """Return a sentence for each anomaly. Its first words classify it."""
    history = history_of(iter(events))
    _separate_abandoned_copies(events, history)
    offsets = {found.value: found.offset for log in history.logs.values() for found in log}
    return [
        *check(history),
        *_plain_order(events, history, offsets),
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
    for event in (event for event in events if event["event"] == "abandoned"):
        for label in [one for one in event["labels"] if one in batches and len(copies[one]) > 1][: event["count"]]:
            offset = next(one for one in copies[label] if one != batches[label].base_offset)
            copies[label].remove(offset)
            name = renamed[label, offset] = f"{label} (abandoned, @{offset})"
            history.batches.append(replace(batches[label], values=(name,), is_acknowledged=False))
    for records in (*history.logs.values(), *(poll.found for poll in history.polls)):
        records[:] = [one._replace(value=renamed.get((one.value, one.offset), one.value)) for one in records]


def _plain_order(events: Sequence[Event], history: History, offsets: dict[str, int]) -> Iterator[str]:
    """Check the order of the records that were sent once, without idempotence, and acknowledged.

    As in Kafka, a resent batch or one whose connection was lost may be written late. So may one that is in flight when
    the producer changes brokers. Only the short-lived producers report these cases.
    """
    short_lived = {event["producer"] for event in events if event["event"] == "producer"}
    resent = {label for event in events if event["event"] == "resent" for label in event["labels"]}
    latest: dict[tuple[str, Part], str] = {}
    for batch in history.batches:
        [label] = batch.values
        was_sent_once = batch.producer in short_lived and not batch.is_idempotent and label not in resent
        if was_sent_once and batch.is_acknowledged and label in offsets:
            earlier = latest.get((batch.producer, batch.part), label)
            if offsets[label] < offsets[earlier]:
                yield f"order: {label} at {batch.part}@{offsets[label]} overtook {earlier} at @{offsets[earlier]}"
            latest[batch.producer, batch.part] = label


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
