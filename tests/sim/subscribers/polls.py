"""Checks the feeds of a run from the inside, for all of its clients.

- After each response, a subscriber has the publisher's present offsets. There is no delay to allow for, so this finds a
  lost wake-up even in a busy partition.
- Whatever a tail serves is in its leader's log, with the same aborted transactions.
- Subscriptions and tails stay within their limits.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from random import Random
from typing import Any
from unittest.mock import patch

from kio.schema.errors import ErrorCode

from raylog.gateway.fetch import feed, leader_reads
from raylog.gateway.fetch.answers import PartitionResponse
from raylog.gateway.fetch.feed import Feed, Feeds
from raylog.gateway.fetch.leader_reads import LeaderReads
from raylog.gateway.fetch.subscribed import Subscribed
from raylog.leader.durability_events import DurabilityEvents
from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader.read.feed import LeaderFeed
from raylog.protocol.internal.feed import FeedKey, Updates
from raylog.protocol.internal.publisher import Cursor, Publisher, Subscriber
from tests.sim.subscribers.full_fetch import UNAVAILABLE, Result
from tests.sim.subscribers.visible_log import VisibleLog
from tests.sim.trace import Trace


@contextmanager
def checked_polls(seed: str, trace: Trace) -> Iterator[None]:
    """Add the anomalies to the trace's errors. In some runs, a few partitions already need several requests."""
    rng, checks = Random(f"{seed}/polls"), _Checks(trace)
    with ExitStack() as stack:
        for module, name in ((feed, "CHANGES_MAX"), (leader_reads, "ASKED_PARTITIONS_MAX")):
            if rng.random() < 1 / 3:
                stack.enter_context(patch.object(module, name, 2))
        for owner, method, check in (
            (DurabilityEvents, "_advance", checks.advanced),
            (Publisher, "_collect", checks.collected),
            (Publisher, "_beat_later", checks.waiting),
            (LeaderReads, "_read_tail", checks.served),
            (Feeds, "evict", checks.evicted),
        ):
            stack.enter_context(patch.object(owner, method, checks.after(getattr(owner, method), check)))
        yield


class _Checks:
    """Each check takes a method's result, and then its arguments."""

    def __init__(self, trace: Trace) -> None:
        self._trace = trace
        self._told: dict[Cursor, Result] = {}
        self._logs: dict[tuple[LeaderFeed, FeedKey], VisibleLog] = {}
        self._origins: dict[int, LeaderFeed] = {}
        """The leader behind each subscription. The clusters of one run may have the same topic ids."""

    def after(self, method: Callable[..., Any], check: Callable[..., Iterator[str] | None]) -> Callable[..., Any]:
        def checked(*arguments: Any) -> Any:
            result = method(*arguments)
            for anomaly in check(result, *arguments) or ():
                self._trace.event("odd", anomaly)
                self._trace.errors.append(anomaly)
            return result

        return checked

    def advanced(self, _: None, events: DurabilityEvents, hosted: HostedPartition, *_sizes: int) -> None:
        key = events._fetcher.feed, (hosted.partition.topic_id.int, hosted.partition.partition)
        self._logs.setdefault(key, VisibleLog()).catch_up(hosted)

    def collected(self, response: Updates, publisher: Publisher, subscriber: Subscriber) -> Iterator[str]:
        owner = publisher._read.__self__
        origin = owner if isinstance(owner, LeaderFeed) else self._origins.get(owner._subscription)
        if origin is not None:
            self._origins[subscriber.poll.subscription] = origin
        if isinstance(owner, Feed) and response.has_records:
            self._trace.event("feed-passed", len(response.updates))
        for update in response.updates:
            if not update.is_gone:
                self._told[subscriber.cursors[update.key]] = _offsets(update)
        for key, cursor in subscriber.cursors.items():
            if (told := self._told.get(cursor)) != (full := _published(owner, key)):
                yield f"lost wake-up: {_name(key)} has {told}, but a full fetch has {full}"
        watched = sum(len(each.cursors) for each in publisher._subscribers.values())
        if watched > publisher._partitions_max:
            yield f"memory: a publisher watches {watched} partitions, but its limit is {publisher._partitions_max}"

    def waiting(self, _: None, _publisher: Publisher, subscriber: Subscriber, _wait_s: float) -> Iterator[str]:
        """This also runs at each heartbeat, which would otherwise hide the delay."""
        is_standing = subscriber.standing is not None and subscriber.poll.wait_ms
        if is_standing and subscriber.changed and subscriber.round is None:
            yield f"lost wake-up: a poll waits although {_name(next(iter(subscriber.changed)).key)} has changed"

    def served(self, response: PartitionResponse, reads: LeaderReads, entry: Subscribed, *_: Any) -> Iterator[str]:
        origin, tail = self._origins.get(reads._feed._subscription), reads._tails.get(entry)
        if origin is not None and tail is not None and response is not entry.last:
            log = self._logs.get((origin, tail.key), VisibleLog())
            for difference in log.differences(entry.position.fetch_offset, reads._context.read_committed, response):
                yield f"wrong tail: {entry.topic.name}-{tail.key[1]}@{entry.position.fetch_offset} {difference}"

    def evicted(self, _: None, feeds: Feeds, _now_s: float) -> Iterator[str]:
        pieces = (piece for each in feeds._feeds.values() for tail in each.tails.values() for piece in tail._pieces)
        if (size_bytes := sum(len(piece.records) for piece in pieces)) > feeds.limits.tail_copies_bytes:
            yield f"memory: a gateway's tails have {size_bytes} bytes, but may have {feeds.limits.tail_copies_bytes}"


def _published(owner: LeaderFeed | Feed, key: FeedKey) -> Result:
    """Return the offsets that a leader has, or the gateway that passes its feed on."""
    if isinstance(owner, Feed):
        return _offsets(owner.tails[key].latest) if key in owner.tails else Result(UNAVAILABLE)
    hosted = owner._partitions.of_topic(key[0]).get(key[1])
    return _offsets(hosted.core) if hosted is not None and hosted.is_serving else Result(UNAVAILABLE)


def _offsets(at: Any) -> Result:
    return Result(ErrorCode.none, at.high_watermark, at.last_stable_offset, at.log_start_offset)


def _name(key: FeedKey) -> str:
    return f"{key[0]:032x}-{key[1]}"
