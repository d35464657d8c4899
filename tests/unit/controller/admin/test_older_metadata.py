"""The first start on a bucket with an older metadata version. tests/golden has buckets that the releases wrote."""

import asyncio
from random import Random
from uuid import UUID

import pytest

from raylog.bucket.source import Source
from raylog.controller.metadata.records import (
    ClusterCreated,
    DeploymentStarted,
    LeaderAdded,
    TopicCreated,
    encode_records,
)
from raylog.model.errors import RefusedDeploymentError
from raylog.model.features import METADATA_VERSION
from raylog.model.limits.storage import LogLimits
from raylog.model.runtime.clock import SystemClock
from raylog.storage.fenced_log import FencedLog
from raylog.storage.keys import METADATA_PREFIX, checkpoint_key, leader_prefix
from tests.harness.clocks import HeldClock

TOPICS = {
    "plain": {"retention.ms": "5"},
    "table": {"raylog.table": "iceberg"},
    "paused": {"raylog.table.schema": "json"},
}
WAIT_S = 30
OLD_POLL_S = 10


async def take_over(store):
    log = FencedLog(store, METADATA_PREFIX, writer_id=Random().randbytes(16), clock=SystemClock(), rng=Random(1))
    async for _ in log.open(None):
        pass
    return log


async def write_old_cluster(store, version):
    topics = [
        TopicCreated(topic_id=UUID(int=100 + number), name=name, configs=configs, leaders=(1,))
        for number, (name, configs) in enumerate(TOPICS.items())
    ]
    first = ClusterCreated(cluster_id="old"), DeploymentStarted(deployment_id="old")
    records = *first, LeaderAdded(leader_id=1, wal_class="file"), *topics
    await (await take_over(store)).append((), encode_records(records, version))


async def stored(store):
    source = Source(store, clock=SystemClock(), rng=Random(1), limits=LogLimits())
    await source.refresh_metadata()
    return source


async def begin(cluster, clock):
    controller = cluster.make()
    controller._context.clock = clock
    starting = asyncio.ensure_future(controller.start())
    for _ in range(10):
        await clock.advance(0)
    return starting


@pytest.mark.parametrize("version", [5, 8, 10, 12, 13, 14, 15])
async def test_the_version_is_raised_after_the_wait_and_only_tables_of_version_14_change(cluster, version):
    await write_old_cluster(cluster.store, version)
    starting = await begin(cluster, clock := HeldClock())
    await clock.advance(WAIT_S - 1)
    assert (await stored(cluster.store)).metadata_version == version
    assert not cluster.launcher.started

    await clock.advance(1)
    await starting
    source = await stored(cluster.store)
    assert source.metadata_version == METADATA_VERSION
    added = {"raylog.table.siblings": "always"} if version == 14 else {}
    expected = {name: configs | (added if name != "plain" else {}) for name, configs in TOPICS.items()}
    assert {name: source.metadata.topic(name).configs for name in TOPICS} == expected


async def test_a_bucket_of_the_current_version_starts_without_waiting(cluster):
    await write_old_cluster(cluster.store, METADATA_VERSION)
    await (await begin(cluster, HeldClock()))
    assert (await stored(cluster.store)).metadata.topic("table").configs == TOPICS["table"]


async def test_a_running_older_cluster_keeps_its_bucket_and_its_version(cluster):
    await write_old_cluster(cluster.store, 15)
    starting = await begin(cluster, clock := HeldClock())
    await clock.advance(2 * OLD_POLL_S)
    old = await take_over(cluster.store)
    await clock.advance(WAIT_S)
    with pytest.raises(RefusedDeploymentError, match=r"from version 15: stop that cluster first"):
        await starting
    await old.check_not_fenced()
    source = await stored(cluster.store)
    assert (source.metadata_version, source.metadata.deployments) == (15, ("old",))


async def test_a_first_start_that_crashes_is_repeated_in_full(cluster):
    await write_old_cluster(cluster.store, 14)
    crashed = await begin(cluster, HeldClock())
    crashed.cancel()
    starting = await begin(cluster, clock := HeldClock())
    assert not starting.done()
    await clock.advance(WAIT_S)
    await starting
    assert (await stored(cluster.store)).metadata.topic("table").configs["raylog.table.siblings"] == "always"


@pytest.mark.parametrize(("checkpoint_mib", "patience_s"), [(1, 10), (17, 120)])
async def test_a_leader_may_load_an_index_without_pages_also_under_a_later_controller(
    cluster, checkpoint_mib, patience_s
):
    await write_old_cluster(cluster.store, METADATA_VERSION)
    await cluster.store.put(checkpoint_key(leader_prefix(1), 7), (bytes(checkpoint_mib << 20),))
    await (await begin(cluster, clock := HeldClock()))
    await clock.advance(patience_s)
    assert (1, "file") in cluster.launcher.started
    assert (1, "file") not in cluster.launcher.replaced
    await clock.advance(10)
    assert (1, "file") in cluster.launcher.replaced
