"""Answers that wait for durability, and the high watermarks that move with it. One queue in LSN order, settled in one pass.

Rules (invariants 1 and 2):

- An answer to a produce, an error or a duplicate's included, leaves when everything appended before it is durable, so that it
  reveals nothing that a crash could take back.
- A high watermark moves, and readers see the records, at the same moment and not before.
- An answer whose request has waited past its timeout is REQUEST_TIMED_OUT; its records stay where they are.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Callable
from typing import NamedTuple

from kio.static.protocol import Payload

from raylog.leader.metrics import LeaderMetrics
from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader.requests.call import Call
from raylog.model.clock import Clock
from raylog.model.ids import Lsn, TopicPartition

_SWEEP_SECONDS = 0.25
_new = tuple.__new__
"""This makes a named tuple in half the usual time."""


class _Answer:
    """An answer that waits."""

    __slots__ = ("call", "deadline", "lsn", "response", "timed_out")

    def __init__(
        self, lsn: Lsn, call: Call, response: Payload | bytes, deadline: float, timed_out: Callable[[Call], Payload]
    ) -> None:
        self.lsn = lsn
        self.call = call
        self.response = response
        self.deadline = deadline
        self.timed_out = timed_out


class _Appended(NamedTuple):
    lsn: Lsn
    hosted: HostedPartition
    end_offset: int
    size_bytes: int
    at: float


class Acks:
    """Everything between an append and its answer."""

    def __init__(self, clock: Clock, metrics: LeaderMetrics) -> None:
        self._clock = clock
        self._metrics = metrics
        self._appended: deque[_Appended] = deque()
        self._answers: deque[_Answer] = deque()
        self._waiters: deque[tuple[Lsn, asyncio.Future[int], int]] = deque()
        self._sweep: asyncio.TimerHandle | None = None
        self._is_stopped = False
        self.durable_lsn = Lsn(0)

    @property
    def waiting(self) -> int:
        """Answers not given yet."""
        return len(self._answers)

    def undurable_bytes(self) -> Counter[TopicPartition]:
        """Bytes that were appended to each partition and are not durable yet."""
        found: Counter[TopicPartition] = Counter()
        for entry in self._appended:
            found[entry.hosted.partition] += entry.size_bytes
        return found

    def appended(self, lsn: Lsn, hosted: HostedPartition, end_offset: int, size_bytes: int) -> None:
        """A partition ends at ``end_offset`` with the entry ``lsn``."""
        self._appended.append(_new(_Appended, (lsn, hosted, end_offset, size_bytes, self._clock.monotonic())))

    def answer(
        self, lsn: Lsn, call: Call, response: Payload | bytes, timeout_s: float, timed_out: Callable[[Call], Payload]
    ) -> None:
        """Give ``response`` once ``lsn`` (of the newest entry appended so far) is durable."""
        if lsn <= self.durable_lsn:
            call.answer(response)
            return
        self._answers.append(_Answer(lsn, call, response, self._clock.monotonic() + timeout_s, timed_out))
        if self._sweep is None:
            self._sweep = asyncio.get_running_loop().call_later(_SWEEP_SECONDS, self._expire)

    def wait(self, lsn: Lsn, result: int) -> asyncio.Future[int]:
        """A future of ``result``, done once ``lsn`` (of the newest entry appended so far) is durable."""
        future = asyncio.get_running_loop().create_future()
        if lsn <= self.durable_lsn:
            future.set_result(result)
        else:
            self._waiters.append((lsn, future, result))
        return future

    def durable(self, lsn: Lsn, advance: Callable[[HostedPartition, int, int], None]) -> None:
        """All entries up to ``lsn`` are durable. ``advance`` moves a partition's high watermark up to an offset; it is told the
        bytes of the batches in between."""
        if self._is_stopped:
            return
        self.durable_lsn = lsn
        appended, answers, waiters = self._appended, self._answers, self._waiters
        now = self._clock.monotonic()
        if appended:
            self._metrics.wal_seconds.observe(now - appended[0].at)
        group_bytes = 0
        while appended and appended[0].lsn <= lsn:
            first = appended.popleft()
            advance(first.hosted, first.end_offset, first.size_bytes)
            group_bytes += first.size_bytes
        while waiters and waiters[0][0] <= lsn:
            _, future, result = waiters.popleft()
            if not future.done():
                future.set_result(result)
        while answers and answers[0].lsn <= lsn:
            answer = answers.popleft()
            answer.call.answer(answer.response)
        self._metrics.wal_group_bytes.observe(group_bytes)
        self._metrics.acknowledge_seconds.observe(self._clock.monotonic() - now)

    def stop(self, error: Exception) -> None:
        """Nothing is acknowledged any more, whatever becomes durable."""
        self._is_stopped = True
        if self._sweep is not None:
            self._sweep.cancel()
            self._sweep = None
        self._answers.clear()
        self._appended.clear()
        for _, future, _ in self._waiters:
            if not future.done():
                future.set_exception(error)
        self._waiters.clear()

    def _expire(self) -> None:
        self._sweep = None
        now = self._clock.monotonic()
        late = [answer for answer in self._answers if answer.deadline <= now]
        if late:
            # Do not leave them to the WAL: while it is away, clients ask again and again.
            self._answers = deque(answer for answer in self._answers if answer.deadline > now)
        for answer in late:
            answer.call.answer(answer.timed_out(answer.call))
        if self._answers:
            self._sweep = asyncio.get_running_loop().call_later(_SWEEP_SECONDS, self._expire)
