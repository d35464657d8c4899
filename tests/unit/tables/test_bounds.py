"""The column bounds in a table's manifests cover its files' values, so a filter finds what a full scan finds."""

import math
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from pyiceberg.conversions import from_bytes
from pyiceberg.manifest import DataFileContent
from pyiceberg.table.delete_file_index import PATH_FIELD_ID

from raylog.model.errors import RetryError
from raylog.tables import bounds, manifest_repair, topic_table, topic_tables
from raylog.tables.upserts.snapshots import Files
from tests.harness.tables import FAR_AWAY_MS, duckdb_with_iceberg, open_tables, records

pytestmark = pytest.mark.long

LONG = "." * 5_000
NOTES = ["refund", "traceback" + LONG, "ok", "ok"]
KEYS = [b"a", b"b" + LONG.encode(), b"x", b"y"]
MAIN, REJECTED = "orders", "orders_rejected"


@pytest.fixture(autouse=True)
def row_groups_of_two(monkeypatch):
    monkeypatch.setitem(topic_table._PROPERTIES, "write.parquet.row-group-limit", "2")
    monkeypatch.setitem(topic_tables.journal.WRITE_PROPERTIES, "write.parquet.row-group-limit", "2")


@contextmanager
def earlier_release():
    """Write as Raylog 0.4.0 does."""
    with (
        patch.object(bounds, "_unbounded_fields", return_value=set()),
        patch.object(topic_table, "has_checked_bounds", return_value=False),
        patch.object(topic_tables, "repair_manifests"),
    ):
        yield


def add(catalog, values, keys=KEYS, **settings):
    tables = open_tables(catalog, partitioning="none", **settings)
    first = tables.offsets.get(0, 0)
    rows = records(values, first=first).set_column(3, "key", pa.array(keys[: len(values)]))
    tables.add(rows, {0: first + len(values)})
    return tables


def notes(texts=NOTES):
    return [{"note": text} for text in texts]


def load(catalog, name=MAIN):
    return catalog.load_table(("shop", name))


def false_bounds(catalog):
    """Return the tables and columns that have a value outside its file's bounds."""
    found = set()
    for _, name in catalog.list_tables("shop"):
        table = load(catalog, name)
        for file in (entry.data_file for entries in Files(table).entries.values() for entry in entries):
            rows = pq.read_table(file.file_path, partitioning=None)
            if file.content == DataFileContent.POSITION_DELETES:
                (path,) = set(rows["file_path"].to_pylist())
                assert file.lower_bounds == file.upper_bounds == {PATH_FIELD_ID: path.encode()}
                continue
            for stored, outermost in ((file.lower_bounds, min), (file.upper_bounds, max)):
                for number, encoded in stored.items():
                    column = table.schema().find_column_name(number)
                    bound = pa.scalar(from_bytes(table.schema().find_type(number), encoded), rows[column].type).as_py()
                    if outermost([bound, *rows[column].drop_null().to_pylist()]) != bound:
                        found.add((name, column))
    return found


def count(catalog, condition):
    """Count the matching rows with two engines."""
    table = load(catalog)
    with duckdb_with_iceberg() as duckdb:
        rows = duckdb.execute(f"SELECT 1 FROM iceberg_scan(?) WHERE {condition}", [table.metadata_location]).fetchall()
    assert len(rows) == len(table.scan(condition).to_arrow())
    return len(rows)


@pytest.mark.parametrize("mode", ["append", "upsert"])
def test_a_filter_finds_the_rows_beside_a_long_value(catalog, mode):
    columns = {
        "greatest": NOTES,
        "least": ["ok", "ok", "abort" + LONG, "refund"],
        "nested": notes(),
        "sparse": [None, None, "ok", "refund"],
    }
    add(catalog, pa.table(columns).to_pylist(), mode=mode)
    assert not false_bounds(catalog)
    for column in ("greatest", "least", "nested.note", "sparse"):
        assert count(catalog, f"{column} = 'refund'") == 1
    assert not load(catalog).scan("sparse = 'z'").plan_files(), "true bounds stay"


@pytest.mark.parametrize("amounts", [[math.nan, math.nan, 1.0, 9.0], [math.nan, 9.0, 1.0, math.nan]])
def test_nan_hides_no_file(catalog, amounts):
    main = add(catalog, [{"amount": 0.5}]).main
    main.append(main.target.write(pa.table({"amount": amounts})), {})
    assert not false_bounds(catalog)
    assert count(catalog, "amount = 9.0") == 1
    # Only the plan depends on the manifests. Arrow's reader skips a row group whose other values are all equal.
    assert 4 in [task.file.record_count for task in load(catalog).scan("amount IS NAN").plan_files()]


def test_merged_files_have_true_bounds(catalog):
    for note in [*NOTES, *["ok"] * 4]:
        tables = add(catalog, notes([note]))
    tables.tidy(FAR_AWAY_MS)
    assert len(load(catalog).scan().plan_files()) == 1
    assert not false_bounds(catalog)
    assert count(catalog, "note = 'refund'") == 1


def test_rejected_records_have_true_bounds_before_and_after_a_retry(catalog):
    add(catalog, [note.encode() for note in NOTES])
    (before,) = load(catalog, REJECTED).scan().plan_files()
    assert not false_bounds(catalog)
    assert open_tables(catalog, partitioning="none", retry="1").retry.run(lambda: True)
    (after,) = load(catalog, REJECTED).scan().plan_files()
    assert after.file.file_path != before.file.file_path
    assert not false_bounds(catalog)


@pytest.mark.parametrize("deletes", ["position", "copy-on-write"])
def test_changes_find_the_keys_beside_a_long_key(catalog, deletes):
    add(catalog, notes(), mode="upsert", deletes=deletes)
    for key in reversed(KEYS):
        add(catalog, notes(["new"]), [key], mode="upsert", deletes=deletes)
        assert not false_bounds(catalog)
    assert load(catalog).scan().to_arrow()["note"].to_pylist() == ["new"] * 4
    add(catalog, [None] * 4, mode="upsert", deletes=deletes)
    assert not false_bounds(catalog)
    assert not load(catalog).scan().to_arrow()


@pytest.mark.parametrize(("mode", "version"), [("append", "1"), ("append", "2"), ("upsert", "2")])
def test_existing_tables_are_repaired_once_without_new_records(catalog, monkeypatch, mode, version):
    monkeypatch.setitem(topic_table._PROPERTIES, "format-version", version)
    with earlier_release():
        for values in ([None] * 4, notes(), [note.encode() for note in NOTES]):
            add(catalog, values, mode=mode)
        before = add(catalog, notes(["new"]), [b"y"], mode=mode)
    rows = load(catalog).scan().to_arrow().sort_by("offset")
    assert {name for name, _ in false_bounds(catalog)} == {name for _, name in catalog.list_tables("shop")}
    assert count(catalog, "note = 'refund'") == 0

    after = open_tables(catalog, partitioning="none", mode=mode)
    assert not false_bounds(catalog)
    assert count(catalog, "note = 'refund'") == 1
    assert load(catalog).scan().to_arrow().sort_by("offset") == rows
    assert (after.offsets, after.size_bytes) == (before.offsets, before.size_bytes)
    assert load(catalog).current_snapshot().summary.operation.value == "replace"

    with patch.object(manifest_repair, "NewSnapshot", side_effect=AssertionError("checked again")):
        add(catalog, [*notes(["later"]), b"bad", None], mode=mode).tidy(FAR_AWAY_MS)
        open_tables(catalog, mode=mode)


def test_after_a_rollback_of_raylog_only_the_new_files_are_checked(catalog):
    add(catalog, notes())
    with earlier_release():
        add(catalog, notes())
    with patch.object(bounds, "_unbounded_fields", wraps=bounds._unbounded_fields) as check:
        open_tables(catalog)
    assert check.call_count == 1
    assert count(catalog, "note = 'refund'") == 2


def test_a_table_that_is_rolled_back_is_repaired_again(catalog):
    with earlier_release():
        snapshot = add(catalog, notes()).main.table.current_snapshot()
    open_tables(catalog)
    load(catalog).manage_snapshots().rollback_to_snapshot(snapshot.snapshot_id).commit()
    open_tables(catalog)
    assert not false_bounds(catalog)


def test_a_repair_does_not_undo_a_concurrent_commit(catalog):
    with earlier_release():
        stale = add(catalog, notes()).main
        add(catalog, notes())
    with pytest.raises(RetryError):
        manifest_repair.repair_manifests(stale)
    open_tables(catalog)
    assert count(catalog, "note = 'refund'") == 2


@pytest.mark.parametrize("damage", [Path.unlink, lambda path: path.write_bytes(b"no footer")], ids=["lost", "damaged"])
def test_an_unreadable_file_does_not_stop_the_table(catalog, tmp_path, damage):
    with earlier_release():
        add(catalog, notes())
    damage(*tmp_path.rglob("*.parquet"))
    assert add(catalog, notes()).offsets == {0: 8}


def test_the_next_change_removes_a_row_that_an_earlier_release_has_missed(catalog):
    with earlier_release():
        add(catalog, notes(), mode="upsert")
        add(catalog, notes(["second"]), mode="upsert")
    assert len(load(catalog).scan().to_arrow()) == 5
    add(catalog, notes(["third"]), mode="upsert")
    assert sorted(load(catalog).scan().to_arrow()["note"].to_pylist()) == sorted(["third", *NOTES[1:]])
