"""What clients store in a cluster that is to be frozen. ``version`` is the release's metadata version."""

import json
from collections import Counter
from contextlib import closing
from itertools import count

from raylog.protocol.values import ms
from tests.frozen.client import BROKER, GROUP, TIMEOUT, TOPIC, offsets
from tests.harness.built_in_registry import Api
from tests.harness.load import until
from tests.harness.schema_registry import avro, record_type
from tests.harness.share_member import ShareMember, accepted
from tests.harness.streams_member import StreamsMember
from tests.harness.transactions import wait_for_markers

GROUPS_SINCE, TABLES_SINCE, BRANCHES_SINCE, STANDBYS_SINCE, ZONES_SINCE, WAL_CHANGES_SINCE = 7, 8, 9, 10, 10, 10
REPLICATED_STATE_SINCE, REGISTRY_SINCE, INDEX_PAGES_SINCE, UPSERTS_SINCE = 11, 12, 13, 14

ACCEPTED_JOBS = 0, 1, 4
"""The offsets that the share group has acknowledged, of six."""
_SUBSCRIPTION = b"\0\0\0\0\0\1\0\4jobs\xff\xff\xff\xff"
_PAYMENT = {"type": "object", "properties": {"amount": {"type": "number"}, "fee": {"type": "number"}}}
_SHIPMENTS = record_type(weight="int"), record_type(weight="long", city=["null", "string"])


def wal_classes(version):
    return ["file", "object", *["zones"] * (version >= ZONES_SINCE)]


def table_settings(version):
    """Return the settings of each topic that has a table, without their prefix."""
    tables = {
        "events": (TABLES_SINCE, {"schema": "json"}),
        "shipments": (REGISTRY_SINCE, {"schema": "registry"}),
        "payments": (REGISTRY_SINCE, {"schema": json.dumps(_PAYMENT)}),
        "customers": (UPSERTS_SINCE, {"schema": "json", "mode": "upsert"}),
    }
    return {topic: settings for topic, (since, settings) in tables.items() if version >= since}


def grant_access(client):
    rules = [(TOPIC, "payroll", 3, 3), (TOPIC, "secret-", 4, 2)]
    names = "resource_type", "resource_name", "resource_pattern_type", "permission_type"
    reading = {"principal": "User:alice", "host": "*", "operation": 3}
    client.ask("CreateAcls", creations=[dict(zip(names, rule, strict=True)) | reading for rule in rules])
    quota = {
        "entity": [{"entity_type": "client-id", "entity_name": "importer"}],
        "ops": [{"key": "producer_byte_rate", "value": 1e6, "remove": False}],
    }
    client.ask("AlterClientQuotas", entries=[quota], validate_only=False)


class Producer:
    """An idempotent producer, or a transactional one if it has a name."""

    def __init__(self, client, name=None):
        self._client, self._name, self._sequences = client, name, Counter()
        found = client.ask("InitProducerId", transactional_id=name, transaction_timeout=ms(900_000))
        self._id = {"producer_id": found["producer_id"], "producer_epoch": found["producer_epoch"]}

    def write(self, topic, partition, pairs):
        if self._name:
            topics = [{"name": topic, "partitions": [partition]}]
            own = {"transactional_id": self._name, **self._id, "topics": topics}
            self._client.ask("AddPartitionsToTxn", **{f"v3_and_below_{name}": value for name, value in own.items()})
        sequence = self._sequences[topic, partition]
        self._sequences[topic, partition] += len(pairs)
        self._client.produce(topic, partition, pairs, transactional_id=self._name, base_sequence=sequence, **self._id)

    def commit_offset(self, group, topic, offset):
        self._client.ask("AddOffsetsToTxn", transactional_id=self._name, group_id=group, **self._id)
        topics = offsets(topic, offset)
        self._client.ask("TxnOffsetCommit", transactional_id=self._name, group_id=group, topics=topics, **self._id)

    def end(self, *, commits):
        self._client.ask("EndTxn", transactional_id=self._name, committed=commits, **self._id)
        wait_for_markers(self._client.address)


class Workload:
    def __init__(self, cluster, version):
        self._cluster, self._client, self._version = cluster, cluster.client, version
        self._numbers, self._offsets = count(), count(1)
        self._logs = {name: {"raylog.wal": name} for name in wal_classes(version)}
        self._logs["uploaded"] = {"raylog.wal": "object", "raylog.produce.path": "bucket"}
        self._logs["stamped"] = {"message.timestamp.type": "LogAppendTime", "max.message.bytes": "500000"}
        self._logs["compacted"] = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"}

    def write_history(self):
        """Write what is old at the time of the crash: it has been moved, compacted, cleaned and collected."""
        client, cluster = self._client, self._cluster
        self._create_topics()
        for kind in 0, 1:  # creates the coordinators' topics
            client.ask("FindCoordinator", key="any", key_type=kind)
        self._idempotent, self._payer, self._open = (Producer(client, name) for name in (None, "payer", "open"))
        for turn in range(3):
            self.write_logs(self._logs, keys=[b"a", b"b", b"c"])
            cluster.call("flush")
            if turn == 1:
                for topic in self._logs:
                    cluster.call("swap_leaders", topic)
        self._idempotent.write("compacted", 0, [(b"a", None)])
        truncated = {"name": "object", "partitions": [{"partition_index": 1, "offset": 4}]}
        client.ask("DeleteRecords", topics=[truncated], timeout=TIMEOUT)
        client.ask(
            "CreatePartitions",
            topics=[{"name": "stamped", "count": 3, "assignments": None}],
            timeout=TIMEOUT,
            validate_only=False,
        )
        client.ask("DeleteTopics", topic_names=["deleted"], timeout=TIMEOUT)
        client.configure(BROKER, "", {"message.max.bytes": "2000000"})
        if self._version >= WAL_CHANGES_SINCE:
            client.configure(TOPIC, "stamped", {"raylog.wal": "zones"})
        self._join_groups()
        for turn in range(2):
            self.write_table_topics(turn)
            cluster.write_tables()
        for step in "compact", "compact", "collect_garbage":
            cluster.call(step)

    def write_recent(self):
        """Write what the leaders' logs have after their checkpoints, and begin the transaction that stays open."""
        self.write_logs(self._logs)
        for topic in wal_classes(self._version):
            self._open.write(topic, 0, self._pairs())
        self._open.commit_offset("pending", "file", 7)
        self._cluster.call("swap_leaders", "uploaded")
        self._client.commit("manual", "file", 2)
        self._cluster.call("flush")

    def write_unflushed(self):
        self.write_logs([topic for topic, own in self._logs.items() if own.get("raylog.wal") != "object"])
        self._open.write("file", 0, self._pairs())
        self._client.commit("manual", "file", 3)
        self.write_table_topics(2)

    def write_logs(self, topics, keys=()):
        """Write a committed and an aborted transaction, each around a batch of the idempotent producer."""
        for commits in True, False:
            for producer in self._payer, self._idempotent, self._payer:
                for topic in topics:
                    for partition in 0, 1:
                        producer.write(topic, partition, self._pairs(keys))
            self._payer.commit_offset("transactional", "file", next(self._offsets))
            self._payer.end(commits=commits)

    def write_table_topics(self, turn):
        """Each turn brings a new column, or a value whose type differs from its column's."""
        mixed = [{"n": "many"}, {"to": "Rome"}] if self._version >= UPSERTS_SINCE else [{"n": 5}, {"n": 6}]
        events = [[{"n": 1, "to": {"city": "Ulm"}}, b"invalid"], mixed[:1], [{"n": 2, "tags": ["a"]}, *mixed, b"{"]]
        payments = [
            [{"amount": 1.5, "fee": 0.5}],
            [{"amount": "unknown"}],
            [{"amount": "later"}, {"fee": "waived"}, {"fee": 2}],
        ]
        values = {
            "events": [(b"key", each) for each in events[turn]],
            "payments": [(b"key", each) for each in payments[turn]],
            "customers": [(b"%d" % key, {"turn": turn} if key > turn else None) for key in range(turn, turn + 4)],
            "shipments": [
                (b"key", avro(schema, {"weight": turn, "city": "Ulm"}, id_))
                for id_, schema in enumerate(_SHIPMENTS[: turn + 1], 1)
            ],
        }
        for topic in table_settings(self._version):
            self._idempotent.write(topic, 0, [(key, _encoded(value)) for key, value in values[topic]])

    def _pairs(self, keys=()):
        """Return records with unique values. Their keys are unique too, unless they are given."""
        keys = keys or [b"key %d" % next(self._numbers) for _ in range(2)]
        return [(key, b"value %d " % next(self._numbers) * 5) for key in keys]

    def _create_topics(self):
        for topic, settings in {**self._logs, "deleted": {}}.items():
            self._client.create_topic(topic, 2, settings)
        self._client.produce("deleted", 0, self._pairs())
        self._client.create_topic("jobs", 1, {})
        self._client.produce("jobs", 0, self._pairs([b"job"] * 6))
        for topic, own in table_settings(self._version).items():
            settings = {f"raylog.table.{name}": value for name, value in own.items()}
            self._client.create_topic(topic, 1, {"raylog.table": "iceberg", **settings})
        if self._version >= REGISTRY_SINCE:
            registry = Api(self._cluster.registry)
            registry.put("/config/shipments-value", compatibility="NONE")
            assert [registry.register("shipments-value", schema) for schema in _SHIPMENTS] == [1, 2]
            for field in "int32 id = 1;", "int32 id = 1; string name = 2;":
                registry.register("orders-value", f'syntax = "proto3"; message O {{ {field} }}', schemaType="PROTOBUF")
            assert registry.delete("/subjects/orders-value/versions/1") == 1

    def _join_groups(self):
        """Leave a group of each protocol with a member and an offset. Each is named after its protocol."""
        client, timeouts = self._client, {"rebalance_timeout": TIMEOUT}
        protocols = {"protocol_type": "consumer", "protocols": [{"name": "range", "metadata": _SUBSCRIPTION}]}
        joined = client.ask(
            "JoinGroup", group_id="classic", member_id="", session_timeout=ms(1_800_000), **timeouts, **protocols
        )
        member = {"member_id": joined["member_id"], "generation_id": joined["generation_id"]}
        assignments = [{"member_id": joined["member_id"], "assignment": b"all"}]
        client.ask("SyncGroup", group_id="classic", assignments=assignments, **member)
        client.commit("classic", "jobs", 1, *member.values())
        if self._version < GROUPS_SINCE:
            return
        subscription = {"subscribed_topic_names": ["jobs"], "topic_partitions": []}
        joined = client.ask(
            "ConsumerGroupHeartbeat",
            group_id="consumer",
            member_id="member",
            member_epoch=0,
            **timeouts,
            **subscription,
        )
        client.commit("consumer", "jobs", 2, "member", joined["member_epoch"])
        streams = StreamsMember(client.address, "streams", "jobs")
        with closing(streams.connection):
            until(lambda: streams.beat() and streams.active, "the member has its tasks")
            streams.beat()
        client.commit("streams", "jobs", 3, streams.member_id, streams.epoch)
        client.configure(GROUP, "share", {"share.auto.offset.reset": "earliest"})
        share = ShareMember(client.address, "share", "jobs", version=1).join()
        with closing(share.connection):
            until(lambda: share.beat() and share.partitions, "the member has its partition")
            jobs = until(share.fetch, "the member has records")
            assert not any(share.codes(*accepted([jobs[offset] for offset in ACCEPTED_JOBS]), epoch=-1))


def _encoded(value):
    return json.dumps(value).encode() if isinstance(value, dict) else value
