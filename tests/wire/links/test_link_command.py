"""``raylog link`` between two in-process clusters, one of which is the source of the other."""

import contextlib
import io
import json
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from raylog.cli.main import run

pytestmark = pytest.mark.long

Cli = Callable[..., str]


@pytest.fixture
def cli(source: Any, target: Any, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Cli:
    """Run a command on the target cluster, or on the source."""
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO()))

    def run_cli(*arguments: str, at_source: bool = False, fails: bool = False) -> str:
        monkeypatch.setenv("RAYLOG_BOOTSTRAP_SERVER", (source if at_source else target).bootstrap)
        capfd.readouterr()
        code = run(arguments)
        captured = capfd.readouterr()
        assert (code != 0) == fails, captured
        return captured.err if fails else captured.out

    return run_cli


def until(told: Callable[[], Any], is_right: Callable[[Any], bool]) -> Any:
    """Poll until the value satisfies ``is_right``, and return it. Only the test's timeout limits the wait."""
    while not is_right(value := told()):
        pass
    return value


def topics_of(cli: Cli) -> dict[str, int]:
    return {topic["name"]: topic["partitions"] for topic in json.loads(cli("topics", "list", "--json"))}


def linked(cli: Cli, name: str) -> dict[str, Any]:
    """Return the topics of a link, by name."""
    [link] = json.loads(cli("link", "status", name, "--json"))
    return {topic["topic"]: topic for topic in link["topics"]}


@pytest.fixture(scope="module")
def orders(source: Any, target: Any) -> str:
    """A link with the topic 'orders', which has 3 partitions and is compacted."""
    assert run(("topics", "create", "orders", "-p", "3", "-c", "cleanup.policy=compact", "-b", source.bootstrap)) == 0
    assert run(("topics", "create", "other", "-b", source.bootstrap)) == 0
    assert run(("topics", "create", "orders-own", "-p", "2", "-b", target.bootstrap)) == 0
    assert run(("link", "create", "legacy", "--from", source.bootstrap, "-t", "orders.*", "-b", target.bootstrap)) == 0
    return "legacy"


def test_topics_are_linked_with_their_partitions_and_settings(orders: str, cli: Cli) -> None:
    assert topics_of(cli) == {"orders": 3, "orders-own": 2}
    [described] = json.loads(cli("topics", "describe", "orders", "--json"))
    assert described["configs"] == {"cleanup.policy": "compact", "raylog.link": "legacy"}


def test_changes_in_the_source_are_replicated(orders: str, cli: Cli) -> None:
    cli("topics", "create", "orders-eu", "orders-own", at_source=True)
    cli("topics", "partitions", "orders", "-n", "4", at_source=True)
    cli("topics", "configs", "orders", "-s", "retention.ms=3600000", at_source=True)
    until(lambda: topics_of(cli), lambda topics: topics == {"orders": 4, "orders-eu": 1, "orders-own": 2})
    until(lambda: cli("topics", "configs", "orders"), lambda shown: "3600000" in shown)
    [link] = until(
        lambda: json.loads(cli("link", "status", orders, "--json")),
        lambda links: "orders-own" in links[0]["not_linked"],
    )
    assert "already" in link["not_linked"]["orders-own"]


def test_a_topic_that_is_deleted_on_the_target_stays_deleted(orders: str, cli: Cli) -> None:
    cli("topics", "create", "orders-old", at_source=True)
    until(lambda: topics_of(cli), lambda topics: "orders-old" in topics)
    cli("topics", "delete", "orders-old", "--yes")
    until(
        lambda: json.loads(cli("link", "status", orders, "--json")),
        lambda links: "orders-old" in links[0]["not_linked"],
    )
    assert "orders-old" not in topics_of(cli)
    assert "orders-old" in cli("topics", "list", at_source=True)
    cli("link", "alter", orders, "--again", "orders-old")
    until(lambda: topics_of(cli), lambda topics: "orders-old" in topics)
    cli("topics", "delete", "orders-old", "--yes")


def test_the_source_controls_a_linked_topics_partitions_and_settings(orders: str, cli: Cli) -> None:
    assert "linked to another cluster" in cli("topics", "partitions", "orders", "-n", "9", fails=True)
    assert "linked to another cluster" in cli("topics", "configs", "orders", "-s", "retention.ms=1", fails=True)
    assert "cannot be set" in cli("topics", "configs", "orders", "-u", "raylog.link", fails=True)
    cli("topics", "configs", "orders", "-s", "cleanup.policy=compact", "-s", "raylog.link=legacy")
    cli("topics", "configs", "orders", "-s", "raylog.leader=dedicated")


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (("--from", "127.0.0.1:1"), "Cannot connect to the source's broker"),
        (("--from", "127.0.0.1"), "127.0.0.1"),
        (("--from", "SOURCE", "-t", "ordres"), "No topic of the source matches ordres: "),
        (("--from", "SOURCE", "-t", "("), "The pattern '(' cannot be used"),
        (("--from", "SOURCE", "-X", "sasl.password=secret"), "would be stored in the bucket in plain text"),
        (("--from", "SOURCE", "--start", "yesterday"), "is not a time for --start"),
        (("--from", "HERE"), "belong to this cluster"),
    ],
)
def test_a_link_that_could_not_work_is_refused_and_leaves_nothing_behind(
    source: Any, target: Any, cli: Cli, arguments: tuple[str, ...], said: str
) -> None:
    places = {"SOURCE": source.bootstrap, "HERE": target.bootstrap}
    assert said in cli("link", "create", "bad", *(places.get(each, each) for each in arguments), fails=True)
    assert "There is no link 'bad'" in cli("link", "status", "bad", fails=True)


def test_records_are_deleted_in_the_source(
    new_source_topic: Callable[..., str], link: Callable[..., str], source: Any, target: Any
) -> None:
    topic = new_source_topic()
    link(topic)
    for value in (b"0", b"1", b"2"):
        produce(target.bootstrap, topic, value)
    admin = AdminClient({"bootstrap.servers": target.bootstrap})
    [deleted] = admin.delete_records([TopicPartition(topic, 0, 2)]).values()
    assert deleted.result(20).low_watermark == 2
    assert begin(source.bootstrap, topic) == 2
    until(lambda: begin(target.bootstrap, topic), lambda offset: offset == 2)


def test_topics_are_promoted_unless_a_producer_writes_to_the_source(
    orders: str, source: Any, target: Any, cli: Cli
) -> None:
    cli("topics", "create", "orders-noisy", "orders-quiet", at_source=True)
    until(lambda: topics_of(cli), lambda topics: {"orders-noisy", "orders-quiet"} <= topics.keys())
    produce(target.bootstrap, "orders", b"through this cluster")
    with noise(source.bootstrap, "orders-noisy"):
        until(
            lambda: linked(cli, orders)["orders-noisy"]["in_the_way"],
            lambda told: "wrote directly to the source" in str(told),
        )
        assert "Nothing was promoted" in cli("link", "promote", orders, fails=True)
        assert {topic["state"] for topic in linked(cli, orders).values()} == {"linked"}

        until(
            lambda: json.loads(cli("link", "promote", orders, "--dry-run", "--json")),
            lambda plan: {"orders", "orders-quiet"} <= {row["topic"] for row in plan if row["promoted"]},
        )
        cancel = ("link", "promote", orders, "--cancel")
        assert json.loads(cli(*cancel, "--dry-run", "--json")) == []
        cli("link", "promote", orders, "--when-ready", "-t", "orders-noisy", "--timeout", "1", fails=True)
        until(lambda: linked(cli, orders)["orders-noisy"]["when_ready"], bool)
        assert json.loads(cli(*cancel, "--dry-run", "--json")) == [{"topic": "orders-noisy", "cancelled": True}]
        assert linked(cli, orders)["orders-noisy"]["when_ready"]
        cli(*cancel)
        assert not linked(cli, orders)["orders-noisy"]["when_ready"]
        assert "cannot be combined with --cancel or --force" in cli(
            "link", "promote", orders, "--keep-source", "--force", fails=True
        )
        cli("link", "promote", orders, "--when-ready", "--keep-source", "-t", "orders", "-t", "orders-quiet")
    produce(target.bootstrap, "orders", b"after the promotion")
    states = {name: topic["state"] for name, topic in linked(cli, orders).items()}
    assert (states["orders"], states["orders-quiet"], states["orders-noisy"]) == ("promoted", "promoted", "linked")
    assert consumed(target.bootstrap, "orders", 2) == [b"through this cluster", b"after the promotion"]
    assert consumed(source.bootstrap, "orders", 2) == [b"through this cluster", b"after the promotion"]
    followed = until(lambda: linked(cli, orders)["orders"], lambda topic: topic["records_behind"] == 0)
    assert followed["source_follows"]
    assert "replicating to the source" in cli("link", "status", orders)

    # A link cannot be deleted until the source's lag is known for each promoted topic.
    until(lambda: linked(cli, orders)["orders-quiet"], lambda topic: topic["records_behind"] == 0)
    assert "'orders-noisy'" in cli("link", "delete", orders, fails=True)
    cli("link", "delete", orders, "--delete-topics", "--yes")
    assert {name for name in topics_of(cli) if "orders" in name} == {"orders", "orders-quiet", "orders-own"}


@contextlib.contextmanager
def noise(bootstrap: str, topic: str) -> Iterator[None]:
    """Produce to the topic continuously during the block."""
    is_over = threading.Event()

    def write() -> None:
        while not is_over.wait(0.05):
            produce(bootstrap, topic, b"past this cluster")

    writing = threading.Thread(target=write)
    writing.start()
    try:
        yield
    finally:
        is_over.set()
        writing.join()


def produce(bootstrap: str, topic: str, value: bytes) -> None:
    producer = Producer({"bootstrap.servers": bootstrap})
    producer.produce(topic, value, key=b"key", partition=0)
    assert producer.flush(20) == 0


def begin(bootstrap: str, topic: str) -> int:
    """Return the log start offset of partition 0."""
    admin = AdminClient({"bootstrap.servers": bootstrap})
    [told] = admin.list_offsets({TopicPartition(topic, 0): OffsetSpec.earliest()}).values()
    return int(told.result(20).offset)


def consumed(bootstrap: str, topic: str, count: int) -> list[bytes]:
    """Return the first values of partition 0."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "none", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    values: list[bytes] = []
    while len(values) < count:
        values += [message.value() for message in consumer.consume(count, 1.0) if message.error() is None]
    consumer.close()
    return values


def test_the_choice_of_quotas_stays_until_it_is_changed(
    new_source_topic: Callable[..., str], link: Callable[..., str], cli: Cli
) -> None:
    name = link(new_source_topic())
    for options, expected in (((), False), (("--all-quotas",), True), ((), True), (("--no-all-quotas",), False)):
        cli("link", "alter", name, *options)
        assert f'"all_quotas": {json.dumps(expected)}' in json.dumps(json.loads(cli("link", "status", name, "--json")))
