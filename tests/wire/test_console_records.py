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


@pytest.mark.parametrize("properties", [{}, {"partitioner": "murmur2_random"}])
def test_a_record_goes_to_the_chosen_partition_or_that_of_its_hash(shared_cluster, new_topic, properties):
    topic, key = new_topic(7), b"ann"
    places = {"consistent_random": zlib.crc32(key) % 7, "murmur2_random": 0}  # as kafka-python computes it
    assert len(set(places.values())) == 2
    default = properties.get("partitioner", "consistent_random")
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
        assert "use consistent_random or murmur2_random" in write(400, partitioner="java")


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
