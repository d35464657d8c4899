"""By default, a JSON field keeps its values in one column, for which the table's files are rewritten."""

import json
import signal
import subprocess
import sys
from concurrent.futures import Future
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest

pytest.importorskip("pyiceberg")

from pyiceberg.exceptions import BadRequestError
from pyiceberg.types import LongType, StringType

from raylog.model.errors import InvalidError, RetryError
from raylog.tables import rewriting
from raylog.tables.portions import write_records
from raylog.tables.retry import Retry
from raylog.tables.rows import slices
from raylog.tables.tasks import IN_PROCESS, CrashedError
from raylog.tables.upserts import parquet
from tests.harness.keyed_records import keyed
from tests.harness.tables import catch_up, offsets_in, open_tables, records
from tests.unit.tables.test_memory import measured
from tests.unit.tables.test_siblings import event, evidence, query

pytestmark = pytest.mark.long

ID = 2**53 + 1


def write(catalog, *commits, **settings):
    """Commit each list of values. Every record has a key of its own."""
    for values in commits:
        tables = open_tables(catalog, **settings)
        first = tables.offsets.get(0, 0)
        tables.add(keyed(*enumerate(values, first), first=first), {0: first + len(values)})


def table_of(catalog):
    return catalog.load_table("shop.orders")


def columns(catalog, **scan):
    rows = table_of(catalog).scan(**scan).to_arrow().sort_by("offset")
    return {name: rows[name].to_pylist() for name in rows.column_names[5:] if not name.startswith("_raylog")}


@pytest.mark.parametrize("mode", ["append", "upsert"])
def test_numbers_and_empties_stay_in_their_columns_at_any_depth(catalog, mode):
    def value(n, tags):
        return {"a": n, "b": {"n": n}, "c": [[n]], "d": [{"n": n, "tags": tags}, None], "e": {"f": tags}, "tags": tags}

    values = [value(10, []), dict.fromkeys(value(0, [])), value(-(2**53), []), value(99.5, ["red"]), value(1, [])]
    write(catalog, values[:2], values[2:3], values[3:4], values[4:], mode=mode)
    for row in values[0]["d"], *(one["d"] for one in values[2:]):
        row[0]["_other"] = None
    found = columns(catalog)
    assert found.pop("_other") == [None, "{}", None, None, None]
    assert found == {name: [one[name] for one in values] for name in values[0]}
    assert query(catalog, "SELECT sum(b.n), count(tags) FROM t WHERE a > 0") == [(110.5, 3)]
    assert not evidence(catalog, mode=mode)


def test_only_the_empties_that_have_a_column_leave_other(catalog):
    write(catalog, [{"n": 1, "a": [], "b": {}, "c": {"d": []}, "e": []}], [{"a": [1], "c": {"d": [], "n": 1}, "e": 1}])
    write(catalog, [{"a": [0.5], "c": {"d": ["x"]}}])
    found = columns(catalog)
    assert found["a"] == [[], [1], [0.5]]
    assert [one["d"] for one in found["c"]] == [[], [], ["x"]]
    assert found["_other"] == ['{"b":{},"e":[]}', None, None]


def test_the_slices_of_one_task_share_a_column(catalog, monkeypatch):
    monkeypatch.setattr(slices, "_SLICE_BYTES", 1)
    tables = open_tables(catalog)
    chunks = [(records([{"a": 1, "b": []}]), ""), (records([{"a": 0.5, "b": [1]}], first=1), "")]
    while not tables.adopt(written := write_records(tables.job([0]), chunks)):
        tables.discard(written)
    written.offsets = {0: 2}
    tables.commit([written], {})
    assert columns(catalog) == {"a": [1, 0.5], "_other": [None, None], "b": [[], [1]]}


@pytest.mark.parametrize("numbers", [([ID], [0.5]), ([1], [-ID, 0.5]), ([[1]], [[ID]], [[0.5]])])
def test_a_large_id_keeps_its_column(catalog, numbers):
    write(
        catalog,
        *([{"id": n, "a": at + at / 2} if at else {"id": n, "a": 0} for n in each] for at, each in enumerate(numbers)),
    )
    found = columns(catalog)
    assert found["id"][:-1] == [n for each in numbers for n in each][:-1]
    assert (found["a"][1], len(found)) == (1.5, 3)


def test_a_later_large_id_is_not_rounded(catalog):
    write(catalog, [{"a": 1}], [{"a": 0.5}], [{"a": ID}])
    assert columns(catalog) == {"a": [1, 0.5, None], "a_long": [None, None, ID]}


@pytest.mark.parametrize("settings", [{"siblings": "auto"}, {"siblings": "always"}, {"json": "double-numbers"}])
def test_options_prevent_a_rewrite_and_their_siblings_stay(catalog, settings):
    write(catalog, [{"a": 1, "b": 1, "c": []}])
    write(catalog, [{"a": 0.5, "b": "x", "c": [True]}], **settings)
    write(catalog, [{"a": 1.5, "b": 1.5}], [{"b": "y"}])
    found = columns(catalog)
    assert (found["a"], found["a_double"]) == ([1, None, None, None], [None, 0.5, 1.5, None])
    assert (found["b"], found["b_string"]) == ([1, None, 1.5, None], [None, "x", None, "y"])
    assert found["c"][0] is None


@pytest.mark.parametrize(
    ("declared", "expected"),
    [
        ({"type": "number"}, {"a": [1, 0.5]}),
        ({"anyOf": [{"type": "integer"}, {}]}, {"a": [1, None], "a_double": [None, 0.5]}),
    ],
)
def test_only_a_column_that_is_declared_as_integers_keeps_its_type(catalog, declared, expected):
    write(catalog, [{"a": 1}])
    write(catalog, [{"a": 0.5}], schema=json.dumps({"properties": {"a": declared}}))
    assert columns(catalog) == expected


def test_deleted_rows_stay_deleted(catalog):
    log = keyed((1, {"a": 1}), *((n, {"a": n}) for n in range(2, 10)), (1, None), (2, {"a": 0.5}), (3, {"a": 30}))
    for end in range(9, 13):
        catch_up(open_tables(catalog, mode="upsert"), log[:end])
    assert columns(catalog) == {"a": [4, 5, 6, 7, 8, 9, 0.5, 30]}


@pytest.mark.parametrize(("text", "sibling"), [("x", []), ("__debezium_unavailable_value", ["a_double"])])
def test_a_mirror_that_awaits_values_keeps_its_field_ids(catalog, text, sibling):
    commits = [event(a=1, b="x")], [event(a=2, b=text)], [event(a=0.5, b="x")]
    write(catalog, *commits, mode="upsert", transform="debezium")
    assert list(columns(catalog)) == ["a", "b", *sibling]


def test_a_users_columns_survive(catalog):
    write(catalog, [{"a": 1}])
    with table_of(catalog).update_schema() as change:
        change.update_column("a", doc="In euros").rename_column("a", "price")
        change.add_column("note", StringType()).add_column("b", LongType())
    table = table_of(catalog)
    rows = table.scan().to_arrow()
    table.overwrite(rows.set_column(6, "note", pa.array(["mine"])))
    write(catalog, [{"b": 1}], [{"a": 0.5, "b": 0.5}])
    assert columns(catalog) == {"price": [1, None, 0.5], "note": ["mine", None, None], "b": [None, 1, 0.5]}
    assert table_of(catalog).schema().find_field("price").doc == "In euros"


@pytest.mark.parametrize("obstacle", ["partition", "branch", "catalog"])
def test_a_column_that_cannot_be_replaced_gets_a_sibling(catalog, obstacle, monkeypatch):
    write(catalog, [{"a": 1}])
    table, commit = table_of(catalog), catalog.commit_table

    def refusing(table, requirements, updates):
        if any("raylog.rewrites" in getattr(one, "updates", ()) for one in updates):
            raise BadRequestError("no")
        return commit(table, requirements, updates)

    if obstacle == "partition":
        table.update_spec().add_identity("a").commit()
    elif obstacle == "branch":
        table.manage_snapshots().create_branch(table.metadata.current_snapshot_id, "audit").commit()
    else:
        monkeypatch.setattr(catalog, "commit_table", refusing)
    write(catalog, [{"a": 0.5}])
    assert columns(catalog) == {"a": [1, None], "a_double": [None, 0.5]}


@pytest.mark.parametrize("version", ["1", "2"])
def test_every_snapshot_is_consistent_and_a_rollback_keeps_the_values(catalog, monkeypatch, version):
    monkeypatch.setattr("raylog.tables.topic_table._PROPERTIES", {"format-version": version})
    log = records([{"a": 1, "b": []}, {"a": 0.5, "b": [1]}])
    catch_up(open_tables(catalog), log[:1])
    before = table_of(catalog).metadata.current_snapshot_id
    catch_up(open_tables(catalog), log)
    snapshots = table_of(catalog).snapshots()[-3:]
    assert [one.summary.operation.value for one in snapshots] == ["append", "replace", "append"]
    assert [columns(catalog, snapshot_id=one.snapshot_id)["a"] for one in snapshots] == [[1], [1], [1, 0.5]]
    table_of(catalog).manage_snapshots().set_current_snapshot(before).commit()
    catch_up(open_tables(catalog), log)
    assert columns(catalog) == {"a": [1, 0.5], "_other": [None, None], "b": [[], [1]]}


def test_a_rollback_rounds_no_id(catalog):
    write(catalog, [{"a": ID}])
    table = table_of(catalog)
    before = table.metadata.current_snapshot_id
    table.delete()
    write(catalog, [{"a": 0.5}])
    after = table_of(catalog).metadata.current_snapshot_id
    table_of(catalog).manage_snapshots().set_current_snapshot(before).commit()
    with pytest.raises(InvalidError, match="rows that its columns can no longer hold"):
        open_tables(catalog)
    table_of(catalog).manage_snapshots().set_current_snapshot(after).commit()
    write(catalog, [{"a": 1}])
    assert columns(catalog) == {"a": [0.5, 1]}


def test_files_from_before_a_rewrite_are_never_committed(catalog):
    write(catalog, [{"a": 1}])
    tables, other = open_tables(catalog), open_tables(catalog)
    early = write_records(tables.job([1]), [(records([{"a": 2}], partition=1), "")])
    tables.add(records([{"a": 0.5}], first=1), {0: 2})
    assert not tables.adopt(early)
    with pytest.raises(RetryError):
        tables.commit([early], {})
    with pytest.raises(RetryError):
        other.add(records([{"a": 2}], partition=1), {1: 1})


def test_a_retry_writes_its_earlier_parts_again(catalog):
    class CrashingTasks:
        width = 1

        def start(self, work):
            if len(work.args[1]) == 1:
                return IN_PROCESS.start(work)
            crashed = Future()
            crashed.set_exception(CrashedError("killed"))
            return crashed

    write(catalog, [{"a": 1}])
    write(catalog, [{"a": 2, "b": 1}, {"a": 0.5, "b": 1}], schema='{"properties": {"b": {"type": "string"}}}')
    assert Retry(open_tables(catalog), 1, CrashingTasks()).run(lambda: True)
    assert columns(catalog)["a"] == [1, 2, 0.5]
    assert not offsets_in(catalog, "orders_rejected")


KILLED = """
import os, signal, sys
from raylog.tables import rewriting
from raylog.tables.catalog import open_catalog
from tests.unit.tables.test_rewriting import write

catalog, _ = open_catalog(sys.argv[1], {})
owner = rewriting if sys.argv[2] == "write_beside" else catalog
step = getattr(owner, sys.argv[2])
setattr(owner, sys.argv[2], lambda *values: (step(*values), os.kill(os.getpid(), signal.SIGKILL)))
write(catalog, [{"a": 0.5}])
"""


@pytest.mark.parametrize(("step", "type_"), [("write_beside", int), ("commit_table", float)])
def test_a_killed_writer_leaves_a_whole_table(catalog, tmp_path, step, type_):
    write(catalog, [{"a": 1}], [{"a": 2}])
    ended = subprocess.run([sys.executable, "-c", KILLED, tmp_path, step], cwd=Path(__file__).parents[3], check=False)
    assert ended.returncode == -signal.SIGKILL
    assert [(n, type(n)) for n in columns(catalog)["a"]] == [(1, type_), (2, type_)]
    write(catalog, [{"a": 0.5}])
    assert columns(catalog) == {"a": [1, 2, 0.5]}
    assert offsets_in(catalog, "orders") == [(0, 0), (0, 1), (0, 2)]


def test_the_memory_of_a_rewrite_does_not_follow_the_size_of_a_file(catalog, monkeypatch):
    write(catalog, [{"a": 1, "text": "x"}], partitioning="none")
    table_of(catalog).transaction().set_properties({"write.parquet.page-row-limit": "1000"}).commit_transaction()
    tables, count, random = open_tables(catalog, partitioning="none"), 64_000, np.random.default_rng(1)
    texts = [random.bytes(500).hex() for _ in range(count)]
    rows = pa.table({"offset": np.arange(1, count + 1), "a": np.ones(count, np.int64), "text": texts})
    tables.main.append(tables.main.target.write(rows), {0: count + 1})
    monkeypatch.setattr(parquet, "_BATCH_BYTES", 1 << 20)
    monkeypatch.setattr(rewriting, "_PART_BYTES", 1 << 20)
    with measured() as peak:
        tables.add(records([{"a": 0.5}], first=count + 1), {0: count + 2})
    assert peak.size_bytes < rows.nbytes / 4
    assert query(catalog, "SELECT sum(a), sum(length(text)) FROM t") == [(count + 1.5, 1000 * count + 1)]
