"""Retention and log cleaning on a real leader wait for the topic's Iceberg table."""

from dataclasses import replace

import pytest

from raylog.leader.maintenance import cleaning
from raylog.model.limits.leader import CompactionLimits, IndexLimits
from tests.unit.leader.maintenance.test_cleaning import COMPACTED, LIMITS, clean, put, read
from tests.unit.leader.maintenance.test_retention import HOUR_MS, flush, produce, start_of

TABLE = {"raylog.table": "iceberg"}
EXPIRED = {"retention.ms": "1"}


@pytest.fixture(autouse=True)
def _eager_cleaning(cluster):
    cluster.limits = LIMITS


async def with_rows(cluster, kit, configs, rows=5):
    client = await cluster.lead(kit.assignment(**configs))
    for _ in range(rows):
        await produce(client, kit, b"x" * 1000, HOUR_MS)
        await flush(cluster)


async def commit(cluster, kit, offset):
    cluster.controller.table_offsets[kit.assignment().partition] = offset
    await cluster.parts.maintenance.holds.sync()


async def retained_from(cluster, kit):
    await cluster.parts.maintenance.retention.enforce()
    return await start_of(await cluster.client(), kit)


async def held_kb(cluster):
    await cluster.parts.maintenance.holds.sync()
    return sum(cluster.controller.held_bytes.values()) // 1000


async def configure(cluster, kit, configs):
    await cluster.controller.assign(kit.assignment(**configs))
    while cluster.parts.partitions[kit.assignment().partition].configs != configs:
        await cluster.parts.environment.clock.sleep(0)


@pytest.mark.parametrize("retention", [EXPIRED, {"retention.bytes": "0"}])
async def test_retention_stops_at_the_table_until_it_is_disabled(cluster, kit, retention):
    await with_rows(cluster, kit, retention | TABLE)
    assert (await retained_from(cluster, kit), await held_kb(cluster)) == (0, 5)
    await commit(cluster, kit, 2)
    assert (await retained_from(cluster, kit), await held_kb(cluster)) == (2, 3)
    await cluster.crash()
    await cluster.start()
    assert (await retained_from(cluster, kit), await held_kb(cluster)) == (2, 3)
    await configure(cluster, kit, retention)
    assert (await retained_from(cluster, kit), await held_kb(cluster)) == (5, 0)


async def test_a_table_that_is_enabled_again_holds_everything(cluster, kit):
    await with_rows(cluster, kit, EXPIRED | TABLE)
    await commit(cluster, kit, 5)
    await configure(cluster, kit, EXPIRED)
    await configure(cluster, kit, EXPIRED | TABLE)
    assert await retained_from(cluster, kit) == 0


@pytest.mark.parametrize(("bound", "offset", "start"), [(2500, 0, 2), (2500, 4, 4), (0, 0, 5), (9000, 1, 1)])
async def test_the_bound_releases_the_oldest_records(cluster, kit, bound, offset, start):
    await with_rows(cluster, kit, EXPIRED | TABLE | {"raylog.table.hold.bytes": str(bound)})
    await commit(cluster, kit, offset)
    assert await retained_from(cluster, kit) == start


async def test_the_bound_deletes_nothing_that_retention_keeps(cluster, kit):
    await with_rows(cluster, kit, TABLE | {"raylog.table.hold.bytes": "0"})
    assert await retained_from(cluster, kit) == 0


async def test_cleaning_keeps_the_updates_and_tombstones_that_the_table_lacks(cluster, kit):
    eager = {"delete.retention.ms": "0", "min.cleanable.dirty.ratio": "0"}
    client = await cluster.lead(kit.assignment(**COMPACTED, **TABLE, **eager))
    await put(cluster, client, kit, "aa a aA a b")
    assert await clean(cluster) == 0
    await commit(cluster, kit, 4)
    assert await clean(cluster) == 1
    assert [offset for offset, *_ in await read(cluster, client, kit)] == [2, 3, 4, 5, 6]


async def test_a_cleaning_job_is_discarded_if_a_table_is_enabled_meanwhile(cluster, kit, monkeypatch):
    client = await cluster.lead(kit.assignment(**COMPACTED))
    await put(cluster, client, kit, "aa a")
    clean_together = cleaning.clean_together

    async def enabling(*job):
        await configure(cluster, kit, COMPACTED | TABLE)
        return await clean_together(*job)

    monkeypatch.setattr(cleaning, "clean_together", enabling)
    await clean(cluster)
    assert len(await read(cluster, client, kit)) == 3
    await commit(cluster, kit, 3)
    await clean(cluster)
    assert len(await read(cluster, client, kit)) == 1


@pytest.mark.parametrize("wal_url", ["object:?interval_ms=1"])
@pytest.mark.parametrize(("bound", "offset", "start"), [(-1, 2, 2), (-1, 5, 5), (2500, 0, 5), (5500, 1, 2)])
async def test_the_hold_is_exact_within_index_pages(cluster, kit, bound, offset, start):
    index = IndexLimits(seal_rows=1, partition_rows=1, page_entries_max=3)
    cluster.limits = replace(cluster.limits, index=index, compaction=CompactionLimits(interval_s=3600, run_bytes_min=1))
    await with_rows(cluster, kit, TABLE, 8)
    await cluster.parts.checkpoints.write()
    await cluster.parts.maintenance.compaction.run_due_jobs()
    assert cluster.parts.partitions[kit.assignment().partition].core.index.is_sealed(start)
    await configure(cluster, kit, EXPIRED | TABLE | {"raylog.table.hold.bytes": str(bound)})
    await commit(cluster, kit, offset)
    assert (await retained_from(cluster, kit), await held_kb(cluster)) == (start, 8 - start - (bound > 0))


async def test_a_new_controller_gets_baselines_past_what_the_table_had(cluster, kit, monkeypatch):
    await with_rows(cluster, kit, EXPIRED | TABLE)
    await commit(cluster, kit, 2)
    assert await retained_from(cluster, kit) == 2
    await commit(cluster, kit, 4)
    reported = {}

    async def restarted(leader_id, log_epoch, sequence, baselines, held_bytes):
        reported.update(baselines)
        return None if sequence else {}

    monkeypatch.setattr(cluster.controller, "sync_table_holds", restarted)
    for _ in range(2):
        await cluster.parts.maintenance.holds.sync()
    assert list(reported.values()) == [(2, 0)]
    assert await retained_from(cluster, kit) == 4


async def test_a_topic_with_both_policies_is_neither_cleaned_nor_deleted_past_its_table(cluster, kit):
    both = COMPACTED | TABLE | {"cleanup.policy": "compact,delete", "retention.bytes": "0"}
    client = await cluster.lead(kit.assignment(**both))
    await put(cluster, client, kit, "aa a aA a b")
    await commit(cluster, kit, 4)
    assert await clean(cluster) == 1
    assert await retained_from(cluster, kit) == 3
    assert [offset for offset, *_ in await read(cluster, client, kit, 3)] == [3, 4, 5, 6]
