"""Starts a cluster with its clients, and has it measure one load at a time."""

import os
import pickle
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import mkdtemp
from typing import Any, Final

import psutil

from bench.busy_nodes.plan import Load, Plan, Process, Role, Sample
from bench.harness.servers import ServerError
from raylog.actors.settings import _WORKER_ENVIRONMENT
from tests.released.sources import ROOT

_ALLOCATOR: Final = {name: value for name, value in _WORKER_ENVIRONMENT.items() if "MALLOC_" in name}
_MEMORY: Final = "/dev/shm"
"""A real disk would block the roles for real, while the virtual clock runs on."""


class Cluster:
    """Runs until ``stack`` closes. ``library`` is the result of ``virtual_time.build``."""

    def __init__(self, title: str, plan: Plan, library: Path, stack: ExitStack) -> None:
        self.title, self.plan = title, plan
        folder = Path(mkdtemp(prefix="busy-nodes-", dir=_MEMORY)).resolve()
        stack.callback(shutil.rmtree, folder, ignore_errors=True)
        (folder / "plan").write_bytes(pickle.dumps(plan))
        environment = os.environ | _ALLOCATOR | {"LD_PRELOAD": str(library), "TMPDIR": str(folder)}
        command = [sys.executable, "-m", "bench.busy_nodes.clients", str(folder)]
        self._clients = stack.enter_context(
            subprocess.Popen(command, cwd=ROOT, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        )
        stack.callback(self._kill)
        self.processes: list[Process] = self._receive()

    def measure(self, load: Load) -> Sample:
        assert self._clients.stdin is not None
        os.write(self._clients.stdin.fileno(), pickle.dumps(load))
        sample: Sample = self._receive()
        if not sample.batches:
            raise ServerError(f"{self.title}: no batch was sent during a measurement: raise --rate or --seconds.")
        return sample

    @contextmanager
    def profiling(self, role: Role, output: Path) -> Iterator[None]:
        """Sample the Python stacks of a role's last process during a block, and write them as folded stacks."""
        program = shutil.which("py-spy", path=f"{Path(sys.executable).parent}:{os.environ['PATH']}")
        if program is None:
            raise ServerError("--profile needs py-spy: install it with pip.")
        pid = [each.pid for each in self.processes if each.role is role][-1]
        output.parent.mkdir(parents=True, exist_ok=True)
        # Pausing the process would let the clock run on. Without --gil, waiting for the shared CPU would count as work.
        options = ["--nonblocking", "--gil", "--rate=500", "--format=raw", f"--pid={pid}", f"--output={output}"]
        with subprocess.Popen([program, "record", *options], stdout=subprocess.PIPE) as profiler:
            assert profiler.stdout is not None
            profiler.stdout.readline()  # it has attached
            try:
                yield
            finally:
                profiler.send_signal(signal.SIGINT)
                profiler.communicate()
        if profiler.returncode:
            raise ServerError(f"py-spy could not profile process {pid}: run the benchmark with permission to trace it.")

    def _receive(self) -> Any:
        assert self._clients.stdout is not None
        try:
            return pickle.load(self._clients.stdout)
        except EOFError:
            raise ServerError(f"{self.title}: the cluster or its clients failed with the error above.") from None

    def _kill(self) -> None:
        if self._clients.poll() is None:
            for process in psutil.Process(self._clients.pid).children(recursive=True)[::-1]:
                with suppress(psutil.NoSuchProcess):
                    process.kill()
            self._clients.kill()
