"""``.ci/run``: run the named steps of ``tests.ci.steps``, then rotating ones while there is time."""

import argparse
import sys
import time
from collections.abc import Sequence

from tests.ci.report import has_passed, listing, summary
from tests.ci.runner import Runner
from tests.ci.steps import SLOWDOWN, ci_steps, rotating_steps, select
from tests.ci.tree import ROOT, working_tree


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.ci", description="Run continuous integration's steps.")
    parser.add_argument("steps", nargs="+", metavar="STEP", help="names, or patterns such as 'interop/*'")
    parser.add_argument("--list", action="store_true", help="show the steps, and run nothing")
    parser.add_argument("--minutes", type=float, default=0, help="fill this time with rotating steps")
    options = parser.parse_args(arguments)
    deadline_s, tree = time.monotonic() + options.minutes * 60, working_tree(ROOT)
    try:
        always = [step.seeded(tree) for step in select(ci_steps(), options.steps)]
    except LookupError as error:
        parser.error(str(error))
    rotating = [step.seeded(tree) for step in rotating_steps(tree, always)]
    if options.list:
        print(listing([*always, *rotating]))
        return 0
    runner = Runner(ROOT, ROOT / ".cache/ci")
    results = runner.run(always)
    results |= runner.run(rotating, lambda step: time.monotonic() + step.expected_s * SLOWDOWN < deadline_s)
    print(f"\nThere was time for {len(results) - len(always)} of the {len(rotating)} rotating steps.")
    print(f"Results for the tree {tree}, with logs in .cache/ci:\n{summary(results)}")
    return 0 if has_passed(results, always) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
