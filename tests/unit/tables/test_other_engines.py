"""Raylog shares its tables with other engines, and with catalogs that have rules of their own."""

import pytest

pytest.importorskip("pyiceberg")

from pyiceberg.exceptions import BadRequestError
from pyiceberg.table.update import AddSchemaUpdate

from raylog.model.errors import InvalidError, RetryError
from raylog.tables.topic_table import TopicTable
from tests.harness.tables import offsets_in, open_tables, records

pytestmark = pytest.mark.long


@pytest.fixture
def tables(catalog):
    tables = open_tables(catalog)
    tables.add(records([{"a": 1}]), {0: 1})
    return tables


def load(catalog):
    return catalog.load_table(("shop", "orders"))


def test_files_are_reused_after_another_engines_commit(catalog, tables, tmp_path):
    load(catalog).delete("a == 1")
    tables.add(records([{"a": 2}], first=1), {0: 2})
    assert offsets_in(catalog, "orders") == [(0, 1)]
    assert len(list(tmp_path.rglob("*.parquet"))) == 2


def test_files_are_not_reused_under_another_partition_spec(catalog, tables):
    load(catalog).update_spec().add_identity("a").commit()
    load(catalog).delete("a == 1")
    with pytest.raises(RetryError):
        tables.add(records([{"a": 2}], first=1), {0: 2})


@pytest.mark.parametrize("is_from_earlier_release", [False, True])
def test_a_users_partition_field_is_kept(catalog, tables, is_from_earlier_release):
    load(catalog).update_spec().add_identity("a").add_field("offset", "bucket[4]", "shard").commit()
    for first, (unit, own) in enumerate({"day": ["timestamp_day"], "hour": ["timestamp_hour"], "none": []}.items(), 1):
        if is_from_earlier_release:
            load(catalog).transaction().remove_properties("raylog.partitioning").commit_transaction()
        open_tables(catalog, partitioning=unit).add(records([{"b": 1}], first=first), {0: first + 1})
        assert sorted(field.name for field in load(catalog).spec().fields) == ["a", "shard", *own]
    assert offsets_in(catalog, "orders") == [(0, offset) for offset in range(4)]


def test_an_overwrite_that_changes_rows_is_not_labelled_replace(catalog, tables):
    tables.add(records([{"a": 2}, {"a": 3}], first=1), {0: 3})
    tables.main.table.delete("a == 2")
    assert load(catalog).current_snapshot().summary.operation.value == "overwrite"


def test_format_version_3_is_refused_with_a_remedy(catalog, tables):
    table = load(catalog)
    table.metadata = table.metadata.model_copy(update={"format_version": 3})  # pyiceberg cannot write that version
    with pytest.raises(InvalidError, match=r"shop\.orders has Iceberg format version 3.*rename the table"):
        TopicTable(table)


def test_a_column_that_the_catalog_refuses_rejects_only_its_record(catalog, tables, monkeypatch):
    commit = catalog.commit_table

    def strict(table, requirements, updates):
        if any(isinstance(one, AddSchemaUpdate) and "odd" in one.schema_.column_names for one in updates):
            raise BadRequestError("invalid column name")
        return commit(table, requirements, updates)

    monkeypatch.setattr(catalog, "commit_table", strict)
    tables.add(records([{"b": 1}, {"odd": 1}, {"c": 1}], first=1), {0: 4})
    assert offsets_in(catalog, "orders") == [(0, 0), (0, 1), (0, 3)]
    assert offsets_in(catalog, "orders_rejected") == [(0, 2)]
