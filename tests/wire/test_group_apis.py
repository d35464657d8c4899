"""The group APIs in every advertised version, frame by frame: a member's lifecycle, offsets, and admin requests."""

import uuid
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from confluent_kafka.admin import AdminClient
from kio.schema.errors import ErrorCode

from raylog.protocol.batches.records import Record, encode_batch
from raylog.protocol.internal.versions import Api
from raylog.protocol.values import ms, ms64
from tests.harness.group_connection import ON_ITS_WAY, RANGE_METADATA, Connection, Topic, await_coordinators
from tests.harness.load import assert_eventually, until

VERSIONS = {
    Api.JOIN_GROUP: range(10),
    Api.SYNC_GROUP: range(6),
    Api.HEARTBEAT: range(5),
    Api.LEAVE_GROUP: range(6),
    Api.OFFSET_COMMIT: range(2, 11),
    Api.OFFSET_FETCH: range(1, 11),
    Api.OFFSET_DELETE: range(1),
    Api.LIST_GROUPS: range(6),
    Api.DESCRIBE_GROUPS: range(7),
    Api.DELETE_GROUPS: range(4),
    Api.CONSUMER_GROUP_HEARTBEAT: range(2),
    Api.CONSUMER_GROUP_DESCRIBE: range(2),
}
PRODUCE, METADATA, API_VERSIONS = 0, 3, 18


def each_version(api_key: int) -> Any:
    return pytest.mark.parametrize("version", VERSIONS[api_key])


@pytest.fixture
def connection(shared_cluster: Any) -> Iterator[Connection]:
    connection = Connection(shared_cluster.bootstrap)
    await_coordinators(connection)
    yield connection
    connection.close()


@pytest.fixture
def topic(connection: Connection, new_topic: Callable[..., str]) -> Topic:
    name = new_topic(2)
    asked = connection.part(METADATA, 12, "MetadataRequestTopic", name=name, topic_id=None)
    response = connection.ask(
        METADATA,
        12,
        "Metadata",
        topics=(asked,),
        allow_auto_topic_creation=False,
        include_topic_authorized_operations=False,
    )
    return Topic(name, response.topics[0].topic_id)


@pytest.fixture
def group() -> str:
    return f"group-{uuid.uuid4()}"


def test_the_tested_versions_are_the_advertised_ones(connection: Connection) -> None:
    response = connection.ask(API_VERSIONS, 3, "ApiVersions", client_software_name="x", client_software_version="1")
    announced = {api.api_key: range(api.min_version, api.max_version + 1) for api in response.api_keys}
    assert {key: announced[key] for key in VERSIONS} == VERSIONS


@each_version(Api.JOIN_GROUP)
def test_join(connection: Connection, group: str, version: int) -> None:
    joined = connection.join(group, version=version)
    if version >= 4:
        assert joined.error_code is ErrorCode.member_id_required
        assert joined.generation_id == -1
        joined = connection.join(group, joined.member_id, version)
    assert joined.error_code is ErrorCode.none
    assert joined.member_id.startswith("tester-")
    assert (joined.generation_id, joined.leader, joined.protocol_name) == (1, joined.member_id, "range")
    assert getattr(joined, "protocol_type", "consumer") == "consumer"
    (member,) = joined.members
    assert (member.member_id, member.metadata) == (joined.member_id, RANGE_METADATA)
    refused = connection.join(group, "ghost", version)
    assert (refused.error_code, refused.member_id) == (ErrorCode.unknown_member_id, "ghost")
    assert connection.join("", version=version).error_code is ErrorCode.invalid_group_id


@pytest.mark.parametrize("version", range(5, 10))
def test_join_of_a_static_member(connection: Connection, group: str, version: int) -> None:
    joined = connection.join(group, version=version, group_instance_id="one")
    assert joined.error_code is ErrorCode.none
    assert joined.members[0].group_instance_id == "one"
    connection.sync(group, joined.member_id, joined.generation_id, b"a")
    again = connection.join(group, version=version, group_instance_id="one")
    assert (again.error_code, again.generation_id) == (ErrorCode.none, joined.generation_id)
    assert getattr(again, "skip_assignment", version == 9) == (version == 9)
    fenced = connection.join(group, joined.member_id, version, group_instance_id="one")
    assert fenced.error_code is ErrorCode.fenced_instance_id


@each_version(Api.SYNC_GROUP)
def test_sync(connection: Connection, group: str, version: int) -> None:
    member = connection.join(group).member_id
    generation = connection.join(group, member).generation_id
    synced = connection.sync(group, member, generation, b"all", version)
    assert (synced.error_code, synced.assignment) == (ErrorCode.none, b"all")
    assert getattr(synced, "protocol_name", "range") == "range"
    assert connection.sync(group, member, 7, b"", version).error_code is ErrorCode.illegal_generation
    assert connection.sync("", member, 7, b"", version).error_code is ErrorCode.invalid_group_id


@each_version(Api.HEARTBEAT)
def test_heartbeat(connection: Connection, group: str, version: int) -> None:
    member, generation = connection.enter(group)
    values = {"group_id": group, "generation_id": generation, "member_id": member}
    for changed, error in (
        ({}, ErrorCode.none),
        ({"generation_id": 9}, ErrorCode.illegal_generation),
        ({"member_id": "ghost"}, ErrorCode.unknown_member_id),
        ({"group_id": "nobody"}, ErrorCode.unknown_member_id),
        ({"group_id": ""}, ErrorCode.invalid_group_id),
    ):
        answer = connection.ask(Api.HEARTBEAT, version, "Heartbeat", **{**values, **changed})
        assert answer.error_code is error


@each_version(Api.LEAVE_GROUP)
def test_leave(connection: Connection, group: str, version: int) -> None:
    member, generation = connection.enter(group)
    for leaving, error in (("ghost", ErrorCode.unknown_member_id), (member, ErrorCode.none)):
        answer = connection.leave(group, leaving, version)
        assert (answer if version < 3 else answer.members[0]).error_code is error
        assert version < 3 or answer.error_code is ErrorCode.none
    values = {"group_id": group, "generation_id": generation, "member_id": member}
    assert connection.ask(Api.HEARTBEAT, 4, "Heartbeat", **values).error_code is ErrorCode.unknown_member_id
    assert connection.leave("", member, version).error_code is ErrorCode.invalid_group_id


@each_version(Api.OFFSET_COMMIT)
def test_commit(connection: Connection, group: str, topic: Topic, version: int) -> None:
    assert connection.commit(group, topic, 5, version) is ErrorCode.none
    assert connection.fetch(group, [topic])[1][0].partitions[0].committed_offset == 5
    missing = Topic("no-such-topic", uuid.uuid4())
    unknown = ErrorCode.unknown_topic_id if version >= 10 else ErrorCode.unknown_topic_or_partition
    assert connection.commit(group, missing, 5, version) is unknown
    assert connection.commit(group, topic, 5, version, partition=2) is ErrorCode.unknown_topic_or_partition
    ghost = {"generation_id_or_member_epoch": 3, "member_id": "ghost"}
    not_there = ErrorCode.group_id_not_found if version >= 9 else ErrorCode.illegal_generation
    assert connection.commit("nobody", topic, 5, version, **ghost) is not_there
    member, generation = connection.enter(group)
    assert connection.commit(group, topic, 6, version) is ErrorCode.unknown_member_id
    own = {"generation_id_or_member_epoch": generation, "member_id": member}
    assert connection.commit(group, topic, 6, version, **own) is ErrorCode.none


@pytest.mark.parametrize("version", range(2, 5))
def test_a_retention_time_set_by_the_client(connection: Connection, group: str, topic: Topic, version: int) -> None:
    assert connection.commit(group, topic, 5, version, retention_time=ms64(3_600_000)) is ErrorCode.none
    assert connection.fetch(group, [topic])[1][0].partitions[0].committed_offset == 5


@each_version(Api.OFFSET_FETCH)
def test_fetch(connection: Connection, group: str, topic: Topic, new_topic: Callable[..., str], version: int) -> None:
    connection.commit(group, topic, 5)
    error, topics = connection.fetch(group, [topic], version)
    assert error is ErrorCode.none
    (found,) = topics
    assert (found.topic_id if version >= 10 else found.name) == (topic.id if version >= 10 else topic.name)
    (partition,) = found.partitions
    assert (partition.committed_offset, partition.metadata, partition.error_code) == (5, "note", ErrorCode.none)
    assert getattr(partition, "committed_leader_epoch", 0) == 0
    (never,) = connection.fetch(f"{group}-other", [topic], version)[1]
    assert (never.partitions[0].committed_offset, never.partitions[0].error_code) == (-1, ErrorCode.none)
    missing = Topic("no-such-topic", uuid.uuid4())
    (gone,) = connection.fetch(group, [missing], version)[1]
    assert gone.partitions[0].committed_offset == -1
    assert gone.partitions[0].error_code is (ErrorCode.unknown_topic_id if version >= 10 else ErrorCode.none)
    if version >= 2:
        (everything,) = connection.fetch(group, None, version)[1]
        assert everything.partitions[0].committed_offset == 5


def test_fetch_of_several_groups(connection: Connection, topic: Topic) -> None:
    groups = [f"several-{number}" for number in range(10)]
    for offset, name in enumerate(groups):
        connection.commit(name, topic, offset)
    key = Api.OFFSET_FETCH
    wanted = tuple(connection.part(key, 10, "OffsetFetchRequestGroup", group_id=name, topics=None) for name in groups)
    response = connection.ask(key, 10, "OffsetFetch", groups=wanted)
    assert [answered.group_id for answered in response.groups] == groups
    offsets = [answered.topics[0].partitions[0].committed_offset for answered in response.groups]
    assert offsets == list(range(10))


def test_deleting_a_topic_deletes_its_committed_offsets(
    connection: Connection, shared_cluster: Any, group: str, topic: Topic, new_topic: Callable[..., str]
) -> None:
    """Otherwise a tool that describes the group would request the end offsets of a topic that no longer exists."""
    kept = Topic(new_topic(), uuid.uuid4())
    for one in (topic, kept):
        assert connection.commit(group, one, 5) is ErrorCode.none
    admin = AdminClient({"bootstrap.servers": shared_cluster.bootstrap})
    admin.delete_topics([topic.name])[topic.name].result(20)
    until(lambda: [t.name for t in connection.fetch(group, None)[1]] == [kept.name], "the offsets of the topic go")


def test_delete_offsets(connection: Connection, group: str, topic: Topic) -> None:
    connection.commit(group, topic, 5)
    key = Api.OFFSET_DELETE
    part = connection.part(key, 0, "OffsetDeleteRequestPartition", partition_index=0)
    names = (topic.name, "no-such-topic")
    topics = tuple(connection.part(key, 0, "OffsetDeleteRequestTopic", name=name, partitions=(part,)) for name in names)
    response = connection.ask(key, 0, "OffsetDelete", group_id=group, topics=topics)
    assert response.error_code is ErrorCode.none
    errors = {answered.name: answered.partitions[0].error_code for answered in response.topics}
    assert errors == {topic.name: ErrorCode.none, "no-such-topic": ErrorCode.unknown_topic_or_partition}
    assert connection.fetch(group, [topic])[1][0].partitions[0].committed_offset == -1
    response = connection.ask(key, 0, "OffsetDelete", group_id="nobody", topics=topics)
    assert response.error_code is ErrorCode.group_id_not_found


@each_version(Api.LIST_GROUPS)
def test_list(connection: Connection, shared_cluster: Any, group: str, topic: Topic, version: int) -> None:
    connection.enter(group)
    connection.commit(f"{group}-tool", topic, 1)
    listed = []
    for address in shared_cluster.addresses:
        each = Connection(address)
        response = each.ask(Api.LIST_GROUPS, version, "ListGroups", states_filter=(), types_filter=())
        assert response.error_code is ErrorCode.none
        listed += [found for found in response.groups if found.group_id.startswith(group)]
        each.close()
    found = {one.group_id: one for one in listed}
    assert len(found) == len(listed) == 2
    assert found[group].protocol_type == "consumer"
    assert getattr(found[group], "group_state", "Stable") == "Stable"
    assert getattr(found[group], "group_type", "classic") == "classic"
    assert found[f"{group}-tool"].protocol_type == ""


@each_version(Api.DESCRIBE_GROUPS)
def test_describe(connection: Connection, group: str, version: int) -> None:
    member, _ = connection.enter(group)
    response = connection.ask(
        Api.DESCRIBE_GROUPS,
        version,
        "DescribeGroups",
        groups=(group, "nobody"),
        include_authorized_operations=True,
    )
    described, nobody = response.groups
    assert (described.group_id, described.group_state, described.protocol_data) == (group, "Stable", "range")
    (found,) = described.members
    assert (found.member_id, found.client_id, found.client_host) == (member, "tester", "/127.0.0.1")
    assert (found.member_metadata, found.member_assignment) == (RANGE_METADATA, b"all")
    assert getattr(described, "authorized_operations", 3400) == 3400
    assert nobody.group_state == "Dead"
    assert nobody.error_code is (ErrorCode.group_id_not_found if version >= 6 else ErrorCode.none)


@each_version(Api.DELETE_GROUPS)
def test_delete(connection: Connection, group: str, topic: Topic, version: int) -> None:
    member, _ = connection.enter(group)
    connection.commit(f"{group}-tool", topic, 1)

    def delete(*names: str) -> dict[str, ErrorCode]:
        response = connection.ask(Api.DELETE_GROUPS, version, "DeleteGroups", groups_names=names)
        return {result.group_id: result.error_code for result in response.results}

    assert delete(group, f"{group}-tool", "nobody") == {
        group: ErrorCode.non_empty_group,
        f"{group}-tool": ErrorCode.none,
        "nobody": ErrorCode.group_id_not_found,
    }
    connection.leave(group, member)
    assert delete(group) == {group: ErrorCode.none}


def test_a_refused_deletion_says_why(connection: Connection, group: str) -> None:
    member, _ = connection.enter(group)
    [result] = connection.ask(Api.DELETE_GROUPS, 3, "DeleteGroups", groups_names=(group,)).results
    assert result.error_message == "The group has members: stop them first."
    connection.leave(group, member)
    [result] = connection.ask(Api.DELETE_GROUPS, 3, "DeleteGroups", groups_names=(group,)).results
    assert result.error_message is None


def new_producer(connection: Connection, name: str) -> dict[str, Any]:
    """Initialise a transactional id, and return the fields that identify its producer."""
    transaction = {"transactional_id": name}

    def begun() -> Any:
        new = {"transaction_timeout": ms(60_000), "producer_id": -1, "producer_epoch": -1}
        answer = connection.ask(Api.INIT_PRODUCER_ID, 5, "InitProducerId", **transaction, **new)
        return answer if answer.error_code is ErrorCode.none else None

    connection.ask(10, 6, "FindCoordinator", key_type=1, coordinator_keys=(name,))
    producer = until(begun, "the coordinator of transactions is there")
    return transaction | {"producer_id": producer.producer_id, "producer_epoch": producer.producer_epoch}


@pytest.mark.parametrize(
    ("version", "missing", "unknown"),
    [
        (5, ErrorCode.illegal_generation, ErrorCode.unknown_topic_or_partition),
        (6, ErrorCode.group_id_not_found, ErrorCode.unknown_topic_id),
    ],
)
def test_a_transaction_commits_offsets(
    connection: Connection, group: str, topic: Topic, version: int, missing: ErrorCode, unknown: ErrorCode
) -> None:
    """KIP-1319: since version 6 topics have ids, and the errors are those of OffsetCommit."""
    key = Api.TXN_OFFSET_COMMIT
    transaction = new_producer(connection, group)

    def commit(name: str, topic_id: uuid.UUID, generation: int = -1, to: str = group) -> ErrorCode:
        part = connection.part(
            key,
            version,
            "TxnOffsetCommitRequestPartition",
            partition_index=0,
            committed_offset=7,
            committed_metadata=None,
        )
        named = {"name": name, "topic_id": topic_id, "partitions": (part,)}
        answer = connection.ask(
            key,
            version,
            "TxnOffsetCommit",
            **transaction,
            group_id=to,
            generation_id_or_member_epoch=generation,
            topics=(connection.part(key, version, "TxnOffsetCommitRequestTopic", **named),),
        )
        code: ErrorCode = answer.topics[0].partitions[0].error_code
        return code

    assert commit(topic.name, topic.id) is ErrorCode.none
    assert commit(topic.name, topic.id, generation=3, to=f"{group}-gone") is missing
    assert commit("nowhere", uuid.uuid4()) is unknown
    assert connection.ask(Api.END_TXN, 5, "EndTxn", **transaction, committed=True).error_code is ErrorCode.none
    assert_eventually(
        lambda: connection.fetch(group, [topic])[1][0].partitions[0].committed_offset == 7, "it is committed"
    )


def test_clients_do_not_write_to_the_coordinators_topic(connection: Connection) -> None:
    batch = encode_batch([Record(key=b"\x00\x01garbage", value=b"")])
    part = connection.part(PRODUCE, 9, "PartitionProduceData", index=0, records=batch)
    topic = connection.part(PRODUCE, 9, "TopicProduceData", name="__consumer_offsets", partition_data=(part,))
    response = connection.ask(PRODUCE, 9, "Produce", acks=-1, timeout=ms(5_000), topic_data=(topic,))
    error = response.responses[0].partition_responses[0].error_code
    assert error is ErrorCode.invalid_topic_exception


def test_commits_on_one_connection_keep_their_order(connection: Connection, group: str, topic: Topic) -> None:
    key = Api.OFFSET_COMMIT
    for offset in range(200):
        part = connection.part(
            key, 9, "OffsetCommitRequestPartition", partition_index=0, committed_offset=offset, committed_metadata=None
        )
        asked = connection.part(key, 9, "OffsetCommitRequestTopic", name=topic.name, partitions=(part,))
        connection.send(key, 9, "OffsetCommit", group_id=group, member_id="", topics=(asked,))
    for _ in range(200):
        assert connection.receive(key, 9).topics[0].partitions[0].error_code is ErrorCode.none
    assert connection.fetch(group, [topic])[1][0].partitions[0].committed_offset == 199


def wait_for(ask: Callable[[], ErrorCode]) -> ErrorCode:
    """Send a request and retry it, as clients do, until the coordinator is available."""
    while (code := ask()) in (*ON_ITS_WAY, ErrorCode.rebalance_in_progress):
        pass
    return code


@pytest.mark.parametrize("ending", ["kill_leader", "restart_leader"])
def test_members_stay_when_their_coordinator_moves(cluster: Any, make_topic: Any, ending: str) -> None:
    name = make_topic(cluster)(1)
    connection = Connection(cluster.bootstrap)
    await_coordinators(connection)
    topic = Topic(name, uuid.uuid4())
    wait_for(lambda: connection.commit("tool", topic, 1))
    members = {f"group-{number}": connection.enter(f"group-{number}") for number in range(8)}
    for offset, (group_id, (member, generation)) in enumerate(members.items()):
        own = {"generation_id_or_member_epoch": generation, "member_id": member}
        assert connection.commit(group_id, topic, offset, **own) is ErrorCode.none
    for leader_id in cluster.leader_ids:
        getattr(cluster, ending)(leader_id)
    for offset, (group_id, (member, generation)) in enumerate(members.items()):
        values = {"group_id": group_id, "generation_id": generation, "member_id": member}
        code = wait_for(lambda values=values: connection.ask(Api.HEARTBEAT, 4, "Heartbeat", **values).error_code)
        assert code is ErrorCode.none
        assert wait_for(lambda group_id=group_id: connection.fetch(group_id, [topic])[0]) is ErrorCode.none
        assert connection.fetch(group_id, [topic])[1][0].partitions[0].committed_offset == offset
        assert connection.sync(group_id, member, generation, b"").assignment == b"all"
    connection.close()


def beat(connection: Connection, group: str, member: str, epoch: int, version: int = 1, **values: Any) -> Any:
    defaults = {"subscribed_topic_names": None, "topic_partitions": None}
    asked = {"group_id": group, "member_id": member, "member_epoch": epoch, **defaults, **values}
    return connection.ask(Api.CONSUMER_GROUP_HEARTBEAT, version, "ConsumerGroupHeartbeat", **asked)


@each_version(Api.CONSUMER_GROUP_HEARTBEAT)
def test_a_member_of_a_consumer_group(connection: Connection, topic: Topic, group: str, version: int) -> None:
    full = {"rebalance_timeout": ms(20_000), "subscribed_topic_names": (topic.name,), "topic_partitions": ()}
    nameless = beat(connection, group, "", 0, version, **full)
    if version:
        assert nameless.error_code is ErrorCode.invalid_request
        assert nameless.error_message == "MemberId can't be empty."
        nameless = beat(connection, group, "me", 0, version, **full)
    assert (nameless.error_code, nameless.member_epoch) == (ErrorCode.none, 2)
    (assigned,) = nameless.assignment.topic_partitions
    assert (assigned.topic_id, assigned.partitions) == (topic.id, (0, 1))
    steady = beat(connection, group, nameless.member_id, 2, version)
    assert (steady.error_code, steady.assignment) == (ErrorCode.none, None)
    assert beat(connection, group, nameless.member_id, 5, version).error_code is ErrorCode.fenced_member_epoch
    assert beat(connection, group, nameless.member_id, -1, version).member_epoch == -1


@each_version(Api.CONSUMER_GROUP_DESCRIBE)
def test_describe_consumer_groups(connection: Connection, topic: Topic, group: str, version: int) -> None:
    def describe() -> Any:
        asked = {"group_ids": (group,), "include_authorized_operations": True}
        return connection.ask(Api.CONSUMER_GROUP_DESCRIBE, version, "ConsumerGroupDescribe", **asked).groups[0]

    assert describe().error_code is ErrorCode.group_id_not_found
    beat(
        connection,
        group,
        "me",
        0,
        rack_id="eu-1a",
        rebalance_timeout=ms(20_000),
        subscribed_topic_names=(topic.name,),
        topic_partitions=(),
    )
    described = describe()
    assert (described.group_state, described.assignor_name, described.group_epoch) == ("Stable", "uniform", 2)
    (member,) = described.members
    assert (member.member_id, member.rack_id, member.client_id) == ("me", "eu-1a", "tester")
    assert member.assignment == member.target_assignment
    assert [(part.topic_name, part.partitions) for part in member.assignment.topic_partitions] == [(topic.name, (0, 1))]
    assert getattr(member, "member_type", 1) == 1
    asked = {"groups": (group,), "include_authorized_operations": False}
    old = connection.ask(Api.DESCRIBE_GROUPS, 6, "DescribeGroups", **asked).groups[0]
    assert (old.error_code, old.error_message) == (
        ErrorCode.group_id_not_found,
        f"Group {group} is not a classic group.",
    )


@pytest.mark.parametrize(("version", "code"), [(3, ErrorCode.invalid_txn_state), (4, ErrorCode.transaction_abortable)])
def test_offsets_of_a_group_that_was_not_added_to_the_transaction(
    connection: Connection, group: str, topic: Topic, version: int, code: ErrorCode
) -> None:
    key, producer = Api.TXN_OFFSET_COMMIT, new_producer(connection, group)
    offset = {"partition_index": 0, "committed_offset": 7, "committed_metadata": None}
    part = connection.part(key, version, "TxnOffsetCommitRequestPartition", **offset)
    asked = connection.part(key, version, "TxnOffsetCommitRequestTopic", name=topic.name, partitions=(part,))
    answer = connection.ask(key, version, "TxnOffsetCommit", **producer, group_id=group, topics=(asked,))
    assert answer.topics[0].partitions[0].error_code is code
