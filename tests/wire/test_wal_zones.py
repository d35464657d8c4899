"""A WAL in three buckets, each of which becomes unavailable in turn while leaders are killed. Clients continue, and no
record is lost."""

from functools import partial

import pytest

from tests.harness.cluster import running
from tests.harness.load import until
from tests.harness.steady_producer import PARTITIONS, SteadyProducer, assert_exactly_what_was_acknowledged
from tests.wire.test_wal_changes import are_in, set_wal

AWAY_MS = 1e6


@pytest.fixture
def brakes(tmp_path):
    """Return a file for each bucket, which holds the latency added to its requests, in milliseconds."""
    return [tmp_path / f"brake-{zone}" for zone in "abc"]


@pytest.fixture
def cluster(tmp_path, brakes):
    buckets = ",".join(f"file://{tmp_path}/{brake.name[-1]}?brake={brake}" for brake in brakes)
    wal = {"swift": f"zones:{buckets}&flush_interval_ms=500", "object": "object:?interval_ms=20"}
    with running(tmp_path, wal=wal, default_wal="swift") as cluster:
        yield cluster


@pytest.mark.long
def test_clients_continue_without_any_one_of_the_buckets(cluster, brakes, make_topic):
    topic = make_topic(cluster)(PARTITIONS)
    with SteadyProducer(cluster.bootstrap, topic, pause_s=0.005) as producer:
        for brake in brakes:
            producer.advance(20)
            brake.write_text(f"{AWAY_MS}")
            producer.advance(20)
            for leader in set(cluster.leaders_of(topic)):
                cluster.kill_leader(leader)
            producer.advance(20)
            brake.unlink()
        for wal in ("object", "swift"):
            set_wal(cluster.bootstrap, topic, wal)
            until(partial(are_in, cluster, [topic], wal), f"the topic is in the class {wal}")
            producer.advance(20)
    assert_exactly_what_was_acknowledged(cluster.bootstrap, topic, producer.acknowledged)
