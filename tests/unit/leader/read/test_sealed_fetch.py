"""A fetch from sealed index rows gets a read plan that ends with their page."""

from dataclasses import replace

import pytest
from kio.schema.errors import ErrorCode

from raylog.model.limits.leader import CompactionLimits, IndexLimits
from raylog.protocol.internal.reads import FarFetch
from raylog.storage.keys import segment_key
from raylog.storage.reads.read_plan import decode_read_plan


@pytest.fixture
def wal_url():
    return "object:?interval_ms=1"


@pytest.fixture
async def client(cluster, kit):
    """In two partitions, the offsets 1 to 3 and 4 to 6 are in pages, and 0 and 7 are open. The tail cache has all."""
    index = IndexLimits(seal_rows=1, partition_rows=1, page_entries_max=3, cache_bytes=0)
    cluster.limits = replace(cluster.limits, index=index, compaction=CompactionLimits(interval_s=3600, run_bytes_min=1))
    client = await cluster.lead(kit.assignment(0), kit.assignment(1))
    for _ in range(8):
        await client.ask(kit.produce_request({0: kit.batch(b"x"), 1: kit.batch(b"y")}))
    await cluster.parts.checkpoints.write()
    await cluster.parts.maintenance.compaction.run_due_jobs()
    return client


def planned_offsets(partition):
    return [at for each in decode_read_plan(partition.records) for at in range(each.first_offset, each.last_offset + 1)]


@pytest.mark.parametrize("client_id", ["gateway", FarFetch.PLANS.value])
async def test_a_fetch_ends_with_the_page_that_has_its_aborted_transactions(kit, client, client_id):
    client.client_id = client_id
    request = kit.fetch_request({0: 2, 1: 4}, isolation_level=1, min_bytes=10_000, max_wait_ms=60_000)
    first, second = (await client.ask(request)).responses[0].partitions
    assert (planned_offsets(first), planned_offsets(second)) == ([2, 3], [4, 5, 6])


async def test_a_fetch_from_the_tail_cache_stops_before_sealed_rows(kit, client):
    (partition,) = (await client.ask(kit.fetch_request({0: 0}, isolation_level=1))).responses[0].partitions
    assert kit.values_of(partition.records) == [b"x"]


async def test_a_missing_page_fails_only_the_partition_that_needs_it(cluster, kit, client):
    root = cluster.parts.partitions[kit.assignment(0).partition].core.index.sealed
    await cluster.store.delete([segment_key(root.number)])
    first, second = (await client.ask(kit.fetch_request({0: 2, 1: 7}))).responses[0].partitions
    assert first.error_code is ErrorCode.kafka_storage_error and not first.records
    assert kit.values_of(second.records) == [b"y"]
