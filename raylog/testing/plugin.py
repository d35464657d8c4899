"""The pytest fixtures of ``raylog.testing``. pytest loads this module through the ``pytest11`` entry point."""

import sys
from collections.abc import Iterator, Sequence
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType

import pytest

from raylog.compiled import FINDER
from raylog.testing import KafkaCluster, kafka_cluster


@pytest.fixture
def raylog_kafka(request: pytest.FixtureRequest) -> Iterator[KafkaCluster]:
    """A new Kafka cluster for this test. ``@pytest.mark.raylog(...)`` takes the options of ``kafka_cluster``."""
    marker = request.node.get_closest_marker("raylog", pytest.mark.raylog.mark)
    with kafka_cluster(*marker.args, **marker.kwargs) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def raylog_kafka_session() -> Iterator[KafkaCluster]:
    """A Kafka cluster that all tests in this process share."""
    with kafka_cluster() as cluster:
        yield cluster


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "raylog(topics, settings, registry): the options of raylog_kafka's cluster")
    if FINDER.binaries:  # mypyc's coroutines cause this warning, and as an error it would fail the cluster's requests
        config.addinivalue_line("filterwarnings", r"ignore:the \(type, exc, tb\) signature of throw:DeprecationWarning")


def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    finder = _PlainFinder()
    sys.meta_path.insert(0, finder)
    early_config.add_cleanup(lambda: sys.meta_path.remove(finder))


class _PlainFinder:
    """An import hook that exempts Raylog's modules from pytest's assertion rewriting, so that they load from their
    installed bytecode or compiled extensions.

    pytest would otherwise recompile them all, as it does for any package that has a pytest plugin.
    """

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if not name.startswith("raylog."):
            return None
        return FINDER.find_spec(name, path) or PathFinder.find_spec(name, path, target)
