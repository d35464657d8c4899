"""The cluster metadata that a group coordinator needs: topics, ACLs and group configs.

The leader process builds it from the routing table, and gives the coordinator a new copy whenever the table changes.
"""

from collections.abc import Iterable, Mapping
from functools import cached_property
from hashlib import blake2b
from typing import Final

from raylog.model.acls import CLUSTER_NAME, Authorizer, Operation, Resource
from raylog.model.ids import TopicId
from raylog.model.routing import RoutingTable, TopicRoute
from raylog.model.settings import broker_config
from raylog.model.text.patterns import compiled

_PATTERNS_MAX: Final = 256
"""The maximum number of patterns whose matches are cached. Members may keep sending new patterns."""


class KnownTopics:
    """The cluster's topics, with their ids and partition counts.

    Most routing table updates only move partitions between leaders, so the same instance is kept until the topics
    themselves change.
    """

    def __init__(self, version: int, by_name: Mapping[str, TopicRoute]) -> None:
        self.version = version
        """The version of the first routing table that had these topics."""
        self.by_name = by_name
        self._matches: dict[str, frozenset[str]] = {}

    @cached_property
    def by_id(self) -> Mapping[TopicId, TopicRoute]:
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
        found = self._matches.get(pattern)
        if found is None:
            fits = compiled(pattern).fullmatch
            found = frozenset([name for name, topic in self.by_name.items() if not topic.internal and fits(name)])
            if len(self._matches) >= _PATTERNS_MAX:
                self._matches.clear()
            self._matches[pattern] = found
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

    def after(self, table: RoutingTable) -> "KnownTopics":
        """Return the topics of a later routing table, or ``self`` if no topic was created, deleted or expanded."""
        if len(table.topics) == len(self.by_name) and all(
            _is_same(self.by_name.get(name), topic) for name, topic in table.topics.items()
        ):
            return self
        return KnownTopics(table.version, table.topics)


class KnownCluster:
    def __init__(self, table: RoutingTable, topics: KnownTopics) -> None:
        self.topics = topics
        self.group_configs = table.group_configs
        """Config overrides, by group id."""
        self._table = table

    @classmethod
    def of(cls, table: RoutingTable, before: "KnownCluster | None" = None) -> "KnownCluster":
        return cls(table, KnownTopics(table.version, table.topics) if before is None else before.topics.after(table))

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


def _is_same(before: TopicRoute | None, now: TopicRoute) -> bool:
    return before is now or (
        before is not None and before.topic_id == now.topic_id and len(before.partitions) == len(now.partitions)
    )
