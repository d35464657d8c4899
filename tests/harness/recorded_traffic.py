"""Checks the trace recorder against known traffic, on any Kafka cluster.

Each step of the script counts as a minute, so the expected rates do not depend on the machine's speed.
"""

import csv
import random
import re
from contextlib import closing
from statistics import fmean

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewTopic

import raylog.lab
from raylog.client.cluster import Cluster
from raylog.client.log_growth import LogPoller
from raylog.lab.traces.read import read_trace
from raylog.lab.traces.record import Plan, Recorder, TraceWriter
from tests.harness.load import until

RECORDS, RECORD_BYTES = 60, 10_000
RATE = RECORDS * RECORD_BYTES / 60


class ScriptClock:
    """Advances only in ``wait``, which runs the script up to its next ``yield``."""

    def __init__(self, script):
        self.now_s, self._script = 0, iter(script)

    def monotonic(self):
        return self.now_s

    def wall_ms(self):
        return 1_795_698_000_000

    def wait(self, seconds):
        self.now_s += seconds
        return next(self._script, "end") == "end"


def check_recording(bootstrap, path, outage):
    """``outage`` returns a context in which all partitions are unavailable."""
    cluster = Cluster(bootstrap=bootstrap, timeout_s=60)
    noise = random.Random(1)

    def await_topics(*topics):
        def are_served():
            logs = LogPoller(cluster).poll()
            return all(logs.values()) and {topic for topic, _ in logs} == set(topics)

        until(are_served, "the topics are served")

    def create(*topics):
        for future in cluster.admin.create_topics([NewTopic(topic, 2, 1) for topic in topics]).values():
            future.result()

    def send(topic, times=1, *, padding=0, producer=None):
        if producer is None:
            producer = cluster.producer({"enable.idempotence": True, "compression.type": "zstd" if padding else "none"})
        for _ in range(times * RECORDS):
            producer.produce(topic, noise.randbytes(RECORD_BYTES) + bytes(padding), partition=0)
        assert producer.flush(60) == 0

    def script():
        send("plain")
        send("mixed", padding=3 * RECORD_BYTES)
        yield
        send("plain", 2)
        for future in cluster.admin.delete_records([TopicPartition("plain", 0, 7 * RECORDS)]).values():
            future.result()
        producer = cluster.producer({"transactional.id": "recorded"})
        producer.init_transactions(60)
        for end in (producer.commit_transaction, producer.abort_transaction):
            producer.begin_transaction()
            send("mixed", producer=producer)
            end(60)
        yield
        send("plain", 3)
        cluster.admin.delete_topics(["mixed"])["mixed"].result()
        create("late")
        await_topics("plain", "late")
        yield
        with outage():
            yield
        await_topics("plain", "late")
        send("plain", 9)
        yield
        send("plain", 3)
        send("late")
        yield

    create("plain", "mixed")
    await_topics("plain", "mixed")
    send("plain", 5)
    clock, poller = ScriptClock(script()), LogPoller(cluster, re.compile("plain|mixed|late"))

    def poll():
        return {partition: log and log._replace(at_s=clock.now_s) for partition, log in poller.poll().items()}

    with closing(TraceWriter(path, overwrite=False)) as writer:
        Recorder(poll, Plan(interval_s=60), clock).run(writer, clock.wait, print)

    written = [row[3] for row in csv.reader(path.read_text().splitlines()) if row[1:3] == ["plain", "0"]]
    assert written[3:5] == ["", ""]
    trace = read_trace(path)
    rates = dict(zip(trace.series, (trace.rates.T / RATE).tolist(), strict=True))
    assert rates["plain", 0] == pytest.approx([1, 2, 3, 3, 3, 3], rel=0.02)
    assert rates["mixed", 0] == pytest.approx([1, 2, 0, 0, 0, 0], rel=0.02)
    assert rates["late", 0] == pytest.approx([0, 0, 1, 1, 1, 1], rel=0.02)
    assert rates["plain", 1] == [0] * 6
    with pytest.warns(UserWarning, match="trace.gaps"):
        result = raylog.lab.simulate(None, trace=path)
    assert result.seconds == 360 and any("Gaps" in note for note in result.notes)
    assert fmean(result.series["demand_bytes_s"]) == pytest.approx(trace.rates.sum(axis=1).mean(), rel=0.05)
