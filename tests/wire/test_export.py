"""An export follows a cluster until its producers have stopped, and then has everything that they wrote."""

import asyncio
import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from raylog.bucket.source import Source
from raylog.cli.main import run
from raylog.export.copier import StoreCopier
from raylog.export.export_folder import ExportFolder
from raylog.export.export_run import ExportRun
from raylog.export.exporter import Exporter
from raylog.model.ids import LeaderId
from raylog.model.limits import Limits
from raylog.model.runtime.clock import SystemClock, system_random
from raylog.storage.stores.store_url import open_store
from tests.harness.cluster import PATIENCE_S, InProcessCluster
from tests.harness.transactions import transactional, wait_for_markers
from tests.unit.export.samples import offsets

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
        await following.follow(Ends(shared_cluster).ends, quiet_s=2)
        finished = following.finish({})
        folder.close()
        await store.close()
        return finished.open_transactions

    assert asyncio.run(export()) == []
    assert [text for text in said if "open transactions" in text], said
    records = 100 + 20 + 50
    for number in range(2):
        assert offsets(tmp_path / "kafka-logs" / f"{topic}-{number}") == list(range(records // 2 + 1))
