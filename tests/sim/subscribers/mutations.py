"""Guards of subscriptions and fetch sessions, as in ``tests.sim.mutations``."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from typing import Any
from unittest.mock import patch

from raylog.gateway.fetch.leader_feed import LeaderFeed
from raylog.gateway.fetch.sessions import FetchSessions
from raylog.gateway.fetch.subscribed import Subscribed
from raylog.gateway.fetch.subscription import Subscription
from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader.read.fetch import Fetcher
from raylog.leader.read.subscriptions import Subscriptions
from tests.sim.detection.mutation import mutation
from tests.sim.shape import Shape

_LOST_WAKE_UP = "^lost wake-up: .* a full fetch has high watermark"
_STALLED = "^(withheld records|not woken|stale high watermark)"


def _has_phase(shape: Shape) -> bool:
    return shape.has_quiet_phase


def _without(owner: type, method: str) -> AbstractContextManager[object]:
    return patch.object(owner, method, lambda *_: None)


def _unmarked(method: str, applies: Callable[..., bool]) -> AbstractContextManager[object]:
    """Make a method of the Fetcher skip the subscriptions, for the arguments that ``applies`` selects."""
    right = getattr(Fetcher, method)

    def wrong(self: Fetcher, hosted: HostedPartition, *sizes: int) -> None:
        if applies(hosted, *sizes):
            with patch.object(Subscriptions, "mark_ready", lambda *_: ()):
                right(self, hosted, *sizes)
        else:
            right(self, hosted, *sizes)

    return patch.object(Fetcher, method, wrong)


@mutation(anomaly=_LOST_WAKE_UP, directed="subscribers")
def the_high_watermark_marks_a_partition_ready() -> Iterator[None]:
    """Only an append that also advances the last stable offset does."""
    with _unmarked("advanced", lambda _hosted, _size_bytes, stable_bytes: not stable_bytes):
        yield


@mutation(anomaly=_LOST_WAKE_UP, directed="subscribers")
def the_last_stable_offset_marks_a_partition_ready() -> Iterator[None]:
    """The marker that ends a transaction does not."""
    with _unmarked("advanced", lambda _hosted, size_bytes, stable_bytes: stable_bytes > size_bytes):
        yield


@mutation(anomaly=_LOST_WAKE_UP, directed="subscribers")
def the_log_start_marks_a_partition_ready() -> Iterator[None]:
    with _unmarked("failed", lambda hosted: hosted.is_serving):
        yield


@mutation(anomaly="^lost wake-up: .* a full fetch has not_leader", directed="subscribers")
def leaving_its_leader_marks_a_partition_ready() -> Iterator[None]:
    with _unmarked("failed", lambda hosted: not hosted.is_serving):
        yield


@mutation(anomaly="^stale error: .* a full fetch has fenced_leader_epoch", directed="subscribers", needs=_has_phase)
def a_new_leader_epoch_reaches_quiet_partitions() -> Iterator[None]:
    """After a leader's restart, a gateway does not resubscribe quiet partitions that have a leader epoch."""
    right = LeaderFeed._take_changes

    def take_changes(self: LeaderFeed, request: Any) -> list[Subscribed]:
        def is_skipped(entry: Subscribed) -> bool:
            at, last = entry.position, entry.last
            return at.current_leader_epoch >= 0 and last is not None and last.high_watermark == at.fetch_offset

        return [entry for entry in right(self, request) if not (self._epoch == 1 and is_skipped(entry))]

    with patch.object(LeaderFeed, "_take_changes", take_changes):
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
    with _without(LeaderFeed, "_keep_due"):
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


@mutation(anomaly="^memory: a leader watches", directed="subscribers")
def a_leader_limits_its_subscriptions() -> Iterator[None]:
    with patch.object(Subscriptions, "_has_room", lambda *_: True):
        yield


@mutation(anomaly=_STALLED, directed="subscribers", needs=_has_phase)
def a_leader_without_subscriptions_gets_full_fetches() -> Iterator[None]:
    """After the first full fetch, the gateway again names only the partitions that are due."""
    right = LeaderFeed._take_all

    def take_all(self: LeaderFeed) -> list[Subscribed]:
        due = self._due
        return [entry for entry in right(self) if entry in due or entry.last_s is None]

    with patch.object(LeaderFeed, "_take_all", take_all):
        yield


@mutation(anomaly="^memory: .* after its consumers have left", directed="subscribers", needs=_has_phase)
def subscriptions_end_with_their_connection() -> Iterator[None]:
    with _without(FetchSessions, "close"):
        yield
