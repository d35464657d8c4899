"""Flushed records leave a WAL that receives no more writes, so that deleting them from the bucket erases them."""

from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from raylog.model.limits import GarbageLimits, Limits, LogLimits
from tests.harness.load import until
from tests.harness.steady_producer import read_all

pytestmark = pytest.mark.long

SECRET = b"<diagnosis>"
SHORT_GRACE = Limits(garbage=GarbageLimits(grace_s=2), log=LogLimits(trim_grace_s=2))


def copies(folder: Path) -> int:
    found = 0
    for path in folder.rglob("*"):
        try:
            found += path.read_bytes().count(SECRET)
        except FileNotFoundError, IsADirectoryError:
            continue
    return found


@pytest.fixture(params=["file", "zones"])
def written(request, tmp_path, make_cluster):
    """Start a cluster, and write records to its WAL."""
    parts = [tmp_path / "wals" / zone for zone in ("a" if request.param == "file" else "abc")]
    for part in parts:
        part.mkdir(parents=True)
    urls = ",".join(part.as_uri() for part in parts)

    def start(limits, flush_interval_ms):
        url = f"{urls}?segment=1MiB&" if request.param == "file" else f"zones:{urls}?"
        wal = {"w": f"{url}flush_interval_ms={flush_interval_ms}"}
        cluster = make_cluster(wal=wal, default_wal="w", leaders_per_class=1, limits=limits)
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
        admin.create_topics([NewTopic("patients", 1, 1)])["patients"].result(20)
        producer = Producer({"bootstrap.servers": cluster.bootstrap})
        for _ in range(10):
            producer.produce("patients", SECRET)
        assert producer.flush(20) == 0
        return cluster

    return start


def test_a_quiet_wal_loses_its_flushed_records(written, tmp_path):
    cluster = written(SHORT_GRACE, 200)
    until(lambda: not copies(tmp_path / "wals"), "the WAL has no records")
    cluster.kill_leader(cluster.leader_of("patients", 0))
    assert len(read_all(cluster.bootstrap, "patients", [0])[0]) == 10


def test_a_quiet_successor_flushes_and_removes_what_it_has_recovered(written, tmp_path):
    cluster = written(SHORT_GRACE, 3_600_000)
    assert copies(tmp_path / "wals")
    cluster.kill_leader(cluster.leader_of("patients", 0))
    until(lambda: not copies(tmp_path / "wals"), "the WAL has no records")
    cluster.kill_leader(cluster.leader_of("patients", 0))
    assert len(read_all(cluster.bootstrap, "patients", [0])[0]) == 10


def test_a_leader_that_stops_leaves_no_records(written, tmp_path):
    cluster = written(Limits(), 3_600_000)
    leader = cluster.leader(cluster.leader_of("patients", 0))
    assert copies(tmp_path / "wals") and leader.describe_unflushed() == "10 records of patients"
    cluster.stop()
    assert not copies(tmp_path / "wals") and leader.describe_unflushed() == ""
