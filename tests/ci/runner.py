"""Runs steps, and retries the tests that only timed out."""

import os
import shlex
import shutil
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from enum import StrEnum
from pathlib import Path

from tests.ci.outcomes import Outcomes
from tests.ci.steps import Lane, Step
from tests.ci.tree import ROOT, git
from tests.hosts import enclosure
from tests.nfs import guest

_LOG_LINES_OF_A_PASS = 3


class Status(StrEnum):
    PASSED = "passed"
    FAILED = "FAILED"
    NOT_RUN = "NOT RUN"
    """As a whole, or some of its tests were skipped."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    status: Status
    seconds: float = 0.0
    reason: str = ""
    passed_count: int = 0
    failed: Sequence[str] = ()
    """The tests that failed other than by a time-out."""
    retried: Sequence[str] = ()


class Runner:
    """Calls make in ``root``, and keeps the logs of each step's last run in ``folder``."""

    def __init__(self, root: Path, folder: Path) -> None:
        self._root = root
        self._folder = folder
        self._began_s = time.monotonic()
        self._interrupted = threading.Event()

    def run(self, steps: Sequence[Step], may_start: Callable[[Step], bool] = lambda _: True) -> dict[Step, Result]:
        """Run the steps that ``may_start`` allows at their turn, and return their results. A failure stops nothing."""
        lanes = {lane: [step for step in steps if step.lane is lane] for lane in Lane}
        results = self._run_lane(lanes.pop(Lane.ALONE), may_start)
        with ThreadPoolExecutor(len(lanes)) as pool:
            try:
                for of_lane in pool.map(lambda lane: self._run_lane(lane, may_start), lanes.values()):
                    results |= of_lane
            finally:
                self._interrupted.set()  # after Ctrl-C, the lanes must start no further step
        self._interrupted.clear()
        return results

    def _run_lane(self, steps: Sequence[Step], may_start: Callable[[Step], bool]) -> dict[Step, Result]:
        results = {}
        for step in filter(may_start, steps):
            if self._interrupted.is_set():
                break
            shutil.rmtree(self._folder_of(step), ignore_errors=True)
            self._folder_of(step).mkdir(parents=True)
            began_s = time.monotonic()
            results[step] = result = replace(self._run_step(step), seconds=time.monotonic() - began_s)
            self._say(f"{step.name}: {result.status} {result.reason}")
        return results

    def _run_step(self, step: Step) -> Result:
        if reason := _missing_tools(step):
            return Result(status=Status.NOT_RUN, reason=reason)
        if step.is_pytest:
            return self._run_tests(step)
        return Result(status=Status.PASSED if self._make(step, "log") else Status.FAILED)

    def _run_tests(self, step: Step) -> Result:
        succeeded, first = self._pytest(step, "first")
        last, retried = first, first.timed_out if first.may_be_retried else []
        if retried:
            succeeded, last = self._pytest(step, "retry", f"--retry={self._file(step, 'first.json')}")
        passed = {*first.passed, *last.passed}
        result = Result(status=Status.FAILED, passed_count=len(passed), failed=last.failed, retried=retried)
        if not succeeded or last.exit_status != 0 or last.failed or not set(retried) <= set(last.passed):
            return replace(result, reason=", ".join([*last.failed, *last.timed_out]) or "see its log")
        if first.skipped:
            return replace(result, status=Status.NOT_RUN, reason=f"skipped: {', '.join(first.skipped)}")
        return replace(result, status=Status.PASSED) if passed else replace(result, reason="no test ran")

    def _pytest(self, step: Step, attempt: str, *arguments: str) -> tuple[bool, Outcomes]:
        path = self._file(step, f"{attempt}.json")
        return self._make(step, f"{attempt}.log", f"--outcomes={path}", *arguments), Outcomes.read(path)

    def _make(self, step: Step, log_name: str, *arguments: str) -> bool:
        """Returns whether make succeeded. Prints the whole log of a failure, and the last lines otherwise."""
        self._say(shlex.join(command(step)))
        priority = ["nice", "-n", "19"] if step.lane is Lane.BACKGROUND else []
        environment = {name: value for name, value in os.environ.items() if name != "PYTEST_ADDOPTS"}
        path = self._file(step, log_name)
        with path.open("wb") as log:
            done = subprocess.run(
                [*priority, *command(step, *arguments), "--no-print-directory"],
                cwd=self._root,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                check=False,
            )
        lines = path.read_text(errors="replace").splitlines()
        print("\n".join(lines if done.returncode else lines[-_LOG_LINES_OF_A_PASS:]), flush=True)
        return done.returncode == 0

    def _folder_of(self, step: Step) -> Path:
        return self._folder / step.name.replace("/", ".")

    def _file(self, step: Step, name: str) -> Path:
        return self._folder_of(step) / name

    def _say(self, text: str) -> None:
        print(f"== minute {(time.monotonic() - self._began_s) // 60:.0f}: {text}", flush=True)


def command(step: Step, *arguments: str) -> list[str]:
    """ARGS is always set, because make would otherwise pass on the ARGS of ``make release-check``."""
    return ["make", step.target, *step.variables, f"ARGS={shlex.join([*step.arguments, *arguments])}"]


def _missing_tools(step: Step) -> str:
    if step.target == "test-hosts" and (reason := enclosure.missing()):
        return reason
    if step.target == "test-nfs" and (reason := guest.missing()):
        return reason
    if step.needs_history and git(ROOT, "rev-parse", "--is-shallow-repository") == "true":
        return "run 'git fetch --unshallow' first"
    missing = [tool for tool in step.tools if shutil.which(tool, path=enclosure.search_path()) is None]
    return f"install {' and '.join(missing)} first" if missing else ""
