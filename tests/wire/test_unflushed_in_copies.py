"""A backup, branch or restored topic has every acknowledged record, or its command fails."""

from datetime import UTC, datetime, timedelta

import pytest
from confluent_kafka import Producer

from raylog.cli.main import run
from raylog.model.errors import InvalidError
from raylog.storage import common_moment
from raylog.storage.stores.local_store import LocalStore
from tests.harness import transactions
from tests.harness.cluster import PATIENCE_S
from tests.harness.load import until
from tests.harness.steady_producer import read_all
from tests.wire.test_restore import seldom_flushed

pytestmark = pytest.mark.long

RECORDS = [b"first", b"last"]
SILENT = "neither responded nor recorded a clean stop"
KINDS = pytest.mark.parametrize("kind", ["backup", "branch"])
TIMES = pytest.mark.parametrize("is_past", [False, True], ids=["present", "past"])


def filled(cluster, config=()):
    cluster.create_topic("orders", 1, dict(config))
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for record in RECORDS:
        producer.produce("orders", record)
    assert producer.flush(PATIENCE_S) == 0
    return cluster


@pytest.fixture
def cluster(make_cluster, tmp_path):
    """A cluster with records in a WAL that is flushed only on request."""
    return filled(make_cluster(wal=seldom_flushed(tmp_path), default_wal="file", leaders_per_class=1))


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(common_moment, "PATIENCE_S", 0.5)


@pytest.fixture
def copy(tmp_path):
    def run_command(kind, source, at=None, *options, to="copy"):
        target = str(tmp_path / to)
        if kind == "branch":
            return run(["branch", "create", source, target, *(["--at", at] if at else []), *options])
        return run(["store", "copy", "--from", source, "--to", target, *(["--until", at] if at else []), *options])

    return run_command


@pytest.fixture
def copied(make_cluster, tmp_path):
    def records():
        served = make_cluster(tmp_path / "served", store_url=(tmp_path / "copy").as_uri(), default_wal="file")
        return read_all(served.bootstrap, "orders", [0])[0]

    return records


def passed_time():
    """Return a whole second that is later than everything so far, once it has passed."""
    then = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=2)
    until(lambda: datetime.now(UTC) > then, "that second has come")
    return then.isoformat()


@KINDS
@TIMES
def test_a_crashed_cluster_is_copied_only_on_request(cluster, impatient, copy, copied, capsys, tmp_path, kind, is_past):
    at = passed_time() if is_past else None
    with cluster.without_leaders(cluster.leader_ids):
        assert copy(kind, cluster.store_url, at) == 1
        said = " ".join(capsys.readouterr().err.split())
        assert SILENT in said and "--at-once" in said
        assert not [path for path in (tmp_path / "copy").rglob("*") if path.is_file()]
        assert copy(kind, cluster.store_url, at, "--at-once") == 0
    assert copied() == []


@KINDS
@TIMES
def test_a_cleanly_stopped_cluster_is_copied_whole(cluster, impatient, copy, copied, capsys, kind, is_past):
    cluster.stop()
    assert copy(kind, cluster.store_url, passed_time() if is_past else None) == 0
    assert "did not flush" not in capsys.readouterr().err
    assert copied() == RECORDS


@KINDS
def test_a_redefined_object_wal_counts_as_stopped_cleanly(make_cluster, impatient, copy, copied, kind):
    cluster = filled(make_cluster(wal={"file": "object:"}, default_wal="file", leaders_per_class=1))
    cluster.stop()
    assert copy(kind, cluster.store_url) == 0
    assert copied() == RECORDS


@KINDS
def test_a_backup_that_was_never_started_has_no_wal_to_wait_for(cluster, impatient, copy, tmp_path, kind):
    assert copy("backup", cluster.store_url, None, "--at-once", to="first") == 0
    assert copy(kind, str(tmp_path / "first")) == 0


def test_the_topic_of_an_idle_leader_is_backed_up_and_restored(make_cluster, copy, copied, capsys):
    cluster = make_cluster(default_wal="file", leaders_per_class=1, broker_configs={"raylog.leader.idle.ms": "400"})
    leader_id = filled(cluster, {"raylog.leader": "dedicated"}).leader_of("orders", 0)
    until(lambda: leader_id not in cluster.leader_ids, "the idle leader has stopped")
    at = passed_time()
    assert copy("backup", cluster.store_url) == 0
    assert run(["topics", "restore", "orders", "--at", at, "--as", "older", "-b", cluster.bootstrap]) == 0
    assert "did not flush" not in capsys.readouterr().err
    assert copied() == read_all(cluster.bootstrap, "older", [0])[0] == RECORDS


def test_a_time_with_unflushed_records_needs_a_branch(cluster, impatient, copy, copied, capsys):
    at = passed_time()
    cluster.stop()
    assert copy("backup", cluster.store_url, at) == 1
    assert "raylog branch create --at" in " ".join(capsys.readouterr().err.split())
    assert copy("branch", cluster.store_url, at) == 0
    assert copied() == RECORDS


def test_a_time_without_unflushed_records_is_backed_up_from_a_running_cluster(cluster, copy, copied, capsys):
    assert copy("backup", cluster.store_url, to="flushed") == 0
    assert copy("backup", cluster.store_url, passed_time()) == 0
    assert "did not flush" not in capsys.readouterr().err
    assert copied() == RECORDS


def test_a_read_only_bucket_is_backed_up_once_its_cluster_has_stopped(cluster, copy, copied, capsys, monkeypatch):
    put = LocalStore.put

    async def refuse_requests(store, key, body, **options):
        if key == common_moment.MOMENT_ASKED_KEY:
            raise InvalidError("Access is denied.")
        await put(store, key, body, **options)

    monkeypatch.setattr(LocalStore, "put", refuse_requests)
    assert copy("backup", cluster.store_url) == 1
    assert "could not be asked to flush: Access is denied." in " ".join(capsys.readouterr().err.split())
    cluster.stop()
    assert copy("backup", cluster.store_url) == 0
    assert copied() == RECORDS


@pytest.mark.parametrize("has_transactions", [False, True])
def test_only_transactions_need_a_common_point_in_time(cluster, copy, copied, capsys, monkeypatch, has_transactions):
    """Without a controller, leaders flush on request, but cannot agree on a time."""
    monkeypatch.setattr("raylog.bucket.present._ATTEMPTS", 1)
    monkeypatch.setattr("raylog.leader.moments.PATIENCE_S", 0.5)
    if has_transactions:
        transactions.transactional(cluster.bootstrap, "app")
    with cluster.without_leaders([]):
        assert copy("backup", cluster.store_url) == int(has_transactions)
    if has_transactions:
        assert "only part of a transaction" in " ".join(capsys.readouterr().err.split())
    else:
        assert copied() == RECORDS


def test_a_topic_is_not_restored_without_its_unflushed_records(cluster, capsys, monkeypatch):
    restore = ["topics", "restore", "orders", "--at", passed_time(), "--as", "older", "-b", cluster.bootstrap]
    with monkeypatch.context() as patched:
        patched.setattr(common_moment, "PATIENCE_S", 0.5)
        patched.setattr(common_moment, "MOMENT_ASKED_KEY", f"{common_moment.MOMENT_PREFIX}unseen")
        assert run(restore) == 1
    assert "The topic was not restored" in " ".join(capsys.readouterr().err.split())
    assert run(restore) == 0
    assert read_all(cluster.bootstrap, "older", [0])[0] == RECORDS
