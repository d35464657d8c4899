"""Apache Iceberg's own REST catalog keeps the tables of topics, and Apache Spark and Trino read them."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest

from raylog.model.settings.topic_config import effective
from raylog.tables.catalog import open_catalog
from raylog.tables.topic_tables import TopicTables
from tests.harness.schema_registry import avro, record_type
from tests.harness.tables import OWNER, check_catalog, open_tables, records
from tests.interop.java_servers import classpath, serving, serving_rest_catalog, spark_command
from tests.unit.values.test_typed_columns import EVERYTHING, RECORD

_HERE = Path(__file__).parent


@pytest.fixture
def rest_catalog(tmp_path: Path) -> Iterator[str]:
    """Its address."""
    with serving_rest_catalog(tmp_path) as address:
        yield address


@pytest.fixture
def trino(rest_catalog: str, tmp_path: Path) -> Iterator[str]:
    """Its address."""
    program = str(_HERE / "trino" / "TrinoServer.java")
    java = ("java", "-Xmx1g", "--add-modules=jdk.incubator.vector")
    with serving(tmp_path, *java, "-cp", classpath("trino"), program, rest_catalog) as address:
        yield address


def ask(trino: str, query: str) -> list[list[Any]]:
    """The rows."""
    rows = []
    request = Request(f"{trino}/v1/statement", query.encode(), {"X-Trino-User": "reader"})
    while True:
        with urlopen(request) as page:
            answer = json.load(page)
        assert "error" not in answer, answer["error"]["message"]
        rows += answer.get("data", [])
        if "nextUri" not in answer:
            return rows
        request = Request(answer["nextUri"])


def test_a_rest_catalog_keeps_tables(rest_catalog: str, tmp_path: Path) -> None:
    check_catalog(open_catalog(str(tmp_path), {"type": "rest", "uri": rest_catalog})[0])


def test_namespaces_have_levels(rest_catalog: str, tmp_path: Path) -> None:
    properties = {"type": "rest", "uri": rest_catalog, "namespace": "prod.events"}
    for offset in range(2):
        catalog, namespace = open_catalog(str(tmp_path), properties)
        tables = TopicTables(catalog, namespace, "orders", OWNER, effective({}))
        tables.add(records([b"a"], first=offset), {0: offset + 1})
    assert len(catalog.load_table(("prod", "events", "orders")).scan().to_arrow()) == 2


def test_spark_reads_tables_with_all_types_and_as_streams(rest_catalog: str, tmp_path: Path) -> None:
    catalog, _ = open_catalog(str(tmp_path), {"type": "rest", "uri": rest_catalog})
    values = records([avro(EVERYTHING, RECORD), None, b"bad"])
    tables = open_tables(catalog, schema=json.dumps(EVERYTHING))
    tables.add(values, {0: 3})
    for offset in range(3, 12):  # so many small files of a day are merged
        tables.add(records([None], first=offset), {0: offset + 1})
    tables.tidy(catalog.load_table(("shop", "orders")).metadata.last_updated_ms)
    queries = (
        "SELECT a, e, f, g, h, i, l, k FROM lake.shop.orders WHERE timestamp < '1970-01-01 00:30:00'",
        "SELECT topic, offset FROM lake.shop.orders_rejected",
        "SELECT count(*) AS rows, count(DISTINCT offset) AS offsets FROM streamed",
    )
    command = [*spark_command(_HERE / "spark" / "SparkReads.java"), rest_catalog, "lake.shop.orders", *queries]
    printed = subprocess.run(command, cwd=tmp_path, stdout=subprocess.PIPE, check=True, text=True).stdout
    row, misfit, streamed = map(json.loads, printed.splitlines())
    assert streamed == {"rows": 11, "offsets": 11}
    assert row == {
        "a": 1,
        "e": 12.5,
        "f": [{"city": "Rome"}],
        "g": {"x": 2**40},
        "h": "red",
        "i": 2**40,
        "l": "2026-12-21T08:00:00.000",
        "k": {"city": "Oslo"},
    }
    assert misfit == {"topic": "orders", "offset": 2}


def test_trino_reads_tables_while_they_grow(rest_catalog: str, trino: str, tmp_path: Path) -> None:
    catalog, _ = open_catalog(str(tmp_path), {"type": "rest", "uri": rest_catalog})
    totals = "SELECT count(*), sum(a), max(offset) FROM lake.shop.orders"
    few = record_type(a="int")
    open_tables(catalog, schema=json.dumps(few)).add(records([avro(few, {"a": 4}), None, b""]), {0: 3})
    assert ask(trino, totals) == [[2, 4, 1]]
    open_tables(catalog, schema=json.dumps(EVERYTHING)).add(records([avro(EVERYTHING, RECORD)], first=3), {0: 4})
    assert ask(trino, totals) == [[3, 5, 3]]
    later = "timestamp > TIMESTAMP '1970-01-01 02:30:00 UTC'"
    assert ask(trino, f"SELECT e, f, g, h, i, l, k.city FROM lake.shop.orders WHERE {later}") == [
        ["12.50", [["Rome"]], {"x": 2**40}, "red", 2**40, "2026-12-21 08:00:00.000", "Oslo"]
    ]
    assert ask(trino, "SELECT topic, offset FROM lake.shop.orders_rejected") == [["orders", 2]]
