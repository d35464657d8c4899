"""After a user's rollback, a table gets each record once, or stops with a remedy."""

import json
from contextlib import suppress
from pathlib import Path
from random import Random

import pyarrow as pa
import pytest

pytest.importorskip("pyiceberg")

from raylog.model.errors import InvalidError, RetryError
from raylog.tables import rollbacks, topic_table
from raylog.tables.topic_table import TopicTable
from tests.frozen.archive import thaw
from tests.harness.tables import FAR_AWAY_MS, catch_up, offsets_in, open_tables, records
from tests.harness.upserts import SAME, UpsertTable
from tests.unit.tables.test_retry import FIXABLE, GOOD, STRICT, killed_before, offsets, retried, write_strictly

pytestmark = pytest.mark.long

VALUES = [{"n": 0}, {"n": 1}, b"bad", {"n": 3}, None, {"n": 5}, b"bad", {"n": 7}]
LOG = records(VALUES).set_column(3, "key", pa.array([b"a", b"b", b"c", b"a", b"b", b"d", b"e", b"f"]))
ROWS = {"append": [0, 1, 3, 4, 5, 7], "upsert": [3, 5, 7]}


def load(catalog, name="orders"):
    return catalog.load_table(("shop", name))


def write(catalog, end, **settings):
    catch_up(open_tables(catalog, **settings), LOG[:end])
    return load(catalog).current_snapshot().snapshot_id


def make_current(catalog, snapshot_id, name="orders"):
    load(catalog, name).manage_snapshots().set_current_snapshot(snapshot_id).commit()


def commit_elsewhere(catalog):
    with load(catalog).transaction() as change, change.update_snapshot().fast_append():
        pass
    return load(catalog).current_snapshot().snapshot_id


def expire_elsewhere(catalog, name="orders", *, loses_log=False):
    table = load(catalog, name)
    old = {one.snapshot_id for one in table.snapshots()} - {ref.snapshot_id for ref in table.refs().values()}
    table.maintenance.expire_snapshots().by_ids(list(old)).commit()
    for entry in table.metadata.metadata_log if loses_log else ():
        Path(entry.metadata_file.removeprefix("file://")).unlink()


def set_offsets(catalog, offset):
    load(catalog).transaction().set_properties({"raylog.offsets": json.dumps({0: offset})}).commit_transaction()


def check_complete(catalog, mode="append"):
    write(catalog, 8, mode=mode)
    assert offsets(catalog) == [ROWS[mode], [2, 6]]


@pytest.mark.parametrize(("mode", "version"), [("append", "1"), ("append", "2"), ("upsert", "2")])
@pytest.mark.parametrize("then", [(), (commit_elsewhere,), (commit_elsewhere, commit_elsewhere, expire_elsewhere)])
def test_a_table_resumes_from_its_snapshots_offsets(catalog, monkeypatch, mode, version, then):
    monkeypatch.setitem(topic_table._PROPERTIES, "format-version", version)
    target, _ = write(catalog, 2, mode=mode), write(catalog, 6, mode=mode)
    make_current(catalog, target)
    for step in then:
        step(catalog)
    assert open_tables(catalog, mode=mode).offsets == {0: 2}
    check_complete(catalog, mode)


@pytest.mark.parametrize("loses_log", [False, True])
@pytest.mark.parametrize("is_tagged", [False, True])
def test_another_engines_commits_and_expiry_are_no_rollback(catalog, loses_log, is_tagged):
    first, last = write(catalog, 2), write(catalog, 6)
    if is_tagged:
        load(catalog).manage_snapshots().create_tag(first, "first").create_tag(last, "last").commit()
    commit_elsewhere(catalog)
    commit_elsewhere(catalog)
    expire_elsewhere(catalog, loses_log=loses_log)
    assert open_tables(catalog).offsets == {0: 6}
    check_complete(catalog)


def test_a_rollback_to_another_engines_snapshot_can_itself_be_undone(catalog):
    write(catalog, 2)
    target, last = commit_elsewhere(catalog), write(catalog, 6)
    make_current(catalog, target)
    assert open_tables(catalog).offsets == {0: 2}
    make_current(catalog, last)
    check_complete(catalog)


@pytest.mark.parametrize("mode", ROWS)
@pytest.mark.parametrize("sees_it", [False, True])
def test_a_rollback_during_a_round_ends_the_round(catalog, mode, sees_it):
    target, _ = write(catalog, 2, mode=mode), write(catalog, 6, mode=mode)
    tables = open_tables(catalog, mode=mode)
    make_current(catalog, target)
    if sees_it:  # as in the response to a commit of properties
        tables.main.table.refresh()
    with pytest.raises(RetryError):
        catch_up(tables, LOG)
    check_complete(catalog, mode)


@pytest.mark.parametrize("version", ["1", "2"])
def test_a_writer_from_before_the_rollback_keeps_the_offsets_right(catalog, monkeypatch, version):
    monkeypatch.setitem(topic_table._PROPERTIES, "format-version", version)
    target, sleeper = write(catalog, 2), open_tables(catalog)
    write(catalog, 6)
    make_current(catalog, target)
    with suppress(RetryError):
        sleeper.tidy(FAR_AWAY_MS)
    check_complete(catalog)


@pytest.mark.parametrize("resumed_to", [None, 2, 6])
def test_offsets_that_are_reset_by_hand_give_each_record_once(catalog, resumed_to):
    target, _ = write(catalog, 2), write(catalog, 6)
    make_current(catalog, target)
    if resumed_to:
        write(catalog, resumed_to)
    set_offsets(catalog, 2)
    check_complete(catalog)


def test_offsets_that_are_set_by_hand_can_skip_records(catalog):
    target, _ = write(catalog, 2), write(catalog, 6)
    make_current(catalog, target)
    set_offsets(catalog, 5)
    write(catalog, 8)
    assert offsets(catalog)[0] == [0, 1, 5, 7]


def test_a_table_stops_if_its_snapshots_offsets_are_unknown(catalog):
    write(catalog, 2)
    target = commit_elsewhere(catalog)
    load(catalog).manage_snapshots().create_tag(target, "audit").commit()
    last = write(catalog, 6)
    expire_elsewhere(catalog, loses_log=True)
    make_current(catalog, target)
    for _ in range(2):
        with pytest.raises(InvalidError, match=f"offsets .* are unknown: make snapshot {last} current again"):
            open_tables(catalog)
    set_offsets(catalog, 2)
    check_complete(catalog)


@pytest.mark.parametrize("case", ["plain", "killed", "both tables"])
def test_records_whose_retry_was_undone_are_retried_again(catalog, case):
    write_strictly(catalog, [GOOD, FIXABLE, b"bad"])
    target, rejected = (load(catalog, name).current_snapshot().snapshot_id for name in ("orders", "orders_rejected"))
    write_strictly(catalog, [FIXABLE], first=3)
    retried(catalog)
    make_current(catalog, target)
    if case == "killed":
        with killed_before(catalog, lambda name: name == "orders_rejected"):
            open_tables(catalog, schema=STRICT)
    if case == "both tables":
        make_current(catalog, rejected, "orders_rejected")
    write_strictly(catalog, [FIXABLE], first=3)
    assert offsets(catalog) == [[0], [1, 2, 3]]
    retried(catalog)
    assert offsets(catalog) == [[0, 1, 3], [2]]


def test_a_rollback_that_would_lose_or_repeat_retried_records_stops_the_table(catalog):
    write_strictly(catalog, [GOOD, FIXABLE])
    before = {name: load(catalog, name).current_snapshot().snapshot_id for name in ("orders_rejected", "orders")}
    retried(catalog)
    for name, target in before.items():
        last = load(catalog, name).current_snapshot().snapshot_id
        make_current(catalog, target, name)
        with pytest.raises(InvalidError, match=f"{name} was rolled back.*retr.*make snapshot {last} current again"):
            open_tables(catalog)
        make_current(catalog, last, name)
        expire_elsewhere(catalog, "orders_rejected")
    retried(catalog, 2)
    assert offsets(catalog) == [[0, 1], []]


def test_a_rollback_undoes_only_the_later_truncations_and_deletes(catalog):
    table = UpsertTable(catalog)
    late = table.put(1, partition=1, a=1)
    table.commit(table.truncate(), table.put(2, a=2, b="large"))
    target = table.table.current_snapshot().snapshot_id
    undone = [table.put(2, a=3, b=SAME), table.delete(2), table.truncate(), table.put(3, a=4)]
    table.commit(*undone)
    table.table.manage_snapshots().rollback_to_snapshot(target).commit()
    rollbacks.resume(TopicTable(table.table), None, lambda *_: "")
    table.commit(late, undone[0])
    assert table.rows() == {2: {"a": 3, "b": "large"}}
    table.commit(*undone[1:])
    assert table.rows() == {3: {"a": 4}}


def test_the_offsets_of_many_partitions_stay_out_of_the_metadata(catalog):
    tables, random, history = open_tables(catalog), Random(0), []
    for step in range(3):
        ends = {partition: step * 10**9 + random.randrange(10**9) for partition in range(5_000)}
        tables.add(records([{}], first=step), ends)
        history.append((load(catalog).current_snapshot(), ends))
    assert all(len(one.model_dump_json()) < 1_500 for one in load(catalog).snapshots())
    open_tables(catalog).tidy(FAR_AWAY_MS)
    make_current(catalog, history[1][0].snapshot_id)
    assert open_tables(catalog).offsets == history[1][1]
    assert offsets_in(catalog, "orders") == [(0, 0), (0, 1)]


@pytest.mark.parametrize("mode", ROWS)
@pytest.mark.parametrize("offset", [1, 2, 4, 7])
def test_a_rollback_of_a_table_that_two_releases_wrote_in_turns(open_catalog, tmp_path, monkeypatch, mode, offset):
    """Each catalog continues the history of the one before, in which f05950d1 and ced7c9f3 took turns. The snapshot at
    offset 2 and the one after offset 4 are ced7c9f3's. The last has a rollback whose offsets were set by hand."""
    name = f"turns-{mode}-{offset}"
    target = thaw("released-tables", tmp_path, monkeypatch)["targets"][name]
    catalog, _ = open_catalog(str(tmp_path / name), {})
    if target is not None:
        make_current(catalog, target)
    assert open_tables(catalog, mode=mode).offsets == {0: offset}
    check_complete(catalog, mode)
