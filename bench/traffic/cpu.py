"""The command behind ``make bench NAME=cpu``: a cluster's CPU time per process, per batch and per GB.

The steady loads differ in their rate and in their number of batches, so a least-squares fit separates the three parts.
The light load is reported apart, because its records do not go through the bucket. The topic has an object WAL.
``bench.busy_nodes`` measures a file WAL.
"""

import statistics
import sys
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Final

import numpy as np
import typer

from bench.harness import report
from bench.traffic.cases import Case
from bench.traffic.clusters import enter_hosts, fail, measure_all
from bench.traffic.measurement import Measurement, Window
from bench.traffic.processes import Role
from tests.hosts.host import PROJECT

STEADY: Final = (
    Case(name="heavy", mib_per_s=20, partitions=6),
    Case(name="few-batches", mib_per_s=10, partitions=6),
    Case(name="many-batches", mib_per_s=10),
)
LIGHT: Final = Case(name="light", mib_per_s=0.9)
_ROUNDS: Final = 3
_WINDOW: Final = Window(warm_up_s=5, seconds=12, awaits_compaction=False)
_DATA_PATH: Final = (Role.GATEWAY, Role.LEADER)
_BACKGROUND: Final = (Role.CONTROLLER, Role.OTHER)


def cpu(
    rounds: Annotated[int, typer.Option(min=1, help="How often to run each load.")] = _ROUNDS,
    sources: Annotated[
        Path, typer.Option(exists=True, file_okay=False, help="The checkout that the nodes run, after 'make compile'.")
    ] = PROJECT,
) -> None:
    """Measure the CPU time of three nodes in three zones at several loads, and separate its parts."""
    loads = (*STEADY, LIGHT)
    cases = [replace(load, name=f"{load.name}-{number}") for number in range(rounds) for load in loads]
    enter_hosts("bench.traffic.cpu", cases)
    seen = list(measure_all(cases, _WINDOW, sources.resolve()))
    if violations := [f"{each.case.name}: {text}" for each in seen for text in each.violations]:
        fail("\n".join(violations))
    values = defaultdict[str, list[float]](list)
    for first in range(0, len(seen), len(loads)):
        for name, value in _figures(dict(zip((load.name for load in loads), seen[first:], strict=False))):
            values[name].append(value)
    table = [["figure", "median", "lowest", "highest"]]
    table += [[name, *(f"{pick(own):.3g}" for pick in (statistics.median, min, max))] for name, own in values.items()]
    is_kept = rounds == _ROUNDS and sources.resolve() == PROJECT
    report.finish("cpu", table, " ".join(("python -m bench.traffic.cpu", *sys.argv[1:])), is_kept=is_kept)


def fit(loads: Sequence[tuple[float, float]], cores: Sequence[float]) -> tuple[float, float, float]:
    """Return the fixed cores, the seconds per batch and the seconds per GB that best explain ``cores``. Each load is
    given as batches per second and GB per second."""
    fixed, per_batch, per_gb = np.linalg.lstsq([(1.0, *load) for load in loads], cores, rcond=None)[0]
    return float(fixed), float(per_batch), float(per_gb)


def _figures(by_load: dict[str, Measurement]) -> Iterator[tuple[str, float]]:
    for name, seen in by_load.items():
        batches_hz, gb_s = _load(seen)
        yield f"{name}: MB/s", 1000 * gb_s
        yield f"{name}: batches per s", batches_hz
        yield f"{name}: bucket requests per s", seen.counted.bucket_requests.total() / seen.seconds
        yield f"{name}: gateways and leaders, cores", _cores(seen, *_DATA_PATH)
        yield f"{name}: clients, cores", seen.clients_cpu_s / seen.seconds
        yield f"{name}: machine busy, %", 100 * seen.machine_busy
    steady = [seen for name, seen in by_load.items() if name != LIGHT.name]
    for title, roles in (("gateways", [Role.GATEWAY]), ("leaders", [Role.LEADER]), ("both", _DATA_PATH)):
        fixed, per_batch, per_gb = fit([_load(seen) for seen in steady], [_cores(seen, *roles) for seen in steady])
        yield f"{title}: fixed, cores", fixed
        yield f"{title}: ms per batch", 1000 * per_batch
        yield f"{title}: s per GB", per_gb
    yield "Ray and the controller, cores", statistics.mean(_cores(seen, *_BACKGROUND) for seen in steady)


def _load(seen: Measurement) -> tuple[float, float]:
    """Return the batches and the GB per second. librdkafka sends one batch in each request."""
    return _requests_hz(seen, "Produce"), seen.produced_bytes / 1e9 / seen.seconds


def _requests_hz(seen: Measurement, api: str) -> float:
    return seen.counted.total("raylog_gateway_request_seconds_count", api=api) / seen.seconds


def _cores(seen: Measurement, *roles: Role) -> float:
    return sum(seen.cpu_s[role] for role in roles) / seen.seconds


if __name__ == "__main__":
    typer.run(cpu)
