"""The Produce connection to a leader, on which the batches of all clients share tables (``protocol.internal.writes``).

- A table leaves at the end of its event loop iteration, or sooner if it is full. No other frame overtakes it.
- While the gateway is short of CPU time, a table that follows another client's waits for the end of the write round,
  but only while earlier rows await their results. So neither a lone request nor a lone client ever waits.
- Each row has its own result, timeout and failure, under the rules of ``leader_channel``.
"""

from math import inf
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.gateway.leaders.budget import Budget
from raylog.gateway.leaders.leader_channel import SUSPENDED_S, LeaderChannel, OnLost
from raylog.gateway.leaders.write_rounds import WriteRounds
from raylog.model.errors import RetryError, StaleRouteError, UnansweredError
from raylog.model.routing import LeaderEndpoint
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.unexpected import report
from raylog.partition.produce_order import NO_CHAIN, Chain
from raylog.protocol.internal.connection import CHAIN_MAX, Origin, RequestFailedError, encode_origin
from raylog.protocol.internal.writes import BatchTable, Row, decode_results, is_result_table
from raylog.protocol.produce_results import BatchResult
from raylog.protocol.transport.frame_memory import BLOCK_BYTES, FrameMemory

_WAITING_BYTES_MAX: Final = 12 << 10
"""A larger table waits only to share a ring write. This is less than a full batch of Java's producer."""
SHARED_BYTES_MAX: Final = 60 << 10
"""Requests share a table up to this size, so that it fits the leader's receive buffer."""
_ROWS_MAX: Final = 128
"""The leader decodes a whole table at once."""


class Flight:
    """A batch that awaits its result. It is tracked beyond its timeout, as its bytes may still be in memory."""

    __slots__ = ("deadline_s", "has_expired", "records", "size_bytes")

    def __init__(self, deadline_s: float) -> None:
        self.deadline_s = deadline_s
        self.has_expired = False
        self.records: Buffer = b""
        """Kept, because the leader may still read them from shared memory."""
        self.size_bytes = 0

    def is_late(self) -> bool:
        raise NotImplementedError

    def settle(self, outcome: BatchResult | BaseException) -> None:
        """Take the batch's result, or the reason why it has none. Only the first call counts."""
        raise NotImplementedError


class ProduceChannel(LeaderChannel):
    def __init__(
        self,
        endpoint: LeaderEndpoint,
        budget: Budget,
        clock: Clock,
        *,
        origin: Origin,
        on_lost: OnLost,
        memory: FrameMemory | None,
        rounds: WriteRounds,
    ) -> None:
        super().__init__(endpoint, budget, clock, on_lost=on_lost, memory=memory)
        self._origin = origin
        self._rounds = rounds
        self._last_chain = NO_CHAIN
        self._flights: dict[int, Flight] = {}
        self._oldest_flight: int | None = None
        self._table = BatchTable(0)
        self._has_records = False
        """Whether the table has batches. References get their own tables, which may be compressed."""
        self._begun_s = -inf
        """When the table got its first row."""
        self._row_chain = NO_CHAIN
        """The chain of the latest row."""
        self._is_in_round = False
        """Whether the table waits for the end of the round."""

    def new_chain(self) -> Chain:
        if not self._has_chains:
            self._has_chains = True
            self._send_buffers([encode_origin(self._origin)], True)
        self._last_chain = self._last_chain % CHAIN_MAX + 1
        return Chain(self._last_chain)

    def add(self, row: Row, flight: Flight, now_s: float, *, has_records: bool) -> None:
        """Send a row. ``flight`` is settled later, never during this call."""
        table = self._table
        bytes_max = SHARED_BYTES_MAX if row.starts_request else BLOCK_BYTES
        is_full = table.count >= _ROWS_MAX or table.size_bytes + len(row.records) > bytes_max
        if is_full or has_records != self._has_records:
            self._send_table()
            table, self._has_records = self._table, has_records
        try:
            flight.records, flight.size_bytes = row.records, table.add(row)
        except Exception as error:  # noqa: BLE001 (encoders raise many kinds of error for a value that does not fit)
            report("a batch for a leader cannot be encoded", error)
            self._loop.call_soon(flight.settle, RequestFailedError(ErrorCode.unknown_server_error))
            return
        is_relayed = self.is_relaying
        gains_by_waiting = is_relayed or table.size_bytes < _WAITING_BYTES_MAX
        if table.count == 1:
            self._begun_s = now_s
            if gains_by_waiting and has_records:
                may_wait = bool(self._flights) and row.chain != self._row_chain
                self._is_in_round = self._rounds.join(self._end_round, may_wait=may_wait, is_relayed=is_relayed)
            if not self._is_in_round:
                self._loop.call_soon(self._send_unless_in_round)
        elif not gains_by_waiting:
            self._leave_round()
        if gains_by_waiting:
            self._rounds.count(flight.size_bytes)
        self._row_chain = row.chain
        self._flights[table.first + table.count - 1] = flight
        self.budget.take(flight.size_bytes)

    def is_waiting(self) -> bool:
        seen, self._oldest_flight = self._oldest_flight, next(iter(self._flights), None)
        return super().is_waiting() or (seen is not None and seen == self._oldest_flight)

    def fail(self, reason: str) -> None:
        flights, self._flights = self._flights, {}
        first_unsent = self._take_table().first
        super().fail(reason)
        for number, flight in flights.items():
            may_be_done = self._not_yet_sent is None and number < first_unsent
            self._loop.call_soon(flight.settle, UnansweredError(reason) if may_be_done else StaleRouteError(reason))
        self.budget.give_back(sum([flight.size_bytes for flight in flights.values()]))

    def expire(self, now: float) -> None:
        super().expire(now)
        for flight in self._flights.values():
            if flight.deadline_s < now and not flight.has_expired:
                flight.has_expired = True
                self._loop.call_soon(flight.settle, RetryError("The leader did not respond in time."))

    def frame_received(self, frame: bytes | memoryview) -> None:
        if not is_result_table(frame):
            super().frame_received(frame)
            return
        flights = self._flights  # after an unexpected error, a leader may report a row twice
        settled = [(flights.pop(number), result) for number, result in decode_results(frame) if number in flights]
        # Not immediately: the outcomes of earlier batches, such as their timeouts, may already be scheduled.
        self._loop.call_soon(_settle_all, settled)
        if len(self._flights) == self._table.count:
            self._leave_round()
        self.budget.give_back(sum([flight.size_bytes for flight, _ in settled]))

    def _has_late_produce(self) -> bool:
        return super()._has_late_produce() or any(_is_late(flight) for flight in self._flights.values())

    def _leave_round(self) -> None:
        if self._is_in_round:
            self._is_in_round = False
            self._loop.call_soon(self._send_unless_in_round)

    def _send_unless_in_round(self) -> None:
        if not self._is_in_round:
            self._send_table(is_last=True)

    def _end_round(self) -> None:
        self._send_table(is_last=True)

    def _send_buffers(self, buffers: list[Buffer], has_records: bool) -> None:
        self._send_table()
        super()._send_buffers(buffers, has_records)

    def _send_table(self, *, is_last: bool = False) -> None:
        """``is_last`` means that no further frame is expected in this event loop iteration."""
        table = self._table
        if not table.count or self.is_closed:
            return
        if self._clock.monotonic() - self._begun_s > SUSPENDED_S and self.is_open and self._has_late_row(table):
            self.abort()  # the other rows are resent or fail, as after any lost connection
            return
        self._send_buffers(self._take_table().encode(), self._has_records)
        if is_last:
            self._send()

    def _has_late_row(self, table: BatchTable) -> bool:
        return any(_is_late(self._flights[table.first + offset]) for offset in range(table.count))

    def _take_table(self) -> BatchTable:
        self._is_in_round = False
        table = self._table
        self._table = BatchTable(table.first + table.count)
        return table


def _is_late(flight: Flight) -> bool:
    return flight.has_expired or flight.is_late()


def _settle_all(settled: list[tuple[Flight, BatchResult]]) -> None:
    for flight, result in settled:
        try:
            flight.settle(result)
        except Exception as error:  # noqa: BLE001 (a bug must not affect the other clients)
            report("a batch's result could not be handled", error)
