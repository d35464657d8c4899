"""Decides when a consumer gets NOT_LEADER_OR_FOLLOWER for its stray partitions.

Most consumers follow a move by themselves, because it raises the leader epoch. A change of partner does not.
"""

from typing import Final

from raylog.gateway.broker.redirect_backoff import RedirectBackoff
from raylog.gateway.fetch.subscribed import Subscribed, SubscribedTopic
from raylog.gateway.fetch.subscription import Subscription
from raylog.gateway.redirects.placement import SETTLE_S, Changed, Placement, affected
from raylog.model.runtime.clock import Clock
from raylog.protocol.fetch_codec import TopicKey

_STEP: Final = 1000
"""After this many partitions, other clients get a turn."""


class ConsumerTracker:
    """Tracks the stray partitions of one connection's fetches."""

    def __init__(self, placement: Placement, clock: Clock) -> None:
        self._placement = placement
        self._clock = clock
        self._version = -1
        self._strays: dict[tuple[TopicKey, int], None] = {}
        self._backoff = RedirectBackoff(0.0)
        self._has_redirected = True

    @property
    def has_work(self) -> bool:
        return bool(self._strays) or self._version != self._placement.routes.table.version

    async def due(self, subscription: Subscription, zone: str | None) -> list[Subscribed]:
        """Return the partitions to reject in this fetch."""
        known = len(self._strays)
        await self._follow_routes(subscription, zone)
        now_s = self._clock.monotonic()
        if len(self._strays) > known and self._has_redirected:
            self._backoff, self._has_redirected = RedirectBackoff(now_s + SETTLE_S), False
        if not self._placement.is_recent(now_s):
            self._strays, self._has_redirected = {}, True
        if not self._strays or not self._backoff.take_turn(now_s):
            return []
        entries = [
            topic.partitions[number]
            for key, number in self._strays
            if (topic := subscription.topics.get(key)) is not None and self._is_stray(topic, number, zone)
        ]
        self._strays = {(entry.topic.key, entry.position.partition): None for entry in entries}
        self._has_redirected = True
        return entries

    async def _follow_routes(self, subscription: Subscription, zone: str | None) -> None:
        changed = self._placement.changed_since(self._version)
        self._version, steps = self._placement.routes.table.version, 0
        for topic in self._topics(subscription, changed):
            for number in affected(topic.partitions, changed, topic.name):
                if self._is_stray(topic, number, zone):
                    self._strays[topic.key, number] = None
                steps += 1
                if steps % _STEP == 0:
                    await self._clock.sleep(0)

    def _topics(self, subscription: Subscription, changed: Changed | None) -> list[SubscribedTopic]:
        if changed is None:
            return list(subscription.topics.values())
        routes, by_id = self._placement.routes.table.topics, subscription.uses_topic_ids
        keys: list[TopicKey] = [routes[name].topic_id.int if by_id else name for name in changed if name in routes]
        return [subscription.topics[key] for key in keys if key in subscription.topics]

    def _is_stray(self, topic: SubscribedTopic, number: int, zone: str | None) -> bool:
        is_read = number in topic.partitions and not topic.is_denied
        return is_read and self._placement.other_broker(topic.name, number, zone) is not None
