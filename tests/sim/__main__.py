"""``make sim``: run new seeds of both simulations, or replay one with its trace."""

import argparse
import itertools
import math
import os
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import nullcontext, suppress
from pathlib import Path

import tests.interpreted  # noqa: F401
from tests.ci.tree import ROOT, first_seed, working_tree
from tests.sim import data_path
from tests.sim.covered import covered_outcome
from tests.sim.detection.mutation import all_mutations
from tests.sim.error_branches import Coverage, all_branches
from tests.sim.pool import Outcome, run_seed
from tests.sim.seeds import MIXES, family_of, sequence
from tests.sim.workers import CPU_S_MAX, Aborted, Workers

_SEEDS = 200
_PROGRESS_S = 600.0


def main(arguments: Sequence[str]) -> int:
    """Return 1 if a seed failed or a long search missed part of the data path, and 130 if the run was interrupted."""
    parser = _parser()
    options = parser.parse_args(arguments)
    if options.mutation and not (options.seed and options.mutation in all_mutations()):
        parser.error("--mutation needs the name of a mutation, and a --seed.")
    if min(options.jobs, options.seed_cpu_seconds, options.minutes) <= 0 or min(options.skip, options.seeds or 0) < 0:
        parser.error("--jobs, --minutes and --seed-cpu-seconds must be positive, and --seeds and --skip at least 0.")
    if options.seed:
        return max(_replay(seed, options.mutation, digest=options.digest) for seed in options.seed)
    try:
        first = first_seed(working_tree(ROOT)) if options.first is None else options.first
    except OSError, subprocess.CalledProcessError:
        parser.error("Git cannot hash this tree: choose the seeds with --first.")
    count = _SEEDS if options.seeds is None and options.minutes == math.inf else options.seeds
    seeds = itertools.islice(sequence(MIXES[options.scenario], first), options.skip, None)
    print(f"Seeds: --scenario={options.scenario} --first={first} --skip={options.skip}", flush=True)
    return _run_all(itertools.islice(seeds, count), options)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.sim", description="Simulate whole clusters in virtual time.")
    add = parser.add_argument_group("new seeds").add_argument
    add("--seeds", type=int, help=f"how many to run (default: {_SEEDS}, or no limit with --minutes)")
    add("--minutes", type=float, default=math.inf, help="start no seed after this time")
    add("--first", type=int, help="the first seed number (default: derived from the tree's hash)")
    add("--skip", type=int, default=0, help="omit this many seeds at the start, to continue or divide a run")
    add("--scenario", choices=MIXES, default="unscripted", metavar="NAME", help="%(choices)s (default: %(default)s)")
    add("--jobs", type=int, default=os.cpu_count() or 1, help="processes (default: one per CPU)")
    add("--seed-cpu-seconds", type=float, default=CPU_S_MAX, help="a seed that needs more fails (default: %(default)s)")
    add("--coverage", type=Path, default=ROOT / ".cache/sim", metavar="FOLDER", help="accumulate the coverage here")
    add = parser.add_argument_group("replay").add_argument
    add("--seed", action="append", help="run this seed, and print its whole trace; may be repeated")
    add("--mutation", help="disable this guard")
    add("--digest", action="store_true", help="print each run's digest instead of its trace")
    return parser


def _replay(seed: str, mutation: str | None, *, digest: bool) -> int:
    with all_mutations()[mutation].applied() if mutation else nullcontext():
        report = run_seed(seed)
    print(f"{report.seed} {report.digest}" if digest else report.text(lines=len(report.trace.lines)))
    return int(bool(report.anomalies))


def _run_all(seeds: Iterable[str], options: argparse.Namespace) -> int:
    tally, coverage, status = _Tally(), Coverage(options.coverage), 130
    ran: set[str] = set()
    in_time = itertools.takewhile(lambda _: tally.elapsed_s < options.minutes * 60, seeds)
    workers = Workers(covered_outcome, options.jobs, cpu_s_max=options.seed_cpu_seconds)
    with suppress(KeyboardInterrupt), workers:
        for seed, result in workers.run(in_time):
            outcome, reached = (Outcome.broken(seed, result.reason), set()) if isinstance(result, Aborted) else result
            coverage.add(reached)
            ran |= reached
            tally.add(outcome)
        status = int(tally.failed > 0)
        if options.scenario == "unscripted" and tally.seeds >= data_path.SEEDS_MIN:
            for gap in data_path.unreached(data_path.modules(), ran):
                print(f"NOT REACHED: {gap}. Simulate a client or a fault that needs them.")
                status = 1
    print(tally.summary(), flush=True)
    print(coverage.report(all_branches()))
    return status


class _Tally:
    """Counts outcomes, and prints each failure immediately and the progress periodically."""

    def __init__(self) -> None:
        self.failed = 0
        self._began_s = time.monotonic()
        self._progress_due_s = _PROGRESS_S
        self._virtual_s = 0.0
        self._numbers: defaultdict[str, list[int]] = defaultdict(list)

    @property
    def elapsed_s(self) -> float:
        return time.monotonic() - self._began_s

    @property
    def seeds(self) -> int:
        return sum(map(len, self._numbers.values()))

    def add(self, outcome: Outcome) -> None:
        self._numbers[family_of(outcome.seed)].append(int(outcome.seed.rpartition("/")[2]))
        self._virtual_s += outcome.seconds
        if outcome.anomalies:
            self.failed += 1
            print(f"FAILED: make sim SEED={outcome.seed}  # {' '.join(outcome.anomalies[0].split()):.400}", flush=True)
        if self.elapsed_s > self._progress_due_s:
            self._progress_due_s += _PROGRESS_S
            print(f"So far: {self.summary()}", flush=True)

    def summary(self) -> str:
        ranges = ", ".join(
            f"{family or 'single'} {min(numbers)} to {max(numbers)} ({len(numbers)})"
            for family, numbers in sorted(self._numbers.items())
        )
        return (
            f"{self.seeds} seeds, {self.failed} failed, {self._virtual_s / 3600:.1f} hours "
            f"of virtual time in {self.elapsed_s / 60:.1f} minutes: {ranges or 'none'}"
        )


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
