"""The console's API for placing, downloading and deleting a topic's records."""

import json
import zlib
from random import Random

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from raylog.cli.records.consume import json_line
from raylog.client.cluster import Cluster
from raylog.client.decoding import RecordDecoder
from raylog.console import record_lines
from raylog.console.record_reader import TopicReader
from tests.harness.cluster import PATIENCE_S
from tests.harness.console import Browser, running_console
from tests.harness.console_schemas import console_with_guest, console_with_schemas, logged_in
from tests.harness.transactions import transactional

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def browser(shared_cluster):
    with running_console(shared_cluster.bootstrap) as address:
        yield visitor(address)


def visitor(address):
    browser = Browser(address)
    browser.session()
    return browser


def downloaded(browser, topic, **query):
    lines, at = [], ""
    while at is not None:
        parts = browser.ask("GET", f"/records/{topic}/lines", at=at, **query)
        lines += [json.loads(line) for part in parts for line in part["lines"]]
        at = parts[-1]["next"]
    return lines


@pytest.mark.parametrize("properties", [{}, {"partitioner": "consistent_random"}])
def test_a_record_goes_to_the_chosen_partition_or_that_of_its_hash(shared_cluster, new_topic, properties):
    topic, key = new_topic(7), b"ann"
    places = {"consistent_random": zlib.crc32(key) % 7, "murmur2_random": 0}  # as kafka-python computes it
    assert len(set(places.values())) == 2
    default = properties.get("partitioner", "murmur2_random")
    with running_console(shared_cluster.bootstrap, **properties) as address:
        browser = visitor(address)

        def write(fails=0, **fields):
            return browser.ask("POST", f"/records/{topic}", {"key": key.decode(), **fields}, fails=fails)

        assert browser.ask("GET", f"/records/{topic}/partitioners")["default"] == default
        assert write()["partition"] == write(partition=-1)["partition"] == places[default]
        assert {name: write(partitioner=name)["partition"] for name in places} == places
        assert [write(partition=number)["partition"] for number in (0, 6)] == [0, 6]
        assert "has no partition 7: it has 0 to 6" in write(400, partition=7)
        assert "is not a partition" in write(400, partition="3")
        assert "use murmur2_random or consistent_random" in write(400, partitioner="java")


@pytest.mark.parametrize("order", ["newest", "oldest"])
def test_a_download_has_each_match_once_and_in_full(shared_cluster, browser, new_topic, monkeypatch, order):
    monkeypatch.setattr(record_lines, "_CHUNK_BYTES", 300_000)
    topic, rng, expected = new_topic(3), Random(1), []
    producer = Producer({"bootstrap.servers": shared_cluster.bootstrap, "enable.idempotence": True})
    for number in range(150):
        value, source = f"{number}é" * rng.choice([1, 20_000]), rng.choice(["web", "app"])
        headers = [*(("filler", "x") for _ in range(60)), ("source", source)]
        producer.produce(topic, value, partition=number % 3, headers=headers, timestamp=1_700_000_000_000 + number)
        if source == "web":
            expected.append((number % 3, number // 3, value, 61))
    assert producer.flush(PATIENCE_S) == 0
    lines = downloaded(browser, topic, where=".headers.source = web", order=order, count=20)
    found = [(line["partition"], line["offset"], line["value"], len(line["headers"])) for line in lines]
    assert sorted(found) == sorted(expected)
    offsets = [offset for partition, offset, *_ in found if partition == 0]
    assert offsets == sorted(offsets, reverse=order == "newest")


def test_a_download_has_the_format_of_the_consume_command(tmp_path):
    with console_with_schemas(tmp_path) as (address, cluster):
        lines = downloaded(visitor(address), "orders", order="oldest")
        consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "unused"})
        consumer.assign([TopicPartition("orders", 0, 0)])
        messages = consumer.consume(10, PATIENCE_S)
        consumer.close()
        decoder = RecordDecoder(Cluster(bootstrap=cluster.bootstrap, timeout_s=20), "orders", on_failure=pytest.fail)
        assert lines == [json.loads(json_line(message, decoder)) for message in messages]
        assert "value_decoded" in lines[0]
        assert "registry protects this topic" in visitor(address).ask("DELETE", "/topics/_schemas/records", fails=403)


def test_a_download_marks_aborted_records(shared_cluster, browser, new_topic):
    topic, producer = new_topic(), transactional(shared_cluster.bootstrap)
    for end in (producer.abort_transaction, producer.commit_transaction):
        producer.begin_transaction()
        producer.produce(topic, b"x")
        assert producer.flush(PATIENCE_S) == 0
        end(PATIENCE_S)
    assert downloaded(browser, topic, order="oldest")[0]["transaction"] == "aborted"


def test_emptying_and_downloading_need_the_users_permissions(tmp_path):
    with console_with_guest(tmp_path) as address:
        root, guest = logged_in(address, "root"), logged_in(address, "guest")
        root.ask("POST", "/topics", {"name": "secret"})
        assert "no topic" in guest.ask("GET", "/records/secret/lines")[-1]["error"]
        assert "administrator" in guest.ask("DELETE", "/topics/orders/records", fails=403)
        token, root.token = root.token, ""
        assert "reload the page" in root.ask("DELETE", "/topics/orders/records", fails=403)
        root.token = token
        assert len(downloaded(guest, "orders")) == 1
        assert root.ask("DELETE", "/topics/orders/records") == {"partitions": [{"partition": 0, "begin": 1}]}
        assert downloaded(guest, "orders") == []


def offsets_of(parts):
    return [row["offset"] for part in parts for row in part["records"]]


def test_deleted_records_are_skipped_or_explained(shared_cluster, browser, new_topic):
    topic = new_topic(1)
    for _ in range(3):
        browser.ask("POST", f"/records/{topic}", {"value": "old"})
    at = browser.ask("GET", f"/records/{topic}", order="oldest", count=1)[-1]["next"]
    browser.ask("DELETE", f"/topics/{topic}/records")
    browser.ask("POST", f"/records/{topic}", {"value": "new"})
    assert offsets_of(browser.ask("GET", f"/records/{topic}", order="oldest", at=at)) == []
    for offset in (0, 99):
        assert "it may have been deleted" in browser.ask("GET", f"/records/{topic}/0/{offset}", fails=400)
    cluster = Cluster(bootstrap=shared_cluster.bootstrap, timeout_s=20)
    steps = TopicReader(cluster, cluster.metadata(topic), topic).read({0: (0, 4)})
    assert [found.record.offset for step in steps for found in step.found] == [3]


def test_a_time_range_applies_to_each_record(shared_cluster, browser, new_topic):
    topic, producer = new_topic(1), Producer({"bootstrap.servers": shared_cluster.bootstrap})
    for time_ms in (2000, 1000, 3000):
        producer.produce(topic, b"x", timestamp=1_700_000_000_000 + time_ms)
    assert producer.flush(PATIENCE_S) == 0
    assert offsets_of(browser.ask("GET", f"/records/{topic}", since=1_700_000_002_000)) == [2, 0]


def test_a_compacted_topic_asks_for_a_key(browser):
    browser.ask("POST", "/topics", {"name": "needs-keys", "settings": {"cleanup.policy": "compact"}})
    assert "needs a key" in browser.ask("POST", "/records/needs-keys", {"value": "x"}, fails=400)


def test_a_reset_refuses_a_number_beyond_every_end(shared_cluster, browser, new_topic):
    topic, path = new_topic(2), "/groups/overshoots"
    for _ in range(3):
        browser.ask("POST", f"/records/{topic}", {"value": "x", "partition": 0})
    browser.ask("POST", f"{path}/offsets", {"topic": f"{topic}:0", "to": "1"})
    for position in ({"to": "4"}, {"to": "20270108"}, {"by": 3}, {"by": 3, "preview": True}):
        assert "beyond the end" in browser.ask("POST", f"{path}/offsets", position, fails=400)
    for position in ({"to": "1700000000000"}, {"by": 1700000000000}):
        assert "2023-11-14T22:13:20Z" in browser.ask("POST", f"{path}/offsets", position, fails=400)
    assert [row["committed"] for row in browser.ask("GET", path)["offsets"]] == [1]
    assert [row["after"] for row in browser.ask("POST", f"{path}/offsets", {"topic": topic, "by": 2})] == [3]
    assert [row["after"] for row in browser.ask("POST", f"{path}/offsets", {"topic": topic, "to": "2"})] == [2, 0]
    assert "enter the name of the dead-letter topic" in browser.ask("GET", f"{path}/letters", fails=400)


def test_producers_and_consumers_reach_only_their_own_records_and_groups(tmp_path):
    with console_with_guest(tmp_path) as address:
        root, guest = logged_in(address, "root"), logged_in(address, "guest")
        root.ask("POST", "/users/guest/rights", {"produce": ["shop*"], "consume": ["shop*"], "groups": ["shop*"]})
        for name in ("shop-1", "secret"):
            root.ask("POST", "/topics", {"name": name, "partitions": 1})
            root.ask("POST", f"/records/{name}", {"value": "x"})
            root.ask("POST", f"/groups/{name}/offsets", {"topic": name, "to": "earliest"})
        guest.ask("POST", "/records/shop-1", {"value": "y"})
        assert offsets_of(guest.ask("GET", "/records/shop-1")) == [1, 0]
        assert guest.ask("GET", "/records/shop-1/0/1")["value"]["text"] == "y"
        assert [row["group"] for row in guest.ask("GET", "/groups")["rows"]] == ["shop-1"]
        assert guest.ask("GET", "/groups/shop-1")["offsets"][0]["lag"] == 2
        assert guest.ask("POST", "/groups/shop-1/offsets", {"by": 1})[0]["after"] == 1

        assert "no topic" in guest.ask("GET", "/records/secret")[-1]["error"]
        for method, path, body, status in [
            ("GET", "/records/secret/0/0", None, 400),
            ("GET", "/records/secret/partitions", None, 400),
            ("POST", "/records/secret/transactions", {"records": [[0, 0]]}, 400),
            ("POST", "/records/secret", {"value": "x"}, 400),
            ("POST", "/records/orders", {"value": "x"}, 403),
            ("GET", "/groups/secret", None, 403),
            ("GET", "/groups/secret/letters", None, 400),
            ("POST", "/groups/secret/offsets", {"topic": "shop-1", "to": "latest"}, 403),
            ("POST", "/groups/shop-1/offsets", {"topic": "secret", "to": "latest"}, 400),
            ("DELETE", "/groups/secret", None, 403),
        ]:
            guest.ask(method, path, body, fails=status)
        assert [row["committed"] for row in root.ask("GET", "/groups/secret")["offsets"]] == [0]
