"""What upkeep does to a table's files, and that it never does anything to its rows."""

import os
from pathlib import Path
from typing import Any

import pytest

pytest.importorskip("pyiceberg")

from raylog.model.errors import RetryError
from raylog.model.settings.topic_config import effective
from raylog.tables.topic_tables import TopicTables
from tests.harness.s3_servers import MotoServer
from tests.harness.tables import OWNER, duckdb_with_iceberg, records

pytestmark = pytest.mark.long

HOUR_MS = 3_600_000
FILES = 9


def open_tables(catalog: Any, retention_ms: int = -1) -> TopicTables:
    return TopicTables(catalog, ("shop",), "orders", OWNER, effective({"raylog.table.retention.ms": str(retention_ms)}))


def values(catalog: Any) -> list[bytes]:
    return sorted(catalog.load_table(("shop", "orders")).scan().to_arrow()["value"].to_pylist())


def files(tmp_path: Path) -> list[Path]:
    return list(tmp_path.rglob("*.parquet"))


def make_old(tmp_path: Path) -> None:
    for path in tmp_path.rglob("*.*"):
        os.utime(path, (0, 0))


def test_small_files_are_merged_and_what_nothing_needs_goes(catalog: Any, tmp_path: Path) -> None:
    tables = open_tables(catalog)
    written = [str(number).encode() for number in range(FILES)]
    for number, value in enumerate(written):
        tables.add(records([value], first=number), {0: number + 1})
    left = files(tmp_path)[0].with_name("left-by-a-killed-writer.parquet")
    left.write_bytes(b"")
    make_old(tmp_path)
    now_ms = catalog.load_table(("shop", "orders")).metadata.last_updated_ms
    tables.tidy(now_ms)
    assert not left.exists()
    assert values(catalog) == written
    table = catalog.load_table(("shop", "orders"))
    assert len(table.inspect.files()) == 1
    operations = {snapshot.summary.operation.value for snapshot in table.snapshots()}
    assert operations == {"append", "replace"}, "streams of changes end at an overwrite"
    assert len(files(tmp_path)) == FILES + 1, "older snapshots still have theirs"
    assert open_tables(catalog).offsets == {0: FILES}
    open_tables(catalog).add(records([b"later"], first=FILES), {0: FILES + 1})
    assert values(catalog) == [*written, b"later"]


def test_so_it_is_in_a_bucket_on_s3(open_catalog, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    with MotoServer(tmp_path) as server:
        for name, value in server.environment.items():
            monkeypatch.setenv(name, value)
        named = {"type": "sql", "uri": f"sqlite:///{tmp_path}/catalog.db"}
        catalog, _ = open_catalog(server.store_url("cluster"), named)
        tables = open_tables(catalog)
        for number in range(FILES):
            tables.add(records([b"a"], first=number), {0: number + 1})
        table = catalog.load_table(("shop", "orders"))
        left = table.io.new_output(f"{table.location()}/data/left-by-a-killed-writer.parquet")
        left.create().close()
        tables.tidy(table.metadata.last_updated_ms + 73 * HOUR_MS)
        assert not left.exists()
        assert values(catalog) == [b"a"] * FILES
        assert len(catalog.load_table(("shop", "orders")).inspect.files()) == 1


def test_it_is_done_once_an_hour(catalog: Any) -> None:
    for now_ms, snapshots in ((HOUR_MS, 1), (HOUR_MS + 1, 1), (2 * HOUR_MS, 2)):
        open_tables(catalog).tidy(now_ms)
        assert len(catalog.load_table(("shop", "orders")).snapshots()) == snapshots


def test_a_writer_that_slept_through_it_has_lost(catalog: Any) -> None:
    sleeper = open_tables(catalog)
    open_tables(catalog).tidy(HOUR_MS)
    with pytest.raises(RetryError):
        sleeper.add(records([b"late"]), {0: 1})


def test_only_files_whose_records_are_all_too_old_go(catalog: Any) -> None:
    tables = open_tables(catalog, retention_ms=2 * HOUR_MS)
    tables.add(records([b"0", b"1"]), {0: 2})
    tables.add(records([b"2", b"3", b"4"], first=2), {0: 5})
    tables.tidy(5 * HOUR_MS)
    assert values(catalog) == [b"2", b"3", b"4"]


def test_the_longest_retention_keeps_every_record(catalog: Any) -> None:
    tables = open_tables(catalog, retention_ms=2**63 - 1)
    tables.add(records([b"0"]), {0: 1})
    tables.tidy(5 * HOUR_MS)
    assert values(catalog) == [b"0"]


@pytest.mark.parametrize("written", [[], [b"expires"]], ids=["never written", "all expired"])
def test_duckdb_reads_a_table_without_records(catalog, written):
    def duckdb_values():
        location = catalog.load_table(("shop", "orders")).metadata_location
        with duckdb_with_iceberg() as duckdb:
            return duckdb.sql("SELECT value FROM iceberg_scan(?)", params=[location]).fetchall()

    if written:
        open_tables(catalog).add(records(written), {0: 1})
    for hour in (3, 4):
        open_tables(catalog, retention_ms=HOUR_MS).tidy(hour * HOUR_MS)
        assert duckdb_values() == []
    open_tables(catalog).add(records([]), {0: 5})
    assert duckdb_values() == []
    open_tables(catalog).add(records([b"new"], first=5), {0: 6})
    assert duckdb_values() == [(b"new",)]
