"""The schema files that ``raylog schemas`` sends to a registry."""

import json

import pytest

from raylog.registry.http_client import HttpRegistry

AVRO = json.dumps({"type": "record", "name": "Order", "fields": []})
OBJECT = json.dumps({"type": "object", "schema": "an annotation"})
REFERENCES = [{"name": "a.proto", "subject": "a", "version": 1}]


@pytest.fixture
def register(cli, tmp_path, monkeypatch):
    """Register a ``.json`` file. Return the request's body, or the error."""
    sent = []
    monkeypatch.setattr(HttpRegistry, "request", lambda _, path, body: sent.append(body) or {"id": 1})

    def run(text, *options):
        (tmp_path / "schema.json").write_text(text if isinstance(text, str) else json.dumps(text))
        outcome = cli("schemas", "register", "orders-value", str(tmp_path / "schema.json"), *options)
        return outcome.err if outcome.code else sent.pop()

    return run


def test_the_envelope_of_the_rest_api_is_unwrapped(register):
    assert register({"schema": AVRO, "id": 7}) == {"schemaType": "AVRO", "schema": AVRO}
    protobuf = {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3";', "references": REFERENCES}
    assert register(protobuf) == protobuf
    assert register(protobuf, "--reference", "a.proto=a:2")["references"] == [REFERENCES[0] | {"version": 2}]
    assert "contradicts --type" in register(protobuf, "--type", "avro")
    assert register(OBJECT) == {"schemaType": "JSON", "schema": OBJECT}


def test_an_avro_schema_is_not_taken_for_a_json_schema(register):
    assert "pass --type avro" in register(AVRO)
    assert register(AVRO, "--type", "avro") == {"schemaType": "AVRO", "schema": AVRO}
