"""A leader's responses to gateways in other zones."""

import pytest

from raylog.protocol.internal.reads import FarFetch
from tests.unit.leader.read.test_fetch import fill, only

VALUES = [b"%d" % number + bytes(1000) for number in range(4)]


@pytest.fixture
def wal_url(tmp_path):
    (tmp_path / "wal").mkdir(exist_ok=True)
    return f"file://{tmp_path / 'wal'}?capacity=1GiB&segment=16MiB&flush_interval_ms=600000"


@pytest.fixture
async def client(cluster, kit):
    """The tail cache has four batches, and the bucket has the first two."""
    client = await cluster.lead(kit.assignment())
    await fill(client, kit, *VALUES[:2])
    await cluster.leaders[-1]._parts.flush.flusher.flush()
    await fill(client, kit, *VALUES[2:])
    return client


@pytest.mark.parametrize("version", [4, 7, 11, 12, 13, 15, 18])
async def test_only_batches_that_are_not_in_the_bucket_are_sent(cluster, kit, client, version):
    client.client_id = FarFetch.PLANS
    planned = await client.ask(kit.fetch_request({0: 0}, version=version))
    assert client.has_plan(planned)
    assert kit.values_of(await cluster.records_of(client, planned)) == VALUES[:2]
    assert kit.values_of(only(await client.ask(kit.fetch_request({0: 2}, version=version))).records) == VALUES[2:]
