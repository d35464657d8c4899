"""What ``raylog.data`` writes is there whole and once, whichever driver, leader or gateway dies. No Ray runs here."""

import time
import weakref
from collections.abc import Callable, Iterator
from random import Random
from types import SimpleNamespace

import pyarrow as pa
import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import NewPartitions

from raylog.data.login import cluster_of
from raylog.data.read import offsets_of
from raylog.data.read_plan import Bound, resolve
from raylog.data.streams import Offsets, Progress, stream
from raylog.data.write_rows import TransactionWriter, records_of
from raylog.model.errors import FencedError, InvalidError
from tests.harness.cluster import InProcessCluster
from tests.harness.load import assert_eventually
from tests.harness.log_reader import whole_log
from tests.harness.python_gc import gc_paused
from tests.harness.transactions import PARTITIONS, committed, expect

pytestmark = pytest.mark.long

GROUP = "scorer"


def table(*values: bytes) -> pa.Table:
    return records_of(pa.table({"value": pa.array(values, pa.binary())}))


def fill(cluster: InProcessCluster, topic: str, count: int) -> None:
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for number in range(count):
        producer.produce(topic, b"", partition=number % PARTITIONS)
    assert producer.flush(30) == 0


class Driver(Progress):
    """Writes a record for each offset of a window, as a streaming job does."""

    def __init__(self, cluster: InProcessCluster, source: str, output: str) -> None:
        super().__init__(cluster_of(cluster.bootstrap, {}), source, GROUP, 1, 0.0, {})
        self.output = output

    def _read(self, starts: Offsets, ends: Offsets) -> list[bytes]:
        return [b"%d-%d" % (one, offset) for one in starts for offset in range(starts[one], ends[one])]

    def window(self, records_max: int) -> tuple[Offsets, list[bytes]]:
        self._window_records = records_max
        found = self.next_window()
        assert found is not None
        return found

    def commit(self, ends: Offsets, values: list[bytes]) -> None:
        half = len(values) // 2
        blocks = [(self.output, table(*values[:half])), (self.output, table(*values[half:]))]
        super().commit(ends, lambda: blocks)

    def die_while_it_writes(self, values: list[bytes]) -> None:
        self._writer._producer.begin_transaction()
        self._writer._send(self.output, table(*values))
        self._writer._producer.flush(30)


@pytest.mark.parametrize("seed", range(4))
def test_each_record_counts_once_through_deaths_of_drivers_and_leaders(
    shared_cluster: InProcessCluster, new_topic: Callable[..., str], seed: int
) -> None:
    rng = Random(seed)
    source, output = new_topic(PARTITIONS), new_topic(PARTITIONS)
    fill(shared_cluster, source, 400)
    driver, done = Driver(shared_cluster, source, output), 0
    while done < 400:
        ends, values = driver.window(rng.randrange(1, 150))
        match rng.randrange(5):
            case 0:
                driver.die_while_it_writes(values)
                driver = Driver(shared_cluster, source, output)
                continue
            case 1:
                successor = Driver(shared_cluster, source, output)
                with pytest.raises(FencedError, match="another process has taken it over"):
                    driver.commit(ends, values)
                driver = successor
                continue
            case 2:
                shared_cluster.kill_leader(rng.choice(shared_cluster.leader_ids))
        driver.commit(ends, values)
        done = sum(ends.values())
    expect(shared_cluster.bootstrap, output, [b"%d-%d" % (one, at) for one in range(PARTITIONS) for at in range(100)])


def test_offsets_are_committed_of_what_was_read_though_the_topic_grows(
    shared_cluster: InProcessCluster, new_topic: Callable[..., str], monkeypatch: pytest.MonkeyPatch
) -> None:
    topic = new_topic(PARTITIONS)
    fill(shared_cluster, topic, 40)
    kafka = cluster_of(shared_cluster.bootstrap, {})

    def read_topic(topic: str, *, start: Bound, end: Bound, **_: object) -> SimpleNamespace:
        """Plans the read as it does, after the first window was planned for fewer partitions."""
        admin = kafka.admin
        if len(kafka.metadata(topic).topics[topic].partitions) == PARTITIONS:
            admin.create_partitions([NewPartitions(topic, PARTITIONS + 1)])[topic].result(30)
            producer = Producer({"bootstrap.servers": shared_cluster.bootstrap})
            producer.produce(topic, b"", partition=PARTITIONS)
            assert producer.flush(30) == 0
        return SimpleNamespace(_raylog_offsets=resolve(kafka, [topic], start, end, read_committed=True))

    monkeypatch.setattr("raylog.data.streams.read_topic", read_topic)
    window = next(stream(topic, group=GROUP, bootstrap_servers=shared_cluster.bootstrap, client_config={}))
    window.commit()
    read = offsets_of(window.dataset).end[topic]
    assert (
        read
        == Progress(kafka, topic, GROUP, 1, 0.0, {}).offsets
        == {**dict.fromkeys(range(PARTITIONS), 10), PARTITIONS: 1}
    )


def test_a_stream_refuses_an_offset_beyond_the_end(
    shared_cluster: InProcessCluster, new_topic: Callable[..., str]
) -> None:
    topic = new_topic(PARTITIONS)
    kafka = cluster_of(shared_cluster.bootstrap, {})
    fill(shared_cluster, topic, 10 * PARTITIONS)
    Progress(kafka, topic, GROUP, 1, 0.0, {}).commit({0: 25})
    with pytest.raises(InvalidError, match=r"ends at offset 10, but the group's offset is 25.*reset-offsets"):
        Progress(kafka, topic, GROUP, 1000, 0.0, {}).next_window()


def test_a_writer_that_nobody_holds_is_gone_with_its_connections(shared_cluster: InProcessCluster) -> None:
    with gc_paused():  # the writer must be freed without a collection
        writer = TransactionWriter(cluster_of(shared_cluster.bootstrap, {}), "short")
        is_there = weakref.ref(writer)
        del writer
        assert is_there() is None


def test_nothing_is_there_of_a_write_that_fails(
    shared_cluster: InProcessCluster, new_topic: Callable[..., str]
) -> None:
    topic = new_topic(PARTITIONS)
    writer = TransactionWriter(cluster_of(shared_cluster.bootstrap, {}), "batch")

    def broken() -> Iterator[tuple[str, pa.Table]]:
        yield topic, table(b"lost")
        raise OSError("a block is gone")

    with pytest.raises(OSError, match="a block is gone"):
        writer.write(broken)
    with pytest.raises(InvalidError, match=r"too large.*message\.max\.bytes"):
        writer.write(lambda: [(topic, table(b"lost", b"x" * 2_000_000))])
    with pytest.raises(InvalidError, match="Topic 'no topic'"):
        writer.write(lambda: [(topic, table(b"lost")), ("no topic", table(b"lost"))])
    writer.write(lambda: [(topic, table(b"there"))])
    assert_eventually(
        lambda: committed(shared_cluster.bootstrap, topic) == [b"there"], "the good write is there, and nothing else"
    )


def test_a_record_gets_its_time_or_the_write_fails(shared_cluster, new_topic) -> None:
    kafka, topic = cluster_of(shared_cluster.bootstrap, {}), new_topic(1, **{"message.timestamp.after.max.ms": "1000"})
    yesterday_ms, tomorrow_ms = (int(time.time() + days * 86_400) * 1000 for days in (-1, 1))

    def write(time_ms: int) -> None:
        records = records_of(pa.table({"value": [b"x"], "timestamp": [time_ms]}))
        TransactionWriter(kafka, topic).write(lambda: [(topic, records)])

    with pytest.raises(InvalidError, match=r"(?i)timestamp"):
        write(tomorrow_ms)
    write(yesterday_ms)
    assert_eventually(lambda: whole_log(kafka.bootstrap, topic, [0]), "the record is committed")
    assert [record.timestamp()[1] for record in whole_log(kafka.bootstrap, topic, [0])] == [yesterday_ms]
