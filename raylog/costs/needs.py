"""Estimates the resources that Raylog needs for a load, and compares its bill with those of other systems.

Each system is priced on the machine type that is cheapest for it. ``traffic`` predicts Raylog's bytes and requests, and
``sizing`` its nodes. This module adds storage, and lists the estimate's assumptions.
"""

import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final, assert_never

from raylog.costs import peers
from raylog.costs.bill import MONTH_S, ROOT_VOLUME_GIB, Bill, ColdNeed, Load, Need, bill
from raylog.costs.cold import ColdRule, cold_assumptions, cold_class, cold_need, retained_objects_hz
from raylog.costs.file_systems import FileUse, provision
from raylog.costs.measured import CPU, HIGH, LOW, MEDIAN, Coefficients
from raylog.costs.prices import Fee, Machine, Region
from raylog.costs.sizing import ARM_ALLOWANCE, NODES_MAX, Processes, leaders_needed, smallest_layout, utilisation
from raylog.costs.traffic import Layout, Traffic, Workload, traffic
from raylog.model.errors import InvalidError
from raylog.model.limits.units import KIB, MIB
from raylog.storage.wals.wal_class import DEFAULT_OBJECT_POLICY, WalClass

_GIB: Final = 1 << 30
_WAL_ZONES_MIN: Final = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class Setup:
    """The inputs of a cost estimate that describe Raylog's cluster and clients. The other systems' bills depend only on
    ``batch_bytes``, which limits their number of objects."""

    partitions: int = 1000
    batch_bytes: int = 64 * KIB
    keep_deleted_s: float = 0.0
    """How long versioning, soft deletion or the bucket's history keeps deleted objects."""
    processes: Processes = field(default_factory=Processes)
    cold: ColdRule | None = None
    """None if all records stay in the standard storage class."""
    file_system: str | None = None
    """The key of the regional file system that holds a file WAL and the relay."""
    relay: bool = False
    consumers: int | None = None
    commits_hz: float | None = None
    """The members and the offset commits of all groups. None omits them from the estimate."""


def compare(load: Load, region: Region, fee: Fee, wal: WalClass, setup: Setup | None = None) -> list[Bill]:
    """Return the monthly bills of Raylog, AutoMQ, WarpStream and Apache Kafka for a load, in that order.

    Each system is priced on the machine type that is cheapest for it. ``fee`` is WarpStream's vendor fee. AutoMQ
    and WarpStream get the flush interval of Raylog's object WAL, or its default if ``wal`` is of another kind. Raises
    InvalidError if Raylog cannot serve the load with this WAL and these machine types.
    """
    setup = setup or Setup()
    policy = DEFAULT_OBJECT_POLICY if wal.has_own_storage else wal.flush_policy
    flushes = peers.Flushes(interval_ms=policy.interval_ms, batch_bytes=setup.batch_bytes)
    others = [
        _cheapest_of((peers.automq(load, region, machine, flushes) for machine in region.machines), region),
        _cheapest_of((peers.warpstream(load, region, machine, flushes, fee) for machine in region.machines), region),
        _cheapest_of((peers.kafka(load, region, machine) for machine in region.machines), region),
    ]
    if setup.cold is not None:
        others = [bill(replace(other.need, cold=ColdNeed()), region) for other in others]
    if setup.file_system is not None:
        others = [bill(replace(other.need, files=FileUse()), region) for other in others]
    return [cheapest(load, region, wal, setup), *others]


def dollars_range(load: Load, region: Region, wal: WalClass, setup: Setup) -> tuple[float, float] | None:
    """Return Raylog's total with the low and with the high measured coefficients, or None if no cluster can serve the
    load with the high ones."""
    try:
        totals = [cheapest(load, region, wal, setup, measured).dollars for measured in (LOW, MEDIAN, HIGH)]
    except InvalidError:
        return None
    return min(totals), max(totals)


def cheapest(load: Load, region: Region, wal: WalClass, setup: Setup, measured: Coefficients = MEDIAN) -> Bill:
    """Return Raylog's bill on the machine type that costs least for this load.

    Raises InvalidError if the load is too high for one cluster, or if the WAL, file system and region do not match.
    """
    if setup.relay and setup.file_system is None:
        raise InvalidError("--relay needs a regional file system: add --file-system, such as openzfs.")
    if setup.file_system is not None and not wal.is_on_file_system and not setup.relay:
        raise InvalidError("Only a file WAL and the relay use --file-system: add --wal file, --relay or both.")
    if wal.buckets and region.express_zones is not None and region.express_zones < _WAL_ZONES_MIN:
        raise InvalidError(
            f"A zones WAL needs S3 Express One Zone in {_WAL_ZONES_MIN} zones, but {region.name} has it in "
            f"{region.express_zones}: choose another --wal or --region, or correct express_zones in a copy of the "
            "price file."
        )
    peak = _workload(load, setup, load.peak_mib_s)
    smallest = partial(smallest_layout, has_file_system=setup.file_system is not None, relay=setup.relay)
    needs = [
        _need(load, setup, layout, machine, region)
        for machine in region.machines
        if (layout := smallest(peak, machine, region, wal, setup.processes, measured)) is not None
    ]
    if needs:
        return _cheapest_of(needs, region)
    asked = f"{load.peak_mib_s:,.0f} MiB/s"
    if setup.consumers or setup.commits_hz:
        asked += " and these --consumers and --commits"
    if setup.processes != Processes():
        raise InvalidError(
            f"No cluster with this --gateways or --leaders value can handle {asked} on these "
            "machine types: omit the option, or choose a larger --machine."
        )
    if len(region.machines) == 1:
        raise InvalidError(
            f"No Raylog cluster of up to {NODES_MAX} x {region.machines[0].name} can handle {asked}: choose a "
            "--machine with more memory or CPUs, or omit that option."
        )
    raise InvalidError(
        f"No machine type in the price file can handle {asked} with up to {NODES_MAX} nodes: "
        "split the load across clusters, and estimate each separately."
    )


def _cheapest_of(needs: Iterable[Need], region: Region) -> Bill:
    return min((bill(need, region) for need in needs), key=lambda each: each.dollars)


def _workload(load: Load, setup: Setup, mib_s: float) -> Workload:
    return Workload(
        bytes_s=mib_s * MIB,
        fanout=load.fanout,
        zones=load.zones,
        partitions=setup.partitions,
        batch_bytes=setup.batch_bytes,
        retention_s=load.retention_s,
        consumers=setup.consumers or 0,
        commits_hz=setup.commits_hz or 0.0,
    )


def usage(load: Load, setup: Setup, layout: Layout, machine: Machine, region: Region) -> Need:
    """Return what a given cluster uses at the average load, without a cold storage class."""
    average = traffic(_workload(load, setup, load.average_mib_s), layout, region)
    wal_gib = layout.all_leaders * layout.wal.limits.capacity_bytes / _GIB if layout.has_wal_volumes else 0.0
    return Need(
        system="Raylog",
        machine=machine,
        nodes=layout.nodes,
        volume_gib=layout.nodes * ROOT_VOLUME_GIB + wal_gib,
        stored_gib=load.retained_gib + _garbage_gib(load, layout, average) + _kept_gib(load, setup, average, region),
        files=average.files if layout.has_file_system else None,
        writes_hz=average.puts_hz,
        wal_writes_hz=average.wal_puts_hz,
        wal_gib=average.wal_bytes_s * MONTH_S / _GIB,
        reads_hz=average.gets_hz,
        crossing_gib=average.between_zones_bytes_s * MONTH_S / _GIB,
        settings=f"--leaders {layout.leaders} --gateways {layout.gateways}",
    )


def _need(load: Load, setup: Setup, layout: Layout, machine: Machine, region: Region) -> Need:
    average = traffic(_workload(load, setup, load.average_mib_s), layout, region)
    peak = _workload(load, setup, load.peak_mib_s)
    need = replace(
        usage(load, setup, layout, machine, region),
        assumptions=(
            *_node_assumptions(peak, layout, machine, region),
            *_traffic_assumptions(load, setup, average, region),
            *_storage_assumptions(load, setup, layout, average, region),
        ),
        warnings=tuple(_partition_warnings(peak, layout, machine, region)),
    )
    if setup.file_system is not None:
        size = provision(region.file_system(setup.file_system), traffic(peak, layout, region).files)
        warnings = (
            *need.warnings,
            *size.warnings(),
            *_relay_warnings(_workload(load, setup, load.average_mib_s), layout),
        )
        need = replace(need, file_system=size, warnings=warnings)
    if setup.cold is None:
        return need
    prices = cold_class(region)
    hz = retained_objects_hz(load, layout, partitions=setup.partitions, rewritten_bytes_s=average.rewritten_bytes_s)
    cold = cold_need(load, setup.cold, prices, objects_hz=hz)
    assumptions = (*need.assumptions, *cold_assumptions(setup.cold, prices))
    return replace(need, stored_gib=need.stored_gib - cold.stored_gib, cold=cold, assumptions=assumptions)


def _garbage_gib(load: Load, layout: Layout, average: Traffic) -> float:
    """Return the GiB awaiting garbage collection.

    Expired records remain until the next collection. The inputs of object compaction also remain for the grace period.
    """
    garbage = layout.limits.garbage
    wait_s = garbage.interval_s / 2
    expired = load.average_mib_s * MIB * (max(0.0, garbage.grace_s - load.retention_s) + wait_s)
    return (expired + average.rewritten_bytes_s * (garbage.grace_s + wait_s)) / _GIB


def _kept_gib(load: Load, setup: Setup, average: Traffic, region: Region) -> float:
    """Return the GiB of deleted objects that versioning, soft deletion or the bucket's history still retains.

    Every object is deleted eventually, so this is the write rate times the time for which deleted objects are kept.
    """
    kept_s = setup.keep_deleted_s + region.expiry_delay_s if setup.keep_deleted_s else 0.0
    return (load.average_mib_s * MIB + average.rewritten_bytes_s) * kept_s / _GIB


def _node_assumptions(peak: Workload, layout: Layout, machine: Machine, region: Region) -> Iterator[str]:
    used = utilisation(peak, layout, machine, region)
    yield (
        f"At the peak{', after the loss of a zone,' if peak.zones > 1 else ''} the busiest node uses "
        f"{used.network:.0%} of its baseline network bandwidth and {used.cpu:.0%} of its CPUs."
    )
    for_arm = f". Arm has not been measured, and gets {ARM_ALLOWANCE - 1:.0%} more" if machine.is_arm else ""
    yield f"CPU time is as measured on {CPU}, and allows for TLS{for_arm}."
    if layout.wal.has_own_storage:
        yield "The CPU time per batch is that of busy nodes. A node with CPU time to spare needs more for each batch."
    if peak.consumers:
        yield (
            f"Apart from reading records, each of {peak.consumers:,} consumers sends heartbeats, and fetches from "
            f"{layout.brokers_per_consumer(peak):.0f} of the brokers twice a second."
        )
    if peak.commits_hz:
        yield (
            f"Consumers send {peak.commits_hz:,.8g} commits a second, of six partitions each. Their groups are spread "
            "evenly over the leader processes, and __consumer_offsets has the same WAL as the topics."
        )
    if not layout.head_has_leaders:
        yield (
            "One node is the Ray head. It serves clients, but runs no leader processes. With --leaders, it must "
            "advertise no CPUs to Ray for that."
        )
    match layout.wal.kind:
        case "file" if layout.has_wal_volumes:
            yield (
                "A WAL volume is in one zone. If that zone fails, unflushed records are unavailable until it recovers."
            )
        case "zones":
            yield (
                f"Each leader writes to its WAL's {len(layout.wal.buckets)} buckets every "
                f"{layout.wal.zone_limits.interval_s * 1000:g} ms without a break, which is the worst case. CPU time "
                "is that of a file WAL."
            )
        case "file" | "object":
            pass
        case _:
            assert_never(layout.wal.kind)


def _partition_warnings(peak: Workload, layout: Layout, machine: Machine, region: Region) -> Iterator[str]:
    if (leaders := math.ceil(leaders_needed(peak, machine, layout, region))) > peak.partitions:
        yield (
            f"Warning: this load is priced on {leaders:,} or more leader processes, but a partition has only one. "
            f"Use at least {leaders:,} partitions instead of {peak.partitions:,}."
        )


def _relay_warnings(load: Workload, layout: Layout) -> Iterator[str]:
    if load.zones > 1 and not layout.relay:
        yield "Records cross zones over sockets. Add --relay to pass them through the file system."
    elif load.zones > 1 and not layout.relays(load):
        yield (
            f"Warning: batches below {layout.relayed_bytes_min(load) / KIB:g} KiB are priced as crossing zones over "
            "sockets, because at this load the relay takes them only if several leave together."
        )


def _traffic_assumptions(load: Load, setup: Setup, average: Traffic, region: Region) -> Iterator[str]:
    written = load.average_mib_s * MIB
    yield (
        f"Producers write batches of {setup.batch_bytes / KIB:,.4g} KiB to {setup.partitions:,} partitions. Consumers "
        "read at the end of the log. Clients are spread evenly over the zones."
    )
    if load.zones > 1:
        way = "through the relay" if average.relayed_bytes_s else "directly"
        way = "through the bucket" if average.path == "bucket" else way
        yield f"Records go {way} to leaders in other zones."
    yield (
        f"For each byte produced, {average.between_zones_bytes_s / written:.3f} cross between zones, "
        f"{average.to_bucket_bytes_s / written:.2f} go to the bucket and "
        f"{average.from_bucket_bytes_s / written:.2f} come from it."
    )
    if setup.file_system is not None:
        yield (
            f"For each byte produced, {average.files.written_bytes_s / written:.2f} go to the file system and "
            f"{average.files.read_bytes_s / written:.2f} come from it. It is sized for the peak, and for full WALs."
        )
        if (copies := region.file_system(setup.file_system).disk_writes) > 1:
            yield f"The file server writes each byte to its disks {copies:g} times."
    if region.nat_gib:
        gib = (average.to_bucket_bytes_s + average.from_bucket_bytes_s + average.wal_bytes_s) * MONTH_S / _GIB
        yield (
            "The nodes reach the bucket through a VPC gateway endpoint. A NAT gateway would add "
            f"${gib * region.nat_gib:,.0f} a month."
        )


def _storage_assumptions(load: Load, setup: Setup, layout: Layout, average: Traffic, region: Region) -> Iterator[str]:
    yield f"Storage includes {_garbage_gib(load, layout, average):,.0f} GiB awaiting garbage collection."
    if setup.keep_deleted_s:
        yield (
            f"Storage also includes {_kept_gib(load, setup, average, region):,.0f} GiB of deleted objects that the "
            "bucket keeps."
        )
    else:
        yield "The bucket has no versioning or soft deletion. Use --keep-deleted to include their cost."
