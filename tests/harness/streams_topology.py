"""Builds Kafka Streams topologies for tests."""

from typing import Any

from kio.schema.streams_group_heartbeat.v1.request import CopartitionGroup, KeyValue, Subtopology, TopicInfo, Topology


def internal_topic(name: str, partitions: int = 0, replication_factor: int = 0, policy: str = "delete") -> TopicInfo:
    configs = (KeyValue(key="cleanup.policy", value=policy),)
    return TopicInfo(name=name, partitions=partitions, replication_factor=replication_factor, topic_configs=configs)


def copartition(*sources: int, repartition_sources: tuple[int, ...] = ()) -> CopartitionGroup:
    return CopartitionGroup(source_topics=sources, repartition_source_topics=repartition_sources)


def subtopology(
    subtopology_id: str,
    *sources: str,
    sinks: tuple[str, ...] = (),
    repartition_sources: tuple[TopicInfo, ...] = (),
    changelogs: tuple[TopicInfo, ...] = (),
    copartitions: tuple[CopartitionGroup, ...] = (),
    **others: Any,
) -> Subtopology:
    return Subtopology(
        subtopology_id=subtopology_id,
        source_topics=sources,
        repartition_sink_topics=sinks,
        repartition_source_topics=repartition_sources,
        state_changelog_topics=changelogs,
        copartition_groups=copartitions,
        **others,
    )


def application(*parts: Subtopology, epoch: int = 0) -> Topology:
    return Topology(epoch=epoch, subtopologies=parts)
