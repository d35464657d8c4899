"""``raylog serve`` asked to stop before it serves, or together with its Ray: no traceback, and nothing left behind."""

import asyncio
import os
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

import psutil
import pytest

from raylog.lab.command import RAYLOG
from raylog.model.runtime.clock import SystemClock, system_random
from raylog.storage.stores.store_url import opened
from tests.unit.controller.admin.test_older_metadata import stored, write_old_cluster

pytestmark = pytest.mark.timeout(120)


@pytest.mark.parametrize(
    ("stop", "code", "line"),
    [
        (signal.SIGTERM, 143, b"checking the bucket"),
        (signal.SIGTERM, 143, b"starting the controller"),
        (signal.SIGINT, 130, b"starting Ray"),
    ],
)
def test_interrupted_start_ends_cleanly(
    tmp_path: Path, free_ports: list[int], stop: signal.Signals, code: int, line: bytes
) -> None:
    def answer(process: subprocess.Popen[bytes], said: bytes) -> None:
        if line in said:
            process.send_signal(stop)

    assert _serve_until_it_ends(tmp_path, free_ports, answer, b"stopped during startup") == code


def test_the_upgrade_of_an_older_bucket_is_announced_and_can_be_interrupted(tmp_path, free_ports):
    async def on_bucket(action, *arguments):
        async with opened((tmp_path / "bucket").as_uri(), "--store", SystemClock(), system_random()) as store:
            return await action(store, *arguments)

    def answer(process: subprocess.Popen[bytes], said: bytes) -> None:
        if b"about to be upgraded" in said:
            process.send_signal(signal.SIGINT)

    (tmp_path / "bucket").mkdir()
    asyncio.run(on_bucket(write_old_cluster, 15))
    assert _serve_until_it_ends(tmp_path, free_ports, answer, b"stopped during startup") == 130
    assert asyncio.run(on_bucket(stored)).metadata_version == 15


def test_a_server_whose_ray_is_asked_to_stop_as_well_ends(tmp_path: Path, free_ports: list[int]) -> None:
    """As by systemd and ``timeout``, which ask every process at once."""

    def answer(process: subprocess.Popen[bytes], said: bytes) -> None:
        if b"serves Kafka on" in said:
            os.killpg(process.pid, signal.SIGTERM)

    assert _serve_until_it_ends(tmp_path, free_ports, answer, b"stopped") == 0


def _serve_until_it_ends(
    folder: Path, ports: list[int], answer: Callable[[subprocess.Popen[bytes], bytes], None], last: bytes
) -> int:
    """The exit code of a server whose lines are each given to ``answer``. It has said ``last``, and left nothing
    behind."""
    kafka, metrics = ports
    mark = f"interrupted-{kafka}"
    process = subprocess.Popen(
        [
            *(*RAYLOG, "serve", "--store", str(folder / "bucket")),
            *("--listen", f"127.0.0.1:{kafka}", "--metrics", f"127.0.0.1:{metrics}"),
        ],
        stderr=subprocess.PIPE,
        env={**os.environ, "RAYLOG_TEST_MARK": mark},
        start_new_session=True,
    )
    assert process.stderr is not None
    with process.stderr:
        said = b""
        for text in process.stderr:
            said += text
            answer(process, text)
    code = process.wait(60)
    assert b"Traceback" not in said
    assert last in said
    _, left = psutil.wait_procs(_started_with(mark), timeout=15)
    assert left == []
    return code


def _started_with(mark: str) -> list[psutil.Process]:
    """The processes whose environment has the mark: all that the command has started, and they."""
    found = []
    for process in psutil.process_iter():
        try:
            if process.environ().get("RAYLOG_TEST_MARK") == mark:
                found.append(process)
        except psutil.Error:
            continue
    return found
