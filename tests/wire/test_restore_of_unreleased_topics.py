"""A topic is deleted while its leader is idle or stopped. It is restored, or its space is freed.

The simulation's scripts ``idle_restore``, ``idle_deletion`` and ``moving_restore`` cover the other interleavings.
"""

import asyncio
import os
from random import Random

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from raylog.deletion.past import collect_bucket
from raylog.leader.leadership.leadership import Leadership
from raylog.model.limits import Limits
from raylog.model.limits.controller import BalanceLimits
from raylog.model.runtime.logs import role_logger
from raylog.storage.stores.local_store import TEMP_FOLDER
from tests.harness.load import until
from tests.harness.steady_producer import read_all

pytestmark = pytest.mark.long

TOPIC, RECORDS = "orders", [b"acknowledged first", b"acknowledged last"]
OPTIONS = {"default_wal": "file", "limits": Limits(balance=BalanceLimits(report_s=0.2))}
IDLE = {"raylog.leader.idle.ms": "400"}
SHARED, DEDICATED = {"raylog.wal": "object"}, {"raylog.leader": "dedicated"}


def write(cluster, config):
    """Create and fill the topic. Returns an admin client."""
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.create_topics([NewTopic(TOPIC, 1, 1, config=config)])[TOPIC].result(20)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for record in RECORDS:
        producer.produce(TOPIC, record)
        assert producer.flush(30) == 0
    return admin


def delete(admin):
    admin.delete_topics([TOPIC])[TOPIC].result(20)


def wait_until_ended(cluster, leader_id):
    until(lambda: leader_id not in cluster.leader_ids, "the leader has ended")


def wait_until_released(cluster):
    assert not cluster.run(cluster._running.controller._controller._parts.leader_keeper.wait_for_releases())


def restored(cluster):
    cluster.run(cluster._running.controller.restore_topic(TOPIC, 0))
    return read_all(cluster.bootstrap, TOPIC, [0])[0]


def test_a_topic_of_an_idle_leader_is_restored(make_cluster):
    cluster = make_cluster(broker_configs=IDLE, **OPTIONS)
    admin = write(cluster, DEDICATED)
    wait_until_ended(cluster, cluster.leader_of(TOPIC, 0))
    delete(admin)
    assert restored(cluster) == RECORDS


def test_a_topic_is_restored_whose_leader_had_not_released_it_when_the_cluster_stopped(make_cluster, monkeypatch):
    cluster = make_cluster(**OPTIONS)
    admin = write(cluster, DEDICATED)

    async def never(_, unassigned):
        if unassigned:
            await asyncio.Event().wait()

    with monkeypatch.context() as patched:
        patched.setattr(Leadership, "_release_deleted", never)
        delete(admin)
        cluster.stop()
    assert restored(make_cluster(**OPTIONS)) == RECORDS


def test_the_records_of_a_deleted_topic_leave_the_bucket(make_cluster, tmp_path):
    cluster = make_cluster(broker_configs=IDLE, **OPTIONS)
    admin = write(cluster, SHARED)
    leader_id = cluster.leader_of(TOPIC, 0)
    wait_until_ended(cluster, leader_id)
    delete(admin)
    wait_until_released(cluster)
    wait_until_ended(cluster, leader_id)

    def objects():
        return [
            path for path in (tmp_path / "bucket").rglob("0*") if path.is_file() and path.parent.name != TEMP_FOLDER
        ]

    def with_records():
        return [path for path in objects() if any(record in path.read_bytes() for record in RECORDS)]

    assert with_records()
    for path in objects():
        os.utime(path, (1.7e9, 1.7e9))  # the grace period is over
    tools = {"clock": cluster.clock, "rng": Random(5), "limits": cluster.limits, "logger": role_logger("test")}
    cluster.run(collect_bucket(cluster._running._store, led=frozenset(), **tools))
    assert with_records() == []
