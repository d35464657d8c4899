"""``raylog stop`` fails if it leaves records that only a WAL has, and the next start recovers them."""

import signal

import pytest

from tests.harness.load import Load, create_topic, read_all

pytestmark = pytest.mark.timeout(480)


def test_a_stop_names_the_leaders_that_have_not_flushed(cluster, start_raylog, tmp_path):
    node = cluster.add_node("a", is_head=True)
    stop = ("stop", "--address", cluster.address)
    (wal := tmp_path / "wal").mkdir()
    options = ("--wal", f"file={wal.as_uri()}?flush_interval_ms=3600000", "--leaders", "1")
    start_raylog(*options)
    create_topic(node.bootstrap, "load", "file")
    with Load(node.bootstrap, "load", idempotent=True, gap_s=0.01) as load:
        load.acknowledges(20)

    bucket = tmp_path / "bucket"
    bucket.rename(tmp_path / "away")
    bucket.touch()
    failed = cluster.raylog(*stop, check=False)
    assert failed.returncode == 1 and "records of load" in " ".join(failed.stderr.split())
    assert node.roles() == []
    bucket.unlink()
    (tmp_path / "away").rename(bucket)

    start_raylog(*options)
    load.check(read_all(node.bootstrap, "load"))
    wal.rename(tmp_path / "unmounted")  # otherwise a replacement would flush in time
    for leader in cluster.processes("LeaderActor"):
        leader.send_signal(signal.SIGSTOP)
    failed = cluster.raylog(*stop, check=False)
    assert failed.returncode == 1 and "did not confirm its final flush" in " ".join(failed.stderr.split())
