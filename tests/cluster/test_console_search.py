"""The console of ``raylog serve`` finds old records in the bucket, and the gateways hardly notice."""

from confluent_kafka import Producer

from raylog.client.node_metrics import read_samples
from raylog.lab.ports import free_port
from tests.harness.built_in_registry import Api
from tests.harness.console import Browser
from tests.harness.serve import ServeProcess

_RECORDS = 400_000
_VALUE = b"hay " * 25
_FLUSHED = ("--default-wal", "object")
"""Acknowledged records are then in the bucket. Unflushed ones would be read through the gateways."""


def _answered_bytes(server: ServeProcess) -> float:
    """What the gateways have sent to clients."""
    samples = read_samples(f"http://127.0.0.1:{server.metrics_port}/metrics")
    found = [sample.value for sample in samples if sample.name == "raylog_gateway_answer_bytes_total"]
    assert found
    return sum(found)


def test_an_old_record_is_found_past_the_gateways(start_serve) -> None:
    port = free_port()
    server = start_serve(None, *_FLUSHED, "--console", f"127.0.0.1:{port}")
    browser = Browser(f"http://127.0.0.1:{port}")
    browser.session()
    browser.ask("POST", "/topics", {"name": "old", "partitions": 3})
    producer = Producer({"bootstrap.servers": server.bootstrap, "queue.buffering.max.messages": _RECORDS})
    for number in range(_RECORDS):
        producer.produce("old", b"a NEEDLE here" if number == 1000 else _VALUE, partition=number % 3)
    assert producer.flush(60) == 0
    before = _answered_bytes(server)
    parts = browser.ask("GET", "/records/old", text="needle", order="newest")
    assert [row["value"]["text"] for part in parts for row in part["records"]] == ["a NEEDLE here"]
    assert parts[-1] == {"read": _RECORDS, "total": _RECORDS, "records": [], "next": None}
    assert _answered_bytes(server) - before < _RECORDS * len(_VALUE) / 2
    assert server.stop() == 0


def test_old_records_are_found_by_their_decoded_fields(start_serve) -> None:
    port, registry_port, id_ = free_port(), free_port(), 4611686018427387914
    server = start_serve(
        None, *_FLUSHED, "--console", f"127.0.0.1:{port}", "--registry", "--registry-port", str(registry_port)
    )
    registry, browser = Api(f"http://127.0.0.1:{registry_port}"), Browser(f"http://127.0.0.1:{port}")
    registry.register("avro", {"type": "record", "name": "A", "fields": [{"name": "id", "type": "long"}]})
    registry.register("proto", 'syntax = "proto3"; message P { int64 id = 1; }', schemaType="PROTOBUF")
    browser.session()
    browser.ask("POST", "/topics", {"name": "old", "partitions": 1})
    for subject in ("avro", "proto"):
        for number in (id_, id_ + 1):
            browser.ask("POST", "/records/old", {"value": {"subject": subject, "json": f'{{"id": {number}}}'}})
    producer = Producer({"bootstrap.servers": server.bootstrap, "queue.buffering.max.messages": _RECORDS})
    for _ in range(_RECORDS):
        producer.produce("old", _VALUE)
    assert producer.flush(60) == 0
    for query in ({"text": id_}, {"where": f"value.id = {id_}"}):
        before = _answered_bytes(server)
        parts = browser.ask("GET", "/records/old", **query)
        assert [row["offset"] for part in parts for row in part["records"]] == [2, 0]
        assert _answered_bytes(server) - before < _RECORDS * len(_VALUE) / 2
    assert server.stop() == 0
