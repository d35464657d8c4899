"""Keeps a group from skipping this cluster's records because it has read others, at the same offsets, in the source.

A client can still write to a promoted topic in the source, where a group can read those records and commit a *stray*
offset. The source may also hold valid offsets beyond the promotion, since it coordinates the members that are connected
to this cluster until their group moves. An offset is valid if any of these holds:

- It does not exceed the offset up to which both clusters are known to have the same records (``common_ends``).
- It does not exceed the local copy, which has every commit that this cluster has forwarded since the promotion. Before
  the promotion, the copy never exceeds this cluster's records (``copy_ends``).
- It exceeds the source's end offset, so it cannot refer to a record there. This admits a transactional commit that was
  forwarded before this leader learnt of the promotion.

Any other offset is rewound to the highest one that the first two rules admit. The group may then repeat records, but
skips none.
"""

from collections.abc import Collection, Container, Mapping
from dataclasses import replace

from raylog.coordination.messages import OffsetToCommit
from raylog.leader.links.groups.common_ends import CommonEnds
from raylog.leader.sources import Sources
from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import TopicId
from raylog.protocol.kafka.offsets import OffsetFetchResponse, OffsetFetchResponsePartitions
from raylog.protocol.values import i32, i64
from raylog.source.records import Place, ends_of

Offsets = dict[Place, OffsetFetchResponsePartitions]


class StrayOffsets:
    def __init__(self, sources: Sources, common: CommonEnds) -> None:
        self._sources = sources
        self._common = common

    async def rewound(
        self, link: str, there: Offsets, kept: Mapping[Place, OffsetToCommit], staged: Container[Place]
    ) -> Offsets:
        """Return a group's offsets in the link's source, with the stray ones rewound. ``kept`` is their local copy,
        which open transactions may still change for the partitions in ``staged``. Raises RetryError if the result
        depends on such a transaction, or on end offsets that the source cannot provide."""
        promoted = self._promoted(link)
        copied = {place: kept[place].offset if place in kept else 0 for place in there}
        ahead = {place: one.committed_offset for place, one in there.items() if one.committed_offset > copied[place]}
        common = await self._common.exceeded_by(link, ahead)
        source_ends = await self._source_ends(link, common) if common else {}
        if not self._promoted(link) <= promoted:
            raise RetryError("A topic was promoted while the group's offsets were checked.")
        stray = [place for place in common if ahead[place] <= source_ends[place]]
        if any(place in staged for place in stray):
            raise RetryError("A transaction that commits the group's offsets has not yet ended in this cluster.")
        return there | {
            at: replace(there[at], committed_offset=i64(max(common[at], copied[at])), committed_leader_epoch=i32(-1))
            for at in stray
        }

    async def rewound_response(
        self, link: str, response: OffsetFetchResponse, kept: Mapping[Place, OffsetToCommit], staged: Container[Place]
    ) -> OffsetFetchResponse:
        """Apply ``rewound`` to the source's response to an OffsetFetch request for one group."""
        (group,) = response.groups
        there: Offsets = {
            (topic.name or "", each.partition_index): each for topic in group.topics for each in topic.partitions
        }
        valid = await self.rewound(link, there, kept, staged)
        topics = [
            replace(topic, partitions=tuple([valid[topic.name or "", at.partition_index] for at in topic.partitions]))
            for topic in group.topics
        ]
        return replace(response, groups=(replace(group, topics=tuple(topics)),))

    def _promoted(self, name: str) -> frozenset[TopicId]:
        link = self._sources.link(name)
        return frozenset() if link is None else link.promoted

    async def _source_ends(self, link: str, places: Collection[Place]) -> dict[Place, int]:
        try:
            ends = await ends_of(self._sources.cluster(link), places)
        except InvalidError as error:
            raise RetryError(str(error)) from error
        if unknown := sorted(set(places) - ends.keys()):
            raise RetryError(f"The source cluster returned no end offset for {unknown[0][0]}-{unknown[0][1]}.")
        return ends
