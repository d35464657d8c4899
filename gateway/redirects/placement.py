"""Tells which partitions Metadata advertises at other brokers than this one, and for which that may have changed."""

from collections import deque
from collections.abc import Collection, Mapping
from math import inf
from typing import Final

from raylog.gateway.broker.cluster_view import broker_of
from raylog.gateway.leaders.routing import OutOfReach, RouteFollower, RouteIndex
from raylog.model.ids import BROKER_ID_NONE
from raylog.model.routing import BrokerEndpoint, TopicRoute
from raylog.model.runtime.clock import Clock

SETTLE_S: Final = 1.0
"""The time that other gateways get to learn of a routing change, and to report its stray partitions."""
_CACHED_VERSIONS_MAX: Final = 16

Changed = Mapping[str, Collection[int]]
"""Partition numbers by topic."""


class Placement:
    def __init__(self, routes: RouteFollower, own: BrokerEndpoint, clock: Clock, window_s: float) -> None:
        self.routes = routes
        self.changed_s = clock.monotonic()
        """When the routing table last changed."""
        self.has_had_other_brokers = bool(routes.index.other_brokers)
        self._window_s = window_s if window_s > SETTLE_S else -inf
        self._outage: OutOfReach | None = None
        """What was unreachable during the earliest lookup that has not been repeated since."""
        self._own = own
        self._clock = clock
        self._index = routes.index
        self._replaced: deque[tuple[float, RouteIndex]] = deque()
        """The tables of the last ``SETTLE_S``, each with the time at which it was replaced."""
        self._layout_version = routes.table.version
        """The last version that changed the brokers, leaders or partners."""
        self._changes: dict[int, Changed | None] = {}

    def is_recent(self, now_s: float) -> bool:
        """Return whether clients may still be unaware of a routing change. Only then are they redirected or held."""
        return now_s - self.changed_s < self._window_s

    def take_outage_change(self) -> bool:
        """Return whether lookups made during an outage must be repeated. Its end changes no routing table."""
        if self._outage is None or self._outage is self.routes.index.out_of_reach:
            return False
        self._outage = None
        return True

    def zone_for(self, client_zone: str | None) -> str | None:
        """Return the zone within which to redirect a client. Gateways may disagree about a client's zone, so this is
        never another one than the gateway's. It is None if the client's zone has no broker."""
        return self._own.rack if client_zone in self.routes.index.brokers_by_zone else None

    def other_broker(
        self, name: str, number: int, zone: str | None, *, is_pinned: bool = False
    ) -> BrokerEndpoint | None:
        """Return the broker that Metadata advertises for a partition, unless that has this gateway's address."""
        index = self.routes.index
        lost = index.out_of_reach
        if self._outage is None and (lost.nodes or lost.leaders or lost.brokers):
            self._outage = lost
        topic = _topic_with_leader(index, name, number)
        if topic is None or index.redirects_clients(topic.partitions[number].leader_id):
            return None  # requests fail anyway
        broker_id = broker_of(index, topic, number, zone, is_pinned=is_pinned)
        if broker_id in (BROKER_ID_NONE, self._own.broker_id):
            return None
        broker = index.brokers[index.broker_places[broker_id]]
        return None if (broker.host, broker.port) == (self._own.host, self._own.port) else broker

    def settled(self) -> RouteIndex:
        """Return the routing table of ``SETTLE_S`` ago."""
        self.observe()
        return self._replaced[0][1] if self._replaced else self._index

    def reported_s(self, name: str, number: int, zone: str | None) -> float:
        """Return by when a partition's previous gateway will have reported it. A failover does not wait for that."""
        self.observe()
        now = self._index
        if not self._replaced or (new := _topic_with_leader(now, name, number)) is None:
            return -inf
        leader_id, broker_id = new.partitions[number].leader_id, broker_of(now, new, number, zone)
        for replaced_s, before in reversed(self._replaced):
            old = _topic_with_leader(before, name, number)
            if old is None or before.table.leaders.get(leader_id) not in (None, now.table.leaders[leader_id]):
                break
            if broker_of(before, old, number, zone) != broker_id:
                return replaced_s + SETTLE_S
        return -inf

    def changed_since(self, version: int) -> Changed | None:
        """Return the partitions whose broker may have changed since a version of the routing table, or None for all."""
        self.observe()
        if version < self._layout_version:
            return None
        if version not in self._changes:
            if len(self._changes) >= _CACHED_VERSIONS_MAX:
                self._changes.clear()
            self._changes[version] = self._collect_changes(version)
        return self._changes[version]

    def observe(self) -> None:
        """Take note of the current routing table."""
        now_s, old, new = self._clock.monotonic(), self._index.table, self.routes.table
        if new is not old:
            self._replaced.append((now_s, self._index))
            self.changed_s, self._changes = now_s, {}
            if old.brokers is not new.brokers or old.leaders is not new.leaders or old.partners is not new.partners:
                self._layout_version = new.version
                self.has_had_other_brokers |= len(new.brokers) > 1
        self._index = self.routes.index
        while self._replaced and now_s - self._replaced[0][0] >= SETTLE_S:
            self._replaced.popleft()

    def _collect_changes(self, version: int) -> Changed | None:
        changes, topics = self.routes.changes_since(version), self.routes.table.topics
        if changes is None:
            return None
        whole = {name: range(len(topics[name].partitions)) for name in sorted(changes.topics) if name in topics}
        return {**changes.partitions, **whole}


def affected(used: Collection[int], changed: Changed | None, name: str) -> list[int]:
    """Return those of a topic's ``used`` partitions that are among the ``changed`` ones."""
    if changed is None:
        return list(used)
    numbers = changed.get(name, ())
    fewer, more = (used, numbers) if len(used) < len(numbers) else (numbers, used)
    return [number for number in fewer if number in more]


def _topic_with_leader(index: RouteIndex, name: str, number: int) -> TopicRoute | None:
    topic = index.table.topics.get(name)
    if topic is None or not 0 <= number < len(topic.partitions):
        return None
    return topic if topic.partitions[number].leader_id in index.table.leaders else None
