"""For any sequence of schemas that the registry accepts, split over commits and parallel tasks in any way, every record
reaches the table and can be told from a different record."""

from itertools import pairwise
from random import Random

import pyarrow as pa
import pytest

pytest.importorskip("pyiceberg")

from raylog.model.settings.topic_config import effective
from raylog.tables.portions import write_records
from raylog.tables.records import next_offsets
from raylog.tables.rows.column_names import column_name
from raylog.tables.rows.columns import Columns
from raylog.tables.rows.layout import Layout
from raylog.tables.topic_tables import TopicTables
from raylog.values.writer_groups import by_writer, decoded
from tests.harness.json_values import json_history
from tests.harness.schema_histories import Schemas, avro_history, protobuf_history
from tests.harness.tables import OWNER, duckdb_with_iceberg, records

pytestmark = pytest.mark.long


def mixed_history(rng, schemas):
    return [sample for history in HISTORIES if history is not mixed_history for sample in history(rng, schemas)]


HISTORIES = [avro_history, protobuf_history, json_history, mixed_history]


def pieces(rng, items, most):
    cuts = sorted(rng.sample(range(1, len(items)), min(rng.randrange(most), len(items) - 1)))
    return [items[start:end] for start, end in pairwise([0, *cuts, len(items)])]


def produced(rng, history, schemas):
    """Return the samples in the order of their schemas, or with old and new writers interleaved."""
    samples = list(history(rng, schemas))
    runs = pieces(rng, samples, rng.choice([1, 6, len(samples)]))
    return [sample for run in rng.sample(runs, len(runs)) for sample in run]


def content(value):
    """Leave out null fields, so that a column that was added between two rows does not tell them apart."""
    if isinstance(value, dict):
        return {name: content(one) for name, one in value.items() if one is not None}
    return [content(one) for one in value] if isinstance(value, list | tuple) else value


def check_rows(samples, rows, *, has_all_columns=True):
    assert [row["offset"] for row in rows] == list(range(len(samples)))
    values, tracers = {}, {}
    for sample, row in zip(samples, rows, strict=True):
        text = repr(content({**row, "offset": None, "timestamp": None}))
        assert values.setdefault((sample.version, text), sample.value) == sample.value, text
        assert [one for one in sample.texts if one not in text] == [], text
        if sample.tracer and has_all_columns:
            (column,) = (name for name, value in row.items() if value == sample.tracer)
            assert tracers.setdefault(sample.tracer, column) == column


@pytest.mark.parametrize("history", HISTORIES)
@pytest.mark.parametrize("seed", range(8))
@pytest.mark.parametrize("lowers_names", [False, True])
def test_every_record_becomes_a_distinct_row(history, seed, lowers_names, monkeypatch):
    rng, schemas = Random(seed), Schemas()
    if is_narrow := seed % 4 == 3:
        monkeypatch.setattr("raylog.values.column_types.FIELDS_MAX", rng.randrange(12))
    samples = produced(rng, history, schemas)
    columns = Columns("registry", schemas.registry, lowers_names=lowers_names)
    layout, rows = Layout.of(columns.first), []
    for piece in pieces(rng, records([sample.value for sample in samples]), 6):
        made, rejected, layout = columns.rows(piece, layout)
        assert rejected["reason"].to_pylist() == []
        assert columns.rows(piece, layout).layout == layout, "a repeated task needs no further change"
        made.validate(full=True)
        rows += made.to_pylist()
    check_rows(samples, rows, has_all_columns=not is_narrow)
    if lowers_names:
        assert [one.name for one in layout.root.walk() if one.name != one.name.lower()] == []


@pytest.mark.parametrize("history", HISTORIES)
@pytest.mark.parametrize(("seed", "names"), [(100, "keep"), (101, "lower")])
def test_every_record_reaches_an_iceberg_table(history, seed, names, catalog):
    rng, schemas = Random(seed), Schemas()
    samples = produced(rng, history, schemas)
    settings = effective(
        {"raylog.table.schema": "registry", "raylog.table.partitioning": "none", "raylog.table.column.names": names}
    )
    for commit in pieces(rng, records([sample.value for sample in samples]), 3):
        tables = TopicTables(catalog, ("shop",), "orders", OWNER, settings, schemas.registry)
        stale, results = tables.job([0]), []
        for task in pieces(rng, commit, 3):
            chunks = [(chunk, "") for chunk in pieces(rng, task, 2)]
            written, is_fresh = write_records(stale, chunks), False
            while True:
                if tables.may_rewrite(written) and results:
                    tables.commit(results, {})
                    results = []
                if tables.adopt(written):
                    break
                assert not is_fresh or tables.is_outdated(written), "only a rewrite repeats a task with a new job"
                written, is_fresh = write_records(tables.job([0]), chunks), True
            assert not written.rejected_reason
            assert all(change.after[1] == change.layout for change in written.changes), "the layout is stored whole"
            written.offsets = next_offsets(task)
            results.append(written)
        tables.commit(results, {})
    table = catalog.load_table(("shop", "orders"))
    assert len(table.scan().to_arrow()) == len(samples)
    with duckdb_with_iceberg() as duckdb:  # pyiceberg reads a null list of structs as an empty one
        found = duckdb.sql('FROM iceberg_scan(?) ORDER BY "offset"', params=[table.metadata_location])
        check_rows(samples, found.to_arrow_table().to_pylist())


@pytest.mark.parametrize("history", [avro_history, protobuf_history])
@pytest.mark.parametrize("seed", range(4))
def test_the_columns_of_a_table_without_identities_are_filled_as_before(history, seed):
    """Up to version 0.3, a table had the columns and values that a dataset still has."""
    schemas = Schemas()
    values = pa.array([sample.value for sample in history(Random(seed), schemas)])
    columns = Columns("registry", schemas.registry)
    for group in by_writer(values, schemas.registry.schema_of)[0]:
        (positions, before), _ = decoded(group)
        if "fixed_size_binary[0]" in str(before.type):
            continue  # Parquet has no such type, so no table has it
        old = [field.with_name(column_name(field.name)) for field in before.type]
        layout = Layout.of(pa.schema([*columns.first, *old]))
        rows = columns.rows(records(values.take(positions).to_pylist()), layout).rows
        for field, expected in zip(old, before.flatten(), strict=True):
            assert repr(rows[field.name].cast(field.type).to_pylist()) == repr(expected.to_pylist())
