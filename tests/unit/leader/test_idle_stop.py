"""A leader decides whether it stops for being idle."""

import asyncio
from dataclasses import replace
from unittest.mock import patch

import pytest

from raylog.model.limits.controller import BalanceLimits
from raylog.model.links import Link
from raylog.model.routing import GroupsTopic, TransactionsTopic
from raylog.model.standby import Primary, Stage


@pytest.fixture(autouse=True)
def report_at_each_sample(cluster):
    cluster.limits = replace(cluster.limits, balance=BalanceLimits(report_s=0.0))


async def become_idle(cluster):
    for _ in range(3):
        await cluster.parts.loads.sample()


def agrees(cluster):
    return cluster.leaders[-1].close_if_idle(cluster.controller.assignments.version)


async def test_an_idle_leader_accepts_no_connection_once_it_has_agreed(cluster, kit):
    await cluster.lead(kit.assignment(0))
    await become_idle(cluster)
    assert agrees(cluster)
    assert cluster.parts.listener.is_closed
    await cluster.leaders[-1].closed


async def test_a_request_after_the_last_load_report_prevents_the_stop(cluster, kit):
    client = await cluster.lead(kit.assignment(0))
    await become_idle(cluster)
    await client.ask(kit.fetch_request({0: 0}))
    assert not agrees(cluster)
    await become_idle(cluster)
    assert agrees(cluster)


async def test_a_leader_refuses_until_it_has_applied_its_latest_assignments(cluster, kit):
    await cluster.lead(kit.assignment(0))
    await become_idle(cluster)
    cluster.store.shut()
    await cluster.controller.assign(kit.assignment(0), kit.assignment(1))
    for _ in range(50):
        assert not agrees(cluster)
        await asyncio.sleep(0)
    cluster.store.release()
    await cluster.controller.until(lambda: kit.assignment(1).partition in cluster.controller.adopted)
    assert agrees(cluster)


@pytest.mark.parametrize("stage", list(Stage))
async def test_a_leader_refuses_during_a_standbys_promotion(cluster, kit, stage):
    await cluster.lead(kit.assignment(0))
    await become_idle(cluster)
    cluster.parts.links.sources.primary = Primary(url="s3://primary", stage=stage)
    assert agrees(cluster) == (stage is Stage.FOLLOWING)


@pytest.mark.parametrize("topic", [GroupsTopic, "events"])
async def test_a_group_coordinator_refuses_while_a_link_exists(cluster, kit, topic):
    await cluster.lead(replace(kit.assignment(0), topic_name=topic))
    await become_idle(cluster)
    with patch.object(cluster.parts.links.sources, "links", lambda: (Link(name="source", bootstrap="127.0.0.1:1"),)):
        assert agrees(cluster) == (topic != GroupsTopic)


async def test_a_transaction_coordinator_refuses_while_it_loads(cluster, kit):
    await cluster.lead(replace(kit.assignment(0), topic_name=TransactionsTopic))
    transactions = cluster.parts.coordinators.transactions
    transactions.partition_opened(cluster.parts.partitions.find(TransactionsTopic, 0))
    await become_idle(cluster)
    assert not agrees(cluster)
    while not transactions.cores():  # noqa: ASYNC110  (no event to await)
        await asyncio.sleep(0)
    await become_idle(cluster)
    assert agrees(cluster)


async def test_a_series_of_topic_deletions_shares_a_checkpoint_for_which_the_leader_stays(cluster, kit):
    client = await cluster.lead(*map(kit.assignment, range(6)))
    checkpoints, clock = cluster.parts.checkpoints, cluster.parts.environment.clock
    with patch.object(checkpoints, "request", wraps=checkpoints.request) as request:
        for left in range(5, 0, -1):
            await client.ask(kit.produce_request({left: kit.batch(b"x")}))
            await cluster.parts.flush.flusher.flush()
            await cluster.controller.assign(*map(kit.assignment, range(left)))
            while not cluster.parts.leadership.has_applied(cluster.controller.assignments.version):
                await client.ask(kit.fetch_request({}))
        checkpoints.check_due()
        assert request.call_count == 1
    await become_idle(cluster)
    assert not agrees(cluster)

    last_release = checkpoints._settled_slot
    with patch.object(type(clock), "monotonic", return_value=clock.monotonic() + cluster.limits.garbage.soon_s):
        checkpoints.check_due()
    while checkpoints.newest_slot < last_release:
        await client.ask(kit.fetch_request({}))
    await become_idle(cluster)
    assert agrees(cluster)
