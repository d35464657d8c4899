"""Resets group offsets on any Kafka cluster."""

from collections.abc import Sequence
from typing import Any

from raylog.client.cluster import Cluster
from raylog.client.groups import SHARE, Group, move_share_group, positions_of
from raylog.client.offsets import begin_and_end, check_offset, list_offsets, partitions_of
from raylog.client.times import EXAMPLES, LOCAL, parse_time_ms
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import SystemClock


def planned_moves(
    cluster: Cluster, group: Group, topics: Sequence[str], to: str | None, by: int | None
) -> list[dict[str, Any]]:
    """Plan a reset of a group's offsets, either to the position ``to`` or shifted by ``by``. Nothing is committed.

    Returns a row per partition with the current offset (``before``) and the new one (``after``). The new offset is
    clamped to the partition's start and end, but an offset beyond the end of every partition is refused.

    ``topics`` holds ``TOPIC`` or ``TOPIC:PARTITION`` strings. If it is empty, the plan covers all partitions with
    committed offsets. Raises InvalidError.
    """
    positions = positions_of(cluster, group)
    places = sorted(partitions_of(cluster, topics) if topics else positions)
    if not places:
        return []
    bounds = begin_and_end(cluster, places)
    if by is not None:
        missing = [place for place in places if place not in positions]
        if missing:
            raise InvalidError(
                f"--by needs a committed offset, but {missing[0][0]}-{missing[0][1]} has none: use --to."
            )
        wanted = {place: positions[place].offset + by for place in places}
    elif to == "earliest":
        wanted = {place: bounds[place][0] for place in places}
    elif to == "latest":
        wanted = {place: bounds[place][1] for place in places}
    elif to is not None and to.isdecimal():
        check_offset(int(to), bounds)
        wanted = {place: int(to) for place in places}
    else:
        found = list_offsets(cluster, places, _time_ms(to or ""))
        wanted = {place: found[place] if found[place] >= 0 else bounds[place][1] for place in places}
    return [
        {
            "topic": place[0],
            "partition": place[1],
            "before": positions[place].offset if place in positions else None,
            "after": min(max(wanted[place], begin), end),
        }
        for place, (begin, end) in bounds.items()
    ]


def _time_ms(text: str) -> int:
    ms = parse_time_ms(text, now_ms=SystemClock().wall_ms(), default_zone=LOCAL)
    if ms is None:
        raise InvalidError(
            f"'{text}' is not a valid reset position: specify earliest, latest, an offset, or a time such as "
            f"{EXAMPLES}."
        )
    return ms


def move(cluster: Cluster, group: Group, planned: list[dict[str, Any]]) -> None:
    """Commit the planned offsets for a group that has no members. Raises InvalidError or RetryError."""
    from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition

    targets = {(row["topic"], row["partition"]): row["after"] for row in planned}
    if group.kind == SHARE:
        move_share_group(cluster, group.name, targets)
        return
    places = [TopicPartition(topic, number, offset) for (topic, number), offset in targets.items()]
    what = f"Group '{group.name}'"
    with cluster.errors(what):
        asked = [ConsumerGroupTopicPartitions(group.name, places)]
    moved = cluster.request_one(
        lambda: cluster.admin.alter_consumer_group_offsets(asked, request_timeout=cluster.attempt_s)[group.name], what
    )
    for place in moved.topic_partitions:
        if place.error is not None:
            raise cluster.translate_error(place.error, f"{what}, {place.topic}-{place.partition}")
