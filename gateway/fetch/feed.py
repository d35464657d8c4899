"""Keeps a ``tail`` for each partition whose consumers have caught up, with one subscription per leader process.

- A feed always has a standing poll at its publisher. An immediate poll changes the subscription, or *synchronises* the
  tails: it brings everything that the leader had acknowledged before.
- After any failure, all tails of the feed end. Their consumers ask the leader, and then follow new tails.
- Batches stay for twice ``gateway.plan_s_max``. If no consumer has wanted them by then, the feed brings only the
  partition's offsets for a while. A tail without consumers ends after the same time.
- A gateway that is short of CPU time applies updates in rounds, so that each consumer gets one response per round.
- The gateway that a zone has chosen for a far leader passes that leader's feed on (``feed_sources``).
"""

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Final

from raylog.gateway.fetch.feed_sources import FeedSources, Source, decode_passed_poll
from raylog.gateway.fetch.subscribed import Subscribed
from raylog.gateway.fetch.tail import Tail
from raylog.gateway.zone_cache.frames import Kind
from raylog.model.errors import CorruptError, InvalidError, RetryError, StaleRouteError
from raylog.model.ids import LeaderId
from raylog.model.limits.gateway import GatewayLimits
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Random
from raylog.model.runtime.rounds import Round
from raylog.model.runtime.tasks import discard_result
from raylog.model.runtime.unexpected import report
from raylog.protocol.gather import in_memory
from raylog.protocol.internal.feed import DECLINED, LOST, NO_OFFSET, OK, Change, FeedKey, Poll, Update, Updates, to_ms
from raylog.protocol.internal.publisher import Cursor, Publisher
from raylog.protocol.transport.frame_memory import SIZE_BYTES

CHANGES_MAX: Final = 1000
"""A poll adds or removes at most this many partitions, so that a large subscription takes turns with producers."""
_WAIT_MS_MIN: Final = 100
_RETRY_S: Final = 0.02
_IDLE_S: Final = 120.0
"""A feed ends after this long without a fetch, so that paused consumers do not keep an idle leader running."""
_PAUSES_PER_KEEP: Final = 5
"""Unwanted batches pause a partition's records for this many times as long as they were kept."""
_RESPONSES_PER_CAPACITY: Final = 4
_PIECE_BYTES: Final = 512
"""The memory of a piece of a tail, besides the response that has its batches."""
_NEVER: Final = float("inf")


class _Arrival:
    """A response, which counts with its whole size until the tails drop its batches."""

    def __init__(self, feed: Feed, updates: list[Update], size_bytes: int) -> None:
        self.feed = feed
        self.updates = updates
        self.size_bytes = size_bytes + _PIECE_BYTES * len(updates)
        self.applied_s = 0.0
        self.tails: list[Tail] = []


class Feeds:
    """The feeds of a gateway, and the memory of their tails."""

    def __init__(self, sources: FeedSources, limits: GatewayLimits, rng: Random) -> None:
        self.sources = sources
        self.limits = limits
        self.rng = rng
        self.clock = sources.pace.clock
        self.keep_s = 2 * limits.plan_s_max
        self.used_bytes = 0
        self._feeds: dict[LeaderId, Feed] = {}
        self._kept: deque[_Arrival] = deque()
        self._due: dict[Feed, None] = {}
        self._gap_s = 0.0
        self._round = Round(sources.pace, self._apply_due, gap_s=lambda: self._gap_s)
        sources.peers.serve(Kind.FEED, self._pass_on)

    def of(self, leader_id: LeaderId) -> Feed:
        feed = self._feeds.get(leader_id)
        if feed is None:
            feed = self._feeds[leader_id] = Feed(self, leader_id)
        return feed

    def apply_in_round(self, feed: Feed, gap_s_max: float) -> None:
        if gap_s_max and (gap_s := self.sources.pace.wanted_gap_s()):
            self._due[feed], self._gap_s = None, min(gap_s, gap_s_max)
            self._round.request()
        else:
            feed.apply()

    def keep(self, arrival: _Arrival) -> None:
        self._kept.append(arrival)
        self.used_bytes += arrival.size_bytes

    def evict(self, now_s: float) -> None:
        kept = self._kept
        while kept and (self.used_bytes > self.limits.tail_copies_bytes or kept[0].applied_s + self.keep_s < now_s):
            arrival = kept.popleft()
            self.used_bytes -= arrival.size_bytes
            for tail in arrival.tails:
                if not tail.evict(arrival.applied_s):
                    arrival.feed.pause(tail, now_s + _PAUSES_PER_KEEP * self.keep_s)

    def _apply_due(self) -> None:
        due, self._due = self._due, {}
        for feed in due:
            feed.apply()

    def _pass_on(self, body: memoryview) -> asyncio.Future[list[Buffer]]:
        response: asyncio.Future[list[Buffer]] = asyncio.get_running_loop().create_future()
        leader_id, poll = decode_passed_poll(body)

        def respond(updates: Updates) -> None:
            if not response.done():
                first, *others = in_memory(updates.encode(0))
                response.set_result([first[SIZE_BYTES:], *others])

        self.of(leader_id).pass_on(poll, respond)
        return response


class Feed:
    """A gateway's subscription to one leader process."""

    def __init__(self, feeds: Feeds, leader_id: LeaderId) -> None:
        self.tails: dict[FeedKey, Tail] = {}
        self.used_s = 0.0
        self._feeds = feeds
        self._leader_id = leader_id
        self._clock = feeds.clock
        self._loop = asyncio.get_running_loop()
        self._wait_ms: int = max(_WAIT_MS_MIN, int(feeds.limits.plan_s_max * 500))
        self._source: Source | None = None
        self._subscription = self._responses = 0
        self._heard_s = self._checked_s = -_NEVER
        self._gap_s_max = 0.0
        self._changes: dict[FeedKey, Tail | None] = {}
        self._unused: dict[Tail, float] = {}
        """Since when each tail without followers has been so."""
        self._syncs: list[Callable[[], None]] = []
        self._syncs_sent: list[Callable[[], None]] = []
        self._immediate: asyncio.Future[Buffer] | None = None
        self._standing: asyncio.Future[Buffer] | None = None
        self._sending: asyncio.Handle | None = None
        self._arrived: list[_Arrival] = []
        self._publisher = Publisher(
            self._read,
            feeds.sources.pace,
            feeds.limits.subscribed_partitions_max,
            lambda: self._gap_s_max,
            self.is_current,
        )

    def is_current(self) -> bool:
        """Return whether the leader has shown within ``gateway.plan_s_max`` that it still responds."""
        return self._clock.monotonic() - self._heard_s < self._feeds.limits.plan_s_max

    def tail(self, key: FeedKey, offset: int, client_id: str) -> Tail:
        """Return a partition's tail. A new one begins at ``offset``, a high watermark that the leader has reported."""
        tail = self.tails.get(key)
        if tail is None:
            tail = self.tails[key] = Tail(key, offset, client_id)
            self._unused[tail] = self.used_s = self._clock.monotonic()
            self._change(key, tail)
        return tail

    def follow(self, tail: Tail, entry: Subscribed, changed: Callable[[Subscribed], None]) -> None:
        tail.followers[entry] = changed
        self._unused.pop(tail, None)

    def unfollow(self, tail: Tail, entry: Subscribed) -> None:
        tail.followers.pop(entry, None)
        if not tail.followers and not tail.is_ended:
            self._unused[tail] = self._clock.monotonic()

    def pause(self, tail: Tail, until_s: float) -> None:
        """Stop the partition's records, which would cross zones for nothing."""
        if tail.wants_records and not tail.is_ended:
            tail.wants_records, tail.paused_until_s = False, until_s
            self._change(tail.key, tail)

    def resume(self, tail: Tail) -> None:
        """Ask for the partition's records again, if its pause is over."""
        if not tail.wants_records and self._clock.monotonic() >= tail.paused_until_s:
            tail.wants_records = True
            self._change(tail.key, tail)

    def synchronise(self, done: Callable[[], None]) -> None:
        """Call ``done`` once the tails have all that the leader has acknowledged by now, or have ended."""
        self._syncs.append(done)
        self._send_soon()

    def apply(self) -> None:
        """Bring the tails up to the responses that have arrived, and wake their consumers."""
        arrived, self._arrived, now_s = self._arrived, [], self._clock.monotonic()
        try:
            for arrival in arrived:
                self._apply(arrival, now_s)
        except CorruptError as error:
            report("a leader's feed is malformed", error)
            self._fail()
        self._publisher.publish()
        self._feeds.evict(now_s)

    def _apply(self, arrival: _Arrival, now_s: float) -> None:
        updates, arrival.updates, arrival.applied_s = arrival.updates, [], now_s
        for update in updates:
            tail = self.tails.get(update.key)
            if tail is None:
                continue
            if update.is_gone:
                self._end(tail)
                continue
            if size_bytes := len(update.records):
                arrival.tails.append(tail)
                if self._source is not None and self._source.crosses_zones and not update.is_read_plan:
                    self._feeds.sources.note_crossing(tail, size_bytes)
            if tail.apply(update, now_s):
                tail.notify()
                self._publisher.changed(tail.key)
        if arrival.tails:
            self._feeds.keep(arrival)

    def _end(self, tail: Tail) -> None:
        del self.tails[tail.key]
        self._unused.pop(tail, None)
        self._change(tail.key, None)
        tail.end()
        self._publisher.changed(tail.key)

    # Polls

    def _change(self, key: FeedKey, tail: Tail | None) -> None:
        self._changes[key] = tail
        self._send_soon()

    def _send_soon(self) -> None:
        if self._sending is None:
            self._sending = self._loop.call_soon(self._send_polls)

    def _send_later(self, wait_s: float) -> None:
        if self._sending is not None:
            self._sending.cancel()
        self._sending = self._loop.call_later(wait_s, self._send_polls)

    def _send_polls(self) -> None:
        self._sending = None
        if not self.tails:
            self._start_over()
            return
        if self._source is None:
            self._subscribe(self._feeds.sources.choose(self._leader_id, next(iter(self.tails))))
        try:
            if self._immediate is None and (self._changes or self._syncs):
                self._immediate = self._send(0)
            if self._standing is None and self._responses:
                self._standing = self._send(self._wait_ms)
        except StaleRouteError, RetryError:
            self._fail()

    def _subscribe(self, source: Source) -> Source:
        self._source, self._subscription = source, int(self._feeds.rng.random() * 2**53)
        self._checked_s = self._clock.monotonic()
        return source

    def _send(self, wait_ms: int) -> asyncio.Future[Buffer]:
        sources = self._feeds.sources
        poll = Poll(
            self._subscription,
            is_first=not self._responses,
            is_far=sources.is_far(self._leader_id),
            wait_ms=wait_ms,
            gap_ms=to_ms(sources.pace.wanted_gap_s()),
        )
        poll.bytes_max = min(self._feeds.limits.tail_copies_bytes // _RESPONSES_PER_CAPACITY, 2**31)
        if not wait_ms:
            self._take_changes(poll)
        assert self._source is not None
        response = self._source.send(poll, self.tails)
        response.add_done_callback(self._poll_ended)
        return response

    def _take_changes(self, poll: Poll) -> None:
        for key in list(islice(self._changes, CHANGES_MAX)):
            tail = self._changes.pop(key)
            if tail is None:
                poll.changes.append(Change(key, NO_OFFSET, wants_records=False))
            else:
                poll.changes.append(Change(key, tail.latest.high_watermark, tail.wants_records))
                poll.client_id = tail.client_id
        if not self._changes:
            self._changes, self._syncs_sent, self._syncs = {}, self._syncs, []

    def _poll_ended(self, response: asyncio.Future[Buffer]) -> None:
        is_immediate, source = response is self._immediate, self._source
        if source is None or not (is_immediate or response is self._standing):
            discard_result(response)
            return
        if is_immediate:
            self._immediate = None
        else:
            self._standing = None
        try:
            frame = response.result()
            updates = source.decode(frame)
        except (StaleRouteError, RetryError, InvalidError) as error:
            if isinstance(error, InvalidError):
                report("a leader's feed is malformed", error)
            self._fail()
            return
        self._responses += 1
        if updates.status != OK or updates.number not in (0, self._responses):
            self._fail(is_declined=updates.status == DECLINED)
            return
        self._heard_s, self._gap_s_max = self._clock.monotonic(), updates.gap_ms_max / 1000
        self._arrived.append(_Arrival(self, updates.updates, len(frame)))
        if is_immediate:
            self._end_sync(source)
        else:
            self._feeds.apply_in_round(self, self._gap_s_max)
        if self._source is source:
            self._continue(source)

    def _end_sync(self, source: Source) -> None:
        if self._standing is not None and not source.has_subscription:
            self._standing.cancel()  # it does not know the new partitions
            self._standing = None
        syncs, self._syncs_sent = self._syncs_sent, []
        self.apply()
        for done in syncs:
            done()

    def _continue(self, source: Source) -> None:
        now_s = self._heard_s
        if now_s - self._checked_s >= self._feeds.limits.plan_s_max:
            self._checked_s = now_s
            self._end_unused(now_s)
            if not self._is_wanted(source, now_s):
                self._start_over()
                return
        if pause_s := source.pause_s(len(self.tails)):
            self._send_later(pause_s)
        elif self._sending is None:
            self._send_polls()

    def _is_wanted(self, source: Source, now_s: float) -> bool:
        if not self.tails or (now_s - self.used_s > _IDLE_S and not self._publisher.partitions):
            return False
        return source.is_same(self._feeds.sources.choose(self._leader_id, next(iter(self.tails))))

    def _end_unused(self, now_s: float) -> None:
        for tail, since_s in list(self._unused.items()):
            if now_s - since_s >= self._feeds.keep_s and not self._publisher.is_watched(tail.key):
                self._end(tail)

    def _fail(self, *, is_declined: bool = False) -> None:
        if self._source is not None:
            self._source.failed(is_declined=is_declined)
        self._start_over()
        self._send_later(_RETRY_S)

    def _start_over(self) -> None:
        """End the subscription and all tails. The publisher forgets a subscription that is no longer polled."""
        for response in (self._immediate, self._standing):
            if response is not None:
                response.cancel()
        tails, syncs = self.tails, self._syncs_sent + self._syncs
        self._source = self._immediate = self._standing = None
        self.tails, self._changes, self._unused = {}, {}, {}
        self._syncs, self._syncs_sent, self._arrived, self._responses = [], [], [], 0
        self._publisher.end_all()
        for tail in tails.values():
            tail.end()
        for done in syncs:
            done()

    # Other gateways

    def pass_on(self, poll: Poll, respond: Callable[[Updates], None]) -> None:
        """Serve another gateway's poll, but only from the leader itself, so that gateways never wait for each other."""
        source = self._source or self._subscribe(self._feeds.sources.direct(self._leader_id))
        if source.peer is not None:
            respond(Updates(DECLINED))
        elif poll.wait_ms:
            self._publisher.serve(poll, respond)
        else:
            for change in poll.changes:
                if change.offset != NO_OFFSET:
                    self.tail(change.key, change.offset, poll.client_id)
            self.synchronise(partial(self._serve_immediate, poll, respond))

    def _serve_immediate(self, poll: Poll, respond: Callable[[Updates], None]) -> None:
        if self._source is None:
            respond(Updates(LOST))
        else:
            self._publisher.serve(poll, respond)

    def _read(self, cursor: Cursor, bytes_max: int) -> Update:
        tail = self.tails.get(cursor.key)
        if tail is None or not tail.is_known or tail.latest.high_watermark < cursor.offset:
            return Update(cursor.key)
        if cursor.wants_records:
            self.resume(tail)
        return tail.update_from(cursor.offset, bytes_max)
