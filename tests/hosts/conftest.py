"""Provides the separate hosts that all tests of a run share. ``make test-hosts`` runs them in their own namespaces."""

from collections.abc import Iterator

import pytest

from tests.harness.s3_servers import S3Server
from tests.hosts import cluster, health
from tests.hosts.enclosure import folder
from tests.hosts.measured import Measured, table

_MEASURED = pytest.StashKey[list[Measured]]()
_TOO_SLOW_FOR_A_TURN = ("test_load_balancer.py", "test_gcs_guard.py", "test_any_zone.py", "test_upgrade.py")
"""They build clients in other languages, wait for Ray's timeouts and many restarts, or install two releases."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--turn", type=int, metavar="NUMBER", help="only one of the tests: another one for each number")
    parser.addoption(
        "--patience", type=float, default=1.0, metavar="FACTOR", help="let writes wait so many times as long"
    )
    parser.addoption(
        "--headless-minutes", type=float, default=5.0, metavar="MINUTES", help="the head's longest absence"
    )


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    turn = config.getoption("turn")
    if turn is not None:
        candidates = [item for item in items if item.path.name not in _TOO_SLOW_FOR_A_TURN]
        items[:] = [candidates[turn % len(candidates)]]


def pytest_configure(config: pytest.Config) -> None:
    config.stash[_MEASURED] = []


def pytest_sessionstart() -> None:
    try:
        folder()
    except RuntimeError as error:
        pytest.exit(str(error), returncode=3)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Print how long clients waited during each fault."""
    if rows := config.stash[_MEASURED]:
        terminalreporter.write_line("")
        terminalreporter.write_line(table(rows))


@pytest.fixture(scope="session")
def measured(request: pytest.FixtureRequest) -> list[Measured]:
    """Return the list that collects measurements for the summary table."""
    return request.config.stash[_MEASURED]


@pytest.fixture(scope="session")
def patience(request: pytest.FixtureRequest) -> float:
    """Return the factor for time limits. It is above 1 on machines of unknown speed, such as CI runners."""
    return float(request.config.getoption("patience"))


@pytest.fixture(scope="session")
def bucket() -> Iterator[S3Server]:
    with cluster.bucket() as server:
        yield server


@pytest.fixture
def raylog(bucket: S3Server) -> None:
    """Ensure that Raylog runs on all nodes, and restart it if an earlier test left it unhealthy."""
    if not health.is_whole():
        cluster.stop()
        cluster.start(bucket)
