"""The read tasks of ``raylog.data`` return the same records as a consumer, from the bucket and from leaders. They run
in this process, without Ray."""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing
from datetime import UTC, date, datetime, timedelta
from typing import Any
from uuid import UUID

import numpy as np
import pytest
from confluent_kafka import OFFSET_BEGINNING, OFFSET_INVALID, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from raylog.bucket.record_table import SCHEMA
from raylog.cli.main import run
from raylog.data.login import cluster_of
from raylog.data.read_plan import Bound, ReadOffsets, plan_read, resolve
from raylog.data.streams import stream
from raylog.data.topic_datasource import TopicDatasource
from raylog.data.values import Registered, Values
from raylog.model.errors import InvalidError
from raylog.model.security import ListenerSecurity
from tests.harness.cluster import PATIENCE_S, InProcessCluster, running
from tests.harness.load import assert_eventually, until
from tests.harness.log_reader import whole_log
from tests.harness.schema_registry import avro, record_type, schema_registry
from tests.harness.transactions import transactional

pytestmark = pytest.mark.long

PARTITIONS = 3
START_MS = 1_700_000_000_000


class Reads:
    """Plans a read, and runs its tasks."""

    def __init__(self, cluster: InProcessCluster, topic: str, client_config: Mapping[str, str] | None = None) -> None:
        self.topic = topic
        self.cluster = cluster_of(cluster.bootstrap, client_config or {}, PATIENCE_S)

    def source(self, start: Bound = "earliest", end: Bound = "latest", **settings: Any) -> TopicDatasource:
        committed = settings.get("read_committed", True)
        offsets = resolve(self.cluster, [self.topic], start, end, read_committed=committed)
        plan = plan_read(self.cluster, offsets, settings.get("bucket"), read_committed=committed)
        columns = settings.get("columns", SCHEMA.names)
        values = Values(settings.get("values", "bytes"), settings.get("misfits", "raise"), {*columns} - {"value"})
        return TopicDatasource(self.cluster, plan, columns, values, read_committed=committed)

    def offsets(self, start: Bound, end: Bound) -> ReadOffsets:
        return resolve(self.cluster, [self.topic], start, end, read_committed=True)


def rows(source: Any, parallelism: int = 4) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = []
    for task in source.get_read_tasks(parallelism):
        for table in task():
            assert table.schema == task.schema
            found += table.to_pylist()
    return sorted(found, key=lambda row: (row.get("partition", 0), row.get("offset", 0)))


def test_a_header_names_a_values_schema_whether_or_not_it_is_read(shared_cluster, new_topic) -> None:
    topic, schema, guid = new_topic(1, raylog_wal="object"), record_type(amount="long"), UUID(int=7)
    producer = Producer({"bootstrap.servers": shared_cluster.bootstrap})
    producer.produce(topic, avro(schema, {"amount": 5}), headers={"__value_schema_id": b"\1" + guid.bytes})
    assert producer.flush(PATIENCE_S) == 0
    with schema_registry() as registry:
        registry.add(1, schema, topic=topic)
        registry.answers[f"/schemas/guids/{guid}"] = registry.answers["/schemas/ids/1"]
        form = Registered.of([topic], registry.url, cluster=None)
        source = Reads(shared_cluster, topic).source(values=form, columns=["offset", "value"])
        assert rows(source) == [{"offset": 0, "amount": 5}]
        source._projection_map = {"amount": "amount"}
        assert rows(source) == [{"amount": 5}]


@pytest.mark.parametrize("wal", ["object", "file"])
def test_a_read_returns_the_same_records_as_a_consumer_wherever_they_are_stored(
    make_cluster, make_topic, tmp_path, wal: str
) -> None:
    rarely_flushed = f"file://{tmp_path / 'wal'}?capacity=1GiB&segment=16MiB&flush_interval_ms=3600000"
    cluster = make_cluster(gateways=2, wal={"file": rarely_flushed, "object": "object:?interval_ms=20"})
    topic = make_topic(cluster)(PARTITIONS, raylog_wal=wal)
    # The first consumer creates the offsets topic, which makes the leaders flush. That must precede the writes.
    with closing(Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "first"})) as consumer:
        consumer.committed([TopicPartition(topic, 0)], PATIENCE_S)
    payer = transactional(cluster.bootstrap)
    for number in range(9):
        payer.begin_transaction()
        for place in range(100):
            payer.produce(topic, b"%d" % number, str(place), partition=place % PARTITIONS, headers=[("a", b"b")])
        (payer.abort_transaction if number % 3 == 1 else payer.commit_transaction)(PATIENCE_S)
    reads = Reads(cluster, topic)
    # A commit is acknowledged before it is visible in all partitions.
    assert_eventually(lambda: len(consumed(cluster, topic, "read_committed")) == 600, "all that was committed is there")
    for level in "read_committed", "read_uncommitted":
        source = reads.source(read_committed=level == "read_committed")
        assert bool(source._plan.tails) == (wal == "file")
        found = [
            (row["partition"], row["offset"], row["key"], row["value"], milliseconds(row["timestamp"]), row["headers"])
            for row in rows(source)
        ]
        assert found == consumed(cluster, topic, level)


def milliseconds(time: datetime) -> int:
    return round(time.timestamp() * 1000)


def consumed(cluster: InProcessCluster, topic: str, level: str) -> list[tuple[Any, ...]]:
    return sorted(
        (
            message.partition(),
            message.offset(),
            message.key(),
            message.value(),
            message.timestamp()[1],
            [{"key": name, "value": value} for name, value in message.headers() or ()],
        )
        for message in whole_log(cluster.bootstrap, topic, range(PARTITIONS), isolation_level=level)
    )


def write(cluster: InProcessCluster, topic: str, values: Iterable[bytes | None], partition: int = 0) -> None:
    """Produce the values with timestamps one second apart."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for number, value in enumerate(values):
        producer.produce(topic, value, partition=partition, timestamp=START_MS + number * 1000)
    assert producer.flush(PATIENCE_S) == 0


def test_bounds_are_times_or_offsets_and_the_range_read_is_reported(shared_cluster, new_topic) -> None:
    topic = new_topic(2)
    write(shared_cluster, topic, [b"%d" % number for number in range(10)])
    write(shared_cluster, topic, [b"x"], partition=1)
    reads = Reads(shared_cluster, topic)
    at_three = datetime.fromtimestamp(START_MS / 1000 + 3, UTC)
    for start, end, first, last in (
        ("earliest", "latest", 0, 10),
        (at_three, "latest", 3, 10),
        (at_three.isoformat(), at_three.replace(tzinfo=None) + timedelta(seconds=4), 3, 7),
        ("2023-11-14", date(2023, 11, 15), 0, 10),
        ("2023-11-15", "latest", 10, 10),
        ("10 minutes ago", "latest", 10, 10),
        ("9000 weeks ago", "PT1M", 0, 10),
        (date(1969, 12, 31), "latest", 0, 10),
        (2, 4, 2, 4),
        (-3, "latest", 7, 10),
        (-99, -2, 0, 8),
        ({topic: {0: 5}}, {topic: {0: 99}}, 5, 10),
        ({topic: {0: np.int64(5)}}, {topic: {0: np.int64(10)}}, 5, 10),
    ):
        offsets = reads.offsets(start, end)
        assert (offsets.start[topic][0], offsets.end[topic][0]) == (first, last)
        assert [row["value"] for row in rows(reads.source(start, end)) if not row["partition"]] == [
            b"%d" % number for number in range(first, last)
        ]
    write(shared_cluster, topic, [b"next"])
    assert [row["value"] for row in rows(reads.source(offsets.end))] == [b"next"]


@pytest.mark.parametrize(
    ("start", "message"),
    [
        ("yesterday", "'yesterday' is not a valid start"),
        ({"other": {0: 1}}, "partition 0 of topic 'other'"),
        ({0: 1}, "by topic"),
    ],
)
def test_an_invalid_bound_is_rejected_with_a_clear_error(shared_cluster, new_topic, start: Any, message: str) -> None:
    with pytest.raises(InvalidError, match=message):
        Reads(shared_cluster, new_topic()).source(start)


def test_a_clients_marker_for_no_offset_skips_no_records(shared_cluster, new_topic) -> None:
    topic = new_topic()
    reads = Reads(shared_cluster, topic)
    producer = reads.cluster.producer({})
    for _ in range(5):
        producer.produce(topic, b"", partition=0)
    assert producer.flush(30) == 0

    def first(start: Bound) -> int:
        return reads.offsets(start, "latest").start[topic][0]

    assert first({topic: {0: OFFSET_INVALID}}) == first({topic: {0: OFFSET_BEGINNING}}) == 0
    for start, remedy in (
        ({topic: {0: -1}}, "-1 in start is negative"),
        (OFFSET_BEGINNING, "pass start='earliest'"),
        (START_MS, "Unix milliseconds, pass start='2023-11-14T22:13:20"),
        ({topic: {0: START_MS}}, "Unix milliseconds, pass start='2023-11-14T22:13:20"),
        (START_MS // 1000, "Unix seconds, pass start='2023-11-14T22:13:20"),
    ):
        with pytest.raises(InvalidError, match=remedy):
            first(start)


def test_client_settings_do_not_replace_a_streams_arguments(shared_cluster, new_topic) -> None:
    topic, at = new_topic(), {"bootstrap_servers": shared_cluster.bootstrap}
    for name, value in ("group.id", "shop"), ("bootstrap.servers", "127.0.0.1:1"):
        with pytest.raises(InvalidError, match=f"{name}='{value}'"):
            stream(topic, group="billing", client_config={name: value}, **at)
    own = {"group.id": "a", "transactional.id": "a", "isolation.level": "read_committed", "enable.auto.commit": False}
    cluster = cluster_of(shared_cluster.bootstrap, dict.fromkeys(own, "other"))
    assert cluster._settings(own).items() >= own.items()


def test_a_stream_rejects_a_start_immediately(shared_cluster, new_topic) -> None:
    with pytest.raises(InvalidError, match=r"does not take start=.*reset-offsets"):
        stream(new_topic(), group="scorer", start=-10, bootstrap_servers=shared_cluster.bootstrap, client_config={})


def test_a_bucket_in_memory_is_read_through_the_brokers(make_cluster, make_topic) -> None:
    cluster = make_cluster(store_url="memory://", wal={"object": "object:?interval_ms=1"}, default_wal="object")
    topic = make_topic(cluster)(2)
    write(cluster, topic, [b"a", b"b", b"c"])
    assert [row["value"] for row in rows(Reads(cluster, topic).source(1))] == [b"b", b"c"]


def test_only_wanted_columns_are_read(shared_cluster, new_topic) -> None:
    topic = new_topic()
    write(shared_cluster, topic, [b"a", b"b"])
    source = Reads(shared_cluster, topic).source()
    assert rows(source.apply_projection({"value": "value"})) == [{"value": b"a"}, {"value": b"b"}]
    assert len(rows(source.apply_projection({}))) == 2
    assert rows(Reads(shared_cluster, new_topic()).source()) == []


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[InProcessCluster]:
    """A cluster that requires authentication. ``root`` is an administrator, and ``reader`` has no permissions yet."""
    folder = tmp_path_factory.mktemp("guarded")
    security = ListenerSecurity(sasl=True)
    with running(folder, seed=2, security=security, broker_configs={"super.users": "User:root"}) as cluster:
        cluster.add_user("root", "toor")
        cluster.add_user("reader", "secret")
        yield cluster


def login(user: str, password: str) -> dict[str, str]:
    return {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.username": user,
        "sasl.password": password,
    }


def test_a_topic_is_read_with_the_permissions_of_the_authenticated_user(guarded: InProcessCluster) -> None:
    root = login("root", "toor")
    admin = AdminClient({"bootstrap.servers": guarded.bootstrap, **root})
    admin.create_topics([NewTopic("secrets", 1)])["secrets"].result(PATIENCE_S)
    producer = Producer({"bootstrap.servers": guarded.bootstrap, **root})
    producer.produce("secrets", b"a")
    assert producer.flush(PATIENCE_S) == 0
    reads = Reads(guarded, "secrets", login("reader", "secret"))
    with pytest.raises(InvalidError, match="raylog acls allow"):
        reads.source()
    options = [part for setting in root.items() for part in ("-X", "=".join(setting))]
    assert run(["acls", "allow", "reader", "--consume", "secrets", "-b", guarded.bootstrap, *options]) == 0
    with pytest.raises(InvalidError, match="pass bucket="):
        until(reads.source, "the rights have arrived")
    assert [row["value"] for row in rows(reads.source(bucket=guarded.store_url))] == [b"a"]
    assert [row["value"] for row in rows(Reads(guarded, "secrets", root).source())] == [b"a"]


def test_the_bucket_of_another_cluster_is_refused(guarded: InProcessCluster, shared_cluster, new_topic) -> None:
    reads = Reads(shared_cluster, new_topic())
    with pytest.raises(InvalidError, match="does not belong to the cluster"):
        reads.source(bucket=guarded.store_url)
