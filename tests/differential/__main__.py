"""``make differential``: send the same seeded requests to Raylog and to Apache Kafka, and compare the results."""

import argparse
import itertools
import math
import shutil
import subprocess
import sys
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import partial

import tests.interpreted  # noqa: F401
from raylog.lab.servers.kafka_server import KafkaServer
from tests.ci.tree import ROOT, first_seed, working_tree
from tests.differential.kafka import kafka_server
from tests.differential.run import Outcome, run_seed
from tests.sim.workers import Aborted, Workers

_SEEDS = 50
_TRACES = ROOT / ".cache/differential"


def main(arguments: Sequence[str]) -> int:
    """Return 1 if a seed failed, and 130 if the run was interrupted."""
    parser = _parser()
    options = parser.parse_args(arguments)
    if min(options.jobs, options.minutes, 1 if options.seeds is None else options.seeds) <= 0:
        parser.error("--jobs, --minutes and --seeds must be positive.")
    if not (shutil.which("java") and shutil.which("mvn")):
        parser.error("Apache Kafka needs Java 25 and Maven: install them first.")
    if options.mutation:
        from tests.sim.detection.mutation import all_mutations  # slow to import

        if options.mutation not in all_mutations():
            parser.error("--mutation needs the name of a mutation in tests/sim.")
    try:
        seeds = options.seed or _new_seeds(options)
    except OSError, subprocess.CalledProcessError:
        parser.error("Git cannot hash this tree: choose the seeds with --first.")
    with kafka_server() as kafka:
        return _run_all(seeds, kafka, options)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.differential", description="Compare Raylog with Kafka.")
    add = parser.add_argument
    add("--seeds", type=int, help=f"how many to run (default: {_SEEDS}, or no limit with --minutes)")
    add("--minutes", type=float, default=math.inf, help="start no seed after this time")
    add("--first", type=int, help="the first seed (default: derived from the tree's hash)")
    add("--jobs", type=int, default=1, help="processes, which share one Kafka (default: %(default)s)")
    add("--seed", type=int, action="append", help="run this seed, and print its trace; may be repeated")
    add("--mutation", help="disable this guard, as in the simulation")
    return parser


def _new_seeds(options: argparse.Namespace) -> Iterable[int]:
    first = first_seed(working_tree(ROOT)) if options.first is None else options.first
    print(f"Seeds: --first={first}", flush=True)
    count = _SEEDS if options.seeds is None and options.minutes == math.inf else options.seeds
    return itertools.islice(itertools.count(first), count)


def _run_all(seeds: Iterable[int], kafka: KafkaServer, options: argparse.Namespace) -> int:
    began_s, done, failed, comparisons, status = time.monotonic(), 0, 0, 0, 130
    in_time = itertools.takewhile(lambda _: time.monotonic() - began_s < options.minutes * 60, seeds)
    workers = Workers(partial(run_seed, kafka_address=kafka.bootstrap, mutation=options.mutation), options.jobs)
    with suppress(KeyboardInterrupt), workers:
        for seed, result in workers.run(in_time):
            kafka.check_alive()
            outcome = Outcome(findings=[result.reason]) if isinstance(result, Aborted) else result
            done, failed, comparisons = done + 1, failed + bool(outcome.findings), comparisons + outcome.comparisons
            if options.seed:
                print(outcome.trace)
            if outcome.findings:
                _report(seed, outcome, options.mutation)
        status = int(failed > 0)
    print(
        f"{done} seeds, {failed} failed, {comparisons} comparisons in {(time.monotonic() - began_s) / 60:.1f} minutes"
    )
    return status


def _report(seed: int, outcome: Outcome, mutation: str | None) -> None:
    """Print the replay command. Also keep the trace, because a replay has the same requests but not the same timing."""
    _TRACES.mkdir(parents=True, exist_ok=True)
    (_TRACES / f"{seed}.txt").write_text(outcome.trace, "utf-8")
    arguments = f" ARGS=--mutation={mutation}" if mutation else ""
    print(f"FAILED: make differential SEED={seed}{arguments}  # {outcome.findings[0]:.400}", flush=True)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
