"""Rounds over a cluster's bucket: a table has what consumers with ``read_committed`` get, and nothing else."""

import asyncio
import json
import pickle
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from confluent_kafka import Producer

pytest.importorskip("pyiceberg")

from raylog.bucket.source import Source
from raylog.bucket.split_reader import SplitReader
from raylog.cli.main import run
from raylog.gateway.handlers.common import produce_intake
from raylog.model.ids import TopicId
from raylog.model.limits import Limits
from raylog.model.runtime.clock import SystemClock, system_random
from raylog.model.runtime.logs import role_logger
from raylog.protocol.batches.batch import HEADER_BYTES, headers, with_records
from raylog.protocol.batches.records import Record, encode_batch
from raylog.registry.http_client import HttpRegistry
from raylog.storage.stores.store_url import open_store
from raylog.tables.catalog import open_catalog
from raylog.tables.portions import write_portion
from raylog.tables.rounds import TableRound
from raylog.values.schema_registry import SchemaRegistry
from tests.harness.cloud_servers import EMULATORS
from tests.harness.cluster import PATIENCE_S
from tests.harness.damaged_batches import unvalidated
from tests.harness.programs import is_there
from tests.harness.schema_registry import avro, record_type, schema_registry
from tests.harness.transactions import transactional, wait_for_markers
from tests.wire.test_bad_input import port_of, produce_frame

pytestmark = pytest.mark.long


@pytest.fixture
def catalog(tmp_path: Path) -> Iterator[Any]:
    with open_catalog(str(tmp_path), {})[0] as opened:
        yield opened


@pytest.fixture(params=["folder", *filter(is_there, EMULATORS)])
def catalog_anywhere(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """Its files are in a bucket of each kind."""
    if request.param == "folder":
        yield request.getfixturevalue("catalog")
        return
    with EMULATORS[request.param](tmp_path / "server") as server:
        for name, value in server.environment.items():
            monkeypatch.setenv(name, value)
        named = {"type": "sql", "uri": f"sqlite:///{tmp_path}/catalog.db"}
        with open_catalog(server.store_url("cluster"), named)[0] as opened:
            yield opened


def write_round(cluster: Any, catalog: Any, *topics: str, registry: SchemaRegistry | None = None) -> list[TopicId]:
    """What the Ray task does. Returns the topics that are behind."""

    async def write() -> list[TopicId]:
        tools: Any = {"clock": SystemClock(), "rng": system_random()}
        store = await open_store(cluster.store_url, **tools)
        source = Source(store, limits=Limits().log, **tools)
        await source.refresh()
        reader = SplitReader(store, limits=Limits().log, **tools)
        wanted = [source.metadata.topic_ids[topic] for topic in topics]
        tables = TableRound(
            catalog, ("shop",), source, reader, registry, clock=tools["clock"], log=role_logger("tables")
        )
        outcomes = [(topic, outcome) async for topic, outcome in tables.run(wanted) if outcome is not None]
        await store.close()
        assert len(outcomes) == len(wanted)
        return [topic for topic, outcome in outcomes if outcome.is_behind]

    return asyncio.run(write())


def table(catalog: Any, topic: str) -> list[dict[str, Any]]:
    rows = catalog.load_table(("shop", topic.replace("-", "_"))).scan().to_arrow()
    return sorted(rows.to_pylist(), key=lambda row: (row["partition"], row["offset"]))


def test_a_table_has_what_is_committed_and_follows_the_topic(shared_cluster, new_topic, catalog_anywhere: Any) -> None:
    catalog = catalog_anywhere
    topic = new_topic(2, raylog_wal="object", raylog_table_schema="json")
    payer = transactional(shared_cluster.bootstrap)

    def pay(*amounts: object, is_kept: bool = True) -> None:
        payer.begin_transaction()
        for number, amount in enumerate(amounts):
            value = json.dumps({"amount": 9, "is_late": True}) if amount == 9 else f'{{"amount": {amount}}}'
            payer.produce(topic, value, key=b"key", partition=number % 2, headers={"number": str(number)})
        payer.flush(PATIENCE_S)
        payer.commit_transaction(PATIENCE_S) if is_kept else payer.abort_transaction(PATIENCE_S)
        wait_for_markers(shared_cluster.bootstrap)

    pay(1, 2, 3)
    pay(100, 100, is_kept=False)
    assert write_round(shared_cluster, catalog, topic) == []
    assert [row["amount"] for row in table(catalog, topic)] == [1, 3, 2]
    assert write_round(shared_cluster, catalog, topic) == []
    pay(4, "free", 9)
    assert write_round(shared_cluster, catalog, topic) == []
    rows = table(catalog, topic)
    assert [row["amount"] for row in rows] == [1, 3, 4, 9, 2]
    assert [row["is_late"] for row in rows] == [None, None, None, True, None]
    assert [(row["key"], row["headers"]) for row in rows[:1]] == [("key", [{"key": "number", "value": b"0"}])]
    (misfit,) = table(catalog, f"{topic}_rejected")
    assert misfit["value"] == b'{"amount": free}'


def test_values_in_avro_name_their_schemas_which_change(shared_cluster, new_topic, catalog: Any) -> None:
    topic = new_topic(1, raylog_wal="object", raylog_table_schema="avro")
    old, new = record_type(amount="int"), record_type(amount="long", city=["null", "string"])
    producer = Producer({"bootstrap.servers": shared_cluster.bootstrap})

    def produce(*values: bytes) -> None:
        for value in values:
            producer.produce(topic, value, key=b"\xff")
        assert producer.flush(PATIENCE_S) == 0

    with schema_registry() as schemas:
        schemas.add(1, old)
        registry = SchemaRegistry(HttpRegistry(schemas.url))
        produce(avro(old, {"amount": 1}, 1))
        assert write_round(shared_cluster, catalog, topic, registry=registry) == []
        schemas.add(2, new)
        produce(avro(new, {"amount": 2**40, "city": "Rome"}, 2), avro(old, {"amount": 3}, 1), b"{}")
        assert write_round(shared_cluster, catalog, topic, registry=registry) == []
    found = [(row["key"], row["amount"], row["city"]) for row in table(catalog, topic)]
    assert found == [(b"\xff", 1, None), (b"\xff", 2**40, "Rome"), (b"\xff", 3, None)]
    (misfit,) = table(catalog, f"{topic}_rejected")
    assert (misfit["offset"], misfit["reason"]) == (3, "The value does not begin with the number of a schema.")


@pytest.mark.parametrize("schema", ["bytes", "json"])
def test_a_batch_that_cannot_be_read_stops_no_table(
    shared_cluster, new_topic, monkeypatch, catalog: Any, schema: str
) -> None:
    """Releases up to 0.6.0 could store such a batch."""
    monkeypatch.setattr(produce_intake, "validate_records", unvalidated)
    topic = new_topic(1, raylog_wal="object", raylog_table_schema=schema)
    now_ms = SystemClock().wall_ms()
    batch = encode_batch([Record(value=b'{"a": 1}', timestamp_ms=now_ms)] * 9)
    (header,) = headers(batch)
    faulty, _ = with_records(header, batch[HEADER_BYTES:-40] + b"\xff" * 40)
    with socket.create_connection(("127.0.0.1", port_of(shared_cluster))) as connection:
        for records in (batch, faulty, batch):
            connection.sendall(produce_frame(topic, records))
            assert len(connection.recv(1 << 16)) > 4
    for _ in range(2):
        assert write_round(shared_cluster, catalog, topic) == []
    assert [row["offset"] for row in table(catalog, topic)] == [*range(9), *range(18, 27)]
    (misfit,) = table(catalog, f"{topic}_rejected")
    assert misfit["value"][HEADER_BYTES:] == faulty[HEADER_BYTES:]
    assert misfit["reason"].startswith("The batch with the offsets 9 to 17 cannot be read, and is here as it is: ")


def test_a_buckets_check_and_copy_leave_tables_alone(
    shared_cluster, new_topic, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    topic = new_topic(1, raylog_wal="object")
    producer = Producer({"bootstrap.servers": shared_cluster.bootstrap})
    producer.produce(topic, b"a")
    assert producer.flush(PATIENCE_S) == 0
    with open_catalog(shared_cluster.store_url, {})[0] as catalog:
        assert write_round(shared_cluster, catalog, topic) == []
    assert run(["store", "check", "--verify", "--json", "--store", shared_cluster.store_url]) == 0
    found = {one["key"]: one["state"] for one in json.loads(capsys.readouterr().out)["objects"]}
    assert {state for key, state in found.items() if key.startswith("tables/")} == {"foreign"}
    assert run(["store", "copy", "--from", shared_cluster.store_url, "--to", str(tmp_path / "copy")]) == 0
    assert (tmp_path / "copy" / "metadata").exists()
    assert not (tmp_path / "copy" / "tables").exists()


def test_what_is_wrong_with_one_table_does_not_hold_up_others(shared_cluster, new_topic, catalog: Any) -> None:
    topics = [new_topic(1, raylog_wal="object") for _ in range(2)]
    producer = Producer({"bootstrap.servers": shared_cluster.bootstrap})
    for topic in topics:
        producer.produce(topic, b"a")
    assert producer.flush(PATIENCE_S) == 0
    catalog.create_namespace("shop")
    catalog.create_table(("shop", topics[0].replace("-", "_")), pa.schema({"others": pa.int64()}))
    assert write_round(shared_cluster, catalog, *topics) == []
    assert [row["value"] for row in table(catalog, topics[1])] == [b"a"]


@pytest.mark.parametrize("mode", ["append", "upsert"])
def test_a_rounds_work_can_be_sent_to_other_processes(shared_cluster, new_topic, catalog, monkeypatch, mode) -> None:
    """Otherwise the committer would do all of it, on one core."""

    def sent(job, read, *arguments):
        job, arguments = pickle.loads(pickle.dumps((job, arguments)))
        portions.append(pickle.loads(pickle.dumps(write_portion(job, read, *arguments))))
        return portions[-1]

    portions = []
    monkeypatch.setattr("raylog.tables.catch_up.write_portion", sent)
    monkeypatch.setattr("raylog.tables.rounds._SPLIT_BYTES", 100)
    monkeypatch.setattr("raylog.tables.rounds._PORTION_BYTES", 200)
    topic = new_topic(1, raylog_wal="object", raylog_table_schema="registry", raylog_table_mode=mode)
    producer, schema = Producer({"bootstrap.servers": shared_cluster.bootstrap}), record_type(amount="int")
    for number in range(30):
        producer.produce(topic, avro(schema, {"amount": number}, 1), key=f"key{number}")
    assert producer.flush(PATIENCE_S) == 0
    with schema_registry() as schemas:
        schemas.add(1, schema)
        assert write_round(shared_cluster, catalog, topic, registry=SchemaRegistry(HttpRegistry(schemas.url))) == []
    assert len(portions) > 1
    assert [row["amount"] for row in table(catalog, topic)] == list(range(30))
