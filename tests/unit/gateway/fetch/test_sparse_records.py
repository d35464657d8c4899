"""A response without new records continues with a later fetch, before which the log may have been cleaned."""

from unittest.mock import AsyncMock

import pytest

from raylog.gateway.fetch import sparse_records
from raylog.protocol.batches.batch import TRANSACTIONAL, emptied, read_header
from raylog.protocol.batches.markers import EndMarker, encode_marker
from raylog.protocol.batches.records import Record, encode_batch
from raylog.protocol.fetch_codec import PartitionResult
from raylog.protocol.kafka.records import AbortedTransaction
from tests.harness.feed import values_in

ABORTED = (AbortedTransaction(producer_id=9, first_offset=0),)


def batch(offset, value):
    producer = {"producer_id": 9, "producer_epoch": 0, "base_sequence": offset, "attributes": TRANSACTIONAL}
    return encode_batch([Record(key=b"k", value=value, timestamp_ms=1)], base_offset=offset, **producer)


@pytest.mark.parametrize("is_cleaned", [False, True])
async def test_a_response_never_hides_committed_records(monkeypatch, is_cleaned):
    first, marker = emptied(read_header(batch(0, b"aborted"))), encode_marker(EndMarker(9, 0, 0, is_commit=False), 1)
    later = (b"" if is_cleaned else (1).to_bytes(8) + marker[8:]) + batch(2, b"committed")
    more = PartitionResult(0, 4, 4, 0, () if is_cleaned else ABORTED).with_records(later)
    monkeypatch.setattr(sparse_records, "_read", AsyncMock(return_value=more))
    batches = sparse_records._Batches(0, 4, 1 << 20, must_return_batch=True)
    batches.add(first)

    result = await sparse_records._continued(None, None, PartitionResult(0, 4, 4, 0, ABORTED), batches)

    assert result.records == (first if is_cleaned else first + later)
    assert values_in(result) == ({} if is_cleaned else {2: b"committed"})
