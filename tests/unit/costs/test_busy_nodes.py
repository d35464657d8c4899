"""The estimate agrees with the stored results of the busy-nodes benchmark, and with those of lighter loads."""

import csv
from dataclasses import replace
from functools import cache
from itertools import product

import pytest

from bench.busy_nodes.figures import CPU, PRICE
from bench.busy_nodes.plan import Shape
from bench.busy_nodes.price import LOAD, NO_BALANCER_LIMIT
from bench.harness.report import RESULTS
from raylog.costs import measured, prices
from raylog.costs.measured import BUSY_NODES, HIGH, LOW, MEDIAN, TAIL_READS, TLS_ALLOWANCE, BusyNode
from raylog.costs.needs import Setup, cheapest
from raylog.costs.sizing import leaders_needed
from raylog.costs.traffic import Layout, Workload, traffic
from raylog.model.capacity import BUSY_MAX
from raylog.model.limits.units import KIB, MIB
from raylog.storage.wals.wal_class import parse_wal_class

X86 = prices.load().region("aws").on(prices.Arch.X86)
SIZES_KIB = 1, 16, 64
CASES = list(product(BUSY_NODES, SIZES_KIB))
FILE_OPERATIONS = "ring writes", "WAL writes", "ring reads", "WAL reads", "fence reads"


def rows(name):
    return list(csv.reader((RESULTS / f"{name}.csv").read_text(encoding="utf-8").splitlines()))


@cache
def cells():
    return {name: own.replace(",", "") for name, own, *_ in rows("busy-nodes")}


def stored(path, kib, figure):
    """The results omit a row of zeros."""
    return float(cells().get(f"{path} {kib} KiB: {figure}", 0))


def stored_node(path, kib):
    return BusyNode(
        stored(path, kib, "batches per s and node"),
        *(stored(path, kib, f"CPU time per batch: {role}, µs") for role in ("gateway", "leader")),
        *map(float, cells()[f"{path} {kib} KiB: {CPU} (range)"].split(" to ")),
        round(sum(stored(path, kib, f"{name} per batch") for name in FILE_OPERATIONS), 2),
    )


def stored_files(kib):
    """Return the relay's writes per batch, and its bytes written and read per byte. The fence takes a whole block."""
    writes = stored("relay", kib, "ring writes per batch") + stored("relay", kib, "WAL writes per batch")
    written, read = (stored("relay", kib, f"bytes {way} the file system per byte") for way in ("to", "from"))
    return writes, written, read + stored("relay", kib, "fence reads per batch") * 4 / kib


def cluster(path, kib):
    """Return the benchmark's load and layout."""
    shape, size_bytes = Shape(), kib * KIB
    bytes_s = shape.nodes * stored(path, kib, "batches per s and node") * size_bytes
    wal = parse_wal_class("wal", "object:" if path == "object" else "file:///wal")
    return (
        Workload(bytes_s=bytes_s, fanout=LOAD.fanout, zones=3, partitions=shape.partitions, batch_bytes=size_bytes),
        Layout(nodes=shape.nodes, gateways=shape.gateways, leaders=1, wal=wal, relay=path == "relay"),
    )


def estimated(path, kib):
    setup = Setup(batch_bytes=kib * KIB, file_system="openzfs" if path == "relay" else None, relay=path == "relay")
    return cheapest(LOAD, X86, cluster(path, kib)[1].wal, setup).dollars


def test_the_coefficients_are_the_stored_ones():
    assert {path: {kib * KIB: stored_node(path, kib) for kib in SIZES_KIB} for path in BUSY_NODES} == BUSY_NODES
    per_byte = (f"bytes {way} per byte" for way in ("to the file system", "from the file system", "between zones"))
    names = "ring writes per batch", *per_byte
    assert {kib * KIB: tuple(stored("relay", kib, name) for name in names) for kib in SIZES_KIB} == measured.BUSY_RELAY
    assert measured.BUSY_CPU in cells()["machine"]
    assert Shape().gateways == measured.BUSY_GATEWAYS
    load, layout = cluster("relay", 64)
    assert [replace(layout, relay=each).feeds(load) for each in (True, False)] == pytest.approx(
        2 * [TAIL_READS], rel=0.05
    )
    assert layout.far_feeds(load) == pytest.approx(measured.FAR_FEEDS)


@pytest.mark.parametrize(("path", "kib"), CASES)
def test_the_benchmarks_load_takes_its_cpu_time_and_the_assumed_time_for_storage(path, kib):
    (load, layout), node = cluster(path, kib), stored_node(path, kib)
    bucket_bytes, file_bytes = {"relay": (1, 11 / 3), "file": (1, 1), "object": (3, 0)}[path]
    storage_us = 30 * node.file_operations + load.batch_bytes * (2.3 * bucket_bytes + 0.5 * file_bytes) / 1000
    for level, expected_us in ((LOW, node.lowest_us), (MEDIAN, node.median_us), (HIGH, node.highest_us)):
        roles = replace(layout, measured=level).roles
        cores = layout.all_gateways * roles.gateway.cores + layout.all_leaders * roles.leader.cores
        cores += sum(role.variable_cores(load.bytes_s, load.batch_bytes) for role in (roles.gateway, roles.leader))
        assert 1e6 * TLS_ALLOWANCE * cores / load.batches_hz == pytest.approx(expected_us + storage_us)


@pytest.mark.parametrize(("wal", "has_relay"), [("file", True), ("file", False), ("object", False)])
def test_a_larger_batch_costs_more_but_less_per_byte(wal, has_relay):
    sizes_bytes = [2**power for power in range(7, 24)]
    for roles in (level.roles(wal, has_relay=has_relay) for level in (LOW, MEDIAN, HIGH)):
        for role in (roles.gateway, roles.leader):
            times_s = [role.batch_s(size_bytes) for size_bytes in sizes_bytes]
            cores = [role.variable_cores(1e6, size_bytes) for size_bytes in sizes_bytes]
            assert times_s[0] > 0
            assert (times_s, cores) == (sorted(times_s), sorted(cores, reverse=True))


@pytest.mark.parametrize("kib", SIZES_KIB)
def test_the_use_of_the_file_system_is_the_measured_one(kib):
    load, layout = cluster("relay", kib)
    files = traffic(load, layout, X86).files
    writes, written, read = stored_files(kib)
    assert files.writes_hz / load.batches_hz == pytest.approx(writes, rel=0.15)
    assert files.written_bytes_s / load.bytes_s == pytest.approx(written, rel=0.03)
    assert files.read_bytes_s / load.bytes_s == pytest.approx(read, rel=0.05)


@pytest.mark.parametrize(("path", "kib"), CASES)
def test_the_bytes_between_zones_are_the_measured_ones(path, kib):
    load, layout = cluster(path, kib)
    found = traffic(load, layout, X86).between_zones_bytes_s / load.bytes_s
    assert found == pytest.approx(stored(path, kib, "bytes between zones per byte"), rel=0.15, abs=0.005)


@pytest.mark.long
@pytest.mark.parametrize(("path", "kib"), CASES)
def test_the_estimate_has_the_benchmarks_price(path, kib):
    """The benchmark prices each pass, and a node more in each zone can cost a tenth."""
    assert estimated(path, kib) == pytest.approx(stored(path, kib, PRICE), rel=0.15)


@pytest.mark.parametrize("kib", SIZES_KIB)
def test_cpu_time_limits_a_leader_before_the_balancers_limit_does(kib):
    load, layout = cluster("relay", kib)
    usual, unlimited = (
        leaders_needed(load, X86.machine("c6in.xlarge"), each, X86)
        for each in (layout, replace(layout, limits=NO_BALANCER_LIMIT))
    )
    assert usual == unlimited


def test_the_balancers_limit_keeps_a_leader_within_its_volumes_throughput():
    load, layout = cluster("relay", 64)
    layout = replace(layout, relay=False)
    written_bytes_s = BUSY_MAX * layout.limits.balance.leader_bytes_max / (1 + layout.feeds(load))
    assert written_bytes_s <= 125 * MIB


def test_without_rounds_the_relays_bytes_are_the_simulated_ones():
    def seen(*figures):
        cases = "priced-relay", "priced-relay-seed-2", "priced-relay-seed-3"
        return sum(float(value) for case, name, value in rows("many-nodes") if case in cases and name in figures) / 3

    load, layout = cluster("relay", 64)
    load, layout = replace(load, bytes_s=300 * MIB), replace(layout, nodes=48, gateways=1, head_has_leaders=False)
    found = traffic(load, layout, X86)
    written = seen("WAL writes, bytes per byte", "ring writes, bytes per byte")
    read = seen(*(f"{file} reads, bytes per byte" for file in ("WAL", "ring", "fence")))
    assert not layout.works_in_rounds(load)
    assert found.files.written_bytes_s / load.bytes_s == pytest.approx(written, rel=0.01)
    assert found.files.read_bytes_s / load.bytes_s == pytest.approx(read, rel=0.05)
    assert 1 <= found.files.writes_hz / seen("WAL writes, per s", "ring writes, per s") < 1.25
    assert found.between_zones_bytes_s / load.bytes_s == pytest.approx(seen("between zones, per byte"), rel=0.15)


def test_small_batches_use_the_relay_only_in_rounds():
    load, layout = cluster("relay", 1)
    assert layout.relays(load)
    assert not layout.relays(replace(load, bytes_s=load.bytes_s / 100))
    assert not layout.relays(replace(load, batch_bytes=512))
    off = replace(layout.limits, rounds=replace(layout.limits.rounds, length_ms_max=0))
    assert traffic(load, replace(layout, limits=off), X86).between_zones_bytes_s > load.bytes_s
