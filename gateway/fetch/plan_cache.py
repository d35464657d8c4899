"""Caches read plans, so that a consumer that is catching up needs the leader process only once for many fetches.

A leader's plan extends beyond the requested bytes (``leader.plan_ahead_bytes``). The planned records are committed and
never change. Only the log's start and end offsets can be stale in a response from a cached plan, by at most
``gateway.plan_s_max``. Fetching from a follower in Kafka has the same effect (KIP-392). Rules:

- A partition without a plan is fetched from its leader. If other partitions have plans, the fetch does not wait for
  more records.
- A partition that was just found to have no new records is not queried again while other partitions have records. The
  same applies once the consumer has finished a plan that reached the end of the log.
- Whenever a leader must be queried, plans that are half consumed or half expired are renewed too. A consumer's
  partitions thus renew their plans together instead of in separate fetches.
- A plan is used while it still covers ``partition_max_bytes`` plus the read-ahead. Responses are then as large as the
  leader's would be, and the next plan arrives before read-ahead runs out.
- A plan with aborted transactions is not cached, because each response must list the aborted transactions of its own
  records. Nor is a plan that extends into a leader's tail cache, because those batches will soon be in the bucket.
- A request with a different leader epoch, or with a last fetched epoch (KIP-320), goes to the leader.
- Nothing is cached for a consumer that catches up with this fetch (``has_backlog``), as most do.
- Plans are cached per connection, because the consumers of a partition are at different offsets.
"""

from collections import OrderedDict
from typing import Final, NamedTuple

from raylog.gateway.fetch.answers import (
    FetchParts,
    PartitionResponse,
    PartitionResponses,
    PlannedResponse,
    end_offset,
    response_bytes,
    topic_key,
)
from raylog.model.ids import LeaderId
from raylog.model.runtime.clock import Clock
from raylog.protocol.far_fetch import is_tail_key
from raylog.protocol.fetch_codec import PartitionResult, TopicKey
from raylog.protocol.kafka.records import (
    FetchPartition,
    FetchRequest,
    FetchTopic,
)

_PLANS_MAX: Final = 4096
"""The maximum number of cached plans across all connections. The oldest is evicted first."""
_END_S: Final = 0.05
"""How long to remember that a partition had no new records. This spans a few fetches of a consumer that is catching up
on other partitions, each of which would otherwise wait for a leader. New records are delayed by at most this time."""
_NO_EPOCH: Final = -1

Reader = tuple[str, int]
"""The reader that a plan belongs to: the client's host and port."""
_Key = tuple[Reader, int, TopicKey, int]
"""Reader, isolation level, topic, partition."""


class CachedResponse(NamedTuple):
    """A leader's Fetch response for one partition, cached for the same consumer's next fetches.

    It has a read plan, or is empty if the consumer was at the end of the partition.
    """

    leader_id: LeaderId
    leader_epoch: int
    """The leader epoch in the client's request."""
    from_offset: int
    """The requested fetch offset. The plan may start earlier, but aborted transactions before this offset are
    unknown."""
    half_s: float
    until_s: float
    response: PartitionResponse
    """A response with a read plan, or an empty response if the consumer was at the end of the partition."""
    half_bytes: int
    """Half of the plan's original size."""

    def is_half_used(self, now: float) -> bool:
        return now >= self.half_s or (
            isinstance(self.response, PlannedResponse) and len(self.response.plan) < self.half_bytes
        )


class PlanCache:
    def __init__(self, clock: Clock, *, plan_s_max: float, ahead_bytes: int) -> None:
        """Create an empty cache of read plans, which expire after ``plan_s_max``.

        ``ahead_bytes`` is how far the gateway reads ahead in the bucket, or 0 if it leaves that to the operating
        system. A plan is renewed early enough to cover the read-ahead.
        """
        self._clock = clock
        self._ahead_bytes = ahead_bytes
        self._plan_s_max = plan_s_max
        self._kept: OrderedDict[_Key, CachedResponse] = OrderedDict()

    @property
    def is_empty(self) -> bool:
        return not self._kept

    def find(self, reader: Reader, request: FetchRequest, parts: FetchParts) -> tuple[PartitionResponses, FetchParts]:
        """Look up a Fetch in a consumer's cached read plans. Return (cached responses, partitions still to fetch).

        The lookup advances the cached plans to the fetch offsets. If any partition must be fetched from its leader,
        partitions with half-consumed or half-expired plans are listed for fetching too. The consumer's plans are thus
        renewed together.
        """
        now = self._clock.monotonic()
        self._forget_old(now)
        if not self._kept:
            return {}, parts
        responses: PartitionResponses = {}
        others = FetchParts(refused=parts.refused)
        half_used = []
        for leader_id, pairs in parts.by_leader.items():
            for pair in pairs:
                topic, partition = pair
                kept = self._follow(_key(reader, request, topic, partition), leader_id, request, partition, now)
                if kept is None:
                    others.by_leader.setdefault(leader_id, []).append(pair)
                    continue
                key = topic_key(topic), partition.partition
                responses[key] = kept.response
                if kept.is_half_used(now):
                    half_used.append((leader_id, pair, key))
        if others.by_leader:
            for leader_id, pair, key in half_used:
                others.by_leader.setdefault(leader_id, []).append(pair)
                del responses[key]
        return responses, others

    def follow(
        self, reader: Reader, request: FetchRequest, leader_id: LeaderId, topic: FetchTopic, partition: FetchPartition
    ) -> CachedResponse | None:
        """Advance a consumer's cached read plan for one partition to the fetch offset, and return the cache entry.

        Return None if the cache cannot serve the fetch, so that the leader must be queried.
        """
        key = _key(reader, request, topic, partition)
        return self._follow(key, leader_id, request, partition, self._clock.monotonic())

    def _follow(
        self, key: _Key, leader_id: LeaderId, request: FetchRequest, partition: FetchPartition, now: float
    ) -> CachedResponse | None:
        """Drop the part of a cached read plan that precedes the fetch offset, and return the updated cache entry.

        A consumer at the end of the partition gets an entry with an empty response. Return None if the leader must be
        queried, because the entry is missing or stale, or too little of its plan is left.
        """
        kept = self._kept.get(key)
        if (
            kept is None
            or partition.fetch_offset < kept.from_offset
            or not _is_valid_for(kept, leader_id, partition, now)
        ):
            return None
        response = kept.response
        if not isinstance(response, PlannedResponse):
            return kept if _is_at_end(response, request, partition) else None
        log_end = end_offset(response.response, request)
        leads_to_end = response.plan.end_offset == log_end
        if leads_to_end and partition.fetch_offset == log_end:
            until_s = min(kept.until_s, now + _END_S)
            kept = kept._replace(response=response.response, half_s=(now + until_s) / 2, until_s=until_s)
        else:
            plan = response.plan.onward(partition.fetch_offset)
            is_short = plan is not None and plan.size_bytes < partition.partition_max_bytes + self._ahead_bytes
            if plan is None or (is_short and not leads_to_end):
                return None
            # The next fetch need not search the part of the plan that the reader has passed.
            kept = kept._replace(response=PlannedResponse(response.response, plan, is_sequential=True))
        self._kept[key] = kept
        return kept

    def keep(self, reader: Reader, request: FetchRequest, parts: FetchParts, responses: PartitionResponses) -> None:
        """Cache the leaders' read plans and end-of-partition responses for this consumer's next fetches.

        If a plan continues the consumer's previous one, also mark it ``is_sequential`` in ``responses``. This enables
        read-ahead.
        """
        now = self._clock.monotonic()
        self._forget_old(now)
        for leader_id, pairs in parts.by_leader.items():
            for topic, partition in pairs:
                response = responses.get((topic_key(topic), partition.partition))
                key = _key(reader, request, topic, partition)
                if isinstance(response, PlannedResponse):
                    if response.response.aborted_transactions or is_tail_key(response.plan.ranges[-1].key):
                        continue
                    if self._leads_to(key, partition):
                        response = responses[topic_key(topic), partition.partition] = PlannedResponse(
                            response.response, response.plan, is_sequential=True, age_s=response.age_s
                        )
                    lasts_s, half_bytes = self._plan_s_max - response.age_s, len(response.plan) // 2
                elif response is not None and _is_at_end(response, request, partition):
                    lasts_s, half_bytes = min(_END_S, self._plan_s_max), 0
                else:
                    continue
                half_s, until_s = now + lasts_s / 2, now + lasts_s
                self._kept[key] = CachedResponse(
                    leader_id=leader_id,
                    leader_epoch=partition.current_leader_epoch,
                    from_offset=partition.fetch_offset,
                    half_s=half_s,
                    until_s=until_s,
                    response=response,
                    half_bytes=half_bytes,
                )
                self._kept.move_to_end(key)

    def _leads_to(self, key: _Key, partition: FetchPartition) -> bool:
        """Return whether the fetch offset lies within the consumer's previous read plan, a sign of sequential
        reading."""
        before = self._kept.get(key)
        if before is None or not isinstance(before.response, PlannedResponse):
            return False
        return before.response.plan.onward(partition.fetch_offset) is not None

    def _forget_old(self, now: float) -> None:
        kept = self._kept
        while kept and (len(kept) > _PLANS_MAX or next(iter(kept.values())).until_s < now):
            kept.popitem(last=False)


def has_backlog(request: FetchRequest, responses: PartitionResponses, bytes_max: int) -> bool:
    """Return whether the read plans leave records for later fetches, given the response's size limit ``bytes_max``."""
    left_bytes = min(int(request.max_bytes), bytes_max)
    for topic in request.topics:
        key = topic_key(topic)
        for partition in topic.partitions:
            response = responses.get((key, partition.partition))
            if response is not None:
                left_bytes -= response_bytes(response)
            if isinstance(response, PlannedResponse) and (
                response.plan.size_bytes > partition.partition_max_bytes
                or response.plan.end_offset < end_offset(response.response, request)
            ):
                return True
    return left_bytes < 0


def _key(reader: Reader, request: FetchRequest, topic: FetchTopic, partition: FetchPartition) -> _Key:
    return reader, request.isolation_level, topic_key(topic), partition.partition


def _is_at_end(response: PartitionResult, request: FetchRequest, partition: FetchPartition) -> bool:
    """Return whether a leader's response shows that the consumer is at the end of the partition."""
    return not response.has_error and not response.records and end_offset(response, request) == partition.fetch_offset


def _is_valid_for(kept: CachedResponse, leader_id: LeaderId, partition: FetchPartition, now: float) -> bool:
    return (
        now < kept.until_s
        and kept.leader_id == leader_id
        and kept.leader_epoch == partition.current_leader_epoch
        and partition.last_fetched_epoch == _NO_EPOCH
    )
