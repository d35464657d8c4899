"""An upsert table's files and snapshots: their labels, their number, and what other engines do to them."""

from pathlib import Path
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat
from pyiceberg.typedef import Record

from raylog.model.errors import InvalidError, RetryError
from raylog.tables.upserts import compaction, mode, versions
from raylog.tables.upserts.parquet import with_id, write_rows
from raylog.tables.upserts.snapshots import Delta
from tests.harness.upserts import JOURNAL, SAME, UpsertTable

pytestmark = pytest.mark.long
LOADED = {key: {"a": 0} for key in range(40)}


@pytest.fixture
def table(catalog):
    """A table with two data files of 20 rows."""
    table = UpsertTable(catalog)
    table.stage(*([table.put(key, a=0) for key in range(first, first + 20)] for first in (0, 20)))()
    return table


def without(*keys):
    return {key: row for key, row in LOADED.items() if key not in keys}


def set_property(table, name, value):
    table.table.transaction().set_properties({name: value}).commit_transaction()


def delete_first_rows(table, content=DataFileContent.POSITION_DELETES):
    """Write one delete file for all data files, without bounds, as Spark may."""
    paths = sorted(one.path for one in table.files.live)
    fields = with_id(pa.field("file_path", pa.string()), 2147483546), with_id(pa.field("pos", pa.int64()), 2147483545)
    output = table.table.io.new_output(f"{table.table.location()}/data/foreign.parquet")
    with output.create() as stream:
        pq.write_table(pa.table([paths, [0] * len(paths)], schema=pa.schema(fields)), stream)
    sizes = {"record_count": len(paths), "file_size_in_bytes": len(output)}
    file = DataFile.from_args(
        content=content, file_path=output.location, file_format=FileFormat.PARQUET, partition=Record(), **sizes
    )
    file.spec_id = 0
    with table.table.transaction() as transaction:
        table.files.change(transaction, Delta(added=[file]))


def rewrite_in_reverse(table):
    """Compact with pyiceberg, which leaves the old delete files behind, as Spark does."""
    files = write_rows(table.open()[1].target, table.table.scan().to_arrow().sort_by([("offset", "descending")]))
    with table.table.transaction() as transaction, transaction.update_snapshot().overwrite() as swap:
        for one in table.files.live:
            swap.delete_data_file(one.file)
        swap.append_data_file(*files)


def test_only_snapshots_that_change_no_rows_are_labelled_replace(table):
    table.commit(table.put(1, a=1))
    table.commit(table.delete(2))
    table.commit(*(table.put(key, a=1) for key in range(20, 30)))
    summaries = [one.summary for one in table.table.snapshots()[-5:]]
    assert [one.operation.value for one in summaries] == ["append", "overwrite", "delete", "overwrite", "replace"]
    totals = [summaries[-1][f"total-{name}"] for name in ("records", "position-deletes", "data-files", "delete-files")]
    assert totals == ["41", "2", "4", "1"]


def test_a_row_can_be_deleted_by_the_commit_that_adds_it(table):
    table.stage([table.put(key, a=1) for key in range(40)], [table.put(1, a=2)])()
    assert len(table.files.deletes) == 1
    assert table.rows() == table.duckdb_rows() == {key: {"a": 1 + (key == 1)} for key in range(40)}


def test_a_stale_writer_commits_nothing(table):
    change = table.put(1, a=1)
    stale = table.stage([change])
    table.commit(change, table.put(1, a=2))
    with pytest.raises(RetryError):
        stale()
    assert table.rows() == LOADED | {1: {"a": 2}}


def test_positions_are_found_again_after_a_concurrent_compaction(table):
    table.commit(table.delete(0))
    commit = table.stage([table.put(1, a=1), table.delete(2)])
    rewrite_in_reverse(table)
    commit()
    assert table.rows() == table.duckdb_rows() == without(0, 2) | {1: {"a": 1}}
    assert len(table.files.deletes) == 1


@pytest.mark.parametrize("deletes", ["position", "copy-on-write"])
def test_a_concurrent_delete_file_for_several_data_files_is_honoured(table, deletes):
    table.deletes = deletes
    commit = table.stage([table.put(1, a=1)])
    delete_first_rows(table)
    commit()
    assert table.rows() == table.duckdb_rows() == without(0, 20) | {1: {"a": 1}}
    assert not any("foreign" in path for path in table.files.deletes)


def test_equality_deletes_stop_the_table_with_a_remedy(table):
    delete_first_rows(table, DataFileContent.EQUALITY_DELETES)
    with pytest.raises(InvalidError, match="rewrite the table's files"):
        table.commit(table.put(1, a=1))


def test_rows_move_between_the_partitions_of_a_users_field(table):
    table.table.update_spec().add_identity("b").commit()
    table.commit(*(table.put(key, b="new") for key in range(5)))
    table.commit(table.put(0, b="paid"), table.put(39, b=None))
    assert table.rows() == table.duckdb_rows()
    table.commit(table.put(1, a=1, b=SAME))
    moved = {key: {"b": "new"} for key in range(5)} | {0: {"b": "paid"}, 1: {"a": 1, "b": "new"}, 39: {}}
    assert table.rows() == table.duckdb_rows() == LOADED | moved
    assert len(table.table.scan("b = 'new'").to_arrow()) == 4


def test_the_delete_method_can_change_in_both_directions(table):
    for key, deletes in ((0, "position"), (20, "copy-on-write"), (1, "position")):
        table.deletes = deletes
        table.commit(table.delete(key))
        assert len(table.files.deletes) == (deletes == "position")
    assert table.rows() == without(0, 1, 20)


def test_only_files_and_row_groups_that_may_hold_a_changed_key_are_searched(table):
    set_property(table, "write.parquet.row-group-limit", "10")
    table.commit(*(table.put(key, a=0) for key in Random(1).sample(range(100, 200), 100)))
    with (
        patch.object(versions.KeySet, "contains", autospec=True, side_effect=versions.KeySet.contains) as search,
        patch.object(versions, "reading", wraps=versions.reading) as opening,
    ):
        table.commit(table.put(105, a=1), table.put(195, a=1))
    assert sum(len(call.args[1]) for call in search.mock_calls) == 20
    assert opening.call_count == 2, "the new file and one old one"


def test_many_changes_are_divided_evenly_among_tasks(table, monkeypatch):
    monkeypatch.setattr(mode, "_TASK_CHANGES_MAX", 100)
    with patch("raylog.tables.upserts.resolving.KeySet", wraps=versions.KeySet) as key_sets:
        table.stage([table.put(key, a=1) for key in range(400)], [table.put(key, a=1) for key in range(400, 450)])()
    assert table.tasks.started == 5
    assert max(len(call.args[0]) for call in key_sets.mock_calls) <= 100
    assert table.rows() == {key: {"a": 1} for key in range(450)}


def test_files_manifests_and_snapshots_stay_few(table):
    set_property(table, "history.expire.max-snapshot-age-ms", "0")
    for key in range(24):
        table.commit(table.put(key, a=SAME), table.put(100 + key, a=0))
        files = table.files
        assert len(files.deletes) <= len(files.live) <= 8
        assert len(files.entries) <= 9
    assert len(table.table.snapshots()) <= 3
    assert len(list(Path(table.table.location().removeprefix("file://")).rglob("*.parquet"))) <= 16
    assert table.rows() == LOADED | {100 + key: {"a": 0} for key in range(24)}
    assert all(len(table.table.scan(snapshot_id=one.snapshot_id).to_arrow()) for one in table.table.snapshots())


def test_merged_files_have_a_limited_number_of_cells(table, monkeypatch):
    monkeypatch.setattr(compaction, "_TARGET_CELLS", 50 * len(table.table.schema().columns))
    table.stage(*([table.put(key, a=0) for key in range(first, first + 10)] for first in range(40, 200, 10)))()
    assert 20 < max(one.file.record_count for one in table.files.live) <= 50
    assert len(table.rows()) == 200


def test_a_tag_keeps_its_files(table):
    table.deletes, tagged = "copy-on-write", table.table.current_snapshot().snapshot_id
    table.table.manage_snapshots().create_tag(tagged, "audit").commit()
    set_property(table, "history.expire.max-snapshot-age-ms", "0")
    for key in range(4):
        table.commit(table.delete(key))
    assert len(table.table.scan(snapshot_id=tagged).to_arrow()) == 40


def pass_hours(monkeypatch, table, hours):
    """Date the following snapshots so many hours after the table's current one, and return that time."""
    now_ms = table.table.current_snapshot().timestamp_ms + hours * 3_600_000
    monkeypatch.setattr("pyiceberg.table.snapshots.time", SimpleNamespace(time=lambda: now_ms / 1_000))
    return now_ms


def test_a_running_query_survives_the_first_commits_after_a_pause(table, monkeypatch):
    pass_hours(monkeypatch, table, 2)
    table.deletes, reader = "copy-on-write", table.table
    for key in range(2):
        table.commit(table.delete(key))
    assert len(reader.scan().to_arrow()) == 40


def test_an_idle_table_and_its_journal_lose_their_old_snapshots_and_files(table, monkeypatch):
    table.deletes = "copy-on-write"
    for key in range(5):
        table.commit(table.delete(key))
    for _ in range(5):
        table.tidy(pass_hours(monkeypatch, table, 14))
    for one, files in ((table.table, 2), (table.catalog.load_table(JOURNAL), 0)):
        assert len(one.snapshots()) <= 3
        assert len(list(Path(one.location().removeprefix("file://")).rglob("*.parquet"))) == files
    assert table.rows() == without(*range(5))
