"""Models which brokers the Kafka clients use, and the records that queue in producers.

A client refreshes its metadata when it loses a broker, and ``_REDIRECT_S`` after Metadata has begun to advertise
another broker for one of its partitions. A consumer also does when one of its partitions moves.
"""

import math
from collections import deque
from dataclasses import dataclass
from random import Random
from typing import Final, NamedTuple

import numpy as np

from bench.elasticity.scenario import TOPIC, ZONES, Ids, Rates, Scenario
from raylog.gateway.broker.cluster_view import broker_of
from raylog.gateway.leaders.routing import RouteIndex
from raylog.model.partners import first_place, shard_of
from raylog.model.routing import RoutingTable

_PRODUCERS_PER_ZONE: Final = 10
PRODUCERS: Final = _PRODUCERS_PER_ZONE * len(ZONES)
_MEMBER_PARTITIONS: Final = 25
_REDIRECT_S: Final = (3, 7)


class Flows(NamedTuple):
    """The clients' traffic, with a column for each partition, and a row for each producer and then for each group."""

    rates: Rates
    brokers: Ids
    led_by: Ids
    """Each partition's leader."""
    shards: Ids
    """Each partition's shard."""


@dataclass(slots=True)
class _Client:
    zone: int
    row: int
    partitions: slice
    refresh_at_s: float = 0.0


def by_producer(zones: Rates) -> Rates:
    return np.repeat(zones / _PRODUCERS_PER_ZONE, _PRODUCERS_PER_ZONE, axis=0)


def by_zone(producers: Rates) -> Rates:
    return producers.reshape(len(ZONES), _PRODUCERS_PER_ZONE, -1).sum(1)


class Backlog:
    """The records that wait in producers for one broker, measured in seconds of that broker's work. While the buffers
    are full, applications create records only as fast as they are sent."""

    def __init__(self) -> None:
        self._created: deque[tuple[float, float]] = deque()
        """Points in time, each with the total work created until then."""
        self._done_s = 0.0

    def advance(self, now_s: float, seconds: float, load: float, buffer_s: float) -> tuple[float, float]:
        """Offer ``load`` times the broker's capacity for the past ``seconds``, of which the buffers hold ``buffer_s``.
        Returns how long the broker worked, and when its last record was created."""
        points = self._created
        if not points:
            points.append((now_s - seconds, self._done_s))
        total_s = points[-1][1]
        free_s = max(0.0, load * buffer_s - (total_s - self._done_s))
        unblocked_s = min(seconds, free_s / (load - 1)) if load > 1 else seconds
        total_s += load * unblocked_s
        points.append((now_s - seconds + unblocked_s, total_s))
        points.append((now_s, total_s + seconds - unblocked_s))
        waiting_s = points[-1][1] - self._done_s
        self._done_s += seconds
        while len(points) > 1 and points[1][1] <= self._done_s:
            points.popleft()
        if len(points) == 1:
            points.clear()
            return waiting_s, now_s
        (from_s, before_s), (to_s, after_s) = points[0], points[1]
        return seconds, from_s + (to_s - from_s) * (self._done_s - before_s) / (after_s - before_s)


class Clients:
    def __init__(self, scenario: Scenario, rng: Random) -> None:
        partitions = scenario.partitions
        self._rng = rng
        self._groups = scenario.groups
        self._clients = [_Client(row // _PRODUCERS_PER_ZONE, row, slice(None)) for row in range(PRODUCERS)]
        self._clients += [
            _Client((member + group) % len(ZONES), PRODUCERS + group, slice(first, first + _MEMBER_PARTITIONS))
            for group in range(scenario.groups)
            for member, first in enumerate(range(0, partitions, _MEMBER_PARTITIONS))
        ]
        self._brokers: Ids = np.zeros((PRODUCERS + scenario.groups, partitions), int)
        self._advertised: Ids = np.zeros((len(ZONES), partitions), int)
        self._shards: Ids = np.zeros(partitions, int)
        self._led_by: Ids = np.zeros(partitions, int)

    def see_routes(self, table: RoutingTable, now_s: float) -> None:
        routes, topic = RouteIndex(table), table.topics[TOPIC]
        numbers = range(len(topic.partitions))
        self._advertised = np.array([[broker_of(routes, topic, number, zone) for number in numbers] for zone in ZONES])
        first = first_place(topic.topic_id)
        self._shards = np.array([shard_of(first + number) for number in numbers])
        led_by = np.array([route.leader_id for route in topic.partitions])
        has_moved, self._led_by = led_by != self._led_by, led_by
        is_lost = ~np.isin(self._brokers, [broker.broker_id for broker in table.brokers])
        for client in self._clients:
            row, own = client.row, client.partitions
            if is_lost[row, own].any() or (row >= PRODUCERS and has_moved[own].any()):
                client.refresh_at_s = now_s
            elif client.refresh_at_s == math.inf and (self._brokers[row, own] != self._shown_to(client)).any():
                client.refresh_at_s = now_s + self._rng.uniform(*_REDIRECT_S)

    def refresh(self, now_s: float) -> None:
        for client in self._clients:
            if client.refresh_at_s <= now_s:
                client.refresh_at_s = math.inf
                self._brokers[client.row, client.partitions] = self._shown_to(client)

    def flows(self, produced: Rates, read_factor: float) -> Flows:
        """Return the traffic if the producers write at these rates, and each group reads a multiple of that."""
        read = produced.sum(0) * read_factor
        return Flows(np.vstack([produced, *[read] * self._groups]), self._brokers, self._led_by, self._shards)

    def _shown_to(self, client: _Client) -> Ids:
        return self._advertised[client.zone, client.partitions]
