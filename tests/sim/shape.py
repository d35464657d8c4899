"""The configuration of a run's cluster, with limits that are scaled down for short runs."""

import math
from bisect import bisect
from collections.abc import Iterator
from dataclasses import dataclass, field, fields, is_dataclass, replace
from enum import Enum, auto
from itertools import accumulate
from random import Random
from typing import Any

from raylog.model.limits import Limits
from raylog.model.limits.controller import BalanceLimits, ControllerLimits
from raylog.model.limits.leader import CompactionLimits, IndexLimits, LeaderLimits
from raylog.model.limits.relay import RelayLimits
from raylog.model.limits.rounds import RoundLimits
from raylog.model.limits.storage import GarbageLimits, LogLimits, StoreLimits
from raylog.storage.wals.file_wal import FileWalLimits
from raylog.storage.wals.wal import FlushPolicy
from tests.sim.access_shape import SHORT_QUOTA_WINDOW, AccessShape
from tests.sim.availability.kinds import LastingFault
from tests.sim.share_members import BROKER_CONFIGS as SHARE_CONFIGS
from tests.sim.streams_members import BROKER_CONFIGS as STREAMS_CONFIGS

HELD_BYTES = LeaderLimits().unflushed_bytes_max
SPILLING_BYTES = 4 * 1024
"""A leader's write buffer in runs that exercise reading back from the WAL. It holds a few batches."""
SWITCHING_PRICES = {"raylog.price.writes.1000": "0.000002", "raylog.price.reads.1000": "0"}
"""Prices at which an upload costs as much as 107 bytes between zones. Gateways then change their produce path often."""
SKEW_MS_MAX = 1_000
"""The largest difference between two nodes' clocks, without ``clock_offsets_s``."""
ALWAYS_BUSY_S = 0.01
"""A ``busy_period_s`` so short that rounds keep their full length."""
SECOND_TOPIC = "second-topic"
PRODUCE_PATHS = ("bucket", "auto", "leader")
EAGER_BALANCE = BalanceLimits(
    report_s=0.9, half_life_s=1.0, move_bytes_min=2_000, move_partitions_min=1, moves_max=2, rest_s=2.0, move_s_max=3.0
)
"""Limits at which the balancer moves a partition that is written ten times a second, or even an idle one."""
EAGER_BALANCE_CONFIGS = {"leader.imbalance.check.interval.seconds": "1", "leader.imbalance.per.broker.percentage": "5"}
_OBJECT_POLICY = FlushPolicy(interval_ms=100, max_bytes=1 << 20, immediate=True)
_DELAYS_S_MAX = (0.3, 0.3, 1.5, 1.5, 1.5, 4.0, 4.0, 8.0, 8.0, 14.0, 14.0, 42.0)
"""Each exceeds one more group of timeouts. The longest is rare, because a run's cost grows with its virtual time."""


class Operation(Enum):
    """See ``tests.sim.operations``."""

    DEDICATE_LEADERS = auto()
    CHANGE_PRODUCE_PATHS = auto()
    DRAIN_NODES = auto()
    CUT_POWER = auto()
    SUSPEND_LEADERS = auto()
    DISTURB_WAL_BUCKETS = auto()
    CHANGE_CODECS = auto()
    DISTURB_HEAD = auto()


def limits(
    *,
    checkpoint_slots: int = 12,
    trim_grace_s: float = 8.0,
    garbage_interval_s: float = 3.0,
    unflushed_bytes_max: int = HELD_BYTES,
) -> Limits:
    """Return limits so low that a short run includes checkpoints, trimming, garbage collection and reads from the
    bucket."""
    return Limits(
        leader=LeaderLimits(
            checkpoint_slots=checkpoint_slots,
            register_backoff_s_max=1.0,
            wal_rest_s_min=1.0,
            tail_cache_bytes=min(16 * 1024, unflushed_bytes_max),
            unflushed_bytes_max=unflushed_bytes_max,
            read_back_bytes_max=min(16 * 1024, unflushed_bytes_max),
        ),
        store=StoreLimits(attempt_s_max=2.0, patience_s=8.0, backoff_s_max=1.0),
        compaction=CompactionLimits(
            interval_s=0.5,
            segment_bytes=4096,
            run_bytes_min=2048,
            sources_max=3,
            fan_in=2,
            levels_max=3,
            expiring_s=1.0,
            cleaning_bytes=2_000,
            cleaning_keys_max=3,
        ),
        log=LogLimits(trim_grace_s=trim_grace_s, retry_delay_s_max=1.0, tail_bytes=4096),
        controller=ControllerLimits(
            leader_poll_s_max=1.0,
            leader_silence_s_max=3.0,
            poll_s_max=5.0,
            checkpoint_slots=checkpoint_slots,
            launch_retry_s=0.5,
        ),
        garbage=GarbageLimits(
            grace_s=trim_grace_s, interval_s=garbage_interval_s, delete_keys_max=5, erase_after_rounds=math.inf
        ),
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Shape:
    """The configuration and features of a run's cluster."""

    gateways: int = 2
    """The number of nodes, each of which is one broker."""
    gateways_per_node: int = 1
    callback_cpu_s: float = 0.0
    """The CPU time that a gateway reports for each callback that it has run. Callbacks take no virtual time."""
    busy_period_s: float | None = None
    """If set, gateways and leaders report a shortage of CPU time for most of each such period, and work in rounds."""
    is_checked: bool = True
    """Whether the roles' state is compared with full scans, and single requests can have faults. Both are slow."""
    object_policy: FlushPolicy = _OBJECT_POLICY
    leaders_per_class: int = 2
    wal_classes: tuple[str, ...] = ("file", "object")
    wal_segment_bytes: int = 12 << 10
    """A file WAL's segment size. Small segments are freed early, while a large one retains flushed entries for long."""
    wal_spares_max: int = FileWalLimits().spares_max
    """The number of segments that a file WAL keeps for reuse. With few, flushed entries are deleted early, even by a
    writer that has not noticed that it is fenced."""
    wal_waiting_bytes_max: int = FileWalLimits().waiting_bytes_max
    """The limit of a file or zones WAL's write queue."""
    wal_commit_bytes_max: int = FileWalLimits().group_bytes_max
    wal_latency_s: float = 0.0
    """Added to each operation of a file WAL. Only a slow WAL allows long rounds."""
    is_wal_shared: bool = False
    """Whether the file WAL is on NFS."""
    is_wal_remote: bool = False
    """Whether leaders recognise the file WAL's volume as a network mount, and so handle its stalls."""
    is_wal_beside_bucket: bool = False
    """Whether the file WAL shares a disk with the bucket, and is bypassed when it has a backlog."""
    disk_bytes: int | None = None
    """The size of the bucket's disk, or None if the bucket is not on a local disk."""
    has_nodes: bool = False
    """Whether the controller knows of the nodes, and places leaders on them."""
    clocks_agree: bool = False
    """If false, the nodes' clocks are skewed by up to half a second."""
    clock_offsets_s: tuple[int, ...] = ()
    """How far each node's wall clock is ahead of the store's, in addition to its skew."""
    leaders_rest: bool = False
    """Whether the controller stops idle leaders."""
    has_zones: bool = False
    """The nodes are in zones."""
    nodes_per_zone: int = 1
    zone_sizes: tuple[int, ...] = ()
    """If set, the number of nodes in each zone, instead of ``nodes_per_zone``. The head is in the first."""
    has_local_volumes: bool = False
    """Each node has its own volume for the file WAL, so that its leaders can start nowhere else."""
    has_relay: bool = False
    """Frames between zones pass through the file system of ``tests.sim.relay``."""
    unmounted_node: str | None = None
    """A node that lacks that file system from the start until the faults end."""
    produce_path: str = "bucket"
    """The topics' ``raylog.produce.path``, if there are zones."""
    second_produce_path: str | None = None
    """If set, a second topic on the object WAL has this path, so that both paths lead to the same leaders."""
    has_append_times: bool = False
    """Topics have LogAppendTime."""
    has_consumer_groups: bool = False
    """Group members use the consumer protocol (KIP-848)."""
    has_share_groups: bool = False
    """Some clients are members of a share group (KIP-932)."""
    has_streams_groups: bool = False
    """Some clients are members of a streams group (KIP-1071)."""
    has_transactions: bool = False
    """Some producers write in transactions, to topics of their own."""
    changes_wals: bool = False
    """Topics change their WAL class during the faults."""
    is_compacted: bool = False
    """The initial topics use log compaction, unless they have retention by time or size."""
    has_extreme_topics: bool = False
    """Further topics have boundary values in their settings, and records with odd timestamps."""
    has_crowd: bool = False
    """There are more idempotent producers than ``leader.producers_max``."""
    has_branch: bool = False
    """A branch is created during the faults, and checked at the end."""
    has_bulk_loader: bool = False
    """One producer never slows down, and one request on the first gateway's Produce path has a long delay."""
    has_chorus: bool = False
    """Whether several producers send at the same moments."""
    has_streaming_producers: bool = False
    """Each producer writes steadily to a partition or two, so a failed batch has others in flight behind it."""
    has_lasting_clients: bool = False
    """The run ends with the phase of ``tests.sim.lasting``."""
    has_subscriber: bool = False
    """The workload includes a consumer of ``tests.sim.subscribers``."""
    has_quiet_phase: bool = False
    """The run ends with the phase of ``tests.sim.subscribers``."""
    has_slow_phase: bool = False
    """The run ends with the months of ``tests.sim.slow_topics``."""
    has_following_clients: bool = False
    """The run ends with the phase of ``tests.sim.following``."""
    watches_roles: bool = False
    """Silent roles are probed, and hung gateways and controllers are restarted, as on Ray. Otherwise they resume, as
    they do when Ray cannot kill them."""
    has_standby: bool = False
    """Ray needs its head, and a standby controller runs (``tests.sim.head``)."""
    is_head_bare: bool = False
    """The head is given no leaders."""
    ends_without_controller: bool = False
    """The phase of ``tests.sim.following.outage`` follows that one."""
    lasting_fault: LastingFault | None = None
    """If set, the run ends with the phase of ``tests.sim.availability``."""
    processing_s_max: float = 0.0
    """How long a member of a consumer group (KIP-848) may take between a fetch and its commit."""
    access: AccessShape = field(default_factory=AccessShape)
    has_coarse_faults: bool = True
    """Whole processes, nodes and the bucket fail. Without that, more requests are in flight when a single one fails."""
    pause_s_max: float = math.inf
    """The longest time for which the nemesis pauses a role."""
    delay_s_max: float = 0.0
    """The longest delay of a single request. With zero, single requests have no faults."""
    request_fault_interval_s: float = math.inf
    """The mean time between faults of single requests, in addition to those among the other faults."""
    move_interval_s: float = math.inf
    """The mean time between partition moves, in addition to those among the other faults."""
    operations: tuple[Operation, ...] = ()
    broker_configs: dict[str, str] = field(
        default_factory=lambda: {
            "group.initial.rebalance.delay.ms": "0",
            "group.min.session.timeout.ms": "100",
            "offsets.topic.num.partitions": "2",
            "transaction.state.log.num.partitions": "2",
            "log.retention.check.interval.ms": "700",
        }
    )
    limits: Limits = field(default_factory=limits)

    def __str__(self) -> str:
        return " ".join(_differences(self, Shape()))

    @property
    def nodes(self) -> list[str]:
        """The names of the nodes."""
        return [f"node-{index}" for index in range(self.gateways)]

    @property
    def topics(self) -> dict[str, str]:
        """The WAL class of each topic that exists from the start."""
        second = {SECOND_TOPIC: "object"} if self.second_produce_path else {}
        return {f"{wal}-topic": wal for wal in self.wal_classes} | second

    @property
    def topic_configs(self) -> dict[str, str]:
        """The settings that all topics share."""
        configs = {"raylog.produce.path": self.produce_path} if self.has_zones else {}
        return configs | ({"message.timestamp.type": "LogAppendTime"} if self.has_append_times else {})

    def zone_of(self, node: str) -> str | None:
        index = self.nodes.index(node)
        zone = bisect(list(accumulate(self.zone_sizes)), index) if self.zone_sizes else index // self.nodes_per_zone
        return f"zone-{zone}" if self.has_zones else None

    @property
    def wal_group_bytes(self) -> int:
        """The maximum size of a file WAL's commit. A WAL on the bucket's disk is bypassed when two full commits are
        waiting."""
        return 50 if self.is_wal_beside_bucket else self.wal_commit_bytes_max

    @classmethod
    def drawn(cls, rng: Random, seed: str, *, is_plain: bool = False) -> Shape:
        """Draw every property. Each group has its own generator, so a new property leaves the others as they were."""
        shape = _drawn_layout(rng)
        costly = (
            () if is_plain else (_with_lasting_clients, _with_workload, _with_pages, _with_erasure, _with_subscribers)
        )
        for draw in (_with_features, _with_limits, _with_faults, _with_operations, _with_gateways, *costly):
            shape = draw(shape, Random(f"{seed}/{draw.__name__}"))
        if "/" not in seed:
            shape = replace(shape, has_chorus=not is_plain and Random(f"{seed}/chorus").random() < 0.25)
            shape = _with_extremes(shape, Random(f"{seed}/extremes"))
            shape = replace(shape, has_slow_phase=Random(f"{seed}/months").random() < 0.1)
            shape = shape if is_plain else _with_following_clients(shape, Random(f"{seed}/followers"))
            shape = replace(shape, watches_roles=not is_plain and Random(f"{seed}/watch").random() < 0.3)
            shape = shape if is_plain else _with_relay(shape, Random(f"{seed}/zone mounts"))
            if shape.has_nodes and shape.watches_roles and not shape.ends_without_controller:
                shape = with_drawn_zones(shape, Random(f"{seed}/zones"))
                shape = replace(shape, lasting_fault=LastingFault.drawn(shape, Random(f"{seed}/lasting fault")))
        shape = _with_rounds(shape, Random(f"{seed}/rounds"))
        access = AccessShape.drawn(seed)
        return replace(shape, access=access, broker_configs=shape.broker_configs | access.broker_configs)


def _differences(value: Any, usual: Any) -> Iterator[str]:
    """Describe the fields in which two dataclasses differ."""
    for name in (each.name for each in fields(value)):
        own, other = getattr(value, name), getattr(usual, name)
        if is_dataclass(own):
            yield from (f"{name}.{text}" for text in _differences(own, other))
        elif own != other:
            yield f"{name}={own}"


def _drawn_layout(rng: Random) -> Shape:
    has_zones = rng.random() < 0.6
    wal_classes = rng.choice((["file", "object"],) * 4 + (["object"], ["file"], ["zones", "object"], ["zones", "file"]))
    if has_zones and "object" not in wal_classes:
        wal_classes[-1] = "object"  # only topics on the object WAL have uploads
    rng.shuffle(wal_classes)
    gateways = rng.choice((2, 2, 3, 3, 4) if has_zones else (1, 2, 3))
    return Shape(
        gateways=gateways,
        leaders_per_class=rng.choice((1, 2, 2, 2, 3)),
        wal_classes=tuple(wal_classes),
        wal_segment_bytes=rng.choice((12 << 10, 12 << 10, 128 << 10)),
        wal_spares_max=rng.choice((1, FileWalLimits().spares_max)),
        is_wal_shared=rng.random() < 0.5,
        is_wal_beside_bucket=rng.random() < 0.4,
        has_nodes=rng.random() < 0.4,
        clocks_agree=rng.random() < 0.2,
        leaders_rest=rng.random() < 0.3,
        has_zones=has_zones,
        nodes_per_zone=2 if gateways == 4 else 1,
        produce_path=rng.choice(("bucket", "auto")),
        second_produce_path=rng.choice((None, "leader", *PRODUCE_PATHS)) if has_zones else None,
    )


def with_drawn_zones(shape: Shape, rng: Random) -> Shape:
    """Give most clusters of three or four nodes unequal zones, or only two."""
    layouts = {3: ((), (1, 2), (1, 2), (2, 1)), 4: ((), (1, 2, 1), (1, 2, 1), (2, 1, 1), (1, 3))}
    return replace(shape, zone_sizes=rng.choice(layouts.get(shape.gateways, ((),)))) if shape.has_zones else shape


def _with_features(shape: Shape, rng: Random) -> Shape:
    has_share_groups, has_streams_groups = rng.random() < 0.15, rng.random() < 0.15
    return replace(
        shape,
        has_share_groups=has_share_groups,
        has_streams_groups=has_streams_groups,
        has_consumer_groups=rng.random() < 0.25,
        has_transactions=rng.random() < 0.35,
        has_append_times=rng.random() < 0.2,
        changes_wals=rng.random() < 0.3 and len(shape.wal_classes) > 1,
        has_branch=rng.random() < 0.12,
        is_compacted=rng.random() < 0.2,
        broker_configs={
            **shape.broker_configs,
            "offsets.topic.num.partitions": rng.choice("12"),
            "transaction.state.log.num.partitions": rng.choice("12"),
            "group.initial.rebalance.delay.ms": rng.choice(("0", "0", "300")),
            "group.consumer.session.timeout.ms": "4000",
            "group.consumer.heartbeat.interval.ms": "1000",
            **(SWITCHING_PRICES if shape.has_zones else {}),
            **(SHARE_CONFIGS if has_share_groups else {}),
            **(STREAMS_CONFIGS if has_streams_groups else {}),
        },
    )


def _with_limits(shape: Shape, rng: Random) -> Shape:
    drawn = limits(
        checkpoint_slots=rng.choice((1, 3, 12, 40)),
        trim_grace_s=rng.choice((8.0, 30.0, 200.0) if shape.has_zones else (1.5, 4.0, 20.0)),
        garbage_interval_s=rng.choice((1.0, 3.0)),
        unflushed_bytes_max=SPILLING_BYTES if rng.random() < 0.4 else HELD_BYTES,
    )
    drawn = with_drawn_memory(with_drawn_timeouts(drawn, rng), rng)
    if rng.random() < 0.15:
        drawn = replace(drawn, balance=EAGER_BALANCE)
        shape = replace(shape, broker_configs=shape.broker_configs | EAGER_BALANCE_CONFIGS)
    has_little_memory = drawn.gateway.total_bytes_max < Limits().gateway.total_bytes_max
    return replace(shape, limits=drawn, has_bulk_loader=has_little_memory and rng.random() < 0.25)


def with_drawn_timeouts(base: Limits, rng: Random) -> Limits:
    """Vary the timeouts, so that they expire in different orders."""
    return replace(
        base,
        gateway=replace(
            base.gateway,
            leader_connect_s_max=rng.choice((0.5, 2.0)),
            peer_read_s_max=rng.choice((0.3, 3.0)),
            straggler_s_max=rng.choice((0.5, 1.0, 4.0)),
            upload_stall_s=rng.choice((0.5, 2.0, 10.0)),
        ),
        leader=replace(base.leader, early_s_max=rng.choice((0.05, 1.0, 1.0))),
        store=replace(base.store, attempt_s_max=rng.choice((2.0, 2.0, 10.0)), patience_s=rng.choice((8.0, 8.0, 60.0))),
        controller=replace(base.controller, offer_s_max=rng.choice((0.1, 2.0))),
    )


def with_drawn_memory(base: Limits, rng: Random) -> Limits:
    """Shrink some groups of memory limits to the size of a few requests."""
    gateway, leader = base.gateway, base.leader
    if rng.random() < 0.4:
        gateway = replace(
            gateway,
            total_bytes_max=rng.choice((1_500, 4_000)),
            connection_bytes_max=rng.choice((500, 4_000)),
            connection_requests_max=rng.choice((2, 100, 100)),
            leader_bytes_max=rng.choice((400, 1_000)),
        )
    if rng.random() < 0.25:
        gateway = replace(
            gateway,
            answer_bytes_max=1_000,
            fetch_total_bytes_max=2_000,
            block_cache_bytes=8_000,
            tail_copies_bytes=2_000,
        )
    if rng.random() < 0.4:
        leader = replace(leader, early_bytes_max=rng.choice((400, 400, 1_000)))
    if rng.random() < 0.25:
        leader = replace(
            leader,
            answer_bytes_max=1_000,
            coordinator_bytes_max=2_000,
            unflushed_rows_max=rng.choice((20, 1_000)),
            slots_in_flight_max=rng.choice((1, 2, 8)),
            plan_run_bytes_max=500,
        )
    return replace(base, gateway=gateway, leader=leader)


def _with_faults(shape: Shape, rng: Random) -> Shape:
    has_coarse_faults = rng.random() < 0.7
    return replace(
        shape,
        has_coarse_faults=has_coarse_faults,
        # Uploads are safe only if no leader is suspended for half of the grace period: see docs/internals/zones.md.
        pause_s_max=0.45 * shape.limits.deletion_grace_s if shape.has_zones else math.inf,
        delay_s_max=rng.choice(_DELAYS_S_MAX),
        request_fault_interval_s=rng.choice((math.inf, 1.0, 0.4) if has_coarse_faults else (0.6, 0.2)),
        move_interval_s=rng.choice((math.inf, math.inf, 0.8, 0.3)),
    )


def _with_operations(shape: Shape, rng: Random) -> Shape:
    has_spare_node = shape.has_nodes and shape.gateways > 1
    drains = rng.random() < 0.5  # a drain and a power cut together could leave no node
    chances = {
        Operation.DEDICATE_LEADERS: 0.3 * shape.leaders_rest,
        Operation.CHANGE_PRODUCE_PATHS: 0.25 * shape.has_zones,
        Operation.DRAIN_NODES: 0.5 * (has_spare_node and drains),
        Operation.CUT_POWER: 0.5 * (has_spare_node and not drains),
        Operation.SUSPEND_LEADERS: 0.4 * shape.leaders_rest,
        Operation.DISTURB_WAL_BUCKETS: 0.6 * ("zones" in shape.wal_classes),
        Operation.CHANGE_CODECS: 0.15,
    }
    return replace(shape, operations=tuple(each for each, chance in chances.items() if rng.random() < chance))


def _with_gateways(shape: Shape, rng: Random) -> Shape:
    """Give some zoned clusters several gateways on each node, and load reports that come often enough to matter."""
    if not shape.has_zones:
        return shape
    balance = replace(shape.limits.balance, report_s=min(shape.limits.balance.report_s, rng.choice((0.9, 0.9, 10.0))))
    return replace(
        shape,
        gateways_per_node=rng.choice((1, 2, 2, 3) if shape.gateways == 2 else (1, 2)),
        callback_cpu_s=rng.choice((0.0001, 0.001, 0.005)),
        limits=replace(shape.limits, balance=balance),
    )


def _with_workload(shape: Shape, rng: Random) -> Shape:
    shape = replace(shape, has_streaming_producers=rng.random() < 0.2, processing_s_max=rng.choice((0.0, 0.0, 2.0)))
    if not shape.has_streaming_producers or rng.random() < 0.25:
        return shape
    # Batches can overtake each other only while producers make progress, so these runs have many brief faults.
    return replace(
        shape,
        leaders_per_class=max(2, shape.leaders_per_class),
        has_coarse_faults=False,
        delay_s_max=rng.choice((0.3, 0.5)),
        request_fault_interval_s=rng.choice((0.05, 0.1)),
        move_interval_s=rng.choice((0.3, 0.8)),
    )


def _with_lasting_clients(shape: Shape, rng: Random) -> Shape:
    return replace(shape, has_lasting_clients=rng.random() < 0.15)


def _with_following_clients(shape: Shape, rng: Random) -> Shape:
    """They need brokers to move between, and leaders that remember every idempotent producer."""
    is_long = shape.has_lasting_clients or shape.has_quiet_phase or shape.has_slow_phase
    if min(shape.gateways, shape.leaders_per_class) < 2 or shape.has_crowd or is_long or rng.random() < 0.5:
        return shape
    shape = replace(shape, has_following_clients=True, ends_without_controller=rng.random() < 0.5)
    return replace(shape, broker_configs=shape.broker_configs | SHORT_QUOTA_WINDOW)


def _with_relay(shape: Shape, rng: Random) -> Shape:
    """At the lowest limits, even compressed frames are relayed, rings wrap around and each read pauses the socket."""
    if not shape.has_zones or rng.random() >= 0.4:
        return shape
    relay = RelayLimits(
        ring_bytes=rng.choice((2 << 10, 8 << 10, 64 << 10)),
        chunk_bytes_min=rng.choice((24, 64, 64, 180)),
        write_bytes_max=rng.choice((300, 4_000)),
        read_ahead_bytes_max=rng.choice((100, 1_000, 1 << 20)),
    )
    unmounted_node = rng.choice(shape.nodes) if rng.random() < 0.15 else None
    shape = replace(shape, is_wal_remote=shape.is_wal_shared and rng.random() < 0.7)
    return replace(shape, has_relay=True, unmounted_node=unmounted_node, limits=replace(shape.limits, relay=relay))


def _with_rounds(shape: Shape, rng: Random) -> Shape:
    """Long rounds let the few requests of a run share them, and faults fall inside them."""
    if rng.random() >= 0.4:
        return shape
    rounds = RoundLimits(length_ms_max=rng.choice((10.0, 60.0)))
    shape = replace(shape, busy_period_s=rng.choice((3.0, 10.0)), limits=replace(shape.limits, rounds=rounds))
    return replace(shape, wal_latency_s=rng.choice((0.0, 0.006)))


def _with_subscribers(shape: Shape, rng: Random) -> Shape:
    return replace(
        shape,
        has_subscriber=rng.random() < 0.7,
        has_quiet_phase=rng.random() < 0.15 and not shape.has_lasting_clients,
        limits=with_drawn_subscriptions(shape.limits, rng),
    )


def with_drawn_subscriptions(base: Limits, rng: Random) -> Limits:
    """Vary how long a gateway trusts a leader's response, and leave some consumers or gateways without a
    subscription. Some tails have room for a few batches, or for none."""
    gateway, leader = replace(base.gateway, plan_s_max=rng.choice((0.4, 1.0))), base.leader
    if rng.random() < 0.2:
        gateway = replace(gateway, subscribed_partitions_max=rng.choice((3, 20, 30)))
    if rng.random() < 0.3:
        leader = replace(leader, subscribed_partitions_max=rng.choice((1, 4, 8)))
    if rng.random() < 0.25:
        gateway = replace(gateway, tail_copies_bytes=rng.choice((0, 1_500, 6_000)))
    return replace(base, gateway=gateway, leader=leader)


def _with_extremes(shape: Shape, rng: Random) -> Shape:
    shape = replace(shape, has_extreme_topics=rng.random() < 0.2)
    needs_idempotence = (
        shape.has_transactions or shape.has_lasting_clients or shape.has_share_groups or shape.has_streaming_producers
    )
    if needs_idempotence or shape.changes_wals or "object" not in shape.wal_classes or rng.random() < 0.7:
        return shape
    leader = replace(shape.limits.leader, producers_max=rng.choice((12, 16)))
    return replace(shape, has_crowd=True, limits=replace(shape.limits, leader=leader))


def _with_pages(shape: Shape, rng: Random) -> Shape:
    return replace(shape, limits=with_tiny_pages(shape.limits, rng)) if rng.random() < 0.5 else shape


def _with_erasure(shape: Shape, rng: Random) -> Shape:
    return replace(shape, limits=with_prompt_erasure(shape.limits, rng)) if rng.random() < 0.35 else shape


def with_prompt_erasure(base: Limits, rng: Random) -> Limits:
    """Copy live records away from deleted ones within seconds. Other runs erase nothing."""
    return replace(
        base,
        garbage=replace(
            base.garbage, interval_s=base.garbage.interval_s / 3, erase_after_rounds=rng.choice((0.0, 0.0, 1.5))
        ),
    )


def with_tiny_pages(base: Limits, rng: Random) -> Limits:
    """Seal index rows early, in pages of two or three entries, so that a short run builds trees of several heights.
    Half of these clusters also collect garbage in batches, as large ones do."""
    index = IndexLimits(
        seal_rows=1,
        partition_rows=rng.choice((1, 2, 4)),
        page_entries_max=rng.choice((2, 3)),
        mergeable_rows_max=rng.choice((0, 0, 4)),
        cache_bytes=rng.choice((0, 2_000)),
    )
    compaction = replace(
        base.compaction,
        levels_max=rng.choice((1, 1, 2)),
        run_bytes_min=rng.choice((1, 150, base.compaction.run_bytes_min)),
        expiring_s=0.2,
    )
    leader = replace(base.leader, plan_run_bytes_max=200, checkpoint_slots=min(base.leader.checkpoint_slots, 6))
    garbage = replace(base.garbage, candidates_max=rng.choice((3, base.garbage.candidates_max)))
    return replace(base, index=index, compaction=compaction, leader=leader, garbage=garbage)
