"""Turns samples into figures, and tabulates their medians."""

from collections.abc import Iterator, Sequence
from statistics import median
from typing import Final

from bench.busy_nodes import price
from bench.busy_nodes.plan import Role, Sample, Wal
from bench.harness.frame import Table
from bench.harness.report import number
from raylog.lab.outcome import percentile
from raylog.model.capacity import GATEWAY_FIXED_CORES, Capacity
from raylog.model.limits import Limits

CPU: Final = "CPU time per batch, µs"
PRICE: Final = "price, $ a month"
_TARGET_CORES: Final = {
    Role.GATEWAY: Capacity.across(price.LOAD.zones, GATEWAY_FIXED_CORES).use,
    Role.LEADER: Capacity.across(price.LOAD.zones).use,
}


def share_of_target(sample: Sample) -> float:
    """Return the utilisation of the busier role, as a fraction of the autoscaler's target in three zones."""
    return max(sample.cores(role) / cores for role, cores in _TARGET_CORES.items())


def summary(sample: Sample) -> str:
    """Describe a sample in one line."""
    rate = number(sample.batches / sample.seconds / sample.shape.nodes)
    roles = "; ".join(f"{role} {number(_cpu_us(sample, role))} µs, {sample.cores(role):.2f} cores" for role in Role)
    p99s = (number(1000 * percentile(each, 0.99)) for each in (sample.produce_s, sample.end_to_end_s))
    return f"{rate} batches per s and node; {roles}; p99 {' and '.join(p99s)} ms"


class Results:
    """Has a column for each cluster. The first is compared with the others."""

    def __init__(self, titles: Sequence[str]) -> None:
        self._titles = titles
        self._passes: dict[str, dict[str, list[float]]] = {}

    def add(self, title: str, wal: Wal, batch_kib: int, sample: Sample) -> None:
        figures = [*_figures(sample), *(_prices(sample, wal) if sample.shape.nodes == price.LOAD.zones else ())]
        for name, value in figures:
            self._passes.setdefault(f"{wal} {batch_kib} KiB: {name}", {}).setdefault(title, []).append(value)

    def table(self) -> Table:
        table = [["figure", *self._titles, *(f"over {title}" for title in self._titles[1:])]]
        for name, passes in self._passes.items():
            if not any(map(any, passes.values())):
                continue
            first, *others = medians = [median(passes[title]) if title in passes else None for title in self._titles]
            ratios = [first / other if first is not None and other else None for other in others]
            table.append([name, *map(_cell, [*medians, *ratios])])
            if name.endswith(CPU) and len(passes[self._titles[0]]) > 1:
                ranges = (f"{number(min(passes[title]))} to {number(max(passes[title]))}" for title in self._titles)
                table.append([f"{name} (range)", *ranges, *[""] * len(others)])
        return table


def overview(table: Table) -> Table:
    """Return the manual's table, which has the first cluster's figures in a row for each WAL and batch size."""
    cells = {name: own for name, own, *_ in table[1:]}
    columns: dict[str, tuple[str, ...]] = {name: (name,) for name in ("batches per s and node", CPU)}
    for name in ("produce", "end to end"):
        columns[f"{name}: p50 / p99, ms"] = (f"{name}: p50, ms", f"{name}: p99, ms")
    columns[PRICE] = (PRICE,)

    def cell(case: str, names: tuple[str, ...]) -> str:
        return " / ".join(cells[key] for name in names if (key := f"{case}: {name}") in cells)

    cases = dict.fromkeys(name.partition(": ")[0] for name in cells)
    return [["", *columns], *([case, *(cell(case, names) for names in columns.values())] for case in cases)]


def _cell(value: float | None) -> str:
    if value is None:
        return ""
    return f"{value:.2g}" if value < 0.1 else number(value)


def _cpu_us(sample: Sample, role: Role) -> float:
    return 1e6 * sample.counts[role].cpu_s / sample.batches


def _figures(sample: Sample) -> Iterator[tuple[str, float]]:
    total = sample.total
    yield "batches per s and node", sample.batches / sample.seconds / sample.shape.nodes
    yield "utilisation, % of target", 100 * share_of_target(sample)
    yield CPU, sum(_cpu_us(sample, role) for role in Role)
    for role in Role:
        yield f"CPU time per batch: {role}, µs", _cpu_us(sample, role)
    for role in Role:
        yield f"cores per {role}", sample.cores(role)
    for name, values_s in (("produce", sample.produce_s), ("end to end", sample.end_to_end_s)):
        for rank in (50, 99):
            yield f"{name}: p{rank}, ms", 1000 * percentile(values_s, rank / 100)
    yield "heartbeats and commits per s", sample.group_requests / sample.seconds
    for name, count in (
        ("fetches", sample.fetches),
        ("event loop iterations", total.polls),
        ("socket writes", total.socket_writes),
        ("ring writes", total.ring_writes),
        ("WAL writes", total.wal_writes),
        ("ring reads", total.ring_reads),
        ("WAL reads", total.wal_reads),
        ("fence reads", total.fence_reads),
    ):
        yield f"{name} per batch", count / sample.batches
    for name, size_bytes in (
        ("to the file system", total.written_bytes),
        ("from the file system", total.read_bytes),
        ("to and from the bucket", total.bucket_bytes),
        ("between zones", total.between_zones_bytes),
    ):
        yield f"bytes {name} per byte", size_bytes / sample.produced_bytes


def _prices(sample: Sample, wal: Wal) -> Iterator[tuple[str, float]]:
    if bill := price.cheapest(sample, wal, Limits()):
        yield PRICE, bill.dollars
        yield from ((f"price: {line.cause}, $ a month", line.dollars or 0.0) for line in bill.lines)
    if bill := price.cheapest(sample, wal, price.NO_BALANCER_LIMIT):
        yield "price without the balancer's limit, $ a month", bill.dollars
