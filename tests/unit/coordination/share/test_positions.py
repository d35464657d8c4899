"""A share group's position in a copy of its partition."""

from collections import Counter
from uuid import UUID

import pytest

from raylog.coordination.inheritance import share_partition, share_positions
from raylog.coordination.share.group import ShareGroup
from raylog.coordination.share.partition import FREE, REJECTED, SharePartition, Span
from raylog.model.ids import TopicId, TopicPartition


@pytest.mark.parametrize(
    ("end_offset", "spans"),
    [
        (99, [Span(1, 1, 1, REJECTED), Span(3, 5, 1, FREE), Span(7, 7, 2, FREE)]),
        (5, [Span(1, 1, 1, REJECTED), Span(3, 4, 1, FREE)]),
        (1, []),
    ],
)
def test_locks_are_released_and_nothing_lies_beyond_the_end_of_the_copy(end_offset, spans):
    group, holders = ShareGroup("workers", Counter()), {1: "a/member", 2: "backoff:100"}
    unfinished = [Span(1, 1, 1, REJECTED), Span(3, 5, 2, 1), Span(7, 7, 2, 2)]
    group.put(TopicPartition(TopicId(UUID(int=7)), 0), SharePartition("jobs", 10, unfinished, holders))
    (position,) = share_positions(group)
    copied = share_partition(position.within(end_offset))
    copied.validate()
    assert (copied.end, copied.spans) == (min(10, end_offset), spans)
