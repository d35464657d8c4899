"""The benchmark's options, and the order of its measurements."""

import os
import platform
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated, Final

import typer

from bench.busy_nodes import virtual_time
from bench.busy_nodes.cluster import Cluster
from bench.busy_nodes.figures import Results, overview, share_of_target, summary
from bench.busy_nodes.plan import Load, Plan, Role, Sample, Shape, Wal
from bench.fleet.load import next_rate
from bench.fleet.servers import source_tree
from bench.harness import frame
from raylog.model.errors import InvalidError
from raylog.model.limits import Limits
from tests.released.sources import ROOT

_SHAPE: Final = Shape()
_CHECK_SHAPE: Final = Shape(nodes=1, gateways=1, partitions=42, producers=12, members=4)
_BATCHES_KIB: Final = (64, 16, 1)
_FIRST_RATE_HZ: Final = 400.0
_SEARCH_STEP_S: Final = 0.5
_SEARCH_STEPS_MAX: Final = 10
_SEARCH_TOLERANCE: Final = 0.07
_DRIFT_WEIGHT: Final = 0.5
"""A pass corrects only part of its deviation from the target, because much of that is noise."""
_SETTLE_S: Final = {Wal.RELAY: 0.3, Wal.FILE: 0.3, Wal.OBJECT: 1.0}
"""How long a load runs before it is measured. An object WAL needs several flush intervals."""
_ADAPTATION_S: Final = 1.5
"""How long a new load runs before the first pass, so that the roles' moving averages follow it."""
_PROFILES: Final = ROOT / ".cache" / "profiles"


def busy_nodes(
    *,
    wal: Annotated[list[Wal] | None, typer.Option(help="Measure only this WAL; 'relay' is a file WAL with it.")] = None,
    kib: Annotated[list[int] | None, typer.Option(min=1, max=512, help="A batch size instead of 64, 16 and 1.")] = None,
    against: Annotated[list[str] | None, typer.Option(help="A commit or compiled work tree to measure too.")] = None,
    tree: Annotated[str | None, typer.Option(help="A commit or work tree to measure instead of this tree.")] = None,
    interpreted: Annotated[bool, typer.Option("--interpreted", help="Run Raylog without compiled modules.")] = False,
    limit: Annotated[list[str] | None, typer.Option(help="NAME=VALUE, for all but the other versions.")] = None,
    rate: Annotated[float | None, typer.Option(min=1, help="Fix the batches per second and node.")] = None,
    passes: Annotated[int, typer.Option(min=1)] = 3,
    seconds: Annotated[float, typer.Option(min=0.1, help="The virtual time that each pass measures.")] = 1.0,
    partitions: Annotated[int, typer.Option(min=3, max=10_000)] = _SHAPE.partitions,
    producers: Annotated[int, typer.Option(min=1)] = _SHAPE.producers,
    members: Annotated[int, typer.Option(min=1, help="The consumers of each of the two groups.")] = _SHAPE.members,
    check: Annotated[bool, typer.Option("--check", help="Compare virtual with real time, on one small node.")] = False,
    profile: Annotated[Role | None, typer.Option(help="Profile one process of this role with py-spy.")] = None,
) -> dict[str, frame.Table]:
    """Measure three busy nodes in three zones at the autoscaler's target load."""
    if platform.libc_ver()[0] != "glibc":
        raise InvalidError("This benchmark replaces functions of glibc: run it on a Linux that has that library.")
    if members > partitions:
        raise InvalidError("Each consumer needs a partition: lower --members, or raise --partitions.")
    own = Plan(
        limits=_limits(limit or [], is_for_this_tree=tree is None),
        tree=source_tree(tree or str(ROOT), is_compiled=not interpreted),
        is_compiled=not interpreted,
        wal=Wal.RELAY,
        shape=Shape(partitions=partitions, producers=producers, members=members),
    )
    plans = _in_both_times(own) if check else _with_versions(tree or "Raylog", own, against or [])
    results = Results(list(plans))
    with TemporaryDirectory() as folder:
        library = virtual_time.build(Path(folder))
        for kind in dict.fromkeys(wal or ([Wal.RELAY] if check else Wal)):
            with ExitStack() as stack:
                run = _Run(results, seconds, fixed_hz=rate, has_one_rate=check)
                for title, plan in plans.items():
                    run.add(Cluster(title, replace(plan, wal=kind), library, stack))
                for batch_kib in kib or _BATCHES_KIB:
                    run.compare(batch_kib, passes, profile)
    table = results.table()
    return {"busy-nodes": table, "busy-overview": overview(table)}


class _Run:
    """Loads clusters with the same WAL in turn."""

    def __init__(self, results: Results, seconds: float, *, fixed_hz: float | None, has_one_rate: bool) -> None:
        """With ``has_one_rate``, all clusters run at the first one's target load."""
        self._results, self._seconds = results, seconds
        self._fixed_hz, self._has_one_rate = fixed_hz, has_one_rate
        self._rates_hz: dict[Cluster, float] = {}
        self._begun = time.monotonic()

    def add(self, cluster: Cluster) -> None:
        self._rates_hz[cluster] = self._fixed_hz or _FIRST_RATE_HZ
        self._say(cluster, "process ids: " + ", ".join(f"{each.role} {each.pid}" for each in cluster.processes))

    def compare(self, batch_kib: int, passes: int, profile: Role | None) -> None:
        """Find each cluster's rate, and measure the passes. Every other pass reverses the clusters' order."""
        clusters = list(self._rates_hz)
        for cluster in clusters:
            if self._fixed_hz or (self._has_one_rate and cluster is not clusters[0]):
                self._rates_hz[cluster] = self._rates_hz[clusters[0]]
                self._measure(cluster, batch_kib, _ADAPTATION_S, "warm-up")
            else:
                self._find_rate(cluster, batch_kib)
        with ExitStack() as stack:
            if profile is not None:
                output = _PROFILES / f"{clusters[0].plan.wal}-{batch_kib}-{profile}.txt"
                stack.enter_context(clusters[0].profiling(profile, output))
                self._say(clusters[0], f"profiling into {output}")
            for index in range(passes):
                for cluster in reversed(clusters) if index % 2 else clusters:
                    sample = self._measure(cluster, batch_kib, self._seconds, f"pass {index + 1}")
                    self._results.add(cluster.title, cluster.plan.wal, batch_kib, sample)
                    if not self._fixed_hz and not self._has_one_rate:  # the machine's speed drifts
                        self._rates_hz[cluster] /= share_of_target(sample) ** _DRIFT_WEIGHT

    def _find_rate(self, cluster: Cluster, batch_kib: int) -> None:
        """Approach the target load from the last batch size's rate."""
        for step in range(1, _SEARCH_STEPS_MAX + 1):
            sample = self._measure(cluster, batch_kib, _SEARCH_STEP_S, "search")
            self._rates_hz[cluster] = next_rate(self._rates_hz[cluster], share_of_target(sample))
            if step * _SEARCH_STEP_S >= _ADAPTATION_S and abs(share_of_target(sample) - 1) < _SEARCH_TOLERANCE:
                return

    def _measure(self, cluster: Cluster, batch_kib: int, seconds: float, step: str) -> Sample:
        sample = cluster.measure(Load(batch_kib, self._rates_hz[cluster], _SETTLE_S[cluster.plan.wal], seconds))
        self._say(cluster, f"{batch_kib} KiB, {step}: {summary(sample)}")
        return sample

    def _say(self, cluster: Cluster, text: str) -> None:
        elapsed_s = time.monotonic() - self._begun
        frame.CONSOLE.print(f"{elapsed_s:4.0f} s  {cluster.title}, {cluster.plan.wal}: {text}", markup=False)


def _limits(settings: Sequence[str], *, is_for_this_tree: bool) -> Mapping[str, float]:
    limits: dict[str, float] = {}
    for setting in settings:
        name, _, value = setting.partition("=")
        try:
            limits[name] = int(value) if value.isdecimal() else float(value)
        except ValueError:
            raise InvalidError(f"--limit {setting} has no number: write it like relay.chunk_bytes_min=1024.") from None
    if is_for_this_tree:
        Limits.from_mapping(limits)
    return limits


def _with_versions(title: str, own: Plan, versions: Sequence[str]) -> dict[str, Plan]:
    suffix = "" if own.is_compiled else " (interpreted)"
    plans = {title + suffix: own}
    for version in versions:
        name = version + suffix
        while name in plans:
            name += " again"
        plans[name] = replace(own, tree=source_tree(version, is_compiled=own.is_compiled), limits={})
    return plans


def _in_both_times(own: Plan) -> dict[str, Plan]:
    if len(os.sched_getaffinity(0)) < 2:
        raise InvalidError("--check gives the gateway a CPU of its own: run it with at least two.")
    virtual = replace(own, shape=_CHECK_SHAPE, clock_factor=1.0)
    return {"virtual time": virtual, "real time": replace(virtual, is_virtual=False)}


if __name__ == "__main__":
    frame.run(busy_nodes)
