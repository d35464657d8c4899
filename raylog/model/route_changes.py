"""Tells the users of a routing table what an update has changed, so that they can keep all other derived state."""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from raylog.model.ids import LeaderId, TopicId
from raylog.model.route_deltas import SECTIONS, RouteDelta
from raylog.model.routing import RoutingTable, TopicRoute


@dataclass(slots=True, kw_only=True)
class RouteChanges:
    """What may differ between two routing tables. Everything else is equal."""

    topics: set[str] = field(default_factory=set)
    """The topics that were created, deleted, expanded or reconfigured. Any of their partitions may have changed."""
    topic_ids: set[TopicId] = field(default_factory=set)
    """The previous and current ids of ``topics``."""
    partitions: dict[str, set[int]] = field(default_factory=dict)
    """The other partitions whose routes changed, by topic."""
    leaders: set[LeaderId] = field(default_factory=set)
    """The leaders whose endpoints changed. That affects their partitions' leader epochs, but not their routes."""
    affects_access: bool = False
    """Whether the ACLs changed, or the broker settings, which include ``super.users``."""

    @property
    def size(self) -> int:
        return len(self.topics) + len(self.leaders) + sum(1 + len(numbers) for numbers in self.partitions.values())

    @classmethod
    def union(cls, several: Iterable[RouteChanges]) -> RouteChanges:
        total = cls()
        for each in several:
            total.topics |= each.topics
            total.topic_ids |= each.topic_ids
            total.leaders |= each.leaders
            total.affects_access |= each.affects_access
            for name, numbers in each.partitions.items():
                total.partitions.setdefault(name, set()).update(numbers)
        return total

    def note_topic(self, old: TopicRoute | None, new: TopicRoute | None, numbers: Iterable[int] | None = None) -> None:
        """Compare two versions of a topic. If ``numbers`` is given, only those partitions can differ."""
        if old is new:
            return
        if old is None or new is None or _outline(old) != _outline(new):
            for topic in filter(None, (old, new)):
                self.topics.add(topic.name)
                self.topic_ids.add(topic.topic_id)
            return
        before, after = old.partitions, new.partitions
        candidates = range(len(after)) if numbers is None else numbers
        if changed := {number for number in candidates if number < len(after) and before[number] != after[number]}:
            self.partitions[new.name] = changed


def _outline(topic: TopicRoute) -> tuple[TopicRoute, int]:
    return replace(topic, partitions=()), len(topic.partitions)


def apply_update(old: RoutingTable, update: RoutingTable | RouteDelta) -> tuple[RoutingTable, RouteChanges]:
    """Return the routing table after an update from the controller, and how it differs from ``old``."""
    new, changes = update.over(old), RouteChanges()
    if isinstance(update, RouteDelta):
        for name, numbers in update.touched_topics().items():
            changes.note_topic(old.topics.get(name), new.topics.get(name), numbers)
    else:
        new = _reusing(old, new)
        for name in old.topics | new.topics:
            changes.note_topic(old.topics.get(name), new.topics.get(name))
    if old.leaders is not new.leaders:
        pairs = ((id_, old.leaders.get(id_), new.leaders.get(id_)) for id_ in old.leaders | new.leaders)
        changes.leaders = {id_ for id_, before, after in pairs if before is not after and before != after}
    is_same = old.acls is new.acls and old.primary_acls is new.primary_acls and old.is_locked == new.is_locked
    changes.affects_access = not is_same or old.broker_configs is not new.broker_configs
    return new, changes


def _reusing(old: RoutingTable, new: RoutingTable) -> RoutingTable:
    """Return ``new`` with the objects of ``old`` wherever they are equal, so that caches survive a full table."""
    same = {name: getattr(old, name) for name in SECTIONS if getattr(old, name) == getattr(new, name)}
    topics = new.topics.copy()
    for name, topic in old.topics.items():
        if (current := topics.get(name)) is not topic and current == topic:
            topics[name] = topic
    return replace(new, topics=topics, **same)
