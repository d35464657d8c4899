"""An export that succeeds has everything that the cluster had acknowledged, and admits only the same clients."""

import asyncio
import json
import os
import signal
from collections.abc import Iterable
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from raylog.actors import batch_tasks
from raylog.bucket.source import Source
from raylog.cli.copies import export as export_command
from raylog.cli.main import run
from raylog.coordination.live_groups import LiveGroups
from raylog.export.copier import StoreCopier
from raylog.export.export_folder import ExportFolder
from raylog.export.export_run import ExportRun
from raylog.export.exporter import Exporter
from raylog.model.ids import LeaderId
from raylog.model.limits import Limits
from raylog.model.routing import GroupsTopic
from raylog.model.runtime.clock import SystemClock, system_random
from raylog.protocol.batches.batch import headers
from raylog.protocol.batches.records import read_pairs
from raylog.storage import common_moment
from raylog.storage.stores.store_url import open_store
from tests.harness.cluster import PATIENCE_S, InProcessCluster
from tests.harness.load import until
from tests.harness.standby import fill
from tests.harness.transactions import markers_held, transactional, wait_for_markers
from tests.unit.export.samples import offsets
from tests.wire.test_restore import seldom_flushed
from tests.wire.test_wal_changes import are_in, set_wal

pytestmark = pytest.mark.long

SPEED = 20


class QuickClock(SystemClock):
    """Its seconds are short."""

    def monotonic(self) -> float:
        return SystemClock.monotonic() * SPEED

    async def sleep(self, seconds: float) -> None:
        await super().sleep(seconds / SPEED)


class Ends:
    """What the export asks the cluster."""

    def __init__(self, cluster: InProcessCluster) -> None:
        self._admin = AdminClient({"bootstrap.servers": cluster.bootstrap})

    def ends(self, logs: Iterable[tuple[str, int]]) -> dict[str, int]:
        asked = self._admin.list_offsets({TopicPartition(*log): OffsetSpec.latest() for log in logs})
        return {f"{place.topic}-{place.partition}": found.result(PATIENCE_S).offset for place, found in asked.items()}


async def flush(cluster: InProcessCluster) -> None:
    """A file WAL's records would come into the bucket by themselves, after some seconds."""
    for leader_id in cluster.leader_ids:
        parts: Any = cluster.leader(LeaderId(leader_id))._parts
        await parts.flush.flusher.flush()


def test_a_dry_run_says_how_large_the_folder_will_be_and_makes_nothing(
    shared_cluster, new_topic, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    topic = new_topic(3, raylog_wal="object")
    producer = Producer({"bootstrap.servers": shared_cluster.bootstrap})
    producer.produce(topic, b"." * 100_000)
    assert producer.flush(PATIENCE_S) == 0
    to = tmp_path / "kafka-logs"
    arguments = ["export", "--topics", topic, "--to", str(to), "--dry-run", "--json", "-b", shared_cluster.bootstrap]
    assert run(arguments) == 0
    told = json.loads(capsys.readouterr().out)
    found = {one["topic"]: one for one in told["topics"]}
    assert found[topic]["partitions"] == 3
    assert found[topic]["bytes"] > 100_000
    assert told["bytes"] == sum(one["bytes"] for one in told["topics"])
    assert not to.exists()

    arguments[2] += "-mistyped"
    assert run(arguments) == 1
    assert "No topic's whole name matches" in capsys.readouterr().err


def test_a_followed_cluster_is_exported_to_its_last_record(shared_cluster, new_topic, tmp_path: Path) -> None:
    topic = new_topic(2, raylog_wal="file")
    writer = Producer({"bootstrap.servers": shared_cluster.bootstrap})
    payer = transactional(shared_cluster.bootstrap, "payer")

    def write(producer: Producer, count: int) -> None:
        for number in range(count):
            producer.produce(topic, b"%d" % number, partition=number % 2)
        assert producer.flush(PATIENCE_S) == 0

    write(writer, 100)
    payer.begin_transaction()
    write(payer, 10)
    said: list[str] = []

    def say(text: str) -> None:
        """The operator does what the export waits for."""
        said.append(text)
        if "open transactions (payer)" in text:
            write(payer, 10)
            payer.commit_transaction(PATIENCE_S)
            wait_for_markers(shared_cluster.bootstrap)
            write(writer, 50)
        shared_cluster.run(flush(shared_cluster))

    async def export() -> list[str]:
        clock, rng = QuickClock(), system_random()
        store = await open_store(shared_cluster.store_url, clock=clock, rng=rng)
        source = Source(store, clock=clock, rng=rng, limits=Limits().log)
        folder = ExportFolder(tmp_path / "kafka-logs")
        exporter = Exporter(source, folder, lambda name: name == topic)
        await exporter.refresh()
        folder.open(source.metadata.cluster_id)
        following = ExportRun(exporter, StoreCopier(store), 2, clock=clock, say=say)
        await following.follow(Ends(shared_cluster).ends, quiet_s=2, is_ended=lambda: False)
        finished = following.finish({})
        folder.close()
        await store.close()
        return finished.open_transactions

    assert asyncio.run(export()) == []
    assert [text for text in said if "open transactions" in text], said
    records = 100 + 20 + 50
    for number in range(2):
        assert offsets(tmp_path / "kafka-logs" / f"{topic}-{number}") == list(range(records // 2 + 1))


def without_ray(_address, url, _folder):
    """Replace ``ray_copier``, to copy in this process."""
    return nullcontext(SimpleNamespace(copy=lambda job: batch_tasks._copy(url, job), jobs_at_once=1))


@pytest.fixture
def export(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Run the command without Ray. Return its exit status and the offsets of ``orders``."""

    def export(*options: str) -> tuple[int, list[int]]:
        code = run(["export", "--to", str(tmp_path / "kafka"), *options])
        assert (tmp_path / "kafka" / "meta.properties").exists() == (code == 0)
        return code, offsets(tmp_path / "kafka" / "orders-0")

    monkeypatch.setattr(batch_tasks, "ray_copier", without_ray)
    return export


@pytest.fixture
def unflushed(make_cluster, tmp_path: Path) -> InProcessCluster:
    """A cluster with ten records in a WAL that is flushed only on request."""
    (tmp_path / "wal").mkdir()
    cluster: InProcessCluster = make_cluster(wal=seldom_flushed(tmp_path), default_wal="file", leaders_per_class=1)
    cluster.create_topic("orders", 1, {})
    fill(cluster, "orders", 10, [0])
    return cluster


@pytest.mark.parametrize("source", ["cluster", "bucket", "stopped"])
def test_an_export_has_the_unflushed_records(unflushed, export, source: str) -> None:
    options = ("-b", unflushed.bootstrap) if source == "cluster" else ("--store", unflushed.store_url)
    if source == "stopped":
        unflushed.stop()
    assert export(*options) == (0, list(range(10)))


def test_a_stopped_cluster_with_a_zones_wal_is_exported_from_its_bucket(make_cluster, export, tmp_path: Path) -> None:
    buckets = ",".join((tmp_path / zone).as_uri() for zone in "abc")
    cluster = make_cluster(wal={"zones": f"zones:{buckets}", "object": "object:"}, default_wal="zones")
    cluster.create_topic("orders", 1, {})
    fill(cluster, "orders", 10, [0])
    cluster.stop()
    assert export("--store", cluster.store_url) == (0, list(range(10)))


def test_the_bucket_of_a_crashed_cluster_is_exported_only_on_request(unflushed, export, capsys, monkeypatch) -> None:
    monkeypatch.setattr(common_moment, "PATIENCE_S", 0.5)
    with unflushed.without_leaders(unflushed.leader_ids):
        assert export("--store", unflushed.store_url) == (1, [])
        assert "neither responded nor recorded a clean stop" in capsys.readouterr().err
        assert export("--store", unflushed.store_url, "--at-once") == (0, [])
    assert "complete" not in capsys.readouterr().out


def test_following_ends_at_a_signal_and_then_has_the_last_records(unflushed, export, monkeypatch) -> None:
    def note(text: str) -> None:
        if text.startswith("following"):
            fill(unflushed, "orders", 5, [0])
            os.kill(os.getpid(), signal.SIGINT)

    monkeypatch.setattr(export_command, "note", note)
    assert export("-b", unflushed.bootstrap, "--follow") == (0, list(range(15)))


def test_an_export_has_the_offsets_of_a_commit_in_progress_and_none_beyond_the_end(make_cluster, export, tmp_path):
    cluster = make_cluster(default_wal="object", leaders_per_class=1)
    set_wal(cluster.bootstrap, GroupsTopic, "file")
    until(lambda: are_in(cluster, [GroupsTopic], "file"), "the two kinds of coordinator have different leaders")
    cluster.create_topic("orders", 2, {})
    fill(cluster, "orders", 10, [0, 1])
    producer = transactional(cluster.bootstrap, "payer")
    with Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "billing"}) as consumer:
        consumer.commit(offsets=[TopicPartition("orders", 1, 99)], asynchronous=False)
        producer.begin_transaction()
        read = [TopicPartition("orders", 0, 7)]
        producer.send_offsets_to_transaction(read, consumer.consumer_group_metadata(), PATIENCE_S)
    with markers_held(cluster):
        producer.commit_transaction(PATIENCE_S)
        assert export("-b", cluster.bootstrap)[0] == 0
    groups = LiveGroups()
    for path in sorted(tmp_path.glob("kafka/__consumer_offsets-*/*.log")):
        for header in headers(data := path.read_bytes()):
            for _, key, value in read_pairs(data, header):
                groups.replay(key, value)
    assert {number: one.offset for _, number, one in groups.offsets["billing"].items()} == {0: 7, 1: 10}
