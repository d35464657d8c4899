"""A consumer of assigned partitions that needs only READ on the topic.

librdkafka's consumer looks up a group's coordinator even if it never joins or commits, which a cluster with ACLs
denies. This one has the same ``assign``, ``consume`` and ``close`` methods, and its messages have the same accessors.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import islice
from typing import TYPE_CHECKING, Final

from raylog.client.cluster import Cluster
from raylog.client.offsets import EARLIEST, LATEST, list_offsets
from raylog.client.topic_fetcher import Fetched, TopicFetcher
from raylog.protocol.batches.batch import BatchHeader
from raylog.protocol.batches.markers import hidden_batches
from raylog.protocol.batches.records import Record, RecordHeader, decode_records, read_pairs

if TYPE_CHECKING:
    from confluent_kafka import KafkaError, TopicPartition

_CREATE_TIME: Final = 1


@dataclass
class _Batch:
    topic: str
    partition: int
    data: bytes = b""
    header: BatchHeader | None = None

    @cached_property
    def records(self) -> list[Record]:
        """The records with their timestamps and headers, which are slow to decode and seldom printed."""
        return decode_records(self.data, self.header)


@dataclass(slots=True)
class FetchedMessage:
    """A record, or the event that a partition has been read to its end."""

    _batch: _Batch
    _index: int
    _offset: int
    _key: bytes | None = None
    _value: bytes | None = None
    _event: KafkaError | None = None

    def topic(self) -> str:
        return self._batch.topic

    def partition(self) -> int:
        return self._batch.partition

    def offset(self) -> int:
        return self._offset

    def timestamp(self) -> tuple[int, int]:
        return _CREATE_TIME, self._batch.records[self._index].timestamp_ms

    def key(self) -> bytes | None:
        return self._key

    def value(self) -> bytes | None:
        return self._value

    def headers(self) -> list[RecordHeader]:
        return list(self._batch.records[self._index].headers)

    def error(self) -> KafkaError | None:
        return self._event


class GrouplessConsumer:
    """Reads one topic from the assigned offsets, and commits nothing."""

    def __init__(self, cluster: Cluster, topic: str, *, read_committed: bool, resets_to_earliest: bool) -> None:
        """``resets_to_earliest`` says where to resume if an offset has been deleted."""
        self._cluster = cluster
        self._topic = topic
        self._fetcher = TopicFetcher(cluster, topic, read_committed=read_committed)
        self._reset_to = EARLIEST if resets_to_earliest else LATEST
        self._offsets: dict[int, int] = {}
        self._waiting: deque[Iterator[FetchedMessage]] = deque()
        self._is_caught_up = False

    def assign(self, partitions: Iterable[TopicPartition]) -> None:
        self._offsets = {each.partition: each.offset for each in partitions}

    def consume(self, count: int, timeout_s: float) -> list[FetchedMessage]:
        """Return up to ``count`` messages, waiting about ``timeout_s`` if there are none. Raises RaylogError."""
        if not self._waiting:
            self._fetch(timeout_s)
        messages: list[FetchedMessage] = []
        while self._waiting and len(messages) < count:
            messages += islice(self._waiting[0], count - len(messages))
            if len(messages) < count:
                self._waiting.popleft()
        return messages

    def close(self) -> None:
        self._fetcher.close()

    def _fetch(self, timeout_s: float) -> None:
        # Waiting for an idle leader would slow down the reading of the others.
        found = self._fetcher.fetch(self._offsets, timeout_s if self._is_caught_up else 0.0)
        self._is_caught_up = not any(fetched.headers for fetched in found.values())
        for number, fetched in found.items():
            begin = self._offsets[number]
            if fetched.is_out_of_range:
                place = (self._topic, number)
                reset = list_offsets(replace(self._cluster), [place], self._reset_to, only_known=True)
                self._offsets[number] = reset.get(place, begin)
                continue
            if fetched.headers:
                # The partition moves to the back, because a broker fills a response in the order of the request.
                self._offsets[number] = max(self._offsets.pop(number), fetched.headers[-1].last_offset + 1)
            self._waiting.append(self._messages(number, fetched, begin, self._offsets[number]))

    def _messages(self, number: int, fetched: Fetched, begin: int, end: int) -> Iterator[FetchedMessage]:
        from confluent_kafka import KafkaError

        for header in _data_batches(fetched):
            batch = _Batch(self._topic, number, fetched.data, header)
            for index, (offset, key, value) in enumerate(read_pairs(fetched.data, header)):
                if offset >= begin:
                    yield FetchedMessage(batch, index, offset, key, value)
        if 0 <= fetched.end_offset <= end:
            yield FetchedMessage(_Batch(self._topic, number), 0, end, _event=KafkaError(KafkaError._PARTITION_EOF))


def _data_batches(fetched: Fetched) -> Iterator[BatchHeader]:
    """Return the batches that hold records, except those of the aborted transactions that the response lists."""
    is_hidden = hidden_batches(fetched.aborted)
    return (header for header in fetched.headers if not is_hidden(header) and header.record_count)
