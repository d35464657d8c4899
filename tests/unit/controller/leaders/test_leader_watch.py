"""The controller replaces silent leaders, promptly at first and then with backoff, but never because it was unavailable
itself."""

import asyncio
from dataclasses import replace
from unittest.mock import patch

import pytest

from raylog.controller.leaders.leader_watch import LeaderWatch
from raylog.controller.ports import LeaderSite
from raylog.model.errors import RetryError
from raylog.model.runtime.logs import role_logger
from tests.harness.clocks import HeldClock

SILENCE_S = 10.0
TICK_S = 2.0


@pytest.fixture
def clock():
    return HeldClock()


@pytest.fixture
async def watch(cluster, clock, leader_endpoint):
    needed = {1: LeaderSite(wal_class="file"), 2: LeaderSite(wal_class="object")}
    endpoints = {2: replace(leader_endpoint(2), node_id="b")}
    made = LeaderWatch(cluster.launcher, lambda: needed, clock, SILENCE_S, role_logger("test"), endpoint=endpoints.get)
    made.needed, made.endpoints = needed, endpoints
    running = asyncio.ensure_future(made.run(lambda: None))
    await asyncio.sleep(0)
    yield made
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running


async def test_a_leader_that_polls_is_left_alone(cluster, clock, watch):
    for _ in range(20):
        watch.record_heartbeat(1)
        await clock.advance(8)
    assert cluster.launcher.replaced == []


async def test_a_replaced_leader_stays_silent_until_its_next_heartbeat(cluster, clock, watch):
    watch.record_heartbeat(1)
    for tick in range(1, 20):
        await clock.advance(TICK_S)
        assert watch.is_silent(1) == (tick * TICK_S > SILENCE_S)
    assert cluster.launcher.replaced
    watch.record_heartbeat(1)
    assert not watch.is_silent(1)


async def test_thousands_of_leaders_poll_less_often_and_may_be_silent_for_longer(cluster, clock, watch):
    watch.record_heartbeat(1)
    assert watch.stretch == 1
    for leader_id in range(1, 4_001):
        watch.record_heartbeat(leader_id)
    assert watch.stretch == 4
    watch.record_heartbeat(2)
    await clock.advance(4 * SILENCE_S)
    assert watch.is_live(2)
    assert (2, "object") not in cluster.launcher.replaced
    await clock.advance(TICK_S)
    assert (2, "object") in cluster.launcher.replaced


@pytest.mark.long
async def test_a_silent_leader_is_replaced_and_further_replacements_back_off(cluster, clock, watch):
    watch.record_heartbeat(1)
    watch.record_heartbeat(2)
    for _ in range(5):
        await clock.advance(2)
        watch.record_heartbeat(1)
    assert cluster.launcher.replaced == []
    await clock.advance(2)
    assert cluster.launcher.replaced == [(2, "object")]
    await clock.advance(10)
    watch.record_heartbeat(1)
    await clock.advance(18)
    watch.needed.pop(1)
    assert cluster.launcher.replaced.count((2, "object")) == 1
    await clock.advance(6)
    assert cluster.launcher.replaced.count((2, "object")) == 2
    await clock.advance(80)
    assert cluster.launcher.replaced.count((2, "object")) == 2


async def test_a_successors_heartbeat_resets_the_backoff(cluster, clock, watch):
    watch.record_heartbeat(1)
    await clock.advance(12)
    watch.record_heartbeat(1)
    await clock.advance(12)
    assert cluster.launcher.replaced == [(1, "file")] * 2


async def test_unknown_and_unneeded_leaders_are_not_replaced(cluster, clock, watch):
    watch.record_heartbeat(2)
    watch.needed.pop(2)
    await clock.advance(100)
    assert cluster.launcher.replaced == []


async def test_a_controller_pause_does_not_count_as_leader_silence(cluster, clock, watch):
    watch.record_heartbeat(1)
    await clock.jump(1000)
    assert cluster.launcher.replaced == []
    await clock.advance(12)
    assert cluster.launcher.replaced == [(1, "file")]


async def test_time_while_the_controller_is_cut_off_does_not_count_as_leader_silence(cluster, clock, watch):
    watch.record_heartbeat(1)
    watch.is_cut_off = True
    await clock.advance(60)
    watch.is_cut_off = False
    await clock.advance(SILENCE_S)
    assert cluster.launcher.replaced == []
    await clock.advance(2 * TICK_S)
    assert cluster.launcher.replaced == [(1, "file")]


async def test_after_a_network_partition_a_leader_gets_no_partitions_until_it_has_reconnected(clock, watch):
    watch.record_heartbeat(1)
    watch.is_cut_off = True
    await clock.advance(60)
    watch.is_cut_off = False
    assert not watch.is_live(1)
    watch.record_heartbeat(1)
    assert watch.is_live(1)


async def test_a_failed_start_of_a_successor_is_retried(cluster, clock, watch):
    cluster.launcher.refusals = 3
    watch.record_heartbeat(1)
    await clock.advance(12)
    assert cluster.launcher.replaced == []
    await clock.advance(6)
    assert cluster.launcher.replaced == [(1, "file")]


async def test_an_unneeded_leader_is_live_while_it_sends_heartbeats(watch, clock, cluster):
    watch.record_heartbeat(1)
    del watch.needed[1]
    await clock.advance(SILENCE_S)
    assert watch.is_live(1)
    await clock.advance(TICK_S)
    assert not watch.is_live(1)
    assert not watch.is_live(3)
    watch.record_heartbeat(1)
    assert watch.is_live(1)
    assert cluster.launcher.replaced == []


async def test_a_leader_on_a_lost_node_is_not_live_until_its_next_heartbeat(watch):
    watch.record_heartbeat(1)
    watch.mark_down(1)
    watch.mark_down(2)
    assert not watch.is_live(1)
    watch.record_heartbeat(1)
    assert watch.is_live(1)


@pytest.mark.long
async def test_a_leader_that_takes_long_to_start_is_not_replaced_and_then_has_time_to_recover(cluster, clock, watch):
    watch.record_heartbeat(1)
    cluster.launcher.starting[1] = "node"
    await clock.advance(SILENCE_S + 110)
    cluster.launcher.starting.clear()
    await clock.advance(3 * SILENCE_S)
    assert cluster.launcher.replaced == []
    await clock.advance(2 * TICK_S)
    assert cluster.launcher.replaced == [(1, "file")]


async def test_a_successor_that_takes_long_to_start_has_time_to_recover_too(cluster, clock, watch):
    await watch.fail_over({1: LeaderSite(wal_class="file", node="elsewhere")})
    cluster.launcher.starting[1] = "elsewhere"
    await clock.advance(3 * SILENCE_S - TICK_S)
    cluster.launcher.starting.clear()
    await clock.advance(3 * SILENCE_S)
    assert cluster.launcher.replaced == [(1, "file")]


async def test_a_leader_that_does_not_come_up_gets_a_successor(cluster, clock, watch):
    watch.record_heartbeat(1)
    cluster.launcher.starting[1] = "node"
    await clock.advance(SILENCE_S + 120)
    assert cluster.launcher.replaced == []
    await clock.advance(3 * TICK_S)
    assert cluster.launcher.replaced == [(1, "file")]


async def test_the_controller_does_not_wait_for_a_start_on_an_unavailable_node(cluster, clock, watch):
    watch.record_heartbeat(1)
    cluster.launcher.starting[1] = "node"
    watch.away = {"a": "node"}
    await clock.advance(SILENCE_S + TICK_S)
    assert cluster.launcher.replaced == [(1, "file")]


async def test_a_lost_nodes_leader_is_replaced_even_if_only_an_earlier_controller_knew_it(cluster, watch):
    await watch.fail_over({2: LeaderSite(wal_class="object", node="elsewhere")})
    assert cluster.launcher.replaced == [(2, "object")]
    assert not watch.is_live(2)


@pytest.mark.parametrize("is_back", [False, True])
async def test_failover_is_retried_while_the_node_is_unavailable_even_if_the_leader_polls(
    cluster, clock, watch, is_back
):
    watch.away = {"b": "without the bucket"}
    with patch.object(cluster.launcher, "replace_leader", side_effect=RetryError("Ray is away.")):
        await watch.fail_over({2: watch.needed[2]})
        await clock.advance(TICK_S)
    if is_back:
        watch.away = {}
    for _ in range(5):
        watch.record_heartbeat(2)
        await clock.advance(TICK_S)
    assert cluster.launcher.replaced == ([] if is_back else [(2, "object")])


async def test_an_empty_leader_on_an_unavailable_node_is_replaced_once_it_is_needed(cluster, clock, watch):
    async def poll():
        for _ in range(3):
            watch.record_heartbeat(2)
            await clock.advance(TICK_S)

    site = watch.needed.pop(2)
    watch.away = {"b": "without the bucket"}
    await poll()
    assert cluster.launcher.replaced == []
    assert watch.is_live(2)
    assert not watch.is_usable(2)
    watch.needed[2] = site
    await poll()
    assert cluster.launcher.replaced == [(2, "object")]
    watch.endpoints[2] = replace(watch.endpoints[2], node_id="c", log_epoch=2)
    await poll()
    assert cluster.launcher.replaced == [(2, "object")]
    assert watch.is_usable(2)


async def test_a_stopped_leaders_next_process_is_not_replaced_for_its_former_node(cluster, clock, watch):
    watch.away = {"b": "without the bucket"}
    await clock.advance(TICK_S)
    watch.expect_on(2, "c", 0.0)
    await clock.advance(SILENCE_S)
    assert cluster.launcher.replaced == []


async def test_a_leader_that_was_already_running_is_replaced_for_its_real_node(cluster, clock, watch):
    watch.away = {"b": "without the bucket"}
    watch.expect_on(2, "c", 0.0)
    watch.record_heartbeat(2)
    await clock.advance(TICK_S)
    assert cluster.launcher.replaced == [(2, "object")]


async def test_a_leader_that_has_not_registered_follows_the_node_on_which_it_was_started(cluster, clock, watch):
    watch.expect_on(1, "b", 0.0)
    watch.needed[1] = LeaderSite(wal_class="file", node="c")
    watch.away = {"b": "without the bucket"}
    with patch.object(cluster.launcher, "replace_leader", side_effect=RetryError("Ray is away.")):
        await clock.advance(TICK_S)
    await clock.advance(2 * TICK_S)
    assert cluster.launcher.replaced == [(1, "file")]
    watch.needed[1] = LeaderSite(wal_class="file", node="a")
    watch.away = {"c": "without the bucket"}
    await clock.advance(2 * TICK_S)
    assert cluster.launcher.replaced == [(1, "file")] * 2


@pytest.mark.long
@pytest.mark.parametrize("recovery_s", [0, 110])
async def test_a_leader_that_never_contacts_this_controller_is_replaced(cluster, clock, watch, recovery_s):
    watch.expect(1, recovery_s)
    watch.expect(2)
    watch.forget(2)
    for _ in range(int((14 + recovery_s) / TICK_S)):
        await clock.advance(TICK_S)
        assert cluster.launcher.replaced == [] and not watch.is_live(1)
    await clock.advance(TICK_S)
    assert cluster.launcher.replaced == [(1, "file")]


async def test_a_leader_that_this_controller_has_just_started_gets_time_to_recover(cluster, clock, watch):
    watch.expect(1)
    cluster.launcher.starting[1] = "node"
    await clock.advance(4 * SILENCE_S)
    cluster.launcher.starting.clear()
    await clock.advance(3 * SILENCE_S)
    assert cluster.launcher.replaced == []
    await clock.advance(SILENCE_S)
    assert cluster.launcher.replaced == [(1, "file")]


async def test_the_first_heartbeat_ends_the_wait_for_it(cluster, clock, watch):
    watch.expect(1)
    for _ in range(20):
        await clock.advance(8)
        watch.record_heartbeat(1)
    assert cluster.launcher.replaced == []


@pytest.mark.long
async def test_the_wait_for_a_first_heartbeat_restarts_after_a_pause_or_a_network_partition(cluster, clock, watch):
    watch.expect(1)
    await clock.jump(1000)
    watch.is_cut_off = True
    await clock.advance(200)
    watch.is_cut_off = False
    await clock.advance(SILENCE_S)
    assert cluster.launcher.replaced == []


async def test_a_leader_with_many_partitions_has_time_to_recover_from_an_unnoticed_restart(cluster, clock, watch):
    watch.record_heartbeat(1, partition_count=50_000)
    await clock.advance(34)
    assert not watch.is_live(1) and cluster.launcher.replaced == []
    await clock.advance(TICK_S)
    assert cluster.launcher.replaced == [(1, "file")]
