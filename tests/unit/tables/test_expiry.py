"""Expired rows leave the bucket, and whatever a remaining snapshot needs stays."""

import time
from pathlib import Path

import pytest
import time_machine

pytest.importorskip("pyiceberg")

from raylog.tables import maintenance
from tests.harness.tables import open_tables, records
from tests.unit.tables.test_rollbacks import commit_elsewhere, expire_elsewhere, load, make_current

pytestmark = pytest.mark.long

FSSPEC = {"py-io-impl": "pyiceberg.io.fsspec.FsspecFileIO"}
EXPIRING = {"retention.ms": "1"}


@pytest.fixture
def catalog(open_catalog, tmp_path):
    """A catalog that chooses its tables' locations, so that no listing can help."""
    return open_catalog(str(tmp_path), {"warehouse": str(tmp_path)})[0]


@pytest.fixture
def clock():
    with time_machine.travel(time.time()) as traveller:
        yield traveller


def pass_days(catalog, clock, days=3, **settings):
    for _ in range(days):
        clock.shift(86_400)
        open_tables(catalog, **settings).tidy(int(time.time() * 1000))


def add(catalog, *values, **settings):
    tables = open_tables(catalog, **settings)
    first = tables.offsets.get(0, 0)
    tables.add(records(values, first=first), {0: first + len(values)})
    return load(catalog).current_snapshot().snapshot_id


def check_files(catalog, tmp_path):
    """Check that the bucket has exactly the files that the remaining snapshots need."""
    tables = map(catalog.load_table, catalog.list_tables("shop"))
    needed = {Path(path.removeprefix("file://")) for table in tables for path in maintenance._referenced_files(table)}
    assert {path for path in tmp_path.rglob("*") if path.is_file() and path.name != "catalog.db"} == needed


@pytest.mark.parametrize("properties", [{}, FSSPEC], ids=["arrow", "fsspec"])
def test_expired_rows_leave_the_bucket_of_a_quiet_topic(open_catalog, tmp_path, clock, properties):
    catalog, _ = open_catalog(str(tmp_path), {"warehouse": str(tmp_path), **properties})
    open_tables(catalog).add(records([{}, b"bad"]), dict.fromkeys(range(500), 2))
    pass_days(catalog, clock, 2, **EXPIRING)
    assert not list(tmp_path.rglob("*.parquet"))
    check_files(catalog, tmp_path)


def test_merged_files_leave_the_bucket(catalog, tmp_path, clock):
    for _ in range(8):
        add(catalog, {})
    pass_days(catalog, clock, 2)
    assert len(list(tmp_path.rglob("*.parquet"))) == 1
    check_files(catalog, tmp_path)


def test_replaced_rows_and_old_deletes_leave_the_bucket(catalog, tmp_path, clock):
    for value in ({}, {}, None):
        add(catalog, value, mode="upsert")
    pass_days(catalog, clock, 4, mode="upsert")
    assert not list(tmp_path.rglob("*.parquet"))
    check_files(catalog, tmp_path)


@pytest.mark.parametrize("kind", ["create_tag", "create_branch"])
def test_a_tag_or_branch_keeps_only_its_own_files(catalog, tmp_path, clock, kind):
    _, kept, _ = (add(catalog, {}) for _ in range(3))
    getattr(load(catalog).manage_snapshots(), kind)(kept, "audit").commit()
    pass_days(catalog, clock, **EXPIRING)
    assert len(load(catalog).scan(snapshot_id=kept).to_arrow()) == len(list(tmp_path.rglob("*.parquet"))) == 2
    check_files(catalog, tmp_path)


def test_a_rollback_keeps_the_files_that_it_restores(catalog, tmp_path, clock):
    target, _ = add(catalog, {}), add(catalog, {})
    load(catalog).delete()
    make_current(catalog, target)
    pass_days(catalog, clock)
    assert len(load(catalog).scan().to_arrow()) == 1
    check_files(catalog, tmp_path)


def test_a_file_that_another_engine_adds_again_stays(catalog, tmp_path, clock):
    add(catalog, {})
    (task,) = load(catalog).scan().plan_files()
    load(catalog).delete()
    add(catalog, {})
    clock.shift(86_400)
    commit_elsewhere(catalog)
    with load(catalog).transaction() as change, change.update_snapshot().fast_append() as snapshot:
        snapshot.append_data_file(task.file)
    add(catalog, {})
    assert len(load(catalog).scan().to_arrow()) == 3
    check_files(catalog, tmp_path)


@pytest.mark.parametrize("loses_log", [False, True])
def test_files_leave_after_another_engine_has_expired_their_snapshots(catalog, tmp_path, clock, loses_log):
    add(catalog, {})
    load(catalog).delete()
    if not loses_log:  # the snapshot that removed the file then expires too
        commit_elsewhere(catalog)
    expire_elsewhere(catalog, loses_log=loses_log)
    pass_days(catalog, clock)
    assert not list(tmp_path.rglob("*.parquet"))


@pytest.mark.parametrize("properties", [{}, FSSPEC], ids=["arrow", "fsspec"])
@pytest.mark.parametrize("is_enabled", [False, True])
def test_gc_enabled_governs_expired_and_orphan_files(open_catalog, tmp_path, clock, properties, is_enabled):
    catalog, _ = open_catalog(str(tmp_path), properties)
    add(catalog, {})
    next(tmp_path.rglob("*.parquet")).with_name("orphan.parquet").touch()
    load(catalog).transaction().set_properties({"gc.enabled": str(is_enabled)}).commit_transaction()
    pass_days(catalog, clock, 4, **EXPIRING)
    assert len(list(tmp_path.rglob("*.parquet"))) == (0 if is_enabled else 2)
    if is_enabled:
        check_files(catalog, tmp_path)


def test_the_minimum_of_snapshots_stays(catalog, tmp_path, clock):
    add(catalog, {})
    load(catalog).transaction().set_properties({"history.expire.min-snapshots-to-keep": "4"}).commit_transaction()
    pass_days(catalog, clock, 5)
    assert len(load(catalog).snapshots()) == 4
    check_files(catalog, tmp_path)


def test_a_running_query_survives_the_first_commits_after_a_pause(catalog, clock):
    add(catalog, {})
    reader = load(catalog)
    pass_days(catalog, clock, 1, **EXPIRING)
    add(catalog, {})
    assert len(reader.scan().to_arrow()) == 1
