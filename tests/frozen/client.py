"""Sends single Kafka requests, in versions that every release supports, so that the caller controls each batch."""

import json
from contextlib import closing
from dataclasses import asdict

from kio.schema.errors import ErrorCode

from raylog.client.connection import Connection, Servers
from raylog.model.runtime.clock import SystemClock
from raylog.protocol.batches.records import Record, encode_batch
from raylog.protocol.messages import request_of
from raylog.protocol.values import ms
from tests.harness.load import until

APIS = {
    "Produce": (0, 9),
    "ListOffsets": (2, 7),
    "Metadata": (3, 12),
    "OffsetCommit": (8, 9),
    "OffsetFetch": (9, 7),
    "FindCoordinator": (10, 3),
    "JoinGroup": (11, 3),
    "SyncGroup": (14, 3),
    "DescribeGroups": (15, 5),
    "ListGroups": (16, 4),
    "CreateTopics": (19, 7),
    "DeleteTopics": (20, 5),
    "DeleteRecords": (21, 2),
    "InitProducerId": (22, 4),
    "AddPartitionsToTxn": (24, 3),
    "AddOffsetsToTxn": (25, 3),
    "EndTxn": (26, 3),
    "TxnOffsetCommit": (28, 3),
    "DescribeAcls": (29, 3),
    "CreateAcls": (30, 3),
    "DescribeConfigs": (32, 4),
    "CreatePartitions": (37, 3),
    "IncrementalAlterConfigs": (44, 1),
    "DescribeClientQuotas": (48, 1),
    "AlterClientQuotas": (49, 1),
    "DescribeUserScramCredentials": (50, 0),
    "DescribeProducers": (61, 0),
    "ListTransactions": (66, 0),
    "ConsumerGroupHeartbeat": (68, 1),
    "ConsumerGroupDescribe": (69, 0),
    "ShareGroupDescribe": (77, 1),
    "StreamsGroupDescribe": (89, 0),
    "DescribeShareGroupOffsets": (90, 0),
}
TOPIC, BROKER, GROUP = 2, 4, 32
"""The types of resources that have settings."""
TIMEOUT = ms(30_000)
_TRANSACTIONAL = 0x10


class Client:
    def __init__(self, address, user=None):
        login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256"}
        login |= {"sasl.username": user, "sasl.password": password_of(user)}
        self.address = address
        self._servers = Servers(bootstrap=address, timeout_s=30, properties=login if user else {})

    def ask(self, api, /, **values):
        """Return the response as plain values. Repeat the request while its errors are retriable."""
        request = request_of(*APIS[api], **values)

        def attempt():
            with closing(Connection(self._servers, self.address)) as connection:
                response = asdict(connection.ask_all([request])[0])
            errors = set(_errors(response))
            assert all(error.retriable or error is ErrorCode.concurrent_transactions for error in errors), response
            return None if errors else json.loads(json.dumps(response, default=str))

        return until(attempt, f"{api} succeeds")

    def create_topic(self, name, partitions, settings):
        configs = [{"name": key, "value": value} for key, value in {"retention.ms": "-1", **settings}.items()]
        topic = {"name": name, "num_partitions": partitions, "replication_factor": -1, "assignments": []}
        self.ask("CreateTopics", topics=[topic | {"configs": configs}], timeout=TIMEOUT)

    def configure(self, kind, name, settings):
        configs = [{"name": key, "config_operation": 0, "value": value} for key, value in settings.items()]
        resource = {"resource_type": kind, "resource_name": name, "configs": configs}
        self.ask("IncrementalAlterConfigs", resources=[resource], validate_only=False)

    def produce(self, topic, partition, pairs, *, transactional_id=None, **producer):
        """Write one batch of (key, value) pairs, and return its first offset. ``producer`` is for ``encode_batch``."""
        now_ms, headers = SystemClock().wall_ms(), (("topic", topic.encode()),)
        records = [Record(key=key, value=value, timestamp_ms=now_ms, headers=headers) for key, value in pairs]
        batch = encode_batch(records, attributes=_TRANSACTIONAL if transactional_id else 0, **producer)
        data = [{"name": topic, "partition_data": [{"index": partition, "records": batch}]}]
        response = self.ask("Produce", transactional_id=transactional_id, acks=-1, timeout=TIMEOUT, topic_data=data)
        return response["responses"][0]["partition_responses"][0]["base_offset"]

    def commit(self, group, topic, offset, member="", epoch=-1):
        member = {"member_id": member, "generation_id_or_member_epoch": epoch}
        self.ask("OffsetCommit", group_id=group, topics=offsets(topic, offset), **member)


def offsets(topic, offset):
    """Return the topics of a request that commits an offset for the first partition."""
    partition = {"partition_index": 0, "committed_offset": offset, "committed_metadata": f"at {offset}"}
    return [{"name": topic, "partitions": [partition]}]


def password_of(user):
    return f"password of {user}"


def _errors(value):
    if isinstance(value, ErrorCode) and value:
        yield value
    elif isinstance(value, dict | tuple):
        for part in value.values() if isinstance(value, dict) else value:
            yield from _errors(part)
