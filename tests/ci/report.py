"""The verdict on a run of steps, and the tables that show it."""

import shlex
from collections.abc import Mapping, Sequence

from tests.ci.runner import Result, Status, command
from tests.ci.steps import Step


def has_passed(results: Mapping[Step, Result], required: Sequence[Step]) -> bool:
    """Every required step must have passed. A rotating one may also have lacked a tool."""
    return all(
        result.status is Status.PASSED or (result.status is Status.NOT_RUN and step not in required)
        for step, result in results.items()
    )


def summary(results: Mapping[Step, Result]) -> str:
    lines = [_row(step, result.seconds, f"{result.status:8} {result.reason}") for step, result in results.items()]
    lines += [f"Timed out and was retried: {test}" for result in results.values() for test in result.retried]
    statuses = [result.status for result in results.values()]
    lines.append("Steps: " + ", ".join(f"{status} {statuses.count(status)}" for status in Status if status in statuses))
    passed = sum(result.passed_count for result in results.values())
    failed = sum(max(len(result.failed), result.status is Status.FAILED) for result in results.values())
    return "\n".join([*lines, f"{passed} passed, {failed} failed"])


def listing(steps: Sequence[Step]) -> str:
    return "\n".join(_row(step, step.expected_s, shlex.join(command(step))) for step in steps)


def _row(step: Step, seconds: float, remark: str) -> str:
    minutes, rest = divmod(round(seconds), 60)
    return f"{step.name:40}{minutes:3}:{rest:02}  {remark}".rstrip()
