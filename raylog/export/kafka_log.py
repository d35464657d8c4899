"""Writes one partition's log in Kafka's on-disk format: consecutive segments and their metadata files.

A *finished* log ends with an empty segment and a producer snapshot at the same offset. A broker can therefore start
without reading any batches, and after a later crash it recovers only the segments that it wrote itself. Reopening a
finished log removes the empty segment and the snapshot, so that the export can continue.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raylog.export.formats.segment_indexes import encode_producers
from raylog.export.formats.text_files import (
    LEADER_EPOCHS,
    PARTITION_METADATA,
    leader_epochs,
    partition_metadata,
    topic_id_of,
)
from raylog.export.log_segment import LOG, SNAPSHOT, SUFFIXES, LogSegment, segment_file
from raylog.model.errors import CorruptError
from raylog.model.ids import TopicId
from raylog.model.runtime.buffers import Buffer
from raylog.partition.outcomes import AbortedTransaction
from raylog.partition.producer_state import ProducerSnapshot
from raylog.protocol.batches.batch import BatchHeader, headers
from raylog.protocol.batches.gaps import is_full_filler

_RELATIVE_OFFSET_MAX: Final = 2**31 - 1
"""Segment indexes store relative offsets in 32 bits."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SegmentRules:
    """The limits at which a segment is rolled: the topic's ``segment.bytes`` and ``segment.ms``."""

    bytes_max: int
    ms_max: int

    def fits_in_segment(self, segment: LogSegment, header: BatchHeader) -> bool:
        """Return whether the batch can be appended without rolling the segment."""
        return header.last_offset - segment.base_offset <= _RELATIVE_OFFSET_MAX and (
            not segment.size_bytes
            or (
                segment.size_bytes + header.size_bytes <= self.bytes_max
                and header.max_timestamp_ms - segment.first_timestamp_ms <= self.ms_max
            )
        )


class KafkaLog:
    """A Kafka partition log that is open for appending. Use it as a context manager to close its files."""

    def __init__(self, folder: Path, topic_id: TopicId, rules: SegmentRules, *, log_start_offset: int = 0) -> None:
        """Open or create the Kafka partition log in ``folder``. Later appends skip batches below ``log_start_offset``.

        Raises CorruptError if an existing log file's name is not an offset.
        """
        self._folder = folder
        self._rules = rules
        self._log_start_offset = log_start_offset
        if not (folder / PARTITION_METADATA).exists():
            folder.mkdir(exist_ok=True)
            write_text(folder / PARTITION_METADATA, partition_metadata(topic_id))
        bases = segment_offsets(folder)
        self._segment = LogSegment(folder, bases[-1]) if bases else None
        if self._segment is not None and not self._segment.size_bytes and len(bases) > 1:
            # The log was finished. Remove its empty last segment, and resume the previous one.
            with self._segment:
                remove_segment(folder, bases[-1])
            self._segment = LogSegment(folder, bases[-2])

    def __enter__(self) -> KafkaLog:
        return self

    def __exit__(self, *_: object) -> None:
        if self._segment is not None:
            self._segment.__exit__()

    @property
    def next_offset(self) -> int | None:
        """The log end offset, or None if the log has no segment yet."""
        return None if self._segment is None else self._segment.next_offset

    def append(self, run: Buffer, aborted: Iterable[AbortedTransaction] = ()) -> None:
        """Append consecutive batches, skipping any that the log already contains.

        ``aborted`` must include every aborted transaction whose marker is in ``run``, in marker order.
        """
        begins_at = max(self.next_offset or 0, self._log_start_offset)
        waiting = deque(transaction for transaction in aborted if transaction.last_offset >= begins_at)
        view = memoryview(run)
        written = 0
        for header in headers(run):
            # Kafka needs no batches in a gap, and each would take a segment. The last batch marks the progress.
            if header.last_offset < begins_at or (is_full_filler(header) and header.end < len(view)):
                self._write(view[written : header.position], waiting)
                written = header.end
                continue
            if self._segment is None or not self._rules.fits_in_segment(self._segment, header):
                self._write(view[written : header.position], waiting)
                written = header.position
                self._roll(self._base_for(header)).add(header)
            else:
                self._segment.add(header)
        self._write(view[written:], waiting)

    def finish(
        self, end_offset: int, *, producers: Sequence[ProducerSnapshot], epochs: Sequence[tuple[int, int]], now_ms: int
    ) -> None:
        """Prepare the log for a broker to append at ``end_offset``.

        Roll an empty segment at that offset, and write the producer snapshot and the leader epoch checkpoint.
        """
        self.start_segment(end_offset)
        write_text(self._folder / LEADER_EPOCHS, leader_epochs(epochs))
        segment_file(self._folder, end_offset, SNAPSHOT).write_bytes(encode_producers(producers, now_ms=now_ms))

    def start_segment(self, base_offset: int) -> None:
        """Make an empty segment at ``base_offset`` the active one."""
        if self._segment is None or self._segment.size_bytes or self._segment.base_offset != base_offset:
            self._roll(base_offset)

    def _base_for(self, header: BatchHeader) -> int:
        """Return the base offset for a new segment that starts with this batch.

        This is normally the batch's own base offset. The first segment uses the log start offset where possible,
        because Kafka derives the log start from that segment. The two offsets differ if compaction removed the first
        records.
        """
        if self._segment is not None:
            return header.base_offset
        return min(header.base_offset, max(self._log_start_offset, header.last_offset - _RELATIVE_OFFSET_MAX))

    def _write(self, added: memoryview, aborted: deque[AbortedTransaction]) -> None:
        """Write the batches in ``added`` to the active segment. For each abort marker among them, pop its transaction
        from ``aborted`` and add it to the segment's transaction index."""
        if not added:
            return
        assert self._segment is not None
        ended = []
        while aborted and aborted[0].last_offset < self._segment.next_offset:
            ended.append(aborted.popleft())
        self._segment.write(added, ended)

    def _roll(self, base_offset: int) -> LogSegment:
        """Close the active Kafka log segment, and return a new one at ``base_offset``. An empty old one is deleted."""
        if self._segment is not None:
            with self._segment as segment:
                segment.close()
            if not segment.size_bytes:
                remove_segment(self._folder, segment.base_offset)
        self._segment = LogSegment(self._folder, base_offset)
        return self._segment


def segment_offsets(folder: Path) -> list[int]:
    """Return the sorted base offsets of a log's segments. Raises CorruptError if a log file's name is not an offset."""
    try:
        return sorted(int(path.stem) for path in folder.glob(f"*{LOG}"))
    except ValueError:
        raise CorruptError(f"The folder {folder} has log files that are not named by offsets.") from None


def remove_segment(folder: Path, base_offset: int) -> None:
    for suffix in SUFFIXES:
        segment_file(folder, base_offset, suffix).unlink(missing_ok=True)


def remove_below(folder: Path, log_start_offset: int) -> None:
    """Delete the segments that lie entirely below the log start offset."""
    bases = segment_offsets(folder)
    while len(bases) > 1 and bases[1] <= log_start_offset:
        remove_segment(folder, bases.pop(0))


def topic_of(folder: Path) -> TopicId | None:
    """Return the topic id from a partition directory's ``partition.metadata`` file, or None if that file is missing.
    Raises CorruptError if the file has no valid id."""
    path = folder / PARTITION_METADATA
    return TopicId(topic_id_of(path.read_text())) if path.exists() else None


def write_text(path: Path, text: str, *, is_secret: bool = False) -> None:
    """Write a small text file atomically. Only its owner can read a secret one."""
    part = path.with_name(f"{path.name}.tmp")
    part.unlink(missing_ok=True)
    part.touch(0o600 if is_secret else 0o666)
    part.write_text(text)
    part.replace(path)
