"""On real Ray, the garbage collector's task orders an erasure, the leader's tasks copy, and the metrics follow."""

from contextlib import suppress

from confluent_kafka import Producer

from raylog.client.node_metrics import read_samples
from raylog.lab.command import raylog
from tests.harness.load import create_topic, until
from tests.harness.log_reader import whole_log

SETTINGS = """
[limits]
garbage = {grace_s = 3.0, interval_s = 1.0, erase_after_rounds = 3}
log = {trim_grace_s = 3.0}
compaction = {own_bytes_max = 1}
"""


def test_a_deleted_topic_leaves_the_objects_of_a_kept_one(start_serve, tmp_path):
    def metric(name):
        samples = read_samples(f"http://127.0.0.1:{server.metrics_port}/metrics")
        return sum(sample.value for sample in samples if sample.name == name)

    def is_erased():
        with suppress(FileNotFoundError):
            return not any(b"<clicks>" in path.read_bytes() for path in bucket.rglob("0*") if path.is_file())

    settings, bucket = tmp_path / "raylog.toml", tmp_path / "bucket"
    settings.write_text(SETTINGS)
    server = start_serve(f"file://{bucket}", "--config", str(settings))
    producer = Producer({"bootstrap.servers": server.bootstrap})
    for topic in "ledger", "clicks":
        create_topic(server.bootstrap, topic, "object")
    partitions = sorted(producer.list_topics("ledger", 60).topics["ledger"].partitions)
    for _ in range(10):
        for topic in "ledger", "clicks":
            for partition in partitions:
                producer.produce(topic, f"<{topic}>", partition=partition)
        assert producer.flush(60) == 0
    raylog("topics", "delete", "clicks", "--yes", "-b", server.bootstrap)
    until(lambda: metric("raylog_controller_erasure_pending_bytes"), "a survey finds the deleted records")
    until(is_erased, "the records are erased")
    until(lambda: not metric("raylog_controller_erasure_pending_bytes"), "nothing is pending")
    assert metric("raylog_leader_erasure_copied_bytes_total")
    assert [each.value() for each in whole_log(server.bootstrap, "ledger", partitions)] == [b"<ledger>"] * 10 * len(
        partitions
    )
    assert " 0 bytes of deleted records" in raylog("store", "check", "--store", str(bucket)).stdout
