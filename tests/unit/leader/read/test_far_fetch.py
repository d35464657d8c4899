"""A leader's responses to gateways in other zones, and to the requests of gateways of earlier releases."""

import asyncio
from contextlib import closing

import pytest
from kio.schema.errors import ErrorCode

from raylog.protocol.internal.connection import GREETING_ID
from raylog.protocol.internal.reads import FarFetch
from raylog.protocol.wire import decode_response, request_head, response_correlation_id
from tests.golden.conventions import TOPIC_ID
from tests.golden.golden import FILES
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


@pytest.mark.parametrize(
    ("version", "client_id"), [*((version, FarFetch.PLANS) for version in (4, 7, 11, 12, 13, 15, 18)), (13, "\0b")]
)
async def test_only_batches_that_are_not_in_the_bucket_are_sent(cluster, kit, client, version, client_id):
    client.client_id = client_id
    planned = await client.ask(kit.fetch_request({0: 0}, version=version))
    assert client.has_plan(planned)
    assert kit.values_of(await cluster.records_of(client, planned)) == VALUES[:2]
    assert kit.values_of(only(await client.ask(kit.fetch_request({0: 2}, version=version))).records) == VALUES[2:]


async def replay(cluster, kit, name):
    """Send a released gateway's request, for offset 100 of a partition that ends at 102, and return the response."""
    client = await cluster.lead(kit.assignment(2, "orders", TOPIC_ID))
    for values in ([b"old"] * 100, [b"a", b"b"]):
        await client.ask(kit.produce_request({2: kit.batch(*values)}, topic="orders"))
    request = (FILES / f"internal-{name}.bin").read_bytes()
    reader, writer = await asyncio.open_unix_connection(cluster.controller.registered[-1].unix_path)
    with closing(writer):
        writer.write(request)
        while response_correlation_id(frame := await next_frame(reader)) == GREETING_ID:
            pass
    return decode_response(1, request_head(request[4:]).api_version, frame)[1]


async def next_frame(reader):
    return await reader.readexactly(int.from_bytes(await reader.readexactly(4)))


@pytest.mark.parametrize("name", ["poll-that-may-park", "poll-for-plans", "poll-for-bounds"])
async def test_a_released_gateways_poll_gets_its_records_and_no_subscription(cluster, kit, name):
    response = await replay(cluster, kit, name)
    assert (response.error_code, response.session_id) == (ErrorCode.none, 0)
    assert (only(response).high_watermark, kit.values_of(only(response).records)) == (102, [b"a", b"b"])


async def test_a_released_gateways_tail_read_for_another_leader_epoch_gets_no_records(cluster, kit):
    """Only a leader of its own release can have given it the epoch."""
    refused = only(await replay(cluster, kit, "tail-read"))
    assert refused.error_code is ErrorCode.unknown_leader_epoch and not refused.records
