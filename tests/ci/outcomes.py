"""A pytest plugin that tells the runner of the steps how each test ended, and selects the tests of a retry."""

import json
import zlib
from collections.abc import Generator
from dataclasses import asdict, dataclass, field
from pathlib import Path

import pytest

from tests.harness.timeouts import is_timeout


@dataclass(slots=True, kw_only=True)
class Outcomes:
    """The node ids of one pytest session. A test can be in several lists, because its teardown has an outcome of its
    own."""

    exit_status: int | None = None
    """None if the session did not finish."""
    passed: list[str] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)
    timed_out: list[str] = field(default_factory=list)
    failed: list[str] = field(default_factory=list)
    """For any reason other than a time-out, including a crashed worker."""

    @classmethod
    def read(cls, path: Path) -> Outcomes:
        return cls(**json.loads(path.read_text())) if path.exists() else cls()

    def write(self, path: Path) -> None:
        path.write_text(json.dumps(asdict(self)))

    @property
    def may_be_retried(self) -> bool:
        return self.exit_status == pytest.ExitCode.TESTS_FAILED and bool(self.timed_out) and not self.failed


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--outcomes", type=Path, metavar="FILE", help="write how each test ended to this file")
    parser.addoption("--retry", type=Path, metavar="FILE", help="run only the tests that timed out in these outcomes")
    parser.addoption("--share", metavar="I/N", help="run only every Nth test, beginning with the Ith")
    parser.addoption("--whole-files", action="store_true", help="with --share, keep the tests of a file together")


def pytest_configure(config: pytest.Config) -> None:
    if (path := config.getoption("outcomes")) and not hasattr(config, "workerinput"):
        config.pluginmanager.register(_Recorder(path))


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if share := config.getoption("share"):
        first, count = map(int, share.split("/"))
        by_file = {item for item in items if _is_shared_whole(config, item.path)}
        chosen = set([item for item in items if item not in by_file][first - 1 :: count])
        items[:] = [item for item in items if item in chosen or (item in by_file and _has_file(config, item.path))]
    if path := config.getoption("retry"):
        timed_out = set(Outcomes.read(path).timed_out)
        items[:] = [item for item in items if item.nodeid in timed_out]


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Skip the files of other shares, because every worker imports all the files that it collects."""
    is_whole = collection_path.match("test_*.py") and _is_shared_whole(config, collection_path)
    return True if is_whole and not _has_file(config, collection_path) else None


def _is_shared_whole(config: pytest.Config, file: Path) -> bool:
    """Return whether a file's tests stay together, since they may share a cluster. Simulations share nothing."""
    return config.getoption("whole_files") and not file.is_relative_to(config.rootpath / "tests/sim")


def _has_file(config: pytest.Config, file: Path) -> bool:
    first, count = map(int, config.getoption("share").split("/"))
    return zlib.crc32(file.name.encode()) % count == first - 1


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(call: pytest.CallInfo[None]) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Classifies the exception here, because pytest-xdist sends only the report to the main process."""
    report = yield
    if report.failed and call.excinfo is not None:
        vars(report)["timed_out"] = is_timeout(call.excinfo.value)
    return report


class _Recorder:
    def __init__(self, path: Path) -> None:
        self._path = path
        self._outcomes = Outcomes()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.passed and report.when == "call":
            self._outcomes.passed.append(report.nodeid)
        self._record_unless_passed(report)

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        self._record_unless_passed(report)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, error: object) -> None:
        if error:
            self._record(self._outcomes.failed, "a worker of pytest-xdist crashed")

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        self._outcomes.exit_status = int(session.exitstatus)
        self._outcomes.write(self._path)

    def _record_unless_passed(self, report: pytest.TestReport | pytest.CollectReport) -> None:
        if report.skipped:
            self._record(self._outcomes.skipped, report.nodeid)
        elif report.failed:
            timed_out = getattr(report, "timed_out", False)
            self._record(self._outcomes.timed_out if timed_out else self._outcomes.failed, report.nodeid)

    def _record(self, tests: list[str], test: str) -> None:
        """Writes the file immediately, so that a failure is known even if the session is interrupted."""
        if test not in tests:
            tests.append(test)
            self._outcomes.write(self._path)
