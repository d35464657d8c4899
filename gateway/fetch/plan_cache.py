"""Caches read plans, so that a consumer that is catching up needs the leader process only once for many fetches.

A leader's plan extends beyond the requested bytes (``leader.plan_ahead_bytes``). The planned records are committed and
never change. Only the log's start and end offsets can be stale in a response from a cached plan, by at most
``gateway.plan_s_max``. Fetching from a follower in Kafka has the same effect (KIP-392). Rules:

- A plan is used while it still covers ``partition_max_bytes`` plus the read-ahead. Responses are then as large as the
  leader's would be, and the next plan arrives before read-ahead runs out.
- A plan with aborted transactions is not cached, because each response must list the aborted transactions of its own
  records.
- A request with a different leader epoch, or with a last fetched epoch (KIP-320), goes to the leader.
- So does a request whose client may have seen a later end offset than the plan's (``gateway.clients.offset_order``).
- Nothing is cached for a consumer that catches up with this fetch, as most do.
- Plans are cached per *reader*, which is a subscription, because the consumers of a partition are at different offsets.
"""

from collections import OrderedDict
from typing import Final

from raylog.gateway.fetch.answers import PlannedResponse
from raylog.gateway.fetch.subscribed import Subscribed
from raylog.model.runtime.clock import Clock

_PLANS_MAX: Final = 4096
"""The maximum number of cached plans across all connections. The oldest is evicted first."""
_NO_EPOCH: Final = -1

_Key = tuple[int, int, int]
"""Reader, topic id, partition."""


class CachedPlan:
    def __init__(self, entry: Subscribed, response: PlannedResponse, read_committed: bool, received_s: float) -> None:
        self.leader_id = entry.leader_id
        self.asked = entry.position
        """The plan may start before this position, but the transactions that were aborted there are unknown."""
        self.read_committed = read_committed
        self.received_s = received_s
        self.response = response
        self.original_bytes = response.plan.size_bytes

    def is_valid_for(self, entry: Subscribed, read_committed: bool) -> bool:
        position = entry.position
        return (
            self.leader_id == entry.leader_id
            and self.read_committed == read_committed
            and self.asked.fetch_offset <= position.fetch_offset
            and self.asked.current_leader_epoch == position.current_leader_epoch
            and position.last_fetched_epoch == _NO_EPOCH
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
        self._kept: OrderedDict[_Key, CachedPlan] = OrderedDict()

    def follow(self, reader: int, entry: Subscribed, read_committed: bool) -> CachedPlan | None:
        """Advance a partition's plan to the fetch offset, and return it. Return None if the leader must be asked."""
        kept = self._kept.get(_key(reader, entry)) if self._kept else None
        if kept is None:
            return None
        if kept.is_valid_for(entry, read_committed) and self._age_s(kept) < self._plan_s_max:
            result, plan = kept.response.response, kept.response.plan.onward(entry.position.fetch_offset)
            if plan is not None:
                is_short = plan.size_bytes < entry.position.max_bytes + self._ahead_bytes
                if is_short and plan.end_offset != result.end_offset(read_committed):
                    return None
                kept.response = PlannedResponse(result, plan, is_sequential=True)
                return kept
        self.forget(reader, entry)
        return None

    def is_half_used(self, kept: CachedPlan) -> bool:
        return 2 * self._age_s(kept) >= self._plan_s_max or 2 * kept.response.plan.size_bytes < kept.original_bytes

    def keep(
        self, reader: int, entry: Subscribed, response: PlannedResponse, read_committed: bool, bytes_max: int
    ) -> None:
        """Cache a leader's plan. If it continues the previous one, mark it as sequential, which enables read-ahead."""
        kept, key = self._kept, _key(reader, entry)
        before = kept.pop(key, None)
        if response.response.aborted_transactions:
            return
        if before is not None and before.response.plan.onward(entry.position.fetch_offset) is not None:
            response.is_sequential = True
        fits = response.plan.size_bytes <= min(entry.position.max_bytes, bytes_max)
        if fits and response.plan.end_offset >= response.response.end_offset(read_committed):
            return
        while kept and (len(kept) >= _PLANS_MAX or self._age_s(next(iter(kept.values()))) > self._plan_s_max):
            kept.popitem(last=False)
        kept[key] = CachedPlan(entry, response, read_committed, self._clock.monotonic())

    def forget(self, reader: int, entry: Subscribed) -> None:
        if self._kept:
            self._kept.pop(_key(reader, entry), None)

    def _age_s(self, kept: CachedPlan) -> float:
        return self._clock.monotonic() - kept.received_s


def _key(reader: int, entry: Subscribed) -> _Key:
    route = entry.topic.route
    return reader, 0 if route is None else route.topic_id.int, entry.position.partition
