"""The runner with real make and pytest, on a project whose tests fail in the first attempt and would pass in the
second."""

import sys
from dataclasses import replace

import pytest

from tests.ci.report import summary
from tests.ci.runner import Runner, Status
from tests.ci.steps import ROOT, Lane, Step

pytestmark = pytest.mark.long

PLUGINS = "-p tests.ci.outcomes -p pytest_timeout -p xdist.plugin"
MAKEFILE = f"""\
export PYTHONPATH := {ROOT}
test:
\t{sys.executable} -m pytest --disable-plugin-autoload {PLUGINS} $(ARGS)
passes:
\techo >> passes.runs
fails:
\tfalse
"""
TESTS = """\
import os, pathlib, threading
import pytest

def is_first(name):
    with pathlib.Path(f"{name}.runs").open("a") as file:
        file.write("x")
        return file.tell() == 1

def test_sound():
    is_first("sound")

def test_slow():
    if is_first("slow"):
        raise TimeoutError

@pytest.mark.timeout(None if pathlib.Path("hangs.runs").exists() else 1, func_only=True)
def test_hangs():
    if is_first("hangs"):
        threading.Event().wait()

def test_stuck():
    is_first("stuck")
    raise TimeoutError

def test_loses():
    assert not is_first("loses")

@pytest.fixture
def invariant():
    yield
    assert not is_first("invariant")

def test_late(invariant):
    if is_first("late"):
        raise TimeoutError

def test_crashes():
    if is_first("crashes"):
        os._exit(1)

def test_omitted():
    pytest.skip()
"""


@pytest.fixture
def runner(tmp_path):
    (tmp_path / "Makefile").write_text(MAKEFILE)
    (tmp_path / "pytest.ini").write_text("[pytest]")
    (tmp_path / "test_it.py").write_text(TESTS)
    return Runner(tmp_path, tmp_path / "results")


def step_of(*tests, options=()):
    return Step(name="test", lane=Lane.CLUSTERS, arguments=(*options, *(f"test_it.py::test_{name}" for name in tests)))


def result_of(runner, step):
    return runner.run([step])[step]


def runs(folder, name):
    return len((folder / f"{name}.runs").read_text())


@pytest.mark.parametrize("options", [(), ("-n", "1")])
def test_only_the_tests_that_timed_out_are_retried_and_listed(runner, tmp_path, options):
    step = step_of("sound", "slow", "hangs", options=options)
    result = result_of(runner, step)
    assert result.status is Status.PASSED
    assert [runs(tmp_path, name) for name in ("sound", "slow", "hangs")] == [1, 2, 2]
    assert summary({step: result}).splitlines()[1:] == [
        "Timed out and was retried: test_it.py::test_slow",
        "Timed out and was retried: test_it.py::test_hangs",
        "Steps: passed 1",
        "3 passed, 0 failed",
    ]


def test_a_second_timeout_fails(runner, tmp_path):
    assert result_of(runner, step_of("sound", "stuck")).status is Status.FAILED
    assert runs(tmp_path, "stuck") == 2


@pytest.mark.parametrize(
    ("test", "options"), [("loses", ()), ("late", ()), ("crashes", ()), ("crashes", ("-n", "1", "--dist=loadfile"))]
)
def test_nothing_is_retried_after_a_failed_assertion_or_a_crash(runner, tmp_path, test, options):
    result = result_of(runner, step_of("slow", test, options=options))
    assert (result.status, result.retried, runs(tmp_path, "slow")) == (Status.FAILED, [], 1)


def test_a_skipped_test_is_reported(runner):
    result = result_of(runner, step_of("sound", "omitted"))
    assert (result.status, result.reason) == (Status.NOT_RUN, "skipped: test_it.py::test_omitted")


def test_a_step_without_a_passed_test_fails(runner):
    assert result_of(runner, step_of("loses", options=("--collect-only",))).status is Status.FAILED


def test_shares_divide_the_tests(runner):
    result = result_of(runner, step_of("loses", "sound", "stuck", options=("--share=2/2",)))
    assert (result.status, result.passed_count) == (Status.PASSED, 1)


def test_shares_can_keep_files_together(runner, tmp_path):
    (tmp_path / "other").mkdir()
    for name in "abcdefgh":
        (tmp_path / f"other/test_{name}.py").write_text(
            "def test_one(): pass\ndef test_two(): pass\ndef test_3(): pass"
        )
    shares = [step_of(options=(f"--share={number}/2", "--whole-files", "other")) for number in (1, 2)]
    counts = [result_of(runner, replace(share, name=f"test/{n}")).passed_count for n, share in enumerate(shares)]
    assert sum(counts) == 24 and all(count and count % 3 == 0 for count in counts)


def test_a_run_continues_after_a_failure_and_the_next_run_repeats_every_step(runner, tmp_path):
    steps = [
        Step(name="fails", lane=Lane.ALONE, is_pytest=False),
        Step(name="passes/with-a-tool", lane=Lane.BACKGROUND, tools=("no-such-tool",), is_pytest=False),
        Step(name="passes", lane=Lane.BACKGROUND, is_pytest=False),
    ]
    runner.run(steps)
    results = runner.run(steps)
    assert [results[step].status for step in steps] == [Status.FAILED, Status.NOT_RUN, Status.PASSED]
    assert results[steps[1]].reason == "install no-such-tool first"
    assert runs(tmp_path, "passes") == 2


def test_a_step_that_may_not_start_does_not_hold_up_the_next(runner):
    steps = [Step(name=name, lane=Lane.ALONE, is_pytest=False) for name in ("passes/long", "passes/short")]
    assert list(runner.run(steps, lambda step: step.name == "passes/short")) == [steps[1]]
