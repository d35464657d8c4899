"""Measures a gateway's work by leader and shard, from which the controller assigns partner brokers."""

from collections import Counter, defaultdict
from typing import Final

from raylog.model.load import REQUEST_BYTES
from raylog.model.partners import Shard, first_place, shard_of
from raylog.model.routing import RoutingTable

_SHARDS_MAX: Final = 1024
"""The number of shards in a report. The lightest ones are omitted."""


class WorkMeter:
    """Callers omit the clients of load-balanced listeners, which do not follow partners."""

    def __init__(self) -> None:
        self._weights: defaultdict[tuple[str, int], int] = defaultdict(int)

    def add(self, topic: str, number: int, size_bytes: int) -> None:
        """Count the records that one request has produced to an existing partition, or fetched from it."""
        self._weights[topic, number] += size_bytes + REQUEST_BYTES

    def take(self, table: RoutingTable, seconds: float) -> dict[Shard, float]:
        """Return the work per second since the last call. A moved partition's work counts for its new leader."""
        shards: Counter[Shard] = Counter()
        for (name, number), weight in self._weights.items():
            if table.has_partition(name, number):
                topic = table.topics[name]
                shards[topic.partitions[number].leader_id, shard_of(first_place(topic.topic_id) + number)] += weight
        self._weights.clear()
        return {shard: weight / seconds for shard, weight in shards.most_common(_SHARDS_MAX)}
