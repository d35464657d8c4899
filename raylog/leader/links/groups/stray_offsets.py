"""Keeps a group from skipping this cluster's records because it has read others, at the same offsets, in the source.

A client can still write to a promoted topic in the source, where a group can read those records and commit a *stray*
offset. The source may also hold valid offsets beyond the promotion, since it coordinates the members that are connected
to this cluster until their group moves. An offset is valid if any of these holds:

- It does not exceed the partition's end at the promotion, up to which both clusters have the same records.
- It does not exceed the local copy, which has every commit that this cluster has forwarded since the promotion. Before
  the promotion, the copy never exceeds this cluster's records (``copy_ends``).
- It exceeds the source's end offset, so it cannot refer to a record there. This admits a transactional commit that was
  forwarded before this leader learnt of the promotion.

Any other offset is rewound to the highest one that the first two rules admit. The group may then repeat records, but
skips none.
"""

from collections.abc import Container, Mapping
from dataclasses import replace

from raylog.coordination.messages import OffsetToCommit
from raylog.leader.sources import Sources
from raylog.model.errors import InvalidError, RetryError
from raylog.protocol.kafka.offsets import OffsetFetchResponse, OffsetFetchResponsePartitions
from raylog.protocol.values import i32, i64
from raylog.source.records import Place, ends_of

Offsets = dict[Place, OffsetFetchResponsePartitions]


async def rewound(
    sources: Sources, name: str, there: Offsets, kept: Mapping[Place, OffsetToCommit], staged: Container[Place]
) -> Offsets:
    """Return a group's offsets in the source of link ``name``, with the stray ones rewound. ``kept`` is their local
    copy, which open transactions may still change for the partitions in ``staged``. Raises RetryError if the result
    depends on such a transaction, or on end offsets that the source cannot provide."""
    link = sources.link(name)
    valid_to: dict[Place, int] = {}
    for place, found in there.items():
        topic, number = place
        if link is not None and (ends := link.left_at.get(topic)) is not None:
            shared = ends[number] if number < len(ends) else 0
            valid = max(shared, kept[place].offset if place in kept else 0)
            if found.committed_offset > valid:
                valid_to[place] = valid
    if not valid_to:
        return there
    try:
        source_ends = await ends_of(sources.cluster(name), valid_to)
    except InvalidError as error:
        raise RetryError(str(error)) from error
    if unknown := sorted(valid_to.keys() - source_ends.keys()):
        raise RetryError(f"The source cluster returned no end offset for {unknown[0][0]}-{unknown[0][1]}.")
    stray = [place for place in valid_to if there[place].committed_offset <= source_ends[place]]
    if any(place in staged for place in stray):
        raise RetryError("A transaction that commits the group's offsets has not yet ended in this cluster.")
    return there | {
        place: replace(there[place], committed_offset=i64(valid_to[place]), committed_leader_epoch=i32(-1))
        for place in stray
    }


async def rewound_response(
    sources: Sources,
    name: str,
    response: OffsetFetchResponse,
    kept: Mapping[Place, OffsetToCommit],
    staged: Container[Place],
) -> OffsetFetchResponse:
    """Apply ``rewound`` to the source's response to an OffsetFetch request for one group."""
    (group,) = response.groups
    there: Offsets = {
        (topic.name or "", each.partition_index): each for topic in group.topics for each in topic.partitions
    }
    valid = await rewound(sources, name, there, kept, staged)
    topics = [
        replace(topic, partitions=tuple([valid[topic.name or "", each.partition_index] for each in topic.partitions]))
        for topic in group.topics
    ]
    return replace(response, groups=(replace(group, topics=tuple(topics)),))
