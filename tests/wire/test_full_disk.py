"""Producers fill the disk that bucket and WAL share. Everything else goes on, and users get out of it by deleting."""

import asyncio
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from raylog.controller.rounds import collect_in_rounds
from raylog.deletion.collector import collectable
from raylog.deletion.past import collect_bucket
from raylog.model.limits import Limits
from raylog.model.runtime.logs import role_logger
from raylog.storage.disk_room import Room
from raylog.storage.stores import local_store
from raylog.storage.wals import wal_class
from tests.harness.cluster import PATIENCE_S, InProcessCluster, running
from tests.harness.load import assert_eventually, until

pytestmark = pytest.mark.long

DISK_BYTES = 64 << 20
LIMITS = Limits.from_mapping({"log.trim_grace_s": 0.3, "garbage.grace_s": 0.3, "leader.tail_cache_bytes": 1 << 20})
VALUE = random.Random(1).randbytes(20_000)


class Disk:
    """A disk of its own for a folder: it counts what is there."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.size_bytes = DISK_BYTES
        self.used_most = 0

    def room(self, _folder: Path, *, writers: int = 1) -> Room:
        used = sum(map(_size_of, self.folder.rglob("*")))
        self.used_most = max(self.used_most, used)
        return Room(free_bytes=self.size_bytes - used, size_bytes=self.size_bytes, writers=writers)


def _size_of(path: Path) -> int:
    try:
        return path.stat().st_size if path.is_file() else 0
    except FileNotFoundError:  # since it was listed
        return 0


@pytest.fixture
def disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Disk:
    made = Disk(tmp_path)
    monkeypatch.setattr(local_store, "room_on", made.room)
    monkeypatch.setattr(wal_class, "room_on", made.room)
    return made


@pytest.fixture
def cluster(tmp_path: Path, disk: Disk) -> Iterator[InProcessCluster]:
    wal = {"file": f"file://{tmp_path / 'wal'}?capacity=256MiB&segment=4MiB&flush_interval_ms=200"}
    with running(tmp_path, wal=wal, leaders_per_class=1, limits=LIMITS) as made:
        yield made


class Filler:
    """A producer that waits for room."""

    def __init__(self, cluster: InProcessCluster) -> None:
        self._producer = Producer(
            {"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "message.timeout.ms": 600_000}
        )
        self.sent = self.acknowledged = 0
        self._is_over = False

    def send(self, topic: str, count: int) -> None:
        for _ in range(count):
            self._producer.produce(topic, VALUE, on_delivery=self._delivered)
            self.sent += 1

    def is_done(self) -> bool:
        self._producer.poll(0.02)
        return self.acknowledged == self.sent

    def give_up(self) -> None:
        """What waits is not sent again."""
        self._is_over = True
        self._producer.purge()
        self._producer.poll(0)

    def _delivered(self, error: Any, _: Any) -> None:
        assert error is None or self._is_over, error
        self.acknowledged += 1


async def collect_for_ever(cluster: InProcessCluster) -> None:
    """As the controller's actor has it done."""
    roles: Any = cluster._running

    async def collect(led: Any, served_ms: int | None) -> None:
        tools: Any = {"clock": cluster.clock, "rng": cluster.rng, "limits": LIMITS, "logger": role_logger("garbage")}
        await collect_bucket(roles._store, led=led, served_ms=served_ms, **tools)

    async def floors() -> Any:
        return await collectable(roles._store, limits=LIMITS)

    await collect_in_rounds(
        lambda: roles.controller._controller.collect_garbage(collect),
        clock=cluster.clock,
        interval_s=3600.0,
        log=role_logger("controller"),
        floors=floors,
        look_s=LIMITS.garbage.soon_s,
    )


def read_all(cluster: InProcessCluster, topic: str) -> int:
    """Check a topic's records, and return their number."""
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "unused"})
    start, end = consumer.get_watermark_offsets(TopicPartition(topic, 0), PATIENCE_S)
    consumer.assign([TopicPartition(topic, 0, start)])
    found: list[Any] = []
    assert_eventually(lambda: found.extend(consumer.consume(100, 0.05)) or len(found) >= end - start, "all are read")
    consumer.close()
    assert [(each.offset(), each.value()) for each in found] == [(offset, VALUE) for offset in range(start, end)]
    return len(found)


@pytest.mark.parametrize("is_shared", [False, True], ids=["own objects", "shared objects"])
def test_users_get_out_of_a_full_disk_by_deleting(cluster: InProcessCluster, disk: Disk, is_shared: bool) -> None:
    rounds = asyncio.run_coroutine_threadsafe(collect_for_ever(cluster), cluster._loop)  # type: ignore[arg-type]
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    expiring = NewTopic("small", 1, config={"retention.ms": "3600000"})  # erasure normally waits for such records
    for future in admin.create_topics([NewTopic("kept", 1), NewTopic("big", 1), expiring]).values():
        future.result(PATIENCE_S)
    filler = Filler(cluster)
    filler.send("kept", 50)
    until(filler.is_done, "the first records are acknowledged")
    (leader_id,) = cluster.leader_ids

    def is_full() -> bool:
        filler.is_done()
        parts: Any = cluster.leader(leader_id)._parts
        return parts.write.admission.held > 0 and parts.write.appender.unflushed_bytes == 0

    for _ in range(3 * DISK_BYTES // len(VALUE) // 2 // 50):
        filler.send("big", 50)
        if is_shared:
            filler.send("small", 1)
            until(lambda: filler.is_done() or is_full(), "a record of each topic is in the same slot")
    until(is_full, "the disk is full")
    assert filler.acknowledged < filler.sent
    assert disk.used_most < DISK_BYTES, "a part is kept back"

    # Reads, groups, DeleteRecords and a leader's start go on.
    consumer = Consumer(
        {
            "bootstrap.servers": cluster.bootstrap,
            "group.id": "g",
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
        }
    )
    consumer.subscribe(["kept"])
    found: list[Any] = []
    assert_eventually(lambda: found.extend(consumer.consume(50, 0.05)) or len(found) == 50, "all records are read")
    consumer.commit(asynchronous=False)
    assert consumer.committed([TopicPartition("kept", 0)], PATIENCE_S)[0].offset == 50
    consumer.close()
    place = TopicPartition("kept", 0, 10)
    assert admin.delete_records([place])[place].result(PATIENCE_S).low_watermark == 10
    cluster.kill_leader(leader_id)
    until(is_full, "the restarted leader applies backpressure")

    filler.give_up()
    admin.delete_topics(["big"])["big"].result(PATIENCE_S)
    after = Filler(cluster)
    after.send("kept", 500)
    until(after.is_done, "the deletion has freed enough space")
    assert disk.used_most < DISK_BYTES
    assert read_all(cluster, "kept") == 540
    assert read_all(cluster, "small") >= (10 if is_shared else 0)
    rounds.cancel()
