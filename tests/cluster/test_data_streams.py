"""A streaming job on real Ray, whose workers, leaders and driver are killed, writes what a batch over the same records
writes."""

import subprocess
import sys
from contextlib import closing

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from raylog.lab.ray_cluster import RayCluster
from tests.cluster.scoring_job import GROUP, WINDOW_RECORDS
from tests.harness.load import create_topic, until
from tests.harness.log_reader import whole_log
from tests.harness.transactions import wait_for_markers

pytestmark = pytest.mark.timeout(600)

ORDERS = 10 * WINDOW_RECORDS
USERS = 20
PARTITIONS = range(4)


def order(bootstrap: str, first: int, count: int) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "log_level": 0, "message.timeout.ms": 120_000})
    for number in range(first, first + count):
        producer.produce("orders", b"order %d" % number, b"user %d" % (number % USERS))
    assert producer.flush(120) == 0


def committed(bootstrap: str) -> int:
    with closing(Consumer({"bootstrap.servers": bootstrap, "group.id": GROUP, "log_level": 0})) as consumer:
        places = [TopicPartition("orders", number) for number in PARTITIONS]
        return sum(max(0, each.offset) for each in consumer.committed(places, timeout=60))


def wait_for_commit(bootstrap: str) -> None:
    """Wait until the group has committed its next window."""
    before = committed(bootstrap)
    until(lambda: committed(bootstrap) > before, "the job continues", looks=6000)


def kill(cluster: RayCluster, title: str) -> None:
    until(lambda: cluster.processes(title), f"a process {title}")[0].kill()


def by_user(bootstrap: str, topic: str) -> dict[bytes, list[bytes]]:
    wait_for_markers(bootstrap)
    found: dict[bytes, list[bytes]] = {}
    for message in whole_log(bootstrap, topic, PARTITIONS, isolation_level="read_committed"):
        found.setdefault(message.key(), []).append(message.value())
    return found


def test_a_stream_through_kills_writes_what_a_batch_writes(cluster, start_raylog, request):
    bootstrap = cluster.add_node("a", is_head=True).bootstrap
    start_raylog()
    for topic in ("orders", "scores", "batch"):
        create_topic(bootstrap, topic, "file")

    def start_job() -> subprocess.Popen[bytes]:
        environment = {**cluster.environment, "RAYLOG_BOOTSTRAP_SERVER": bootstrap}
        command = [sys.executable, "-m", "tests.cluster.scoring_job", cluster.address, str(ORDERS)]
        job = subprocess.Popen(command, env=environment)
        request.addfinalizer(job.wait)
        request.addfinalizer(job.kill)
        return job

    job = start_job()
    order(bootstrap, 0, ORDERS // 2)
    wait_for_commit(bootstrap)
    kill(cluster, "MapBatches(score)")
    wait_for_commit(bootstrap)
    job.kill()
    job.wait()
    job = start_job()
    wait_for_commit(bootstrap)
    kill(cluster, "ray::LeaderActor")
    order(bootstrap, ORDERS // 2, ORDERS // 2)
    wait_for_commit(bootstrap)
    kill(cluster, "MapBatches(score)")
    assert job.wait() == 0
    scores = by_user(bootstrap, "scores")
    assert sum(map(len, scores.values())) == ORDERS
    assert scores == by_user(bootstrap, "batch")


def test_a_model_loads_once_per_actor_and_each_input_has_one_output_through_kills(cluster, start_raylog, tmp_path):
    bootstrap = cluster.add_node("a", is_head=True).bootstrap
    start_raylog()
    create_topic(bootstrap, "orders", "file")
    create_topic(bootstrap, "scores", "object")
    loads = tmp_path / "loads"
    command = [sys.executable, "-m", "tests.cluster.model_job", cluster.address, str(loads)]
    environment = {**cluster.environment, "RAYLOG_BOOTSTRAP_SERVER": bootstrap}
    step = 5 * WINDOW_RECORDS

    def wait_for(count: int) -> None:
        until(lambda: job.poll() is not None or committed(bootstrap) >= count, f"{count} orders are scored", looks=3000)
        assert job.poll() is None

    job = subprocess.Popen(command, env=environment)
    try:
        for number, victim in enumerate(("ray::ModelActor", "ray::LeaderActor", "driver")):
            order(bootstrap, number * step, step)
            wait_for(number * step + 1)
            if victim == "driver":
                job.kill()
                job.wait()
                job = subprocess.Popen(command, env=environment)
            else:
                kill(cluster, victim)
        order(bootstrap, 3 * step, step)
        wait_for(4 * step)
    finally:
        job.kill()
        job.wait()
    assert len(loads.read_text().split()) == 3  # the first actor, its restart, and the second driver's actor
    found = by_user(bootstrap, "scores")
    inputs = by_user(bootstrap, "orders")
    assert found == {user: [value.upper() for value in values] for user, values in inputs.items()}
