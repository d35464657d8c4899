"""The pytest plugin that decides which failures of a release's tests are acceptable."""

import re
from collections.abc import Generator
from pathlib import Path

import pytest

import raylog
from tests.released.internals import is_outdated
from tests.released.selection import CHANGES, DESELECTED
from tests.released.sources import ROOT

EXPECTED = {test: pattern for change in CHANGES for test, pattern in change.failures.items()}
_LIST = "CHANGES in tests/released/selection.py"


def pytest_configure() -> None:
    if (found := Path(raylog.__file__).resolve().parent) != ROOT / "raylog":
        raise pytest.UsageError(f"The tests import Raylog from {found} instead of this tree: run 'make test-released'.")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    if missing := [test for test in EXPECTED if not any(_name(item).startswith(test) for item in items)]:
        raise pytest.UsageError(f"{min(missing)} was not collected: fix its file's error, or remove it from {_LIST}.")
    items[:] = [item for item in items if _name(item) not in DESELECTED]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Function, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Report accepted failures as passed. The release check would count an xfail as a test that has not run."""
    report = yield
    listed = (pattern for test, pattern in EXPECTED.items() if _name(item).startswith(test))
    expected = next(listed, None) if call.when != "teardown" else None
    if call.excinfo is None:
        if expected and call.when == "call":
            report.outcome, report.longrepr = "failed", f"This test passes: remove it from {_LIST}."
    elif expected and re.search(expected, call.excinfo.exconly()):
        _accept(report, "changed")
    elif is_outdated(call.excinfo.value, item.config.rootpath) and _is_in_this_tree(item):
        _accept(report, "ported")
    if call.when == "setup" and call.excinfo is not None and report.passed:
        item.runtest = lambda: _raise(call.excinfo.value)  # it lacks its fixtures
    return report


def pytest_report_teststatus(report: pytest.TestReport) -> tuple[str, str, str] | None:
    kind = getattr(report, "accepted_as", "")
    return (kind, kind[0], kind.upper()) if kind and report.when == "call" else None


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for report in terminalreporter.stats.get("ported", ()):
        terminalreporter.line(f"{report.nodeid} uses refactored internals, so only this tree's version of it applies.")


def _is_in_this_tree(item: pytest.Function) -> bool:
    return any(f"def {item.originalname}(" in file.read_text("utf-8") for file in ROOT.glob("tests/**/test_*.py"))


def _raise(error: BaseException) -> None:
    raise error


def _accept(report: pytest.TestReport, kind: str) -> None:
    report.outcome, report.longrepr = "passed", None
    vars(report)["accepted_as"] = kind


def _name(item: pytest.Item) -> str:
    return f"{item.path.name}::{item.name}"
