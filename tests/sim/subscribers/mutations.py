"""Guards of subscriptions and fetch sessions, as in ``tests.sim.mutations``."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from typing import Any
from unittest.mock import patch

from raylog.gateway.fetch.feed import Feed
from raylog.gateway.fetch.feed_sources import FullFetches
from raylog.gateway.fetch.leader_reads import LeaderReads
from raylog.gateway.fetch.sessions import FetchSessions
from raylog.gateway.fetch.subscribed import Subscribed
from raylog.gateway.fetch.subscription import Subscription
from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader.read.fetch import Fetcher
from raylog.protocol.internal.publisher import Publisher
from tests.sim.detection.mutation import mutation
from tests.sim.shape import Shape

_LOST_WAKE_UP = "^lost wake-up: .* a full fetch has high watermark"
_STALLED = "^(withheld records|not woken|stale high watermark)"


def _has_phase(shape: Shape) -> bool:
    return shape.has_quiet_phase


def _without(owner: type, method: str) -> AbstractContextManager[object]:
    return patch.object(owner, method, lambda *_: None)


def _unmarked(method: str, applies: Callable[[HostedPartition], bool]) -> AbstractContextManager[object]:
    """Make a method of the Fetcher skip the feed, for the partitions that ``applies`` selects."""
    right = getattr(Fetcher, method)

    def wrong(self: Fetcher, hosted: HostedPartition) -> None:
        with _without(Publisher, "changed") if applies(hosted) else nullcontext():
            right(self, hosted)

    return patch.object(Fetcher, method, wrong)


def _is_unstable(hosted: HostedPartition) -> bool:
    return hosted.core.last_stable_offset < hosted.core.high_watermark


@mutation(anomaly=_LOST_WAKE_UP, directed="subscribers")
def the_high_watermark_marks_a_partition_ready() -> Iterator[None]:
    """An append does not while a transaction is open."""
    with _unmarked("advanced", _is_unstable):
        yield


@mutation(anomaly=_LOST_WAKE_UP, directed="subscribers")
def the_last_stable_offset_marks_a_partition_ready() -> Iterator[None]:
    """The marker that ends the last open transaction does not."""
    unstable: dict[HostedPartition, bool] = {}

    def has_become_stable(hosted: HostedPartition) -> bool:
        was_unstable, unstable[hosted] = unstable.get(hosted, False), _is_unstable(hosted)
        return was_unstable and not unstable[hosted]

    with _unmarked("advanced", has_become_stable):
        yield


@mutation(anomaly=_LOST_WAKE_UP, directed="subscribers")
def the_log_start_marks_a_partition_ready() -> Iterator[None]:
    with _unmarked("failed", lambda hosted: hosted.is_serving):
        yield


@mutation(anomaly="^lost wake-up: .* a full fetch has not_leader", directed="subscribers")
def leaving_its_leader_marks_a_partition_ready() -> Iterator[None]:
    with _unmarked("failed", lambda hosted: not hosted.is_serving):
        yield


@mutation(anomaly="^lost wake-up: a poll waits", directed="subscribers")
def a_change_ends_the_standing_poll() -> Iterator[None]:
    with _without(Publisher, "publish"):
        yield


@mutation(anomaly=f"{_STALLED}|^stale error", directed="subscribers", needs=_has_phase)
def a_failed_poll_ends_the_tails() -> Iterator[None]:
    """The feed forgets its tails, but their consumers continue to follow them."""
    right = Feed._start_over

    def start_over(self: Feed) -> None:
        self.tails = {}
        right(self)

    with patch.object(Feed, "_start_over", start_over):
        yield


@mutation(anomaly="^stale error: quiet-moved-. has not_leader", directed="subscribers", needs=_has_phase)
def subscriptions_follow_moves() -> Iterator[None]:
    with _without(Subscription, "_follow_routes"):
        yield


@mutation(anomaly="^stale error: .* a full fetch has unknown_topic", directed="subscribers", needs=_has_phase)
def subscriptions_follow_deletions() -> Iterator[None]:
    right = Subscription._resolve

    def resolve(self: Subscription, index: Any, topic: Any, may_read: Any) -> None:
        if topic.route is None or index.topic_by_id(topic.route.topic_id) is not None:
            right(self, index, topic, may_read)

    with patch.object(Subscription, "_resolve", resolve):
        yield


@mutation(anomaly=_STALLED, directed="subscribers", needs=_has_phase)
def a_partition_stays_due_until_the_client_has_read_it() -> Iterator[None]:
    with _without(LeaderReads, "_keep_due"):
        yield


@mutation(anomaly="^starved", directed="subscribers", needs=_has_phase)
def a_session_rotates_its_partitions() -> Iterator[None]:
    with _without(Subscription, "rotate"):
        yield


@mutation(anomaly="^denied but served", directed="subscribers", needs=_has_phase)
def changed_acls_apply_to_whole_subscriptions() -> Iterator[None]:
    with _without(Subscription, "_authorize_again"):
        yield


@mutation(anomaly="a fetch of .* returned|^stale error", directed="subscribers")
def reordered_partitions_are_compared_one_by_one() -> Iterator[None]:
    """If a full request lists a topic's partitions in another order, the gateway takes that for its only change."""
    right = Subscription._new_block

    def new_block(self: Subscription, raw: bytes) -> Any:
        with patch.object(Subscribed, "is_unchanged", lambda *_: True):
            entries = self._read_topic(raw)
            if any(entry.block is not None and entry.rank != rank for rank, entry in enumerate(entries)):
                return right(self, raw)
        return right(self, raw)

    with patch.object(Subscription, "_new_block", new_block):
        yield


@mutation(anomaly="^memory: a publisher watches", directed="subscribers")
def a_leader_limits_its_subscriptions() -> Iterator[None]:
    with _without(Publisher, "_is_over_limit"):
        yield


@mutation(anomaly=_STALLED, directed="subscribers", needs=_has_phase)
def a_leader_without_subscriptions_gets_full_fetches() -> Iterator[None]:
    """A full fetch names the first partition, and those whose offsets the gateway does not know yet."""
    right = FullFetches.send

    def send(self: FullFetches, poll: Any, tails: dict[Any, Any]) -> Any:
        first = next(iter(tails))
        return right(self, poll, {key: tail for key, tail in tails.items() if key == first or not tail.is_known})

    with patch.object(FullFetches, "send", send):
        yield


@mutation(anomaly="^memory: .* after its consumers have left", directed="subscribers", needs=_has_phase)
def subscriptions_end_with_their_connection() -> Iterator[None]:
    with _without(FetchSessions, "close"):
        yield
