"""Segments: objects into which object compaction rewrites the batches of many slots, grouped by partition.

A segment is in the slot format, of kind SEGMENT. As in a slot, the body holds runs of unchanged batches and the meta is
their index. The header's ``slot`` field is the segment's number, and its epoch is that of the leader log for which it
was written.

The number has 63 bits. The top three are the *level*, which counts how often the batches have been rewritten. The rest
are random, so that a fenced writer that is doing the same work cannot use the same key. A job that writes several
segments numbers them consecutively.

The highest level is for the output of log compaction. Such segments hold only the surviving records, so their offsets
have gaps. Erasure keeps that level, and gives all other copies ``LEVEL_MAX``, which is never merged.
"""

from collections.abc import Sequence

from raylog.model.ids import LogEpoch
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Random
from raylog.storage.data_object import IndexRow, SlotMeta, encode_meta
from raylog.storage.slot_format import SlotKind, encode_slot, record_of

LEVEL_MAX = 6
CLEANED_LEVEL = 7

_RANDOM_BITS = 60


def segment_number(level: int, rng: Random) -> int:
    """Return a random number for a new segment, with its compaction level in the top three bits."""
    assert 1 <= level <= CLEANED_LEVEL, level
    return level << _RANDOM_BITS | rng.getrandbits(_RANDOM_BITS)


def next_number(number: int) -> int:
    """Return the number for a compaction job's next output segment: ``number`` plus one, wrapping around so that the
    top three bits (the compaction level) stay the same."""
    return segment_level(number) << _RANDOM_BITS | (number + 1) % (1 << _RANDOM_BITS)


def segment_level(number: int) -> int:
    """Return how often the segment's batches have been rewritten, or ``CLEANED_LEVEL`` if log compaction wrote it."""
    return number >> _RANDOM_BITS


def is_cleaned(number: int) -> bool:
    """Return whether log compaction wrote the segment with this number, so that its offsets may have gaps."""
    return segment_level(number) == CLEANED_LEVEL


def encode_segment(
    *, number: int, epoch: LogEpoch, writer_id: bytes, body: Sequence[Buffer], rows: Sequence[IndexRow]
) -> list[Buffer]:
    """Return the segment's buffers in order, without copying the body."""
    meta = encode_meta(SlotMeta(index=rows))
    record = record_of(kind=SlotKind.SEGMENT, slot=number, epoch=epoch, writer_id=writer_id, body=body, meta=meta)
    return encode_slot(record, body, meta)
