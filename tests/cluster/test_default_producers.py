"""On real Ray, default librdkafka producers keep writing through a busy gateway, and without the controller."""

import psutil
import pytest
from confluent_kafka import Producer

from raylog.client.cluster import Cluster
from raylog.client.controller import balance_of
from raylog.client.moves import order_moves, unfinished_moves
from tests.harness.load import create_topic, read_all, until

pytestmark = pytest.mark.timeout(480)

PARTITIONS = 4


class NumberedProducer:
    def __init__(self, bootstrap, topic, **settings):
        self.errors, self.events, self.rejections, self.sent = [], [], 0, 0
        self._bootstrap, self._topic = bootstrap, topic
        callbacks = {"error_cb": self.events.append, "debug": "msg", "logger": self}
        self._producer = Producer({"bootstrap.servers": bootstrap, **callbacks, **settings})

    def log(self, _level, template, *arguments):
        self.rejections += "Not leader for partition" in template % arguments

    def write(self, count):
        for number in range(self.sent, self.sent + count):
            report = lambda error, _: self.errors.append(error)  # noqa: E731
            self._producer.produce(self._topic, b"%d" % number, partition=number % PARTITIONS, on_delivery=report)
        self.sent += count
        assert self._producer.flush(120) == 0 and self.errors == [None] * self.sent

    def audit(self):
        log = sorted(read_all(self._bootstrap, self._topic).items())
        expected = sorted(range(self.sent), key=lambda number: number % PARTITIONS)
        assert [int(value) for _, value in log] == expected


def test_a_backlog_returns_from_the_only_broker_without_a_disconnect(cluster, start_raylog):
    node = cluster.add_node("a", is_head=True)
    start_raylog()
    create_topic(node.bootstrap, "lines", "file")
    producer = NumberedProducer(node.bootstrap, "lines", **{"batch.num.messages": 1, "retries": 0})
    until(lambda: producer.write(60_000) or producer.rejections, "the gateway has given a backlog back", 5)
    assert not producer.events
    producer.audit()


@pytest.mark.parametrize("fault", ["exit", "hang"])
def test_moved_partitions_take_writes_without_the_controller(cluster, start_raylog, fault):
    nodes = [cluster.add_node("a", is_head=True), cluster.add_node("b")]
    start_raylog()
    bootstrap, partitions = nodes[0].bootstrap, [("orders", number) for number in range(PARTITIONS)]
    create_topic(bootstrap, "orders", "file")
    (old := NumberedProducer(bootstrap, "orders")).write(100)
    admin = Cluster(bootstrap=bootstrap, timeout_s=60)
    leaders = [row for row in balance_of(admin)["leaders"] if row["node"] == "b" and "file" in row["wal"]]
    order_moves(admin, partitions, leaders[0]["leader"])
    until(lambda: not unfinished_moves(admin, partitions), "the partitions have moved")
    (controller,) = [psutil.Process(pid) for node in nodes for pid in node.roles("ControllerActor")]
    if fault == "exit":
        restore = cluster.kill_gcs()
        controller.kill()
    else:
        controller.suspend()
        restore = controller.resume
    try:
        old.write(100)
        new = NumberedProducer(bootstrap, "orders", **{"client.id": "new"})
        new.sent, new.errors = old.sent, list(old.errors)
        new.write(100)
        new.audit()
    finally:
        restore()
