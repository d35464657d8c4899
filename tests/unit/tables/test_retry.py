"""A retry leaves each rejected record exactly once in one of the two tables."""

import json
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from itertools import count
from unittest.mock import patch

import pyarrow as pa
import pytest

from raylog.model.errors import RetryError
from raylog.tables import retry
from raylog.tables.portions import write_records
from raylog.tables.records import UNREADABLE_BATCH
from raylog.tables.reports import outcome_of
from raylog.tables.tasks import IN_PROCESS, CrashedError
from raylog.tables.upserts.deleting import delete
from raylog.tables.upserts.snapshots import Files
from tests.harness.keyed_records import keyed
from tests.harness.tables import FAR_AWAY_MS, offsets_in, open_tables, records

pytestmark = pytest.mark.long

STRICT = json.dumps({"properties": {"n": {"type": "integer"}}, "additionalProperties": False})
GOOD, FIXABLE, BAD = {"n": 1}, {"n": 2, "new": "field"}, b"<xml/>"


@pytest.fixture
def small_portions(monkeypatch):
    monkeypatch.setattr(retry, "_PORTION_RECORDS", 2)
    monkeypatch.setattr(retry, "_BATCH_RECORDS", 1)


def write_strictly(catalog, values, first=0, partition=0):
    tables = open_tables(catalog, schema=STRICT)
    tables.add(records(values, first=first, partition=partition), {partition: first + len(values)})


def retried(catalog, request=1, **settings):
    tables = open_tables(catalog, retry=str(request), **settings)
    assert tables.retry.run(lambda: True)
    return tables


def offsets(catalog):
    return [[offset for _, offset in offsets_in(catalog, name)] for name in ("orders", "orders_rejected")]


class Killed(BaseException):
    pass


@contextmanager
def killed_before(catalog, is_fatal):
    """Kill the writer before the first commit for whose table name ``is_fatal`` holds."""
    commit = catalog.commit_table

    def commit_or_die(table, *changes):
        if is_fatal(table.name()[-1]):
            raise Killed
        return commit(table, *changes)

    with patch.object(catalog, "commit_table", commit_or_die), suppress(Killed):
        yield


def test_records_that_now_fit_move_unchanged_and_the_report_follows(catalog):
    write_strictly(catalog, [GOOD, FIXABLE, BAD])
    write_strictly(catalog, [BAD, FIXABLE], first=1, partition=7)

    def report():
        tables = open_tables(catalog)
        return outcome_of(tables.main, tables.rejected)

    assert report().rejected_records == 4
    tables = retried(catalog)
    assert offsets_in(catalog, "orders") == [(0, 0), (0, 1), (7, 2)]
    assert offsets_in(catalog, "orders_rejected") == [(0, 2), (7, 1)]
    (row,) = tables.main.table.scan("partition = 7").to_arrow().to_pylist()
    (record,) = records([None], first=2, partition=7).drop_columns("value").to_pylist()
    assert row == {**record, "key": "key", **FIXABLE}
    assert (report().rejected_records, report().offsets) == (2, {0: 3, 7: 3})
    assert "JSON" in report().rejected_reason
    catalog.load_table(("shop", "orders_rejected")).delete()
    assert (report().rejected_records, report().rejected_reason) == (0, "")


def test_a_record_that_a_delete_file_removes_is_neither_counted_nor_retried(catalog):
    write_strictly(catalog, [FIXABLE] * 9 + [BAD])
    tables = open_tables(catalog)
    files = Files(tables.rejected.table)
    position = tables.rejected.table.scan().to_arrow()["offset"].to_pylist().index(0)
    delta = delete(tables.rejected.target, [(files.live[0], [[position]])], {}, copies=False)
    assert not delta.removed
    with tables.rejected.committing({}) as change:
        files.change(change, delta)
    assert outcome_of(tables.main, tables.rejected).rejected_records == 9
    tables = retried(catalog)
    assert offsets(catalog) == [list(range(1, 9)), [9]]
    assert outcome_of(tables.main, tables.rejected).rejected_records == 1


def test_each_request_is_served_once(catalog):
    write_strictly(catalog, [FIXABLE])
    retried(catalog, schema=STRICT)
    with patch.object(catalog, "commit_table", side_effect=AssertionError):
        retried(catalog)
        retried(catalog, 0)
    retried(catalog, 2**63 - 1)
    assert offsets(catalog) == [[0], []]


def test_a_crash_before_any_commit_leaves_each_record_once(open_catalog, tmp_path, small_portions):
    for survived in count():
        catalog, _ = open_catalog(str(tmp_path / str(survived)), {})
        write_strictly(catalog, [GOOD, FIXABLE, BAD, FIXABLE])
        commits = count()
        with killed_before(catalog, lambda _, commits=commits, survived=survived: next(commits) == survived):
            retried(catalog)
            break
        retried(catalog)
        assert offsets(catalog) == [[0, 1, 3], [2]]
    assert survived >= 6


@pytest.mark.parametrize("deletes", ["position", "copy-on-write"])
def test_a_crash_before_any_commit_leaves_each_key_its_latest_row(open_catalog, tmp_path, small_portions, deletes):
    settings = {"mode": "upsert", "deletes": deletes}
    changes = [(b"a", GOOD), (b"a", FIXABLE), (b"b", FIXABLE), (b"c", FIXABLE), (b"a", BAD), (b"c", None)]
    for survived in count():
        catalog, _ = open_catalog(str(tmp_path / str(survived)), {})
        open_tables(catalog, schema=STRICT, **settings).add(keyed(*changes), {0: 6})
        commits = count()
        with killed_before(catalog, lambda _, commits=commits, survived=survived: next(commits) == survived):
            retried(catalog, **settings)
            break
        open_tables(catalog, **settings).add(keyed((b"b", GOOD), first=6), {0: 7})
        retried(catalog, **settings)
        assert offsets(catalog) == [[1, 6], [4]]
    assert offsets(catalog) == [[1, 2], [4]]
    assert survived >= 6


def test_an_interrupted_move_is_completed_although_files_were_merged_and_the_request_withdrawn(catalog):
    write_strictly(catalog, [FIXABLE, BAD], first=900)
    with killed_before(catalog, lambda name: name == "orders_rejected"):
        retried(catalog)
    assert offsets(catalog) == [[900], [900, 901]]
    rejected = catalog.load_table(("shop", "orders_rejected"))
    rejected.overwrite(rejected.scan().to_arrow())
    retried(catalog, 0)
    assert offsets(catalog) == [[900], [901]]


def test_a_retry_waits_until_the_main_table_has_passed_the_rejected_records(catalog):
    write_strictly(catalog, [GOOD])
    with killed_before(catalog, lambda name: name == "orders"):
        write_strictly(catalog, [FIXABLE], first=1)
    tables = retried(catalog)
    assert offsets(catalog) == [[0], [1]]
    tables.add(records([FIXABLE], first=1), {0: 2})
    tables.retry.run(lambda: True)
    assert offsets(catalog) == [[0, 1], []]


@pytest.mark.parametrize("sees_the_other_commit", [False, True])
def test_only_one_of_two_writers_moves_a_record(catalog, sees_the_other_commit):
    write_strictly(catalog, [FIXABLE])
    open_tables(catalog).add(records([FIXABLE], first=1), {0: 2})
    late = open_tables(catalog, retry="1")
    retried(catalog)
    if sees_the_other_commit:
        late.main.table.refresh()
    with pytest.raises(RetryError):
        late.retry.run(lambda: True)
    assert offsets(catalog) == [[0, 1], []]


def test_a_stale_writer_does_not_reject_a_record_that_has_been_moved(catalog):
    write_strictly(catalog, [GOOD])
    stale, load = [catalog.load_table(("shop", "orders"))], catalog.load_table
    write_strictly(catalog, [FIXABLE], first=1)
    retried(catalog)
    with (
        patch.object(catalog, "load_table", lambda name: stale.pop() if stale else load(name)),
        pytest.raises(RetryError),
    ):
        write_strictly(catalog, [FIXABLE], first=1)
    assert offsets(catalog) == [[0, 1], []]


def test_a_large_file_is_retried_in_bounded_portions_over_several_rounds(catalog, monkeypatch):
    monkeypatch.setattr(retry, "_PORTION_BYTES", 20_000)
    monkeypatch.setattr(retry, "_BATCH_RECORDS", 1)
    write_strictly(catalog, [{"new": "x" * 10_000}, BAD * 1_700] * 9)
    with patch.object(retry, "_write_again", wraps=retry._write_again) as write:
        for hour in range(20):
            tables = open_tables(catalog, retry="1")
            if tables.retry.run(lambda: False):
                break
            tables.tidy(FAR_AWAY_MS // 10 + hour * 3_600_000)
    assert [len(call.args[1]) for call in write.call_args_list] == [2] * 9
    assert offsets(catalog) == [list(range(0, 18, 2)), list(range(1, 18, 2))]


def test_an_unreadable_batch_does_not_become_a_row(catalog):
    tables = open_tables(catalog, schema="bytes")
    tables.create_rejected()
    written = write_records(tables.job([0]), [(records([b"a raw batch"]), f"{UNREADABLE_BATCH} 0 to 0")])
    written.offsets = {0: 1}
    tables.commit([written], {})
    retried(catalog, schema="bytes")
    assert offsets(catalog) == [[], [0]]


def test_only_the_record_that_crashes_its_task_stays_rejected(catalog):
    class Crashing:
        def start(self, work):
            if 2 not in work.args[1]["offset"].to_pylist():
                return IN_PROCESS.start(work)
            future = Future()
            future.set_exception(CrashedError("killed"))
            return future

    write_strictly(catalog, [FIXABLE] * 4)
    retry.Retry(open_tables(catalog), 1, Crashing()).run(lambda: True)
    assert offsets(catalog) == [[0, 1, 3], [2]]


def test_a_retried_change_neither_overwrites_a_newer_row_nor_resurrects_a_deleted_key(catalog, small_portions):
    commits = [
        [("stale", GOOD), ("updated", FIXABLE), ("deleted", FIXABLE), ("gone", FIXABLE), ("gone", None)],
        [("updated", GOOD), ("deleted", None), ("stale", FIXABLE), ("new", FIXABLE)],
    ]
    for changes in commits:
        tables = open_tables(catalog, schema=STRICT, mode="upsert")
        (keys, values), first = zip(*changes, strict=True), tables.offsets.get(0, 0)
        tables.add(
            records(values, first=first).set_column(3, "key", pa.array(keys, pa.binary())), {0: first + len(keys)}
        )
    tables.tidy(FAR_AWAY_MS)
    rows = retried(catalog, mode="upsert").main.table.scan().to_arrow().to_pylist()
    assert sorted((row["key"], row["n"]) for row in rows) == [("new", 2), ("stale", 2), ("updated", 1)]
    assert offsets_in(catalog, "orders_rejected") == []
