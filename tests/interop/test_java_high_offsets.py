"""Partitions of Apache Kafka with offsets beyond 32 bits are linked, promoted, restarted and read whole."""

from confluent_kafka import OFFSET_BEGINNING, Producer
from confluent_kafka.admin import NewTopic

from raylog.export.log_segment import LOG, segment_file
from raylog.lab.servers.kafka_server import KafkaServer, download
from tests.harness.cluster import PATIENCE_S, running
from tests.harness.load import assert_eventually, until
from tests.harness.log_reader import whole_log
from tests.harness.standby import done, ends
from tests.wire.links.conftest import link_topics
from tests.wire.links.test_writes import promote
from tests.wire.test_high_offsets import PROMPT

STARTS = (2**32 - 100, 5_000_000_000, 2**40, 2**62 - 100)
"""The log start offset of each partition."""
PARTITIONS = range(len(STARTS))
COUNT = 1000


def start_high(kafka):
    """Create the topic, and restart the broker with an empty segment at each partition's start offset."""
    done(kafka, "create_topics", [NewTopic("clicks", len(STARTS), 1)])
    folders = [kafka.folder / "data" / f"clicks-{partition}" for partition in PARTITIONS]
    until(lambda: all((folder / "partition.metadata").exists() for folder in folders), "Kafka has created the logs")
    kafka.kill()
    for folder, start in zip(folders, STARTS, strict=True):
        for file in folder.glob("0*"):
            file.unlink()
        segment_file(folder, start, LOG).touch()
    kafka.start()


def write(cluster, numbers):
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "batch.num.messages": 64})
    for partition in PARTITIONS:
        for number in numbers:
            producer.produce("clicks", b"%d" % number, partition=partition)
    assert producer.flush(3 * PATIENCE_S) == 0


def check(cluster, count):
    found = whole_log(cluster.bootstrap, "clicks", PARTITIONS, start=OFFSET_BEGINNING)
    assert sorted((each.partition(), each.offset(), int(each.value())) for each in found) == [
        (partition, start + number, number) for partition, start in enumerate(STARTS) for number in range(count)
    ]


def test_old_partitions_of_kafka_are_linked_promoted_restarted_and_read_whole(tmp_path):
    with KafkaServer(libraries=download(), heap="512m", is_short_lived=True) as kafka:
        start_high(kafka)
        write(kafka, range(COUNT))
        check(kafka, COUNT)
        with running(tmp_path, limits=PROMPT) as target:
            link = link_topics(target, kafka.bootstrap, "clicks")
            assert_eventually(lambda: ends(target) == {"clicks": [at + COUNT for at in STARTS]}, "all is copied")
            write(target, range(COUNT, 2 * COUNT))  # forwarded to Kafka
            promote(target, link, "clicks")
            write(target, range(2 * COUNT, 3 * COUNT))
        check(kafka, 2 * COUNT)
    with running(tmp_path, seed=2) as target:
        check(target, 3 * COUNT)
