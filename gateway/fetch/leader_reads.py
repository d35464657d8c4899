"""Finds the responses for those of a consumer's partitions that have one leader process.

A partition is *due* if it is new, if its position or its ``tail`` has changed, or if the last fetch had a response for
it, which the client may have discarded. Each due partition is examined, and the first of these that applies decides:

1. Its tail has everything from its position on. The records are read when the fetch ends.
2. Its read plan is cached.
3. The consumer is at the end that the leader has last reported. It follows the tail, and is quiet until that changes.
4. The leader is asked, with a fetch that does not wait.

A fetch asks for the records of a limited number of partitions, or a consumer that is behind on very many would time out
before its first response. The others are *passed over*: they queue for later fetches.
"""

import asyncio
from collections.abc import Callable, Iterable
from functools import partial
from itertools import islice
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.gateway.fetch.answers import (
    PartitionResponse,
    PlannedResponse,
    counted,
    failed_partition,
    inline_bytes,
    response_bytes,
)
from raylog.gateway.fetch.context import FetchContext
from raylog.gateway.fetch.leader_requests import leader_codec, send, with_plan
from raylog.gateway.fetch.plan_cache import CachedPlan
from raylog.gateway.fetch.subscribed import NO_LEADER, Subscribed, fetch_order
from raylog.gateway.fetch.tail import Tail
from raylog.gateway.leaders.leader_channel import Lane
from raylog.gateway.leaders.router import unanswered_code
from raylog.model.errors import InvalidError, RetryError, StaleRouteError
from raylog.model.ids import LeaderId
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.tasks import discard_result
from raylog.model.runtime.unexpected import report
from raylog.protocol.fetch_codec import PartitionKey, PartitionResult, RawFetch
from raylog.storage.reads.read_plan import ObjectRange

ASKED_PARTITIONS_MAX: Final = 1000
"""One request names at most this many partitions, so that a large fetch takes turns with the leader's producers."""
_SERVED_PARTITIONS_MAX: Final = 4000
"""A fetch asks a leader for no more records once it has them from this many partitions."""
_MOVED: Final = ErrorCode.not_leader_or_follower
_NEVER: Final = float("inf")


class Found:
    """What the running fetch has for a partition that is not quiet."""

    def __init__(self, response: PartitionResponse | None, counted_bytes: int, end_offset: int) -> None:
        self.response = response
        """None if the records will come from the tail."""
        self.counted_bytes = counted_bytes
        """What the partition contributes towards ``min_bytes``, up to ``end_offset``."""
        self.end_offset = end_offset
        self.prepared_offset = -1
        """The ``end_offset`` with which the fetch last began to wait for more."""


class LeaderReads:
    def __init__(self, context: FetchContext, leader_id: LeaderId, changed: dict[Subscribed, None]) -> None:
        """Start without partitions. Each one whose offsets may have changed is added to ``changed``."""
        self.entries: dict[PartitionKey, Subscribed] = {}
        self.counted_bytes = 0
        self._context = context
        self._services = context.services
        self._leader_id = leader_id
        self._feed = context.services.feeds.of(leader_id)
        self._changed = changed
        self._tails: dict[Subscribed, Tail] = {}
        self._due: dict[Subscribed, None] = {}
        self._unknown: dict[Subscribed, None] = {}
        """The partitions for which the leader must be asked, in that order."""
        self._found: dict[Subscribed, Found] = {}
        self._passed_over: dict[Subscribed, None] = {}
        self._asked: asyncio.Future[Buffer] | None = None
        self._syncs = 0
        self._is_syncing = False
        self._wake: Callable[[], None] | None = None
        """Wakes the running fetch. None between fetches."""
        self._begun_s = self._paused_s = 0.0
        self._wanted_bytes = self._share_bytes = 0

    # Changes to the subscription

    def add(self, entry: Subscribed) -> None:
        self.entries[entry.position.key] = entry
        entry.leader_id, entry.last_s = self._leader_id, None
        self._due[entry] = None

    def make_due(self, entry: Subscribed) -> None:
        self._due[entry] = None

    def end_turn(self, entry: Subscribed) -> None:
        """Take a partition out of the queue, because the response has its records."""
        if self._passed_over:
            self._passed_over.pop(entry, None)

    def remove(self, entry: Subscribed) -> None:
        del self.entries[entry.position.key]
        self._due.pop(entry, None)
        self._unfollow(entry)
        entry.leader_id = NO_LEADER

    def close(self) -> None:
        if self._wake is not None:
            self._wake()
        self.end_fetch()
        for entry in list(self._tails):
            self._unfollow(entry)
        self.entries, self._due, self._passed_over = {}, {}, {}

    def forget_offsets(self) -> None:
        """Make the next fetch use no offsets that the leader has sent before it, other than those of the tails."""
        for entry in self._due:
            entry.last_s = None

    # The steps of a fetch

    def begin(
        self, context: FetchContext, share_bytes: int, wanted_bytes: int, wake: Callable[[], None], now_s: float
    ) -> None:
        """Start a fetch that waits for ``wanted_bytes``, and asks this leader for at most ``share_bytes``."""
        self._context, self._wake, self._begun_s = context, wake, now_s
        self._wanted_bytes, self._share_bytes = wanted_bytes, share_bytes
        self._feed.used_s = now_s
        self.examine()
        if self._passed_over:
            self._take_turns()

    @property
    def may_be_stale(self) -> bool:
        return bool(self._tails) and not self._feed.is_current()

    @property
    def is_awaited(self) -> bool:
        """Whether the fetch cannot respond before the leader has."""
        return self._asked is not None or self._is_syncing

    def synchronise(self) -> None:
        """Make the fetch wait until the tails have all that the leader has acknowledged."""
        if self._tails and not self._is_syncing:
            self._is_syncing = True
            self._syncs += 1
            self._feed.synchronise(partial(self._synchronised, self._syncs))

    def examine(self) -> None:
        if not self._due:
            return
        due, self._due = self._due, {}
        plans: list[tuple[Subscribed, CachedPlan]] = []
        for entry in due:
            found = self._found.get(entry) if self._found else None
            if (found is None or not self._count_more(entry, found)) and entry not in self._unknown:
                self._examine(entry, plans)
        for entry, cached in plans:
            # If the leader must be asked anyway, the half-used plans are renewed too.
            if self._unknown and self._services.plan_cache.is_half_used(cached):
                self._unknown[entry] = None
            else:
                self._note(entry, cached.response.response, cached.received_s)
                self._hold(entry, cached.response)
        if len(self._unknown) > 1:
            self._unknown = dict.fromkeys(sorted(self._unknown, key=fetch_order))

    def ask(self) -> bool:
        """Ask the leader for the next partitions, unless a request is in flight. Return whether one was sent."""
        if self._asked is not None or not self._unknown:
            return False
        request = RawFetch(0, 0, self._room_bytes(), read_committed=self._context.read_committed)
        named = list(islice(self._unknown, ASKED_PARTITIONS_MAX))
        request.topics = leader_codec(self._context).encode_topics([entry.position for entry in named])
        try:
            self._asked = send(self._context, self._leader_id, request)
        except StaleRouteError as error:
            self._fail(unanswered_code(error))
            return False
        self._asked.add_done_callback(partial(self._ask_ended, named))
        return True

    def await_more(self) -> None:
        """Prepare to wait for ``min_bytes``: follow all partitions, and start to read the records that are planned."""
        for entry, found in self._found.items():
            if found.prepared_offset < found.end_offset:
                offset = max(found.prepared_offset, entry.position.fetch_offset)
                found.prepared_offset = found.end_offset
                if self._follow(entry) and found.response is not None:
                    self._tail_changed(entry)
                if isinstance(found.response, PlannedResponse):
                    self._read_ahead(found.response.plan.ranges)
                elif found.response is None:
                    self._read_ahead(self._tails[entry].ranges_from(offset))

    def _read_ahead(self, ranges: Iterable[ObjectRange]) -> None:
        """Load ranges into the zone's cache, so that the response is not late by a read from the bucket."""
        cache = self._services.block_cache
        for at in () if cache.has_files else ranges:
            cache.read(at.key, at.position, at.size_bytes).add_done_callback(discard_result)

    def settle(self) -> None:
        """End the wait, and ask for the records that the tails no longer have."""
        for entry, found in list(self._found.items()):
            if found.response is None and not self._can_serve(entry, self._tails.get(entry)):
                self._drop(entry)
                self._unknown[entry] = None

    def give_up(self) -> None:
        """Fail the partitions of a leader that is blocking the responses of others."""
        self._context.router.check_liveness(self._leader_id, Lane.FETCH)
        self._fail(ErrorCode.request_timed_out)

    def add_found(self, found: dict[Subscribed, LeaderReads]) -> None:
        for entry in self._found:
            found[entry] = self

    def response(self, entry: Subscribed, left_bytes: int, must_return_batch: bool) -> PartitionResponse:
        """Return the response for a partition that is not quiet, within what is left of the fetch's ``max_bytes``."""
        response = self._found[entry].response
        if response is None:
            return self._read_tail(entry, min(entry.position.max_bytes, left_bytes), must_return_batch)
        return response

    def end_fetch(self) -> None:
        if self._asked is not None:
            self._asked.cancel()
        self._wake, self._asked, self._is_syncing, self.counted_bytes = None, None, False, 0
        self._paused_s = self._services.clock.monotonic() + self._services.feeds.keep_s
        if self._unknown:
            self._due.update(self._unknown)
            self._unknown = {}
        if self._found:
            self._keep_due()
            self._found = {}

    def _keep_due(self) -> None:
        """Examine the partitions again whether or not the client advances."""
        for entry in self._found:
            self._due[entry] = None

    # Tails

    def _examine(self, entry: Subscribed, plans: list[tuple[Subscribed, CachedPlan]]) -> None:
        read_committed, position = self._context.read_committed, entry.position
        followed = self._tails.get(entry)
        tail = self._unfollowed_tail(entry) if followed is None else followed
        if tail is not None and self._can_serve(entry, tail):
            if followed is None:
                self._attach(entry, tail)
                if entry.last_s is None:
                    self.synchronise()  # the client may have seen later offsets in any earlier response
            self._note_tail(entry, tail)
            if size_bytes := tail.size_from(position.fetch_offset, read_committed):
                self._add_found(entry, Found(None, 0, tail.end_offset(read_committed)), size_bytes)
            else:
                self._feed.resume(tail)
            return
        kept = self._services.plan_cache.follow(self._context.reader, entry, read_committed)
        if kept is not None and entry.has_seen_at_most(kept.response.response):
            plans.append((entry, kept))
            return
        since_s = self._begun_s - self._services.limits.plan_s_max if followed is None else -_NEVER
        if not entry.was_at_end_since(since_s, read_committed) or self._follow(entry):
            self._unknown[entry] = None

    def _unfollowed_tail(self, entry: Subscribed) -> Tail | None:
        route = entry.topic.route
        return None if route is None else self._feed.tails.get((route.topic_id.int, entry.position.partition))

    def _can_serve(self, entry: Subscribed, tail: Tail | None) -> bool:
        """The feed lags, and so may have earlier offsets than the client has seen."""
        if tail is None or (entry.last is not None and tail.is_earlier_than(entry.last)):
            return False
        return tail.can_serve(entry.position, self._context.read_committed)

    def _read_tail(self, entry: Subscribed, max_bytes: int, must_return_batch: bool) -> PartitionResponse:
        tail = self._tails.get(entry)
        if tail is None or not self._can_serve(entry, tail):
            assert entry.last is not None
            return entry.last
        self._note_tail(entry, tail)
        return tail.read(entry.position.fetch_offset, self._context.read_committed, max_bytes, must_return_batch)

    def _count_more(self, entry: Subscribed, found: Found) -> bool:
        """Add a tail's new bytes to those that the fetch has. Return False if the partition must be examined again."""
        if found.response is not None and self.counted_bytes >= max(1, self._wanted_bytes):
            return True
        tail, read_committed = self._tails.get(entry), self._context.read_committed
        size_bytes = -1 if tail is None or not tail.is_known else tail.size_from(found.end_offset, read_committed)
        if tail is None or size_bytes < 0 or entry.position.fetch_offset < tail.latest.log_start_offset:
            self._drop(entry)
            entry.last_s = None
            return False
        if entry.last is not None and tail.is_later_than(entry.last):
            self._note_tail(entry, tail)
            found.response = None
            found.end_offset = max(found.end_offset, tail.end_offset(read_committed))
            self._add_found(entry, found, size_bytes)
        return True

    def _follow(self, entry: Subscribed) -> bool:
        """Follow a partition's tail, and return whether that has news since the leader's last result."""
        route, last = entry.topic.route, entry.last
        assert route is not None and last is not None
        tail = self._tails.get(entry)
        if tail is None:
            key = route.topic_id.int, entry.position.partition
            tail = self._feed.tail(key, last.high_watermark, self._context.client_id)
            self._attach(entry, tail)
        self._feed.resume(tail)
        return tail.is_later_than(last) or tail.fences(entry.position)

    def _attach(self, entry: Subscribed, tail: Tail) -> None:
        self._tails[entry] = tail
        self._feed.follow(tail, entry, self._tail_changed)

    def _unfollow(self, entry: Subscribed) -> None:
        tail = self._tails.pop(entry, None)
        if tail is not None:
            self._feed.unfollow(tail, entry)

    def _tail_changed(self, entry: Subscribed) -> None:
        self._due[entry] = None
        is_paused = self._wake is None and self._services.clock.monotonic() > self._paused_s
        if is_paused or self._tails[entry].is_ended:
            self._unfollow(entry)
            entry.last_s = None
        if self._wake is not None:
            self._wake()

    def _synchronised(self, number: int) -> None:
        if self._is_syncing and number == self._syncs and self._wake is not None:
            self._is_syncing = False
            self.examine()
            self._wake()

    def _note_tail(self, entry: Subscribed, tail: Tail) -> None:
        if entry.last is None or entry.last_s is None or tail.is_later_than(entry.last):
            self._note(entry, tail.offsets(self._context.read_committed), self._begun_s)

    def _note(self, entry: Subscribed, result: PartitionResult, received_s: float) -> None:
        entry.note(result, received_s)
        self._changed[entry] = None

    def _add_found(self, entry: Subscribed, found: Found, size_bytes: int) -> None:
        """As in Kafka, a partition counts at most as its limit, or as its first batch if that is larger."""
        total_bytes, limit_bytes = found.counted_bytes + size_bytes, entry.position.max_bytes
        if limit_bytes < min(total_bytes, self._wanted_bytes):
            total_bytes = max(limit_bytes, found.counted_bytes, response_bytes(self._read_tail(entry, 0, True)))
        self.counted_bytes += total_bytes - found.counted_bytes
        found.counted_bytes = total_bytes
        self._found[entry] = found

    def _hold(self, entry: Subscribed, response: PartitionResponse) -> None:
        size_bytes, end_offset = counted(entry.position, response, self._wanted_bytes, self._context.read_committed)
        self._found[entry] = Found(response, size_bytes, end_offset)
        self.counted_bytes += size_bytes

    def _drop(self, entry: Subscribed) -> None:
        self.counted_bytes -= self._found.pop(entry).counted_bytes

    # The leader

    def _take_turns(self) -> None:
        """Put the partitions that were passed over longest first, and hold the last offsets of the others."""
        read_committed = self._context.read_committed
        queue = [entry for entry in self._passed_over if entry in self._unknown and entry.is_behind(read_committed)]
        self._passed_over = dict.fromkeys(queue)
        for entry in queue[_SERVED_PARTITIONS_MAX:]:
            assert entry.last is not None
            del self._unknown[entry]
            self._hold(entry, entry.last)
        self._unknown = dict.fromkeys(queue[:_SERVED_PARTITIONS_MAX] + list(self._unknown))

    def _room_bytes(self) -> int:
        """Return how many more bytes the fetch may take from the leader. A later partition's plan must not take an
        earlier one's turn."""
        room_bytes, served, first = self._share_bytes, 0, fetch_order(next(iter(self._unknown)))
        for entry, found in self._found.items():
            if found.response is not None and (size_bytes := response_bytes(found.response)):
                planned_bytes = min(size_bytes, entry.position.max_bytes) if fetch_order(entry) < first else 0
                room_bytes -= max(inline_bytes(found.response), planned_bytes)
                served += 1
        return max(0, room_bytes) if served < _SERVED_PARTITIONS_MAX else 0

    def _ask_ended(self, named: list[Subscribed], response: asyncio.Future[Buffer]) -> None:
        if response is not self._asked or self._wake is None:
            discard_result(response)
            return
        self._asked, now_s = None, self._services.clock.monotonic()
        try:
            results = leader_codec(self._context).decode_response(response.result())
        except (StaleRouteError, RetryError) as error:
            self._fail(unanswered_code(error))
        except InvalidError as invalid:
            report("a leader's Fetch response is malformed", invalid)
            self._fail(ErrorCode.unknown_server_error)
        else:
            for entry in named:
                if entry in self._unknown:
                    del self._unknown[entry]
                    result = results.get(entry.position.key)
                    self._accept(entry, result or failed_partition(entry.position.partition, _MOVED), now_s)
        self._wake()

    def _accept(self, entry: Subscribed, result: PartitionResult, now_s: float) -> None:
        self._note(entry, result, now_s)
        if not len(result.records) and result.is_at_end(entry.position.fetch_offset, self._context.read_committed):
            if self._follow(entry):
                self._tail_changed(entry)
            return
        self._hold(entry, with_plan(self._context, entry, result))
        if len(self.entries) > _SERVED_PARTITIONS_MAX:
            self._passed_over.setdefault(entry)

    def _fail(self, code: ErrorCode) -> None:
        """Give an error to every partition that has no response from the leader."""
        if self._asked is not None:
            self._asked.cancel()
        self._asked, self._is_syncing, self._unknown, self._due = None, False, {}, {}
        for entry in self.entries.values():
            self._unfollow(entry)
            entry.last_s = None
            if entry in self._found and self._found[entry].response is None:
                self._drop(entry)
            if entry not in self._found:
                self._hold(entry, failed_partition(entry.position.partition, code))
