"""How a topic's settings and rejected records affect its upsert table."""

import pytest

from raylog.model.errors import InvalidError
from raylog.tables.topic_tables import TopicTables
from tests.harness.keyed_records import keyed
from tests.harness.tables import FAR_AWAY_MS, offsets_in, open_tables
from tests.harness.upserts import JOURNAL, MAIN

pytestmark = pytest.mark.long
RECORDS = keyed((b"x", b'{"a": 1}'), (b"y", b'{"a": 1}'), (b"x", b'{"a": 2.5, "b": [{"c": 1}]}'), (b"y", None))
OFFSETS = {"append": [(0, 0), (0, 1), (0, 2), (0, 3)], "upsert": [(0, 2)]}


def written(catalog, **settings) -> TopicTables:
    tables = open_tables(catalog, **{"mode": "upsert", **settings})
    tables.add(RECORDS, {0: 4})
    return tables


@pytest.mark.parametrize("schema", ["bytes", "json"])
def test_live_rows_are_neither_partitioned_nor_expired_by_time(catalog, schema):
    written(catalog, schema=schema, partitioning="hour", **{"retention.ms": "0"}).tidy(FAR_AWAY_MS)
    assert offsets_in(catalog, "orders") == [(0, 2)]
    assert catalog.load_table(MAIN).spec().is_unpartitioned()


@pytest.mark.parametrize(("mode", "other"), [("append", "upsert"), ("upsert", "append")])
def test_the_mode_can_change_only_while_the_table_is_empty(catalog, mode, other):
    open_tables(catalog, mode=other)
    written(catalog, mode=mode)
    with pytest.raises(InvalidError, match=f"mode={mode}: restore that setting, or rename the table"):
        open_tables(catalog, mode=other)
    assert offsets_in(catalog, "orders") == OFFSETS[mode]
    catalog.rename_table(MAIN, ("shop", "before"))
    written(catalog, mode=other).tidy(FAR_AWAY_MS)
    assert offsets_in(catalog, "orders") == OFFSETS[other]
    assert offsets_in(catalog, "before") == OFFSETS[mode]


def test_the_decoding_of_keys_can_change_only_while_the_table_has_no_rows(catalog):
    open_tables(catalog, mode="upsert", transform="debezium")
    written(catalog)
    with pytest.raises(InvalidError, match="transform=none, without a registry: restore those settings"):
        open_tables(catalog, mode="upsert", transform="debezium")


def test_a_new_table_gets_an_empty_journal(catalog):
    written(catalog)
    catalog.drop_table(MAIN)
    open_tables(catalog, mode="upsert")
    assert not offsets_in(catalog, JOURNAL[1])


def test_deletes_are_remembered_for_a_day_and_while_the_table_is_behind(catalog):
    tables = written(catalog)
    tables.tidy(tables.main.table.metadata.last_updated_ms + 23 * 3_600_000)
    tables.tidy(FAR_AWAY_MS, is_behind=True)
    assert offsets_in(catalog, JOURNAL[1]) == [(0, 3)]
    tables.tidy(2 * FAR_AWAY_MS)
    assert not offsets_in(catalog, JOURNAL[1])


def test_a_retry_updates_a_stale_row_but_restores_no_deleted_one(catalog):
    tables = open_tables(catalog, mode="upsert")
    tables.add(keyed((b"x", b"{}"), (b"x", b"bad"), (b"y", b"bad"), (b"y", None), (None, b"{}")), {0: 5})
    tables.tidy(FAR_AWAY_MS)
    assert offsets_in(catalog, "orders") == [(0, 0)]
    open_tables(catalog, mode="upsert", schema="text", retry="1").retry.run(lambda: True)
    assert offsets_in(catalog, "orders") == [(0, 1)]
    assert offsets_in(catalog, "orders_rejected") == [(0, 4)], "a record without a key stays rejected"
