"""When a table of batches leaves, and what becomes of its rows after a failure."""

from unittest.mock import Mock

import pytest

from raylog.gateway.leaders import produce_channel
from raylog.gateway.leaders.budget import Budget
from raylog.gateway.leaders.produce_channel import Flight, ProduceChannel
from raylog.model.errors import RetryError, StaleRouteError, UnansweredError
from raylog.protocol.internal.connection import Origin, encode_ping
from raylog.protocol.internal.writes import ResultTable, Row, decode_batches, is_batch_table
from raylog.protocol.produce_results import BatchResult
from tests.harness.clocks import everybody_runs


class Sent(Flight):
    outcome, has_left = None, False

    def is_late(self):
        return self.has_left

    def settle(self, outcome):
        self.outcome = self.outcome or type(outcome)


class Wire:
    def __init__(self):
        self.now_s, self.written, self.budget = 0.0, bytearray(), Budget(1 << 30)
        clock = Mock(monotonic=lambda: self.now_s)
        self.channel = ProduceChannel(Mock(), self.budget, clock, origin=Origin(b"", 1), on_lost=Mock(), memory=None)
        self.channel.connection_made(
            Mock(get_extra_info=lambda _: None, writelines=lambda parts: self.written.extend(b"".join(parts)))
        )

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
async def wire(monkeypatch):
    """A channel on which a row of chain 1 has just left. A lingering table's time never ends by itself."""
    monkeypatch.setattr(produce_channel, "TABLE_GAP_S", 3600.0)
    wire = Wire()
    wire.first = wire.add(1)
    assert await wire.tables() == [[1]]
    yield wire
    wire.channel.fail("The test is over.")
    assert wire.budget.taken_bytes == 0


@pytest.mark.parametrize("reason", ["same client", "nothing in flight", "a pause", "large", "reference"])
async def test_a_row_leaves_immediately_unless_small_ones_of_several_clients_are_frequent(wire, reason):
    if reason == "nothing in flight":
        wire.respond(0)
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
async def test_clients_share_a_lingering_table_until(wire, end, tables):
    for chain in (2, 3):
        wire.add(chain)
        assert await wire.tables() == []
    end(wire)
    assert await wire.tables() == tables


async def test_only_a_row_that_has_left_may_have_been_written(wire):
    lingering = wire.add(2)
    wire.channel.connection_lost(None)
    assert await wire.tables() == []
    assert (wire.first.outcome, lingering.outcome) == (UnansweredError, StaleRouteError)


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
