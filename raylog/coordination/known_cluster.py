"""The cluster metadata that a group coordinator needs: topics, ACLs and group configs.

The leader process builds it from the routing table, and gives the coordinator a new copy whenever the table changes.
"""

from collections.abc import Iterable, Mapping
from functools import cached_property
from hashlib import blake2b
from typing import Final

from raylog.model.acls import CLUSTER_NAME, Authorizer, Operation, Resource
from raylog.model.ids import TopicId
from raylog.model.route_changes import RouteChanges
from raylog.model.routing import RoutingTable, TopicRoute
from raylog.model.settings import broker_config
from raylog.model.text.patterns import compiled

_PATTERNS_MAX: Final = 256
"""The maximum number of patterns whose matches are cached. Members may keep sending new patterns."""
_UNCHECKED_MAX: Final = 100
"""The number of changed topics after which the matches of an unused pattern are discarded."""


class KnownTopics:
    """The cluster's topics, with their ids and partition counts.

    Most routing table updates only move partitions between leaders, so the same instance is kept until the topics
    themselves change.
    """

    def __init__(self, version: int, by_name: Mapping[str, TopicRoute]) -> None:
        self.version = version
        """The version of the first routing table that had these topics."""
        self.by_name = by_name
        self._matches: dict[str, tuple[frozenset[str], frozenset[str]]] = {}
        """Each pattern's matches, and the topics that have changed since they were found."""

    @cached_property
    def by_id(self) -> dict[TopicId, TopicRoute]:
        return {topic.topic_id: topic for topic in self.by_name.values()}

    def ids_of(self, names: Iterable[str]) -> frozenset[TopicId]:
        """Return the ids of the named topics, omitting topics that do not exist."""
        return frozenset([self.by_name[name].topic_id for name in names if name in self.by_name])

    def sizes_of(self, subscriptions: Iterable[frozenset[TopicId]]) -> dict[TopicId, int]:
        """Return the partition count of each subscribed topic, ordered by topic id."""
        topic_ids = sorted(frozenset().union(*subscriptions))
        return {topic_id: len(self.by_id[topic_id].partitions) for topic_id in topic_ids}

    def matching(self, pattern: str) -> frozenset[str]:
        """Return the topic names that fully match an RE2 pattern. Internal topics are excluded, as they are by
        consumers that match patterns on the client. Raises InvalidError if the pattern is invalid."""
        if pattern in self._matches:
            found, unchecked = self._matches[pattern]
            if unchecked:
                found = (found - unchecked) | _matching(pattern, filter(None, map(self.by_name.get, unchecked)))
        else:
            found = _matching(pattern, self.by_name.values())
            if len(self._matches) >= _PATTERNS_MAX:
                self._matches.clear()
        self._matches[pattern] = found, frozenset()
        return found

    def fingerprint(self, names: Iterable[str]) -> int:
        """Hash the ids and partition counts of the named topics. A group needs a new assignment when this hash
        changes."""
        digest = blake2b(digest_size=8)
        for name in sorted(names):
            topic = self.by_name.get(name)
            if topic is not None:
                digest.update(b"%s:%d;" % (topic.topic_id.bytes, len(topic.partitions)))
        return int.from_bytes(digest.digest(), "big", signed=True)

    def after(self, table: RoutingTable, changes: RouteChanges | None) -> KnownTopics:
        """Return the topics of a later routing table, or ``self`` if no topic was created, deleted or expanded.
        Without ``changes``, all topics are compared."""
        names = {*self.by_name, *table.topics} if changes is None else changes.topics
        changed = {name for name in names if _identity(self.by_name.get(name)) != _identity(table.topics.get(name))}
        if not changed:
            return self
        later = KnownTopics(table.version, table.topics)
        present = [table.topics[name] for name in sorted(changed) if name in table.topics]
        if "by_id" in vars(self):
            later.by_id = self.by_id.copy()
            for topic_id in self.ids_of(changed):
                del later.by_id[topic_id]
            later.by_id.update((topic.topic_id, topic) for topic in present)
        for pattern, (found, unchecked) in self._matches.items():
            if len(unchecked) + len(changed) <= _UNCHECKED_MAX:
                later._matches[pattern] = found, unchecked | changed
        return later


class KnownCluster:
    def __init__(self, table: RoutingTable, topics: KnownTopics) -> None:
        self.topics = topics
        self.group_configs = table.group_configs
        """Config overrides, by group id."""
        self._table = table

    @classmethod
    def of(
        cls, table: RoutingTable, before: KnownCluster | None = None, changes: RouteChanges | None = None
    ) -> KnownCluster:
        """Build the metadata of a table, reusing the parts of ``before`` that the ``changes`` since leave valid."""
        if before is None:
            return cls(table, KnownTopics(table.version, table.topics))
        cluster = cls(table, before.topics.after(table, changes))
        if changes is not None and not changes.affects_access and "_authorizer" in vars(before):
            cluster._authorizer = before._authorizer
        return cluster

    def visible(self, names: frozenset[str], user: str | None, host: str) -> frozenset[str]:
        """Return the topics in ``names`` that the user may describe. A user of None is unrestricted."""
        if user is None:
            return names
        allows = self._authorizer.allows
        return frozenset([name for name in names if allows(user, host, Operation.DESCRIBE, Resource.TOPIC, name)])

    def not_creatable(self, names: Iterable[str], user: str | None, host: str) -> list[str]:
        """Return the topics in ``names`` that the user may not create."""
        allows = self._authorizer.allows
        if user is None or allows(user, host, Operation.CREATE, Resource.CLUSTER, CLUSTER_NAME):
            return []
        return [name for name in names if not allows(user, host, Operation.CREATE, Resource.TOPIC, name)]

    @cached_property
    def _authorizer(self) -> Authorizer:
        return broker_config.effective(self._table.broker_configs).authorizer(self._table.acls)


def _identity(topic: TopicRoute | None) -> tuple[TopicId, int] | None:
    return None if topic is None else (topic.topic_id, len(topic.partitions))


def _matching(pattern: str, topics: Iterable[TopicRoute]) -> frozenset[str]:
    fits = compiled(pattern).fullmatch
    return frozenset([topic.name for topic in topics if not topic.internal and fits(topic.name)])
