"""Encodes the records in which Kafka 4.1 and later keep a share group's positions (KIP-932), without I/O.

The share coordinator has a snapshot of each partition's state in ``__share_group_state``. The group coordinator lists
the partitions that have such state in ``__consumer_offsets``, and would initialise any others again.
"""

from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import Any, Final

from raylog.coordination.effects import KeyValue
from raylog.coordination.internal import group_partition
from raylog.model.ids import uuid_text
from raylog.model.replicated import GroupOffset
from raylog.protocol.layouts import ID, INT8, INT16, INT32, INT64, TEXT, Layout, Output, array, row

TOPIC: Final = "__share_group_state"
PARTITIONS: Final = 50
"""Kafka's default for ``share.coordinator.state.topic.num.partitions``."""

_SNAPSHOT: Final = 0
_PARTITION_METADATA: Final = 15
_AVAILABLE: Final = 0
_ARCHIVED: Final = 4
_BATCHES: Final = array(row(INT64, INT64, INT8, INT16))
_TOPICS: Final = array(row(ID, TEXT, array(INT32)))


def state_partition(position: GroupOffset) -> int:
    topic_id, number = position.partition
    return group_partition(f"{position.group_id}:{uuid_text(topic_id)}:{number}", PARTITIONS)


def snapshot(position: GroupOffset, *, now_ms: int) -> KeyValue:
    """Encode a ShareSnapshot record. Its epochs are 0, so that they fence nothing."""
    batches = list(_batches(position))
    start_offset = batches[0][0] if batches else position.offset
    topic_id, number = position.partition
    return KeyValue(
        _encoded(_SNAPSHOT, (TEXT, position.group_id), (ID, topic_id), (INT32, number), is_value=False),
        _encoded(0, *[(INT32, 0)] * 3, (INT64, start_offset), *[(INT64, now_ms)] * 2, (_BATCHES, batches)),
    )


def _batches(position: GroupOffset) -> Iterator[tuple[int, int, int, int]]:
    """Yield the first and last offset, state and delivery count of each range from the first unfinished record on.
    Records that await dead-lettering become available, because Kafka has no such state."""
    unfinished = position.unfinished or ()
    following = [*(each.first for each in unfinished[1:]), position.offset]
    for (first, last, deliveries, _), next_first in zip(unfinished, following, strict=False):
        yield first, last, _AVAILABLE, deliveries
        if last + 1 < next_first:
            yield last + 1, next_first - 1, _ARCHIVED, 1


def partition_metadata(group_id: str, positions: Iterable[GroupOffset]) -> KeyValue:
    """Encode a ShareGroupStatePartitionMetadata record that lists the partitions of ``positions`` as initialised."""
    by_topic = groupby(sorted(positions), lambda one: (one.partition.topic_id, one.topic))
    topics = [(*topic, [one.partition.partition for one in own]) for topic, own in by_topic]
    return KeyValue(
        _encoded(_PARTITION_METADATA, (TEXT, group_id), is_value=False),
        _encoded(0, (_TOPICS, ()), (_TOPICS, topics), (_TOPICS, ())),  # initialising, initialised, being deleted
    )


def _encoded(first: int, *fields: tuple[Layout[Any], Any], is_value: bool = True) -> bytes:
    """Encode a key, which begins with its record type, or a value, which begins with its version."""
    out = Output(is_flexible=is_value)
    for layout, value in ((INT16, first), *fields):
        layout.write(out, value)
    if is_value:
        out.no_tags()
    return bytes(out.data)
