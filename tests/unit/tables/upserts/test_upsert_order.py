"""An upsert table ends with the same rows, however its changes are divided among tasks and commits."""

from unittest.mock import patch

import pyarrow as pa
import pytest
from pyiceberg.types import LongType, StringType

from raylog.tables.upserts import inheritance, resolving
from tests.harness.tables import FAR_AWAY_MS
from tests.harness.upserts import JOURNAL, SAME, UpsertTable

pytestmark = pytest.mark.long


@pytest.fixture
def table(catalog):
    return UpsertTable(catalog)


def test_offsets_order_a_partition_even_if_its_clock_goes_back(table):
    table.commit(table.put(1, a=1) | {"timestamp": 99}, table.put(2, a=1))
    table.commit(table.put(1, a=2), table.put(2, a=2) | {"timestamp": None})
    assert table.rows() == {1: {"a": 2}, 2: {"a": 2}}


def test_changes_in_a_keys_old_partition_lose_although_they_are_read_later(table):
    old = [table.put(0, 1, a=1), table.put(1, 1, a=1), table.put(2, 1, a=1), table.delete(3, 1)]
    table.commit(table.put(1, 0, a=2), table.delete(2, 0), table.put(3, 0, a=2))
    table.commit(*old)
    assert table.rows() == {0: {"a": 1}, 1: {"a": 2}, 3: {"a": 2}}


def test_a_superseded_delete_does_not_return_after_its_key_has_moved(table):
    table.commit(table.delete(1, 0) | {"timestamp": 99})
    for number, partition in enumerate((0, 1, 1)):
        table.commit(table.put(1, partition, a=number))
    assert table.rows() == {1: {"a": 2}}


def test_the_later_commit_wins_between_equal_timestamps(table):
    table.commit(table.put(1, 1, a=1) | {"timestamp": 5})
    table.commit(table.put(1, 0, a=2) | {"timestamp": 5})
    assert table.rows() == {1: {"a": 2}}


def test_a_retried_change_applies_once_and_only_if_it_is_the_latest(table):
    table.commit(table.put(3, a=0, b="large"))
    rejected = [table.put(1, a=1), table.put(2, a=1), table.put(3, a=1, b=SAME), table.put(4, a=1)]
    table.commit(table.put(1, a=2), table.delete(2))
    for _ in range(2):
        table.commit(*rejected)
        assert table.rows() == {1: {"a": 2}, 3: {"a": 1, "b": "large"}, 4: {"a": 1}}


def test_a_truncation_also_removes_older_changes_that_are_read_later(table):
    table.commit(table.put(1, 0, a=1), table.put(2, 1, a=1))
    late, truncation = table.put(3, 2, a=1), table.truncate(0)
    table.commit(table.put(4, 1, a=1))
    table.commit(truncation)
    table.commit(late, table.put(5, 2, a=1))
    assert table.rows().keys() == {4, 5}


def test_unavailable_values_come_from_the_table_another_task_or_the_same_task(table):
    table.commit(*(table.put(key, b="table", c="table") for key in range(5)))
    first = [table.put(1, b="other task", c=SAME), table.put(3, b=None, c=SAME), table.delete(4)]
    second = [table.put(2, b="same task", c="same task"), *(table.put(key, b=SAME, c=SAME) for key in range(5))]
    table.stage(first, second)()
    assert table.rows() == {
        0: {"b": "table", "c": "table"},
        1: {"b": "other task", "c": "table"},
        2: {"b": "same task", "c": "same task"},
        3: {"c": "table"},
        4: {},
    }
    assert not table.catalog.load_table(JOURNAL).scan().count()


@pytest.mark.parametrize("order", [(0, 1, 2), (2, 1, 0), (1, 0, 2)])
def test_a_value_follows_its_row_through_key_changes(table, order):
    table.commit(table.put(0, 0, b="outdated"))
    logs = [
        [table.put(0, 0, b="large"), table.delete(0, 0, new_key=1), table.delete(0, 0)],
        [table.put(1, 1, old_key=0, b=SAME), table.delete(1, 1, new_key=2), table.delete(1, 1)],
        [table.put(2, 2, old_key=1, b=SAME), table.put(2, 2, a=1, b=SAME)],
    ]
    logs[0].append(table.put(0, 0, b="another row"))
    for partition in order:
        table.commit(*logs[partition])
    assert table.rows() == {0: {"b": "another row"}, 2: {"a": 1, "b": "large"}}


def test_a_row_is_kept_for_a_key_change_in_its_keys_old_partition(table):
    table.commit(table.put(1, 0, b="large"))
    late = [table.delete(1, 0, new_key=2), table.put(2, 0, old_key=1, b=SAME)]
    table.commit(table.put(1, 1, b="another row"))
    table.commit(*late)
    assert table.rows() == {1: {"b": "another row"}, 2: {"b": "large"}}


def test_an_update_does_not_follow_the_key_changes_of_other_rows(table):
    table.commit(*(table.put(key, b=str(key)) for key in range(30)))
    shift = []
    for key in reversed(range(30)):
        shift += table.delete(key, new_key=key + 1), table.put(key + 1, old_key=key, b=SAME)
    table.commit(*shift)
    with patch.object(resolving, "KeySet", wraps=resolving.KeySet) as searches:
        table.commit(table.put(15, b=SAME))
    assert searches.call_count == 3
    assert table.rows() == {key + 1: {"b": str(key)} for key in range(30)}


def test_a_key_change_does_not_inherit_from_a_row_whose_truncation_is_read_later(table):
    first, late = table.put(2, b="truncated"), table.truncate(1)
    table.commit(first, table.put(1, b="large"), table.delete(1, new_key=2), table.put(2, old_key=1, b=SAME))
    table.commit(late)
    assert table.rows() == {2: {"b": "large"}}


def test_a_provisional_value_is_corrected_and_outlives_the_journal(table):
    table.commit(table.put(1, 0, b="outdated"))
    late = table.put(1, 0, b="large")
    table.commit(table.put(1, 1, a=1, b=SAME))
    table.commit(late)
    table.tidy(FAR_AWAY_MS)
    assert not table.catalog.load_table(JOURNAL).scan().count()
    table.commit(table.put(1, 1, a=2, b=SAME))
    assert table.rows() == {1: {"a": 2, "b": "large"}}


def test_a_busy_key_does_not_fill_the_journal(table, monkeypatch):
    monkeypatch.setattr(inheritance, "_PROVISIONAL_VERSIONS_MAX", 3)
    table.commit(table.put(1, 0, b="large"))
    for number in range(5):
        table.commit(table.put(1, 1, a=number, b=SAME))
    assert table.catalog.load_table(JOURNAL).scan().count() == 3
    assert table.rows() == {1: {"a": 4, "b": "large"}}


def test_large_values_are_inherited_a_few_at_a_time(table, monkeypatch):
    monkeypatch.setattr(resolving, "_FETCH_BYTES", 25_000)
    table.commit(*(table.put(key, b=str(key) * 10_000) for key in range(8)))
    table.commit(*(table.put(key, a=1, b=SAME) for key in range(8)))
    assert [one.file.record_count for one in table.files.live] == [2] * 4
    assert table.rows() == {key: {"a": 1, "b": str(key) * 10_000} for key in range(8)}


def test_values_survive_schema_changes_in_inherited_and_rewritten_rows(table):
    table.deletes = "copy-on-write"
    item = pa.struct([("n", pa.int32())])
    nested = pa.schema({"line items": pa.list_(item), "tags": pa.map_(pa.string(), item), "id": pa.uuid()})
    table.table.update_schema().union_by_name(nested).commit()
    values = {"a": 1, "b": "renamed", "c": "dropped", "line items": [{"n": 1}, None], "tags": [("x", {"n": 2})]}
    table.commit(*(table.put(key, **values) for key in range(3)), table.delete(2, new_key=3))
    with table.table.update_schema() as schema:
        schema.update_column("a", LongType()).rename_column("b", "d").delete_column("c")
        schema.add_column(("line items", "m"), LongType())
    table.table.update_schema().add_column("c", StringType()).commit()
    same = dict.fromkeys(["a", "c", "d", "line items", "tags"], SAME)
    table.commit(table.put(1, **same), table.put(3, old_key=2, **same))
    row = {"a": 1, "d": "renamed", "line items": [{"n": 1, "m": None}, None], "tags": [("x", {"n": 2})]}
    assert table.rows() == table.duckdb_rows() == {0: row, 1: row, 3: row}
