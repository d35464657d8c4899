"""Remembers what a Produce request needs to know of its topics and their leaders, until the routing table changes."""

from kio.schema.errors import ErrorCode

from raylog.gateway.leaders.budget import Budget
from raylog.gateway.leaders.leaders import Leaders
from raylog.gateway.leaders.routing import RouteIndex
from raylog.gateway.producers.produce_path import leader_config
from raylog.model.ids import LeaderId
from raylog.model.links import LINK
from raylog.model.routing import TopicRoute
from raylog.model.settings.topic_config import TopicConfig
from raylog.protocol.batches.recompression import CODECS
from raylog.protocol.kafka.records import TopicKey


class LeaderTarget:
    __slots__ = ("budget", "is_remote", "leader_id")

    def __init__(self, leader_id: LeaderId, budget: Budget, is_remote: bool) -> None:
        self.leader_id = leader_id
        self.budget = budget
        self.is_remote = is_remote
        """Whether the leader is in another zone."""


class TopicTarget:
    def __init__(self, route: TopicRoute, settings: TopicConfig) -> None:
        self.route = route
        self.settings = settings
        self.name: str = route.name
        self.is_internal: bool = route.internal
        self.is_linked = LINK in route.configs
        self.needs_summary: bool = leader_config(settings).reads_records
        self.keeps_times = not settings.log_append_time
        self.batch_bytes_max: int = settings.max_message_bytes
        self.codec: int | None = CODECS.get(settings.compression_type)
        self.leaders: dict[int, LeaderTarget] = {}
        """By the partitions that have been looked up."""


class TopicTargets:
    def __init__(self, leaders: Leaders) -> None:
        self._routes = leaders.routes
        self._router = leaders.router
        self._index: RouteIndex | None = None
        self._topics: dict[str | int, TopicTarget] = {}
        self._leaders: dict[LeaderId, LeaderTarget] = {}

    def topic(self, topic: TopicKey) -> TopicTarget | None:
        index = self._routes.index
        if index is not self._index:
            self._index, self._topics, self._leaders = index, {}, {}
        key: str | int = topic if isinstance(topic, str) else topic.int
        target = self._topics.get(key)
        if target is None:
            route = self._router.topic(topic) if isinstance(topic, str) else self._router.topic_by_id(topic)
            if route is not None:
                target = self._topics[key] = TopicTarget(route, index.settings(route))
        return target

    def leader(self, topic: TopicTarget, partition: int) -> LeaderTarget | ErrorCode:
        target = topic.leaders.get(partition)
        if target is None:
            router = self._router
            error, leader_id = router.leader_of(topic.route, partition)
            if error:
                return error
            if leader_id not in self._leaders:
                is_remote = router.is_in_other_zone(leader_id)
                self._leaders[leader_id] = LeaderTarget(leader_id, router.budget(leader_id), is_remote)
            target = topic.leaders[partition] = self._leaders[leader_id]
        return target
