"""Writes one table's backlog: plans portions, runs a task for each, and commits their results.

Results are taken in the order of the plan, so the committed offsets of each partition are contiguous. If a result
cannot be used, or covers only part of its portion, the later results are discarded and the rest is planned again.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice
from typing import Final

from raylog.bucket.log_range import LogRange
from raylog.model.errors import RetryError
from raylog.model.runtime.clock import Clock
from raylog.tables.planner import Hints, Portion, partition_of, portions, task_count
from raylog.tables.portions import Written, write_portion
from raylog.tables.records import Read
from raylog.tables.tasks import IN_PROCESS, CrashedError, Tasks
from raylog.tables.topic_tables import TopicTables

_COMMIT_S: Final = 10.0
_OVERSIZE: Final = 1.5
"""A task stops reading at this multiple of the largest planned portion."""
_SAMPLE_BYTES: Final = 1 << 20
_AHEAD: Final = 3
"""While the oldest task is slow, up to this many portions per CPU are started."""
_IDLE_PLANS_MAX: Final = 50
_CRASHES_MAX: Final = 3
"""A single record is rejected once it has crashed this many tasks with the Python decoders."""
_SEARCH_PARTS: Final = 8
_CRASHES: Final = "The task that decodes this record crashes or hangs."


@dataclass(slots=True)
class _Task:
    portion: Portion
    future: Future[Written]
    is_retry: bool = False

    @property
    def has_crashed(self) -> bool:
        """Waits for the task to end."""
        return isinstance(self.future.exception(), CrashedError)


@dataclass(kw_only=True)
class CatchUp:
    tables: TopicTables
    tasks: Tasks
    read_here: Read
    read_in_task: Read
    task_bytes_min: int
    task_bytes_max: int
    """The bounds of a portion's size in memory."""
    is_suspect: bool
    """Whether the last committer died. This one then decodes nothing itself, in case a record was the cause."""
    clock: Clock
    end_s: float
    """No portion is started after this time, once the table has advanced."""

    def __post_init__(self) -> None:
        self._hints = Hints.of(self.tables.main.table.properties)
        self._has_advanced = False
        self._taken: list[Written] = []
        self._commit_s = self.clock.monotonic() + _COMMIT_S

    def run(self, ranges: Sequence[LogRange]) -> bool:
        """Write the records in ``ranges``, which continue from the table's offsets. Return whether any are left."""
        setbacks = 0
        while (ranges := self._unwritten(ranges)) and not self._is_over:
            if not self._has_advanced and setbacks == _IDLE_PLANS_MAX:
                raise RetryError("The table keeps changing while its records are being written.")
            try:
                setbacks += not self._follow(*self._plan(ranges, setbacks))
            finally:
                self._commit()
        return bool(ranges)

    @property
    def _is_over(self) -> bool:
        return self._has_advanced and self.clock.monotonic() >= self.end_s

    def _unwritten(self, ranges: Sequence[LogRange]) -> list[LogRange]:
        starts = ((at, max(at.start_offset, self.tables.offsets.get(partition_of(at), 0))) for at in ranges)
        return [at.between(start, at.end_offset) for at, start in starts if start < at.end_offset]

    def _plan(self, ranges: Sequence[LogRange], setbacks: int) -> tuple[Iterator[Portion], Tasks, int]:
        """Return the portions, where to run them, and how many at a time."""
        size_bytes = sum(at.size_bytes for at in ranges) * max(1.0, self._hints.expansion)
        first = self._hints.next_partition
        if size_bytes <= self.task_bytes_min:
            return portions(ranges, 1, first), self.tasks if self.is_suspect else IN_PROCESS, 1
        width = max(1, self.tasks.width >> max(0, setbacks - 1))  # each setback wastes the running tasks
        count = task_count(size_bytes, width, self.task_bytes_min, self.task_bytes_max)
        if width > 1 and not self._hints.expansion:  # a sample reveals the layout and the compression
            return islice(portions(ranges, max(count, int(size_bytes // _SAMPLE_BYTES)), first), 1), self.tasks, 1
        return portions(ranges, count, first), self.tasks, width

    def _follow(self, plan: Iterator[Portion], tasks: Tasks, width: int) -> bool:
        """Run a plan until it or the time ends. Return False if it had to be abandoned."""
        started: deque[_Task] = deque()
        try:
            while True:
                running = self._running(started)
                if started and started[0].future not in running:
                    if not self._finish(started.popleft()):
                        for task in started:  # waiting costs less than replacing the processes of cancelled tasks
                            task.future.exception()
                        return False
                    continue
                has_capacity = len(running) < width and len(started) < _AHEAD * width and not self._is_over
                if has_capacity and (portion := next(plan, None)):
                    started.append(_Task(portion, self._start(portion, tasks)))
                elif not started:
                    return True
                elif self._is_commit_due:
                    self._commit()
                else:
                    wait(running, timeout=_COMMIT_S, return_when=FIRST_COMPLETED)
        finally:
            for task in started:
                if not task.future.cancel() and task.future.exception() is None:
                    self._discard_abandoned(task.future.result())
                    self.tables.discard(task.future.result())

    def _running(self, started: Iterable[_Task]) -> set[Future[Written]]:
        """Return the unfinished tasks. A task that has crashed is first repeated with the Python decoders."""
        running = set()
        for task in started:
            if not task.future.done():
                running.add(task.future)
            elif task.has_crashed and not task.is_retry:
                task.future, task.is_retry = self._start(task.portion, self.tasks, is_retry=True), True
                running.add(task.future)
        return running

    def _start(self, portion: Portion, tasks: Tasks, *, is_retry: bool = False, reason: str = "") -> Future[Written]:
        job = replace(self.tables.job(map(partition_of, portion.ranges)), is_python_only=is_retry, reason=reason)
        read = self.read_here if tasks is IN_PROCESS else self.read_in_task
        return tasks.start(partial(write_portion, job, read, portion.ranges, int(self.task_bytes_max * _OVERSIZE)))

    def _finish(self, task: _Task, crashes: int = 0) -> bool:
        """Take a task's result for the next commit. Return whether the whole portion is now written.

        If the task has crashed even with the Python decoders, search for the record that causes it.
        """
        portion = task.portion
        if not task.has_crashed:
            return self._take(portion, task.future.result())
        self._commit()
        crashes += portion.offset_count == 1
        if crashes < _CRASHES_MAX:
            parts = (
                _Task(part, self._start(part, self.tasks, is_retry=True)) for part in portion.divided(_SEARCH_PARTS)
            )
            return all(self._finish(part, crashes) for part in parts)
        # If this task crashes as well, the record is not the cause, and the round ends.
        self.tables.create_rejected()
        return self._take(portion, self._start(portion, self.tasks, reason=_CRASHES).result())

    def _take(self, portion: Portion, written: Written) -> bool:
        self._discard_abandoned(written)
        if self.tables.may_rewrite(written):
            self._commit()
        if not self.tables.adopt(written):
            self.tables.discard(written)
            return False
        self._taken.append(written)
        self._hints = self._hints.after(portion, written.offsets, written.records, written.size_bytes)
        self._has_advanced = True
        return written.is_complete

    def _discard_abandoned(self, written: Written) -> None:
        if written.abandoned:
            self.tables.discard(Written(spec_ids=written.spec_ids, outputs=written.abandoned))

    @property
    def _is_commit_due(self) -> bool:
        return bool(self._taken) and self.clock.monotonic() >= self._commit_s

    def _commit(self) -> None:
        taken, self._taken = self._taken, []
        if taken:
            self.tables.commit(taken, self._hints.properties)
            self._commit_s = self.clock.monotonic() + _COMMIT_S
