"""Fills the offsets that a source cluster's log lacks, so that a copy of that log stays contiguous.

A gap is filled with empty batches, like those that Kafka's log cleaner leaves. One batch covers at most 2**31 offsets,
so a gap above ``FILLED_OFFSETS_MAX`` gets only its first and its last batch. Such a pair is a *bridge*. The leader
process treats it as one batch, so that a WAL entry and an index row always cover the whole gap.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Final

from raylog.protocol.batches.batch import HEADER_BYTES, MAGIC, BatchHeader, write_header

FILLED_OFFSETS_MAX: Final = 1 << 46
"""The longest gap that is filled completely, with 32,768 batches or 2 MB."""
_BATCH_OFFSETS_MAX: Final = 1 << 31
_FILLER_END: Final = b"\xff" * 14 + bytes(4)
"""A filler's producer id, producer epoch, base sequence and record count."""


def empty_batches(first_offset: int, end_offset: int, leader_epoch: int = -1) -> Iterator[tuple[bytes, BatchHeader]]:
    """Yield the empty batches, or the bridge, from ``first_offset`` to ``end_offset`` (exclusive). Their timestamp is
    0, so they never delay retention."""
    if end_offset - first_offset > FILLED_OFFSETS_MAX:
        first, first_header = _empty_batch(first_offset, 1, leader_epoch)
        last, last_header = _empty_batch(end_offset - 1, 1, leader_epoch)
        yield first + last, _bridge(first_header, last_header)
        return
    for offset in range(first_offset, end_offset, _BATCH_OFFSETS_MAX):
        yield _empty_batch(offset, min(end_offset - offset, _BATCH_OFFSETS_MAX), leader_epoch)


def is_filler(header: BatchHeader) -> bool:
    """Return whether a batch only covers offsets. An empty batch with a producer id also preserves producer state."""
    return not header.record_count and header.producer_id < 0


def may_have_filler(records: bytes) -> bool:
    """Return False if none of the batches fills a gap. This is much faster than reading their headers."""
    return _FILLER_END in records


def is_full_filler(header: BatchHeader) -> bool:
    """Return whether a batch has no content, and only covers as many offsets as a batch can."""
    return header.last_offset_delta == _BATCH_OFFSETS_MAX - 1 and is_filler(header)


def is_bridge(before: BatchHeader | None, after: BatchHeader) -> bool:
    """Return whether two adjacent batches are the ends of a gap that was too long to fill."""
    if before is None or before.record_count or after.record_count:
        return False
    return after.last_offset - before.base_offset >= FILLED_OFFSETS_MAX


def with_bridges(headers: Iterable[BatchHeader]) -> list[BatchHeader]:
    """Return the headers of adjacent batches, with a single header for each bridge."""
    found: list[BatchHeader] = []
    before: BatchHeader | None = None
    for header in headers:
        found.append(_bridge(found.pop(), header) if is_bridge(before, header) else header)
        before = header
    return found


def _bridge(first: BatchHeader, last: BatchHeader) -> BatchHeader:
    size_bytes = first.size_bytes + last.size_bytes
    return replace(first, size_bytes=size_bytes, last_offset_delta=last.last_offset - first.base_offset)


def _empty_batch(offset: int, count: int, leader_epoch: int) -> tuple[bytes, BatchHeader]:
    batch = bytearray(HEADER_BYTES)
    header = write_header(
        batch, BatchHeader(0, HEADER_BYTES, offset, leader_epoch, MAGIC, 0, 0, count - 1, 0, 0, -1, -1, -1, 0)
    )
    return bytes(batch), header
