"""Produces dead-lettered records again with their original key, value and headers, plus a header that counts the
redrives.

The records and the dead-letter topic's offsets are committed in one transaction, so each dead letter is redriven
exactly once, even after an interruption.
"""

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from confluent_kafka import TopicPartition

from raylog.client.cluster import Cluster, no_topic
from raylog.client.redrive import ROUNDS_MAX
from raylog.client.redrive.queue import Letter, LetterQueue, Original, Place, Settled
from raylog.client.transactional_producer import TransactionalProducer
from raylog.model.errors import InvalidError
from raylog.model.ids import TopicId
from raylog.protocol.batches.records import Record

ROUNDS: Final = "__raylog.redriven"
"""This header counts how often a record was sent back."""
_RECORD_BYTES_MAX: Final = 1_000_000_000
"""The client's record size limit, set high so that only the topic's limit applies."""

_Seen = dict[tuple[str, int, int, int, int | None], TopicId | None]
"""The topic id of each dead letter so far, by its record's position, delivery count and timestamp."""
OnProgress = Callable[[int, int], None]
"""A progress callback that receives the number of dead-letter topic records processed so far, and an upper bound on the
total."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    sent: Counter[str] = field(default_factory=Counter)
    """The number of redriven records, by destination topic."""
    left: dict[str, list[Place]] = field(default_factory=dict)
    """The positions of the skipped dead letters, by reason."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Resend:
    letter: Letter
    topic: str
    partition: int
    record: Record


class Sender:
    def __init__(self, cluster: Cluster, queue: LetterQueue, *, to: str | None, rounds_max: int, dry_run: bool) -> None:
        """Prepare to send the dead letters in ``queue`` back to their original topics, or to the topic ``to`` if given.

        Records that were already sent back ``rounds_max`` times will be skipped. Unless ``dry_run`` is set, this fences
        any other redrive of the same group and dead-letter topic.

        Raises InvalidError for an invalid request, such as an unknown topic ``to``, and RetryError if the cluster is
        unavailable.
        """
        if to is not None and to not in queue.partitions:
            raise no_topic(to)
        self.outcome = Outcome()
        self._queue = queue
        self._to = to
        self._rounds_max = rounds_max
        name, settings = f"{queue.group}.redrive:{queue.topic}", {"message.max.bytes": _RECORD_BYTES_MAX}
        self._producer = None if dry_run else TransactionalProducer(cluster, name, **settings)

    def run(self, only: Collection[Place] | None, on_progress: OnProgress) -> Outcome:
        """Resend the group's pending dead letters, and return how many were sent and which were skipped.

        ``only`` restricts this to the given (partition, offset) pairs of the dead-letter topic.

        Raises InvalidError for an invalid request, RetryError if the cluster is unavailable, and FencedError if a
        concurrent redrive takes over.
        """
        by_partition = self._queue.settled()
        done, total = 0, self._unsettled(by_partition) if only is None else len(only)
        on_progress(done, total)
        for number, settled in by_partition.items():
            chosen = None if only is None else {offset for partition, offset in only if partition == number}
            if chosen is None or chosen:
                seen: _Seen = {}
                deleted = range(self._queue.offsets(number).start)
                for letters, others in self._queue.letters(number, settled, chosen):
                    settled = self._send(number, settled.with_all([deleted, *others]), letters, seen)
                    done += len(letters) + len(others)
                    on_progress(done, max(done, total))
        return self.outcome

    def _unsettled(self, by_partition: Mapping[int, Settled]) -> int:
        total = 0
        for number, settled in by_partition.items():
            stored = self._queue.offsets(number)
            total += len(range(max(stored.start, settled.begin), stored.stop))
        return total

    def _send(self, number: int, settled: Settled, letters: Sequence[Letter], seen: _Seen) -> Settled:
        originals = self._queue.originals(letter.said for letter in letters if letter.said.record is None)
        resends, twice = [], []
        for letter in letters:
            said = letter.said
            original = None if said.record else originals.get((said.topic, said.partition, said.offset))
            if original is not None and (doubt := _why_another_record(letter, original)):
                self._leave(letter, doubt)
                continue
            record = said.record if original is None else original.record
            key = (said.topic, said.partition, said.offset, said.deliveries, record.timestamp_ms if record else None)
            if key in seen and (seen[key] == said.topic_id or None in (seen[key], said.topic_id)):
                twice.append(letter.span)  # a duplicate, written after a coordinator crash
                continue
            seen[key] = said.topic_id
            resend = self._prepare_resend(letter, record)
            if isinstance(resend, str):
                self._leave(letter, resend)
            else:
                resends.append(resend)
        return self._commit(number, settled.with_all(twice), resends)

    def _prepare_resend(self, letter: Letter, record: Record | None) -> _Resend | str:
        """Return the record to produce for a dead letter, or the reason for skipping it."""
        said = letter.said
        topic = said.topic if self._to is None else self._to
        if topic not in self._queue.partitions:
            return f"There is no topic '{topic}', or you are not authorised to see it."
        if record is None:
            return "The dead letter contains no copy of the original record, which has been deleted."
        rounds = _rounds(record)
        if rounds >= self._rounds_max:
            return f"The record has already been redriven {rounds} times."
        headers = tuple(header for header in record.headers if header[0] != ROUNDS)
        stays = self._to is None and said.partition < self._queue.partitions[topic]
        return _Resend(
            letter=letter,
            topic=topic,
            partition=said.partition if stays else -1,
            record=replace(record, headers=(*headers, (ROUNDS, str(rounds + 1).encode()))),
        )

    def _commit(self, number: int, settled: Settled, resends: Sequence[_Resend]) -> Settled:
        """Resend dead letters from partition ``number``, and commit that partition's progress in the same transaction.

        Returns ``settled``, the set of handled offsets, with the resent ones added. If a topic rejects a record, each
        half of the list is retried separately, so that only the rejected records are skipped.
        """
        after = settled.with_all(resend.letter.span for resend in resends)
        if self._producer is not None:
            try:
                place = TopicPartition(self._queue.topic, number, after.begin, metadata=after.metadata)
                self._producer.commit(
                    lambda: self._produce(resends), [place], self._queue.members, self._queue.identity
                )
            except InvalidError as error:
                if not (resends and self._producer.was_refused):
                    raise
                if len(resends) == 1:
                    self._leave(resends[0].letter, str(error))
                    return settled
                half = len(resends) // 2
                return self._commit(number, self._commit(number, settled, resends[:half]), resends[half:])
        self.outcome.sent.update(resend.topic for resend in resends)
        return after

    def _produce(self, resends: Sequence[_Resend]) -> None:
        assert self._producer is not None
        for resend in resends:
            key, value, headers = resend.record.key, resend.record.value, list(resend.record.headers)
            self._producer.produce(resend.topic, partition=resend.partition, key=key, value=value, headers=headers)

    def _leave(self, letter: Letter, reason: str) -> None:
        self.outcome.left.setdefault(reason, []).append((letter.partition, letter.offset))


def _why_another_record(letter: Letter, original: Original) -> str:
    """Return why the record at a dead letter's offset may not be the one that failed, or "" if it is."""
    said = letter.said
    if said.topic_id is None and original.record.timestamp_ms > letter.written_ms:
        finding = f"the record at its offset is newer, so the topic '{said.topic}' may have been created again"
    elif said.topic_id not in (None, original.topic_id):
        finding = f"the topic '{said.topic}' has since been created again"
    else:
        return ""
    return (
        f"The dead letter contains no copy of the original record, and {finding}. If 'raylog consume' still shows the "
        "failed record, produce it again yourself."
    )


def _rounds(record: Record) -> int:
    """Return how many times the record has been redriven."""
    said = [value for name, value in record.headers if name == ROUNDS and value is not None and value.isdigit()]
    return max(map(int, said), default=0)


def send_back(
    cluster: Cluster,
    topic: str,
    group: str,
    *,
    only: Sequence[Place] | None = None,
    to: str | None = None,
    rounds_max: int = ROUNDS_MAX,
    dry_run: bool = False,
    on_progress: OnProgress = lambda _done, _total: None,
) -> Outcome:
    """Send a group's pending dead letters from ``topic`` back to their original topics, or to the topic ``to``. Return
    how many were sent and which were skipped.

    ``only`` restricts this to the given (partition, offset) pairs. Records that were already sent back ``rounds_max``
    times are skipped.

    Raises InvalidError for an invalid request, RetryError if the cluster is unavailable, and FencedError if a
    concurrent redrive takes over.
    """
    with LetterQueue(cluster, topic, group) as queue:
        if only is None:
            queue.check_names()
        else:
            queue.check_letters(only)
        return Sender(cluster, queue, to=to, rounds_max=rounds_max, dry_run=dry_run).run(only, on_progress)


def outcome_json(outcome: Outcome, topic: str, *, done: bool) -> dict[str, Any]:
    return {
        "queue": topic,
        "sent": dict(sorted(outcome.sent.items())),
        "left": [
            {"partition": partition, "offset": offset, "reason": reason}
            for reason, places in sorted(outcome.left.items())
            for partition, offset in places
        ],
        "done": done,
    }
