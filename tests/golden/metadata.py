"""The golden files of the metadata log: a slot, and a checkpoint, with a record of every type."""

from collections.abc import Callable
from uuid import UUID

from raylog.controller.metadata.records import (
    AclsChanged,
    Adoption,
    BrokerRegistered,
    BrokerRetired,
    BrokersConfigured,
    BrokerSettingChanged,
    ClientMetricsConfigured,
    ClientQuotasSet,
    ClusterCreated,
    Departure,
    DeploymentStarted,
    Destination,
    EntityQuotas,
    GroupConfigured,
    LeaderAdded,
    LeaderPlaced,
    LeaderRegistered,
    LinkConfigured,
    LinkDeleted,
    NodeDraining,
    PartitionsAdded,
    PartitionsAdopted,
    PartitionsMoving,
    PartitionsReleased,
    PartnersAssigned,
    Partnership,
    ProducerIdsAllocated,
    Record,
    ReplicaList,
    ReplicasAssigned,
    RetentionDefaultsSet,
    ScramCredentialSet,
    SourceFollowed,
    SourceGivenUp,
    SourceKept,
    SourceLeft,
    SourceTopicsIdentified,
    TopicConfigured,
    TopicCreated,
    TopicDeleted,
    TopicsHeld,
    TopicsPromoted,
    TopicsReturned,
    TopicsToPromote,
    TopicWalChanged,
    decode_records,
    encode_records,
)
from raylog.model.acls import Acl
from raylog.model.ids import BrokerId, LeaderId, LogEpoch, TopicId
from raylog.model.security import ScramCredential
from raylog.storage.checkpoint import decode_checkpoint
from raylog.storage.keys import METADATA_PREFIX, checkpoint_key, slot_key
from raylog.storage.slot_format import SlotKind
from tests.golden.golden import Golden
from tests.golden.objects import SLOT, newer_slot, parts_of, slot, with_meta
from tests.golden.partitions import CHANGES

TOPIC = TopicId(UUID("01234567-89ab-4def-8123-456789abcdef"))
SLOT_KEY = slot_key(METADATA_PREFIX, SLOT)
CHECKPOINT_KEY = checkpoint_key(METADATA_PREFIX, SLOT)

OF_VERSION_1: list[Record] = [
    ClusterCreated(cluster_id="J8mH2zrXQ0mXyT1mCw4bJw"),
    BrokerRegistered(node_id="10.0.0.1", broker_id=BrokerId(1), host="a.example", port=9092, rack="eu-1a"),
    BrokerRetired(node_id="10.0.0.1"),
    LeaderAdded(leader_id=LeaderId(3), wal_class="object", dedicated=True),
    LeaderRegistered(
        leader_id=LeaderId(3),
        log_epoch=LogEpoch(9),
        node_id="10.0.0.1",
        unix_path="/run/l.sock",
        host="10.0.0.1",
        port=7003,
    ),
    TopicCreated(topic_id=TOPIC, name="orders", configs={"retention.ms": "1"}, leaders=(LeaderId(3), LeaderId(4))),
    PartitionsAdded(topic_id=TOPIC, leaders=(LeaderId(3),)),
    PartitionsAdopted(leader_id=LeaderId(3), adopted=(Adoption(TOPIC, 0, -9), Adoption(TOPIC, 2, -9))),
    PartitionsMoving(moves=(Destination(TOPIC, 0, LeaderId(4)), Destination(TOPIC, 2, LeaderId(5)))),
    PartitionsReleased(leader_id=LeaderId(3), released=(Departure(TOPIC, 0, 2**63 - 1, 12),)),
    TopicConfigured(topic_id=TOPIC, configs={}),
    TopicDeleted(topic_id=TOPIC),
    BrokersConfigured(configs={"num.partitions": "3"}),
    ProducerIdsAllocated(next_id=2000),
]


OF_VERSION_2: list[Record] = [
    *OF_VERSION_1,
    DeploymentStarted(deployment_id="0a1b"),
    NodeDraining(node="10.0.0.1", start_id="5f3a", is_draining=True),
    LeaderAdded(leader_id=LeaderId(5), wal_class="disk", node="10.0.0.1", mount="raylog-wal-disk=a"),
    LeaderPlaced(leader_id=LeaderId(5), node="10.0.0.2", mount="raylog-wal-disk=a"),
]


OF_VERSION_3: list[Record] = [
    *OF_VERSION_2,
    NodeDraining(node="10.0.0.2", start_id="6a4b", is_draining=True, for_scaling=True),
]


OF_VERSION_4: list[Record] = [
    *OF_VERSION_3,
    PartitionsReleased(leader_id=LeaderId(3), released=(Departure(TOPIC, 2, 2**63 - 1, 12, CHANGES),)),
]


OF_VERSION_5: list[Record] = [
    *OF_VERSION_4,
    ClientQuotasSet(entity=(("client-id", None), ("user", "alice")), quotas={"producer_byte_rate": 1048576.0}),
    ScramCredentialSet(
        user="alice",
        mechanism="SCRAM-SHA-256",
        credential=ScramCredential(iterations=4096, salt="c2FsdA==", stored_key="a2V5", server_key="a2V5Mg=="),
    ),
    ScramCredentialSet(user="bob", mechanism="SCRAM-SHA-512", credential=None),
    AclsChanged(
        created=(Acl(2, "orders-", 4, "User:alice", "*", 3, 3),), deleted=(Acl(2, "*", 3, "User:*", "::1", 2, 2),)
    ),
]


OF_VERSION_6: list[Record] = [
    *OF_VERSION_5,
    BrokerSettingChanged(broker_id=BrokerId(1), name="num.io.threads", value="4"),
    BrokerSettingChanged(broker_id=BrokerId(1), name="num.io.threads", value=None),
    TopicCreated(topic_id=TOPIC, name="paid", configs={}, leaders=(LeaderId(3), LeaderId(4)), replication_factor=3),
    ReplicasAssigned(assigned=(ReplicaList(TOPIC, 1, (BrokerId(2), BrokerId(1))), ReplicaList(TOPIC, 0, ()))),
    ClientMetricsConfigured(name="slow", configs={"interval.ms": "5000", "match": "client_id=etl-.*"}),
]


OF_VERSION_7: list[Record] = [
    *OF_VERSION_6,
    LinkConfigured(
        name="legacy",
        bootstrap="kafka-1:9092,kafka-2:9092",
        settings={"security.protocol": "sasl_ssl", "sasl.password": "${env:LEGACY_PASSWORD}"},
        topics=("orders.*", "payments"),
        start_ms=1_700_000_000_000,
        bytes_per_s=50_000_000,
    ),
    TopicCreated(topic_id=TOPIC, name="orders-eu", configs={}, leaders=(LeaderId(3),), link="legacy"),
    TopicsHeld(topic_ids=(TOPIC,), is_held=True),
    TopicsPromoted(topic_ids=(TOPIC,)),
    LinkDeleted(name="legacy"),
    LinkConfigured(
        name="old",
        bootstrap="kafka-1:9092",
        settings={},
        topics=(".*",),
        cluster_id="5L6g3nShT-eMCtK",
        ignored=("paid",),
    ),
    TopicsToPromote(topic_ids=(TOPIC,), is_ordered=True),
    SourceFollowed(
        name="old",
        acls=(Acl(2, "orders-", 4, "User:alice", "*", 3, 3),),
        client_quotas=(EntityQuotas((("client-id", None), ("user", "alice")), {"producer_byte_rate": 1048576.0}),),
    ),
    GroupConfigured(group="billing", configs={"consumer.session.timeout.ms": "50000"}),
    SourceKept(topic_ids=(TOPIC,), is_kept=True),
    TopicsReturned(topic_ids=(TOPIC,)),
    SourceGivenUp(name="old"),
]


OF_VERSION_10: list[Record] = [
    *OF_VERSION_7,
    TopicWalChanged(topic_id=TOPIC, wal_class="disk"),
]


OF_VERSION_13: list[Record] = [
    *OF_VERSION_10,
    RetentionDefaultsSet(bucket="s3://bucket/raylog", configs={"log.retention.ms": "-1"}),
    RetentionDefaultsSet(bucket="s3://bucket/raylog", configs=None),
]


EVERY_RECORD: list[Record] = [
    *OF_VERSION_13,
    PartnersAssigned(
        partners=(Partnership(1, "east", (2,)), Partnership(1, "", (1, 3) * 16), Partnership(2, "west", ()))
    ),
]

ALL_QUOTAS: list[Record] = [
    ClientQuotasSet(entity=(("user", "etl"),), quotas={"request_percentage": 12.5, "controller_mutation_rate": 0.5}),
    ClientQuotasSet(entity=(("ip", "192.0.2.1"),), quotas={"connection_creation_rate": 20.0}),
    LinkConfigured(name="legacy", bootstrap="kafka-1:9092", settings={}, topics=(".*",), all_quotas=True),
]

OF_VERSION_17: list[Record] = [
    SourceTopicsIdentified(name="legacy", source_ids={"orders": TOPIC}),
]

OF_VERSION_18: list[Record] = [
    SourceLeft(name="legacy", end_offsets={"orders": (7, -1)}),
]


def _newer(key: str) -> dict[str, Callable[[bytes], bytes]]:
    return {
        "slot": newer_slot,
        "records": with_meta(lambda meta: meta.replace(b'{"version":1', b'{"version":9'), key),
        "type": with_meta(lambda meta: meta.replace(b'"type":"', b'"type":"future_', 1), key),
    }


def _slot_records(data: bytes) -> list[Record]:
    return decode_records(parts_of(data, SLOT_KEY)[2])


def _checkpoint_records(data: bytes) -> list[Record]:
    return decode_records(decode_checkpoint(data, CHECKPOINT_KEY).state)


METADATA = [
    Golden(file="metadata-slot-v1.bin", section="Metadata records", read=_slot_records, value=OF_VERSION_1),
    Golden(file="metadata-checkpoint-v1.bin", section="Metadata records", read=_checkpoint_records, value=OF_VERSION_1),
    Golden(file="metadata-slot-v2.bin", section="Metadata records", read=_slot_records, value=OF_VERSION_2),
    Golden(file="metadata-checkpoint-v2.bin", section="Metadata records", read=_checkpoint_records, value=OF_VERSION_2),
    Golden(file="metadata-slot-v3.bin", section="Metadata records", read=_slot_records, value=OF_VERSION_3),
    Golden(file="metadata-checkpoint-v3.bin", section="Metadata records", read=_checkpoint_records, value=OF_VERSION_3),
    Golden(file="metadata-slot-v4.bin", section="Metadata records", read=_slot_records, value=OF_VERSION_4),
    Golden(file="metadata-checkpoint-v4.bin", section="Metadata records", read=_checkpoint_records, value=OF_VERSION_4),
    Golden(file="metadata-slot-v5.bin", section="Metadata records", read=_slot_records, value=OF_VERSION_5),
    Golden(file="metadata-checkpoint-v5.bin", section="Metadata records", read=_checkpoint_records, value=OF_VERSION_5),
    Golden(file="metadata-slot-v6.bin", section="Metadata records", read=_slot_records, value=OF_VERSION_6),
    Golden(file="metadata-checkpoint-v6.bin", section="Metadata records", read=_checkpoint_records, value=OF_VERSION_6),
    Golden(file="metadata-slot-v7.bin", section="Metadata records", read=_slot_records, value=OF_VERSION_7),
    Golden(file="metadata-checkpoint-v7.bin", section="Metadata records", read=_checkpoint_records, value=OF_VERSION_7),
    Golden(file="metadata-slot-v8.bin", section="Metadata records", read=_slot_records, value=OF_VERSION_7),
    Golden(file="metadata-checkpoint-v8.bin", section="Metadata records", read=_checkpoint_records, value=OF_VERSION_7),
    Golden(file="metadata-slot-v9.bin", section="Metadata records", read=_slot_records, value=OF_VERSION_7),
    Golden(file="metadata-checkpoint-v9.bin", section="Metadata records", read=_checkpoint_records, value=OF_VERSION_7),
    Golden(file="metadata-slot-v10.bin", section="Metadata records", read=_slot_records, value=OF_VERSION_10),
    Golden(
        file="metadata-checkpoint-v10.bin", section="Metadata records", read=_checkpoint_records, value=OF_VERSION_10
    ),
    Golden(file="metadata-slot-v11.bin", section="Metadata records", read=_slot_records, value=OF_VERSION_10),
    Golden(
        file="metadata-checkpoint-v11.bin", section="Metadata records", read=_checkpoint_records, value=OF_VERSION_10
    ),
    Golden(file="metadata-slot-v12.bin", section="Metadata records", read=_slot_records, value=OF_VERSION_10),
    Golden(
        file="metadata-checkpoint-v12.bin", section="Metadata records", read=_checkpoint_records, value=OF_VERSION_10
    ),
    Golden(file="metadata-slot-v13.bin", section="Metadata records", read=_slot_records, value=OF_VERSION_13),
    Golden(
        file="metadata-checkpoint-v13.bin", section="Metadata records", read=_checkpoint_records, value=OF_VERSION_13
    ),
    Golden(file="metadata-slot-v14.bin", section="Metadata records", read=_slot_records, value=EVERY_RECORD),
    Golden(
        file="metadata-checkpoint-v14.bin", section="Metadata records", read=_checkpoint_records, value=EVERY_RECORD
    ),
    Golden(file="metadata-slot-v15.bin", section="Metadata records", read=_slot_records, value=EVERY_RECORD),
    Golden(
        file="metadata-checkpoint-v15.bin", section="Metadata records", read=_checkpoint_records, value=EVERY_RECORD
    ),
    Golden(
        file="metadata-slot-v16.bin",
        section="Metadata records",
        read=_slot_records,
        value=EVERY_RECORD,
        write=lambda: slot(SlotKind.APPEND, SLOT, b"", encode_records(EVERY_RECORD)),
        newer=_newer(SLOT_KEY),
    ),
    Golden(
        file="metadata-quotas-v16.bin",
        section="Metadata records",
        read=_slot_records,
        value=ALL_QUOTAS,
        write=lambda: slot(SlotKind.APPEND, SLOT, b"", encode_records(ALL_QUOTAS)),
        newer=_newer(SLOT_KEY),
    ),
    Golden(
        file="metadata-slot-v17.bin",
        section="Metadata records",
        read=_slot_records,
        value=OF_VERSION_17,
        write=lambda: slot(SlotKind.APPEND, SLOT, b"", encode_records(OF_VERSION_17)),
        newer=_newer(SLOT_KEY),
    ),
    Golden(
        file="metadata-slot-v18.bin",
        section="Metadata records",
        read=_slot_records,
        value=OF_VERSION_18,
        write=lambda: slot(SlotKind.APPEND, SLOT, b"", encode_records(OF_VERSION_18)),
        newer=_newer(SLOT_KEY),
    ),
    Golden(
        file="metadata-checkpoint-v16.bin",
        section="Metadata records",
        read=_checkpoint_records,
        value=EVERY_RECORD,
        write=lambda: slot(SlotKind.CHECKPOINT, SLOT, b"", encode_records(EVERY_RECORD)),
        newer=_newer(CHECKPOINT_KEY),
    ),
]
