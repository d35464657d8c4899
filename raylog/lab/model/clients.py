"""Models which brokers the Kafka clients use, and the timestamps of the records that queue in producers.

Clients leave a broker immediately when it is no longer advertised. Otherwise they follow ``_REDIRECT_S`` after
Metadata has begun to name another broker for a partition.
"""

import math
from collections import deque
from typing import Final

import numpy as np

from raylog.gateway.leaders.routing import RouteIndex
from raylog.lab.model.scenario import Ids
from raylog.lab.model.world import World
from raylog.model.ids import BROKER_ID_NONE
from raylog.model.partners import SHARDS, first_place, shard_of
from raylog.model.routing import EMPTY_ROUTING_TABLE

_REDIRECT_S: Final = (3, 7)


class Clients:
    """Arrays have a column for each partition, and those of brokers a row for each zone."""

    def __init__(self, world: World) -> None:
        self._world = world
        zones, partitions, rng = world.scenario.zones, world.scenario.partitions, world.rng("clients")
        self._table = self._seen = EMPTY_ROUTING_TABLE
        self._delays_s = np.array([[rng.uniform(*_REDIRECT_S) for _ in range(partitions)] for _ in zones])
        self._follow_at_s = np.full_like(self._delays_s, math.inf)
        self._next_at_s = math.inf
        self.brokers: Ids = np.full(self._delays_s.shape, BROKER_ID_NONE)
        self._advertised = self.brokers
        self.shards: Ids = np.zeros(0, int)
        self.led_by: Ids = np.zeros(0, int)

    async def watch_routes(self) -> None:
        while True:
            if update := await self._world.retry(lambda controller: controller.watch_routes(self._table.version)):
                self._table = update.over(self._table)

    def refresh(self, at_s: float) -> bool:
        """Follow the routes, and return whether any leader or broker may have changed."""
        if self._table.version != self._seen.version:
            self._seen = self._table
            self._read_routes()
            is_listed = np.isin(self.brokers, [broker.broker_id for broker in self._table.brokers])
            self._follow_at_s = np.minimum(self._follow_at_s, at_s + self._delays_s * is_listed)
        elif at_s < self._next_at_s:
            return False
        self.brokers = np.where(self._follow_at_s <= at_s, self._advertised, self.brokers)
        self._follow_at_s[self.brokers == self._advertised] = math.inf
        self._next_at_s = float(self._follow_at_s.min())
        return True

    def _read_routes(self) -> None:
        scenario, routes = self._world.scenario, RouteIndex(self._table)
        topics = [self._table.topics[topic.name] for topic in scenario.topics]
        if not self.shards.size:
            places = (first_place(one.topic_id) + number for one in topics for number in range(len(one.partitions)))
            self.shards = np.array([shard_of(place) for place in places])
        self.led_by = np.array([route.leader_id for topic in topics for route in topic.partitions])
        partners = np.full((len(scenario.zones), self.led_by.max() + 1, SHARDS), BROKER_ID_NONE)
        for leader_id in np.unique(self.led_by).tolist():
            for row, zone in enumerate(scenario.zones):
                if brokers := routes.shard_partners(leader_id, zone):
                    partners[row, leader_id] = [broker.broker_id for broker in brokers]
        self._advertised = partners[:, self.led_by, self.shards]


class ProducerQueue:
    """The records that wait in producers for one broker, measured in seconds of that broker's work. While the buffers
    are full, applications create records only as fast as they are sent."""

    def __init__(self) -> None:
        self._created: deque[tuple[float, float]] = deque()
        """Points in time, each with the total work created until then."""
        self._done_s = 0.0

    def advance(self, now_s: float, seconds: float, load: float, buffer_s: float) -> float:
        """Offer ``load`` times the broker's capacity for the past ``seconds``, of which the buffers hold ``buffer_s``.
        Returns when the last record that the broker has received was created."""
        points = self._created
        if not points:
            points.append((now_s - seconds, self._done_s))
        total_s = points[-1][1]
        free_s = max(0.0, load * buffer_s - (total_s - self._done_s))
        unblocked_s = min(seconds, free_s / (load - 1)) if load > 1 else seconds
        total_s += load * unblocked_s
        points.append((now_s - seconds + unblocked_s, total_s))
        points.append((now_s, total_s + seconds - unblocked_s))
        self._done_s += seconds
        while len(points) > 1 and points[1][1] <= self._done_s:
            points.popleft()
        if len(points) == 1:
            points.clear()
            return now_s
        (from_s, before_s), (to_s, after_s) = points[0], points[1]
        return from_s + (to_s - from_s) * (self._done_s - before_s) / (after_s - before_s)
