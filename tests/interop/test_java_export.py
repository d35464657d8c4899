"""A cluster goes to Apache Kafka: the broker that starts on the exported folder has all that the cluster had, and goes
on."""

import json
import uuid
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from confluent_kafka import (
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaException,
    Producer,
    TopicCollection,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, ConfigResource, ConfigSource, NewTopic

from raylog.actors import batch_tasks
from raylog.cli.main import run
from raylog.client.cluster import Cluster
from raylog.client.connection import ask
from raylog.lab.command import raylog as run_raylog
from raylog.lab.servers.kafka_server import ExportedKafka, download
from raylog.model.ids import LeaderId, uuid_text
from raylog.model.limits import Limits
from raylog.model.limits.leader import CompactionLimits
from raylog.model.security import ListenerSecurity
from tests.harness.cluster import PATIENCE_S, InProcessCluster, running
from tests.harness.load import until
from tests.harness.log_reader import whole_log
from tests.harness.share_member import ShareMember
from tests.harness.transactions import transactional, wait_for_markers
from tests.wire.test_export import without_ray
from tests.wire.test_groups_in_copies import WAITING, committed, received, work

LIMITS = Limits(compaction=CompactionLimits(interval_s=3600.0, cleaning_bytes=1))
"""Logs are cleaned when the test says so."""
TOPICS = {"plain": 3, "payments": 2, "settings": 1, "shortened": 1, "empty": 2}
CONFIGS = {
    "plain": {"retention.ms": "-1", "raylog.wal": "file", "min.insync.replicas": "2"},
    "settings": {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0"},
    "shortened": {"retention.ms": "-1", "max.message.bytes": "2000000"},
}
GROUPS = {"readers": "plain", "payers": "payments", "empty-handed": "shortened", "modern": "plain"}
"""Each with the topic that it reads."""
KEYS = 10
DELETED = 70
DESCRIBE_QUOTAS = 48


@pytest.fixture(scope="module")
def raylog(tmp_path_factory: pytest.TempPathFactory) -> Iterator[InProcessCluster]:
    """Topics that plain, idempotent and transactional producers have written, one of them cleaned, one shortened, and
    three groups."""
    with running(
        tmp_path_factory.mktemp("raylog"), leaders_per_class=1, default_wal="object", limits=LIMITS
    ) as cluster:
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
        topics = [NewTopic(name, count, config=CONFIGS.get(name, {})) for name, count in TOPICS.items()]
        for created in admin.create_topics(topics).values():
            created.result(PATIENCE_S)
        write_plain(cluster.bootstrap, "plain", range(1000))
        write_plain(cluster.bootstrap, "shortened", range(100), **{"enable.idempotence": True})
        (deleted,) = admin.delete_records([TopicPartition("shortened", 0, DELETED)]).values()
        deleted.result(PATIENCE_S)
        write_transactions(cluster.bootstrap, "payments", keys=1000)
        for name in ("first", "second", "writer"):  # leaves empty batches, and markers with a delete horizon
            write_transactions(cluster.bootstrap, "settings", keys=KEYS, writer=name)
            cluster.run(clean(cluster))
        write_transactions(cluster.bootstrap, "settings", keys=3)
        for group, topic in GROUPS.items():
            settings = {"group.protocol": "consumer"} if group == "modern" else {}
            read_half(cluster.bootstrap, group, topic, **settings)
        pay_and_commit(cluster.bootstrap)
        cluster.add_user("anna", "secret")
        assert run(["quotas", "set", "--client-id", "etl", "--produce", "1MiB", "-b", cluster.bootstrap]) == 0
        yield cluster


async def clean(cluster: InProcessCluster) -> None:
    for leader_id in cluster.leader_ids:
        parts: Any = cluster._running.leaders[LeaderId(leader_id)]._parts
        await parts.flush.flusher.flush()
        await parts.checkpoints.write()
        while await parts.maintenance.compaction.run_due_jobs():
            pass


def write_plain(bootstrap: str, topic: str, numbers: range, **settings: object) -> None:
    """Records with and without keys, values and headers, and with times of their own."""
    producer = Producer({"bootstrap.servers": bootstrap, "compression.type": "lz4", "linger.ms": 5, **settings})
    for number in numbers:
        producer.produce(
            topic,
            key=None if number % 7 == 0 else b"key %d" % number,
            value=None if number % 11 == 0 else b"value %d" % number * 20,
            partition=number % TOPICS[topic],
            timestamp=1_700_000_000_000 + number,
            headers=[("n", b"%d" % number), ("empty", None)] if number % 3 else None,
        )
        if number % 50 == 0:
            producer.flush(PATIENCE_S)
    assert producer.flush(PATIENCE_S) == 0


def write_transactions(bootstrap: str, topic: str, *, keys: int, writer: str = "writer") -> None:
    """Committed and aborted ones in turn."""
    producer = transactional(bootstrap, f"{writer} of {topic}")
    for number in range(12):
        producer.begin_transaction()
        for record in range(20):
            key = number * 20 + record
            producer.produce(topic, b"%d of %d" % (record, number), b"key %d" % (key % keys), record % TOPICS[topic])
        producer.flush(PATIENCE_S)
        if number % 3 == 1:
            producer.abort_transaction(PATIENCE_S)
        else:
            producer.commit_transaction(PATIENCE_S)
    wait_for_markers(bootstrap)


def read_half(bootstrap: str, group: str, topic: str, **settings: object) -> None:
    consumer = Consumer(
        {"bootstrap.servers": bootstrap, "group.id": group, "auto.offset.reset": "earliest", **settings}
    )
    consumer.subscribe([topic])
    for _ in range(15):
        message = consumer.poll(PATIENCE_S)
        assert message is not None and message.error() is None
    consumer.commit(asynchronous=False)
    consumer.close()


def pay_and_commit(bootstrap: str) -> None:
    """The offsets of a group go with a transaction."""
    producer = transactional(bootstrap, "payer")
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "payers"})
    producer.begin_transaction()
    producer.produce("payments", b"paid", partition=0)
    producer.send_offsets_to_transaction(
        [TopicPartition("payments", 1, 40)], consumer.consumer_group_metadata(), PATIENCE_S
    )
    producer.commit_transaction(PATIENCE_S)
    consumer.close()


def records(bootstrap: str, topic: str, isolation: str) -> list[tuple[Any, ...]]:
    """All that a consumer gets, from the partitions' beginnings to their ends."""
    settings = {"isolation_level": isolation, "check_crcs": True, "auto_offset_reset": "earliest"}
    found = [
        (
            message.partition(),
            message.offset(),
            message.timestamp(),
            message.key(),
            message.value(),
            message.headers(),
        )
        for message in whole_log(bootstrap, topic, range(TOPICS[topic]), **settings)
    ]
    return sorted(found, key=lambda record: record[:2])


def seen(bootstrap: str) -> dict[str, Any]:
    """What clients see of a cluster."""
    admin = AdminClient({"bootstrap.servers": bootstrap})
    described = admin.describe_topics(TopicCollection([*TOPICS]))
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "unused"})
    found: dict[str, Any] = {
        "cluster": admin.describe_cluster().result(PATIENCE_S).cluster_id,
        "ids": {name: str(future.result(PATIENCE_S).topic_id) for name, future in described.items()},
        "bounds": {
            (name, number): consumer.get_watermark_offsets(TopicPartition(name, number), PATIENCE_S)
            for name, count in TOPICS.items()
            for number in range(count)
        },
        "groups": {group: committed_offsets(admin, group) for group in GROUPS},
        "users": [str(user) for user in admin.describe_user_scram_credentials().result(PATIENCE_S)],
        "quotas": ask(Cluster.of(bootstrap, PATIENCE_S, None), DESCRIBE_QUOTAS, 1, components=(), strict=False).entries,
    }
    consumer.close()
    for isolation in ("read_committed", "read_uncommitted"):
        found[isolation] = {name: records(bootstrap, name, isolation) for name in TOPICS}
    return found


def committed_offsets(admin: AdminClient, group: str) -> dict[tuple[str, int], int]:
    (future,) = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)]).values()
    return {(place.topic, place.partition): place.offset for place in future.result(PATIENCE_S).topic_partitions}


def own_settings(bootstrap: str, topic: str) -> dict[str, str]:
    admin = AdminClient({"bootstrap.servers": bootstrap})
    (future,) = admin.describe_configs([ConfigResource(ConfigResource.Type.TOPIC, topic)]).values()
    return {
        name: entry.value
        for name, entry in future.result(PATIENCE_S).items()
        if entry.source == ConfigSource.DYNAMIC_TOPIC_CONFIG.value
    }


@contextmanager
def apache_kafka(folder: Path, is_serving: Callable[[str], bool], **client_settings: str) -> Iterator[str]:
    """The broker of an exported folder, which is killed in the end."""
    broker = ExportedKafka(
        logs=folder,
        libraries=download(),
        parent=folder.parent,  # keeps the broker's log if the test fails
        heap="512m",
        client_settings=client_settings,
        is_short_lived=True,
        settings={"log.cleaner.enable": "false"},  # all records are compared
    )

    def is_ready() -> bool:
        broker.check_alive()
        return is_serving(broker.bootstrap)

    with broker:
        until(is_ready, "every partition has a leader, and every group its coordinator")
        yield broker.bootstrap
        broker.kill()


def is_serving(bootstrap: str) -> bool:
    """Whether every partition's leader answers, and every group's coordinator, which reads its partition first."""
    admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "unused", "log_level": 0})
    try:
        for name, count in TOPICS.items():
            for number in range(count):
                consumer.get_watermark_offsets(TopicPartition(name, number), 2)
        for group in GROUPS:
            committed_offsets(admin, group)
    except KafkaException:
        return False
    finally:
        consumer.close()
    return True


def export(cluster: InProcessCluster, to: Path, *options: str) -> dict[str, Any]:
    done = run_raylog("export", "--to", str(to), "--json", "-b", cluster.bootstrap, *options, timeout_s=300)
    answer: dict[str, Any] = json.loads(done.stdout)
    return answer


def test_apache_kafka_has_what_the_cluster_had_and_goes_on(raylog: InProcessCluster, tmp_path: Path) -> None:
    folder = tmp_path / "kafka-logs"
    told = export(raylog, folder, "--follow", "--quiet", "1")
    assert told["open_transactions"] == []
    assert {(one["name"], one["value"]) for one in told["left_out"]} == {
        ("raylog.wal", "file"),
        ("min.insync.replicas", "2"),
    }
    before = seen(raylog.bootstrap)
    assert before["bounds"]["shortened", 0][0] == DELETED
    with apache_kafka(folder, is_serving) as bootstrap:
        assert seen(bootstrap) == before
        assert own_settings(bootstrap, "plain") == {"retention.ms": "-1"}
        assert own_settings(bootstrap, "shortened") == CONFIGS["shortened"]
        write_plain(bootstrap, "plain", range(1000, 1100), **{"enable.idempotence": True})
        write_transactions(bootstrap, "payments", keys=1000)
        for group, topic in GROUPS.items():
            read_half(bootstrap, group, topic)
        after = seen(bootstrap)
    for isolation in ("read_committed", "read_uncommitted"):
        for topic, was in before[isolation].items():
            assert [record for record in after[isolation][topic] if record in was] == was
    assert len(after["read_committed"]["payments"]) == len(before["read_committed"]["payments"]) + 8 * 20
    # It was killed. Without this file it reads all logs from their beginning, as a new replica does.
    (folder / "recovery-point-offset-checkpoint").unlink()
    with apache_kafka(folder, is_serving) as bootstrap:
        assert seen(bootstrap) == after


def login(user: str) -> dict[str, str]:
    protocol = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512"}
    return protocol | {"sasl.username": user, "sasl.password": f"{user}-secret"}


def end_offset(bootstrap: str, topic: str, settings: dict[str, str]) -> int | None:
    """Return the end of the topic's first partition, or None if this client cannot get it."""
    names = {"bootstrap.servers": bootstrap, "group.id": "unused", "log_level": 0}
    with Consumer(names | settings) as consumer, suppress(KafkaException):
        return int(consumer.get_watermark_offsets(TopicPartition(topic, 0), 3)[1])
    return None


def test_apache_kafka_admits_only_the_clients_of_a_secured_cluster(tmp_path: Path) -> None:
    options: dict[str, Any] = {"security": ListenerSecurity(sasl=True), "broker_configs": {"super.users": "User:admin"}}
    with running(tmp_path / "raylog", leaders_per_class=1, default_wal="object", **options) as cluster:
        for user in ("admin", "anna", "eve"):
            cluster.add_user(user, f"{user}-secret")
        cluster.create_topic("plain", 3, {"retention.ms": "-1"})
        write_plain(cluster.bootstrap, "plain", range(60), **login("admin"))
        admin = [f"-X{name}={value}" for name, value in login("admin").items()]
        allow = ["acls", "allow", "anna", "--consume", "plain", "--group", "readers"]
        assert run([*allow, "-b", cluster.bootstrap, *admin]) == 0
        export(cluster, tmp_path / "kafka", *admin)
    assert (tmp_path / "kafka" / "server.properties").stat().st_mode & 0o077 == 0
    root = login("admin")
    with apache_kafka(tmp_path / "kafka", lambda at: end_offset(at, "plain", root) == 20, **root) as bootstrap:
        read_half(bootstrap, "readers", "plain", **login("anna"))
        assert end_offset(bootstrap, "plain", login("eve")) is None
        assert end_offset(bootstrap, "plain", {}) is None
        producer = transactional(bootstrap, "payer", **login("admin"))  # its marker needs the broker's own listener
        producer.begin_transaction()
        producer.produce("plain", b"paid", partition=0)
        producer.commit_transaction(PATIENCE_S)
        until(lambda: end_offset(bootstrap, "plain", login("admin")) == 22, "the marker is written")


def test_a_share_group_continues_in_apache_kafka(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batch_tasks, "ray_copier", without_ray)
    with running(tmp_path / "raylog", leaders_per_class=1, default_wal="object") as cluster:
        work(cluster)
        for _ in range(2):  # the second export replaces what the first has added
            assert run(["export", "--to", str(tmp_path / "kafka"), "-b", cluster.bootstrap]) == 0

    def has_offset(bootstrap: str) -> bool:
        with suppress(KafkaException):  # the coordinator may still be loading
            return bool(committed(SimpleNamespace(bootstrap=bootstrap)) == (5, "note"))
        return False

    with apache_kafka(tmp_path / "kafka", has_offset) as bootstrap:
        member = ShareMember(bootstrap, "workers", "jobs", version=1)
        member.member_id = uuid_text(uuid.uuid4())
        with closing(member.join().connection):
            until(lambda: member.partitions or not member.beat(), "the member has its partition")
            assert {offset: times for _, offset, times, _ in received(member, len(WAITING))} == WAITING
