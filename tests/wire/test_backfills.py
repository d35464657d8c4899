"""A backfill's expired records stay with their Kafka segment wherever its partition goes, and no others do."""

import time

import pytest
from confluent_kafka import Producer

from raylog.cli.main import run
from tests.harness.cluster import PATIENCE_S
from tests.harness.load import assert_eventually, until
from tests.harness.standby import OFTEN, ends
from tests.wire.test_retention_in_copies import DAY_MS, await_retention, watermarks

pytestmark = pytest.mark.long

AGES_DAYS = (30, 25, 10, 9, 8, 4, 0)
"""Kafka forms three segments, of which only the first has expired."""
KEPT = (2, len(AGES_DAYS))


@pytest.fixture(params=["file", "object"])
def start(make_cluster, tmp_path, request):
    def start(name, seed, *, has_retention=True, leaders_per_class=1, **options):
        checks = {"log.retention.check.interval.ms": "100" if has_retention else "3600000"}
        wal = {"default_wal": request.param, "leaders_per_class": leaders_per_class}
        return make_cluster(tmp_path / name, seed=seed, broker_configs=checks, **wal, **options)

    return start


def load(cluster):
    assert not cluster.create_topic("sales", 1, {}).error_code
    producer, now_ms = Producer({"bootstrap.servers": cluster.bootstrap}), int(time.time() * 1000)
    for age_days in AGES_DAYS:
        producer.produce("sales", b"sale", timestamp=now_ms - age_days * DAY_MS)
        assert producer.flush(PATIENCE_S) == 0


@pytest.mark.parametrize("kind", ["restart", "standby", "branch", "backup"])
def test_a_later_cluster_keeps_what_kafka_keeps(start, tmp_path, kind):
    original, url = start("original", 1, has_retention=False), (tmp_path / "copied").as_uri()
    load(original)
    if kind == "restart":
        original.stop()
        later = start("original", 2)
    elif kind == "standby":
        later = start("standby", 2, follow=original.store_url, limits=OFTEN)
        original.stop()
        assert_eventually(lambda: ends(later) == {"sales": [len(AGES_DAYS)]}, "the records are copied")
        assert run(["standby", "promote", later.store_url]) == 0
    else:
        commands = {
            "branch": ["branch", "create", original.store_url, url],
            "backup": ["store", "copy", "--from", original.store_url, "--to", url],
        }
        assert run(commands[kind]) == 0
        later = start("copy", 2, store_url=url)
    until(lambda: watermarks(later, "sales")[0], "the expired segment is deleted")
    await_retention(later)
    assert watermarks(later, "sales") == KEPT
