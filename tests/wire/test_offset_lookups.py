"""Raylog's own clients repeat an offset lookup that arrives while its partition moves."""

from itertools import count

import pytest
from confluent_kafka import Producer
from kio.schema.errors import ErrorCode

from raylog.client.cluster import Cluster
from raylog.client.connection import ask
from raylog.client.redrive.queue import LetterQueue
from raylog.lab.clients.client import Place
from raylog.lab.history.history import Part
from raylog.lab.history.journal import Journal
from raylog.lab.history.verdict import events_of
from raylog.lab.run import read_all
from raylog.leader.handlers import list_offsets
from raylog.leader.partitions.hosted import HostedPartitions
from raylog.model.runtime.clock import SystemClock
from raylog.protocol.values import ms

pytestmark = pytest.mark.long

REFUSALS = 4


@pytest.fixture
def moving_topic(shared_cluster, new_topic, monkeypatch):
    """A topic with one record, whose leader process refuses the first lookups."""
    topic = new_topic()
    producer = Producer({"bootstrap.servers": shared_cluster.bootstrap})
    producer.produce(topic, b"record")
    assert producer.flush(30) == 0
    lookups, look_up = count(), list_offsets.OffsetLookups

    def refuse_at_first(queries, partitions, metrics):
        if next(lookups) < REFUSALS:
            partitions = HostedPartitions(SystemClock(), partitions.cache)
        return look_up(queries, partitions, metrics)

    monkeypatch.setattr(list_offsets, "OffsetLookups", refuse_at_first)
    yield topic
    assert next(lookups) > REFUSALS


def test_a_redrive_finds_the_range_of_its_dead_letters(shared_cluster, moving_topic):
    with LetterQueue(Cluster(bootstrap=shared_cluster.bootstrap, timeout_s=30), moving_topic, "workers") as queue:
        assert queue.offsets(0) == range(1)


def test_an_experiment_reads_its_logs_to_their_ends(shared_cluster, moving_topic, tmp_path):
    with Journal(tmp_path / "journal", SystemClock()) as journal:
        read_all(Place(shared_cluster.bootstrap), journal, [Part(moving_topic, 0)], 60)
    (entry,) = events_of(tmp_path / "journal")
    assert (entry["event"], len(entry["found"])) == ("log", 1)


def test_lookups_and_deletions_in_unknown_topics_and_partitions_are_rejected(shared_cluster, new_topic):
    client = Cluster(bootstrap=shared_cluster.bootstrap, timeout_s=30)
    for topic in "missing", new_topic():
        looked_up = [{"name": topic, "partitions": [{"partition_index": 1, "timestamp": -1}]}]
        deleted = [{"name": topic, "partitions": [{"partition_index": 1, "offset": 0}]}]
        (found,) = ask(client, 2, 1, replica_id=-1, topics=looked_up).topics[0].partitions
        (result,) = ask(client, 21, 2, timeout=ms(30_000), topics=deleted).topics[0].partitions
        assert found.error_code == result.error_code == ErrorCode.unknown_topic_or_partition
        assert found.offset == result.low_watermark == -1
