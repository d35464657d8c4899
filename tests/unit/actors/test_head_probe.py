"""A silent Global Control Service (GCS) blocks neither a gateway nor a command."""

import asyncio
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator

import pytest

from raylog.actors import head_probe
from raylog.actors.head_probe import HeadProbe

_BLOCKED_COMMAND = """
import sys, threading
from raylog.actors import head_probe
from raylog.model.runtime.clock import SystemClock

head_probe._PAUSE_S = head_probe._RESPONSE_S_MAX = head_probe._SILENCE_S_MAX = 0.05
with head_probe.exiting_without_head(lambda: sys.argv[1], SystemClock()):
    threading.Event().wait()
"""


@pytest.fixture
def suspended(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """An address that accepts connections and never responds, like a GCS after SIGSTOP. Ray sends no request without a
    token, and caches the token, so the tests probe from a new process."""
    monkeypatch.setenv("RAY_AUTH_TOKEN", "token")
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"127.0.0.1:{server.getsockname()[1]}"


@pytest.mark.long
def test_accepting_a_connection_is_not_a_response(suspended: str) -> None:
    probe = f"from raylog.actors.ray_internals import gcs_responds; print(gcs_responds('{suspended}', 0.1))"
    assert subprocess.check_output([sys.executable, "-c", probe], text=True, timeout=60) == "False\n"


@pytest.mark.long
def test_a_blocked_command_exits_with_one_line(suspended: str) -> None:
    command = [sys.executable, "-c", _BLOCKED_COMMAND, suspended]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    (line,) = done.stderr.splitlines()
    assert done.returncode == 1
    assert line.startswith(f"raylog: Ray's head at {suspended} stopped responding")


async def test_scrapes_do_not_wait_for_the_request_that_reports_share(monkeypatch: pytest.MonkeyPatch) -> None:
    has_timed_out, requests = threading.Event(), []

    def silent(address: str, _timeout_s: float) -> bool:
        requests.append(address)
        has_timed_out.wait()
        return False

    monkeypatch.setattr(head_probe, "gcs_responds", silent)
    monkeypatch.setattr(head_probe, "_SCRAPE_WAIT_S_MAX", 0)
    probe = HeadProbe("head:6379")
    assert probe.latest() is None
    abandoned, report = (asyncio.ensure_future(probe.responds()) for _ in range(2))
    await asyncio.sleep(0)
    abandoned.cancel()
    has_timed_out.set()
    assert await report is False
    assert requests == ["head:6379"]
    assert probe.latest() is False
