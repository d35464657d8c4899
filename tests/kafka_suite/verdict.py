"""Compares a run's results with the committed lists."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from tests.kafka_suite.lists import Kind, Reason, SuiteClass, class_of, module_of
from tests.kafka_suite.results import Plan, Result, Status

ATTEMPTS = 2
"""An unlisted test fails the run if it does not pass in this many attempts."""
PASSED, UNEXPLAINED = "pass", "unexplained"
_FAILURES = (Status.FAILED, Status.NOT_APPLICABLE)


@dataclass(slots=True)
class Verdict:
    problems: list[str] = field(default_factory=list)
    """Each of these fails the run."""
    remarks: list[str] = field(default_factory=list)
    outcomes: dict[str, str] = field(default_factory=dict)
    """For each test that used a broker: PASSED, UNEXPLAINED or the kind of its reason."""
    retries: list[str] = field(default_factory=list)
    """The tests and classes that deserve another attempt."""

    def counts(self, module: str | None = None) -> Counter[str]:
        return Counter(outcome for test, outcome in self.outcomes.items() if module in (None, module_of(test)))


def judge(
    plan: Plan, results: Sequence[Result], classes: Sequence[SuiteClass], reasons: Mapping[str, Reason]
) -> Verdict:
    """Only the list can make a test not applicable, so a change to the adapter or to Raylog cannot hide one."""
    verdict = Verdict()
    attempts: dict[str, list[Result]] = defaultdict(list)
    for result in results:
        attempts[result.name].append(result)
    for name, own in sorted(attempts.items()):
        if name not in plan.selection and any(result.status is not Status.SKIPPED for result in own):
            _judge_test(verdict, name, own, reasons.get(name))
    for each in classes:
        if each.name in plan.selection:
            _judge_class(verdict, each, attempts[each.name])
            verdict.problems += _absences(each, plan, verdict.outcomes, reasons)
    for tests in filter(None, plan.selection.values()):
        methods = (test.removesuffix("#*") for test in tests if test.endswith("#*"))
        verdict.problems += (f"{method} did not run." for method in methods if method not in attempts)
    if not verdict.outcomes:
        verdict.problems.append("No test has used a broker.")
    return verdict


def _judge_test(verdict: Verdict, test: str, attempts: Sequence[Result], reason: Reason | None) -> None:
    failures = [result for result in attempts if result.status in _FAILURES]
    has_passed = any(result.status is Status.PASSED for result in attempts)
    if reason and (not has_passed or reason.kind is Kind.UNRELIABLE):
        verdict.outcomes[test] = reason.kind.value
    elif has_passed:
        verdict.outcomes[test] = PASSED
        if reason:
            verdict.remarks.append(f"{test} passes, but is listed: {reason.text}")
        elif failures:
            verdict.remarks.append(f"{test} passed at the second attempt, after: {failures[0].detail}")
    else:
        verdict.outcomes[test] = UNEXPLAINED
        what = "fails" if failures[-1].status is Status.FAILED else "is not applicable, but not listed"
        verdict.problems.append(f"{test} {what}: {failures[-1].detail}")
        if len(attempts) < ATTEMPTS:
            verdict.retries.append(test)


def _judge_class(verdict: Verdict, each: SuiteClass, results: Sequence[Result]) -> None:
    """A class has a FINISHED result for each job, which follows any failures of its set-up or tear-down."""
    failures = [result for result in results if result.status in _FAILURES]
    if not results or results[-1].status is not Status.FINISHED:
        verdict.problems.append(f"{each.name} has not finished.")
    elif len(results) > 1 and results[-2].status in _FAILURES:
        verdict.problems.append(f"{each.name} fails outside its tests: {failures[-1].detail}")
        if len(failures) < ATTEMPTS:
            verdict.retries.append(each.name)
    elif failures:
        verdict.remarks.append(f"{each.name} once failed outside its tests: {failures[0].detail}")


def _absences(
    each: SuiteClass, plan: Plan, outcomes: Mapping[str, str], reasons: Mapping[str, Reason]
) -> Iterator[str]:
    """Yield a problem for tests that should have run. With Kafka's brokers, those without a broker count too."""
    ran = {test for test in outcomes if class_of(test) == each.name}
    selected = plan.selection[each.name]
    if selected is None:
        selected = [test for test in reasons if class_of(test) == each.name]
        if len(ran) < each.tests or (len(ran) > each.tests and not plan.on_kafka):
            yield f"{each.name} ran {len(ran)} tests with a broker, but classes.txt says {each.tests}."
    yield from (f"{test} did not run." for test in selected if test not in ran and not test.endswith("#*"))
