"""Watches the partitions on which consumers have caught up, so that a fetch visits only those that have changed.

A gateway opens a *subscription* for a consumer, and *polls* it with Fetch requests. Unlike in a client's fetch session,
the gateway chooses the session id. Epoch 1 starts the subscription from scratch, and epoch -1 closes it. Rules:

- A response has the partitions that the poll names, and then those of the *ready set*. A watched partition becomes
  ready when its high watermark, last stable offset or log start offset changes, or when it stops being served. Its
  leader epoch cannot change while it is served.
- A partition stays watched only if the response shows the consumer at its end. Otherwise the gateway names it again,
  because only the gateway knows which records have reached the client.
- A poll that may park is not answered at ``max_wait`` if it has nothing new to report. Any change then ends it.
- A new poll ends the previous one with an empty response, and takes over its partitions.
- A subscription ends with its connection, or when it is no longer polled. The next poll then gets
  FETCH_SESSION_ID_NOT_FOUND. A poll that exceeds ``leader.subscribed_partitions_max`` gets session id 0 and no error.
"""

from collections import OrderedDict
from collections.abc import Callable, Sequence
from functools import partial
from itertools import islice
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader.requests.call import Call, Responder
from raylog.model.runtime.clock import Clock
from raylog.protocol.fetch_codec import (
    FIRST_EPOCH,
    NO_SESSION,
    POLL_PARTITIONS_MAX,
    FetchResults,
    PartitionKey,
    PartitionResult,
    Position,
    RawFetch,
    fetch_codec,
)
from raylog.protocol.internal.requests import LeaderFetch

_UNUSED_S: Final = 120.0
"""A subscription is closed after this long without a poll. Its gateway's node may have vanished without a trace."""


class Target:
    """A partition that a fetch names, with the consumer's position."""

    __slots__ = ("hosted", "part")

    def __init__(self, part: Position, hosted: HostedPartition | None) -> None:
        self.part = part
        self.hosted = hosted

    @property
    def key(self) -> PartitionKey:
        return self.part.key


def is_caught_up(part: Position, hosted: HostedPartition | None) -> bool:
    """Return whether the consumer has caught up on this partition. This is a fast check that may give false
    negatives."""
    return (
        hosted is not None
        and hosted.is_serving
        and hosted.core.is_at_end(part.fetch_offset, part.current_leader_epoch, part.last_fetched_epoch)
    )


def targets_of(call: Call, partitions: HostedPartitions) -> list[Target]:
    asked: LeaderFetch = call.request
    positions = fetch_codec(call.head.api_version).decode_positions(asked.body)
    return [Target(part, partitions.of_topic(part.topic or 0).get(part.partition)) for part in positions]


class Subscription:
    def __init__(self, connection: Responder, session_id: int) -> None:
        self.connection = connection
        self.session_id = session_id
        self.next_epoch: int = FIRST_EPOCH
        self.targets: dict[PartitionKey, Target] = {}
        self.poll: Call | None = None
        """The poll that has no response yet."""
        self.is_parked = False
        self.named: dict[Target, None] = {}
        """The partitions that this poll names. None of them is in ``ready``."""
        self.ready: dict[Target, None] = {}
        """The ready set, oldest first."""
        self.ahead: Sequence[HostedPartition] = ()
        """The linked partitions whose copies have not reached the poll's offsets. Appends to them do not end it."""

    @property
    def has_more_than_fits(self) -> bool:
        return len(self.ready) > POLL_PARTITIONS_MAX

    def has_news(self) -> bool:
        """Return whether the response to a poll that may park would tell the gateway anything."""
        return bool(self.ready) or not all(
            each.hosted is not None
            and is_caught_up(each.part, each.hosted)
            and each.part.log_start_offset == each.hosted.core.log_start_offset
            for each in self.named
        )

    def first_ready(self) -> list[Target]:
        return list(islice(self.ready, POLL_PARTITIONS_MAX) if self.has_more_than_fits else self.ready)


class Subscriptions:
    def __init__(self, clock: Clock, partitions_max: int, cancel_wait: Callable[[Subscription], object]) -> None:
        self._clock = clock
        self._partitions_max = partitions_max
        self._cancel_wait = cancel_wait
        self.partitions = 0
        self._by_connection: dict[Responder, dict[int, Subscription]] = {}
        self._watchers: dict[HostedPartition, dict[Target, Subscription]] = {}
        self._polled_s: OrderedDict[Subscription, float] = OrderedDict()
        self._all_used_until_s = float("-inf")

    def mark_ready(self, hosted: HostedPartition) -> Sequence[Subscription]:
        """Add a changed partition to the ready sets of its subscriptions, and return those."""
        watchers = self._watchers.get(hosted)
        if watchers is None:
            return ()
        for target, subscription in watchers.items():
            if target not in subscription.named:
                subscription.ready[target] = None
        return list(watchers.values())

    def begin_poll(self, call: Call, named: list[Target]) -> Subscription | None:
        """Apply a poll's changes, and return its subscription. If there is none, respond and return None."""
        request: RawFetch = call.request.body
        now_s = self._clock.monotonic()
        if now_s > self._all_used_until_s:
            self._close_unused(now_s)
        subscription = self._find_or_open(call.connection, request.session_id, request.session_epoch)
        if subscription is None:
            call.respond(FetchResults(NO_SESSION, ErrorCode.fetch_session_id_not_found))
            return None
        self._cancel_poll(subscription)
        for key in request.forgotten:
            self._forget(subscription, key)
        for target in named:
            self._forget(subscription, target.key)
        if not self._has_room(len(named)):
            self.close(call.connection, request.session_id)
            call.respond(FetchResults(NO_SESSION))
            return None
        for target in named:
            self._watch(subscription, target)
            subscription.named[target] = None
        subscription.poll, subscription.is_parked = call, False
        subscription.next_epoch += 1
        self._polled_s[subscription] = now_s
        self._polled_s.move_to_end(subscription)
        return subscription

    def end_poll(
        self, subscription: Subscription, results: list[tuple[Target, PartitionResult]], read_committed: bool
    ) -> None:
        """Record the response to a subscription's poll."""
        subscription.poll, subscription.named, subscription.ahead = None, {}, ()
        for target, result in results:
            if result.is_at_end(target.part.fetch_offset, read_committed):
                subscription.ready.pop(target, None)
            else:
                self._forget(subscription, target.key)
        if not subscription.ready:
            subscription.ready = {}  # iterating over an emptied dict takes as long as over the full one

    def close(self, connection: Responder, session_id: int) -> None:
        subscription = self._by_connection.get(connection, {}).pop(session_id, None)
        if subscription is not None:
            self._cancel_poll(subscription)
            self._polled_s.pop(subscription, None)
            for target in subscription.targets.values():
                self._unwatch(target)

    def _find_or_open(self, connection: Responder, session_id: int, epoch: int) -> Subscription | None:
        own = self._by_connection.get(connection)
        if own is None:
            own = self._by_connection[connection] = {}
            connection.closed.add_done_callback(partial(self._connection_closed, connection))
        if epoch == FIRST_EPOCH:
            self.close(connection, session_id)
            own[session_id] = Subscription(connection, session_id)
        found = own.get(session_id)
        return found if found is not None and found.next_epoch == epoch else None

    def _has_room(self, count: int) -> bool:
        return self.partitions + count <= self._partitions_max and len(self._polled_s) <= self._partitions_max

    def _cancel_poll(self, subscription: Subscription) -> None:
        poll, subscription.poll = subscription.poll, None
        if poll is not None:
            self._cancel_wait(subscription)
            subscription.ready.update(subscription.named)
            subscription.named = {}
            poll.respond(FetchResults(subscription.session_id))

    def _watch(self, subscription: Subscription, target: Target) -> None:
        subscription.targets[target.key] = target
        self.partitions += 1
        if target.hosted is not None:
            self._watchers.setdefault(target.hosted, {})[target] = subscription

    def _forget(self, subscription: Subscription, key: PartitionKey) -> None:
        target = subscription.targets.pop(key, None)
        if target is not None:
            subscription.ready.pop(target, None)
            self._unwatch(target)

    def _unwatch(self, target: Target) -> None:
        self.partitions -= 1
        if target.hosted is not None:
            watchers = self._watchers[target.hosted]
            del watchers[target]
            if not watchers:
                del self._watchers[target.hosted]

    def _connection_closed(self, connection: Responder, _: object) -> None:
        for session_id in list(self._by_connection[connection]):
            self.close(connection, session_id)
        del self._by_connection[connection]

    def _close_unused(self, now_s: float) -> None:
        if self._polled_s:
            oldest = next(iter(self._polled_s))
            self._all_used_until_s = self._polled_s[oldest] + _UNUSED_S
            if oldest.poll is None and now_s > self._all_used_until_s:
                self.close(oldest.connection, oldest.session_id)
