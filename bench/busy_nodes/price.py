"""Prices 300 MiB/s with the cost estimate, but with a sample's CPU time, file operations and bytes between zones.

The price holds only for a sample at the target load, because nodes at another load share more or less of their work.
"""

import sys
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from bench.busy_nodes.plan import GROUPS, Role, Sample, Wal
from raylog.costs import needs, prices
from raylog.costs.bill import MONTH_S, Bill, Load, bill
from raylog.costs.file_systems import FileUse, provision
from raylog.costs.measured import MEDIAN, BusyNode
from raylog.costs.sizing import Processes, smallest_layout
from raylog.costs.traffic import Workload
from raylog.model.limits import Limits
from raylog.model.limits.units import MIB
from raylog.storage.wals.wal_class import parse_wal_class

LOAD: Final = Load(peak_mib_s=300, average_mib_s=300, fanout=GROUPS, retention_s=72 * 3600, zones=3, compression=0.2)
NO_BALANCER_LIMIT: Final = Limits.from_mapping({"balance.leader_bytes_max": sys.maxsize})
"""Sizes the leaders by their CPU time alone."""

_FENCE_READ_BYTES: Final = 4096
"""The file server reads a whole block."""


def cheapest(sample: Sample, wal: Wal, limits: Limits) -> Bill | None:
    """Return the bill on the cheapest x86 machine of AWS, or None if no cluster can serve the load."""
    return min(_bills(sample, wal, limits), key=lambda each: each.dollars, default=None)


def _bills(sample: Sample, wal: Wal, limits: Limits) -> Iterator[Bill]:
    region, has_relay = prices.load().region("aws").on(prices.Arch.X86), wal is Wal.RELAY
    wal_class = parse_wal_class(wal, "object:" if wal is Wal.OBJECT else "file:///wal")
    setup = needs.Setup(batch_bytes=sample.batch_bytes)
    peak = Workload(
        bytes_s=LOAD.peak_mib_s * MIB,
        fanout=LOAD.fanout,
        zones=LOAD.zones,
        partitions=setup.partitions,
        batch_bytes=setup.batch_bytes,
        retention_s=LOAD.retention_s,
    )
    measured = replace(MEDIAN, busy_nodes={wal.value: {sample.batch_bytes: _busy_node(sample)}})
    total, samples_hz = sample.total, peak.bytes_s / sample.produced_bytes
    for machine in region.machines:
        layout = smallest_layout(
            peak,
            machine,
            region,
            wal_class,
            Processes(),
            measured,
            has_file_system=has_relay,
            relay=has_relay,
            limits=limits,
        )
        if layout is None:
            continue
        need = needs.usage(LOAD, setup, layout, machine, region)
        need = replace(need, crossing_gib=total.between_zones_bytes * samples_hz * MONTH_S / 2**30)
        if need.files is not None:
            files = FileUse(
                written_bytes_s=total.written_bytes * samples_hz,
                read_bytes_s=(total.read_bytes + total.fence_reads * _FENCE_READ_BYTES) * samples_hz,
                writes_hz=(total.ring_writes + total.wal_writes) * samples_hz,
                stored_bytes=need.files.stored_bytes,
            )
            need = replace(need, files=files, file_system=provision(region.file_system("openzfs"), files))
        yield bill(need, region)


def _busy_node(sample: Sample) -> BusyNode:
    gateway_us, leader_us = (1e6 * sample.counts[role].cpu_s / sample.batches for role in (Role.GATEWAY, Role.LEADER))
    return BusyNode(
        batches_hz=sample.batches / sample.seconds / sample.shape.nodes,
        gateway_us=gateway_us,
        leader_us=leader_us,
        lowest_us=gateway_us + leader_us,
        highest_us=gateway_us + leader_us,
        file_operations=sample.total.file_operations / sample.batches,
    )
