"""The messages in which all clients of a gateway share their writes to a leader.

A *batch table* has one *row* for each batch. A connection numbers its rows consecutively::

    [size i32][0x82][the first row's number i64][the size of all rows i32][rows][each row's records]
    row: [chain i32][timeout i32][partition i32][records' size i32][Produce version u8][flags u8]
         [topic's size u8][transactional id's size i16, or -1][topic][transactional id]
         [the oldest timestamp i64, if the flags announce a summary of the records]

A *result table* has the results that became ready together, of any batch tables and in any order::

    [size i32][0x83][a row's number i64][results]
    result: [its row's number, minus the previous one i32][error i16][base offset i64][append time i64][log start i64]
    after an error: [message][count i32], and for each faulty record [index i32][message]
    message: [size i32, or -1][UTF-8]
"""

import struct
from functools import lru_cache
from typing import Final
from uuid import UUID

from kio.schema.errors import ErrorCode

from raylog.model.errors import InvalidError
from raylog.model.ids import TopicId
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.batches.record_scan import RecordSummary
from raylog.protocol.kafka.records import TopicKey
from raylog.protocol.produce_results import NO_ERROR, BatchResult

_BATCHES_MARK: Final = 0x82
_RESULTS_MARK: Final = 0x83
_BATCHES_HEAD: Final = struct.Struct(">Bqi")
_BATCHES_HEAD_BYTES: Final = 13
_ROW: Final = struct.Struct(">iiiiBBBh")
ROW_BYTES: Final = 21
_RESULTS_HEAD: Final = struct.Struct(">Bq")
_RESULTS_HEAD_BYTES: Final = 9
_RESULT: Final = struct.Struct(">ihqqq")
_RESULT_BYTES: Final = 30
_I32: Final = struct.Struct(">i")
_I64: Final = struct.Struct(">q")
_STARTS_REQUEST: Final = 1
_HAS_TOPIC_ID: Final = 2
_HAS_SUMMARY: Final = 4
_HAS_ALL_KEYS: Final = 8
_COPIED_BYTES_MAX: Final = 4096
"""Smaller records are copied. That is cheaper than a view, and does not keep other clients' records in memory."""


class Row:
    """A batch, with the fields of its client's request that the leader needs."""

    __slots__ = (
        "chain",
        "index",
        "records",
        "starts_request",
        "summary",
        "timeout_ms",
        "topic",
        "transactional_id",
        "version",
    )

    def __init__(
        self,
        topic: TopicKey,
        index: int,
        records: Buffer,
        *,
        chain: int,
        version: int,
        timeout_ms: int,
        transactional_id: str | None,
        starts_request: bool,
        summary: RecordSummary | None = None,
    ) -> None:
        self.topic = topic
        self.index = index
        self.records = records
        """The batch, or a reference to an uploaded one."""
        self.chain = chain
        self.version = version
        """The client's Produce version, which decides some rules and errors."""
        self.timeout_ms = timeout_ms
        self.transactional_id = transactional_id
        self.starts_request = starts_request
        """False if the previous row is from the same request."""
        self.summary = summary
        """Set if the topic has rules for individual records."""


class BatchTable:
    """Encodes one batch table."""

    __slots__ = ("_has_large", "_records", "_rows", "count", "first", "size_bytes")

    def __init__(self, first: int) -> None:
        self.first = first
        self.count = 0
        self.size_bytes = _BATCHES_HEAD_BYTES
        self._rows: list[bytes] = []
        self._records: list[Buffer] = []
        self._has_large = False

    def add(self, row: Row) -> int:
        """Add a row, and return its size with its records."""
        topic, flags, size_bytes = row.topic, _STARTS_REQUEST if row.starts_request else 0, len(row.records)
        if isinstance(topic, str):
            name = topic.encode()
        else:
            name, flags = topic.int.to_bytes(16, "big"), flags | _HAS_TOPIC_ID
        owner = b"" if row.transactional_id is None else row.transactional_id.encode()
        owner_bytes = -1 if row.transactional_id is None else len(owner)
        tail = name + owner if owner else name
        if row.summary is not None:
            flags |= _HAS_SUMMARY | (_HAS_ALL_KEYS if row.summary.has_all_keys else 0)
            tail += _I64.pack(row.summary.oldest_ms)
        fields = _ROW.pack(row.chain, row.timeout_ms, row.index, size_bytes, row.version, flags, len(name), owner_bytes)
        self._rows.append(fields)
        self._rows.append(tail)
        self._records.append(row.records)
        self._has_large = self._has_large or size_bytes > _COPIED_BYTES_MAX
        size_bytes += ROW_BYTES + len(tail)
        self.count += 1
        self.size_bytes += size_bytes
        return size_bytes

    def encode(self) -> list[Buffer]:
        """Return the frame, including its size prefix."""
        rows = b"".join(self._rows)
        head = _I32.pack(self.size_bytes) + _BATCHES_HEAD.pack(_BATCHES_MARK, self.first, len(rows))
        buffers: list[Buffer] = [head + rows, *self._records]
        return buffers if self._has_large else [b"".join(buffers)]


def is_batch_table(frame: Buffer) -> bool:
    return len(frame) >= _BATCHES_HEAD_BYTES and frame[0] == _BATCHES_MARK


def decode_batches(frame: bytes | memoryview) -> tuple[int, list[Row]]:
    """Return the number of a batch table's first row, and its rows. Raises InvalidError if it is malformed."""
    _, first, rows_bytes = _BATCHES_HEAD.unpack_from(frame)
    try:
        return first, _rows(frame, _BATCHES_HEAD_BYTES + rows_bytes)
    except (struct.error, ValueError) as error:
        raise InvalidError(f"A table of batches is malformed: {error}.") from error


def _rows(frame: bytes | memoryview, rows_end: int) -> list[Row]:
    table = frame if isinstance(frame, bytes) else frame[:rows_end].tobytes()
    rows, at, end = [], _BATCHES_HEAD_BYTES, rows_end
    while at < rows_end:
        fields: tuple[int, int, int, int, int, int, int, int] = _ROW.unpack_from(table, at)
        chain, timeout_ms, index, size_bytes, version, flags, name_bytes, owner_bytes = fields
        if size_bytes < 0:
            raise ValueError("a size is negative")
        name_end = at + ROW_BYTES + name_bytes
        name = table[at + ROW_BYTES : name_end]
        at, end = name_end + max(0, owner_bytes), end + size_bytes
        row = Row(
            _topic_id(name) if flags & _HAS_TOPIC_ID else name.decode(),
            index,
            _part(frame, end - size_bytes, end),
            chain=chain,
            version=version,
            timeout_ms=timeout_ms,
            transactional_id=None if owner_bytes < 0 else table[name_end:at].decode(),
            starts_request=flags & _STARTS_REQUEST != 0,
        )
        if flags & _HAS_SUMMARY:
            row.summary = RecordSummary(_I64.unpack_from(table, at)[0], flags & _HAS_ALL_KEYS != 0)
            at += _I64.size
        rows.append(row)
    if at != rows_end or end != len(frame):
        raise ValueError("its parts do not add up to its size")
    return rows


def _part(frame: bytes | memoryview, start: int, end: int) -> Buffer:
    if end - start > _COPIED_BYTES_MAX:
        return memoryview(frame)[start:end]
    return frame[start:end] if isinstance(frame, bytes) else frame[start:end].tobytes()


@lru_cache(maxsize=20_000)
def _topic_id(encoded: bytes) -> TopicId:
    return TopicId(UUID(bytes=encoded))


class ResultTable:
    """Encodes one result table."""

    __slots__ = ("_number", "_parts", "count")

    def __init__(self, number: int) -> None:
        self.count = 0
        self._number = number
        self._parts = [_RESULTS_HEAD.pack(_RESULTS_MARK, number)]

    def add(self, number: int, result: BatchResult) -> None:
        step, code, parts = number - self._number, result.error_code, self._parts
        parts.append(_RESULT.pack(step, code, result.base_offset, result.append_time_ms, result.log_start_offset))
        if code is not NO_ERROR:
            parts.append(_encode_text(result.message) + _I32.pack(len(result.faults)))
            parts.extend([_I32.pack(index) + _encode_text(message) for index, message in result.faults])
        self._number = number
        self.count += 1

    def encode(self) -> bytes:
        """Return the frame, including its size prefix."""
        frame = b"".join(self._parts)
        return _I32.pack(len(frame)) + frame


def is_result_table(frame: Buffer) -> bool:
    return len(frame) >= _RESULTS_HEAD_BYTES and frame[0] == _RESULTS_MARK


def decode_results(frame: Buffer) -> list[tuple[int, BatchResult]]:
    """Return each result with the number of its row."""
    number: int = _RESULTS_HEAD.unpack_from(frame)[1]
    results, at, end = [], _RESULTS_HEAD_BYTES, len(frame)
    while at < end:
        fields: tuple[int, int, int, int, int] = _RESULT.unpack_from(frame, at)
        step, code, base_offset, append_time_ms, log_start_offset = fields
        result = BatchResult(base_offset, append_time_ms, log_start_offset)
        number, at = number + step, at + _RESULT_BYTES
        if code:
            result.error_code = ErrorCode(code)
            at = _read_error(frame, at, result)
        results.append((number, result))
    return results


def _read_error(frame: Buffer, at: int, result: BatchResult) -> int:
    result.message, at = _read_text(frame, at)
    count, at, faults = _I32.unpack_from(frame, at)[0], at + _I32.size, []
    for _ in range(count):
        index = _I32.unpack_from(frame, at)[0]
        message, at = _read_text(frame, at + _I32.size)
        faults.append((index, message or ""))
    result.faults = tuple(faults)
    return at


def _encode_text(text: str | None) -> bytes:
    encoded = (text or "").encode(errors="replace")
    return _I32.pack(-1 if text is None else len(encoded)) + encoded


def _read_text(frame: Buffer, at: int) -> tuple[str | None, int]:
    size_bytes, start = _I32.unpack_from(frame, at)[0], at + _I32.size
    return (None, start) if size_bytes < 0 else (bytes(frame[start : start + size_bytes]).decode(), start + size_bytes)
