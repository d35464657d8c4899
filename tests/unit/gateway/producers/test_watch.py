"""Which producers a gateway tells of, and how it joins their connections."""

from dataclasses import dataclass, field
from types import SimpleNamespace

import pytest
from prometheus_client import CollectorRegistry

from raylog.gateway.metrics import GatewayMetrics
from raylog.gateway.producers.pipeline import Pipeline
from raylog.gateway.producers.watch import ProducerWatch
from raylog.model.load import Producer

_LOOK_S = 10.0
_PARTITION = SimpleNamespace(records=bytes(61))


@dataclass(frozen=True)
class Router:
    on_bucket: frozenset[str] = frozenset({"logs"})

    def topic(self, name: str) -> SimpleNamespace | None:
        return None if name == "deleted" else SimpleNamespace(name=name, partitions=range(12))

    def is_on_bucket(self, topic: SimpleNamespace) -> bool:
        return topic.name in self.on_bucket


@dataclass
class World:
    """A gateway whose clients send full batches of 16,000 bytes, so many at a time, and whose answers take 0.1 s."""

    now_s: float = 0.0
    registry: CollectorRegistry = field(default_factory=CollectorRegistry)

    def __post_init__(self) -> None:
        metrics = GatewayMetrics(self.registry, ())
        self.watch = ProducerWatch(Router(), metrics, self, clients_max=2)  # type: ignore[arg-type]
        self.writing: dict[Pipeline, tuple[int, str]] = {}

    def monotonic(self) -> float:
        return self.now_s

    def connect(
        self, client_id: str = "billing", *, host: str = "10.0.0.7", at_once: int = 5, topic: str = "logs"
    ) -> Pipeline:
        writer = SimpleNamespace(host=host, software=("apache-kafka-java", "4.1.0"))
        pipeline = self.watch.follow(writer, client_id)
        self.writing[pipeline] = at_once, topic
        return pipeline

    def pass_time(self) -> list[Producer]:
        for _ in range(100):
            asked_s = self.now_s
            self.now_s += _LOOK_S / 100
            for pipeline, (at_once, topic) in self.writing.items():
                pipeline.record_request(
                    SimpleNamespace(topic_data=[SimpleNamespace(name=topic, partition_data=[_PARTITION])])
                )
                request = SimpleNamespace(received_s=asked_s, size_bytes=16_000, batches=1)
                pipeline.record_responses([request] * at_once, 0, asked_s, self.now_s)
        return self.watch.sample(20).producers

    def metric(self, name: str) -> float | None:
        return self.registry.get_sample_value(f"raylog_gateway_{name}")


def test_a_client_that_waits_is_told_of_with_what_it_does() -> None:
    world = World()
    world.connect()
    assert [one.waiting_s for one in world.pass_time()] == [0.0], "a burst is no finding"
    [seen] = world.pass_time()
    assert seen.waiting_s == pytest.approx(2 * _LOOK_S)
    assert seen.bytes_per_s == pytest.approx(5 * 16_000 / 0.1)
    assert (seen.client_id, seen.host, seen.software, seen.topic) == (
        "billing",
        "10.0.0.7",
        "apache-kafka-java",
        "logs",
    )
    assert (seen.partitions, seen.is_on_bucket) == (12, True)
    assert (seen.under_way, seen.batch_bytes, seen.latency_s) == (5, 16_000, pytest.approx(0.1))
    assert world.metric("waiting_producers") == 1
    assert world.metric("producer_wait_seconds_total") == pytest.approx(_LOOK_S)


def test_connections_of_one_client_are_one_producer() -> None:
    world = World()
    for _ in range(3):
        world.connect()
    world.connect(host="10.0.0.8")
    found = {one.host: one.connections for one in world.pass_time()}
    assert found == {"10.0.0.7": 3, "10.0.0.8": 1}


def test_a_pause_begins_the_wait_anew() -> None:
    world = World()
    pipeline = world.connect()
    world.pass_time()
    assert world.pass_time()[0].waiting_s
    writing = world.writing.pop(pipeline)
    assert world.pass_time() == []
    assert world.metric("waiting_producers") == 0
    world.writing[pipeline] = writing
    assert world.pass_time()[0].waiting_s == 0.0


def test_those_that_wait_come_first() -> None:
    world = World()
    world.connect("slow", at_once=1)
    world.connect("fast", at_once=50)
    world.pass_time()
    world.watch.note_queue_time("fast", "10.0.0.7", 0.001)
    assert [one.client_id for one in world.pass_time()] == ["slow", "fast"]


def test_what_clients_tell_is_remembered_of_so_many() -> None:
    world = World()
    world.connect("a")
    for client_id in ("a", "b", "c"):
        world.watch.note_queue_time(client_id, "10.0.0.7", 0.5)
    assert world.pass_time()[0].queue_s is None
    world.watch.note_queue_time("a", "10.0.0.7", 0.5)
    assert world.pass_time()[0].queue_s == 0.5


def test_a_closed_connection_and_a_deleted_topic_are_no_trouble() -> None:
    world = World()
    gone = world.connect("gone")
    world.connect("left", topic="deleted")
    world.pass_time()
    del world.writing[gone]
    world.watch.forget(gone)
    [seen] = world.pass_time()
    assert (seen.client_id, seen.topic) == ("left", "")


def test_a_long_name_is_cut() -> None:
    world = World()
    world.connect("x" * 32_000)
    assert len(world.pass_time()[0].client_id) == 200
