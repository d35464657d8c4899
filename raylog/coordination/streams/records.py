"""The value formats of the ``__consumer_offsets`` records that store streams groups. Their keys are defined in
``raylog.coordination.records``.

Unlike share groups, streams groups persist their assignments. A task has a single owner, so a new coordinator must know
which member holds each task or has yet to revoke it.

Raylog adds two tagged fields to the epoch record. Field 100 is the time at which the group became empty, which
determines when its offsets expire. Field 101 is the member that requested an application shutdown. The topology
description record is also specific to Raylog, as Kafka passes descriptions to a plugin.
"""

from typing import Any, Final, NamedTuple

from kio.schema.streams_group_heartbeat.v1.request import CopartitionGroup, KeyValue, Subtopology, TopicInfo, Topology
from kio.schema.streams_group_heartbeat.v1.response import Endpoint

from raylog.coordination.consumer.records import reconciled
from raylog.coordination.records import Part
from raylog.coordination.streams.members import Duty, Role, StreamsMetadata, Tasks
from raylog.protocol.layouts import (
    DATA,
    INT16,
    INT32,
    INT64,
    NULLABLE_TEXT,
    TEXT,
    UINT16,
    Field,
    Input,
    Layout,
    Output,
    Record,
    array,
    converted,
    nullable,
    numbers,
    structure,
)

_STANDBYS: Final = "num.standby.replicas"
_NUMBERS: Final = numbers(TEXT)


class Description(NamedTuple):
    """A node-by-node description of the application's topology (KIP-1331)."""

    topology_epoch: int
    content: bytes
    """The ``TopologyDescription`` structure, encoded as in Kafka's requests."""


def _write_tasks(out: Output, value: Tasks) -> None:
    """Encode a member's tasks for a coordinator record, as three lists: active, standby and warm-up tasks."""
    for role in Role:
        _NUMBERS.write(out, {duty.subtopology: numbers for duty, numbers in value.items() if duty.role is role})


def _read_tasks(source: Input) -> Tasks:
    return {Duty(role, name): numbers for role in Role for name, numbers in _NUMBERS.read(source).items()}


def _standbys(configs: tuple[KeyValue, ...]) -> int | None:
    text = next((config.value for config in configs if config.key == _STANDBYS), "")
    return int(text) if text.isdecimal() else None


_PAIRS: Final = array(structure(KeyValue, key=TEXT, value=TEXT), is_nullable=True)
_PLACES: Final = array(INT16)
_TOPICS: Final = array(
    structure(TopicInfo, name=TEXT, partitions=INT32, replication_factor=INT16, topic_configs=_PAIRS)
)
_COPARTITIONS: Final = array(
    structure(CopartitionGroup, source_topics=_PLACES, source_topic_regex=_PLACES, repartition_source_topics=_PLACES)
)
_SUBTOPOLOGY: Final = structure(
    Subtopology,
    subtopology_id=TEXT,
    source_topics=array(TEXT),
    source_topic_regex=array(TEXT),
    state_changelog_topics=_TOPICS,
    repartition_sink_topics=array(TEXT),
    repartition_source_topics=_TOPICS,
    copartition_groups=_COPARTITIONS,
)

RECORDS: Final[dict[Part, Record[Any]]] = {
    Part.EPOCH: Record(
        "StreamsGroupMetadataValue",
        structure(
            dict,
            epoch=INT32,
            metadata_hash=INT64,
            validated_epoch=Field(INT32, -1, tag=0),
            standbys=Field(
                converted(_PAIRS, lambda count: (KeyValue(key=_STANDBYS, value=str(count)),), _standbys), tag=1
            ),
            emptied_ms=Field(INT64, -1, tag=100),
            shutdown_by=Field(TEXT, "", tag=101),
        ),
    ),
    Part.MEMBER: Record(
        "StreamsGroupMemberMetadataValue",
        structure(
            StreamsMetadata,
            instance_id=NULLABLE_TEXT,
            rack_id=NULLABLE_TEXT,
            client_id=TEXT,
            client_host=TEXT,
            rebalance_timeout_ms=INT32,
            topology_epoch=INT32,
            process_id=TEXT,
            endpoint=nullable(structure(Endpoint, host=TEXT, port=UINT16)),
            tags=_PAIRS,
        ),
    ),
    Part.TOPOLOGY: Record(
        "StreamsGroupTopologyValue", structure(Topology, epoch=INT32, subtopologies=array(_SUBTOPOLOGY))
    ),
    Part.DESCRIPTION: Record(
        "the description of a topology", structure(Description, topology_epoch=INT32, content=DATA)
    ),
    **reconciled("Streams", Layout(_write_tasks, _read_tasks)),
}
