"""Appends batches to the active segment of a Kafka partition log, and recovers the segment after a crash.

The writer may be killed at any point, so it writes the files in this order: transaction index, log, time index, offset
index. Recovery trusts the offset index, and scans the log from the last indexed batch to the last complete batch. Later
entries in the other indexes are truncated and rewritten. The export therefore needs no separate record of its progress.

The writer locks the log file, because the workers of a killed export may keep running briefly.
"""

import fcntl
import os
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from struct import Struct
from typing import Final

from raylog.export.formats.segment_indexes import (
    OFFSET_ENTRY,
    TIME_ENTRY,
    Newest,
    SegmentIndexes,
    bytes_below,
    encode_aborted,
)
from raylog.model.errors import CorruptError
from raylog.model.runtime.buffers import Buffer
from raylog.partition.outcomes import AbortedTransaction
from raylog.protocol.batches.batch import HEADER_BYTES, BatchHeader, has_valid_crc, read_bare_header, read_header
from raylog.storage.stores.local_files import read_range

LOG: Final = ".log"
_OFFSETS: Final = ".index"
_TIMES: Final = ".timeindex"
_ABORTED: Final = ".txnindex"
SNAPSHOT: Final = ".snapshot"
SUFFIXES: Final = (LOG, _OFFSETS, _TIMES, _ABORTED, SNAPSHOT)


def segment_file(folder: Path, base_offset: int, suffix: str) -> Path:
    return folder / f"{base_offset:020d}{suffix}"


class LogSegment:
    """A Kafka log segment on disk, open for appending. The constructor creates its files, or truncates any incomplete
    writes in existing ones. Use it as a context manager to close the files."""

    def __init__(self, folder: Path, base_offset: int) -> None:
        self.base_offset = base_offset
        self._path = partial(segment_file, folder, base_offset)
        self._log, self._offsets, self._times = (self._open(suffix) for suffix in (LOG, _OFFSETS, _TIMES))
        fcntl.flock(self._log, fcntl.LOCK_EX)
        self.first_timestamp_ms = -1
        """The maximum timestamp of the segment's first batch."""
        self.next_offset = base_offset
        self.size_bytes = 0
        self._recover()

    def __enter__(self) -> LogSegment:
        return self

    def __exit__(self, *_: object) -> None:
        for file in (self._log, self._offsets, self._times):
            os.close(file)

    def add(self, header: BatchHeader) -> None:
        """Update the segment's size, end offset and indexes for a batch. The caller must then ``write`` its bytes."""
        if not self.size_bytes:
            self.first_timestamp_ms = header.max_timestamp_ms
        self._indexes.add(header, self.size_bytes)
        self.size_bytes += header.size_bytes
        self.next_offset = header.last_offset + 1

    def write(self, run: Buffer, aborted: Iterable[AbortedTransaction]) -> None:
        """Write the batches registered with ``add``. ``aborted`` lists the transactions whose abort markers are among
        them."""
        if entries := encode_aborted(aborted):
            with self._path(_ABORTED).open("ab") as file:
                file.write(entries)
        _write(self._log, run)
        self._write_indexes()

    def close(self) -> None:
        """Write the final index entries. No more batches may be appended to this segment."""
        self._indexes.close()
        self._write_indexes()

    def _open(self, suffix: str) -> int:
        return os.open(self._path(suffix), os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o644)

    def _write_indexes(self) -> None:
        offsets, times = self._indexes.take()
        _write(self._times, times)
        _write(self._offsets, offsets)

    def _recover(self) -> None:
        """Truncate incomplete writes, and restore the state needed to resume appending."""
        found_bytes = os.fstat(self._log).st_size
        offset, self.size_bytes = _truncate_index(self._offsets, OFFSET_ENTRY, lambda at: 0 < at < found_bytes) or (
            0,
            0,
        )
        timed = _truncate_index(self._times, TIME_ENTRY, lambda relative: bool(offset) and relative <= offset)
        self._indexes = SegmentIndexes(self.base_offset, timed and Newest(timed[0], self.base_offset + timed[1]))
        if self.size_bytes:
            self.first_timestamp_ms = read_bare_header(os.pread(self._log, HEADER_BYTES, 0), 0).max_timestamp_ms
        rest, at = read_range(self._path(LOG), self.size_bytes, None), 0
        while (header := _whole_batch(rest, at, self.next_offset)) is not None:
            self.add(header)
            at = header.end
        os.ftruncate(self._log, self.size_bytes)
        self._write_indexes()
        aborted = self._path(_ABORTED)
        if aborted.exists():
            os.truncate(aborted, bytes_below(aborted.read_bytes(), self.next_offset))


def _truncate_index(file: int, entry: Struct, is_kept: Callable[[int], bool]) -> tuple[int, int] | None:
    """Truncate a Kafka offset or time index file after the last entry that ``is_kept`` accepts. Return that entry, or
    None if the index is now empty.

    ``is_kept`` receives an entry's second field: the byte position in an offset index, or the relative offset in a time
    index.
    """
    for count in range(os.fstat(file).st_size // entry.size, 0, -1):
        first, second = entry.unpack(os.pread(file, entry.size, (count - 1) * entry.size))
        if is_kept(second):
            os.ftruncate(file, count * entry.size)
            return first, second
    os.ftruncate(file, 0)
    return None


def _whole_batch(data: bytes, at: int, next_offset: int) -> BatchHeader | None:
    """Return the header of the batch at byte ``at``. Return None if the batch is incomplete or corrupt, or if all its
    offsets are below ``next_offset``."""
    try:
        header = read_header(data, at)
    except CorruptError:
        return None
    return header if has_valid_crc(data, header) and header.last_offset >= next_offset else None


def _write(file: int, data: Buffer) -> None:
    view = memoryview(data)
    while view:
        view = view[os.write(file, view) :]
