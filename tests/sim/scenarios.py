"""Directed scenarios for situations that random faults reach too rarely. Each is the ``trouble`` of a run with a
matching shape."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from raylog.controller.controller import Controller
from raylog.leader.leader import Leader
from tests.harness.clocks import LoopClock
from tests.sim import end_offsets, lookup_scenarios, operations, page_scenarios, share_members, streams_members
from tests.sim.assignment_scenarios import ASSIGNMENTS_SHAPE, missed_assignments, outdated_idle_leader
from tests.sim.availability import scenarios as availability
from tests.sim.branch_scenarios import BRANCHED_SHAPE, FLUSHED_SHAPE, branched, branched_file_wals, sleeping_creator
from tests.sim.cleaning_scenarios import cleaned_together, cleaning_shape
from tests.sim.collector_scenarios import COLLECTED_MOVES_SHAPE, collected_moves
from tests.sim.control import ControllerClient
from tests.sim.cut_scenarios import (
    CUT_OFF_SHAPE,
    CUT_OFF_ZONES_SHAPE,
    PROBED_SHAPE,
    cut_off,
    empty_leaders_without_bucket,
    new_leaders_without_bucket,
    without_bucket,
)
from tests.sim.degraded_scenarios import DEGRADED_SCENARIOS
from tests.sim.disk_scenarios import FULL_DISK_SHAPE, full_disk
from tests.sim.garbage import ROLE
from tests.sim.head import scenarios as head
from tests.sim.lasting.scenarios import RECREATED_SHAPE, recreated
from tests.sim.log_scenarios import ORPHANS_SHAPE, TRIMMED_SHAPE, orphans, trimmed_while_compacting
from tests.sim.loop import Process
from tests.sim.mount_scenarios import MOUNTS_SHAPE, dead_target, lost_file_server, lost_mount
from tests.sim.nemesis import Nemesis
from tests.sim.node_upload_scenarios import SHARED_UPLOADS_SHAPE, hung_uploaders, lost_uploaders
from tests.sim.order_scenarios import (
    BUSY_SHAPE,
    CUT_OFF_BATCH_SHAPE,
    EXPIRED_UPLOADS_SHAPE,
    OVERTAKING_SHAPE,
    PIPELINED_SHAPE,
    SLOW_LEADERS_SHAPE,
    cut_off_batch,
    early_retries,
    expired_uploads,
    failed_verifications,
    overtaking_moves,
    pipelined,
    slow_leaders,
    suspended_table,
)
from tests.sim.partner_scenarios import (
    PARTNERS_SHAPE,
    lost_partner,
    lost_uploading_zone,
    repeated_losses,
)
from tests.sim.partner_view_scenarios import PARTNER_VIEWS_SHAPE, partner_views
from tests.sim.past_scenarios import COLLECTED_PAST_SHAPE, UNKEPT_SHAPE, collected_past, late_intent, overslept, unkept
from tests.sim.redirect_scenarios import NARROW_REDIRECTS_SHAPE, REDIRECTS_SHAPE, redirects, without_controller
from tests.sim.relay.scenarios import BUSY_RELAY_SHAPE, RELAY_SHAPE, relay_faults
from tests.sim.run import RECOVERY_S_MAX, Run, amid_random_trouble, random_trouble
from tests.sim.shape import EAGER_BALANCE, EAGER_BALANCE_CONFIGS, SPILLING_BYTES, Shape, limits
from tests.sim.stall_scenarios import STALLED_SHAPE, STALLS_SHAPE, stalled_wal, stalls
from tests.sim.subscribers.cleaned_tails import cleaned_tails, cleaned_tails_shape
from tests.sim.subscribers.near_tails import near_tails, near_tails_shape
from tests.sim.subscribers.scenarios import subscribers, subscribers_shape
from tests.sim.table_scenarios import lagging_tables, table_shape
from tests.sim.transaction_scenarios import TRANSACTIONS_SHAPE, UNDECIDED_SHAPE, abandoned_commits, undecided
from tests.sim.unflushed_scenarios import RECOVERED_SECONDS_SHAPE, UNFLUSHED_SHAPE, recovered_seconds, unflushed
from tests.sim.upload_scenarios import (
    LATE_REFERENCES_SHAPE,
    SKEWED_UPLOADS_SHAPE,
    UNCOMPACTED_SHAPE,
    ZONES_SHAPE,
    late_references,
    late_slots,
    old_uploads,
    skewed_uploads,
    zones,
)
from tests.sim.wal_scenarios import ZONE_TAKEOVERS_SHAPE, ZONE_WALS_SHAPE, zone_takeovers, zone_wals
from tests.sim.work_list_scenarios import quiet_partitions, quiet_shape
from tests.sim.zone_scenarios import lost_zones, zoned_shape

_IDS = 400
"""The number of producer ids per allocation. It is large enough for two controllers' ranges to overlap, whichever
blocks the gateways allocate in between."""
OUTAGE_S = 120.0

LIVE_TAKEOVERS_SHAPE = Shape(gateways=1, leaders_per_class=1, wal_classes=("file",), is_wal_shared=True)
CROSSED_TAKEOVERS_SHAPE = replace(LIVE_TAKEOVERS_SHAPE, wal_spares_max=1)
SLEEPING_CONTROLLER_SHAPE = Shape(
    gateways=1, leaders_per_class=1, limits=limits(checkpoint_slots=1, trim_grace_s=1.5, garbage_interval_s=0.5)
)
COLLECTED_CONTROLLER_SHAPE = Shape(
    gateways=1,
    leaders_per_class=1,
    limits=limits(checkpoint_slots=1, trim_grace_s=30.0, garbage_interval_s=0.2),
)
"""The pause is too short to make the controller check for a successor. Only the garbage collector's grace period keeps
its next slot occupied."""
OUTAGE_SHAPE = Shape(gateways=1, leaders_per_class=1)
SPILLING_SHAPE = Shape(
    gateways=1, leaders_per_class=1, wal_classes=("file",), limits=limits(unflushed_bytes_max=SPILLING_BYTES)
)
INTERRUPTED_RELEASE_SHAPE = Shape(gateways=1, wal_classes=("object",))
MOVES_SHAPE = Shape(gateways=1, wal_classes=("file",), wal_segment_bytes=1 << 20)
COMPACTED_SHAPE = Shape(is_compacted=True)
CONSUMER_GROUPS_SHAPE = Shape(
    gateways=1,
    wal_classes=("file",),
    has_consumer_groups=True,
    processing_s_max=2.0,
    broker_configs={**Shape().broker_configs, "group.consumer.session.timeout.ms": "4000"},
)
SHARE_GROUPS_SHAPE = Shape(
    wal_classes=("file",),
    has_share_groups=True,
    broker_configs={**Shape().broker_configs, **share_members.BROKER_CONFIGS},
)
STREAMS_GROUPS_SHAPE = Shape(
    gateways=1,
    wal_classes=("file",),
    has_streams_groups=True,
    broker_configs={**Shape().broker_configs, **streams_members.BROKER_CONFIGS},
)
BALANCED_SHAPE = Shape(
    leaders_per_class=3,
    leaders_rest=True,
    changes_wals=True,
    broker_configs=Shape().broker_configs | EAGER_BALANCE_CONFIGS,
    limits=replace(limits(), balance=EAGER_BALANCE),
)
DRAINED_SHAPE = Shape(gateways=3, has_nodes=True, changes_wals=True)
LOST_NODES_SHAPE = Shape(gateways=4, has_nodes=True)
RESTING_SHAPE = Shape(leaders_rest=True)
SLEEPING_COLLECTOR_SHAPE = Shape(
    gateways=1,
    wal_classes=("object",),
    limits=limits(checkpoint_slots=1, trim_grace_s=1.0, garbage_interval_s=1.0),
)


CHECKPOINT_ROWS = 40
SHORT_TAILS_SHAPE = Shape(
    gateways=1,
    leaders_per_class=1,
    limits=replace(
        limits(),
        leader=replace(limits().leader, checkpoint_slots=1_000_000, checkpoint_rows=CHECKPOINT_ROWS),
    ),
)
"""Only the number of rows triggers checkpoints."""


async def live_takeovers(run: Run) -> None:
    """Start successors while leaders are committing, so that the new writer's read of the WAL and the old writer's
    fence check interleave in every order."""
    cluster = run.cluster
    for _ in range(25):
        await asyncio.sleep(run.rng.uniform(0.2, 0.7))
        for leader_id in sorted(cluster.leaders):
            cluster.usurp(leader_id)
            cluster.disks[leader_id].stir(0.15)


async def crossed_takeovers(run: Run) -> None:
    """Let two successors take over a paused leader's WAL.

    The leader resumes and syncs a last commit after the second successor has read the WAL, but before the delayed first
    one has. So only the first, which is already fenced, finds that commit. Then the second pauses while consumers read
    from the first.
    """
    cluster = run.cluster

    def hold_up(old: Process) -> Callable[[Process], None]:
        takers: list[Process] = []

        def strike(taker: Process) -> None:
            takers.append(taker)
            if len(takers) == 1:
                cluster.pause(old, 0.25)
                cluster.pause(taker, 0.5)
            elif len(takers) == 2:
                cluster.loop.later(run.rng.uniform(0.002, 0.012), cluster.pause, taker, 1.2)

        return strike

    for _ in range(8):
        for leader_id, old in sorted(cluster.leaders.items()):
            cluster.disks[leader_id].ambush = hold_up(old)
            cluster.usurp(leader_id)
            cluster.usurp(leader_id)
        await asyncio.sleep(run.rng.uniform(1.8, 2.4))
    for disk in cluster.disks.values():
        disk.ambush = None


async def sleeping_controller(run: Run) -> None:
    """Pause a controller with a call in flight, until a successor has taken over its log and trimmed it past its next
    slot. That slot is then free again, but the controller must not allocate the ids that its successor has
    allocated."""
    cluster = run.cluster
    sleeper = cluster.controller
    assert sleeper is not None
    cluster.pause(sleeper, 8.0)
    asker = Process(cluster.loop, "asker", "clients")
    asker.run(_ask_for_ids(run))
    await asyncio.sleep(0.2)
    cluster.usurp_controller()
    for _ in range(12):
        await asyncio.sleep(0.6)
        await asker.run(_ask_for_ids(run))
    await asyncio.sleep(3.0)


async def store_clock_behind(run: Run) -> None:
    """Run ``sleeping_controller`` on a store whose clock is behind the machines' by twice the grace period."""
    skew_ms = -2000 * int(run.shape.limits.log.trim_grace_s)
    run.cluster.bucket.objects._clock = LoopClock(run.loop, wall_skew_ms=skew_ms)
    await sleeping_controller(run)


async def sleeping_collector(run: Run) -> None:
    """A garbage collection stalls for longer than the grace period after it has read the logs, while leaders keep
    writing and checkpointing."""
    cluster = run.cluster
    marking: set[str] = set()

    def put_to_sleep(sender: Process, what: str, key: str) -> None:
        if sender.name.startswith(ROLE) and what == "get" and key.startswith("leaders/"):
            marking.add(sender.name)
        elif sender.name in marking and not key.startswith(("leaders/", "metadata/")):
            cluster.bucket.ambush = None
            cluster.pause(sender, 3.5)

    for _ in range(5):
        cluster.bucket.ambush = put_to_sleep
        await asyncio.sleep(5.0)
    cluster.bucket.ambush = None


async def interrupted_release(run: Run) -> None:
    """Kill leaders when the slot that releases their partitions is in the bucket, but has not been reported."""
    cluster = run.cluster
    nemesis = Nemesis(cluster, run.rng)
    handing: set[str] = set()

    def strike(sender: Process, what: str, key: str) -> None:
        if "/handover/" in key and what == "put-new":
            handing.add(sender.name)
        elif "/log/" in key and what == "put-new" and sender.name in handing:
            handing.discard(sender.name)
            cluster.kill(sender)

    for _ in range(5):
        cluster.bucket.ambush = strike
        nemesis.move()
        await asyncio.sleep(2.5)
    cluster.bucket.ambush = None


async def interrupted_take_over(run: Run) -> None:
    """Kill leaders that serve a partition whose takeover is not in the bucket yet.

    The bucket becomes unavailable once the controller has recorded the release. The WAL keeps acknowledging records.
    """
    cluster = run.cluster
    nemesis = Nemesis(cluster, run.rng)

    def strike(sender: Process, what: str, key: str) -> None:
        parts = sender.role._parts if isinstance(sender.role, Controller) else None
        if what == "put-new" and parts is not None and any(parts.metadata._planned.pending()):
            cluster.bucket.ambush = None
            cluster.bucket.go_away(1.0)
            cluster.loop.later(run.rng.uniform(0.3, 0.9), end_leaders)

    def end_leaders() -> None:
        for process in list(cluster.leaders.values()):
            cluster.kill(process, power_lost=run.rng.random() < 0.5)

    for _ in range(6):
        cluster.bucket.ambush = strike
        nemesis.move()
        await asyncio.sleep(4.0)
    cluster.bucket.ambush = None


async def returning(run: Run) -> None:
    """Move partitions back and forth, and kill leaders whose WALs still have entries of partitions that have left."""
    cluster = run.cluster
    nemesis = Nemesis(cluster, run.rng)
    for _ in range(8):
        for _ in range(run.rng.randint(1, 3)):
            nemesis.move()
            await asyncio.sleep(run.rng.uniform(0.5, 1.5))
        for process in list(cluster.leaders.values()):
            if run.rng.random() < 0.7:
                cluster.kill(process, power_lost=run.rng.random() < 0.5)
        await asyncio.sleep(run.rng.uniform(0.5, 1.5))


async def short_tails(run: Run) -> None:
    """Kill leaders at random times. The trace records how many rows each successor replays after the newest
    checkpoint."""
    cluster = run.cluster
    for _ in range(12):
        await asyncio.sleep(run.rng.uniform(1.0, 4.0))
        for leader_id, process in sorted(cluster.leaders.items()):
            if isinstance(process.role, Leader):
                assert process.role._parts is not None
                checkpoints = process.role._parts.checkpoints
                run.trace.event("tail", f"leader-{leader_id} {checkpoints.replay_rows} {checkpoints.newest_slot}")
                cluster.kill(process)


async def compacted(run: Run) -> None:
    """Inject random faults during log compaction."""
    await random_trouble(run)


async def balanced(run: Run) -> None:
    """Inject random faults while the controller balances the reported load, and topics switch dedicated leaders on and
    off."""
    await amid_random_trouble(run, operations.dedicate_leaders(run.cluster, run.rng), _tell_of_moves(run))


async def _tell_of_moves(run: Run) -> None:
    told: dict[Any, Any] = {}
    while True:
        await asyncio.sleep(0.2)
        process = run.cluster.controller
        parts = process.role._parts if process is not None and process.role is not None else None
        ordered = {} if parts is None else parts.balancer._ordered
        for name, move in ordered.items():
            if told.get(name) != move:
                told[name] = move
                run.trace.event("balance", f"{name} to {move[0]}")


async def drained(run: Run) -> None:
    """Inject random faults while operators drain nodes and cancel drains. Most drains complete."""
    await amid_random_trouble(run, operations.drain_nodes(run.cluster, run.rng))


async def lost_nodes(run: Run) -> None:
    """Inject random faults while nodes lose power and restart. Other nodes only become unreachable for the
    controller."""
    await amid_random_trouble(run, operations.cut_power(run.cluster, run.rng))


async def resting(run: Run) -> None:
    """Inject random faults while busy leaders are stopped as if they were idle. Clients wake them immediately, often
    during their shutdown."""
    await amid_random_trouble(run, operations.suspend_leaders(run.cluster, run.rng))


def _fill_file_wal(run: Run, seconds: float) -> asyncio.Future[None]:
    async def write() -> None:
        try:
            await asyncio.wait_for(run.producers.write_steadily("file-topic", seconds), seconds + RECOVERY_S_MAX)
        except TimeoutError:
            run.world.odd(f"the cluster did not recover within {RECOVERY_S_MAX:.0f} s after the outage")

    return Process(run.loop, "steady", "clients").run(write())


async def outage(run: Run) -> None:
    """Make the bucket unavailable for two minutes."""
    await asyncio.sleep(2.0)
    run.cluster.bucket.go_away(OUTAGE_S)
    await _fill_file_wal(run, OUTAGE_S + 1.0)


async def spilling_outages(run: Run) -> None:
    """Cause two bucket outages that fill the write buffer but not the WAL. After one, the leader flushes its backlog.
    After the other, it is killed when the bucket returns."""
    cluster = run.cluster
    for is_killed in (False, True):
        await asyncio.sleep(1.5)
        seconds = run.rng.uniform(8.0, 25.0)
        cluster.bucket.go_away(seconds)
        writing = _fill_file_wal(run, seconds)
        for _ in range(int(seconds) + 1):
            await asyncio.sleep(1.0)
            _note_spilled(run)
        if is_killed:
            for process in list(cluster.leaders.values()):
                cluster.kill(process, power_lost=run.rng.random() < 0.5)
        await asyncio.sleep(3.0)
        await writing


def _note_spilled(run: Run) -> None:
    """Record how much data is only in WALs. The rest is in memory, which may exceed its limit by one slot that is being
    read back."""
    for process in run.cluster.leaders.values():
        parts = process.role._parts if isinstance(process.role, Leader) else None
        if parts is None:
            continue
        assert parts.flush.buffer.held_bytes <= 3 * SPILLING_BYTES, parts.flush.buffer.held_bytes
        run.trace.event("spilled", f"{process.name} {parts.write.appender.spilled_bytes}")


async def _ask_for_ids(run: Run) -> None:
    client: Any = ControllerClient(run.cluster.seat)
    first = await client.allocate_producer_ids(_IDS)
    run.trace.event("ids", f"{first} to {first + _IDS - 1}")
    run.history.producer_ids += range(first, first + _IDS)


SCENARIOS = {
    "live_takeovers": (LIVE_TAKEOVERS_SHAPE, live_takeovers),
    "crossed_takeovers": (CROSSED_TAKEOVERS_SHAPE, crossed_takeovers),
    "sleeping_controller": (SLEEPING_CONTROLLER_SHAPE, sleeping_controller),
    "collected_controller": (COLLECTED_CONTROLLER_SHAPE, sleeping_controller),
    "store_clock_behind": (COLLECTED_CONTROLLER_SHAPE, store_clock_behind),
    "sleeping_collector": (SLEEPING_COLLECTOR_SHAPE, sleeping_collector),
    "collected_moves": (COLLECTED_MOVES_SHAPE, collected_moves),
    "interrupted_release": (INTERRUPTED_RELEASE_SHAPE, interrupted_release),
    "interrupted_take_over": (MOVES_SHAPE, interrupted_take_over),
    "missed_assignments": (ASSIGNMENTS_SHAPE, missed_assignments),
    "outdated_idle_leader": (ASSIGNMENTS_SHAPE, outdated_idle_leader),
    "returning": (MOVES_SHAPE, returning),
    "overtaking_moves": (OVERTAKING_SHAPE, overtaking_moves),
    "pipelined": (PIPELINED_SHAPE, pipelined),
    "redirects": (REDIRECTS_SHAPE, redirects),
    "narrow_redirects": (NARROW_REDIRECTS_SHAPE, redirects),
    "without_controller": (REDIRECTS_SHAPE, without_controller),
    "relay_faults": (RELAY_SHAPE, relay_faults),
    "busy_relay": (BUSY_RELAY_SHAPE, random_trouble),
    "suspended_table": (BUSY_SHAPE, suspended_table),
    "cut_off_batch": (CUT_OFF_BATCH_SHAPE, cut_off_batch),
    "slow_leaders": (SLOW_LEADERS_SHAPE, slow_leaders),
    "early_retries": (SLOW_LEADERS_SHAPE, early_retries),
    "expired_uploads": (EXPIRED_UPLOADS_SHAPE, expired_uploads),
    "failed_verifications": (TRANSACTIONS_SHAPE, failed_verifications),
    "orphans": (ORPHANS_SHAPE, orphans),
    "trimmed_while_compacting": (TRIMMED_SHAPE, trimmed_while_compacting),
    "paged": (page_scenarios.paged_transactions_shape, random_trouble),
    "unreadable_pages": (page_scenarios.paged_shape, page_scenarios.unreadable_pages),
    "trimmed_while_sealing": (page_scenarios.paged_shape, trimmed_while_compacting),
    "slow_handovers": (page_scenarios.slow_handovers_shape, page_scenarios.slow_handovers),
    "quiet_partitions": (quiet_shape, quiet_partitions),
    "seeks": (lookup_scenarios.seeks_shape, lookup_scenarios.seeks),
    "rising_ends": (end_offsets.ENDS_SHAPE, end_offsets.rising_ends),
    "short_tails": (SHORT_TAILS_SHAPE, short_tails),
    "outage": (OUTAGE_SHAPE, outage),
    "full_disk": (FULL_DISK_SHAPE, full_disk),
    "spilling_outages": (SPILLING_SHAPE, spilling_outages),
    "consumer_groups": (CONSUMER_GROUPS_SHAPE, random_trouble),
    "share_groups": (SHARE_GROUPS_SHAPE, random_trouble),
    "streams_groups": (STREAMS_GROUPS_SHAPE, random_trouble),
    "transactions": (TRANSACTIONS_SHAPE, random_trouble),
    "undecided": (UNDECIDED_SHAPE, undecided),
    "abandoned_commits": (TRANSACTIONS_SHAPE, abandoned_commits),
    "recreated": (RECREATED_SHAPE, recreated),
    "subscribers": (subscribers_shape, subscribers),
    "near_tails": (near_tails_shape, near_tails),
    "cleaned_tails": (cleaned_tails_shape, cleaned_tails),
    "compacted": (COMPACTED_SHAPE, compacted),
    "lagging_tables": (table_shape, lagging_tables),
    "cleaned_together": (cleaning_shape, cleaned_together),
    "balanced": (BALANCED_SHAPE, balanced),
    "drained": (DRAINED_SHAPE, drained),
    "lost_nodes": (LOST_NODES_SHAPE, lost_nodes),
    "lost_partner": (PARTNERS_SHAPE, lost_partner),
    "lost_uploading_zone": (PARTNERS_SHAPE, lost_uploading_zone),
    "repeated_losses": (PARTNERS_SHAPE, repeated_losses),
    "lost_zones": (zoned_shape, lost_zones),
    "resting": (RESTING_SHAPE, resting),
    "zones": (ZONES_SHAPE, zones),
    "late_references": (LATE_REFERENCES_SHAPE, late_references),
    "late_slots": (LATE_REFERENCES_SHAPE, late_slots),
    "old_uploads": (UNCOMPACTED_SHAPE, old_uploads),
    "lost_uploaders": (SHARED_UPLOADS_SHAPE, lost_uploaders),
    "hung_uploaders": (SHARED_UPLOADS_SHAPE, hung_uploaders),
    "skewed_uploads": (SKEWED_UPLOADS_SHAPE, skewed_uploads),
    "branched": (BRANCHED_SHAPE, branched),
    "branched_file_wals": (FLUSHED_SHAPE, branched_file_wals),
    "sleeping_creator": (BRANCHED_SHAPE, sleeping_creator),
    "unflushed": (UNFLUSHED_SHAPE, unflushed),
    "recovered_seconds": (RECOVERED_SECONDS_SHAPE, recovered_seconds),
    "unkept": (UNKEPT_SHAPE, unkept),
    "collected_past": (COLLECTED_PAST_SHAPE, collected_past),
    "late_intent": (UNKEPT_SHAPE, late_intent),
    "overslept": (UNKEPT_SHAPE, overslept),
    "cut_off": (CUT_OFF_SHAPE, cut_off),
    "cut_off_zones": (CUT_OFF_ZONES_SHAPE, cut_off),
    "partner_views": (PARTNER_VIEWS_SHAPE, partner_views),
    "without_bucket": (CUT_OFF_SHAPE, without_bucket),
    "empty_leaders_without_bucket": (PROBED_SHAPE, empty_leaders_without_bucket),
    "new_leaders_without_bucket": (PROBED_SHAPE, new_leaders_without_bucket),
    "lost_mount": (MOUNTS_SHAPE, lost_mount),
    "lost_file_server": (MOUNTS_SHAPE, lost_file_server),
    "dead_target": (MOUNTS_SHAPE, dead_target),
    "stalled_wal": (STALLED_SHAPE, stalled_wal),
    "stalls": (STALLS_SHAPE, stalls),
    **DEGRADED_SCENARIOS,
    "zone_wals": (ZONE_WALS_SHAPE, zone_wals),
    "zone_takeovers": (ZONE_TAKEOVERS_SHAPE, zone_takeovers),
    **availability.SCENARIOS,
    **head.SCENARIOS,
}
