"""Serves gateways' subscriptions to a feed (``raylog.protocol.internal.feed``).

Nothing is queued for a subscriber. The publisher notes which partitions have changed, and reads them when it responds.
So a slow subscriber gets larger responses, and finally updates without records.

A standing poll ends at the first change, but at most once in a round. It also ends without a change, which shows the
subscriber that the leader still responds.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from raylog.model.runtime.rounds import Pace
from raylog.protocol.internal.feed import DECLINED, LOST, NO_OFFSET, OK, FeedKey, Poll, Update, Updates, to_ms

_UNUSED_S: Final = 10.0
"""A subscription without a poll ends within this time."""

Respond = Callable[[Updates], None]


class Cursor:
    """How far one subscriber has received one partition."""

    def __init__(self, subscriber: Subscriber, key: FeedKey, offset: int, wants_records: bool) -> None:
        self.subscriber = subscriber
        self.key = key
        self.offset = offset
        self.wants_records = wants_records


class Subscriber:
    def __init__(self, poll: Poll) -> None:
        self.poll = poll
        """The latest poll."""
        self.cursors: dict[FeedKey, Cursor] = {}
        self.changed: dict[Cursor, None] = {}
        self.standing: Respond | None = None
        self.responses = 0
        self.used_s = self.round_end_s = 0.0
        self.heartbeat: asyncio.TimerHandle | None = None
        self.round: asyncio.TimerHandle | None = None


class Publisher:
    def __init__(
        self,
        read: Callable[[Cursor, int], Update],
        pace: Pace,
        partitions_max: int,
        allowed_gap_s: Callable[[], float],
        is_current: Callable[[], bool] | None = None,
    ) -> None:
        """``read`` returns a partition's update with at most so many bytes. Unless ``is_current``, only a change
        ends a standing poll."""
        self.partitions = 0
        """The number of cursors."""
        self._read = read
        self._pace = pace
        self._partitions_max = partitions_max
        self._allowed_gap_s = allowed_gap_s
        self._is_current = is_current
        self._subscribers: dict[int, Subscriber] = {}
        self._cursors: dict[FeedKey, dict[Cursor, None]] = {}
        self._due: dict[Subscriber, None] = {}

    def is_watched(self, key: FeedKey) -> bool:
        return key in self._cursors

    def serve(self, poll: Poll, respond: Respond) -> None:
        """Apply a poll's changes, and call ``respond`` exactly once."""
        subscriber = self._subscribers.get(poll.subscription)
        if subscriber is None:
            if not poll.is_first:
                respond(Updates(LOST))
                return
            subscriber = self._subscribers[poll.subscription] = Subscriber(poll)
        subscriber.poll, subscriber.used_s = poll, self._pace.clock.monotonic()
        for change in poll.changes:
            self._remove(subscriber, change.key)
            if change.offset != NO_OFFSET:
                self._add(Cursor(subscriber, change.key, change.offset, change.wants_records))
        if self._is_over_limit():
            self._end(subscriber, DECLINED)
            respond(Updates(DECLINED))
        elif poll.wait_ms:
            self._stand(subscriber, respond)
        else:
            if subscriber.heartbeat is None:
                self._beat_later(subscriber, _UNUSED_S)
            respond(self._collect(subscriber))

    def changed(self, key: FeedKey) -> None:
        """Note that a partition's offsets have changed, or that it is no longer served. Call ``publish`` afterwards."""
        cursors = self._cursors.get(key)
        if cursors is not None:
            for cursor in cursors:
                cursor.subscriber.changed[cursor] = None
                self._due[cursor.subscriber] = None

    def publish(self) -> None:
        if self._due:
            due, self._due = self._due, {}
            for subscriber in due:
                self._respond_in_round(subscriber)

    def end_all(self) -> None:
        for subscriber in list(self._subscribers.values()):
            self._end(subscriber, LOST)

    def _is_over_limit(self) -> bool:
        return self.partitions > self._partitions_max

    def _stand(self, subscriber: Subscriber, respond: Respond) -> None:
        self._respond(subscriber)
        subscriber.standing = respond
        if subscriber.changed:
            self._respond_in_round(subscriber)
        if subscriber.standing is not None:
            self._beat_later(subscriber, subscriber.poll.wait_ms / 1000)

    def _respond_in_round(self, subscriber: Subscriber) -> None:
        if subscriber.standing is None or subscriber.round is not None:
            return
        wait_s = subscriber.round_end_s - self._pace.clock.monotonic()
        if wait_s > 0:
            subscriber.round = asyncio.get_running_loop().call_later(wait_s, self._end_round, subscriber)
        else:
            self._respond(subscriber)

    def _end_round(self, subscriber: Subscriber) -> None:
        subscriber.round = None
        if subscriber.changed:
            self._respond(subscriber)

    def _respond(self, subscriber: Subscriber) -> None:
        respond, subscriber.standing = subscriber.standing, None
        if respond is not None:
            now_s = subscriber.used_s = self._pace.clock.monotonic()
            response = self._collect(subscriber)
            gap_ms = min(response.gap_ms_max, max(subscriber.poll.gap_ms, to_ms(self._pace.wanted_gap_s())))
            # Rounds end at multiples of their length, so that subscribers share a wake-up and a write of the relay.
            subscriber.round_end_s = (round(1000 * now_s) // gap_ms + 1) * gap_ms / 1000 if gap_ms else 0.0
            respond(response)

    def _collect(self, subscriber: Subscriber) -> Updates:
        subscriber.responses += 1
        response = Updates(OK, subscriber.responses, to_ms(self._allowed_gap_s()))
        left_bytes = subscriber.poll.bytes_max
        changed, subscriber.changed = subscriber.changed, {}
        for cursor in changed:
            update = self._read(cursor, left_bytes if cursor.wants_records else 0)
            response.updates.append(update)
            left_bytes -= len(update.records)
            cursor.offset = update.high_watermark
            if update.is_gone:
                self._remove(subscriber, cursor.key)
        return response

    def _beat_later(self, subscriber: Subscriber, wait_s: float) -> None:
        """Make sure of a heartbeat within ``wait_s``. A busy subscriber's polls share one timer."""
        loop, timer = asyncio.get_running_loop(), subscriber.heartbeat
        if timer is None or timer.when() > loop.time() + wait_s:
            if timer is not None:
                timer.cancel()
            subscriber.heartbeat = loop.call_later(wait_s, self._beat, subscriber)

    def _beat(self, subscriber: Subscriber) -> None:
        subscriber.heartbeat = None
        if subscriber.standing is None and self._pace.clock.monotonic() - subscriber.used_s >= _UNUSED_S / 2:
            self._end(subscriber, LOST)
            return
        self._beat_later(subscriber, _UNUSED_S)
        if self._is_current is None or self._is_current():
            self._respond(subscriber)

    def _add(self, cursor: Cursor) -> None:
        cursor.subscriber.cursors[cursor.key] = cursor
        cursor.subscriber.changed[cursor] = None
        self._cursors.setdefault(cursor.key, {})[cursor] = None
        self.partitions += 1

    def _remove(self, subscriber: Subscriber, key: FeedKey) -> None:
        cursor = subscriber.cursors.pop(key, None)
        if cursor is not None:
            subscriber.changed.pop(cursor, None)
            del self._cursors[key][cursor]
            if not self._cursors[key]:
                del self._cursors[key]
            self.partitions -= 1

    def _end(self, subscriber: Subscriber, status: int) -> None:
        del self._subscribers[subscriber.poll.subscription]
        for key in list(subscriber.cursors):
            self._remove(subscriber, key)
        for timer in (subscriber.heartbeat, subscriber.round):
            if timer is not None:
                timer.cancel()
        respond, subscriber.standing = subscriber.standing, None
        if respond is not None:
            respond(Updates(status))
