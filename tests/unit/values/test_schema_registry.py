"""Decoding of values that refer to a schema in the registry."""

import json
import pickle
from collections.abc import Iterator
from functools import partial, reduce
from typing import Any
from unittest.mock import ANY
from uuid import UUID

import pyarrow as pa
import pytest

from raylog.model.errors import InvalidError, RetryError
from raylog.registry.http_client import HttpRegistry
from raylog.values.column_types import widened
from raylog.values.schema_registry import SchemaRegistry, kept_registry, with_ids
from raylog.values.typed_columns import typed_struct_of
from raylog.values.writer_groups import by_writer
from tests.harness.schema_registry import Registry, avro, record_type, schema_registry

OLD, NEW = record_type(id="int"), record_type(id="long", city="string")


@pytest.fixture
def registry() -> Iterator[Registry]:
    with schema_registry() as registry:
        yield registry


def read(registry: SchemaRegistry, *values: bytes) -> tuple[list[Any], dict[int, str]]:
    array = pa.array(values, pa.binary())
    fields = [group.writer.fields for group in by_writer(array, registry.schema_of)[0]]
    known = reduce(partial(widened, is_new=True), fields, pa.struct([]))
    found, misfits = typed_struct_of(array, known, registry.schema_of)
    return found.to_pylist(), misfits


def test_records_of_several_schemas_share_columns(registry: Registry) -> None:
    registry.add(1, OLD)
    registry.add(2**31, NEW)
    old, new = avro(OLD, {"id": 1}, 1), avro(NEW, {"id": 2**40, "city": "Rome"}, 2**31)
    client = SchemaRegistry(HttpRegistry(f"{registry.url}/"))
    assert read(client, old, new, old) == (
        [{"id": 1, "city": None}, {"id": 2**40, "city": "Rome"}, {"id": 1, "city": None}],
        {},
    )
    read(pickle.loads(pickle.dumps(client)), old, new)
    assert len(registry.asked) == 2


def test_a_schema_may_reference_other_schemas(registry: Registry) -> None:
    place = {"name": "Place", "subject": "a place", "version": 3}
    named = record_type("Place", city="string")
    registry.answers["/subjects/a%20place/versions/3"] = {"schema": json.dumps(named)}
    registry.add(1, record_type(id="int", at=["null", "Place"]), references=[place])
    record = {"id": 1, "at": {"city": "Rome"}}
    value = avro(record_type(id="int", at=["null", named]), record, 1)
    assert read(SchemaRegistry(HttpRegistry(registry.url)), value)[0] == [record]


def test_a_schema_may_reference_non_record_types_and_unused_unsupported_types(registry: Registry) -> None:
    types = {
        "Color": {"type": "enum", "name": "Color", "symbols": ["red"]},
        "Two": {"type": "fixed", "name": "Two", "size": 2},
        "Tree": record_type("Tree", left=["null", "Tree"], either=["int", "string"]),
    }
    references = [{"name": name, "subject": name, "version": 1} for name in types]
    for name, type_ in types.items():
        registry.answers[f"/subjects/{name}/versions/1"] = {"schema": json.dumps(type_)}
    registry.add(1, record_type(color="Color", two="Two"), references=references)
    value = avro(record_type(color=types["Color"], two=types["Two"]), {"color": "red", "two": b"ab"}, 1)
    assert read(SchemaRegistry(HttpRegistry(registry.url)), value) == ([{"color": "red", "two": b"ab"}], {})


def test_ids_may_have_eight_bytes_or_be_guids(registry: Registry) -> None:
    guid = UUID(int=2**100 + 7)
    registry.add(2**31, OLD)
    registry.add(7, OLD)
    registry.answers[f"/schemas/guids/{guid}"] = registry.answers["/schemas/ids/7"]
    record = avro(OLD, {"id": 1})
    values = [b"\0" + (2**31).to_bytes(8, "big"), b"\0" + (7).to_bytes(8, "big"), b"\1" + guid.bytes]
    found, misfits = read(
        SchemaRegistry(HttpRegistry(registry.url)), *(value + record for value in values), b"\0" * 9 + record
    )
    assert found == [{"id": 1}] * 3 + [None]
    assert misfits == {3: "The value does not begin with the number of a schema."}


def test_the_last_header_with_an_id_wins() -> None:
    type_ = pa.list_(pa.struct([("key", pa.string()), ("value", pa.binary())]))
    name = "__value_schema_id"
    headers = [[(name, b"x"), (name, b"\1")], None, [("a", b"b")], [(name, None)], [(name, b"\1")]]
    named = [None if pairs is None else [{"key": key, "value": value} for key, value in pairs] for pairs in headers]
    values = pa.array([b"a", b"b", b"c", b"d", None])
    assert with_ids(values, pa.array(named, type_)).to_pylist() == [b"\1a", b"b", b"c", b"d", None]
    assert with_ids(values, pa.nulls(5, type_)) is values


def test_a_busy_registry_is_retried_after_the_delay_that_it_requests(registry: Registry) -> None:
    registry.add(1, OLD)
    value, waits = avro(OLD, {"id": 1}, 1), list[float]()
    registry.busy = ["7", "", "0", "Wed, 21 Oct 2026 07:28:00 GMT"]
    assert read(SchemaRegistry(HttpRegistry(registry.url, wait=waits.append)), value) == ([{"id": 1}], {})
    assert waits == [7, 1, 1, 1]
    registry.busy = ["20", "20"]
    with pytest.raises(RetryError, match="is rate-limiting requests"):
        read(SchemaRegistry(HttpRegistry(registry.url, wait=waits.append)), value)
    assert waits[4:] == [20]


def test_known_schemas_stay_cached_between_rounds_and_missing_ones_are_requested_again(registry: Registry) -> None:
    registry.add(1, OLD)
    values = [avro(OLD, {"id": 1}, number) for number in (1, 2)]
    assert read(kept_registry(registry.url), *values)[1] == {1: "The registry has no schema 2."}
    registry.add(2, OLD)
    kept_registry(registry.url).forget_misfits()
    assert read(kept_registry(registry.url), *values)[1] == {}
    assert registry.asked == ["/schemas/ids/1", "/schemas/ids/2", "/schemas/ids/2"]


@pytest.mark.long
def test_values_without_a_known_schema_do_not_fit(registry: Registry) -> None:
    registry.add(1, {}, schemaType="PROTOBUF")
    registry.add(2, record_type(a=["int", "string"]))
    _, misfits = read(
        SchemaRegistry(HttpRegistry(registry.url)), b"", b"{}", b"\0\0\0\0\1", b"\0\0\0\0\2", b"\0\0\0\0\3"
    )
    assert misfits == {
        0: "The value does not begin with the number of a schema.",
        1: "The value does not begin with the number of a schema.",
        2: ANY,
        3: "The Avro schema has no columns: the field 'a' may be of several types.",
        4: "The registry has no schema 3.",
    }
    assert misfits[2].startswith("Invalid schema: line 1")


def test_a_registry_failure_raises_an_error_instead_of_rejecting_values(registry: Registry) -> None:
    registry.answers["/schemas/ids/1"] = 503
    with pytest.raises(RetryError, match="returned a server error"):
        read(SchemaRegistry(HttpRegistry(registry.url)), b"\0\0\0\0\1")
    registry.answers["/schemas/ids/1"] = 401
    with pytest.raises(InvalidError, match="rejected the request"):
        read(SchemaRegistry(HttpRegistry(registry.url)), b"\0\0\0\0\1")


def test_the_client_authenticates_and_does_not_reveal_the_password(registry: Registry) -> None:
    client = SchemaRegistry(HttpRegistry(registry.url.replace("://", "://me:p%40ss@")))
    with pytest.raises(InvalidError, match="no usable schema for the subject 'orders-value'") as refused:
        client.newest("orders")
    assert "p%40ss" not in str(refused.value)
    assert registry.logins == {"Basic bWU6cEBzcw=="}


@pytest.mark.parametrize("url", ["file:///etc", "registry:8081", "http://"])
def test_non_http_urls_are_refused(url: str) -> None:
    with pytest.raises(InvalidError, match="must begin with http"):
        SchemaRegistry(HttpRegistry(url))


def test_a_new_column_fits_the_numeric_types_of_all_schemas_in_the_batch(registry: Registry) -> None:
    schemas = [record_type(a="int"), record_type(a="double"), record_type(a="long")]
    values = []
    for number, (schema, value) in enumerate(zip(schemas, (1, 1.5, 2**40), strict=True), 1):
        registry.add(number, schema)
        values.append(avro(schema, {"a": value}, number))
    for order in (values, values[::-1]):
        assert read(SchemaRegistry(HttpRegistry(registry.url)), *order)[1] == {}
