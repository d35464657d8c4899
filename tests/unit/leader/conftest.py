"""Fixtures of all tests with a whole leader."""

import asyncio
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest
import uvloop

from tests.unit.leader import kit as requests
from tests.unit.leader.cluster import Cluster
from tests.unit.leader.fakes import FakeController, GatedStore


def pytest_asyncio_loop_factories() -> dict[str, Callable[[], asyncio.AbstractEventLoop]]:
    """As leaders run."""
    return {"uvloop": uvloop.new_event_loop}


@pytest.fixture(params=["object", "file"])
def wal_url(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    """Both kinds of WAL; intervals short, so that tests need not wait for flushes."""
    if request.param == "object":
        return "object:?interval_ms=5"
    (tmp_path / "wal").mkdir()
    return f"file://{tmp_path}/wal?flush_interval_ms=30000&segment=1MiB&capacity=256MiB"


@pytest.fixture
def make_cluster(tmp_path: Path) -> Callable[[str], Cluster]:
    return lambda wal_url: Cluster(wal_url=wal_url, run_dir=tmp_path, store=GatedStore(), controller=FakeController())


@pytest.fixture
async def cluster(wal_url: str, make_cluster: Callable[[str], Cluster]) -> AsyncIterator[Cluster]:
    made = make_cluster(wal_url)
    yield made
    await made.stop()


@pytest.fixture
def kit() -> Any:
    """The module that tests make requests with."""
    return requests
