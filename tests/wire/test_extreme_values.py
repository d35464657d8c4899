"""Settings, requests and records at the bounds of Java's integers get a response, and no role logs an exception."""

import socket
from contextlib import suppress
from dataclasses import replace

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from kio.schema.errors import ErrorCode

from raylog.cli.main import run
from raylog.client.cluster import Cluster
from raylog.client.connection import ask, ask_all
from raylog.gateway.handlers.common import produce_intake
from raylog.model.errors import InvalidError
from raylog.model.security import ListenerSecurity
from raylog.model.settings.broker_config_keys import BROKER_CONFIGS
from raylog.model.settings.topic_config import TOPIC_CONFIGS
from raylog.protocol.batches.records import Record, encode_batch
from raylog.protocol.messages import request_of
from raylog.protocol.schema import shapes
from raylog.protocol.values import ms, ms64
from raylog.protocol.wire import api_name, decode_response, encode_request, request_schema
from tests.harness.cluster import PATIENCE_S
from tests.harness.damaged_batches import unvalidated
from tests.harness.log_reader import whole_log
from tests.harness.transactions import transactional, wait_for_markers

pytestmark = pytest.mark.long

LONG_MAX, INT_MAX = 2**63 - 1, 2**31 - 1


def client_of(cluster):
    return Cluster(bootstrap=cluster.bootstrap, timeout_s=PATIENCE_S)


def highest(keys, suffixes=(".ms", ".seconds", ".minutes", ".hours", ".bytes")):
    """Return the times and sizes that accept Java's maximum, each with that value."""
    found = {}
    for key in keys.values():
        for value in (INT_MAX, LONG_MAX) if key.name.endswith(suffixes) and (key.dynamic or key.at_start) else ():
            with suppress(InvalidError):
                key.parse(str(value))
                found[key.name] = str(value)
    return found


def maintain(cluster, topic):
    """Flush, restart the topic's leader, and run its retention and compaction."""
    leader_id = cluster.leader_of(topic, 0)
    cluster.run(cluster.leader(leader_id)._parts.flush.flusher.flush())
    cluster.restart_leader(leader_id)
    parts = cluster.leader(leader_id)._parts
    cluster.run(parts.maintenance.retention.enforce())
    cluster.run(parts.maintenance.compaction.run_due_jobs())
    cluster.run(parts.checkpoints.write())


def test_a_cluster_works_with_its_times_and_sizes_at_javas_maximum(make_cluster, tmp_path):
    delays_members = ("group.min.", "group.initial.", "group.consumer.", "group.share.", "group.streams.")
    configs = {name: value for name, value in highest(BROKER_CONFIGS).items() if not name.startswith(delays_members)}
    assert configs["log.retention.ms"] == str(LONG_MAX) and configs["offsets.retention.minutes"] == str(INT_MAX)
    cluster = make_cluster(broker_configs=configs)
    assert not cluster.create_topic("kept", 1, highest(TOPIC_CONFIGS) | {"cleanup.policy": "compact,delete"}).error_code
    producer = transactional(cluster.bootstrap, **{"transaction.timeout.ms": INT_MAX - 100})  # librdkafka adds 100
    producer.begin_transaction()
    producer.produce("kept", None, b"key", timestamp=LONG_MAX)
    producer.commit_transaction(PATIENCE_S)
    wait_for_markers(cluster.bootstrap)
    maintain(cluster, "kept")
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "all", "auto.offset.reset": "earliest"})
    consumer.subscribe(["kept"])
    assert consumer.poll(PATIENCE_S).timestamp()[1] == LONG_MAX
    consumer.commit(asynchronous=False)
    consumer.close()
    for command in ["topics", "describe", "kept"], ["groups", "describe", "all"], ["status"]:
        assert run([*command, "-b", cluster.bootstrap]) == 0


def test_a_session_may_last_for_javas_maximum(make_cluster):
    configs = {"connections.max.reauth.ms": str(LONG_MAX), "allow.everyone.if.no.acl.found": "true"}
    cluster = make_cluster(security=ListenerSecurity(sasl=True), broker_configs=configs)
    cluster.add_user("ann", "secret")
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512"}
    login |= {"sasl.username": "ann", "sasl.password": "secret"}
    assert ask(replace(client_of(cluster), properties=login), 3, 4, topics=[]).brokers
    assert Producer({"bootstrap.servers": cluster.bootstrap, **login}).list_topics(timeout=PATIENCE_S).brokers


def test_an_offset_may_be_retained_for_javas_maximum(shared_cluster, new_topic):
    topic, placeholder = new_topic(), 0x1122334455
    consumer = Consumer({"bootstrap.servers": shared_cluster.bootstrap, "group.id": "for ever"})
    consumer.commit(offsets=[TopicPartition(topic, 0, 1)], asynchronous=False)
    topics = [{"name": topic, "partitions": [{"partition_index": 0, "committed_offset": 7, "committed_metadata": ""}]}]
    request = request_of(8, 2, group_id="for ever", member_id="", retention_time=ms64(placeholder), topics=topics)
    frame = b"".join(encode_request(request, correlation_id=1, client_id="old"))
    with socket.create_connection(shared_cluster.addresses[0].split(":"), PATIENCE_S) as connection:
        connection.sendall(frame.replace(placeholder.to_bytes(8), LONG_MAX.to_bytes(8)))
        with connection.makefile("rb") as stream:
            _, response = decode_response(8, 2, stream.read(int.from_bytes(stream.read(4))))
    assert not response.topics[0].partitions[0].error_code
    assert consumer.committed([TopicPartition(topic, 0)], PATIENCE_S)[0].offset == 7
    consumer.close()


def send(cluster, topic, batch):
    data = [{"name": topic, "partition_data": [{"index": 0, "records": batch}]}]
    response = ask(client_of(cluster), 0, 9, acks=-1, timeout=ms(30_000), topic_data=data)
    return response.responses[0].partition_responses[0].error_code


def look_up(cluster, topic, time_ms):
    topics = [{"name": topic, "partitions": [{"partition_index": 0, "timestamp": time_ms}]}]
    (found,) = ask(client_of(cluster), 2, 7, replica_id=-1, isolation_level=0, topics=topics).topics[0].partitions
    assert not found.error_code
    return found.offset, found.timestamp


@pytest.mark.parametrize("times", [(0, LONG_MAX), (LONG_MAX, -1, 5)])
def test_the_highest_possible_timestamp_is_read_and_found(shared_cluster, new_topic, times):
    topic = new_topic(message_timestamp_after_max_ms=str(LONG_MAX))
    assert not send(shared_cluster, topic, encode_batch([Record(value=b"v", timestamp_ms=each) for each in times]))
    maintain(shared_cluster, topic)
    assert tuple(each.timestamp()[1] for each in whole_log(shared_cluster.bootstrap, topic, [0])) == times
    for time_ms in -3, 6, max(times):
        assert look_up(shared_cluster, topic, time_ms) == (times.index(max(times)), max(times))


def test_a_stored_timestamp_that_overflows_wraps_around_and_then_expires(shared_cluster, new_topic, monkeypatch):
    """A gateway rejects such a batch, but releases up to 0.6.0 could store it."""
    topic, recent_ms = new_topic(retention_ms="60000"), shared_cluster.clock.wall_ms() - 100_000
    times = recent_ms - 1, recent_ms - 1, -LONG_MAX, recent_ms
    batch = encode_batch([Record(value=b"v", timestamp_ms=each) for each in times])
    assert send(shared_cluster, topic, batch) is ErrorCode.invalid_record
    monkeypatch.setattr(produce_intake, "validate_records", unvalidated)
    assert not send(shared_cluster, topic, batch)
    assert look_up(shared_cluster, topic, -3) == look_up(shared_cluster, topic, recent_ms) == (3, recent_ms)
    maintain(shared_cluster, topic)
    assert look_up(shared_cluster, topic, -2) == (4, -1)


def test_a_batch_without_timestamps_does_not_hide_the_newest_record(shared_cluster, new_topic):
    topic = new_topic(raylog_wal="object", retention_ms="-1")
    for time_ms in 5, 9, -1, 7, -1:
        assert not send(shared_cluster, topic, encode_batch([Record(value=b"v", timestamp_ms=time_ms)]))
    assert look_up(shared_cluster, topic, -3) == (1, 9)


BOUNDS = {f"int{bits}": (-(2 ** (bits - 1)), 2 ** (bits - 1) - 1) for bits in (8, 16, 32, 64)}
BOUNDS["timedelta_i32"] = tuple(map(ms, BOUNDS["int32"]))
BOUNDS["string"] = ("x" * 32_767,)
USUAL = {"acks": -1, "session_timeout": ms(10_000), "member_id": "", "replica_id": -1, "min_bytes": 0}
USUAL |= {"max_wait": ms(0), "max_bytes": 1000, "partition_max_bytes": 1000, "resource_type": 2, "assignments": ()}
USUAL |= {"num_partitions": 1, "replication_factor": 1, "configs": (), "topic_partitions": ()}
USUAL |= {"records": encode_batch([Record(value=b"v")])}


def usual(schema, name, topic_id):
    """Return a plausible request or structure, whose arrays have one element."""
    values = {}
    for shape in shapes(schema):
        by_kind = {"string": name, "uuid": topic_id, "timedelta_i32": ms(5000)}
        one = usual(shape.entity, name, topic_id) if shape.entity else by_kind.get(shape.kind)
        if shape.is_array:
            one = (one or 0,)
        elif one is None or (shape.is_nullable and shape.empty is None and shape.kind != "uuid"):
            one = shape.empty
        values[shape.name] = USUAL.get(shape.name, one)
    if "member_epoch" in values and "member_id" in values:
        values["member_id"] = "member"
    return schema(**values)


def extremes(entity):
    """Yield the name of each field, with copies of the request or structure in which that field is at a bound."""
    for shape in shapes(type(entity)):
        found = [(shape.name, bound) for bound in BOUNDS.get(shape.kind, ())]
        if shape.entity and (inner := getattr(entity, shape.name)):
            found = extremes(inner[0] if shape.is_array else inner)
        for name, value in found:
            yield name, replace(entity, **{shape.name: (value,) if shape.is_array else value})


def test_every_api_responds_with_any_one_field_at_a_bound(cluster):
    client, count = client_of(cluster), 0
    for key_type in 0, 1:
        ask(client, 10, 2, key="creates the coordinators' topic", key_type=key_type)
    for api in ask(client, 18, 0).api_keys:
        name = api_name(api.api_key)
        oldest = 3 if name == "Produce" else api.min_version
        for version in () if name.startswith("Sasl") or name == "CreateAcls" else {oldest, api.max_version}:
            topic_id = cluster.create_topic(f"{name}-{version}", 1, {}).topic_id
            for field, request in extremes(usual(request_schema(api.api_key, version), f"{name}-{version}", topic_id)):
                if name == "JoinGroup" and field != "group_id":  # a second member would wait for the first
                    request = replace(request, group_id=f"group-{count}")
                count += len(ask_all(client, cluster.addresses[0], [request]))
    assert count > 500
    for leader_id in cluster.leader_ids:
        cluster.restart_leader(leader_id)
