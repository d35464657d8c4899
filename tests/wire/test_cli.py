"""The data commands against a cluster, as a person or a script runs them."""

import io
import json
import threading
from collections.abc import Callable, Iterator
from typing import Any
from wsgiref.simple_server import WSGIRequestHandler, make_server

import pytest
from prometheus_client import CollectorRegistry, make_wsgi_app

from raylog.storage.stores.metered_store import StoreMetrics
from tests.harness.command import run_command

Cli = Callable[..., str]


@pytest.fixture
def cli(shared_cluster: Any, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Cli:
    """Run a command on the shared cluster. Return its standard output, or its error if it is expected to fail."""
    monkeypatch.setenv("RAYLOG_BOOTSTRAP_SERVER", shared_cluster.bootstrap)

    def run_cli(*arguments: str, stdin: bytes = b"", fails: bool = False) -> str:
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(stdin)))
        return run_command(capfd, *arguments, fails=fails)

    return run_cli


def of_name(found: list[dict[str, Any]], name: str, key: str = "name") -> dict[str, Any]:
    (one,) = (entry for entry in found if entry[key] == name)
    return one


@pytest.mark.long
def test_topic_lifecycle(cli: Cli) -> None:
    cli("topics", "create", "life", "--partitions", "3", "--config", "retention.ms=3600000", "--json")
    assert of_name(json.loads(cli("topics", "list", "--json")), "life") == {"name": "life", "partitions": 3}
    described = of_name(json.loads(cli("topics", "describe", "life", "--json")), "life")
    assert described["configs"] == {"retention.ms": "3600000"}
    assert len(described["id"]) > 10
    assert [row["partition"] for row in described["partitions"]] == [0, 1, 2]
    assert all(row["leader"] is not None and row["records"] == 0 for row in described["partitions"])

    assert "already exists" in cli("topics", "create", "life", fails=True)
    assert json.loads(cli("topics", "create", "life", "--if-not-exists", "--json")) == [
        {"name": "life", "created": False}
    ]

    cli("topics", "partitions", "life", "--count", "5")
    assert of_name(json.loads(cli("topics", "list", "--json")), "life")["partitions"] == 5
    assert "has 5 partitions, and partitions cannot be removed" in cli(
        "topics", "partitions", "life", "-n", "2", fails=True
    )

    assert "Add --yes" in cli("topics", "delete", "life", fails=True)
    cli("topics", "delete", "life", "--yes")
    assert "life" not in [topic["name"] for topic in json.loads(cli("topics", "list", "--json"))]
    assert "There is no topic 'life'" in cli("topics", "delete", "life", "--yes", fails=True)
    assert "There is no topic 'life'" in cli("topics", "describe", "life", fails=True)


@pytest.mark.long
def test_a_topics_settings(cli: Cli, new_topic: Callable[..., str]) -> None:
    topic = new_topic()
    assert json.loads(cli("topics", "configs", topic, "--json")) == []
    changed = json.loads(
        cli("topics", "configs", topic, "-s", "cleanup.policy=compact", "-s", "retention.ms=5", "--json")
    )
    assert {entry["name"]: entry["value"] for entry in changed} == {"cleanup.policy": "compact", "retention.ms": "5"}
    (left,) = json.loads(cli("topics", "configs", topic, "--unset", "cleanup.policy", "--json"))
    assert left == {"name": "retention.ms", "value": "5", "default": False}
    everything = {entry["name"]: entry for entry in json.loads(cli("topics", "configs", topic, "--all", "--json"))}
    assert everything["cleanup.policy"]["value"] == "delete"
    assert everything["cleanup.policy"]["default"]
    assert "raylog: " in cli("topics", "configs", topic, "--set", "no.such.setting=1", fails=True)
    assert "raylog: " in cli("topics", "configs", topic, "--set", "retention.ms=soon", fails=True)


def test_records_are_produced_and_consumed(cli: Cli, new_topic: Callable[..., str]) -> None:
    topic = new_topic(partitions=3)
    stdin = "".join(f"k{number % 7}:v{number}\n" for number in range(500)).encode()
    written = json.loads(cli("produce", topic, "-K", ":", "--compression", "zstd", "--json", stdin=stdin))
    assert written["records"] == 500
    lines = cli("consume", topic, "--from-beginning", "--exit", "--format", r"%k %s\n").splitlines()
    assert sorted(lines) == sorted(f"k{number % 7} v{number}" for number in range(500))
    for key in range(7):
        own = [line for line in lines if line.startswith(f"k{key} ")]
        assert own == [f"k{key} v{number}" for number in range(500) if number % 7 == key]
    described = of_name(json.loads(cli("topics", "describe", topic, "--json")), topic)
    assert sum(row["records"] for row in described["partitions"]) == 500


@pytest.mark.long
def test_the_first_record_creates_a_new_topic(cli: Cli) -> None:
    cli("produce", "made-on-first-use", stdin=b"x\n")
    assert cli("consume", "made-on-first-use", "--from-beginning", "--exit") == "x\n"


@pytest.mark.long
def test_a_group_resumes_where_it_stopped_and_its_offsets_can_be_reset(cli: Cli, new_topic: Callable[..., str]) -> None:
    topic = new_topic(partitions=1)
    group = f"group-of-{topic}"
    cli("produce", topic, stdin=b"".join(b"%d\n" % number for number in range(10)))
    member = ("consume", topic, "--group", group, "--from-beginning")
    assert cli(*member, "--max", "4").split() == ["0", "1", "2", "3"]
    assert cli(*member, "--max", "2").split() == ["4", "5"]

    assert of_name(json.loads(cli("groups", "list", "--json")), group, "group")["state"] == "empty"
    described = of_name(json.loads(cli("groups", "describe", group, "--json")), group, "group")
    assert described["members"] == []
    (offset,) = described["offsets"]
    assert 0 < offset.pop("lag_seconds") < 300
    assert offset == {"topic": topic, "partition": 0, "committed": 6, "end": 10, "lag": 4}

    planned = json.loads(cli("groups", "reset-offsets", group, "--to", "earliest", "-t", topic, "--dry-run", "--json"))
    assert planned == [{"topic": topic, "partition": 0, "before": 6, "after": 0, "done": False}]
    for options, after in (
        (["--by", "-2", "--all-topics"], 4),
        (["--to", "latest", "-t", f"{topic}:0"], 10),
        (["--to", "3", "--all-topics"], 3),
        (["--to", "2001-01-01T00:00:00+00:00", "--all-topics"], 0),
        (["--to", "8", "--all-topics"], 8),
    ):
        (moved,) = json.loads(cli("groups", "reset-offsets", group, *options, "--json"))
        assert (moved["after"], moved["done"]) == (after, True)
    assert cli(*member, "--max", "2").split() == ["8", "9"]

    assert "is not a valid reset position" in cli(
        "groups", "reset-offsets", group, "--to", "noon", "--all-topics", fails=True
    )
    assert "has no partition '7'" in cli("groups", "reset-offsets", group, "--to", "1", "-t", f"{topic}:7", fails=True)
    cli("groups", "delete", group, "--yes")
    assert f"There is no group '{group}'" in cli("groups", "delete", group, "--yes", fails=True)
    assert f"There is no group '{group}'" in cli("groups", "describe", group, fails=True)


@pytest.mark.long
def test_status_shows_the_cluster(cli: Cli, shared_cluster: Any, new_topic: Callable[..., str]) -> None:
    topic = new_topic(partitions=2)
    cli("produce", topic, stdin=b"a\nb\nc\n")
    seen = json.loads(cli("status", "--json"))
    assert seen["cluster"]
    assert {broker["address"] for broker in seen["brokers"]} == set(shared_cluster.addresses)
    assert of_name(seen["topics"], topic) == {
        "name": topic,
        "partitions": 2,
        "records": 3,
        "appended": 3,
        "leaderless": 0,
    }
    assert seen["leaderless"] == 0
    shown = cli("status")
    assert topic in shown
    assert shared_cluster.bootstrap in shown


@pytest.mark.long
def test_human_readable_tables(cli: Cli, new_topic: Callable[..., str]) -> None:
    topic = new_topic()
    cli("produce", topic, stdin=b"a\n")
    cli("consume", topic, "-g", f"{topic}-readers", "--from-beginning", "--max", "1")
    assert topic in cli("topics", "list")
    assert "end offset" in cli("topics", "describe", topic)
    assert "retention.ms" in cli("topics", "configs", topic, "--all")
    assert f"{topic}-readers" in cli("groups", "list")
    assert topic in cli("groups", "describe", f"{topic}-readers")


@pytest.mark.long
def test_move_gives_partitions_to_another_leader(cli: Cli, shared_cluster: Any, new_topic: Callable[..., str]) -> None:
    topic = new_topic(2)
    leaders = [shared_cluster.leader_of(topic, n) for n in (0, 1)]
    assert json.loads(cli("move", f"{topic}:0", "--to", str(leaders[1]), "--json")) == [
        {"topic": topic, "partition": 0, "leader": leaders[1]}
    ]
    assert [shared_cluster.leader_of(topic, n) for n in (0, 1)] == [leaders[1]] * 2
    assert topic in cli("move", topic, "--to", str(leaders[0]))
    assert [shared_cluster.leader_of(topic, n) for n in (0, 1)] == [leaders[0]] * 2
    assert json.loads(cli("status", "--json"))["moving"] == []
    assert "There is no leader 99: the leaders of the topic's WAL class are " in cli(
        "move", topic, "--to", "99", fails=True
    )
    assert "has no partition '7'" in cli("move", f"{topic}:7", "--to", "1", fails=True)
    assert "There is no topic 'nowhere'" in cli("move", "nowhere", "--to", "1", fails=True)


@pytest.mark.long
def test_quotas_are_set_listed_and_removed(cli: Cli) -> None:
    assert cli("quotas", "list") == ""
    cli("quotas", "set", "--client-id", "etl", "--produce", "10MiB", "--consume", "4096B/s")
    cli("quotas", "set", "--default", "--consume", "1GiB")
    assert json.loads(cli("quotas", "list", "--json")) == [
        {"entity": {"client-id": "etl"}, "quotas": {"producer_byte_rate": 10 << 20, "consumer_byte_rate": 4096}},
        {"entity": {"client-id": None}, "quotas": {"consumer_byte_rate": 1 << 30}},
    ]
    assert "client-id (default)" in cli("quotas", "list")
    cli("quotas", "set", "--client-id", "etl", "--produce", "none", "--consume", "none")
    cli("quotas", "set", "--default", "--consume", "none")
    assert json.loads(cli("quotas", "list", "--json")) == []
    assert "--client-id ID or --default" in cli("quotas", "set", "--produce", "1", fails=True)
    assert "Specify what to limit" in cli("quotas", "set", "--default", fails=True)
    assert "at least 1" in cli("quotas", "set", "--default", "--produce", "0", fails=True)
    for option in ("--produce", "--consume"):
        assert f"{option} 10 has no unit" in cli("quotas", "set", "--default", option, "10", fails=True)
        cli("quotas", "set", "--default", option, "1048576")
        cli("quotas", "set", "--default", option, "none")
    assert "'ten' is not a size" in cli("quotas", "set", "--default", "--produce", "ten", fails=True)


@pytest.mark.long
def test_request_mutation_and_connection_quotas_are_set_and_removed(cli: Cli) -> None:
    cli("quotas", "set", "--client-id", "etl", "--cpu", "12.5%", "--mutations", "0.5")
    cli("quotas", "set", "--ip", "192.0.2.1", "--connections", "20")
    assert json.loads(cli("quotas", "list", "--json")) == [
        {"entity": {"client-id": "etl"}, "quotas": {"request_percentage": 12.5, "controller_mutation_rate": 0.5}},
        {"entity": {"ip": "192.0.2.1"}, "quotas": {"connection_creation_rate": 20}},
    ]
    cli("quotas", "set", "--client-id", "etl", "--cpu", "none", "--mutations", "none")
    cli("quotas", "set", "--ip", "192.0.2.1", "--connections", "none")
    assert json.loads(cli("quotas", "list", "--json")) == []
    assert "--connections alone" in cli("quotas", "set", "--client-id", "etl", "--connections", "1", fails=True)
    assert "--connections alone" in cli("quotas", "set", "--ip", "192.0.2.1", "--cpu", "1", fails=True)
    assert "not a valid IP address" in cli("quotas", "set", "--ip", "host", "--connections", "1", fails=True)
    assert "specify a number" in cli("quotas", "set", "--default", "--cpu", "half", fails=True)


@pytest.mark.long
def test_open_transactions_are_shown_and_aborted(cli: Cli, shared_cluster: Any) -> None:
    from confluent_kafka import KafkaException, Producer

    cli("topics", "create", "paid", "--partitions", "2")
    producer = Producer({"bootstrap.servers": shared_cluster.bootstrap, "transactional.id": "payments"})
    producer.init_transactions(30)
    assert "payments" in cli("transactions", "list")
    assert "payments" in cli("transactions", "list", "--matching", "pay.*s")
    assert "payments" not in cli("transactions", "list", "--matching", "pay")
    assert "is not a valid regular expression" in cli("transactions", "list", "--matching", "pay(", fails=True)
    assert json.loads(cli("transactions", "list", "--open", "--json")) == []
    producer.begin_transaction()
    producer.produce("paid", b"1", partition=1)
    producer.flush()
    shown = of_name(json.loads(cli("transactions", "list", "--open", "--json")), "payments", "transactional_id")
    assert (shown["state"], shown["partitions"]) == ("Ongoing", ["paid-1"])
    assert 0 <= shown["open_s"] < 60

    cli("transactions", "abort", "payments")
    assert json.loads(cli("transactions", "list", "--open", "--json")) == []
    with pytest.raises(KafkaException):
        producer.commit_transaction(30)
    assert "There is no transactional id 'nobody'" in cli("transactions", "abort", "nobody", fails=True)


@pytest.fixture
def metrics_page() -> Iterator[str]:
    """Yield the address of a node's metrics page, whose PUT count grows by 100 with each sample."""
    registry = CollectorRegistry()
    requests = StoreMetrics(registry).requests.labels("put_if_absent", "ok")

    def page(environ: Any, start_response: Any) -> Any:
        requests.inc(100)
        return make_wsgi_app(registry)(environ, start_response)

    with make_server("127.0.0.1", 0, page, handler_class=_Silent) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}/metrics"
        server.shutdown()
        thread.join()


class _Silent(WSGIRequestHandler):
    def log_message(self, *_: object) -> None:
        pass


@pytest.mark.long
def test_the_clusters_cost_is_reported(cli: Cli, new_topic: Callable[..., str], metrics_page: str) -> None:
    topic = new_topic(partitions=2)
    cli("produce", topic, stdin=b"".join(b"%01000d\n" % number for number in range(200)))
    cli("consume", topic, "--group", "payers", "--from-beginning", "--max", "200")
    found = json.loads(cli("cost", "show", "--metrics", metrics_page, "--seconds", "0.2", "--json"))
    assert of_name(found["topics"], topic, "topic")["stored_gib"] * 2**30 == pytest.approx(200_000, rel=0.1)
    assert of_name(found["causes"], "requests", "cause")["dollars_month"] > 0
    assert topic in cli("cost", "show", "--metrics", metrics_page, "--seconds", "0.2")
