"""``make release-check``: the fixed list of steps that a release must pass.

The version number picks the seeds, so a fix is checked with the seeds that found its fault. The search on new seeds is
a separate task (``make sim``).
"""

import argparse
import hashlib
import sys
import time
from collections.abc import Sequence
from dataclasses import replace

from raylog.version import RELEASE
from tests.ci.report import has_passed, listing, summary
from tests.ci.runner import Runner
from tests.ci.steps import SEED, Lane, Step, ci_steps, select, simulation
from tests.ci.tree import ROOT, git, working_tree

_MINUTES_MAX = 100
"""On two 2 GHz cores."""
_SHARED_WITH_CI = (
    "test",
    "test-compiled",
    "test-containers",
    "test-released",
    "test-package/builds",
    "test-package/make_venv",
    "test-package/wheel",
    "test-cluster/offline",
    "test-cluster/nodes",
    "test-cluster/upgrade",
    "chaos/kills",
    "chaos/zones-object",
    "interop/java_clients",
    "interop/go_clients",
    "interop/node_clients",
    "interop/mixed_*",
)
_HOST_FAULT = "tests/hosts/test_faults.py::test_clients_continue_through_a_fault[node-from-all]"
_FIXED_SEEDS = "tests/sim/test_seeds.py"
"""These long tests run in virtual time, so they can use the CPU time that the clusters leave."""
_COMBINED_SEEDS = 40


def gate_steps(release: str = RELEASE) -> list[Step]:
    seed = (f"--seed={SEED}",)
    steps = [
        *select(ci_steps(), _SHARED_WITH_CI),
        # It runs alone, because it checks how long clients wait.
        Step(name="test-hosts/one-fault", lane=Lane.ALONE, arguments=(_HOST_FAULT,)),
        Step(name="test-mirror", lane=Lane.CLUSTERS, tools=("java", "mvn", "micromamba")),
        # Continuous integration leaves this out, because its machines may be unable to boot the guest.
        Step(name="test-nfs/short", lane=Lane.CLUSTERS, arguments=("-m", "not variant")),
        Step(name="soak/short", lane=Lane.CLUSTERS, variables=("MINUTES=10",), arguments=seed, is_pytest=False),
        Step(name="test-long/others", lane=Lane.ALONE, arguments=(f"--deselect={_FIXED_SEEDS}",)),
        *(replace(step, lane=Lane.BACKGROUND) for step in select(ci_steps(), ("lint", "docs"))),
        simulation("combined", "combined", 0, _COMBINED_SEEDS),
        Step(name="test-long/seeds", lane=Lane.BACKGROUND, arguments=(_FIXED_SEEDS,)),
    ]
    return [step.seeded(hashlib.sha256(release.encode()).hexdigest()) for step in steps]


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.ci.gate", description="Run the checks of a release.")
    parser.add_argument("steps", nargs="*", metavar="STEP", help="only these: names, or patterns such as 'interop/*'")
    parser.add_argument("--list", action="store_true", help="show the steps, and run nothing")
    options = parser.parse_args(arguments)
    try:
        steps = select(gate_steps(), options.steps)
    except LookupError as error:
        parser.error(str(error))
    if options.list:
        print(listing(steps))
        return 0
    began_s, tree, commit = time.monotonic(), working_tree(ROOT), git(ROOT, "describe", "--always", "--dirty")
    results = Runner(ROOT, ROOT / ".cache/release-check").run(steps)
    minutes = (time.monotonic() - began_s) / 60
    print(f"\n{len(steps)} of {len(gate_steps())} steps on {commit}, in {minutes:.0f} minutes.")
    if minutes > _MINUTES_MAX:
        print(f"That exceeds the gate's {_MINUTES_MAX} minutes: if the machine was quiet, shorten or remove a step.")
    print(f"Results, with logs in .cache/release-check:\n{summary(results)}")
    if working_tree(ROOT) != tree:
        print("Files changed during the run, so its results belong to no commit: run it again in a separate clone.")
        return 1
    return 0 if has_passed(results, steps) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
