"""The audit log, as real clients cause and read it."""

import asyncio
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from itertools import count, takewhile
from unittest.mock import patch

import pytest
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from kio.schema.errors import ErrorCode

from raylog.cli.main import run
from raylog.client.cluster import Cluster
from raylog.client.connection import ask_all
from raylog.controller.controller import Controller
from raylog.gateway.audit.apis import RECORDED
from raylog.gateway.audit.writer import AuditWriter
from raylog.gateway.handlers import served_apis
from raylog.model.admin import NODE_RESOURCE, PAST_RESOURCE
from raylog.model.audit import AUDIT_TOPIC
from raylog.model.errors import RaylogError, RetryError
from raylog.model.limits import Limits
from raylog.model.limits.gateway import GatewayLimits
from raylog.model.links import LINK_RESOURCE
from raylog.model.security import ListenerSecurity
from raylog.protocol.error_codes import error_codes
from raylog.protocol.refusals import response_with
from raylog.protocol.schema import shapes
from raylog.protocol.wire import request_schema
from tests.harness.cluster import PATIENCE_S, running
from tests.harness.load import assert_eventually, until
from tests.harness.standby import OFTEN, promote

pytestmark = pytest.mark.long

ENABLED = {"raylog.audit.enable": "true"}
SECURED = {
    "security": ListenerSecurity(sasl=True),
    "broker_configs": ENABLED | {"super.users": "User:root"},
}
PASSWORD = "hunter2"


def credentials(cluster, user="root", password=PASSWORD):
    if not cluster.security.sasl:
        return {}
    login = {"sasl.username": user, "sasl.password": password}
    return {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256", **login}


def settings(cluster, *login):
    return {"bootstrap.servers": cluster.bootstrap, "client.id": "tool", "log_level": 0, **credentials(cluster, *login)}


def with_users(cluster):
    for user in ("root", "eve"):
        cluster.add_user(user, PASSWORD)
    until(lambda: ("eve", "SCRAM-SHA-256") in routes(cluster).table.scram_credentials, "the gateway has the users")
    return cluster


def routes(cluster):
    return cluster.gateway()._leaders.routes.index


def administer(cluster, call, *args, **options):
    admin = AdminClient(settings(cluster))
    return [each.result(PATIENCE_S) for each in getattr(admin, call)(*args, **options).values()]


def create(cluster, *names):
    administer(cluster, "create_topics", [NewTopic(name, 1) for name in names])


def build(entity_type, values):
    def field(name, value):
        if isinstance(value, dict):
            return build(next(shape.entity for shape in shapes(entity_type) if shape.name == name), value)
        return tuple(field(name, one) for one in value) if isinstance(value, list) else value

    return response_with(entity_type, ErrorCode.none, **{name: field(name, value) for name, value in values.items()})


def send(cluster, name, values, *login, times=1):
    """Send a request without retries, and return the names of the errors in the last response."""
    api = next(api for api in served_apis().values() if api.name == name)
    request = build(request_schema(api.key, min(api.max_version, 9)), values)
    client = Cluster(bootstrap=cluster.bootstrap, timeout_s=PATIENCE_S, properties=credentials(cluster, *login))
    return {code.name.upper() for code in error_codes(ask_all(client, cluster.bootstrap, [request] * times)[-1])}


def read(cluster, action=None, name=None):
    """Return the records that the first gateway has accepted so far, without duplicates."""
    assert cluster.run(cluster.gateway()._audit.writer.flush(PATIENCE_S))
    own = {"group.id": "auditor", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 5}
    consumer = Consumer(settings(cluster) | own)
    consumer.assign([TopicPartition(AUDIT_TOPIC, 0, 0)])
    values = {}
    while not (message := consumer.poll(PATIENCE_S)).error():
        assert PASSWORD.encode() not in message.value()
        values[message.value()] = json.loads(message.value())
    consumer.close()
    assert message.error().code() == KafkaError._PARTITION_EOF
    return [one for one in values.values() if action in (None, one["action"]) and name in (None, name_of(one))]


def name_of(record):
    return record["resource"]["name"]


def results(records):
    return [record["result"] for record in records]


def config(kind, resource, name, value):
    configs = [{"name": name, "value": value}]
    return {"resources": [{"resource_type": kind, "resource_name": resource, "configs": configs}]}


def new_topic(name):
    return {"topics": [{"name": name, "num_partitions": 1, "replication_factor": 1}]}


def marker(topic):
    return {"markers": [{"producer_id": 7, "topics": [{"name": topic, "partition_indexes": [0]}]}]}


def acl(topic, operation=3):
    resource = {"resource_type": 2, "resource_name": topic, "resource_pattern_type": 3}
    return {
        "creations": [resource | {"principal": "User:eve", "host": "*", "operation": operation, "permission_type": 3}]
    }


def end_interval(cluster):
    async def end():
        cluster.gateway()._audit._end_interval()

    cluster.run(end())


@contextmanager
def outage():
    with patch.object(AuditWriter, "_append", side_effect=RetryError("The leader is unavailable.")):
        yield


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    limits = Limits(gateway=GatewayLimits(audit_interval_s=3600))
    with running(tmp_path_factory.mktemp("audited"), limits=limits, **SECURED) as cluster:
        yield with_users(cluster)


FIRST = [{"name": "t", "partitions": [{"partition_index": 0}]}]
ACL_FILTER = dict.fromkeys(("resource_type_filter", "pattern_type_filter", "operation", "permission_type"), 1) | {
    "resource_name_filter": "t", "principal_filter": None, "host_filter": None,
}  # fmt: skip
USER = {"name": "bob", "mechanism": 1, "iterations": 4096, "salt": b"hunter2", "salted_password": b"hunter2." * 4}
QUOTA = {
    "entity": [{"entity_type": "user", "entity_name": "bob"}],
    "ops": [{"key": "producer_byte_rate", "value": 9.0}],
}
ALTER = "IncrementalAlterConfigs"
CHANGES = [
    ("CreatePartitions", {"topics": [{"name": "t", "count": 2, "assignments": None}]}, "topic t", '"partitions": 2'),
    ("CreateTopics", new_topic("u"), "topic u", '"partitions": 1'),
    ("AlterConfigs", config(2, "t", "retention.ms", "99999"), "topic t", '"retention.ms": "99999"'),
    (ALTER, config(4, "", "ssl.key.password", PASSWORD), "broker ", "ssl.key.password"),
    (ALTER, config(32, "g", "share.auto.offset.reset", "earliest"), "group g", "earliest"),
    (ALTER, config(LINK_RESOURCE, "old", "create", '{"settings": {"sasl.password": "hunter2"}}'), "link old", "sasl."),
    (ALTER, config(NODE_RESOURCE, "node-0", "drain", "true"), "node node-0", '"drain": "true"'),
    (ALTER, config(PAST_RESOURCE, "gone", "restore", '{"as": "t"}'), "topic gone", '"restore": {"as": "t"}'),
    ("DeleteRecords", {"topics": FIRST}, "topic t", '"before_offsets": {"0": 0}'),
    ("AlterPartitionReassignments", {"topics": FIRST}, "topic t", "replicas"),
    ("ElectLeaders", {"topic_partitions": [{"topic": "t", "partitions": [0]}]}, "cluster kafka-cluster", '"t": [0]'),
    ("CreateAcls", acl("t"), "acl User:eve", '"operation": "read"'),
    ("DeleteAcls", {"filters": [ACL_FILTER]}, "acl *", '"deleted": [{"permission": "allow", "principal": "User:eve"'),
    ("AlterUserScramCredentials", {"upsertions": [USER]}, "user bob", '{"set": ["SCRAM-SHA-256"]}'),
    ("AlterClientQuotas", {"entries": [QUOTA]}, "quota user=bob", '"producer_byte_rate": 9'),
    ("OffsetCommit", {"group_id": "g", "topics": FIRST}, "group g", '"t": {"0": -1}'),
    ("OffsetDelete", {"group_id": "g", "topics": FIRST}, "group g", '"t": [0]'),
    ("LeaveGroup", {"group_id": "g", "members": [{"group_instance_id": "pod-1"}]}, "group g", "pod-1"),
    ("DeleteGroups", {"groups_names": ["g"]}, "group g", "{}"),
    (
        "AlterShareGroupOffsets",
        {"group_id": "s", "topics": [{"topic_name": "t", "partitions": [{}]}]},
        "group s",
        '"t"',
    ),
    ("DeleteShareGroupOffsets", {"group_id": "s", "topics": [{"topic_name": "t"}]}, "group s", '["t"]'),
    ("InitProducerId", {"transactional_id": "x"}, "transactional_id x", "{}"),
    ("WriteTxnMarkers", marker("t"), "producer 7", '"abort": {"t": [0]}'),
    ("DeleteTopics", {"topics": [{"name": "u"}]}, "topic u", "{}"),
    (
        "StreamsGroupHeartbeat",
        {"group_id": "app", "topology": {"subtopologies": [{"state_changelog_topics": [{"name": "c"}]}]}},
        "group app",
        '["c"]',
    ),
]
"""A request for each kind of change, with the resource and a part of the details that its record must have."""


def test_every_kind_of_change_is_recorded_with_its_result(secured):
    assert {name for name, *_ in CHANGES} == RECORDED.keys()
    create(secured, "t")
    before = len(read(secured))
    errors = [send(secured, name, values) for name, values, *_ in CHANGES]
    records = [one for one in read(secured)[before:] if one["result"] != "attempt"]
    for (name, _, resource, details), codes, record in zip(CHANGES, errors, records, strict=True):
        assert (record["action"], " ".join(record["resource"].values())) == (name, resource)
        assert details in json.dumps(record["details"])
        assert (set(record["errors"]), record["result"] == "success") == (codes, not codes), record


def test_a_record_says_who_changed_what_from_where(secured):
    administer(secured, "create_topics", [NewTopic("orders", 1)], validate_only=True)
    create(secured, "orders")
    with pytest.raises(KafkaException, match="TOPIC_ALREADY_EXISTS"):
        create(secured, "orders", "other")
    attempt, success, _, failure = read(secured, "CreateTopics", "orders")
    assert results([attempt, success, failure]) == ["attempt", "success", "failure"]
    assert attempt["id"] == success["id"] != failure["id"]
    assert (success["principal"], success["client"]["host"], success["client"]["id"]) == (
        "User:root",
        "127.0.0.1",
        "tool",
    )
    assert results(read(secured, name="other")) == ["attempt", "success"]


def test_auto_creation_and_offset_resets_are_recorded_but_members_commits_are_not(secured):
    producer = Producer(settings(secured))
    producer.produce("automatic", b"x")
    assert producer.flush(PATIENCE_S) == 0
    member = Consumer(settings(secured) | {"group.id": "billing", "auto.offset.reset": "earliest"})
    member.subscribe(["automatic"])
    member.commit(member.poll(PATIENCE_S), asynchronous=False)
    member.close()
    reset = ConsumerGroupTopicPartitions("billing", [TopicPartition("automatic", 0, 0)])
    administer(secured, "alter_consumer_group_offsets", [reset])
    assert "success" in results(read(secured, "AutoCreateTopics", "automatic"))
    assert [one["details"] for one in read(secured, "OffsetCommit", "billing")] == [
        {"offsets": {"automatic": {"0": 0}}}
    ]


def test_even_a_super_user_cannot_tamper_with_the_log(secured):
    before = read(secured)
    for name, values, error in [
        (
            "Produce",
            {"acks": 1, "topic_data": [{"name": AUDIT_TOPIC, "partition_data": [{}]}]},
            "INVALID_TOPIC_EXCEPTION",
        ),
        ("DeleteTopics", {"topics": [{"name": AUDIT_TOPIC}]}, "INVALID_REQUEST"),
        (
            "DeleteRecords",
            {"topics": [{"name": AUDIT_TOPIC, "partitions": [{"offset": -1}]}]},
            "INVALID_TOPIC_EXCEPTION",
        ),
        ("CreatePartitions", {"topics": [{"name": AUDIT_TOPIC, "count": 2}]}, "INVALID_PARTITIONS"),
        ("WriteTxnMarkers", marker(AUDIT_TOPIC), "POLICY_VIOLATION"),
        ("AlterConfigs", config(2, AUDIT_TOPIC, "raylog.wal", "file"), "POLICY_VIOLATION"),
        (ALTER, config(2, AUDIT_TOPIC, "retention.ms", "1"), "POLICY_VIOLATION"),
        (ALTER, config(4, "", "raylog.audit.enable", "false"), "INVALID_REQUEST"),
        (ALTER, config(4, "", "raylog.audit.retention.ms", "1"), "INVALID_REQUEST"),
    ]:
        assert send(secured, name, values) == {error}, name
    after = read(secured)
    assert after[: len(before)] == before
    assert results(after[len(before) :]).count("failure") == 8


def test_denials_and_failed_authentication_are_recorded(secured):
    produce = {"acks": 1, "topic_data": [{"name": "payroll", "partition_data": [{}]}]}
    send(secured, "Produce", produce, "eve")
    send(secured, "Heartbeat", {"group_id": "hr"}, "eve")
    send(secured, ALTER, config(NODE_RESOURCE, "node-0", "drain", "true"), "eve")
    for values, login in [
        ({"acks": 0, "topic_data": [{"name": "quiet"}]}, ["eve"]),
        (produce, ["eve", "wrong"]),
        (produce, [PASSWORD, "swapped"]),
    ]:
        with pytest.raises(RaylogError):
            send(secured, "Produce", values, *login)
    records = [one for one in read(secured) if one["client"] and one["principal"] != "User:root"]
    assert set(results(records)) == {"denied"}
    assert [(one["action"], one["principal"], name_of(one)) for one in records] == [
        ("Produce", "User:eve", "payroll"),
        ("Heartbeat", "User:eve", "hr"),
        (ALTER, "User:eve", "kafka-cluster"),
        ("Produce", "User:eve", "quiet"),
        ("Authenticate", "User:eve", "kafka-cluster"),
        ("Authenticate", None, "kafka-cluster"),
    ]


def test_reading_needs_an_acl_even_where_other_topics_are_open(make_cluster):
    configs = SECURED["broker_configs"] | {"allow.everyone.if.no.acl.found": "true"}
    cluster = with_users(make_cluster(security=SECURED["security"], broker_configs=configs))
    create(cluster, "open")
    fetch = {"topics": [{"topic": name, "partitions": [{}]} for name in ("open", AUDIT_TOPIC)]}
    until(lambda: send(cluster, "Fetch", fetch, "eve") == {"TOPIC_AUTHORIZATION_FAILED"}, "the open topic is served")
    assert read(cluster, "Fetch", AUDIT_TOPIC)
    assert not send(cluster, "CreateAcls", acl(AUDIT_TOPIC))
    assert not send(cluster, "Fetch", fetch, "eve")


def test_repeated_denials_are_counted(make_cluster):
    limits = Limits(gateway=GatewayLimits(audit_kinds_max=3, audit_interval_s=3600))
    cluster = with_users(make_cluster(limits=limits, **SECURED))
    send(cluster, "DeleteGroups", {"groups_names": ["same"]}, "eve", times=500)
    send(cluster, "DeleteGroups", {"groups_names": [f"g{number}" for number in range(100)]}, "eve")
    cluster.add_user("bob", PASSWORD)
    until(lambda: ("bob", "SCRAM-SHA-256") in routes(cluster).table.scram_credentials, "the gateway has the user")
    send(cluster, "DeleteGroups", {"groups_names": ["other"]}, "bob")
    end_interval(cluster)
    found = [(name_of(one), one.get("suppressed")) for one in read(cluster, "DeleteGroups")]
    assert found == [("same", None), ("g0", None), ("g1", None), ("other", None), ("same", 499)]
    counts = [one["details"] for one in read(cluster, "AuditSuppressed")]
    assert counts == [{"category": "Denials", "principal": "User:eve", "count": 98}]


@pytest.mark.parametrize("is_queue_full", [False, True])
def test_consumers_that_assign_their_partitions_do_not_hide_an_offset_reset(make_cluster, is_queue_full):
    sizes = {"audit_category_bytes_max": 120_000} if is_queue_full else {}
    cluster = make_cluster(broker_configs=ENABLED, limits=Limits(gateway=GatewayLimits(audit_interval_s=3600, **sizes)))
    create(cluster, "t")
    with ExitStack() as stack:
        # The consumers have the same user, host and client id as the operator's tool.
        consumers = [Consumer(settings(cluster) | {"group.id": f"app-{number}"}) for number in range(220)]
        pool = stack.enter_context(ThreadPoolExecutor(len(consumers)))
        stack.callback(lambda: list(pool.map(Consumer.close, consumers)))
        if is_queue_full:
            stack.enter_context(outage())

        def commit(offset):
            offsets = [TopicPartition("t", 0, offset)]
            list(pool.map(lambda consumer: consumer.commit(offsets=offsets, asynchronous=False), consumers))

        commit(1)
        end_interval(cluster)
        commit(2)
        reset = ConsumerGroupTopicPartitions("app-7", [TopicPartition("t", 0, 0)])
        administer(cluster, "alter_consumer_group_offsets", [reset])
        commit(3)
        end_interval(cluster)
    assert {"offsets": {"t": {"0": 0}}} in [one["details"] for one in read(cluster, "OffsetCommit", "app-7")]
    assert bool(read(cluster, "AuditDropped")) == is_queue_full


@pytest.mark.parametrize("restarts", [False, True])
def test_counts_are_written_when_the_interval_ends_or_the_gateway_shuts_down(make_cluster, restarts):
    limits = Limits(gateway=GatewayLimits(audit_interval_s=3600 if restarts else 0.2))
    cluster = with_users(make_cluster(limits=limits, **SECURED))
    send(cluster, "Heartbeat", {"group_id": "hr"}, "eve", times=100)
    if restarts:
        cluster.stop()
        cluster = make_cluster(seed=2, **SECURED)
    assert_eventually(lambda: sum(one.get("suppressed", 1) for one in read(cluster, "Heartbeat")) == 100, "all count")


def test_a_change_that_cannot_be_recorded_is_rejected_while_applications_continue(make_cluster):
    cluster = make_cluster(broker_configs=ENABLED, limits=Limits(gateway=GatewayLimits(audit_wait_s_max=0.05)))
    until(lambda: not send(cluster, "CreateTopics", new_topic("t")), "the topic exists")
    with outage():
        for name, values, *_ in CHANGES:
            if not RECORDED[name].is_routine:
                assert send(cluster, name, values) in ({"REQUEST_TIMED_OUT"}, {"COORDINATOR_NOT_AVAILABLE"}), name
        assert send(cluster, "Metadata", {"topics": [{"name": "automatic"}]}) == {"LEADER_NOT_AVAILABLE"}
        producer = Producer(settings(cluster) | {"enable.idempotence": True})
        producer.produce("t", b"x")
        assert producer.flush(PATIENCE_S) == 0
        until(lambda: not send(cluster, "OffsetCommit", {"group_id": "g", "topics": FIRST}), "the commit succeeds")
    assert results(read(cluster, "CreateTopics", "u")) == ["attempt", "failure"]
    assert not {"u", "automatic"} & routes(cluster).table.topics.keys()


@pytest.mark.parametrize("is_required", [True, False])
def test_a_full_queue(make_cluster, is_required):
    limits = Limits(gateway=GatewayLimits(audit_queue_bytes_max=4000, audit_interval_s=3600))
    cluster = make_cluster(broker_configs=ENABLED | {"raylog.audit.required": str(is_required).lower()}, limits=limits)
    topics = [new_topic(f"t{number}")["topics"][0] for number in range(30)]
    with outage():
        assert send(cluster, "CreateTopics", {"topics": topics}) == ({"REQUEST_TIMED_OUT"} if is_required else set())
    written = len(read(cluster, "CreateTopics"))
    end_interval(cluster)
    dropped = sum(one["details"]["count"] for one in read(cluster, "AuditDropped"))
    assert written < 30
    assert (
        written + dropped == sum(name[0] == "t" for name in routes(cluster).table.topics) == (0 if is_required else 30)
    )


def test_a_gateway_that_is_killed_during_a_change_leaves_the_attempt(make_cluster):
    cluster = make_cluster(broker_configs=ENABLED)
    create_topics, is_created = Controller.create_topics, threading.Event()

    async def hang_after_creating(*args, **options):
        await create_topics(*args, **options)
        is_created.set()
        await asyncio.Event().wait()

    admin = AdminClient(settings(cluster))
    with patch.object(Controller, "create_topics", hang_after_creating):
        admin.create_topics([NewTopic("orders", 1)])
        until(is_created.is_set, "the topic exists")
    with outage():  # a killed process writes nothing more
        cluster.kill_gateway()
    assert results(read(cluster, name="orders"))[0] == "attempt"
    assert "success" not in results(read(cluster, name="orders"))
    assert len(read(cluster, "AuditStarted")) == 2


@pytest.mark.parametrize("wal", ["file", "object"])
def test_no_change_goes_unrecorded_through_kills(make_cluster, wal):
    cluster = make_cluster(broker_configs=ENABLED, default_wal=wal)
    acknowledged, is_done = [], threading.Event()

    def change_groups(worker):
        for number in takewhile(lambda _: not is_done.is_set(), count()):
            with suppress(RaylogError):
                if not send(cluster, ALTER, config(32, f"{worker}-{number}", "share.auto.offset.reset", "earliest")):
                    acknowledged.append(f"{worker}-{number}")

    def advance():
        wanted = len(acknowledged) + 10
        until(lambda: len(acknowledged) >= wanted, "more changes succeed")

    with ThreadPoolExecutor() as pool:
        workers = pool.map(change_groups, range(3))
        try:
            for _ in range(3):
                advance()
                cluster.kill_leader(cluster.leader_of(AUDIT_TOPIC, 0))
                advance()
                cluster.kill_gateway()
            advance()
        finally:
            is_done.set()
        list(workers)
    records = read(cluster, ALTER)
    assert routes(cluster).table.group_configs.keys() <= {name_of(one) for one in records if one["result"] == "attempt"}
    assert set(acknowledged) <= {name_of(one) for one in records if one["result"] == "success"}


def test_only_the_operator_enables_configures_and_disables_the_log(cluster):
    def reconfigure(configs):
        cluster.broker_configs |= configs
        cluster.restart_controller()
        until(lambda: routes(cluster).table.static_broker_configs == cluster.broker_configs, "the settings apply")

    create(cluster, "before")
    assert send(cluster, "CreateTopics", new_topic(AUDIT_TOPIC)) == {"INVALID_TOPIC_EXCEPTION"}
    reconfigure(ENABLED)
    for name, value in {"log.retention.ms": "1", "log.retention.bytes": "1", "log.cleanup.policy": "compact"}.items():
        assert not send(cluster, ALTER, config(4, "", name, value))
    assert not send(cluster, ALTER, config(2, AUDIT_TOPIC, "raylog.wal", "object"))
    reconfigure({"raylog.audit.retention.ms": "-1"})
    own = routes(cluster).settings(routes(cluster).table.topics[AUDIT_TOPIC])
    assert (own.retention_ms, own.retention_bytes, own.compacted, own.wal) == (-1, -1, False, "object")
    create(cluster, "during")
    reconfigure({"raylog.audit.enable": "false"})
    create(cluster, "after")
    assert_eventually(lambda: read(cluster, "AuditStopped"), "the end is recorded")
    assert set(map(name_of, read(cluster, "CreateTopics"))) == {"during"}


def test_a_branch_inherits_the_log_and_a_standby_has_its_own(make_cluster, tmp_path):
    options = {"broker_configs": ENABLED, "default_wal": "object"}
    primary = make_cluster(**options)
    create(primary, "orders")
    assert run(["branch", "create", primary.store_url, str(tmp_path / "branch")]) == 0
    branch = make_cluster(tmp_path / "other", store_url=(tmp_path / "branch").as_uri(), seed=2, **options)
    create(branch, "trial")
    standby = make_cluster(tmp_path / "standby", follow=primary.store_url, limits=OFTEN, seed=3, **options)
    assert send(standby, "CreateTopics", new_topic("early")) == {"POLICY_VIOLATION"}
    assert promote(standby) == 0
    create(standby, "late")
    names = [set(map(name_of, read(cluster, "CreateTopics"))) for cluster in (primary, branch, standby)]
    assert names == [{"orders"}, {"orders", "trial"}, {"early", "late"}]
