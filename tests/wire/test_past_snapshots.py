"""A snapshot of a past time is right, or its command fails, whatever the clocks and the release of that time were."""

from datetime import UTC, datetime

import pytest
from confluent_kafka import Producer

from raylog.backup import unflushed
from raylog.cli.main import run
from raylog.model.features import NEWEST_METADATA_VERSION
from raylog.model.runtime.clock import SystemClock
from raylog.storage.append_times import first_since
from raylog.storage.stores import local_store
from raylog.storage.stores.object_store import ObjectMeta
from tests.frozen import contents
from tests.harness.cluster import PATIENCE_S, InProcessCluster
from tests.harness.load import until
from tests.harness.steady_producer import PARTITIONS, commit, committed_offsets, read_all
from tests.wire.test_frozen_releases import Frozen, flush
from tests.wire.test_restore import seldom_flushed
from tests.wire.test_unflushed_in_copies import RECORDS, copied, copy, filled, passed_time

__all__ = ["copied", "copy"]
pytestmark = pytest.mark.long

UNTIMED = "did not record when it appended records"
DISPUTED = "disagree on whether the leader had taken over orders-0"


@pytest.fixture
def lagging_leaders(monkeypatch):
    """Read the append times as if the leaders' clocks were an hour behind the store's."""
    monkeypatch.setattr(unflushed, "first_since", lambda marks, second: first_since(marks, second + 3600))


def produce(cluster: InProcessCluster, topic: str, partitions: int = 1) -> None:
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for partition in range(partitions):
        producer.produce(topic, b"later", partition=partition)
    assert producer.flush(PATIENCE_S) == 0


def restore(cluster: InProcessCluster, topic: str, at: str) -> int:
    return run(["topics", "restore", topic, "--at", at, "--as", "older", "-b", cluster.bootstrap])


def said(capsys: pytest.CaptureFixture[str]) -> str:
    return " ".join(capsys.readouterr().err.split())


@pytest.mark.parametrize("kind", ["backup", "branch"])
def test_an_object_wal_under_another_name_needs_no_append_times(make_cluster, copy, copied, capsys, kind):
    cluster = filled(make_cluster(wal={"file": "object:"}, default_wal="file", leaders_per_class=1))
    at = passed_time()
    produce(cluster, "orders")
    assert copy(kind, cluster.store_url, at) == restore(cluster, "orders", at) == 0
    assert "did not flush" not in said(capsys)
    assert copied() == read_all(cluster.bootstrap, "older", [0])[0] == RECORDS


def test_an_earlier_releases_slot_without_append_times_is_refused(make_cluster, copy, copied, capsys, monkeypatch):
    monkeypatch.setattr(unflushed, "APPEND_TIMES_SINCE", NEWEST_METADATA_VERSION + 1)
    cluster = filled(make_cluster(wal={"file": "object:"}, default_wal="file", leaders_per_class=1))
    at = passed_time()
    produce(cluster, "orders")
    assert copy("backup", cluster.store_url, at) == copy("branch", cluster.store_url, at) == 1
    assert restore(cluster, "orders", at) == 1
    assert said(capsys).count(UNTIMED) == 3
    assert copy("backup", cluster.store_url, at, "--at-once") == 0
    assert copied() == RECORDS


def test_records_recovered_from_an_earlier_releases_wal_have_no_known_time(tmp_path, monkeypatch, copy, capsys):
    frozen, clock = Frozen("3734e0ec", tmp_path, monkeypatch), SystemClock()
    second = clock.wall_ms() // 1000 + 2
    until(lambda: clock.wall_ms() > second * 1000, "that second has come")
    with frozen.serve("primary") as cluster:
        flush(cluster)
    source, at = str(frozen.bucket("primary")), datetime.fromtimestamp(second, UTC).isoformat()
    assert copy("branch", source, at, to="new/bucket") == 1
    assert UNTIMED in said(capsys)
    assert copy("branch", source, at, "--at-once", to="new/bucket") == 0
    with frozen.serve("new") as branch:
        assert contents.records(branch.client, "read_uncommitted") == frozen.expected["flushed"]["records"]


def test_a_move_on_which_the_clocks_disagree_is_refused(make_cluster, tmp_path, lagging_leaders, copy, copied, capsys):
    cluster = filled(make_cluster(wal=seldom_flushed(tmp_path), default_wal="file", leaders_per_class=2))
    cluster.create_topic("unmoved", 2, {})
    (other,) = set(cluster.leaders_of("unmoved")) - {cluster.leader_of("orders", 0)}
    at = passed_time()
    cluster.move({("orders", 0): other})
    produce(cluster, "orders")
    assert copy("branch", cluster.store_url, at) == 1
    assert DISPUTED in said(capsys)
    assert restore(cluster, "orders", at) == 1
    assert DISPUTED in said(capsys)
    assert restore(cluster, "unmoved", at) == 0
    assert copy("branch", cluster.store_url, at, "--at-once") == 0
    assert copied() == RECORDS


def test_a_lagging_coordinator_leaves_no_offset_beyond_the_end(make_cluster, tmp_path, lagging_leaders, copy):
    parent = make_cluster(wal=seldom_flushed(tmp_path) | {"object": "object:"}, default_wal="file", leaders_per_class=1)
    assert not parent.create_topic("orders", PARTITIONS, {"raylog.wal": "object"}).error_code
    produce(parent, "orders", PARTITIONS)
    commit(parent.bootstrap, "orders", 0)
    at = passed_time()
    produce(parent, "orders", PARTITIONS)
    commit(parent.bootstrap, "orders", 2)
    parent.stop()
    assert copy("branch", parent.store_url, at) == 0
    branch = make_cluster(tmp_path / "served", store_url=(tmp_path / "copy").as_uri(), default_wal="file")
    assert all(len(records) == 1 for records in read_all(branch.bootstrap, "orders").values())
    assert committed_offsets(branch.bootstrap, "orders") == [1] * PARTITIONS


def test_a_backup_excludes_later_objects_with_truncated_timestamps(make_cluster, copy, copied, monkeypatch):
    cluster = filled(make_cluster(default_wal="object", leaders_per_class=1))
    at = passed_time()
    at_ms = int(datetime.fromisoformat(at).timestamp()) * 1000
    until(lambda: SystemClock().wall_ms() > at_ms + 100, "the file system's coarse clock has passed that time")
    produce(cluster, "orders")
    cluster.stop()

    def stamped(*, modified_ms, **rest):
        return ObjectMeta(modified_ms=min(modified_ms, at_ms), **rest)

    with monkeypatch.context() as patched:
        patched.setattr(local_store, "ObjectMeta", stamped)
        assert copy("backup", cluster.store_url, at) == 0
    assert copied() == RECORDS
