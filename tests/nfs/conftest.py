"""All tests share one NFS server, and each mounts folders of its own."""

import os
import subprocess
from collections.abc import Iterator

import pytest

from tests.nfs.server import TOOLS_VARIABLE, NfsServer


@pytest.fixture(scope="session")
def _server() -> Iterator[NfsServer]:
    if TOOLS_VARIABLE not in os.environ:
        pytest.exit("These tests change the kernel's settings, so they run in a guest: use make test-nfs.", 3)
    with subprocess.Popen("sh", stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as shell:
        server = NfsServer(shell)
        server.start()
        yield server


@pytest.fixture
def nfs(_server: NfsServer) -> Iterator[NfsServer]:
    yield _server
    _server.unmount_all()
