"""Checks the structure of every record in a batch, by the rules of Kafka's ``DefaultRecord``.

A scan holds one chunk of the uncompressed records at a time, however large a record is. It runs for every produced
record, so it uses native integers when it is compiled.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from mypy_extensions import i64

from raylog.model.errors import CorruptError
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.interpreter import let_other_threads_run
from raylog.protocol.batches.batch import BatchHeader, body_of
from raylog.protocol.batches.compression import (
    CHUNK_BYTES,
    CHUNK_BYTES_MIN,
    NONE,
    ExpansionError,
    decompress,
    plain_chunks,
)
from raylog.protocol.batches.records import MAX_UNCOMPRESSED_BYTES, possible_delta
from raylog.protocol.varints import append_varint, read_varint

RECORD_BYTES_MIN: Final = 7
_INT_BITS: Final = 32
_LONG_BITS: Final = 64
_LONG_MAX: Final = 2**63 - 1
_NO_TIMESTAMP_MS: Final = -1
_NULL: Final = 1
"""The zigzag encoding of the length -1. Every odd one is negative."""
_SKIMMED_INT_BITS: Final = 28
_SKIMMED_LONG_BITS: Final = 56


class RecordSummary:
    """What the rules of a topic need to know about a batch's records, beyond its header."""

    __slots__ = ("has_all_keys", "oldest_ms")

    def __init__(self, oldest_ms: int, has_all_keys: bool) -> None:
        self.oldest_ms = oldest_ms
        """The lowest timestamp other than -1, or the highest possible one if there is none."""
        self.has_all_keys = has_all_keys


class Scan:
    __slots__ = ("is_numbered", "newest_ms", "plain_bytes", "summary")

    def __init__(self, summary: RecordSummary, newest_ms: int, is_numbered: bool, plain_bytes: int) -> None:
        self.summary = summary
        self.newest_ms = newest_ms
        """The highest of the producer's timestamps, and at least -1. It may exceed 64 bits, as may the lowest."""
        self.is_numbered = is_numbered
        """Whether the records' offsets ascend, and stay within the batch's range."""
        self.plain_bytes = plain_bytes
        """The uncompressed size as a measure of work, which tiny compressed frames increase."""


def plain_records(batch: Buffer, header: BatchHeader, bytes_max: int = MAX_UNCOMPRESSED_BYTES) -> bytes:
    """Return a batch's uncompressed records. Raises CorruptError, or its subclass ExpansionError."""
    body = body_of(batch, header)
    return bytes(decompress(header.codec, body, max_bytes=bytes_max)) if header.codec else body.tobytes()


def scan_batch(batch: Buffer, header: BatchHeader, bytes_max: int = MAX_UNCOMPRESSED_BYTES) -> Scan:
    """Read every field of a batch's records.

    Raises CorruptError unless they are well formed, and exactly as many as the header declares. Raises its subclass
    ExpansionError if they are compressed, and expand beyond ``bytes_max``.
    """
    body = body_of(batch, header)
    if not header.codec and header.size_bytes <= CHUNK_BYTES:
        return _Scanner(header, body.tobytes(), None).scan()
    return _Scanner(header, b"", plain_chunks(header.codec, body, max_bytes=bytes_max)).scan()


def scan_records(plain: bytes, header: BatchHeader) -> Scan:
    """Do as ``scan_batch`` with the result of ``plain_records``."""
    if len(plain) <= CHUNK_BYTES:
        return _Scanner(header, plain, None).scan()
    return _Scanner(header, b"", plain_chunks(NONE, plain, max_bytes=len(plain))).scan()


def leading_records(batch: Buffer, header: BatchHeader, bytes_max: int) -> list[tuple[int, bool]]:
    """Return the timestamp of each record in about the first ``bytes_max`` uncompressed bytes, and whether it has a
    key. Raises CorruptError if one of them is malformed."""
    scanner = _Scanner(header, b"", plain_chunks(header.codec, body_of(batch, header), max_bytes=bytes_max))
    found: list[tuple[int, bool]] = []
    with suppress(ExpansionError):
        while len(found) < header.record_count and scanner.position() < bytes_max:
            delta, has_key = scanner.read_record()
            found.append((header.base_timestamp_ms + delta, has_key))
    return found


def checked_newest_ms(scan: Scan) -> int:
    """Return the max timestamp for a batch's header. Raises CorruptError if it does not fit."""
    if scan.newest_ms > _LONG_MAX:
        raise CorruptError("A record's timestamp does not fit into 64 bits.")
    return scan.newest_ms


class _Scanner:
    """Reads the records in ``chunk`` and the following ``chunks``.

    ``read_record`` has all the rules. ``_skim`` is a shortcut for ordinary records, and leaves the others to it.
    """

    def __init__(self, header: BatchHeader, chunk: bytes, chunks: Iterator[bytes] | None) -> None:
        self._header = header
        self._chunk = chunk
        self._chunks = chunks
        self._at: i64 = 0
        """The position relative to the chunk. It lies beyond the chunk after a long field."""
        self._passed_bytes: i64 = 0
        self._chunk_count: i64 = 0
        self._place: i64 = 0
        self._offset_delta: i64 = -1
        self._is_ascending = self._has_all_keys = True
        self._untimed_delta: i64 = _NO_TIMESTAMP_MS - header.base_timestamp_ms
        self._oldest_delta: i64 = _LONG_MAX
        self._newest_delta: i64 = -_LONG_MAX - 1

    def scan(self) -> Scan:
        header = self._header
        count: i64 = header.record_count
        while self._place < count:
            try:
                self._skim(count)
            except IndexError:
                raise CorruptError("The fields of a record exceed the record's length.") from None
            if self._place < count:
                self.read_record()
        if self._seek() or self._at:
            raise CorruptError(f"The size of a batch does not match the {count} records that it declares.")
        base_ms, oldest, newest = header.base_timestamp_ms, int(self._oldest_delta), int(self._newest_delta)
        return Scan(
            RecordSummary(
                base_ms + oldest if self._oldest_delta <= self._newest_delta else _LONG_MAX, self._has_all_keys
            ),
            max(base_ms + newest, _NO_TIMESTAMP_MS) if count > 0 else _NO_TIMESTAMP_MS,
            self._is_ascending and self._offset_delta <= header.last_offset_delta,
            max(self._passed_bytes, (self._chunk_count - 1) * CHUNK_BYTES_MIN),
        )

    def position(self) -> i64:
        return self._passed_bytes + self._at

    def read_record(self) -> tuple[int, bool]:
        """Read the next record. Return its timestamp delta, and whether it has a key."""
        size = self._varint(_INT_BITS)
        end = self.position() + size
        self._at += 1  # the attributes
        delta, offset_delta = self._varint(_LONG_BITS), self._varint(_INT_BITS)
        has_key = self._skip_field()
        self._skip_field()
        headers = self._varint(_INT_BITS)
        if not 0 <= headers <= end - self.position():
            raise CorruptError(f"Record {self._place} of a batch has no space for its {headers} headers.")
        for _ in range(headers):
            if not self._skip_field():
                raise CorruptError(f"A header of record {self._place} of a batch has no name.")
            self._skip_field()
        if self.position() != end:
            raise CorruptError(f"The fields of record {self._place} of a batch do not match the record's length.")
        if delta != self._untimed_delta:
            self._oldest_delta = min(self._oldest_delta, delta)
        self._newest_delta = max(self._newest_delta, delta)
        self._is_ascending = self._is_ascending and offset_delta > self._offset_delta
        self._has_all_keys = self._has_all_keys and has_key
        self._offset_delta = offset_delta
        self._place += 1
        return delta, has_key

    def _skip_field(self) -> bool:
        """Skip a key, a value or a header's name. Return False if it is null."""
        size = self._varint(_INT_BITS)
        self._at += max(size, 0)
        return size >= 0

    def _varint(self, bits: int) -> i64:
        value = shift = 0
        while shift < bits:
            if self._at >= len(self._chunk) and not self._seek():
                raise CorruptError(f"A batch ends inside its record {self._place}.")
            byte = self._chunk[self._at]
            self._at += 1
            value |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                if shift > bits and value >> bits:
                    break
                return (value >> 1) ^ -(value & 1)
        raise CorruptError("A variable-length integer in a record is too long.")

    def _seek(self) -> bool:
        """Advance to the chunk that contains the position. Return False if the records end before that."""
        while self._at >= len(self._chunk):
            self._at -= len(self._chunk)
            self._passed_bytes += len(self._chunk)
            chunk = None if self._chunks is None else next(self._chunks, None)
            self._chunk = chunk or b""
            if chunk is None:
                return False
            self._chunk_count += 1
        return True

    def _skim(self, count: i64) -> None:
        """Read records while they are well formed, ascend and lie within the chunk. Raises IndexError if a record's
        fields exceed the chunk.

        The usual widths of each varint are read in place, because a call per field would triple the time.
        """
        plain, start, place, previous = self._chunk, self._at, self._place, self._offset_delta
        oldest, newest, untimed, has_all_keys = self._oldest_delta, self._newest_delta, self._untimed_delta, True
        chunk_bytes: i64 = len(plain)
        while place < count and start + RECORD_BYTES_MIN <= chunk_bytes:
            size: i64 = plain[start]
            at = start + 1
            if size > 0x7F:
                high: i64 = plain[at]
                size, at = size - 0x80 + (high << 7), at + 1
                if high > 0x7F:
                    size, at = _zigzag(plain, start, _SKIMMED_INT_BITS)
            end = at + (size >> 1)
            if size & 1 or end > chunk_bytes:
                break
            delta: i64 = plain[at + 1]
            at += 2
            if delta > 0x7F:
                delta, at = _zigzag(plain, at - 1, _SKIMMED_LONG_BITS)
            number: i64 = plain[at]
            at += 1
            if number > 0x7F:
                high = plain[at]
                number, at = number - 0x80 + (high << 7), at + 1
                if high > 0x7F:
                    number, at = _zigzag(plain, at - 2, _SKIMMED_INT_BITS)
            if delta < 0 or number & 1 or number >> 1 <= previous:
                break
            size = plain[at]
            if size == _NULL:
                has_all_keys, at = False, at + 1
            else:
                at = _after_field(plain, at, end) if size & 0x81 else at + 1 + (size >> 1)
            if at + 1 >= end:
                break
            size, high = plain[at], plain[at + 1]
            if size & 0x81 == 0x80 and high < 0x80:
                at += 2 + ((size - 0x80 + (high << 7)) >> 1)
            else:
                at = _after_field(plain, at, end) if size & 0x81 else at + 1 + (size >> 1)
            if at >= end or (at + 1 if plain[at] == 0 else _after_headers(plain, at, end)) != end:
                break
            delta = (delta >> 1) ^ -(delta & 1)
            if delta > newest:
                newest = delta
            if delta < oldest and delta != untimed:
                oldest = delta
            start, place, previous = end, place + 1, number >> 1
        self._at, self._place, self._offset_delta = start, place, previous
        self._oldest_delta, self._newest_delta = oldest, newest
        self._has_all_keys = self._has_all_keys and has_all_keys


def _zigzag(plain: bytes, at: i64, bits: i64) -> tuple[i64, i64]:
    """Return a varint without decoding its sign, and the position after it. Its value is -1 if it is padded, or
    exceeds ``bits``."""
    value: i64 = plain[at]
    if value < 0x80:
        return value, at + 1
    value -= 0x80
    shift: i64 = 7
    while shift < bits:
        at += 1
        byte: i64 = plain[at]
        if byte < 0x80:
            return value + (byte << shift) if byte else -1, at + 1
        value += (byte - 0x80) << shift
        shift += 7
    return -1, at


def _after_field(plain: bytes, at: i64, end: i64) -> i64:
    """Return the position after a key, a value or a header's name, or one beyond ``end`` if its length is unusual."""
    size, at = _zigzag(plain, at, _SKIMMED_INT_BITS)
    return at + (size >> 1) if size == _NULL or not size & 1 else end + 1


def _after_headers(plain: bytes, at: i64, end: i64) -> i64:
    """Return the position after a record's headers, or one beyond ``end`` if they are unusual."""
    count, at = _zigzag(plain, at, _SKIMMED_INT_BITS)
    if count & 1:
        return end + 1
    for _ in range(count >> 1):
        if at >= end or plain[at] == _NULL:
            return end + 1
        at = _after_field(plain, at, end)
        if at >= end:
            return end + 1
        at = _after_field(plain, at, end)
    return at


def numbered(plain: bytes, header: BatchHeader) -> bytes:
    """Return well-formed records with the offsets that ``possible_delta`` gives them."""
    records = bytearray()
    at, delta = 0, -1
    for place in range(header.record_count):
        size, start = read_varint(plain, at)
        _, after_timestamp = read_varint(plain, start + 1)
        declared, after_offset = read_varint(plain, after_timestamp)
        at, delta = start + size, possible_delta(header, place, declared, delta)
        number = bytearray()
        append_varint(number, delta)
        append_varint(records, after_timestamp - start + len(number) + at - after_offset)
        records += plain[start:after_timestamp]
        records += number
        records += plain[after_offset:at]
        let_other_threads_run()
    return bytes(records)
