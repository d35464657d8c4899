"""What a connection knows of a leader when its next fetch differs from the poll."""

import asyncio

import pytest

from raylog.gateway.fetch.answers import request_order
from raylog.gateway.fetch.standing_polls import Asked, StandingPolls
from raylog.gateway.leaders.budget import Budget
from raylog.model.runtime.clock import SystemClock
from raylog.protocol.fetch_codec import PartitionResult
from tests.unit.gateway.fetch.test_fetch import batch, fetch

KEY = "t", 0


def answers(end_offset, records=b""):
    return {KEY: PartitionResult(0, end_offset, end_offset).with_records(records)}


def asking(part_bytes):
    request = fetch({KEY: 0}, part_bytes=part_bytes)
    return Asked(request_order(request), request, max_bytes=request.max_bytes)


@pytest.mark.parametrize("is_replaced", [False, True])
@pytest.mark.parametrize("has_records", [False, True])
async def test_records_found_by_a_poll_that_no_fetch_takes_end_the_use_of_the_last_response(is_replaced, has_records):
    """Java's consumer leaves out partitions whose records it still buffers, and share consumers vary their limits."""
    polls = StandingPolls(SystemClock(), Budget(1 << 20), age_s_max=60.0)
    state = polls.state(("host", 1), 1)
    first, second = asking(1000), asking(2000)
    polls.note(state, first, last := answers(0))
    responses = asyncio.Queue()
    started = [polls.start(state, asked, lambda _: responses.get()) for asked in (first, second)[: 1 + is_replaced]]
    assert polls.known(state, second) == last
    responses.put_nowait(answers(1, batch(0)) if has_records else answers(0))
    await started[0].response
    assert polls.known(state, second) == (None if has_records else last)
    started[-1].response.cancel()
