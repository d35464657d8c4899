"""Default librdkafka producers that stay seconds behind on a real cluster, and an audit of their order.

A byte quota stands for a gateway's capacity, so the backlog needs little CPU time, and is the same on every machine.
"""

import re
import threading
from collections import Counter, defaultdict
from contextlib import ExitStack, contextmanager, suppress

from confluent_kafka import Producer

from raylog.client.access import alter_quotas
from raylog.client.cluster import Cluster
from raylog.client.controller import balance_of
from raylog.client.moves import order_moves, unfinished_moves
from raylog.model.errors import RaylogError
from tests.harness.load import create_topic, read_all, until

BROKER = {"quota.window.num": "1"}
"""Without this setting, a quota's first burst would absorb the backlog."""
PARTITIONS = 4
HALF = range(PARTITIONS // 2)
_RECORD_BYTES = 8 << 10
_RECORDS_PER_S = 32
_BACKLOG_RECORDS = 5 * _RECORDS_PER_S
_LOOKS = 3600
_FAILED = re.compile(r"\[(\d+)\]: MessageSet with (\d+) .* encountered error: (.*) \(actions ")
_GIVEN_BACK = "Broker: Not leader for partition"
_UNSENT = "Local: Retry operation"


class BackloggedProducer(threading.Thread):
    """Writes a numbered record for each one that is acknowledged. It is also its librdkafka's logger."""

    def __init__(self, bootstrap, wal):
        super().__init__(daemon=True)
        self.wal, self.topic = wal, f"backlog-{wal}"
        self.sent = 0
        self.pending = set()
        self.errors = Counter()
        """The number of records in failed requests, by error."""
        self._servers = bootstrap
        self._reports = {}
        self._resent = defaultdict(int)
        self._stopping = threading.Event()

    def __enter__(self):
        create_topic(self._servers, self.topic, self.wal)
        quota = {"producer_byte_rate": float(_RECORDS_PER_S * _RECORD_BYTES)}
        alter_quotas(Cluster(bootstrap=self._servers, timeout_s=60), {"client-id": self.topic}, quota)
        self.start()
        return self

    def __exit__(self, *_):
        self._stopping.set()
        self.join()

    def run(self):
        settings = {"bootstrap.servers": self._servers, "client.id": self.topic, "batch.size": _RECORD_BYTES}
        producer = Producer(settings | {"debug": "msg", "logger": self})
        while not self._stopping.is_set():
            while len(self.pending) < _BACKLOG_RECORDS:
                self.pending.add(self.sent)
                value = (b"%d" % self.sent).ljust(_RECORD_BYTES)
                producer.produce(self.topic, value, partition=self.sent % PARTITIONS, on_delivery=self._report)
                self.sent += 1
            producer.poll(0.1)
        producer.flush(120)

    def log(self, _level, template, *arguments):
        """Note a failed request. The log names only its partition, so it may have had any pending record of that."""
        if found := _FAILED.search(template % arguments):
            self.errors[found[3]] += int(found[2])
            if found[3] not in (_GIVEN_BACK, _UNSENT):
                self._resent[frozenset(n for n in self.pending if n % PARTITIONS == int(found[1]))] += int(found[2])

    def _report(self, error, message):
        number = int(message.value())
        self._reports[number] = error.name() if error else (message.partition(), message.offset())
        self.pending.remove(number)

    def audit(self):
        """Each record must be at its reported offset, once and in order.

        As on Kafka, the retry after a timeout or a lost connection may be late or a duplicate. NOT_LEADER_OR_FOLLOWER
        excuses nothing, because gateways give a backlog back with it.
        """
        log = {at: int(value) for at, value in read_all(self._servers, self.topic).items()}
        lost = {n: self._reports.get(n) for n in range(self.sent) if log.get(self._reports.get(n)) != n}
        assert not lost, f"{self.topic} lacks records"
        newest, excuses, misplaced = [-1] * PARTITIONS, dict(self._resent), []
        for (partition, _), number in sorted(log.items()):
            if number > newest[partition]:
                newest[partition] = number
            elif excuse := next((numbers for numbers, left in excuses.items() if left and number in numbers), None):
                excuses[excuse] -= 1
            else:
                misplaced.append(number)
        excused = sum(self._resent.values()) - sum(excuses.values())
        print(f"{self.topic}: {self.sent} records, {excused} excused, failed requests: {dict(self.errors)}")
        assert not misplaced, f"{self.topic} has late or duplicate records: {misplaced}"


class Backlog:
    def __init__(self, bootstrap, producers):
        self._cluster = Cluster(bootstrap=bootstrap, timeout_s=10)
        self._producers = producers

    def move(self, partitions, node):
        """Move these partitions of each topic to a node, as soon as it has leaders."""
        for producer in self._producers:
            until(lambda one=producer: self._has_moved(one, partitions, node), f"node {node} leads", _LOOKS)

    def wait_for_writes(self):
        """Wait until the present backlog, and a later record of each partition, have been acknowledged."""
        goals = {producer: producer.sent + PARTITIONS for producer in self._producers}
        print("waiting for the records below", *goals.values())
        until(lambda: all(min(one.pending.copy(), default=0) >= n for one, n in goals.items()), "writes", _LOOKS)

    def wait_for_cuts(self, action):
        """Call ``action``, and wait until each producer has got records back."""
        before = {producer: producer.errors[_GIVEN_BACK] for producer in self._producers}
        action()
        until(lambda: all(one.errors[_GIVEN_BACK] > n for one, n in before.items()), "a backlog is given back", _LOOKS)

    def _has_moved(self, producer, numbers, node):
        partitions = [(producer.topic, number) for number in numbers]
        with suppress(RaylogError):
            for row in balance_of(self._cluster)["leaders"]:
                if row["node"] == node and producer.wal in row["wal"]:
                    order_moves(self._cluster, partitions, row["leader"])
                    return not unfinished_moves(self._cluster, partitions)
        return False


@contextmanager
def backlogged(bootstrap):
    """Run a producer for each WAL class, and audit them at the end."""
    with ExitStack() as stack:
        producers = [stack.enter_context(BackloggedProducer(bootstrap, wal)) for wal in ("file", "object")]
        yield Backlog(bootstrap, producers)
    for producer in producers:
        producer.audit()
