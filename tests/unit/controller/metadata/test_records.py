"""The metadata log's records as JSON: every record comes back as it was, and what is not understood is refused."""

import json
from uuid import UUID

import pytest

from raylog.controller.metadata import records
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
from raylog.model.errors import CorruptError
from raylog.model.features import METADATA_VERSION, NEWEST_METADATA_VERSION
from raylog.model.security import ScramCredential

TOPIC = UUID("01234567-89ab-4def-8123-456789abcdef")

EVERY_RECORD = [
    ClusterCreated(cluster_id="J8mH2zrXQ0mXyT1mCw4bJw"),
    DeploymentStarted(deployment_id="0a1b"),
    BrokerRegistered(node_id="10.0.0.1", broker_id=1, host="a.example", port=9092, rack="eu-1a"),
    BrokerRetired(node_id="10.0.0.1"),
    NodeDraining(node="10.0.0.1", start_id="5f3a", is_draining=True, for_scaling=True),
    LeaderAdded(leader_id=3, wal_class="object", dedicated=True, node="10.0.0.1", mount="vol-1"),
    LeaderPlaced(leader_id=3, node="10.0.0.2", mount="vol-1"),
    LeaderRegistered(leader_id=3, log_epoch=9, node_id="10.0.0.1", unix_path="/run/l.sock", host="10.0.0.1", port=7003),
    TopicCreated(topic_id=TOPIC, name="orders", configs={"retention.ms": "1"}, leaders=(3, 4), internal=False),
    PartitionsAdded(topic_id=TOPIC, leaders=(3,)),
    PartitionsAdopted(leader_id=3, adopted=(Adoption(TOPIC, 0, -9), Adoption(TOPIC, 2, -9))),
    PartitionsMoving(moves=(Destination(TOPIC, 0, 4), Destination(TOPIC, 2, 5))),
    PartitionsReleased(leader_id=3, released=(Departure(TOPIC, 0, 2**63 - 1, 12),)),
    ReplicasAssigned(assigned=(ReplicaList(TOPIC, 0, (2, 1)),)),
    TopicConfigured(topic_id=TOPIC, configs={}),
    TopicWalChanged(topic_id=TOPIC, wal_class="disk"),
    TopicDeleted(topic_id=TOPIC),
    BrokersConfigured(configs={"num.partitions": "3"}),
    BrokerSettingChanged(broker_id=1, name="num.io.threads", value="4"),
    BrokerSettingChanged(broker_id=1, name="num.io.threads", value=None),
    ClientMetricsConfigured(name="slow", configs={"match": "client_id=a"}),
    GroupConfigured(group="billing", configs={"consumer.session.timeout.ms": "50000"}),
    ScramCredentialSet(user="a", mechanism="SCRAM-SHA-256", credential=ScramCredential(4096, "a", "b", "c")),
    ScramCredentialSet(user="a", mechanism="SCRAM-SHA-256", credential=None),
    AclsChanged(created=(Acl(2, "a", 4, "User:a", "*", 3, 3),), deleted=(Acl(2, "a", 3, "User:*", "*", 2, 2),)),
    ClientQuotasSet(entity=(("client-id", None), ("user", "alice")), quotas={"producer_byte_rate": 1e6}),
    LinkConfigured(name="old", bootstrap="k:9092", settings={"client.id": "a"}, topics=("a.*",), bytes_per_s=5),
    TopicsHeld(topic_ids=(TOPIC,), is_held=True),
    TopicsToPromote(topic_ids=(TOPIC,), is_ordered=True),
    SourceKept(topic_ids=(TOPIC,), is_kept=True),
    TopicsPromoted(topic_ids=(TOPIC,)),
    TopicsReturned(topic_ids=(TOPIC,)),
    SourceGivenUp(name="legacy"),
    SourceTopicsIdentified(name="legacy", source_ids={"orders": TOPIC}),
    SourceLeft(name="legacy", end_offsets={"orders": (7, -1)}),
    SourceFollowed(
        name="old",
        acls=(Acl(2, "a", 3, "User:a", "*", 3, 3),),
        client_quotas=(EntityQuotas((("user", None),), {"producer_byte_rate": 5.0}),),
    ),
    LinkDeleted(name="old"),
    ProducerIdsAllocated(next_id=2000),
    RetentionDefaultsSet(bucket="s3://bucket/raylog", configs={"log.retention.ms": "-1"}),
    RetentionDefaultsSet(bucket="s3://bucket/raylog", configs=None),
    PartnersAssigned(
        partners=(Partnership(1, "east", (2,)), Partnership(1, "", (1, 3) * 16), Partnership(2, "west", ()))
    ),
]


def test_every_record_comes_back_as_it_was():
    assert {type(record) for record in EVERY_RECORD} == set(records._TYPES.values())
    decoded = decode_records(encode_records(EVERY_RECORD))
    assert decoded == EVERY_RECORD
    assert [type(getattr(r, "adopted", (TOPIC,))[0]) for r in decoded].count(Adoption) == 1


def test_the_encoding_is_json_that_says_what_it_is():
    content = json.loads(encode_records(EVERY_RECORD[10:11]))
    assert content == {
        "version": METADATA_VERSION,
        "records": [
            {"type": "partitions_adopted", "leader_id": 3, "adopted": [[str(TOPIC), 0, -9], [str(TOPIC), 2, -9]]}
        ],
    }


def test_a_field_with_a_default_may_be_missing():
    data = json.dumps({"version": 1, "records": [{"type": "leader_added", "leader_id": 1, "wal_class": "file"}]})
    assert decode_records(data.encode()) == [LeaderAdded(leader_id=1, wal_class="file")]


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"not json", "cannot be decoded"),
        (b"[]", "cannot be decoded"),
        (b'{"version": %d, "records": []}' % (NEWEST_METADATA_VERSION + 1), "use a newer Raylog"),
        (b'{"version": 1, "records": [{"type": "moon_landed"}]}', "moon_landed"),
        (b'{"version": 1, "records": [{"type": "topic_deleted"}]}', "missing fields: topic_id"),
        (b'{"version": 1, "records": [{"type": "topic_deleted", "topic_id": "x"}]}', "cannot be decoded"),
        (b'{"version": 1, "records": [{"type": "cluster_created", "cluster_id": "c", "x": 1}]}', "fields: x"),
    ],
)
def test_what_is_not_understood_is_refused_with_a_sentence(data, message):
    with pytest.raises(CorruptError, match=message):
        decode_records(data)
