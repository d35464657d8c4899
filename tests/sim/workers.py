"""Worker processes that run simulations, so that a seed that loops, blocks or crashes cannot stop its caller."""

import faulthandler
import multiprocessing
import os
import signal
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from multiprocessing.connection import Connection, wait
from typing import Any, Self

CPU_S_MAX = 120.0
"""The default CPU time for one job. Most seeds need a few seconds."""
_WALL_FACTOR = 15
"""A blocked job uses no CPU time, so it is stopped after this multiple of its limit. The machine may be busy."""
_JOBS_PER_PROCESS = 100
"""A run freezes the objects that precede it, so a process grows until it is replaced."""


@dataclass(frozen=True, slots=True)
class Aborted:
    """Takes the place of the result of a job that did not return. Its stack is on standard error."""

    reason: str


class Workers[Job, Result]:
    """Calls a picklable function in up to ``count`` processes, which start when they are first needed."""

    def __init__(self, function: Callable[[Job], Result], count: int, *, cpu_s_max: float = CPU_S_MAX) -> None:
        self._function = function
        self._count = count
        self._cpu_s_max = cpu_s_max
        self._idle: list[_Worker] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        while self._idle:
            self._idle.pop().stop()

    def run(self, jobs: Iterable[Job]) -> Iterator[tuple[Job, Result | Aborted]]:
        """Yield each job with its result, in the order of completion.

        A job is taken only when a process is free, so ``jobs`` may be endless, or depend on earlier results.
        """
        busy: dict[_Worker, Job] = {}
        try:
            for job in jobs:
                worker = self._idle.pop() if self._idle else _Worker(self._function, self._cpu_s_max)
                busy[worker] = job
                worker.send(job)
                if len(busy) == self._count:
                    yield self._next_result(busy)
            while busy:
                yield self._next_result(busy)
        finally:
            for worker in busy:
                worker.stop()

    def _next_result(self, busy: dict[_Worker, Job]) -> tuple[Job, Result | Aborted]:
        worker = min(busy, key=lambda each: each.deadline_s)
        if (left_s := worker.deadline_s - time.monotonic()) > 0:
            ready = wait([each.connection for each in busy], left_s)
            worker = next((each for each in busy if each.connection in ready), worker)
        result = worker.receive()
        if isinstance(result, Aborted) or worker.job_count == _JOBS_PER_PROCESS:
            worker.stop()
        else:
            self._idle.append(worker)
        return busy.pop(worker), result


class _Worker:
    def __init__(self, function: Callable[[Any], object], cpu_s_max: float) -> None:
        context = multiprocessing.get_context("spawn")
        self.connection, remote = context.Pipe()
        self.job_count = 0
        self.deadline_s = 0.0
        self._cpu_s_max = cpu_s_max
        self._process = context.Process(target=_serve, args=(remote, function, cpu_s_max), daemon=True)
        self._process.start()
        remote.close()

    def send(self, job: object) -> None:
        self.job_count += 1
        self.deadline_s = time.monotonic() + self._cpu_s_max * _WALL_FACTOR
        self.connection.send(job)

    def receive(self) -> Any:
        """Return the result, once the connection is readable or the deadline has passed."""
        if not self.connection.poll():
            return Aborted(f"stuck: no result after {self._cpu_s_max * _WALL_FACTOR:g} s")
        try:
            return self.connection.recv()
        except EOFError, OSError:
            self._process.join()
        if self._process.exitcode == -signal.SIGPROF:
            return Aborted(f"stuck: no result after {self._cpu_s_max:g} s of CPU time")
        return Aborted(f"the worker process exited with status {self._process.exitcode}")

    def stop(self) -> None:
        self._process.kill()
        self._process.join()
        self.connection.close()


def _serve(connection: Connection, function: Callable[[Any], object], cpu_s_max: float) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent handles Ctrl-C
    faulthandler.register(signal.SIGPROF, all_threads=False, chain=True)  # prints the stack, and the process dies
    threading.Thread(target=_exit_with_parent, name="exit-with-parent", daemon=True).start()
    while True:
        try:
            job = connection.recv()
        except EOFError:
            return
        signal.setitimer(signal.ITIMER_PROF, cpu_s_max)
        connection.send(function(job))


def _exit_with_parent() -> None:
    """Exit when the parent does, because a killed parent cannot stop its workers."""
    parent = multiprocessing.parent_process()
    assert parent is not None
    parent.join()
    os._exit(1)
