"""When a table of batches leaves, and what becomes of its rows after a failure."""

import asyncio
from unittest.mock import Mock

import pytest

from raylog.gateway.leaders.budget import Budget
from raylog.gateway.leaders.produce_channel import Flight, ProduceChannel
from raylog.gateway.leaders.write_rounds import WriteRounds
from raylog.model.errors import RetryError, StaleRouteError, UnansweredError
from raylog.protocol.internal.connection import Origin, encode_ping
from raylog.protocol.internal.writes import ResultTable, Row, decode_batches, is_batch_table
from raylog.protocol.produce_results import BatchResult
from raylog.protocol.relay.ring import Ring
from tests.harness.clocks import everybody_runs
from tests.harness.paces import FixedPace


class Sent(Flight):
    outcome, has_left = None, False

    def is_late(self):
        return self.has_left

    def settle(self, outcome):
        self.outcome = self.outcome or type(outcome)


class Relaying(ProduceChannel):
    is_relaying = True


class Wire:
    def __init__(self, rounds=None, is_relaying=False):
        self.now_s, self.written, self.budget = 0.0, bytearray(), Budget(1 << 30)
        clock = Mock(monotonic=lambda: self.now_s)
        self.pace, self.ring = FixedPace(7200, clock), Ring(Mock(), clock, Mock(), size_bytes=1, write_bytes_max=1)
        self.rounds, self.has_written = rounds or WriteRounds(self.pace, self.ring), asyncio.Event()
        self.channel = (Relaying if is_relaying else ProduceChannel)(
            Mock(), self.budget, clock, origin=Origin(b"", 1), on_lost=Mock(), memory=None, rounds=self.rounds
        )
        self.channel.connection_made(Mock(get_extra_info=lambda _: None, writelines=self._write))

    def _write(self, parts):
        self.written.extend(b"".join(parts))
        self.has_written.set()

    async def tables_when_written(self):
        self.has_written.clear()
        await self.has_written.wait()
        return await self.tables()

    def add(self, chain, size_bytes=100, has_records=True):
        fields = {"version": 9, "timeout_ms": 1000, "transactional_id": None, "starts_request": True}
        row, flight = Row("t", 0, bytes(size_bytes), chain=chain, **fields), Sent(self.now_s + 30)
        self.channel.add(row, flight, self.now_s, has_records=has_records)
        return flight

    def respond(self, number):
        (table := ResultTable(number)).add(number, BatchResult(0, -1, 0))
        self.channel.frame_received(table.encode()[4:])

    async def tables(self):
        """Return the chains of each new table's rows, or None for another frame."""
        await everybody_runs()
        found = []
        while self.written:
            frame = bytes(self.written[4 : 4 + int.from_bytes(self.written[:4])])
            del self.written[: 4 + len(frame)]
            found.append([row.chain for row in decode_batches(frame)[1]] if is_batch_table(frame) else None)
        return found


@pytest.fixture
async def wire():
    """A channel on which a row of chain 1 has just left, in a round that never ends by itself."""
    wire = Wire()
    wire.first = wire.add(1)
    assert await wire.tables() == [[1]]
    yield wire
    wire.channel.fail("The test is over.")
    assert wire.budget.taken_bytes == 0


@pytest.mark.parametrize(
    "reason", ["same client", "nothing in flight", "a pause", "spare CPU time", "large", "reference"]
)
async def test_a_row_leaves_immediately_unless_a_busy_gateway_has_several_clients(wire, reason):
    if reason == "nothing in flight":
        wire.respond(0)
    if reason == "spare CPU time":
        wire.pace.length_s = 0
    wire.now_s += 3600 * (reason == "a pause")
    wire.add(chain := 1 if reason == "same client" else 2, 16_000 if reason == "large" else 100, reason != "reference")
    assert await wire.tables() == [[chain]]


@pytest.mark.parametrize(
    ("end", "tables"),
    [
        pytest.param(lambda wire: wire.respond(0), [[2, 3]], id="the last result"),
        pytest.param(lambda wire: wire.add(4, 16_000), [[2, 3, 4]], id="a large row"),
        pytest.param(lambda wire: wire.add(4, 64_000), [[2, 3], [4]], id="a row that does not fit"),
        pytest.param(lambda wire: wire.add(4, has_records=False), [[2, 3], [4]], id="a reference"),
        pytest.param(lambda wire: wire.channel.send(encode_ping).cancel(), [[2, 3], None], id="another frame"),
    ],
)
async def test_clients_share_a_waiting_table_until(wire, end, tables):
    for chain in (2, 3):
        wire.add(chain)
        assert await wire.tables() == []
    end(wire)
    assert await wire.tables() == tables


async def test_only_a_row_that_has_left_may_have_been_written(wire):
    waiting = wire.add(2)
    wire.channel.connection_lost(None)
    assert await wire.tables() == []
    assert (wire.first.outcome, waiting.outcome) == (UnansweredError, StaleRouteError)


async def test_each_row_has_its_own_result_and_timeout(wire):
    wire.now_s = 20
    later, answered = wire.add(1), wire.add(2)
    await wire.tables()
    wire.respond(2)
    wire.channel.expire(40)
    await everybody_runs()
    assert (wire.first.outcome, later.outcome, answered.outcome) == (RetryError, None, BatchResult)
    assert wire.budget.taken_bytes == wire.first.size_bytes + later.size_bytes
    assert [wire.channel.is_waiting() for _ in range(2)] == [False, True]


@pytest.mark.parametrize("has_left", [False, True])
async def test_a_row_that_became_late_during_a_suspension_is_not_sent(wire, has_left):
    wire.add(2).has_left, wire.now_s = has_left, 10
    wire.respond(0)
    assert await wire.tables() == ([] if has_left else [[2]])


async def test_a_second_result_for_a_row_is_ignored(wire):
    wire.respond(0)
    wire.respond(0)
    await everybody_runs()
    assert wire.first.outcome is BatchResult


async def test_a_waiting_table_leaves_when_its_round_ends(wire):
    wire.pace.length_s = 0.002
    wire.add(3)
    assert await wire.tables_when_written() == [[3]]


@pytest.mark.parametrize("count", [3, 5])
async def test_the_relayed_tables_of_all_leaders_share_a_round_until_it_is_large(wire, count):
    others = [Wire(wire.rounds, is_relaying=True) for _ in range(count)]
    for other in others:
        other.add(1)
        assert await other.tables() == [[1]]
    for other in others:
        other.add(2, 55_000)
    assert [await other.tables() for other in others] == [[] if count == 3 else [[2]]] * count
    assert wire.ring.is_held == (count == 3)
