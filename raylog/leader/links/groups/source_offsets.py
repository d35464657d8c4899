"""Pure functions that combine both clusters' committed offsets for a group that a source cluster coordinates.

The source's offsets are authoritative. The local coordinator keeps a copy for the group's eventual move. It also stores
the offsets for topics that the source lacks, since members may consume this cluster's own topics too.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping

from kio.schema.errors import ErrorCode

from raylog.coordination import commits
from raylog.coordination.commits import CommitResponse
from raylog.coordination.internal import ClientRequest
from raylog.coordination.messages import NO_MEMBER_ID, OffsetToCommit
from raylog.coordination.offsets import GroupOffsets
from raylog.leader.links.groups.group_state import GroupState, own_request
from raylog.leader.links.groups.homes import LinkedTopics
from raylog.model.ids import TopicId
from raylog.protocol.kafka.offsets import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetFetchRequest,
    OffsetFetchResponse,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
)
from raylog.protocol.refusals import commit_response
from raylog.protocol.values import group_id, i32, i64, topic_name
from raylog.source.records import Place


def committed(
    request: OffsetCommitRequest, response: OffsetCommitResponse, topics: LinkedTopics, link: str
) -> tuple[CommitResponse, tuple[OffsetToCommit, ...]]:
    """Process the source cluster's response to a forwarded OffsetCommit request.

    Returns the response for the client, and the accepted offsets, which the local coordinator must store too. Commits
    for topics that exist only in this cluster count as accepted, although the source rejects them.
    """
    codes, kept = [], []
    for topic, told in zip(request.topics, response.topics, strict=True):
        is_linked = topics.link_of(topic.name or "") == link
        for part, answered in zip(topic.partitions, told.partitions, strict=True):
            is_unknown = answered.error_code is ErrorCode.unknown_topic_or_partition
            codes.append(ErrorCode.none if is_unknown and not is_linked else answered.error_code)
            if codes[-1] is ErrorCode.none:
                kept.append(_to_commit(topic, part))
    return commit_response(request, codes), tuple(kept)


def requested(request: OffsetCommitRequest) -> list[OffsetToCommit]:
    """Return the offsets in an OffsetCommit request."""
    return [_to_commit(topic, part) for topic in request.topics for part in topic.partitions]


def _to_commit(topic: OffsetCommitRequestTopic, part: OffsetCommitRequestPartition) -> OffsetToCommit:
    return OffsetToCommit(
        topic=topic.name or "",
        topic_id=None if topic.topic_id is None else TopicId(topic.topic_id),
        partition=part.partition_index,
        offset=part.committed_offset,
        metadata=part.committed_metadata or "",
    )


def commit_request(group: str, offsets: Iterable[OffsetToCommit]) -> ClientRequest[OffsetCommitRequest]:
    """Build a request that commits a group's offsets in a source cluster, identifying topics by name."""
    by_topic: defaultdict[str, list[OffsetCommitRequestPartition]] = defaultdict(list)
    for one in offsets:
        part = OffsetCommitRequestPartition(
            partition_index=i32(one.partition), committed_offset=i64(one.offset), committed_metadata=one.metadata
        )
        by_topic[one.topic].append(part)
    topics = [
        OffsetCommitRequestTopic(name=topic_name(name), topic_id=None, partitions=tuple(parts))
        for name, parts in by_topic.items()
    ]
    return own_request(
        group, OffsetCommitRequest(group_id=group_id(group), member_id=NO_MEMBER_ID, topics=tuple(topics))
    )


def fetched(
    request: OffsetFetchRequest, there: OffsetFetchResponse, here: OffsetFetchResponse, topics: LinkedTopics, link: str
) -> OffsetFetchResponse:
    """Merge the OffsetFetch responses of both clusters. Offsets for the link's topics come only from the source.

    A request for all offsets omits topics that do not exist here, because tools would try to look them up.
    """
    is_all = request.groups[0].topics is None
    (answered,), (known,) = there.groups, here.groups
    if answered.error_code is not ErrorCode.none:
        return there
    own = {
        (topic.name or "", found.partition_index): found
        for topic in known.topics
        if topics.link_of(topic.name or "") != link
        for found in topic.partitions
        if found.committed_offset >= 0
    }
    ids = {topic.name or "": topic.topic_id for topic in known.topics}
    merged: dict[str, dict[int, OffsetFetchResponsePartitions]] = {}
    for topic in answered.topics:
        name = topic.name or ""
        if not is_all or topics.id_of(name) is not None:
            merged[name] = {
                found.partition_index: own.get((name, found.partition_index), found) if _is_missing(found) else found
                for found in topic.partitions
            }
    if is_all:
        for (name, partition), found in own.items():
            merged.setdefault(name, {}).setdefault(partition, found)
    listed = [
        OffsetFetchResponseTopics(name=topic_name(name), topic_id=ids.get(name), partitions=tuple(offsets.values()))
        for name, offsets in merged.items()
    ]
    return commits.fetched(answered.group_id, listed)


def _is_missing(found: OffsetFetchResponsePartitions) -> bool:
    return found.committed_offset < 0 and found.error_code is ErrorCode.none


def to_keep(seen: GroupState, topics: LinkedTopics) -> dict[Place, OffsetToCommit]:
    """Return a group's committed offsets for the partitions that exist in this cluster. ``seen`` is the group's state
    as reported by its coordinator."""
    return {
        (topic, partition): OffsetToCommit(
            topic=topic,
            topic_id=topics.id_of(topic),
            partition=partition,
            offset=found.committed_offset,
            metadata=found.metadata or "",
        )
        for (topic, partition), found in seen.offsets.items()
        if partition < topics.partition_count(topic)
    }


def kept(offsets: GroupOffsets | None) -> dict[Place, OffsetToCommit]:
    """Return the offsets that a local coordinator stores for a group, by partition."""
    return {
        (topic, partition): OffsetToCommit(
            topic=topic, topic_id=one.topic_id, partition=partition, offset=one.offset, metadata=one.metadata
        )
        for topic, partition, one in (() if offsets is None else offsets.items())
    }


def changed(wanted: Mapping[Place, OffsetToCommit], known: Mapping[Place, OffsetToCommit]) -> list[OffsetToCommit]:
    """Compare two sets of a group's committed offsets. Return each entry of ``wanted`` unless ``known`` has the same
    offset and metadata for that partition."""
    told = {place: (one.offset, one.metadata) for place, one in known.items()}
    return [one for place, one in wanted.items() if told.get(place) != (one.offset, one.metadata)]
