"""Runs test classes on several workers, and records their results."""

import threading
import time
from collections import deque
from collections.abc import Collection, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from tests.kafka_suite.lists import SuiteClass
from tests.kafka_suite.results import Result, RunFolder, Status
from tests.kafka_suite.worker import Worker, WorkerLostError


@dataclass(frozen=True, slots=True)
class Job:
    of: SuiteClass
    only: Collection[str] | None
    done: frozenset[str] = frozenset()
    """The tests that an interrupted job has already run."""


class Pool:
    def __init__(self, folder: RunFolder, classpath: str) -> None:
        self._folder = folder
        self._plan = folder.plan()
        self._classpath = classpath
        self._lock = threading.Lock()
        self._jobs: deque[Job] = deque()
        self._workers: set[Worker] = set()
        self._is_stopped = False

    def run(self, jobs: Sequence[Job], workers: int) -> None:
        """Start the jobs in order, and return when all have ended. An interrupt kills the workers."""
        self._jobs.extend(jobs)
        with ThreadPoolExecutor(workers) as threads:
            try:
                for thread in [threads.submit(self._work) for _ in range(workers)]:
                    thread.result()
            except BaseException:
                self._stop()
                raise

    def _stop(self) -> None:
        with self._lock:
            self._is_stopped = True
            for worker in self._workers:
                worker.kill()

    def _work(self) -> None:
        while job := self._next_job():
            worker = Worker(self._plan, self._classpath)
            with self._lock:
                self._workers.add(worker)
            try:
                while job and not self._is_stopped:
                    self._run(worker, job)
                    job = self._next_job() if worker.is_reusable else None
            finally:
                with self._lock:
                    self._workers.remove(worker)
                worker.close()

    def _next_job(self) -> Job | None:
        with self._lock:
            return self._jobs.popleft() if self._jobs and not self._is_stopped else None

    def _run(self, worker: Worker, job: Job) -> None:
        name, began_s, results = job.of.name, time.monotonic(), []
        try:
            for result in worker.run(job.of, job.only, job.done):
                self._folder.add(result)
                results.append(result)
        except WorkerLostError as error:
            if self._is_stopped:
                return
            self._folder.add(Result(Status.FAILED, error.test or name, detail=str(error)))
            if error.test:  # a new worker runs the rest of the class
                self._jobs.appendleft(replace(job, done=job.done | {error.test, *(each.name for each in results)}))
                return
        finally:
            worker.move_output(self._folder.log(name))
        seconds = time.monotonic() - began_s
        self._folder.add(Result(Status.FINISHED, name, seconds))
        passed = sum(result.status is Status.PASSED for result in results)
        ran = sum(result.status is not Status.SKIPPED for result in results)
        print(f"{name}: {passed} of {ran} passed in {seconds:.0f} s", flush=True)
