"""Sends ListOffsets, Fetch and Produce requests to the source cluster's partitions."""

import asyncio
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Any, Final, NamedTuple

from kio.schema.errors import ErrorCode
from kio.schema.types import TopicName

from raylog.model.errors import RetryError
from raylog.model.ids import TopicId
from raylog.model.limits.links import LinkLimits
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.kafka.records import (
    FetchPartition,
    FetchRequest,
    FetchTopic,
    ForgottenTopic,
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsTopic,
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    TopicProduceData,
)
from raylog.protocol.values import NO_THROTTLE, broker_id, i8, i16, i32, i64, ms, records, topic_name, transactional_id
from raylog.source.cluster import NOT_LEADER_ERRORS, SourceCluster

EARLIEST: Final = -2
LATEST: Final = -1
"""The special ListOffsets timestamps for the start and the end of a partition's log."""

Place = tuple[str, int]
"""A topic's name and a partition's number."""


def by_topic[T](parts: Iterable[tuple[Place, T]]) -> Iterator[tuple[TopicName, tuple[T, ...]]]:
    """Group consecutive per-partition entries of a request by topic, preserving their order."""
    for topic, neighbours in groupby(parts, key=lambda each: each[0][0]):
        yield topic_name(topic), tuple([part for _, part in neighbours])


async def list_offsets(
    source: SourceCluster, broker: int, times_ms: Mapping[Place, int]
) -> dict[Place, int | ErrorCode]:
    """Return each partition's first offset at or after its timestamp, or the partition's error code.

    ``broker`` must lead the partitions. An offset of -1 means that no such record exists. Raises RetryError or
    InvalidError.
    """
    return listed_offsets(await source.ask(offsets_request(times_ms), lowest=1, highest=6, broker=broker))


def offsets_request(times_ms: Mapping[Place, int]) -> ListOffsetsRequest:
    parts = [
        (place, ListOffsetsPartition(partition_index=i32(place[1]), timestamp=i64(time_ms)))
        for place, time_ms in sorted(times_ms.items())
    ]
    topics = [ListOffsetsTopic(name=name, partitions=own) for name, own in by_topic(parts)]
    return ListOffsetsRequest(
        replica_id=broker_id(-1), isolation_level=i8(0), topics=tuple(topics), timeout=NO_THROTTLE
    )


def listed_offsets(response: Any) -> dict[Place, int | ErrorCode]:
    return {
        (topic.name, part.partition_index): part.offset if part.error_code is ErrorCode.none else part.error_code
        for topic in response.topics
        for part in topic.partitions
    }


async def ends_of(source: SourceCluster, places: Iterable[Place]) -> dict[Place, int]:
    """Return the partitions' end offsets in the source, omitting partitions for which it reports an error. Such an
    error also invalidates the cached partition leaders.

    Raises RetryError or InvalidError.
    """
    by_broker: defaultdict[int, list[Place]] = defaultdict(list)
    for place in places:
        by_broker[await source.leader_of(*place)].append(place)
    found = {}
    for broker, led in by_broker.items():
        for place, listed in (await list_offsets(source, broker, dict.fromkeys(led, LATEST))).items():
            if isinstance(listed, ErrorCode):
                source.forget_leaders()
            else:
                found[place] = listed
    return found


_WITH_LOG_START: Final = 5
_LAST_BY_NAME: Final = 12
"""A Raylog source recognises links by this version of Fetch (``raylog.gateway.fetch.sparse_records``)."""
_BY_ID: Final = 13
_LAST_EPOCH: Final = 2**31 - 1
_NO_SUCH_SESSION: Final = frozenset(
    {
        ErrorCode.fetch_session_id_not_found,
        ErrorCode.invalid_fetch_session_epoch,
        ErrorCode.fetch_session_topic_id_error,
    }
)


class Wanted(NamedTuple):
    place: Place
    offset: int
    """The fetch offset."""
    last_epoch: int
    """The source's leader epoch of the previous batch, or -1 if unknown. The source uses it to detect divergence."""
    max_bytes: int


class Fetched(NamedTuple):
    place: Place
    offset: int
    """The requested fetch offset."""
    error_code: ErrorCode
    high_watermark: int
    log_start_offset: int
    diverging_offset: int
    """The offset at which the source's log diverges from the records fetched earlier, or -1 if it does not."""
    records: Buffer
    """Raw record batches. The first may start below the fetch offset, and the last may be truncated."""
    last_stable_offset: int = -1
    """-1 if unknown."""


class Fetches:
    """Fetches the partitions that one source broker leads, with one request at a time for all of them.

    In a fetch session (KIP-227), the broker remembers the fetch positions. Requests and responses then list only the
    partitions that changed, so idle partitions cost nothing. If the broker keeps no session, every request lists all
    partitions.

    No result comes from a topic that was created again since it was linked. Kafka 3.1 and later is asked by topic id.
    Other sources are asked by name, and then for the topics' ids. An id never returns, so one that still matches after
    the fetch also matched during it.
    """

    def __init__(self, source: SourceCluster, broker: int) -> None:
        self._source = source
        self._broker = broker
        self._wanted: dict[Place, Wanted] = {}
        """All partitions to fetch, in the order in which the broker should serve them."""
        self._changed: dict[Place, Wanted] = {}
        """The partitions that were added or updated since the last request."""
        self._asked: dict[Place, int] = {}
        """The last fetch offset sent for each partition."""
        self._forgotten: set[Place] = set()
        """The partitions to remove from the session in the next request."""
        self._session_id = 0
        self._session_epoch = 0
        """The epoch of the next request. 0 starts a new session."""
        self._ids: Mapping[str, TopicId] = {}
        """The link's topic ids, as of the last request."""
        self._names: dict[TopicId, str] = {}
        self._is_by_id = False
        """Whether the session's requests offer topic ids."""

    def want(self, wanted: Wanted) -> None:
        """Add a partition to future Fetch requests, or update its fetch offset. A new or changed partition moves to the
        end of the fetch order, so that the broker serves the others first."""
        place = wanted.place
        if self._wanted.get(place) == wanted:
            return
        self._wanted.pop(place, None)
        self._wanted[place] = self._changed[place] = wanted
        self._forgotten.discard(place)

    def forget(self, place: Place) -> None:
        if self._wanted.pop(place, None) is not None:
            self._changed.pop(place, None)
            self._forgotten.add(place)

    async def next(self, *, max_bytes: int, wait_s: float) -> list[Fetched]:
        """Send the next Fetch request and return its results. Raises RetryError or InvalidError.

        The broker waits up to ``wait_s`` for new records. It returns up to ``max_bytes``, but always the whole first
        batch.
        """
        await self._choose_addressing()
        id_, epoch = self._session_id, self._session_epoch
        wanted, forgotten = (self._changed, self._forgotten) if epoch else (dict(self._wanted), set())
        self._changed, self._forgotten = {}, set()  # later changes go into the next request
        self._session_epoch = 0  # start a new session if this request fails
        self._asked.update((place, each.offset) for place, each in wanted.items())
        parts = by_topic((place, _partition(each)) for place, each in wanted.items())
        gone = by_topic((place, i32(place[1])) for place in sorted(forgotten))
        request = FetchRequest(
            max_wait=ms(int(wait_s * 1000)),
            min_bytes=i32(1),
            max_bytes=i32(max_bytes),
            session_id=i32(id_),
            session_epoch=i32(epoch),
            topics=tuple([FetchTopic(topic=name, topic_id=self._ids.get(name), partitions=own) for name, own in parts]),
            forgotten_topics_data=tuple(
                [ForgottenTopic(topic=name, topic_id=self._ids.get(name), partitions=own) for name, own in gone]
            ),
        )
        highest = _BY_ID if self._is_by_id else _LAST_BY_NAME
        response = await self._source.ask(
            request, lowest=_WITH_LOG_START, highest=highest, broker=self._broker, alone=True
        )
        if response.error_code in _NO_SUCH_SESSION:
            self._session_id = 0
            return []
        if response.error_code is not ErrorCode.none:
            raise RetryError(f"The source rejected a Fetch request: {response.error_code.name}.")
        self._session_id = response.session_id
        foreign = await self._foreign({topic.topic for topic in response.responses if topic.topic})
        if self._session_id:
            self._session_epoch = 1 if epoch == _LAST_EPOCH else epoch + 1
        fetched = [
            self._fetched(topic.topic or self._names.get(topic.topic_id, ""), part)
            for topic in response.responses
            for part in topic.partitions
        ]
        return [_refused(each) if self._is_foreign(each.place[0], foreign) else each for each in fetched]

    async def _choose_addressing(self) -> None:
        """Decide whether the next request offers topic ids. A change of that, or of an id, starts a new session."""
        topic = next((name for name, _ in self._wanted if name in self._source.link.source_ids), None)
        takes_ids = topic is not None and await self._source.is_raylog(topic) is False
        ids = self._source.link.source_ids
        if ids is not self._ids and ids != self._ids:
            self._names, self._session_epoch = {topic_id: name for name, topic_id in ids.items()}, 0
        self._ids = ids
        places = self._changed if self._is_by_id and self._session_epoch else self._wanted
        is_by_id = takes_ids and all(name in ids for name, _ in places)
        if is_by_id != self._is_by_id:
            self._is_by_id, self._session_epoch = is_by_id, 0

    async def _foreign(self, topics: set[str]) -> set[str]:
        """Return those of the topics, just fetched by name, that the broker no longer has under the link's ids."""
        known = topics & self._ids.keys()
        if not known:
            return known
        response = await self._source.metadata(known, broker=self._broker)
        link = self._source.link
        return known - {
            topic.name
            for topic in response.topics
            if topic.partitions and not link.is_replaced(topic.name, topic.topic_id)
        }

    def _is_foreign(self, topic: str, foreign: set[str]) -> bool:
        """A topic may also have been identified, or linked again, while the request was in flight."""
        ids = self._source.link.source_ids
        return topic in foreign or (ids is not self._ids and ids.get(topic) != self._ids.get(topic))

    def _fetched(self, topic: str, part: Any) -> Fetched:
        place = topic, part.partition_index
        offsets = part.high_watermark, part.log_start_offset, part.diverging_epoch.end_offset
        asked = self._asked.get(place, -1)
        return Fetched(place, asked, part.error_code, *offsets, part.records or b"", part.last_stable_offset)


def _refused(fetched: Fetched) -> Fetched:
    if fetched.error_code not in (ErrorCode.none, ErrorCode.offset_out_of_range):
        return fetched
    return Fetched(fetched.place, fetched.offset, ErrorCode.unknown_topic_id, -1, -1, -1, b"")


def _partition(wanted: Wanted) -> FetchPartition:
    return FetchPartition(
        partition=i32(wanted.place[1]),
        fetch_offset=i64(wanted.offset),
        last_fetched_epoch=i32(wanted.last_epoch),
        partition_max_bytes=i32(wanted.max_bytes),
    )


VERSIONS: Final = (3, 11)
"""The Produce versions used: from the first with record batches (KIP-98) to the last in which the broker does not
implicitly add partitions to transactions."""
_RETRIABLE_PRODUCE_ERRORS: Final = NOT_LEADER_ERRORS | {
    ErrorCode.not_enough_replicas,
    ErrorCode.not_enough_replicas_after_append,
    ErrorCode.request_timed_out,
}


def produce_request(
    batches: Iterable[tuple[Place, Buffer]], limits: LinkLimits, transaction: str | None = None
) -> ProduceRequest:
    """Build a Produce request with one batch per partition.

    It always uses acks=all, because a link copies only records that the source has fully replicated.
    """
    topics: defaultdict[str, list[PartitionProduceData]] = defaultdict(list)
    for (topic, number), batch in batches:
        topics[topic].append(PartitionProduceData(index=i32(number), records=records(batch)))
    return ProduceRequest(
        transactional_id=None if transaction is None else transactional_id(transaction),
        acks=i16(-1),
        timeout=ms(int(limits.answer_s_max * 500)),
        topic_data=tuple(
            [TopicProduceData(name=topic_name(name), partition_data=tuple(data)) for name, data in topics.items()]
        ),
    )


async def write(
    source: SourceCluster, place: Place, batches: Sequence[Buffer], limits: LinkLimits
) -> list[PartitionProduceResponse]:
    """Produce batches in order to one partition of the source cluster. Return one response per batch, up to and
    including the first with a non-retriable error.

    Raises RetryError if the batches should be resent. The source may already have appended some of them.
    """
    found: list[PartitionProduceResponse] = []
    lowest, highest = VERSIONS
    async with source.alone(await source.leader_of(*place)) as connection:
        waiting, asked = deque(batches), deque[asyncio.Future[Any]]()
        while waiting or asked:
            while waiting and len(asked) < limits.write_requests_max:
                request = produce_request([(place, waiting.popleft())], limits)
                asked.append(connection.ask(request, lowest=lowest, highest=highest))
            try:
                response = await connection.wait_for_response(asked.popleft(), limits.answer_s_max)
            except TimeoutError:
                raise RetryError(f"The source did not acknowledge a batch within {limits.answer_s_max:g} s.") from None
            found.append(response.responses[0].partition_responses[0])
            if found[-1].error_code is not ErrorCode.none:
                waiting.clear()
    for count, part in enumerate(found, start=1):
        if part.error_code in _RETRIABLE_PRODUCE_ERRORS:
            source.forget_leaders()
            raise RetryError(f"The source temporarily cannot accept records: {part.error_code.name}.")
        if part.error_code is not ErrorCode.none:
            return found[:count]
    return found
