"""Fixtures for every kind of test."""

import asyncio
import atexit
import gc
import logging
import sys
import threading
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import typer
from hypothesis import is_hypothesis_test, settings

from tests.harness.python_gc import gc_paused
from tests.harness.unexpected import raise_unexpected

settings.register_profile("raylog", deadline=None, derandomize=True)
settings.load_profile("raylog")
"""Hypothesis has no deadline, because the machine may be busy, and derives a fixed seed from each test."""


def pytest_addoption(pluginmanager: pytest.PytestPluginManager) -> None:
    """Load the CI plugins. ``pytest_plugins`` would work only in a conftest.py at the repository root."""
    pluginmanager.import_plugin("tests.ci.outcomes")
    pluginmanager.import_plugin("tests.ci.division")


def pytest_configure(config: pytest.Config) -> None:
    """Keep pytest-asyncio from creating a default event loop, whose warning would fail a later, unrelated test."""
    asyncio.set_event_loop(None)
    # Hypothesis looks for its generator's referrers, and does not find a frozen one.
    config.addinivalue_line("filterwarnings", "ignore:It looks like `register_random`")


def _omits_long_tests(config: pytest.Config) -> bool:
    return config.getoption("markexpr") == "not long"


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Keep the workers of ``make test`` from importing the files that have only long tests."""
    is_candidate = _omits_long_tests(config) and collection_path.match("test_*.py")
    return True if is_candidate and "\npytestmark = pytest.mark.long\n" in collection_path.read_text("utf-8") else None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Function]) -> None:
    """Mark randomised tests as long: all Hypothesis tests, and every seed of a seeded test except the first."""
    first_seeds: dict[tuple[Path, str], object] = {}
    for item in items:
        seed = item.callspec.params.get("seed") if hasattr(item, "callspec") else None
        if is_hypothesis_test(item.obj) or seed != first_seeds.setdefault((item.path, item.originalname), seed):
            item.add_marker(pytest.mark.long)
    if _omits_long_tests(config):
        # If Hypothesis's plugin sees one of its tests before -m deselects it, it parses every imported source file.
        config.hook.pytest_deselected(items=[item for item in items if is_hypothesis_test(item.obj)])
        items[:] = [item for item in items if not is_hypothesis_test(item.obj)]


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Exclude the collected tests and their modules from Python's garbage collection, to save time."""
    with gc_paused():
        result = yield
        gc.freeze()
    return result


def pytest_unconfigure() -> None:
    atexit.register(_unfreeze)


def _unfreeze() -> None:
    """Let Python free the frozen objects at exit. Otherwise DuckDB aborts the process on Python 3.14.

    They include the abandoned tasks of simulated processes, which fail as they are closed. So this must be silent, and
    must follow pytest's last garbage collection, which would report those failures.
    """
    sys.unraisablehook = lambda _: None
    logging.disable()
    gc.unfreeze()


@pytest.fixture(scope="session", autouse=True)
def _commands_built_once() -> Iterator[None]:
    """Keep Typer from rebuilding all commands for each command line, which takes longer than most commands do.

    Each thread has its own copy, because a command stores its arguments before it calls its function.
    """

    @cache
    def built(app: typer.Typer, _thread: int) -> Any:
        return typer.main.get_command(app)

    def call(app: typer.Typer, *arguments: Any, **options: Any) -> Any:
        return built(app, threading.get_ident())(*arguments, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(typer.Typer, "__call__", call)
        yield


@pytest.fixture(autouse=True)
def _no_unexpected_exceptions() -> Iterator[None]:
    """Fail the test during which a cluster logged an unexpected exception, even if tests share the cluster."""
    yield
    raise_unexpected()


@pytest.fixture
def make_cluster(tmp_path: Path) -> Iterator[Callable[..., Any]]:
    """Yield a function that starts in-process clusters. They are all stopped after the test."""
    # Imported here, so that one package's tests can run while another package is broken.
    from tests.harness.cluster import running

    with ExitStack() as stack:

        def make(folder: Path = tmp_path, **options: Any) -> Any:
            return stack.enter_context(running(folder, **options))

        yield make


@pytest.fixture
def cluster(make_cluster: Callable[..., Any]) -> Any:
    """Start a cluster with one gateway and two leaders per WAL class, stored in the test's folder."""
    return make_cluster()
