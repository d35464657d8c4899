"""A request of any width for every API, and a cluster with large things for those requests to name."""

from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from dataclasses import dataclass, replace
from functools import cache
from itertools import batched
from typing import Any, NamedTuple
from uuid import UUID
from zlib import crc32

from raylog.model.acls import Acl, Operation, Pattern, Permission, Resource
from raylog.model.admin import NewTopic
from raylog.protocol.batches.records import Record, encode_batch
from raylog.protocol.error_codes import error_codes
from raylog.protocol.schema import shapes
from raylog.protocol.values import ms
from raylog.protocol.wire import request_schema
from tests.harness.cluster import InProcessCluster
from tests.harness.group_connection import Connection, await_coordinators
from tests.harness.load import until

LARGE = "large"
"""The name of a large topic, classic group and transaction, and the prefix of the other large groups."""
BROKER_CONFIGS = {
    "allow.everyone.if.no.acl.found": "true",
    "group.initial.rebalance.delay.ms": "0",
    "group.streams.initial.rebalance.delay.ms": "0",
    **{
        f"group.{kind}.{bound}session.timeout.ms": "1800000"
        for kind in ("consumer", "share", "streams")
        for bound in ("", "max.")
    },
}
"""ACLs are enforced, and the large groups keep their silent members."""
_LONGEST_NAME = "n" * 32_000
_TIMEOUT = ms(60_000)
_TOPIC, _GROUP = 2, 32
_ANY_ACL = {"resource_type_filter": 1, "pattern_type_filter": 1, "operation": 1, "permission_type": 1}
_ANY_ACL |= dict.fromkeys(("resource_name_filter", "principal_filter", "host_filter"))
_Values = dict[str, Any]


def filled(schema: Any, values: Mapping[str, Any]) -> Any:
    """Build a structure from plain values. Missing fields are empty, and those that its version lacks are ignored."""
    empty, nested = _layout(schema)
    own = empty | {name: value for name, value in values.items() if name in empty}
    for name, kind in nested.items():
        if isinstance(own[name], Mapping):
            own[name] = filled(kind, own[name])
        elif isinstance(own[name], list):
            built = {key: filled(kind, each) for key, each in {id(each): each for each in own[name]}.items()}
            own[name] = tuple([built[id(each)] for each in own[name]])
    return schema(**own)


@cache
def _layout(schema: Any) -> tuple[_Values, dict[str, Any]]:
    return {each.name: each.empty for each in shapes(schema)}, {
        each.name: each.entity for each in shapes(schema) if each.entity
    }


class LargeIds(NamedTuple):
    topic_id: UUID
    producer_id: int
    """The producer of the large transaction."""


@dataclass(frozen=True, slots=True)
class Width:
    """Makes the lists of a request with about ``entries`` entries, which repeat a large thing or name unknown ones."""

    entries: int
    repeats: bool
    large: LargeIds

    def names(self, large: str = LARGE) -> list[str]:
        return [large] * self.entries if self.repeats else [f"unknown-{number}" for number in range(self.entries)]

    def each(self, make: Callable[[str], _Values], large: str = LARGE, *, entries: int = 1) -> list[_Values]:
        """Make an item for each name. One item has ``entries`` entries."""
        count = self.entries // entries
        return [make(large)] * count if self.repeats else [make(f"unknown-{number}") for number in range(count)]

    def topic(self, name: str) -> _Values:
        """Return the fields that identify a topic in any API."""
        topic_id = self.large.topic_id if name == LARGE else UUID(int=crc32(name.encode()) + 1)
        return {"name": name, "topic": name, "topic_name": name, "topic_id": topic_id}

    def topics(self, **part: Any) -> list[_Values]:
        """List partitions: the first of the large topic, or those of many unknown topics and of one with a long name.
        With ``part``, each partition is a structure with these values."""

        def topic(name: str, numbers: Iterable[int]) -> _Values:
            ids = ("index", "partition", "partition_index")
            made = cache(lambda number: dict.fromkeys(ids, number) | part)
            own = list(map(made, numbers)) if part else tuple(numbers)
            return self.topic(name) | dict.fromkeys(("partitions", "partition_indexes", "partition_data"), own)

        if self.repeats:
            return [topic(LARGE, [0] * self.entries)]
        many = [topic(f"unknown-{number}", [0]) for number in range(self.entries // 8)]
        return [topic(_LONGEST_NAME, range(self.entries - 2 * len(many))), *many]


def _subtopology(name: str, source: str) -> _Values:
    return {"subtopology_id": name, "source_topics": (source,)}


def _joining(group: str, **values: Any) -> _Values:
    return {"group_id": group, "member_id": "member", "rebalance_timeout": _TIMEOUT, "topic_partitions": ()} | values


def _streams_joining(group: str, subtopologies: list[_Values]) -> _Values:
    tasks = dict.fromkeys(("active_tasks", "standby_tasks", "warmup_tasks"), ())
    return _joining(group, topology={"subtopologies": subtopologies}, process_id="process", **tasks)


def _classic_joining(group: str, protocols: list[_Values]) -> _Values:
    values = {"group_id": group, "group_instance_id": "static", "protocol_type": "other", "protocols": protocols}
    return values | {"session_timeout": ms(1_800_000), "rebalance_timeout": ms(1_800_000)}


def _streams_heartbeat(width: Width) -> _Values:
    sources = enumerate(width.names()[: width.entries // 2])
    return _streams_joining(f"streams-{width.repeats}", [_subtopology(str(at), name) for at, name in sources])


def _added(producer_id: int, topics: list[_Values]) -> _Values:
    values = {"transactional_id": LARGE, "producer_id": producer_id, "topics": topics}
    return {f"v3_and_below_{name}": value for name, value in values.items()}


def _offset_fetch(width: Width) -> _Values:
    group = {"group_id": LARGE, "topics": width.topics()}
    return group | {"groups": [group]}


def _commit(width: Width) -> _Values:
    return {"group_id": "committer", "topics": width.topics(committed_offset=1)}


def _describe_configs(width: Width) -> _Values:
    """Every group has settings, whether or not it exists."""
    kind = _TOPIC if width.repeats else _GROUP
    resources = width.each(lambda name: {"resource_type": kind, "resource_name": name})
    return {"resources": resources, "include_synonyms": True, "include_documentation": True}


def _alter_configs(width: Width) -> _Values:
    return {
        "resources": width.each(lambda name: {"resource_type": _GROUP, "resource_name": name}),
        "validate_only": True,
    }


def _create_acls(width: Width) -> _Values:
    acl = {"resource_type": 7, "resource_pattern_type": 3, "principal": "User:a", "host": "*", "operation": 3}
    return {"creations": width.each(lambda name: acl | {"resource_name": name, "permission_type": 3})}


def _delete_acls(width: Width) -> _Values:
    return {"filters": width.each(lambda name: _ANY_ACL | {"resource_name_filter": None if name == LARGE else name})}


def _alter_quotas(width: Width) -> _Values:
    def entry(name: str) -> _Values:
        address = ".".join(map(str, [10, *(crc32(name.encode()) % 2**24).to_bytes(3)]))
        ops = [{"key": "connection_creation_rate", "value": 1000.0}]
        return {"entity": [{"entity_type": "ip", "entity_name": address}], "ops": ops}

    return {"entries": width.each(entry, entries=3)}


def _alter_credentials(width: Width) -> _Values:
    credential = {"mechanism": 1, "iterations": 4096, "salt": b"salt", "salted_password": bytes(32)}
    return {"upsertions": width.each(lambda name: credential | {"name": name})}


def _share_request(width: Width, epoch: int) -> _Values:
    values = {"group_id": f"{LARGE}-share", "member_id": "member", "share_session_epoch": epoch}
    if not epoch:
        return values | {"topics": width.topics(acknowledgement_batches=())}
    accepted = [{"acknowledge_types": (1,)}]
    return values | {"topics": replace(width, entries=width.entries // 3).topics(acknowledgement_batches=accepted)}


def _describe_topology(width: Width) -> _Values:
    nodes = width.each(lambda name: {"name": name, "node_type": 2})
    description = {"subtopologies": [{"subtopology_id": "0", "nodes": nodes}]}
    return {"group_id": f"{LARGE}-streams", "member_id": "member", "topology_description": description}


def _long_text(*fields: str, **values: Any) -> Callable[[Width], _Values]:
    """Make the case of an API without lists."""
    return lambda width: dict.fromkeys(fields, LARGE if width.repeats else _LONGEST_NAME) | values


_BATCH = encode_batch([Record(value=b"")])

CASES: Mapping[str, Callable[[Width], _Values]] = {
    "AddOffsetsToTxn": _long_text("transactional_id", "group_id"),
    "AddPartitionsToTxn": lambda width: _added(width.large.producer_id, width.topics()),
    "AlterClientQuotas": _alter_quotas,
    "AlterConfigs": _alter_configs,
    "AlterPartitionReassignments": lambda width: {"topics": width.topics(replicas=None)},
    "AlterReplicaLogDirs": lambda width: {"dirs": [{"path": "/", "topics": width.topics()}]},
    "AlterShareGroupOffsets": lambda width: {"group_id": "idle-share", "topics": width.topics(start_offset=0)},
    "AlterUserScramCredentials": _alter_credentials,
    "ApiVersions": _long_text("client_software_name", "client_software_version"),
    "ConsumerGroupDescribe": lambda width: {"group_ids": width.names(f"{LARGE}-consumer")},
    "ConsumerGroupHeartbeat": lambda width: _joining(f"consumer-{width.repeats}", subscribed_topic_names=width.names()),
    "CreateAcls": _create_acls,
    "CreatePartitions": lambda width: {
        "topics": width.each(lambda name: {"name": name, "count": 10_000, "assignments": None}),
        "validate_only": True,
    },
    "CreateTopics": lambda width: {
        "topics": width.each(lambda name: {"name": name, "num_partitions": 5, "replication_factor": 1}),
        "validate_only": True,
    },
    "DeleteAcls": _delete_acls,
    "DeleteGroups": lambda width: {"groups_names": width.names()},
    "DeleteRecords": lambda width: {"topics": width.topics(offset=0), "timeout": _TIMEOUT},
    "DeleteShareGroupOffsets": lambda width: {"group_id": "idle-share", "topics": width.each(width.topic)},
    "DeleteTopics": lambda width: {"topics": width.each(lambda name: {"name": name})},
    "DescribeAcls": lambda width: _ANY_ACL | {"resource_name_filter": None if width.repeats else _LONGEST_NAME},
    "DescribeClientQuotas": lambda width: {
        "components": width.each(lambda name: {"entity_type": "user", "match": name})
    },
    "DescribeCluster": _long_text(include_cluster_authorized_operations=True),
    "DescribeConfigs": _describe_configs,
    "DescribeGroups": lambda width: {"groups": width.names(), "include_authorized_operations": True},
    "DescribeLogDirs": lambda width: {"topics": width.topics()},
    "DescribeProducers": lambda width: {"topics": width.topics()},
    "DescribeQuorum": lambda width: {"topics": width.topics(is_structure=True)},
    "DescribeShareGroupOffsets": lambda width: {
        "groups": width.each(lambda name: {"group_id": name, "topics": None}, "idle-share")
    },
    "DescribeTopicPartitions": lambda width: {"topics": width.each(lambda name: {"name": name})},
    "DescribeTransactions": lambda width: {"transactional_ids": width.names()},
    "DescribeUserScramCredentials": lambda width: {"users": width.each(lambda name: {"name": name})},
    "ElectLeaders": lambda width: {"topic_partitions": width.topics()},
    "EndTxn": _long_text("transactional_id", producer_id=-1),
    "Fetch": lambda width: {"topics": width.topics(partition_max_bytes=1 << 20)},
    "FindCoordinator": lambda width: {"coordinator_keys": width.names()},
    "GetTelemetrySubscriptions": _long_text(),
    "Heartbeat": _long_text("group_id", "member_id"),
    "IncrementalAlterConfigs": _alter_configs,
    "InitProducerId": lambda _: {"transactional_id": _LONGEST_NAME, "transaction_timeout": _TIMEOUT},
    "JoinGroup": lambda width: _classic_joining(f"classic-{width.repeats}", width.each(lambda name: {"name": name})),
    "LeaveGroup": lambda width: {"group_id": LARGE, "members": width.each(lambda name: {"member_id": name})},
    "ListConfigResources": lambda width: {"resource_types": (_TOPIC if width.repeats else 99,) * width.entries},
    "ListGroups": lambda width: {"states_filter": width.names("Stable")},
    "ListOffsets": lambda width: {"topics": width.topics(timestamp=0), "timeout": _TIMEOUT},
    "ListPartitionReassignments": lambda width: {"topics": width.topics()},
    "ListTransactions": lambda width: {"state_filters": width.names("Ongoing")},
    "Metadata": lambda width: {"topics": width.each(width.topic if width.repeats else lambda name: {"name": name})},
    "OffsetCommit": _commit,
    "OffsetDelete": lambda width: {"group_id": "committer", "topics": width.topics(is_structure=True)},
    "OffsetFetch": _offset_fetch,
    "OffsetForLeaderEpoch": lambda width: {"topics": width.topics(leader_epoch=0)},
    "Produce": lambda width: {"acks": -1, "timeout": _TIMEOUT, "topic_data": width.topics(records=_BATCH)},
    "PushTelemetry": lambda width: {"client_instance_id": width.large.topic_id, "metrics": bytes(width.entries)},
    "SaslAuthenticate": lambda width: {"auth_bytes": bytes(width.entries)},
    "SaslHandshake": _long_text("mechanism"),
    "ShareAcknowledge": lambda width: _share_request(width, 1),
    "ShareFetch": lambda width: _share_request(width, 0),
    "ShareGroupDescribe": lambda width: {"group_ids": width.names(f"{LARGE}-share")},
    "ShareGroupHeartbeat": lambda width: _joining(f"share-{width.repeats}", subscribed_topic_names=width.names()),
    "StreamsGroupDescribe": lambda width: {"group_ids": width.names(f"{LARGE}-streams")},
    "StreamsGroupHeartbeat": _streams_heartbeat,
    "StreamsGroupTopologyDescriptionUpdate": _describe_topology,
    "SyncGroup": lambda width: {
        "group_id": "classic-True",
        "generation_id": 1,
        "assignments": width.each(lambda name: {"member_id": name}),
    },
    "TxnOffsetCommit": lambda width: (
        _commit(width) | {"transactional_id": LARGE, "producer_id": width.large.producer_id}
    ),
    "WriteTxnMarkers": lambda width: {"markers": [{"producer_id": 1 << 40, "topics": width.topics()}]},
}
"""The values of each API's request, by the API's name."""


def ask(connection: Connection, api_key: int, version: int, **values: Any) -> Any:
    """Send a request that ``filled`` builds, and return the response."""
    connection.send_request(filled(request_schema(api_key, version), values))
    return connection.receive(api_key, version)


def add_large_things(cluster: InProcessCluster, size: int) -> LargeIds:
    """Give a topic ``size`` partitions, its first partition as many producers, and the cluster as many ACLs. Groups of
    each type and a transaction hold all of those partitions."""
    small = [NewTopic(name=f"small-{number}", partitions=1) for number in range(100)]
    cluster.run(cluster.controller.create_topics(small))
    topic_id = cluster.create_topic(LARGE, size, {}).topic_id
    allowed = Operation.READ, Permission.ALLOW
    acls = [Acl(Resource.TOPIC, "other", Pattern.LITERAL, f"User:{number}", "*", *allowed) for number in range(size)]
    cluster.run(cluster.controller.create_acls(acls))
    cluster.await_routes()
    topic = {"name": LARGE, "topic_name": LARGE}
    with closing(Connection(cluster.bootstrap)) as connection:

        def succeed(api_key: int, version: int, **values: Any) -> Any:
            def attempt() -> Any:
                response = ask(connection, api_key, version, **values)
                assert all(code.retriable for code in error_codes(response)), response
                return not error_codes(response) and response

            return until(attempt, "the request succeeds")

        await_coordinators(connection)
        batches = [
            encode_batch([Record(value=b"")], producer_id=10**9 + at, producer_epoch=0, base_sequence=0)
            for at in range(size)
        ]
        for some in batched(batches, 500, strict=False):
            data = [{"records": each} for each in some]
            succeed(0, 9, acks=-1, timeout=_TIMEOUT, topic_data=[topic | {"partition_data": data}])
        offsets = [{"partition_index": number, "committed_metadata": "m" * 4096} for number in range(size)]
        succeed(8, 9, group_id=LARGE, topics=[topic | {"partitions": offsets}])
        succeed(8, 9, group_id="committer", topics=[topic | {"partitions": offsets[:1]}])
        joined = succeed(11, 9, **_classic_joining(LARGE, [{"name": "range", "metadata": bytes(500 * size)}]))
        succeed(14, 3, group_id=LARGE, generation_id=joined.generation_id, member_id=joined.member_id)
        succeed(68, 1, **_joining(f"{LARGE}-consumer", subscribed_topic_names=(LARGE,)))
        succeed(76, 1, **_joining(f"{LARGE}-share", subscribed_topic_names=(LARGE,)))
        succeed(88, 1, **_streams_joining(f"{LARGE}-streams", [_subtopology("0", LARGE)]))
        succeed(91, 0, group_id="idle-share", topics=[topic | {"partitions": offsets}])
        succeed(10, 4, key_type=1, coordinator_keys=(LARGE,))
        producer = succeed(22, 4, transactional_id=LARGE, transaction_timeout=ms(900_000))
        succeed(24, 3, **_added(producer.producer_id, [topic | {"partitions": tuple(range(size))}]))
    return LargeIds(topic_id, producer.producer_id)
