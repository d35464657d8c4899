"""Builds input records for Iceberg tables, and checks the tables' contents."""

import json
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any
from uuid import UUID

import duckdb
import duckdb_extension_avro
import duckdb_extension_iceberg
import pyarrow as pa
import pyarrow.compute as pc
import pytest

from raylog.model.errors import RetryError
from raylog.model.ids import TopicId
from raylog.model.settings.topic_config import effective
from raylog.tables.topic_table import Owner
from raylog.tables.topic_tables import TopicTables

OWNER = Owner(cluster_id="here", topic_id=TopicId(UUID(int=1)), others=frozenset({TopicId(UUID(int=2))}))

_RECORDS = pa.schema(
    {
        "partition": pa.int32(),
        "offset": pa.int64(),
        "timestamp": pa.timestamp("ms", tz="UTC"),
        "key": pa.binary(),
        "value": pa.binary(),
        "headers": pa.list_(pa.struct([("key", pa.string()), ("value", pa.binary())])),
    }
)
_HOUR_MS = 3_600_000
FAR_AWAY_MS = 10**13


def records(values: Sequence[Any], *, first: int = 0, partition: int = 0) -> pa.Table:
    """Build one record per value, from offset ``first``. Values other than bytes and None are encoded as JSON."""
    texts = [value if value is None or isinstance(value, bytes) else json.dumps(value).encode() for value in values]
    offsets = range(first, first + len(values))
    return pa.table(
        {
            "partition": [partition] * len(values),
            "offset": offsets,
            "timestamp": [offset * _HOUR_MS for offset in offsets],
            "key": [b"key"] * len(values),
            "value": texts,
            "headers": [[{"key": "a", "value": b"b"}]] * len(values),
        },
        _RECORDS,
    )


def duckdb_with_iceberg() -> duckdb.DuckDBPyConnection:
    """Open DuckDB with its Avro and Iceberg extensions, loaded from installed packages and never downloaded."""
    connection = duckdb.connect(config={"autoinstall_known_extensions": "false"})
    for package in (duckdb_extension_avro, duckdb_extension_iceberg):
        (extension,) = Path(package.__file__).parent.rglob("*.duckdb_extension")
        connection.load_extension(str(extension))
    return connection


def open_tables(catalog: Any, *, owner: Owner = OWNER, **settings: str) -> TopicTables:
    configs = {f"raylog.table.{name}": value for name, value in {"schema": "json", **settings}.items()}
    return TopicTables(catalog, ("shop",), "orders", owner, effective(configs))


def catch_up(tables: TopicTables, log: pa.Table) -> None:
    """Add the records of a partition's log from the table's own offset on."""
    tables.add(log.filter(pc.field("offset") >= tables.offsets.get(0, 0)), {0: len(log)})


def offsets_in(catalog: Any, name: str) -> list[tuple[int, int]]:
    if not catalog.table_exists(("shop", name)):
        return []
    rows = catalog.load_table(("shop", name)).scan().to_arrow()
    return sorted(zip(rows["partition"].to_pylist(), rows["offset"].to_pylist(), strict=True))


def check_catalog(catalog: Any) -> None:
    """Check that a catalog's tables store each record once, apply schema changes and reject a stale writer."""
    tables = open_tables(catalog)
    tables.add(records([{"a": 1}, b"bad"]), {0: 2})
    late = open_tables(catalog)
    tables.add(records([{"a": 2, "b": "new"}], first=2), {0: 3})
    with pytest.raises(RetryError, match="has changed since it was opened"):
        late.add(records([{"a": 2}], first=2), {0: 3})
    assert offsets_in(catalog, "orders") == [(0, 0), (0, 2)]
    assert offsets_in(catalog, "orders_rejected") == [(0, 1)]
    now = open_tables(catalog)
    assert now.offsets == {0: 3}
    assert now.size_bytes > 0
    now.tidy(FAR_AWAY_MS)
    again = open_tables(catalog, owner=replace(OWNER, topic_id=TopicId(UUID(int=3))))
    again.add(records([{"a": "another type"}]), {0: 1})
    assert offsets_in(catalog, "orders") == [(0, 0)]
    assert offsets_in(catalog, f"orders_{str(UUID(int=1)).replace('-', '_')}") == [(0, 0), (0, 2)]
