"""Measures the references on real Ray. The scale-outs need root on Linux."""

import tempfile
from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator
from contextlib import closing
from itertools import accumulate
from pathlib import Path
from typing import Final

from bench import scale_out
from bench.lab_accuracy import figures
from bench.lab_accuracy.figures import Figures, Total
from bench.lab_accuracy.loads import AUTOSCALED, CALIBRATION, SCALE_OUTS, UNLIMITED_MIB_S
from bench.traffic.cases import MIB, RECORD_BYTES
from raylog.lab.command import raylog
from raylog.lab.report.html import outcome_of

CASES: Final = (*SCALE_OUTS, AUTOSCALED.stem)


def measure(names: Collection[str]) -> Iterator[tuple[str, Figures]]:
    """Yield the figures of the named cases. Raises ServerError if a record is lost, duplicated or reordered."""
    if setups := {name: setup for name, setup in SCALE_OUTS.items() if name in names}:
        with closing(scale_out.clusters([CALIBRATION, *setups.values()])) as turns:
            calibration = {figures.CALIBRATED: scale_out.capacity(*next(turns)) * RECORD_BYTES / MIB}
            for name, (nodes, setup) in zip(setups, turns, strict=True):
                yield name, calibration | of_scale_out(setup, scale_out.double(nodes, setup))
    if AUTOSCALED.stem in names:
        with tempfile.TemporaryDirectory(prefix="raylog-lab-accuracy-") as folder:
            page = Path(folder, "report.html")
            raylog("lab", "run", str(AUTOSCALED), "--report", str(page))
            yield AUTOSCALED.stem, of_report(page)


def of_scale_out(setup: scale_out.Setup, run: scale_out.Run) -> Figures:
    timings = run.ledger.acknowledged.values()
    began_s = min(timing.sent_s for timing in timings)
    served = _total(timing.done_s - began_s for timing in timings)
    offered = _total(timing.sent_s - began_s for timing in timings) if setup.case.mib_per_s < UNLIMITED_MIB_S else None
    added_s, ready_s = run.added_s - began_s, run.ready_s - began_s
    return {figures.ADDED: added_s, figures.READY: ready_s, **figures.of_scale_out(served, offered, added_s, ready_s)}


def _total(records_s: Iterable[float]) -> Total:
    ordered = sorted(records_s)
    return lambda at_s: bisect_left(ordered, at_s) * RECORD_BYTES / MIB


def of_report(page: Path) -> Figures:
    outcome = outcome_of(page)
    _, *nodes = accumulate(outcome.series["nodes"], lambda known, sample: sample or known, initial=1.0)
    return figures.of_autoscaling(nodes, outcome.window_s)
