"""Produces numbered records while a test kills parts of a real cluster, and checks them against the log."""

import contextlib
import threading
from collections.abc import Callable, Mapping, Sequence
from itertools import pairwise

from confluent_kafka import Consumer, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, ResourceType

from raylog.client.cluster import Cluster
from raylog.client.offsets import begin_and_end

_PARTITIONS = 4
_EMPTY_POLLS_MAX = 120
"""One minute of polls. Missing records must fail an assertion before the test times out, as CI retries timeouts."""


class Load:
    """A background producer of numbered records. ``acknowledged`` maps (partition, offset) to the value."""

    def __init__(
        self,
        bootstrap: str,
        topic: str,
        *,
        idempotent: bool,
        gap_s: float = 0.0,
        value: Callable[[int], bytes] = lambda number: str(number).encode(),
        settings: Mapping[str, int] | None = None,
    ) -> None:
        """The producer runs at full speed by default. For long tests, ``gap_s`` adds a pause after each record."""
        self._topic = topic
        self._value = value
        self._gap_s = gap_s
        self._producer = Producer(
            {
                "bootstrap.servers": bootstrap,
                "log_level": 0,
                "enable.idempotence": idempotent,
                "linger.ms": 2,
                "message.timeout.ms": 0,  # no limit, because a slow machine prolongs an outage
                "request.timeout.ms": 5_000,
                "retry.backoff.max.ms": 200,
                **(settings or {}),
            }
        )
        self.acknowledged: dict[tuple[int, int], bytes] = {}
        self._sent = 0
        self._errors: list[str] = []
        self._stop = threading.Event()
        self._progress = threading.Condition()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> Load:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join(150)

    def _run(self) -> None:
        while not self._stop.is_set():
            with contextlib.suppress(BufferError):  # the queue fills up while the cluster is unavailable
                self._producer.produce(self._topic, self._value(self._sent), on_delivery=self._delivered)
                self._sent += 1
            self._producer.poll(0.0005)
            if self._gap_s:
                self._stop.wait(self._gap_s)
        self._producer.flush(120)

    def _delivered(self, error: object, message: Message) -> None:
        with self._progress:
            if error is not None:
                self._errors.append(str(error))
            else:
                at = (message.partition(), message.offset())
                assert at not in self.acknowledged, "one offset was acknowledged twice"
                self.acknowledged[at] = message.value()
            self._progress.notify_all()

    def acknowledges(self, more: int) -> None:
        """Wait until ``more`` additional records have been acknowledged."""
        with self._progress:
            goal = len(self.acknowledged) + more
            if not self._progress.wait_for(lambda: len(self.acknowledged) >= goal, timeout=120):
                raise TimeoutError(f"{goal - len(self.acknowledged)} of {more} records were not acknowledged in time")

    def check(self, log: dict[tuple[int, int], bytes]) -> None:
        """Assert that each record is in the log once, in order and at its acknowledged offset.

        No retry is excused, so a test that breaks connections needs idempotence.
        """
        lost = {at: value for at, value in self.acknowledged.items() if log.get(at) != value}
        assert lost == {}, f"{len(lost)} of {len(self.acknowledged)} acknowledged records are lost"
        assert self._errors == [], f"deliveries failed: {set(self._errors)}"
        assert_once_and_in_order([self._value(number) for number in range(self._sent)], log)


def assert_once_and_in_order(sent: Sequence[bytes], log: dict[tuple[int, int], bytes]) -> None:
    """Assert that the log has exactly the sent values, which are distinct, and each partition has them in order."""
    assert len(log) == len(sent), f"{len(log)} records for {len(sent)} sent"
    numbers = {value: number for number, value in enumerate(sent)}
    missing = numbers.keys() - log.values()
    assert not missing, f"{len(missing)} records are missing, such as {min(missing)!r}"
    late = [
        at for before, at in pairwise(sorted(log)) if before[0] == at[0] and numbers[log[before]] > numbers[log[at]]
    ]
    assert not late, f"{len(late)} records follow a later one, first at (partition, offset) {late[0]}"


def read_all(bootstrap: str, topic: str) -> dict[tuple[int, int], bytes]:
    """Return the topic's values by (partition, offset), asserting that there are no gaps or conflicting values."""
    consumer = Consumer(
        {"bootstrap.servers": bootstrap, "log_level": 0, "group.id": "check", "enable.auto.commit": False}
    )
    try:
        places = [(topic, partition) for partition in range(_PARTITIONS)]
        bounds = begin_and_end(Cluster(bootstrap=bootstrap, timeout_s=60), places)  # retries while a partition moves
        assert {start for start, _ in bounds.values()} == {0}
        ends = {partition: end for (_, partition), (_, end) in bounds.items()}
        consumer.assign([TopicPartition(topic, partition, 0) for partition in range(_PARTITIONS)])
        log: dict[tuple[int, int], bytes] = {}
        empty_polls = 0
        while len(log) < sum(ends.values()):
            messages = consumer.consume(1000, timeout=0.5)  # waits this long for all 1000
            empty_polls = 0 if messages else empty_polls + 1
            assert empty_polls < _EMPTY_POLLS_MAX, f"only {len(log)} records can be read below the end offsets {ends}"
            for message in messages:
                if message.error():
                    raise KafkaException(message.error())
                assert log.setdefault((message.partition(), message.offset()), message.value()) == message.value()
        assert all((partition, offset) in log for partition, end in ends.items() for offset in range(end))
        return log
    finally:
        consumer.close()


def create_topic(bootstrap: str, topic: str, wal: str) -> None:
    new = NewTopic(topic, _PARTITIONS, config={"raylog.wal": wal})
    admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
    admin.create_topics([new])[topic].result(60)


def start_at_earliest(bootstrap: str, share_group: str) -> None:
    entry = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ResourceType.GROUP, share_group, incremental_configs=[entry])
    admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
    admin.incremental_alter_configs([resource])[resource].result(60)


def broker_ports(bootstrap: str) -> dict[int, int]:
    """Return the port of each broker in the Metadata response, by broker id."""
    admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
    return {id_: broker.port for id_, broker in admin.list_topics(timeout=30).brokers.items()}


def until[T](reached: Callable[[], T], what: str, looks: int = 1200) -> T:
    """Poll ``reached`` until its result is true, and return that result.

    Raise TimeoutError otherwise, which makes CI retry the test. If a lost or duplicated record would keep the condition
    false, use ``assert_eventually`` instead.
    """
    return _poll(reached, looks, TimeoutError(f"it never happened: {what}"))


def assert_eventually[T](holds: Callable[[], T], what: str, looks: int = 1200) -> T:
    """Poll like ``until``, but raise AssertionError, which CI never retries. Use this to check records or offsets."""
    return _poll(holds, looks, AssertionError(f"it never became true: {what}"))


def _poll[T](reached: Callable[[], T], looks: int, failure: Exception) -> T:
    pause = threading.Event()
    for _ in range(looks):
        if found := reached():
            return found
        pause.wait(0.05)
    raise failure
