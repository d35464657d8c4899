"""Tells the operator which records a leader could not flush before it stopped."""

from collections import Counter
from typing import Final

from raylog.leader.flush.write_buffer import WriteBuffer
from raylog.leader.partitions.hosted import HostedPartitions

_TOPICS_MAX: Final = 5


def describe_unflushed(buffer: WriteBuffer, partitions: HostedPartitions) -> str:
    """Return a phrase such as "100 records of orders, 1 record of payments", or an empty one if all are flushed."""
    counts: Counter[str] = Counter()
    for draft in buffer.drafts:
        for partition, held in draft.partitions.items():
            if (hosted := partitions.get_unreleased(partition)) is not None:
                counts[hosted.core.topic_name] += sum(run.record_count for run in held.runs)
    phrases = [f"{count:,} record{'s' * (count != 1)} of {topic}" for topic, count in counts.most_common(_TOPICS_MAX)]
    if len(counts) > _TOPICS_MAX:
        phrases.append(f"records of {len(counts) - _TOPICS_MAX:,} more topics")
    return ", ".join(phrases)
