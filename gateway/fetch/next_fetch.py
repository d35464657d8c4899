"""Prepares the answer to a connection's next fetch while the client is still processing the last one.

A consumer that catches up processes an answer, then asks for the records that follow, and waits. Meanwhile the gateway has
nothing to do for it. So once an answer has been sent, the gateway looks up the next records in the read plans. Rules:

- Only records that the operating system has in memory are prepared. Nothing is read for a fetch that may never come.
- A fetch gets the prepared answer if all its partitions are prepared, with the same offsets, limits and epochs, and the routes
  have not changed since. Otherwise it is answered in the usual way, and the prepared answers are dropped.
- If the answer is half full and a partition's records no longer fit, they stay prepared for the fetch after it.
- A prepared answer shows the partition as it was when the answer was prepared, and may be as old as the plan behind it.
- Prepared answers keep files open, so they are dropped after a short time without a fetch (``_UNUSED_S``).
"""

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from typing import Final, NamedTuple

from kio.schema.errors import ErrorCode

from raylog.gateway.fetch.answers import (
    Answers,
    Pairs,
    PartitionKey,
    PlannedAnswer,
    end_offset,
    request_order,
    topic_key,
)
from raylog.gateway.fetch.context import FetchContext
from raylog.gateway.fetch.fetching import leader_of
from raylog.gateway.fetch.planned_reads import Bounds, look_up
from raylog.gateway.leaders.routing import RouteIndex
from raylog.protocol.gather import RecordsParts
from raylog.protocol.kafka.records import (
    FetchPartition,
    FetchRequest,
    FetchTopic,
    PartitionData,
)
from raylog.protocol.values import i64, records

_PARTITIONS_MAX: Final = 32
"""The most partitions in a fetch for which answers are prepared. With more, other clients would have to wait."""
_UNUSED_S: Final = 1.0
"""Prepared answers that nobody asks for are dropped after this time, and before twice as long."""


class _Ready(NamedTuple):
    """A prepared answer for one partition."""

    answer: PartitionData
    """The answer as clients see it."""
    size_bytes: int
    until_s: float
    partition: FetchPartition
    """The partition of the request that it answers."""
    next_offset: int
    """The offset at which the following fetch continues."""
    without_records: PartitionData | None = None
    """The same answer without records, for when they do not fit. None until it is first needed."""

    @property
    def is_over_its_limit(self) -> bool:
        """True for a single batch that is larger than the request's limit for the partition."""
        return self.size_bytes > int(self.partition.partition_max_bytes)

    def may_be_given(self, given_bytes: int, limit_bytes: int) -> bool:
        """Whether the records fit after ``given_bytes`` of other partitions. The first batch may exceed the limits (KIP-74)."""
        if self.is_over_its_limit:
            return not given_bytes
        return given_bytes + self.size_bytes <= limit_bytes


class NextFetch:
    """The prepared answers of one connection."""

    def __init__(self) -> None:
        self._context: FetchContext | None = None
        """The context of the last fetch. Its request is in ``_request``."""
        self._request: FetchRequest | None = None
        self._index: RouteIndex | None = None
        """The routes that were in use when the answers were prepared."""
        self._expected: Pairs = []
        """The topics and partitions expected in the next request, without those that are prepared already."""
        self._ready: dict[PartitionKey, _Ready] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._is_unused = False

    def take(self, context: FetchContext, request: FetchRequest) -> Answers | None:
        """The answers for all partitions of the request, if they are prepared and have ``min_bytes``; else None.

        After this answer has been sent, the next one is prepared.
        """
        ready, self._ready = self._ready, {}
        if not ready or self._request is None or self._request.isolation_level != request.isolation_level:
            return None
        services = context.services
        if self._index is not services.leaders.routes.index:
            return None
        now = services.clock.monotonic()
        limit_bytes = min(request.max_bytes, context.bytes_max)
        answers: Answers = {}
        expected = []
        left: dict[PartitionKey, _Ready] = {}
        given_bytes = 0
        for topic, partition in request_order(request):
            key = topic_key(topic), partition.partition
            found = ready.get(key)
            if found is None or found.partition != partition or now >= found.until_s:
                return None
            if found.may_be_given(given_bytes, limit_bytes):
                answers[key] = found.answer
                given_bytes += found.size_bytes
                expected.append((topic, replace(partition, fetch_offset=i64(found.next_offset))))
            elif found.is_over_its_limit or 2 * given_bytes >= limit_bytes:
                if found.without_records is None:
                    found = found._replace(without_records=replace(found.answer, records=records(RecordsParts())))
                answers[key] = found.without_records
                left[key] = found
            else:
                return None
        if given_bytes < max(1, request.min_bytes):
            return None
        self._expect(context, request, expected)
        self._ready = left
        return answers

    def follow(self, context: FetchContext, request: FetchRequest, ends: Mapping[PartitionKey, int]) -> None:
        """Prepares the next answer. ``ends`` has the end offset of each partition that got records in the last one."""
        if not ends or not context.services.block_cache.has_files:
            return
        if sum(len(topic.partitions) for topic in request.topics) > _PARTITIONS_MAX:
            return
        expected = []
        for topic, partition in request_order(request):
            offset = ends.get((topic_key(topic), partition.partition), partition.fetch_offset)
            expected.append((topic, replace(partition, fetch_offset=i64(offset))))
        self._ready = {}
        self._expect(context, request, expected)

    def drop(self) -> None:
        """Drops all prepared answers, and prepares no more until the next fetch."""
        self._context = self._request = self._index = None
        self._expected = []
        self._ready = {}
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _expect(self, context: FetchContext, request: FetchRequest, expected: Pairs) -> None:
        self._context, self._request, self._expected = context, request, expected
        context.client.when_sent(self._make_ready)

    def _make_ready(self) -> None:
        context, request = self._context, self._request
        expected, self._expected = self._expected, []
        if context is None or request is None:
            return
        index = context.services.leaders.routes.index
        if self._index is not index:
            self._index, self._ready = index, {}
        for topic, partition in expected:
            ready = _look_ahead(context, request, topic, partition)
            if ready is not None:
                self._ready[topic_key(topic), partition.partition] = ready
        self._is_unused = False
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_UNUSED_S, self._strike)

    def _strike(self) -> None:
        if self._is_unused:
            self.drop()
            return
        self._is_unused = True
        self._timer = asyncio.get_running_loop().call_later(_UNUSED_S, self._strike)


def _look_ahead(
    context: FetchContext, request: FetchRequest, topic: FetchTopic, partition: FetchPartition
) -> _Ready | None:
    """The partition's next answer, or None if a leader would have to be asked or an object read."""
    error, leader_id = leader_of(context, topic, context.router.find(topic.topic, topic.topic_id), partition)
    if error is not ErrorCode.none:
        return None
    kept = context.services.plan_cache.follow(context.reader, request, leader_id, topic, partition)
    if kept is None:
        return None
    answer = kept.answer
    if not isinstance(answer, PlannedAnswer):
        return _Ready(answer, 0, kept.until_s, partition, partition.fetch_offset)
    bounds = Bounds(
        partition.fetch_offset,
        end_offset(answer.answer, request),
        min(partition.partition_max_bytes, context.bytes_max),
        has_to_give=True,
    )
    found = look_up(context, answer.plan, bounds)
    parts = found.all_at_hand()
    if not parts:
        return None
    return _Ready(answer.with_records(parts), len(parts), kept.until_s, partition, found.end_offset)
