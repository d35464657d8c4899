"""A branch begins at a point in time at which a partition is released by one leader and not yet adopted by the next.

The simulation's script ``moving_coordinator`` covers a move that stalls before the adoption.
"""

import asyncio
import threading
from datetime import UTC, datetime, timedelta

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from raylog.cli.main import run
from raylog.leader.coordinators import transaction_coordinators
from raylog.leader.leadership.leadership import Leadership
from tests.harness.load import assert_eventually, until
from tests.harness.log_reader import whole_log
from tests.harness.transactions import transactional

pytestmark = pytest.mark.long

TOPIC, STATES = "orders", "__transaction_state"
OPTIONS = {"default_wal": "file", "broker_configs": {"transaction.state.log.num.partitions": "1"}}


class Pause:
    """Stalls moves before the controller learns that a partition has been released."""

    def __init__(self, monkeypatch):
        self.has_begun, self.ends = threading.Event(), threading.Event()
        original = Leadership._report_released

        async def paused(leadership, partitions):
            if leadership.handovers.unconfirmed(partitions):
                self.has_begun.set()
                await self.wait()
            await original(leadership, partitions)

        monkeypatch.setattr(Leadership, "_report_released", paused)

    async def wait(self):
        while not self.ends.is_set():  # noqa: ASYNC110  (the test's thread sets it)
            await asyncio.sleep(0.01)


@pytest.fixture
def parent(make_cluster):
    cluster = make_cluster(**OPTIONS)
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.create_topics([NewTopic(TOPIC, 2, 1)])[TOPIC].result(20)
    return cluster


@pytest.fixture
def producer(parent):
    """It has an open transaction over both partitions."""
    producer = transactional(parent.bootstrap)
    producer.begin_transaction()
    producer.produce(TOPIC, b"credit", partition=0)
    producer.produce(TOPIC, b"debit", partition=1)
    assert producer.flush(30) == 0
    return producer


@pytest.fixture
def pause(producer, monkeypatch):
    made = Pause(monkeypatch)
    yield made
    made.ends.set()


@pytest.fixture
def branch_while_moving(parent, pause, make_cluster, tmp_path):
    def start(topic):
        (target,) = set(parent.leaders_of(TOPIC)) - {parent.leader_of(topic, 0)}
        parent.order_move({(topic, 0): target})
        assert pause.has_begun.wait(30)
        moment = datetime.now(UTC) + timedelta(seconds=2)
        until(lambda: datetime.now(UTC) > moment + timedelta(seconds=1), "that second has passed")
        pause.ends.set()
        assert run(["branch", "create", parent.store_url, str(tmp_path / "branch"), "--at", moment.isoformat()]) == 0
        return make_cluster(tmp_path / "other", store_url=(tmp_path / "branch").as_uri(), **OPTIONS)

    return start


def committed(cluster):
    """The committed records, once a later record in each partition is readable: then no transaction is open."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for partition in range(2):
        producer.produce(TOPIC, b"later", partition=partition)
    assert producer.flush(30) == 0

    def values():
        return [one.value() for one in whole_log(cluster.bootstrap, TOPIC, range(2), isolation_level="read_committed")]

    assert_eventually(lambda: values().count(b"later") == 2, "no transaction is open")
    return sorted(value for value in values() if value != b"later")


def test_a_commit_in_flight_is_whole_when_its_coordinator_moves(producer, pause, branch_while_moving, monkeypatch):
    write_markers = transaction_coordinators._write_markers

    async def late_markers(*arguments):
        await pause.wait()
        await write_markers(*arguments)

    monkeypatch.setattr(transaction_coordinators, "_write_markers", late_markers)  # those for other leaders
    producer.commit_transaction(30)
    assert committed(branch_while_moving(STATES)) == [b"credit", b"debit"]


def test_an_open_transaction_is_aborted_in_a_partition_that_moves(branch_while_moving):
    assert committed(branch_while_moving(TOPIC)) == []
