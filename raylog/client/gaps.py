"""Finds the ends of gaps in a partition's offsets, for readers that work through a topic in offset ranges.

A compacted topic can have billions of offsets between two records, which would take too long to cross range by range.
An unavailable partition counts as having no gap, so no record is ever skipped.
"""

from collections.abc import Mapping

from raylog.client.topic_fetcher import TopicFetcher


def after_gaps(fetcher: TopicFetcher, offsets: Mapping[int, int]) -> dict[int, int]:
    """Move each partition's offset up to the end of the gap that it is in, if any. Raises InvalidError."""
    found, left = dict(offsets), dict(offsets)
    while left:
        responses, left = fetcher.fetch(left), {}
        for partition, fetched in responses.items():
            later = [header for header in fetched.headers if header.last_offset >= found[partition]]
            if first := next((header for header in later if header.record_count), None):
                found[partition] = max(found[partition], first.base_offset)
            elif later:
                found[partition] = left[partition] = later[-1].last_offset + 1
    return found


def before_gaps(fetcher: TopicFetcher, bounds: Mapping[int, tuple[int, int]]) -> dict[int, int]:
    """Return the end of each partition's offset range, moved down to the start of the gap that the range ends in, if
    any. Raises InvalidError.

    Fetch only reads forwards, so this is a binary search. Its first step settles the partitions without a gap.
    """
    lows = {partition: begin for partition, (begin, _) in bounds.items()}
    ends = {partition: end for partition, (_, end) in bounds.items()}
    probes = {partition: end - 1 for partition, end in ends.items() if lows[partition] < end}
    while probes:
        for partition, offset in after_gaps(fetcher, probes).items():
            if offset < ends[partition]:
                lows[partition] = offset + 1
            else:
                ends[partition] = probes[partition]
        probes = {partition: (lows[partition] + end) // 2 for partition, end in ends.items() if lows[partition] < end}
    return ends
