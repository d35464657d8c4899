"""Converts local batches into writes to a source cluster that give every record the same offset in both. Does no I/O.

- **Records** are sent as a producer would send them. An idempotent producer's batches are unchanged, so that the source
  learns its sequence numbers. Every other batch gets a *synthetic producer*, whose id and epoch are derived from the
  batch's offset and whose sequence starts at 0. The source can then deduplicate a resent batch from any leader, without
  any stored state here.
- **Small batches** with synthetic producers are merged (``joined``), because a request carries only one batch per
  partition. If leader B takes over from leader A, B may merge them differently, and so send a different batch under the
  same producer. The source rejects B's batch if it already has A's.
- **Transactions** are sent only after they have ended, so committed records need no transaction in the source.
- **Hidden offsets** belong to markers, aborted records, and records removed by log compaction or deletion. A producer
  cannot skip offsets, so each of them is filled with a transaction marker in the source.
- **A faulty producer's batch**, which the source would reject, is repaired or else hidden (``acceptable``).
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import groupby, islice
from typing import Final, NamedTuple

from raylog.model.errors import CorruptError
from raylog.model.runtime.buffers import Buffer
from raylog.partition.outcomes import AbortedTransaction
from raylog.protocol.batches.batch import (
    DELETE_HORIZON,
    HEADER_BYTES,
    TRANSACTIONAL,
    BatchHeader,
    emptied,
    headers,
    patched,
    read_header,
    with_records,
)
from raylog.protocol.batches.compression import ExpansionError, compress, has_kafkas_framing
from raylog.protocol.batches.record_scan import numbered, plain_records, scan_records
from raylog.protocol.batches.records import Record, decode_records, encode_batch

_IDS: Final = 1 << 62
"""The first synthetic producer id. Neither Kafka nor Raylog allocates ids this high."""
_EPOCH_BITS: Final = 15
_SMALL_BYTES: Final = 2048
_SMALL_RECORDS: Final = 5
"""A batch is merged with others only if it has at most this many records and ``_SMALL_BYTES`` bytes."""
_JOINED_MAX: Final = 50
"""The most batches to merge into one. Re-encoding their records blocks the event loop for a few milliseconds."""
JOINED_BYTES_MAX: Final = _SMALL_BYTES * _JOINED_MAX
"""The maximum size of a merged batch."""
_RUN_MAX: Final = 100


class Visible(NamedTuple):
    """A batch of records to send to the source cluster."""

    offset: int
    """The base offset that the source must assign."""
    end_offset: int
    records: bytes
    header: BatchHeader

    @property
    def has_own_producer(self) -> bool:
        """Whether the batch is sent to the source cluster under the id of the idempotent producer that wrote it.

        All other batches get a producer id derived from their offset, so that the source can deduplicate them too.
        """
        return self.header.producer_id < _IDS


class Hidden(NamedTuple):
    """A range of offsets that consumers never see, such as aborted or deleted records.

    When the partition is replicated back to its source cluster, transaction markers are written there in their place,
    to keep the offsets aligned.
    """

    offset: int
    end_offset: int


def acceptable(records: Buffer) -> tuple[bytes, list[int]]:
    """Return local batches in a form that passes the source's validation, and the base offsets of those that had to be
    emptied because their records are malformed."""
    batches: list[Buffer] = []
    malformed = []
    for header in headers(records):
        batch: Buffer = memoryview(records)[header.position : header.end]
        try:
            plain = plain_records(records, header)
            if not (scan_records(plain, header).is_numbered and has_kafkas_framing(header.codec, batch[HEADER_BYTES:])):
                batch, _ = with_records(header, compress(header.codec, numbered(plain, header)))
        except ExpansionError:
            pass  # Kafka has no such limit
        except CorruptError:
            batch = emptied(header)
            malformed.append(header.base_offset)
        batches.append(batch)
    return b"".join(batches), malformed


def steps(
    records: Buffer, offset: int, start_offset: int, aborted: Collection[AbortedTransaction]
) -> Iterator[Visible | Hidden]:
    """Yield the writes that reproduce the local log in the source cluster from ``offset`` on, in order and without
    gaps.

    Each is a batch to send (``Visible``) or an offset range to fill with transaction markers (``Hidden``).

    ``start_offset`` is the local log start offset. ``records`` must begin with the batch that contains ``max(offset,
    start_offset)``. All transactions in ``records`` must have ended, and ``aborted`` lists the aborted ones.
    """
    next_offset, end_offset = offset, max(offset, start_offset)
    for header in headers(records):
        if header.last_offset < end_offset:
            continue
        if not is_hidden(header, aborted):
            for batch in _batches(records, header, end_offset):
                if batch.offset > next_offset:
                    yield Hidden(next_offset, batch.offset)
                yield batch
                next_offset = batch.end_offset
        end_offset = header.last_offset + 1
    if end_offset > next_offset:
        yield Hidden(next_offset, end_offset)


def joined(found: Iterable[Visible | Hidden]) -> Iterator[Visible | Hidden]:
    """Merge consecutive small batches, so that sending them to the source cluster takes fewer Produce requests.

    Compressed batches, batches that keep their original producer id, and offset gaps are yielded unchanged.
    """
    for is_small, alike in groupby(found, key=_is_small):
        while some := list(islice(alike, _JOINED_MAX if is_small else 1)):
            yield some[0] if len(some) == 1 else _join([step for step in some if isinstance(step, Visible)])


def runs(found: Iterable[Visible | Hidden]) -> Iterator[list[Visible] | Hidden]:
    """Yield lists of batches that can be sent to the source cluster without waiting for each other's responses.

    The batches in a list have one producer and consecutive sequence numbers, so the source rejects any whose
    predecessor is missing. Offset gaps (``Hidden``) are yielded on their own, between the lists.
    """
    run: list[Visible] = []
    for step in found:
        if run and (isinstance(step, Hidden) or len(run) == _RUN_MAX or not _is_next(run[-1].header, step.header)):
            yield run
            run = []
        if isinstance(step, Hidden):
            yield step
        else:
            run.append(step)
    if run:
        yield run


def with_synthetic_producer(batch: Visible) -> Visible:
    """Return the batch with a producer id and epoch derived from its offset, so that the source cluster can deduplicate
    it if it is resent."""
    return _from_offset(batch.records, batch.header, batch.offset)


def is_same_end(own: BatchHeader, theirs: BatchHeader, aborted: Collection[AbortedTransaction]) -> bool:
    """Check for divergence: return whether the source cluster's last batch could be a replica of the local one.

    ``theirs`` is the source's batch, and ``own`` is the local batch at the same offset. They need not be identical,
    because replication merges small batches and replaces aborted records with markers.
    """
    if has_holes(own):
        return True  # log compaction has since changed the local batch
    if own.control or theirs.control:
        return theirs.control and is_hidden(own, aborted)
    if theirs.base_offset < own.base_offset:  # several local batches were merged
        is_from_here = (theirs.producer_id, theirs.producer_epoch) == _producer_of(theirs.base_offset)
        return (
            is_from_here and theirs.last_offset == own.last_offset and theirs.max_timestamp_ms >= own.max_timestamp_ms
        )
    has_same_size = own.codec != theirs.codec or own.size_bytes == theirs.size_bytes
    return has_same_size and _extent(own) == _extent(theirs)


def is_same_but_cut(own: BatchHeader, theirs: BatchHeader, own_start: int, their_start: int) -> bool:
    """Return whether two batches differ only because erasure has cut one of them at its cluster's log start offset."""
    if own.last_offset != theirs.last_offset:
        return False
    if theirs.producer_id >= _IDS and 0 < theirs.base_offset <= their_start:
        return True  # it was sent from here, and may have been merged before it was cut
    cut, whole, start = (own, theirs, own_start) if own.base_offset > theirs.base_offset else (theirs, own, their_start)
    is_alike = cut.producer_id == whole.producer_id and cut.base_timestamp_ms == whole.base_timestamp_ms
    return is_alike and whole.base_offset < cut.base_offset <= start


def _extent(header: BatchHeader) -> tuple[int, int, int]:
    return header.base_offset, header.last_offset, header.max_timestamp_ms


def has_holes(header: BatchHeader) -> bool:
    return header.record_count <= header.last_offset_delta or bool(header.attributes & DELETE_HORIZON)


def is_hidden(header: BatchHeader, aborted: Collection[AbortedTransaction]) -> bool:
    if header.control or not header.record_count:
        return True
    return header.transactional and any(
        each.producer_id == header.producer_id and each.first_offset <= header.base_offset < each.last_offset
        for each in aborted
    )


def _batches(records: Buffer, header: BatchHeader, from_offset: int) -> Iterator[Visible]:
    if header.base_offset < from_offset or has_holes(header):
        yield from _runs([each for each in decode_records(records, header) if each.offset >= from_offset])
    elif header.producer_id < 0 or header.transactional:
        yield _from_offset(records, header, header.base_offset)
    else:
        whole = b"".join(patched(records, header, 0, -1))
        yield Visible(header.base_offset, header.last_offset + 1, whole, read_header(whole))


def _is_next(earlier: BatchHeader, later: BatchHeader) -> bool:
    is_one_producer = (earlier.producer_id, earlier.producer_epoch) == (later.producer_id, later.producer_epoch)
    return is_one_producer and later.base_sequence == earlier.last_sequence + 1


def _is_small(step: Visible | Hidden) -> bool:
    """Return whether ``step`` is a batch that may be merged with its neighbours before it is sent to the source
    cluster. Only small, uncompressed batches qualify. A batch that keeps its original producer id does not."""
    if isinstance(step, Hidden) or step.has_own_producer:
        return False
    header = step.header
    return header.size_bytes <= _SMALL_BYTES and header.record_count <= _SMALL_RECORDS and not header.codec


def _join(batches: Sequence[Visible]) -> Visible:
    records = [record for batch in batches for record in decode_records(batch.records, batch.header)]
    return _encoded(records, batches[0].offset)


def _encoded(records: Iterable[Record], offset: int) -> Visible:
    whole = encode_batch([replace(record, offset=-1) for record in records])
    return _from_offset(whole, read_header(whole), offset)


def _producer_of(offset: int) -> tuple[int, int]:
    """Derive a producer id and epoch from a batch's offset, so that every leader sends the batch as the same
    producer."""
    return _IDS + (offset >> _EPOCH_BITS), offset & (1 << _EPOCH_BITS) - 1


def _from_offset(records: Buffer, header: BatchHeader, offset: int) -> Visible:
    producer_id, producer_epoch = _producer_of(offset)
    anew = replace(
        header,
        base_offset=0,
        leader_epoch=-1,
        attributes=header.attributes & ~TRANSACTIONAL,
        producer_id=producer_id,
        producer_epoch=producer_epoch,
        base_sequence=0,
    )
    batch = with_records(anew, memoryview(records)[header.position + HEADER_BYTES : header.end])
    return Visible(offset, offset + header.last_offset_delta + 1, *batch)


def _runs(records: Sequence[Record]) -> Iterator[Visible]:
    """Yield one batch for each range of records with consecutive offsets."""
    for _, together in groupby(enumerate(records), key=lambda each: each[1].offset - each[0]):
        run = [record for _, record in together]
        yield _encoded(run, run[0].offset)
