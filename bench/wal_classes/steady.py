"""The steady load: its latency, CPU time, bytes between zones, PUTs and price."""

import time
from collections.abc import Iterator
from itertools import chain
from typing import Final, NamedTuple

import psutil

from bench.harness import frame
from bench.harness.report import number
from bench.harness.servers import ServerError
from bench.traffic import wire
from bench.traffic.cases import MIB, RECORD_BYTES, Case
from bench.traffic.ledger import Ledger, latencies_s
from bench.traffic.load import Load
from bench.traffic.processes import CpuMeter
from bench.wal_classes.systems import Column, System
from raylog.costs import bill, needs, prices
from raylog.storage.wals.wal_class import parse_wal_class
from tests.hosts import network

Rows = Iterator[tuple[str, str]]
"""The names of rows, each with one column's value."""

CLIENT_SETTINGS: Final = {"client.id": "bench,zone={zone}", "max.poll.records": "1"}
_RETENTION_S: Final = 72 * 3600
_RATE_SHARE_MIN: Final = 0.95
_SAMPLE_S: Final = 5.0


class _Reading(NamedTuple):
    """The cumulative counters at one end of the window."""

    at_s: float
    busy_s: float
    cpu_s: float
    jit_s: float | None
    crossing_bytes: int
    puts: float | None


def measure(system: System, column: Column, mib_per_s: float, *, warm_up_s: float, seconds: float) -> Rows:
    case = Case(
        name="steady",
        mib_per_s=mib_per_s,
        producer_settings=CLIENT_SETTINGS,
        topic_settings={"retention.ms": str(1000 * _RETENTION_S)},
    )
    wire.start_counting()
    load = Load(case)
    with load.running():
        time.sleep(warm_up_s)
        cpu = CpuMeter(network.NODES)
        first = _read(system, cpu)
        while (left_s := first.at_s + seconds - time.time()) > 0:
            time.sleep(min(left_s, _SAMPLE_S))
            cpu.sample()
        last = _read(system, cpu)
    window_s = last.at_s - first.at_s
    rate, *latencies = steady_rows(load.ledger, mib_per_s, first.at_s, last.at_s)
    yield rate
    yield "steady load: machine busy, %", f"{100 * (last.busy_s - first.busy_s) / window_s:.0f}"
    yield from latencies

    jit_s = _increase(first.jit_s, last.jit_s)
    yield "servers' CPU time, cores", number((last.cpu_s - first.cpu_s - (jit_s or 0)) / window_s)
    yield "servers' CPU time: JIT compiler besides, cores", "" if jit_s is None else number(jit_s / window_s)
    produced_bytes = RECORD_BYTES * len(latencies_s(load.ledger.acknowledged.values(), first.at_s, last.at_s))
    yield "bytes between zones, per byte", number((last.crossing_bytes - first.crossing_bytes) / produced_bytes)

    priced = price(column, case, round(load.mean_batch_bytes()))
    system.check_layout(priced.need)
    puts = _increase(first.puts, last.puts)
    yield "PUTs to the cluster's bucket, 1/s", "" if puts is None else number(puts / window_s)
    yield "PUTs to the cluster's bucket: priced, 1/s", "" if puts is None else number(priced.need.writes_hz)
    yield "priced nodes", f"{priced.need.nodes} x {priced.need.machine.name}"
    yield "price of the steady load, $ a month", number(priced.dollars)
    load.delete_topic()


def _read(system: System, cpu: CpuMeter) -> _Reading:
    cpu.sample()
    return _Reading(
        at_s=time.time(),
        busy_s=busy_s(),
        cpu_s=cpu.seconds.total(),
        jit_s=system.jit_seconds(),
        crossing_bytes=wire.crossing_bytes(wire.by_link(wire.read_flows(), listeners={})),
        puts=system.puts(),
    )


def _increase(first: float | None, last: float | None) -> float | None:
    return None if first is None or last is None else last - first


def steady_rows(ledger: Ledger, mib_per_s: float, start_s: float, end_s: float) -> Rows:
    """Yield the rate and the latencies of a period. Raises ServerError if a record is lost, duplicated or reordered, or
    if the producers or a group did not reach the rate."""
    if violations := ledger.violations():
        raise ServerError(" ".join(violations))
    produced = latencies_s(ledger.acknowledged.values(), start_s, end_s)
    received = {f"Group {name}": latencies_s(group.values(), start_s, end_s) for name, group in ledger.received.items()}
    record_mib_per_s = RECORD_BYTES / MIB / (end_s - start_s)
    for clients, records in {"The producers": produced, **received}.items():
        reached = len(records) * record_mib_per_s
        if reached < _RATE_SHARE_MIN * mib_per_s:
            raise ServerError(
                f"{clients} ran at {reached:.2f} MiB/s instead of {mib_per_s:g}: use an idle machine, or lower --rate."
            )
    yield "steady load, MiB/s", number(len(produced) * record_mib_per_s)
    for name, seconds in (("produce", produced), ("end to end", list(chain(*received.values())))):
        p50, p99 = frame.percentiles(1000 * each for each in seconds)
        yield f"{name}: p50, ms", p50
        yield f"{name}: p99, ms", p99


def price(column: Column, case: Case, batch_bytes: int) -> bill.Bill:
    """Return the bill that ``raylog cost estimate --arch x86`` gives for the steady load."""
    load = bill.Load(
        peak_mib_s=case.mib_per_s,
        average_mib_s=case.mib_per_s,
        fanout=case.groups,
        retention_s=_RETENTION_S,
        zones=len(network.NODES),
        compression=1.0,
    )
    price_file, has_relay = prices.load(prices.SHIPPED), column is Column.RELAY
    region = price_file.region("aws", None).on(prices.Arch.X86)
    setup = needs.Setup(
        partitions=case.partitions,
        batch_bytes=batch_bytes,
        relay=has_relay,
        file_system="openzfs" if has_relay else None,
    )
    raylog, *_, kafka = needs.compare(
        load, region, price_file.warpstream, parse_wal_class("wal", column.wal_url), setup
    )
    return kafka if column is Column.KAFKA else raylog


def busy_s() -> float:
    """Return the time for which the machine's average core has been busy since it booted."""
    cores = psutil.cpu_times(percpu=True)
    return float(sum(sum(core) - core.idle - core.iowait for core in cores) / len(cores))
