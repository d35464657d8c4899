"""A topic as an Iceberg table: DuckDB finds each record once in it, while tasks and leaders die and records change."""

import json
import os
import signal
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil
import pytest
from confluent_kafka import Producer

pytest.importorskip("pyiceberg")

from raylog.lab.command import raylog
from raylog.tables.catalog import open_catalog
from tests.harness.load import Load, assert_eventually, create_topic, until
from tests.harness.serve import ServeProcess
from tests.harness.tables import duckdb_with_iceberg

pytestmark = pytest.mark.timeout(400)

_PROPERTIES = {"id": {"type": "integer"}, "amount": {"type": "integer"}, "city": {}}
_SCHEMA = json.dumps({"properties": _PROPERTIES, "additionalProperties": False})
_CHANGES_AT = 1_000
"""From this record on there is another field."""


def order(number: int) -> bytes:
    """Some do not fit."""
    fields: dict[str, object] = {"id": number, "tip" if number % 50 == 49 else "amount": number % 7}
    return json.dumps(fields if number < _CHANGES_AT else {**fields, "city": "Rome"}).encode()


class Reader:
    """Reads the tables as anybody would, without Raylog."""

    def __init__(self, bucket: Path) -> None:
        self._catalog, self._namespace = open_catalog(str(bucket), {})
        self._duckdb = duckdb_with_iceberg()

    def close(self) -> None:
        self._catalog.close()

    def ask(self, table: str, wanted: str) -> tuple[Any, ...]:
        found = self._catalog.load_table((*self._namespace, table)).metadata_location
        (row,) = self._duckdb.sql(f"SELECT {wanted} FROM iceberg_scan('{found}')").fetchall()
        return row

    def count(self, table: str = "orders") -> int:
        """The rows. No offset is there twice."""
        if not self._catalog.table_exists((*self._namespace, table)):
            return 0
        rows, offsets = self.ask(table, 'count(*), count(DISTINCT (partition, "offset"))')
        assert rows == offsets
        return int(rows)


def kill(server: ServeProcess, title: str) -> None:
    for process in until(lambda: server.processes(title), f"a process of {title}"):
        with suppress(ProcessLookupError):
            os.kill(process.pid, signal.SIGKILL)


def has_ended(process: psutil.Process) -> bool:
    with suppress(psutil.NoSuchProcess):
        return process.status() == psutil.STATUS_ZOMBIE
    return True


def test_parallel_tasks_write_a_backlog_once_through_kills(request, start_serve, tmp_path: Path) -> None:
    server = start_serve(None, "--leaders", "1", "--gateways", "1")
    create_topic(server.bootstrap, "orders", "object")
    producer = Producer({"bootstrap.servers": server.bootstrap, "enable.idempotence": True})
    count, padding = 8_000, "x" * 10_000
    for number in range(count):
        fields = {"id": number, "padding": padding, f"field{number // 3_000}": 1}
        producer.produce("orders", json.dumps(fields) if number % 100 else "no JSON", partition=number % 4)
    assert producer.flush(120) == 0
    to_set = ("--set", "raylog.table=iceberg", "--set", "raylog.table.schema=json")
    raylog("topics", "configs", "orders", *to_set, "--bootstrap-server", server.bootstrap)
    reader = Reader(tmp_path / "bucket")
    request.addfinalizer(reader.close)

    orphan, *_ = until(lambda: server.processes("write_table_files"), "a task that writes files")
    orphan.suspend()  # so that it cannot end by finishing
    kill(server, "write_in_task")
    until(lambda: has_ended(orphan), "the end of the dead committer's task")
    kill(server, "write_table_files")

    assert_eventually(lambda: reader.count() + reader.count("orders_rejected") == count, "every record is in a table")
    ids = [number for number in range(count) if number % 100]
    found = reader.ask("orders", "count(*), sum(id), count(field0), count(field1), count(field2)")
    assert found == (len(ids), sum(ids), 2_970, 2_970, 1_980)


def test_each_record_is_in_the_table_once_through_kills_and_changes(request, start_serve, tmp_path: Path) -> None:
    server = start_serve(None, "--leaders", "1", "--gateways", "1")
    create_topic(server.bootstrap, "orders", "object")
    settings = {"raylog.table": "iceberg", "raylog.table.delay.ms": "1000", "raylog.table.schema": _SCHEMA}
    to_set = [part for name, value in settings.items() for part in ("--set", f"{name}={value}")]
    raylog("topics", "configs", "orders", *to_set, "--bootstrap-server", server.bootstrap)
    reader = Reader(tmp_path / "bucket")
    request.addfinalizer(reader.close)
    with Load(server.bootstrap, "orders", idempotent=True, gap_s=0.002, value=order) as load:
        for title in ("write_in_task", "LeaderActor", "write_in_task", "ControllerActor"):
            rows = reader.count()
            until(lambda rows=rows: reader.count() > rows, "more rows")
            kill(server, title)
            load.acknowledges(_CHANGES_AT // 2)
    orders = [json.loads(value) for value in load.acknowledged.values()]
    fitting = [one for one in orders if "amount" in one]
    assert_eventually(
        lambda: reader.count() + reader.count("orders_rejected") == len(orders), "every record is in a table"
    )
    sums = reader.ask("orders", "count(*), sum(id), sum(amount), count(city)")
    ids, amounts = sum(one["id"] for one in fitting), sum(one["amount"] for one in fitting)
    assert sums == (len(fitting), ids, amounts, sum("city" in one for one in fitting))
    assert reader.ask("orders_rejected", "min(reason), max(reason)") == ("There is no field 'tip'.",) * 2
