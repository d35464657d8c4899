"""Which offsets have records for a share group: in cleaned logs, in transactions, and within the member's limit."""

from types import SimpleNamespace
from typing import Any
from uuid import UUID

import pytest
from kio.schema.errors import ErrorCode

from raylog.coordination.share.partition import Scan, Span
from raylog.gateway.fetch import shared_records
from raylog.gateway.fetch.context import FetchContext
from raylog.gateway.fetch.share_sessions import ShareCursor
from raylog.gateway.fetch.shared_records import Wanted, scan
from raylog.model.ids import TopicPartition
from raylog.protocol.batches.batch import CONTROL, headers
from raylog.protocol.batches.gaps import empty_batches
from raylog.protocol.batches.records import Record, encode_batch
from raylog.protocol.wire import RequestHead
from tests.unit.gateway.fetch.test_fetch import Log

TRANSACTIONAL = 0x10
WANTED = Wanted(records_max=500, is_strict=False, bytes_max=1 << 20, read_committed=True)


def batch(base: int, count: int = 1, *, offsets: Any = None, producer: int = -1, attributes: int = 0) -> bytes:
    records = [Record(value=b"v", timestamp_ms=1, offset=at) for at in offsets or range(base, base + count)]
    return encode_batch(records, base_offset=base, producer_id=producer, attributes=attributes)


def marker(offset: int, producer: int) -> bytes:
    return batch(offset, producer=producer, attributes=TRANSACTIONAL | CONTROL)


def aborted(producer: int, first_offset: int) -> Any:
    return SimpleNamespace(producer_id=producer, first_offset=first_offset)


def test_whole_batches_are_given_from_the_offset_on() -> None:
    found = scan(batch(0, 10) + batch(10, 10), 4, (), WANTED)
    assert found.scan == Scan(4, 19, ((4, 19),))
    assert [header.base_offset for header in headers(found.of([Span(12, 13, 1)]).join())] == [10]


def test_offsets_that_cleaning_has_left_empty_have_no_records() -> None:
    ((empty, _),) = empty_batches(20, 30)
    records = batch(0, offsets=(1, 2, 7, 9)) + batch(15, 2) + empty
    assert scan(records, 0, (), WANTED).scan == Scan(0, 29, ((1, 2), (7, 7), (9, 9), (15, 16)))


def test_markers_and_aborted_transactions_have_no_records() -> None:
    of = {"attributes": TRANSACTIONAL}
    records = (
        batch(0, 2, producer=1, **of)
        + batch(2, 2, producer=2, **of)
        + batch(4, 2)
        + marker(6, 1)
        + marker(7, 2)
        + batch(8, 2, producer=1, **of)
        + marker(10, 1)
    )
    assert scan(records, 0, [aborted(1, 0)], WANTED).scan == Scan(0, 10, ((2, 5), (8, 9)))
    assert scan(records, 0, (), WANTED).scan == Scan(0, 10, ((0, 5), (8, 9)))


@pytest.mark.parametrize(("is_strict", "last"), [(False, 19), (True, 11)])
def test_a_member_gets_whole_batches_unless_it_has_a_strict_limit(is_strict: bool, last: int) -> None:
    wanted = WANTED._replace(records_max=12, is_strict=is_strict)
    found = scan(batch(0, 10) + batch(10, 10) + batch(20, 10), 0, (), wanted)
    assert found.scan == Scan(0, last, ((0, last),))


@pytest.mark.parametrize(("delivered_end", "last"), [(0, 9), (4, 13), (99, 19)])
def test_a_read_of_delivered_offsets_is_extended(delivered_end: int, last: int) -> None:
    reading = ShareCursor(TopicPartition(UUID(int=1), 0))
    reading.delivered_end = delivered_end
    response = SimpleNamespace(
        error_code=ErrorCode.none, records=batch(0, 50), aborted_transactions=(), last_stable_offset=50
    )
    wanted = WANTED._replace(records_max=10, is_strict=True)
    found = shared_records._records(reading, 0, response, wanted)
    assert (found.scan.last, found.records_max) == (last, 10)


async def test_records_lie_where_they_were_asked_for(world: Any) -> None:
    """The acknowledgement of another member may move the reading before the answer comes."""
    log = Log()
    log.append(0, batch(122, 2))
    reading = ShareCursor(TopicPartition(await world.topic("t", [1]), 0))
    reading.next_offset = 122

    def respond(head: Any, request: Any) -> Any:
        reading.next_offset = 105
        return log(head, request)

    await world.leader(1, respond)
    await world.settled()
    head = RequestHead(api_key=78, api_version=1, correlation_id=1, client_id="", body_start=0)
    context = FetchContext(world.gateway._server.services.fetches, head, 1, read_committed=False)
    found = await shared_records.read_shared(context, [reading], WANTED, 0.0)
    assert found[reading.place].scan == Scan(122, 123, ((122, 123),))
