"""Only a leader without a successor tells a consumer that its offset is beyond the log."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest
from kio.schema.errors import ErrorCode

from raylog.leader.read.ownership import Ownership
from raylog.model.errors import FencedError, RefusedError
from tests.harness.clocks import in_virtual_time


def errors(response):
    return [partition.error_code for partition in response.responses[0].partitions]


async def test_a_replaced_leader_exits_instead_of_rejecting_its_successors_offset(cluster, kit):
    stale = await cluster.lead(kit.assignment())
    await stale.ask(kit.produce_request({0: kit.batch(b"a")}))
    await cluster.start(run_dir="other")
    await (await cluster.client()).ask(kit.produce_request({0: kit.batch(b"b")}))
    response = stale.send(kit.fetch_request({0: 2}))
    await asyncio.wait([response])
    assert response.cancelled(), response.result()
    with pytest.raises(FencedError, match="taken over"):
        await cluster.leaders[0].closed


async def test_without_confirmation_only_the_partition_beyond_the_log_must_retry(cluster, kit, monkeypatch):
    client = await cluster.lead(*map(kit.assignment, range(3)))
    request = kit.fetch_request({0: 5, 1: 0, 2: -5})
    others = [ErrorCode.none, ErrorCode.offset_out_of_range]
    with monkeypatch.context() as patch:
        patch.setattr(cluster.parts.log, "check_not_fenced", AsyncMock(side_effect=RefusedError("The token expired.")))
        assert errors(await client.ask(request)) == [ErrorCode.not_leader_or_follower, *others]
    assert errors(await client.ask(request)) == [ErrorCode.offset_out_of_range, *others]


def ownership_with_checks_of(seconds):
    async def check():
        await asyncio.sleep(seconds)

    log = Mock(check_not_fenced=AsyncMock(side_effect=check))
    return Ownership(log, Mock()), log.check_not_fenced


@in_virtual_time
async def test_calls_share_a_check_unless_it_began_before_them():
    ownership, check = ownership_with_checks_of(0.1)
    assert all(await asyncio.gather(*(ownership.is_confirmed() for _ in range(50))))
    assert check.call_count == 2


@in_virtual_time
async def test_a_silent_bucket_confirms_nothing():
    ownership, _ = ownership_with_checks_of(3600)
    assert await asyncio.gather(ownership.is_confirmed(), ownership.is_confirmed()) == [False, False]
