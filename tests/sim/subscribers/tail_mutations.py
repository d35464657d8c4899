"""Guards of the tails that a feed fills, as in ``tests.sim.mutations``."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from copy import copy
from dataclasses import replace
from typing import Any
from unittest.mock import patch

from raylog.gateway.fetch.feed import Feed, Feeds
from raylog.gateway.fetch.leader_reads import LeaderReads
from raylog.gateway.fetch.tail import Tail
from raylog.gateway.fetch.waiting import FetchWait
from raylog.leader.read.feed import LeaderFeed
from raylog.protocol.internal.feed import Update
from tests.sim.detection.mutation import mutation

_LACKS_ABORTED = "^wrong tail: .* lacks the aborted transaction"
_WENT_BACK = "^the end of .* went back"


def _without_aborted(owner: type, method: str) -> AbstractContextManager[object]:
    right = getattr(owner, method)

    def wrong(*arguments: Any) -> Update:
        update: Update = right(*arguments)
        update.aborted = ()
        return update

    return patch.object(owner, method, wrong)


def _unsynchronised(owner: type, method: str, applies: Callable[..., bool]) -> AbstractContextManager[object]:
    """Make a method skip the synchronisation of the feed, for the arguments that ``applies`` selects."""
    right, skipped = getattr(owner, method), patch.object(LeaderReads, "synchronise", lambda _: None)

    def wrong(*arguments: Any) -> None:
        if applies(*arguments):
            with skipped:
                right(*arguments)
        else:
            right(*arguments)

    return patch.object(owner, method, wrong)


@mutation(anomaly="^wrong tail: .* skips or repeats|^wrong records: .* instead of", directed="near_tails")
def a_gap_clears_a_tails_batches() -> Iterator[None]:
    right = Tail.apply

    def apply(self: Tail, update: Update, now_s: float) -> bool:
        before = self._pieces
        has_news = right(self, update, now_s)
        if self._pieces is not before:
            self._pieces = before + self._pieces
        return has_news

    with patch.object(Tail, "apply", apply):
        yield


@mutation(anomaly=_LACKS_ABORTED, directed="near_tails")
def a_leaders_updates_have_their_aborted_transactions() -> Iterator[None]:
    with _without_aborted(LeaderFeed, "_read"):
        yield


@mutation(anomaly=_LACKS_ABORTED, directed="near_tails")
def passed_on_updates_have_their_aborted_transactions() -> Iterator[None]:
    with _without_aborted(Tail, "update_from"):
        yield


@mutation(anomaly="^wrong records: .* delivers the aborted record", directed="cleaned_tails")
def a_leaders_updates_have_no_cleaned_batches() -> Iterator[None]:
    with patch.object(LeaderFeed, "_is_cleaned", lambda *_: False):
        yield


@mutation(anomaly="^wrong tail: .* aborted earlier", directed="near_tails")
def a_tail_does_not_serve_from_within_an_update_that_aborts() -> Iterator[None]:
    right = Tail.can_serve

    def can_serve(self: Tail, position: Any, read_committed: bool) -> bool:
        return right(self, position, read_committed) or right(self, position, read_committed=False)

    with patch.object(Tail, "can_serve", can_serve):
        yield


@mutation(anomaly="^wrong tail: .* beyond its end", directed="near_tails")
def a_tail_withholds_open_transactions() -> Iterator[None]:
    with patch.object(Tail, "end_offset", lambda self, _read_committed: self.latest.high_watermark):
        yield


@mutation(anomaly="^wrong epoch", directed="near_tails")
def a_tail_checks_the_leader_epoch() -> Iterator[None]:
    with patch.object(Tail, "_is_epoch", lambda *_: True):
        yield


@mutation(anomaly="^deleted but served|^wrong tail: .* outside the log", directed="near_tails")
def a_tail_checks_the_log_start() -> Iterator[None]:
    right = Tail.can_serve

    def can_serve(self: Tail, position: Any, read_committed: bool) -> bool:
        untrimmed = copy(self.latest)
        untrimmed.log_start_offset = 0
        with patch.object(self, "latest", untrimmed):
            return right(self, position, read_committed)

    with patch.object(Tail, "can_serve", can_serve):
        yield


@mutation(anomaly=_WENT_BACK, directed="near_tails")
def a_tail_with_earlier_offsets_does_not_serve() -> Iterator[None]:
    with patch.object(Tail, "is_earlier_than", lambda *_: False):
        yield


@mutation(anomaly=_WENT_BACK, directed="near_tails")
def a_lookup_synchronises_the_feed() -> Iterator[None]:
    with _unsynchronised(FetchWait, "_begin", lambda wait, is_outdated: is_outdated and wait._wanted_bytes > 0):
        yield


@mutation(anomaly="^unseen append", directed="near_tails")
def a_fetch_that_does_not_wait_synchronises_the_feed() -> Iterator[None]:
    with _unsynchronised(FetchWait, "_begin", lambda wait, is_outdated: not (is_outdated or wait._max_wait_ms)):
        yield


@mutation(anomaly=_WENT_BACK, directed="near_tails")
def a_new_follower_synchronises_the_feed() -> Iterator[None]:
    with _unsynchronised(LeaderReads, "_examine", lambda *_: True):
        yield


@mutation(anomaly=f"^unseen append|{_WENT_BACK}", directed="near_tails")
def a_gateway_synchronises_the_feed_that_it_passes_on() -> Iterator[None]:
    right = Feed.pass_on

    def pass_on(self: Feed, poll: Any, respond: Any) -> None:
        is_known = all(change.key in self.tails and self.tails[change.key].is_known for change in poll.changes)
        with patch.object(self, "synchronise", (lambda done: done()) if is_known else self.synchronise):
            right(self, poll, respond)

    with patch.object(Feed, "pass_on", pass_on):
        yield


@mutation(anomaly="^memory: a gateway's tails", directed="near_tails")
def a_gateway_limits_its_tails() -> Iterator[None]:
    right = Feeds.evict

    def evict(self: Feeds, now_s: float) -> None:
        with patch.object(self, "limits", replace(self.limits, tail_copies_bytes=1 << 40)):
            right(self, now_s)

    with patch.object(Feeds, "evict", evict):
        yield
