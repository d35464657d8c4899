"""The golden files of streams groups in ``__consumer_offsets``, made by Kafka 4.4.0's own classes
(``StreamsRecords.java``). Kafka has no record of a description."""

from kio.schema.streams_group_heartbeat.v1.request import KeyValue, Topology
from kio.schema.streams_group_heartbeat.v1.response import Endpoint

from raylog.coordination.consumer.members import CurrentAssignment, MemberState
from raylog.coordination.records import Part
from raylog.coordination.streams.members import Duty, Role, StreamsMetadata
from raylog.coordination.streams.records import RECORDS, Description
from tests.golden.kafka import record_key, record_value
from tests.harness.streams_topology import copartition, internal_topic, subtopology

EPOCH = {
    "epoch": 7,
    "metadata_hash": -3,
    "validated_epoch": 2,
    "standbys": 1,
    "emptied_ms": -1,
    "shutdown_by": "",
}
MEMBER = StreamsMetadata(
    rack_id="eu-1a",
    client_id="client",
    client_host="/10.0.0.1",
    rebalance_timeout_ms=300_000,
    topology_epoch=2,
    process_id="process-1",
    endpoint=Endpoint(host="host", port=50_000),
    tags=(KeyValue(key="zone", value="a"),),
)
TARGET = {
    Duty(Role.ACTIVE, "0"): frozenset((0, 1)),
    Duty(Role.ACTIVE, "1"): frozenset((9,)),
    Duty(Role.STANDBY, "1"): frozenset((2,)),
    Duty(Role.WARMUP, "1"): frozenset((3,)),
}
CURRENT = CurrentAssignment(
    epoch=5,
    previous_epoch=4,
    state=MemberState.UNREVOKED,
    assigned={Duty(Role.ACTIVE, "0"): frozenset((0, 1)), Duty(Role.STANDBY, "1"): frozenset((2,))},
    revoking={Duty(Role.ACTIVE, "1"): frozenset((9,)), Duty(Role.WARMUP, "1"): frozenset((3,))},
)
TOPOLOGY = Topology(
    epoch=2,
    subtopologies=(
        subtopology(
            "0",
            "orders",
            "paid",
            sinks=("by-user",),
            copartitions=(copartition(0, 1),),
        ),
        subtopology(
            "1",
            repartition_sources=(internal_topic("by-user", partitions=8, replication_factor=3),),
            changelogs=(internal_topic("counts", replication_factor=3, policy="compact"),),
            copartitions=(copartition(repartition_sources=(0,)),),
        ),
    ),
)
DESCRIPTION = Description(2, b"\x01\x01\x00")
"""One without any nodes."""
_VALUES = {
    Part.EPOCH: EPOCH,
    Part.MEMBER: MEMBER,
    Part.TARGET_EPOCH: {"assignment_epoch": 6},
    Part.TARGET: {"target": TARGET},
    Part.CURRENT: CURRENT,
    Part.TOPOLOGY: TOPOLOGY,
    Part.DESCRIPTION: DESCRIPTION,
}
_OF_A_MEMBER = (Part.MEMBER, Part.TARGET, Part.CURRENT)
STREAMS_GROUPS = [
    *(record_key("streams", part, "member-1" if part in _OF_A_MEMBER else "") for part in _VALUES),
    *(
        record_value(f"streams-group-{part.name.lower().replace('_', '-')}", RECORDS[part], value)
        for part, value in _VALUES.items()
    ),
]
