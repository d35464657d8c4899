"""Runs the programs in examples/ against ``raylog serve``. The embedding model is downloaded from Hugging Face."""

import json
import os
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

import numpy as np
import psutil
import pytest

from raylog.client import topics
from raylog.client.cluster import Cluster
from raylog.lab.faults import cut_power
from tests.harness.load import until
from tests.harness.log_reader import whole_log
from tests.harness.plain_ray import quiet_head_environment
from tests.harness.serve import ServeProcess
from tests.harness.transactions import wait_for_markers

pytestmark = pytest.mark.timeout(600)

EXAMPLES = Path(__file__).parents[2] / "examples"


@pytest.fixture(scope="module")
def kafka(tmp_path_factory):
    folder = tmp_path_factory.mktemp("examples")
    server = ServeProcess(str(folder / "bucket"), folder, ("--spares", "0"))
    try:
        server.start()
        kafka = Cluster(bootstrap=server.bootstrap, timeout_s=60)
        topics.create_topics(kafka, ["orders", "texts", "embeddings", "prompts", "replies"], partitions=1, settings={})
        yield kafka
    finally:
        server.kill()


@pytest.fixture(autouse=True)
def _no_cloud_lookup(tmp_path, monkeypatch):
    monkeypatch.setenv("HF_HOME", os.environ.get("HF_HOME", str(Path.home() / ".cache" / "huggingface")))
    for name, value in quiet_head_environment(tmp_path).items():
        monkeypatch.setenv(name, value)


@contextmanager
def example(kafka, name, *arguments, **options):
    environment = {**os.environ, "RAYLOG_BOOTSTRAP_SERVER": kafka.bootstrap, "RAY_ADDRESS": "local"}
    with subprocess.Popen([sys.executable, EXAMPLES / name, *arguments], env=environment, text=True, **options) as job:
        try:
            yield job
        finally:
            with suppress(psutil.NoSuchProcess):
                cut_power(psutil.Process(job.pid).children(recursive=True))
            job.kill()


def produce(kafka, topic, values):
    producer = kafka.producer({"enable.idempotence": True})
    for value in values:
        producer.produce(topic, value)
    assert producer.flush(60) == 0


def rows(kafka, topic):
    return [json.loads(record.value()) for record in whole_log(kafka.bootstrap, topic, [0])]


def test_the_group_reads_what_was_produced(kafka):
    with example(kafka, "produce_and_consume.py", stdout=subprocess.PIPE) as job:
        assert job.communicate()[0].splitlines() == [f"order {number}" for number in range(10)]


def test_texts_with_a_similar_meaning_get_similar_embeddings(kafka):
    produce(kafka, "texts", ["A cat sleeps on the sofa.", "The kitten naps on a couch.", "Interest rates have risen."])
    with example(kafka, "embeddings.py", "--until-caught-up") as job:
        assert job.wait() == 0
    wait_for_markers(kafka.bootstrap)
    cat, kitten, rates = (np.array(row["embedding"]) for row in rows(kafka, "embeddings"))
    assert cat.shape == (384,)
    assert cat @ kitten > 0.5 > cat @ rates


def test_the_queue_grows_with_the_lag_and_calls_of_a_minute_are_delivered_once(kafka):
    prompts = [str(number) for number in range(8)]
    produce(kafka, "prompts", prompts)
    replies = []
    consumer = kafka.consumer({"group.id": "test", "auto.offset.reset": "earliest"})
    consumer.subscribe(["replies"])

    def has_all():
        assert job.poll() is None
        replies.extend(json.loads(record.value()) for record in consumer.consume(8, 1))
        return len(replies) >= len(prompts)

    with example(kafka, "serve_queue.py") as job:
        until(has_all, "every prompt has a reply")
    consumer.close()
    assert sorted((reply["prompt"], reply["attempt"]) for reply in replies) == [(prompt, 1) for prompt in prompts]
    assert len({reply["replica"] for reply in replies}) == 2
