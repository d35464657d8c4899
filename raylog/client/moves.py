"""Moves partitions between leaders.

It uses Kafka's AlterPartitionReassignments (KIP-455), with leaders named in place of brokers (``LEADER_REPLICAS``).
"""

from typing import Any, Final

from raylog.client.cluster import Cluster
from raylog.client.connection import ask, raise_refusal
from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import LEADER_REPLICAS

_ALTER: Final = 45
_LIST: Final = 46


def moves_under_way(cluster: Cluster) -> list[dict[str, Any]]:
    """Return the moves of the whole cluster. Reassignments of brokers' replicas, which other Kafka clusters have, are skipped.
    Raises RetryError."""
    answer = ask(cluster, _LIST, 0, timeout=cluster.timeout, topics=None)
    return [
        {
            "topic": topic.name,
            "partition": part.partition_index,
            "from_leader": part.removing_replicas[0] - LEADER_REPLICAS,
            "to_leader": part.adding_replicas[0] - LEADER_REPLICAS,
        }
        for topic in answer.topics
        for part in topic.partitions
        if part.adding_replicas and part.removing_replicas and part.adding_replicas[0] >= LEADER_REPLICAS
    ]


def order_moves(cluster: Cluster, partitions: list[tuple[str, int]], to: int) -> None:
    """Order the moves. Raises InvalidError with the first refusal."""
    by_topic: dict[str, list[dict[str, Any]]] = {}
    for name, number in partitions:
        by_topic.setdefault(name, []).append({"partition_index": number, "replicas": [LEADER_REPLICAS + to]})
    topics = [{"name": name, "partitions": own} for name, own in by_topic.items()]
    answer = ask(cluster, _ALTER, 0, timeout=cluster.timeout, topics=topics)
    raise_refusal(answer, RetryError, "Nothing was moved")
    refused = [(topic.name, part) for topic in answer.responses for part in topic.partitions if part.error_code]
    for name, part in refused[:1]:
        others = f" (and {len(refused) - 1} more were refused)" if len(refused) > 1 else ""
        raise InvalidError(f"{name}:{part.partition_index} does not move{others}: {part.error_message}")
