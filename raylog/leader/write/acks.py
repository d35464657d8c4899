"""Delays Produce responses and high watermark updates until the corresponding WAL entries are durable.

Both are queued in order of LSN (an entry's sequence number in the WAL), and released in one pass after each WAL commit.
The rules, which uphold invariants 1 and 2 in ARCHITECTURE.md, are:

- A Produce response is sent only when everything appended before it is durable. That includes errors and duplicates, so
  no response reveals state that a crash could undo.
- The high watermark advances, making the records visible to consumers, at the same time and no earlier.
- A batch that exceeds its timeout gets REQUEST_TIMED_OUT. Its records stay in the log.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Callable
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.leader.metrics import LeaderMetrics
from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader.requests.batch_call import BatchCall
from raylog.model.ids import Lsn, TopicPartition
from raylog.model.runtime.clock import Clock
from raylog.protocol.produce_results import BatchResult, failure

_SWEEP_SECONDS: Final = 0.25
_TIMED_OUT: Final = failure(ErrorCode.request_timed_out, "The records did not become durable in time.")


class _PendingResponse:
    """A batch's result, which is held until the WAL is durable up to sequence number ``lsn``."""

    __slots__ = ("call", "deadline", "lsn", "result")

    def __init__(self, lsn: Lsn, call: BatchCall, result: BatchResult, deadline: float) -> None:
        self.lsn = lsn
        self.call = call
        self.result = result
        self.deadline = deadline


class _Appended:
    """An append that is not yet durable in the WAL. Once it is, the partition's high watermark advances to
    ``end_offset``."""

    __slots__ = ("at", "end_offset", "hosted", "lsn", "size_bytes")

    def __init__(self, lsn: Lsn, hosted: HostedPartition, end_offset: int, size_bytes: int, at: float) -> None:
        self.lsn = lsn
        self.hosted = hosted
        self.end_offset = end_offset
        self.size_bytes = size_bytes
        self.at = at


class Acks:
    """Tracks appends that are not yet durable, and the responses and futures that wait for them."""

    def __init__(self, clock: Clock, metrics: LeaderMetrics) -> None:
        self._clock = clock
        self._metrics = metrics
        self._appended: deque[_Appended] = deque()
        self._responses: deque[_PendingResponse] = deque()
        self._waiters: deque[tuple[Lsn, asyncio.Future[int], int]] = deque()
        self._sweep: asyncio.TimerHandle | None = None
        self._is_stopped = False
        self.durable_lsn = Lsn(0)

    @property
    def waiting(self) -> int:
        """The number of responses waiting for durability."""
        return len(self._responses)

    def undurable_bytes(self) -> Counter[TopicPartition]:
        """Return, by partition, the number of bytes appended but not yet durable."""
        found: Counter[TopicPartition] = Counter()
        for entry in self._appended:
            found[entry.hosted.partition] += entry.size_bytes
        return found

    def appended(self, lsn: Lsn, hosted: HostedPartition, end_offset: int, size_bytes: int) -> None:
        """Record an append, so that the partition's high watermark advances to ``end_offset`` when ``lsn`` is
        durable."""
        self._appended.append(_Appended(lsn, hosted, end_offset, size_bytes, self._clock.monotonic()))

    def respond_when_durable(self, lsn: Lsn, call: BatchCall, result: BatchResult) -> None:
        """Send a batch's result once the WAL is durable up to ``lsn``, which must be its newest entry."""
        if lsn <= self.durable_lsn:
            call.respond(result)
            return
        deadline = self._clock.monotonic() + call.row.timeout_ms / 1000
        self._responses.append(_PendingResponse(lsn, call, result, deadline))
        if self._sweep is None:
            self._sweep = asyncio.get_running_loop().call_later(_SWEEP_SECONDS, self._expire)

    def wait(self, lsn: Lsn, result: int) -> asyncio.Future[int]:
        """Return a future that resolves to ``result`` once the WAL is durable up to sequence number ``lsn``.

        ``lsn`` must be the WAL's newest entry, which keeps the waiters in order.
        """
        future = asyncio.get_running_loop().create_future()
        if lsn <= self.durable_lsn:
            future.set_result(result)
        else:
            self._waiters.append((lsn, future, result))
        return future

    def durable(self, lsn: Lsn, advance: Callable[[HostedPartition, int], None]) -> None:
        """Advance high watermarks and send the waiting responses, now that WAL entries up to ``lsn`` are durable.

        ``advance`` is called for each append, with the partition and its new high watermark.
        """
        if self._is_stopped:
            return
        self.durable_lsn = lsn
        appended, responses, waiters = self._appended, self._responses, self._waiters
        now = self._clock.monotonic()
        if appended:
            self._metrics.wal_seconds.observe(now - appended[0].at)
        group_bytes = 0
        while appended and appended[0].lsn <= lsn:
            first = appended.popleft()
            advance(first.hosted, first.end_offset)
            group_bytes += first.size_bytes
        while waiters and waiters[0][0] <= lsn:
            _, future, result = waiters.popleft()
            if not future.done():
                future.set_result(result)
        while responses and responses[0].lsn <= lsn:
            pending = responses.popleft()
            pending.call.respond(pending.result)
        self._metrics.wal_group_bytes.observe(group_bytes)
        self._metrics.acknowledge_seconds.observe(self._clock.monotonic() - now)

    def stop(self, error: Exception) -> None:
        """Stop acknowledging, even if more entries become durable, and fail all waiting futures with ``error``."""
        self._is_stopped = True
        if self._sweep is not None:
            self._sweep.cancel()
            self._sweep = None
        self._responses.clear()
        self._appended.clear()
        for _, future, _ in self._waiters:
            if not future.done():
                future.set_exception(error)
        self._waiters.clear()

    def _expire(self) -> None:
        self._sweep = None
        now = self._clock.monotonic()
        late = [pending for pending in self._responses if pending.deadline <= now]
        if late:
            # Remove them now. During a WAL outage, clients' retries would otherwise pile up in the queue.
            self._responses = deque([pending for pending in self._responses if pending.deadline > now])
        for pending in late:
            pending.call.respond(_TIMED_OUT)
        if self._responses:
            self._sweep = asyncio.get_running_loop().call_later(_SWEEP_SECONDS, self._expire)
