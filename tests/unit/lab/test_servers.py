"""A program that is terminated stops the server that it started."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from tests.harness.load import until

pytestmark = pytest.mark.long

PROGRAM = """
import sys
from raylog.lab.servers.server import Server

class Stubborn(Server):
    def command(self):
        return [sys.executable, "-c", sys.argv[1]]

with Stubborn(name="stubborn", title="a stubborn server"):
    pass
"""
SERVER = """
import os, signal
signal.signal(signal.SIGINT, signal.SIG_DFL)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
print(os.getpid(), flush=True)
signal.sigwait([signal.SIGINT])
print("asked", flush=True)
signal.sigwait([signal.SIGINT])
"""
"""Exits on the second signal. The signal is blocked, so that it stays pending if it arrives before the wait."""


def test_a_terminated_program_stops_its_server_before_it_exits(tmp_path: Path) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", PROGRAM, SERVER],
        env={**os.environ, "TMPDIR": str(tmp_path)},
        stderr=subprocess.DEVNULL,
    ) as program:

        def said() -> list[str]:
            return [line for log in tmp_path.glob("*/log") for line in log.read_text().splitlines()]

        server = psutil.Process(int(until(said, "the server runs")[0]))
        try:
            program.send_signal(signal.SIGTERM)
            until(lambda: "asked" in said(), "the server is asked to end")
            program.send_signal(signal.SIGTERM)  # as ``timeout`` does
            server.send_signal(signal.SIGINT)
            program.wait()
            assert not server.is_running()
            assert list(tmp_path.iterdir()) == []
        finally:
            with suppress(psutil.NoSuchProcess):
                server.kill()
