"""Tells which partitions Metadata advertises at other brokers than this one, and for which that may have changed."""

from collections import deque
from collections.abc import Collection, Mapping
from math import inf
from typing import Final

from raylog.gateway.broker.cluster_view import broker_of
from raylog.gateway.leaders.routing import OutOfReach, RouteFollower
from raylog.gateway.redirects.broker_history import Audience, BrokerHistory, Change, topic_with_leader
from raylog.model.broker_switches import TopicAndIndex
from raylog.model.ids import BROKER_ID_NONE
from raylog.model.routing import BrokerEndpoint
from raylog.model.runtime.clock import Clock

SETTLE_S: Final = 1.0
"""The time that other gateways get to learn of a routing change, before a client is redirected."""
_CACHED_VERSIONS_MAX: Final = 16

Changed = Mapping[str, Collection[int]]
"""Partition numbers by topic."""


class Placement:
    def __init__(self, routes: RouteFollower, own: BrokerEndpoint, clock: Clock, window_s: float) -> None:
        self.routes = routes
        self.changed_s = clock.monotonic()
        """When the routing table last changed."""
        self.is_enabled = window_s > SETTLE_S
        self._history = BrokerHistory(routes.index, own.rack, self.changed_s)
        self._window_s = window_s if self.is_enabled else -inf
        self._outage: OutOfReach | None = None
        """What was unreachable during the earliest lookup that has not been repeated since."""
        self._own = own
        self._clock = clock
        self._index = routes.index
        self._replaced: deque[tuple[float, int]] = deque()
        """The versions of the last ``SETTLE_S``, each with the time at which it was replaced."""
        self._layout_version = routes.table.version
        """The last version that changed the brokers, leaders or partners."""
        self._changes: dict[int, Changed | None] = {}
        self._stayed: set[tuple[str, int, str | None, bool]] = set()

    def is_recent(self, now_s: float) -> bool:
        """Return whether clients may still be unaware of a routing change. Only then are they redirected."""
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
        topic = topic_with_leader(index, name, number)
        if topic is None or index.redirects_clients(topic.partitions[number].leader_id):
            return None  # requests fail anyway
        broker_id = broker_of(index, topic, number, zone, is_pinned=is_pinned)
        if broker_id in (BROKER_ID_NONE, self._own.broker_id):
            return None
        broker = index.brokers[index.broker_places[broker_id]]
        return None if (broker.host, broker.port) == (self._own.host, self._own.port) else broker

    def has_stayed(self, name: str, number: int, zone: str | None, is_pinned: bool) -> bool:
        """Return whether a partition is known to be here, and not to have moved. All connections share the lookup."""
        index, key = self.routes.index, (name, number, zone, is_pinned)
        if index is self._index and key in self._stayed:
            return True
        if self.changes((name, number), (zone, is_pinned)) or self.other_broker(
            name, number, zone, is_pinned=is_pinned
        ):
            return False
        self._stayed.add(key)
        return True

    def settled_version(self) -> int:
        """Return the routing table's version of ``SETTLE_S`` ago."""
        self.observe()
        return self._replaced[0][1] if self._replaced else self._index.table.version

    def changes(self, partition: TopicAndIndex, audience: Audience) -> list[Change]:
        """Return the changes of a partition's broker of which a client may still be unaware."""
        self.observe()
        return self._history.changes(partition, audience, self._clock.monotonic() - self._window_s)

    def was_advertised(self, partition: TopicAndIndex, audience: Audience, since_s: float) -> bool:
        """Return whether Metadata may have advertised this broker for a stray partition since the given time."""
        changes = self.changes(partition, audience)
        return any(at_s >= since_s and previous in (None, self._own.broker_id) for at_s, previous, _ in changes)

    def has_returned(self, partition: TopicAndIndex, audience: Audience, version: int, *, is_stray: bool) -> bool:
        """Return whether a change since a routing version has brought a partition here, also if it has left again."""
        later = [one for one in self.changes(partition, audience) if one.version >= version]
        later.sort(key=lambda one: one.version)
        if any(one.previous in (None, self._own.broker_id) for one in later[1:]):
            return True
        return bool(later) and not is_stray

    def last_advertised(self, changes: Collection[Change], version: int, *, is_stray: bool) -> int:
        """Return the last routing version up to ``version`` that advertised this broker for a partition, or 0."""
        own = self._own.broker_id
        later = min((one for one in changes if one.version >= version), key=lambda one: one.version, default=None)
        if not is_stray if later is None else later.previous == own:
            return version
        return max((one.version for one in changes if one.version < version and one.previous == own), default=0)

    def changed_since(self, version: int) -> Changed | None:
        """Return the partitions whose broker may have changed since a version of the routing table, or None for all."""
        if self._index is not self.routes.index:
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
            self._replaced.append((now_s, old.version))
            self.changed_s, self._changes = now_s, {}
            if old.brokers is not new.brokers or old.leaders is not new.leaders or old.partners is not new.partners:
                self._layout_version = new.version
            changed = None if self._layout_version == new.version else self._collect_changes(old.version)
            self._history.add(self._index, self.routes.index, changed, now_s)
        self._history.forget_before(now_s - self._window_s)
        if self._index is not self.routes.index:
            self._index, self._stayed = self.routes.index, set()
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
