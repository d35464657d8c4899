"""Finds the smallest cluster of a given machine type that can handle a workload, even after the loss of a zone.

Nodes are sized by network, CPU and memory, and run the default number of processes. The Ray head counts as a node:
it serves clients, but runs no leader processes if two other nodes can host them (docs/internals/processes.md). The
number of processes follows ``raylog.model.capacity``, as it does in the autoscaler.
"""

import math
from bisect import bisect_left
from dataclasses import dataclass, replace
from typing import Final

from raylog.costs.measured import COMMIT, FANOUT, IDLE_CONSUMER, TLS_ALLOWANCE, Coefficients
from raylog.costs.prices import Machine, Region
from raylog.costs.traffic import Layout, Traffic, Workload, traffic, updates_hz_max
from raylog.model.capacity import BUSY_MAX, Capacity
from raylog.model.config import ClusterConfig
from raylog.model.limits import Limits
from raylog.model.limits.units import MIB
from raylog.model.load import weight
from raylog.storage.wals.wal_class import WalClass

NODES_MAX: Final = 3000
ARM_ALLOWANCE: Final = 1.25
"""A multiplier for the measured CPU time. It is an assumption, because no benchmark has used an Arm machine."""

_GIB: Final = 1 << 30

_NODE_GIB: Final = 2.0
"""Per-node overhead of the operating system, Ray, the controller and the spare workers."""
_PROCESS_BYTES: Final = 150 * MIB
"""The memory of a gateway or leader without its buffers and caches."""
_VOLUME_BYTES_S: Final = 125 * MIB
"""The write throughput included in a gp3 volume's base price."""
LEADERLESS_HEAD_NODES_MIN: Final = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class Processes:
    """The numbers of gateways and leader processes per node that the user has chosen for a cost estimate. None stands
    for the default of ``raylog start``."""

    gateways: int | None = None
    leaders: int | None = None


def smallest_layout(
    peak: Workload,
    machine: Machine,
    region: Region,
    wal: WalClass,
    chosen: Processes,
    measured: Coefficients,
    *,
    has_file_system: bool = False,
    relay: bool = False,
    limits: Limits | None = None,
) -> Layout | None:
    """Return the smallest cluster layout that handles ``peak``, or None if it needs more than ``NODES_MAX`` nodes."""
    counts, defaults = range(peak.zones, NODES_MAX + 1, peak.zones), ClusterConfig()
    limits = limits or Limits()

    def layout(nodes: int) -> Layout:
        return Layout(
            nodes=nodes,
            gateways=chosen.gateways or defaults.gateways_on(machine.cpus),
            leaders=chosen.leaders or defaults.leaders_on(machine.cpus),
            head_has_leaders=nodes < LEADERLESS_HEAD_NODES_MIN,
            wal=wal,
            has_file_system=has_file_system,
            relay=relay,
            limits=limits,
            measured=measured,
        )

    found = bisect_left(counts, True, key=lambda nodes: utilisation(peak, layout(nodes), machine, region).is_safe)
    return layout(counts[found]) if found < len(counts) else None


@dataclass(frozen=True, slots=True, kw_only=True)
class Utilisation:
    """Resource utilisation of the busiest node, as fractions, at peak load after the loss of a zone."""

    network: float
    cpu: float
    memory: float
    processes: float
    """The ratio of required to available processes, for gateways or leaders, whichever is higher."""
    volume: float

    @property
    def is_safe(self) -> bool:
        return max(self.network, self.cpu, self.volume) <= BUSY_MAX and max(self.memory, self.processes) <= 1


def utilisation(peak: Workload, layout: Layout, machine: Machine, region: Region) -> Utilisation:
    """Estimate the busiest node's resource utilisation at peak load if one availability zone fails.

    The failed zone's clients and leaders move to the other zones. The Ray head is assumed to survive. That is the worst
    case, because the head usually runs no leaders.
    """
    zones = max(1, peak.zones - 1)
    nodes = layout.nodes // peak.zones * zones
    leader_nodes = nodes if layout.head_has_leaders else nodes - 1
    leaders = math.ceil(layout.all_leaders / leader_nodes)
    left = traffic(replace(peak, zones=zones), replace(layout, nodes=nodes, leaders=leaders), region)
    measured, roles = layout.measured, layout.roles
    compaction_cpus = left.rewritten_bytes_s / 1e9 * measured.compaction_gb_s
    cpus = measured.node_cores + layout.gateways * roles.gateway.cores + leaders * roles.leader.cores
    cpus += _gateway_cpus(peak, layout) / nodes + (_leader_cpus(peak, layout) + compaction_cpus) / leader_nodes
    return Utilisation(
        network=_node_bytes_s(peak, layout, left, nodes, leader_nodes) / (machine.network_mib_s * MIB),
        cpu=cpus * _allowance(machine) / machine.cpus,
        memory=_node_gib(layout, leaders) / (machine.memory_gib or math.inf),
        processes=max(
            _gateways_needed(peak, machine, layout) / layout.all_gateways,
            leaders_needed(peak, machine, layout, region) / layout.all_leaders,
        ),
        volume=peak.bytes_s / leader_nodes / _VOLUME_BYTES_S if layout.has_wal_volumes else 0.0,
    )


def _allowance(machine: Machine) -> float:
    return TLS_ALLOWANCE * (ARM_ALLOWANCE if machine.is_arm else 1)


def _gateway_cpus(peak: Workload, layout: Layout) -> float:
    """Return the gateways' variable CPU time, assuming that producing a byte costs as much as consuming it once."""
    records = layout.roles.gateway.variable_cores(peak.bytes_s, peak.batch_bytes) * (1 + peak.fanout) / (1 + FANOUT)
    idle_us = IDLE_CONSUMER.gateway_us * layout.brokers_per_consumer(peak)
    return records + _consumer_cpus(peak, idle_us, COMMIT.gateway_us)


def _leader_cpus(peak: Workload, layout: Layout) -> float:
    records = layout.roles.leader_cores(peak.bytes_s, peak.batch_bytes, layout.feeds(peak))
    return records + _consumer_cpus(peak, IDLE_CONSUMER.leader_us, COMMIT.leader_us)


def _consumer_cpus(peak: Workload, idle_us: float, commit_us: float) -> float:
    """Return one role's CPU time for idle consumers and commits, before the allowance for TLS."""
    return (peak.consumers * idle_us + peak.commits_hz * commit_us) / 1e6 / TLS_ALLOWANCE


def _gateways_needed(peak: Workload, machine: Machine, layout: Layout) -> float:
    """Return the number of gateways that the peak load needs, given that each uses at most one core."""
    allowance = _allowance(machine)
    capacity = Capacity.across(peak.zones, layout.roles.gateway.cores * allowance)
    return capacity.needed(_gateway_cpus(peak, layout) * allowance)


def leaders_needed(peak: Workload, machine: Machine, layout: Layout, region: Region) -> float:
    """Return the number of leaders that the peak load needs.

    A leader is limited by its one core, and by the load at which the balancer moves partitions away from it.
    """
    measured, batches_hz = layout.roles, peak.batches_hz
    cores = (_leader_cpus(peak, layout) + layout.all_leaders * measured.leader.cores) * _allowance(machine)
    received_bytes_s = peak.bytes_s / (peak.zones if traffic(peak, layout, region).path == "bucket" else 1)
    sent_bytes_s = peak.bytes_s * layout.feeds(peak) if layout.wal.has_own_storage else 0.0
    updates_hz = layout.feeds(peak) * min(batches_hz, peak.partitions * updates_hz_max(layout.wal, layout.limits))
    load = weight(received_bytes_s, sent_bytes_s, batches_hz + updates_hz)
    return Capacity.across(peak.zones).needed(max(cores, load / layout.limits.balance.leader_bytes_max))


def _node_bytes_s(peak: Workload, layout: Layout, left: Traffic, nodes: int, leader_nodes: int) -> float:
    """Return the outbound or inbound byte rate of a node that runs leaders, whichever is higher. A relayed byte counts
    as if it took the socket, as it does after a fault."""
    between_nodes = (left.between_zones_bytes_s + left.relayed_bytes_s + left.within_zones_bytes_s) / nodes
    wal_bytes_s = peak.bytes_s if layout.has_shared_wal else left.wal_bytes_s
    sent = peak.bytes_s * peak.fanout + left.to_bucket_bytes_s - left.rewritten_bytes_s
    received = peak.bytes_s + left.from_bucket_bytes_s - left.rewritten_bytes_s
    return (
        max(sent / nodes + wal_bytes_s / leader_nodes, received / nodes)
        + between_nodes
        + left.rewritten_bytes_s / leader_nodes
    )


def _node_gib(layout: Layout, leaders: int) -> float:
    """Return the memory of a node whose buffers and caches are all full."""
    gateway, leader = layout.limits.gateway, layout.limits.leader
    gateway_bytes = gateway.total_bytes_max + gateway.fetch_total_bytes_max + gateway.block_cache_bytes
    gateway_bytes += gateway.upload_sibling_bytes_max
    leader_bytes = leader.unflushed_bytes_max + leader.tail_cache_bytes + 2 * layout.limits.compaction.segment_bytes
    leader_bytes += leader.recent_slots_bytes
    used = layout.gateways * (_PROCESS_BYTES + gateway_bytes) + leaders * (_PROCESS_BYTES + leader_bytes)
    return _NODE_GIB + used / _GIB
