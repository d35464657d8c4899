"""Reads a group's records from a dead-letter topic, and tracks which have been redriven (sent back for processing).

Dead letters come from share groups (KIP-1191), Spring for Apache Kafka, or Kafka Connect (KIP-298). Spring and Connect
copy the record and append headers with its origin and the reason for the failure. This module strips those headers.

Progress is stored as the committed offsets of a separate group, ``GROUP.redrive``. All records below the committed
offset have been handled, and the offset's metadata lists any handled ranges above it. As a result:

- That group's lag shows the pending dead letters.
- Rewinding its offsets makes the dead letters pending again.
- One transaction can commit both the resent records and the progress.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final, cast

from confluent_kafka import KafkaError, Message, TopicPartition

from raylog.client.cluster import Cluster, check_partition
from raylog.client.connection import describe_resource
from raylog.client.groups import by_name, no_group
from raylog.client.offsets import begin_and_end
from raylog.client.topic_identity import TopicIdentity
from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import TopicId
from raylog.model.runtime.clock import SystemClock
from raylog.model.settings.config_key import ResourceType
from raylog.protocol.batches.dead_letters import DeadLetter, read_letter
from raylog.protocol.batches.records import Record

_METADATA: Final = re.compile(r"settled:((?:\d+(?:-\d+)?)(?:,\d+(?:-\d+)?)*)")
_METADATA_BYTES_MAX: Final = 4096
"""Kafka's default for ``offset.metadata.max.bytes``."""
_CONNECT: Final = "__connect.errors."
_SPRING: Final = "kafka_dlt-"
_SPRINGS_RETRIES: Final = "kafka_"
"""The header prefix, without "dlt", of records that went through Spring's retry topics."""
_RETRIES_OWN: Final = ("kafka_original-", "kafka_exception-", "kafka_dlt-", "retry_topic-")

Headers = Mapping[str, bytes]
_QUEUE: Final = "errors.deadletterqueue.topic.name"
_RECORDS: Final = 500
_POLL_S: Final = 0.5
_FETCH_WAIT_MS: Final = 20
"""A short ``fetch.wait.max.ms``, to keep seeks fast: after a seek, librdkafka first waits for its previous fetch to
return."""
_GAP_RECORDS_MAX: Final = 1000
"""Dead letters' original records are read in one pass if they are at most this many offsets apart. For a larger gap, a
seek is cheaper."""
_LOOK_BACK_OFFSETS: Final = 100
"""When only selected dead letters are redriven, reading starts this far before the first one, to find the transaction
markers that precede it."""
_CONNECTION_ERRORS: Final = (KafkaError._TRANSPORT, KafkaError._ALL_BROKERS_DOWN)

Place = tuple[int, int]
"""A partition and offset in the dead-letter topic."""
Origin = tuple[str, int, int]
"""The topic, partition and offset of a letter's original record."""


@dataclass(frozen=True, slots=True)
class Settled:
    """The offsets in one partition of a dead-letter topic whose records no longer need to be sent back.

    The set contains every offset below ``begin``, plus ``ranges``. The ranges lie above ``begin``, are sorted, and are
    not adjacent.
    """

    begin: int
    ranges: tuple[range, ...] = ()

    def __contains__(self, offset: int) -> bool:
        return offset < self.begin or any(offset in found for found in self.ranges)

    def covers(self, span: range) -> bool:
        """Return whether every offset in ``span`` is in the set."""
        return any(span.start in found and span.stop <= found.stop for found in (range(self.begin), *self.ranges))

    def with_all(self, spans: Iterable[range]) -> Settled:
        """Return a copy in which the offsets in ``spans`` are also marked as needing no redrive."""
        begin = self.begin
        ranges: list[range] = []
        found = sorted([*self.ranges, *spans], key=lambda each: each.start)
        for each in found:
            if each.start <= begin:
                begin = max(begin, each.stop)
            elif ranges and each.start <= ranges[-1].stop:
                ranges[-1] = range(ranges[-1].start, max(ranges[-1].stop, each.stop))
            else:
                ranges.append(each)
        return Settled(begin, tuple(ranges))

    @classmethod
    def read(cls, offset: int, metadata: str) -> Settled:
        """Rebuild the set of handled dead-letter offsets from an offset commit.

        Everything below ``offset`` is handled, and ``metadata`` lists further ranges, as in ``settled:7,9-12``.
        Metadata in any other format is ignored.
        """
        found = _METADATA.fullmatch(metadata)
        pairs = [part.split("-") for part in found[1].split(",")] if found else []
        return cls(offset, tuple(range(int(pair[0]), int(pair[-1]) + 1) for pair in pairs))

    @property
    def metadata(self) -> str:
        """The handled offset ranges above the committed offset, as a string such as ``settled:7,9-12``, to store in an
        offset commit's metadata.

        Raises InvalidError if the string exceeds Kafka's size limit for that metadata.
        """
        if not self.ranges:
            return ""
        parts = [str(each.start) if len(each) == 1 else f"{each.start}-{each.stop - 1}" for each in self.ranges]
        text = f"settled:{','.join(parts)}"
        if len(text) > _METADATA_BYTES_MAX:
            raise InvalidError(
                "There are too many gaps between the redriven dead letters to track: redrive the skipped ones first, "
                "starting with the oldest."
            )
        return text


def letter_of(record: Record) -> DeadLetter | None:
    """Parse a record of a dead-letter topic, as written by a share group, Spring or Kafka Connect.

    Returns None unless its headers identify the original record.
    """
    found = [letter for read in (read_letter, _read_spring, _read_connect) if (letter := read(record)) is not None]
    # A record may have been dead-lettered more than once. The most recent writer's headers come last.
    return max(found, key=lambda letter: -1 if letter.record is None else len(letter.record.headers), default=None)


def _read_connect(record: Record) -> DeadLetter | None:
    said = _headers_with_prefix(record, (_CONNECT,))
    try:
        return DeadLetter(
            topic=said[f"{_CONNECT}topic"].decode(),
            partition=int(said[f"{_CONNECT}partition"]),
            offset=int(said[f"{_CONNECT}offset"]),
            group_id=f"connect-{said[f'{_CONNECT}connector.name'].decode()}",
            deliveries=1,
            reason=_text(said, f"{_CONNECT}exception.message"),
            record=_without(record, (_CONNECT,)),
        )
    except KeyError, ValueError:
        return None


def _read_spring(record: Record) -> DeadLetter | None:
    """Parse a dead letter written by Spring, whose numeric headers are big-endian."""
    said = _headers_with_prefix(record, _RETRIES_OWN)
    prefix = _SPRING if f"{_SPRING}original-topic" in said else _SPRINGS_RETRIES
    try:
        original = _without(record, _RETRIES_OWN)
        return DeadLetter(
            topic=said[f"{prefix}original-topic"].decode(),
            partition=int.from_bytes(said[f"{prefix}original-partition"], signed=True),
            offset=int.from_bytes(said[f"{prefix}original-offset"], signed=True),
            group_id=_text(said, f"{_SPRING}original-consumer-group"),
            deliveries=int.from_bytes(said.get("retry_topic-attempts", b"\1")),
            reason=_text(said, f"{prefix}exception-message"),
            record=replace(original, timestamp_ms=int.from_bytes(said[f"{prefix}original-timestamp"], signed=True)),
        )
    except KeyError, ValueError:
        return None


def _headers_with_prefix(record: Record, prefixes: tuple[str, ...]) -> Headers:
    """Return the headers that have one of the prefixes. If a name is repeated, the last value wins."""
    return {name: value for name, value in record.headers if name.startswith(prefixes) and value is not None}


def _without(record: Record, prefixes: tuple[str, ...]) -> Record:
    return replace(record, headers=tuple(header for header in record.headers if not header[0].startswith(prefixes)))


def _text(said: Headers, name: str) -> str:
    return said.get(name, b"").decode(errors="replace")


@dataclass(frozen=True, slots=True, kw_only=True)
class Letter:
    partition: int
    offset: int
    span: range
    """The offsets that are handled once this dead letter is: its own, and any directly before it that have no visible
    record."""
    said: DeadLetter
    written_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Original:
    """The record that is now at the topic, partition and offset that a dead letter names."""

    record: Record
    topic_id: TopicId


def configured_queue(cluster: Cluster, group: str) -> str:
    """Return the dead-letter topic in a group's settings, or "" if there is none or the user may not see them."""
    configs = describe_resource(cluster, ResourceType.GROUP, group).configs or ()
    return str({config.name: (config.value or "").strip() for config in configs}.get(_QUEUE, ""))


def queue_of(cluster: Cluster, group: str) -> str:
    """Return a share group's dead-letter topic. Raises InvalidError if it has none, or if there is no such group."""
    found = configured_queue(cluster, group)
    if not found:
        if group not in by_name(cluster):
            raise no_group(group)
        raise InvalidError(f"The group '{group}' has no dead-letter topic configured: specify one with --from.")
    return found


class RecordReader:
    """Reads offset ranges from partitions, one range at a time."""

    def __init__(self, cluster: Cluster, group: str) -> None:
        self._cluster = cluster
        self._clock = SystemClock()
        self.consumer = cluster.consumer(
            {
                "group.id": group,
                "auto.offset.reset": "earliest",
                "enable.auto.commit": False,
                "enable.partition.eof": True,
                "isolation.level": "read_committed",
                "allow.auto.create.topics": False,
                "fetch.wait.max.ms": _FETCH_WAIT_MS,
                "fetch.queue.backoff.ms": _FETCH_WAIT_MS,
            }
        )

    def records(self, topic: str, number: int, begin: int, end: int) -> Iterator[tuple[int, Record]]:
        """Yield the committed records in an offset range. Raises RetryError if no record arrives within the timeout."""

        with self._cluster.errors():
            self.consumer.assign([TopicPartition(topic, number, begin)])
        last_s = self._clock.monotonic()
        while begin < end:
            with self._cluster.errors():
                # consume() waits for its full count, so it only drains what has arrived.
                messages = self.consumer.consume(min(_RECORDS, end - begin), 0) or self.consumer.consume(1, _POLL_S)
            for message in messages:
                error = message.error()
                if error is None:
                    offset = message.offset() or 0
                    if not begin <= offset < end:  # an out-of-range fetch resets to the earliest offset
                        return
                    begin = offset + 1
                    yield offset, _record(message)
                elif error.code() == KafkaError._PARTITION_EOF:
                    return
                elif not error.retriable() and error.code() not in _CONNECTION_ERRORS:
                    raise self._cluster.translate_error(error, f"Topic '{topic}'")
            if messages:
                last_s = self._clock.monotonic()
            elif self._clock.monotonic() - last_s > self._cluster.timeout_s:
                raise RetryError(
                    f"Timed out reading partition {number} of topic '{topic}': run 'raylog doctor' to find out why."
                )


def _record(message: Message) -> Record:
    headers = cast("list[tuple[str, bytes | None]]", message.headers() or [])
    return Record(key=message.key(), value=message.value(), timestamp_ms=message.timestamp()[1], headers=tuple(headers))


class LetterQueue:
    """Reads one group's records from a dead-letter topic, and looks up which of them were already sent back.

    Use it as a context manager, so that its consumers are closed.
    """

    def __init__(self, cluster: Cluster, topic: str, group: str) -> None:
        """Create the consumers that read ``group``'s dead letters from ``topic``. Raises InvalidError if there is no
        such topic."""
        self.topic = topic
        self.group = group
        self._cluster = cluster
        self._letters = RecordReader(cluster, f"{group}.redrive")
        self._originals = RecordReader(cluster, f"{group}.redrive")
        self.partitions: Mapping[str, int] = {
            name: len(found.partitions)
            for name, found in cluster.metadata(topic, client=self._letters.consumer).topics.items()
        }
        """The number of partitions of each topic of the cluster."""
        self.identity = TopicIdentity.fetch(cluster, topic)

    def __enter__(self) -> LetterQueue:
        return self

    def __exit__(self, *_: object) -> None:
        self._letters.consumer.close()
        self._originals.consumer.close()

    @property
    def members(self) -> Any:
        """The consumer group metadata to pass to ``send_offsets_to_transaction``.

        It belongs to the group ``GROUP.redrive``, whose offsets track which dead letters have been sent back.
        """
        return self._letters.consumer.consumer_group_metadata()

    def settled(self) -> dict[int, Settled]:
        """Return, for each partition of the dead-letter topic, the offsets that earlier redrives have handled.

        Those records were either sent back, or skipped because they are not this group's dead letters.
        """
        places = [TopicPartition(self.topic, number) for number in range(self.partitions[self.topic])]
        with self._cluster.errors():
            committed = self._letters.consumer.committed(places, timeout=self._cluster.timeout_s)
        found = {}
        for each in committed:
            if each.error is not None:
                raise self._cluster.translate_error(each.error, f"Group '{self.group}.redrive'")
            found[each.partition] = Settled.read(max(0, each.offset), each.metadata or "")
        return found

    def offsets(self, number: int) -> range:
        """Return the offset range of a partition of the dead-letter topic, up to its first open transaction."""
        place = (self.topic, number)
        return range(*begin_and_end(self._cluster, [place], read_committed=True)[place])

    def check_names(self) -> None:
        """Raise InvalidError if the user appears to have named the wrong group or dead-letter topic.

        The topic is wrong if it has records but no dead letters. The group is wrong if it does not exist and has no
        dead letters there: a real group may expire while its dead letters remain. Names used in an earlier redrive are
        accepted.
        """
        if any(settled != Settled(0) for settled in self.settled().values()):
            return
        has_records = has_letters = False
        for number in range(self.partitions[self.topic]):
            stored = self.offsets(number)
            for _, record in self._letters.records(self.topic, number, stored.start, stored.stop):
                letter = letter_of(record)
                if letter is not None and letter.group_id == self.group:
                    return
                has_records, has_letters = True, has_letters or letter is not None
        if has_records and not has_letters:
            raise InvalidError(
                f"No record of topic '{self.topic}' is a dead letter: specify a dead-letter topic with --from."
            )
        if self.group not in by_name(self._cluster):
            raise no_group(self.group)

    def check_letters(self, places: Collection[Place]) -> None:
        """Check that each (partition, offset) in ``places`` holds a dead letter of this group, even one that was
        already sent back. Raises InvalidError otherwise."""
        missing = set(places)
        for number in {partition for partition, _ in places}:
            check_partition(self.topic, number, range(self.partitions[self.topic]))
            offsets = {offset for partition, offset in places if partition == number}
            for letters, _ in self.letters(number, Settled(0), offsets):
                missing -= {(number, letter.offset) for letter in letters}
        if missing:
            number, offset = min(missing)
            raise InvalidError(
                f"Topic '{self.topic}' has no dead letter of group '{self.group}' at {number}:{offset}: list its "
                f"records with 'raylog consume {self.topic} --from-beginning --exit --json'."
            )

    def letters(
        self, number: int, settled: Settled, only: Collection[int] | None = None
    ) -> Iterator[tuple[list[Letter], list[range]]]:
        """Read the records of a dead-letter partition that are not in ``settled`` (already handled).

        Yield them in chunks. Each chunk is a pair of lists: this group's dead letters, and the offset ranges of other
        records, which need no redrive. ``only`` restricts the result to the given offsets.

        Transaction markers and aborted or compacted records leave gaps in the offsets. Each gap is marked as handled
        together with the record that follows it. Otherwise the stored progress would need a range for every gap between
        pending dead letters.
        """
        stored = self.offsets(number)
        begin = max(stored.start, settled.begin, 0 if only is None else min(only) - _LOOK_BACK_OFFSETS)
        end = stored.stop if only is None else min(stored.stop, max(only) + 1)
        letters: list[Letter] = []
        others: list[range] = []
        span = range(begin)
        for offset, record in self._letters.records(self.topic, number, begin, end):
            span = range(span.stop, offset + 1)
            if settled.covers(span) or (only is not None and offset not in only):
                continue
            letter = letter_of(record)
            if offset in settled or letter is None or letter.group_id != self.group:
                others.append(span)
            else:
                time_ms = record.timestamp_ms
                letters.append(Letter(partition=number, offset=offset, span=span, said=letter, written_ms=time_ms))
            if len(letters) + len(others) >= _RECORDS:
                yield letters, others
                letters, others = [], []
        if letters or others:
            yield letters, others

    def originals(self, letters: Iterable[DeadLetter]) -> dict[Origin, Original]:
        """Return the dead letters' original records by (topic, partition, offset), omitting any that have been
        deleted."""
        wanted: dict[tuple[str, int], set[int]] = {}
        for letter in letters:
            if 0 <= letter.partition < self.partitions.get(letter.topic, 0) and letter.offset >= 0:
                wanted.setdefault((letter.topic, letter.partition), set()).add(letter.offset)
        records = {
            (topic, number, offset): record
            for (topic, number), offsets in wanted.items()
            for span in _spans(offsets)
            for offset, record in self._originals.records(topic, number, span.start, span.stop)
            if offset in offsets
        }
        # The ids are fetched afterwards, so that a topic that is created again meanwhile cannot pass for the old one.
        ids = {name: TopicIdentity.fetch(self._cluster, name).topic_id for name in {name for name, _, _ in records}}
        return {origin: Original(record=record, topic_id=ids[origin[0]]) for origin, record in records.items()}


def _spans(offsets: Iterable[int]) -> list[range]:
    """Group nearby offsets into ranges, so that each range can be read without seeking."""
    spans: list[range] = []
    for offset in sorted(offsets):
        if spans and offset - spans[-1].stop < _GAP_RECORDS_MAX:
            spans[-1] = range(spans[-1].start, offset + 1)
        else:
            spans.append(range(offset, offset + 1))
    return spans
